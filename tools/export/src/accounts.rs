//! Exports a group's accounts, with the balances that they had at one time.

use engine::GroupId;
use engine::changes::Source;
use ledger::account::Account;
use ledger::detail_lookup::DetailKey;
use ledger::filter::QueryFilter;
use ledger::instruction::operation::{GET_BALANCES_AT, QUERY_ACCOUNTS};
use ledger::limits::{MOMENTS_MAX, RESULTS_MAX};
use ledger::period::{BalanceAt, Moment};
use ledger::pieces::Subject;
use zerocopy::{FromZeros, IntoBytes};

use crate::columns::{Column, ColumnKind};
use crate::details::DetailsFile;
use crate::error::ExportError;
use crate::folder::{self, Folder};

/// The footer key whose value shows whether the file's content is out of date.
const VERSION: &str = "quorate.version";

/// An account, its balances, and the time at which it had them.
struct Row(Account, BalanceAt, u64);

impl crate::columns::Row for Row {}

const COLUMNS: &[Column<Row>] = &[
    ("id", ColumnKind::Id, |row| row.0.id.get()),
    ("timestamp", ColumnKind::Time, |row| {
        row.0.timestamp.get().into()
    }),
    ("ledger", ColumnKind::Long, |row| row.0.ledger.get().into()),
    ("code", ColumnKind::Short, |row| row.0.code.get().into()),
    ("flags", ColumnKind::Short, |row| row.0.flags.get().into()),
    ("user_data_128", ColumnKind::Id, |row| {
        row.0.user_data_128.get()
    }),
    ("user_data_64", ColumnKind::Unsigned64, |row| {
        row.0.user_data_64.get().into()
    }),
    ("user_data_32", ColumnKind::Long, |row| {
        row.0.user_data_32.get().into()
    }),
    ("debits_pending", ColumnKind::Amount, |row| {
        row.1.debits_pending.get()
    }),
    ("debits_posted", ColumnKind::Amount, |row| {
        row.1.debits_posted.get()
    }),
    ("credits_pending", ColumnKind::Amount, |row| {
        row.1.credits_pending.get()
    }),
    ("credits_posted", ColumnKind::Amount, |row| {
        row.1.credits_posted.get()
    }),
    ("as_of", ColumnKind::Time, |row| row.2.into()),
];

/// Writes the file again if it is out of date, and returns the number of its rows. An account that
/// was created after `time` has no balances.
pub(crate) fn update(
    folder: &Folder,
    source: &mut impl Source,
    group: GroupId,
    directory_version: u32,
    time: u64,
    progress: &dyn Fn(u64),
) -> Result<u64, ExportError> {
    let name = format!("group={}/accounts.parquet", group.0);
    let path = folder.path.join("accounts").join(&name);
    let mut filter = QueryFilter::new_zeroed();
    (filter.limit, filter.flags) = (1.into(), QueryFilter::REVERSED.into());
    let newest: Vec<Account> = source.records(group, QUERY_ACCOUNTS, filter.as_bytes())?;
    // If all of a group's accounts have moved to other groups, its file is emptied.
    let newest = newest
        .first()
        .map(|newest| newest.timestamp)
        .or(path.exists().then_some(1.into()));
    let Some(newest) = newest else {
        return Ok(0);
    };
    let mut version = match directory_version {
        0 => format!("{time}-{newest}"),
        _ => format!("{time}-{newest}-{directory_version}"),
    };
    let last = source.details(group, vec![DetailKey::new(Subject::LastReplacement, 0, 0)])?;
    let attached_at = last
        .into_iter()
        .flatten()
        .map(|one| one.timestamp)
        .find(|time| *time > 0);
    version.extend(attached_at.map(|time| format!("-a{time}")));
    if folder::footer(&path)?.values.get(VERSION) == Some(&version) {
        return Ok(0);
    }
    (filter.limit, filter.flags) = ((RESULTS_MAX as u32).into(), 0.into());
    filter.timestamp_max = newest;
    let (mut file, mut rows) = (folder.begin(COLUMNS)?, 0);
    let mut details = DetailsFile::new(folder);
    loop {
        let page: Vec<Account> = source.records(group, QUERY_ACCOUNTS, filter.as_bytes())?;
        let Some(last) = page.last() else { break };
        for accounts in page.chunks(MOMENTS_MAX) {
            with_balances(source, group, accounts, time)?.try_for_each(|row| file.push(row))?;
        }
        let keys = page
            .iter()
            .filter(|_| attached_at.is_some())
            .map(|one| DetailKey::new(Subject::Account, one.id.get(), 0));
        for (account, stored) in page.iter().zip(source.details(group, keys.collect())?) {
            details.push(account.id.get(), account.ledger.get(), stored)?;
        }
        filter.timestamp_min = last.timestamp + 1;
        rows += page.len() as u64;
        progress(page.len() as u64);
    }
    details.finish(&folder.path.join("account_details").join(name))?;
    file.finish(&path, &[(VERSION, version)])?;
    Ok(rows)
}

fn with_balances(
    source: &mut impl Source,
    group: GroupId,
    accounts: &[Account],
    time: u64,
) -> Result<impl Iterator<Item = Row>, ExportError> {
    let older = accounts.iter().filter(|account| account.timestamp <= time);
    let moments = Vec::from_iter(older.map(|account| Moment {
        account_id: account.id,
        timestamp: time.into(),
        reserved: 0.into(),
    }));
    let balances: Vec<BalanceAt> = match moments[..] {
        [] => Vec::new(),
        _ => source.records(group, GET_BALANCES_AT, moments.as_bytes())?,
    };
    let mut balances = balances.into_iter().peekable();
    Ok(accounts.iter().map(move |account| {
        let own = balances.next_if(|balance| balance.account_id == account.id);
        Row(*account, own.unwrap_or_else(BalanceAt::new_zeroed), time)
    }))
}
