//! Exports a group's accounts, with the balances that they had at one time.

use std::collections::BTreeSet;
use std::path::PathBuf;

use engine::GroupId;
use engine::changes::Source;
use ledger::account::Account;
use ledger::cut::GroupCut;
use ledger::detail_lookup::DetailKey;
use ledger::directory::{Directory, Reassignment};
use ledger::filter::QueryFilter;
use ledger::instruction::operation::{GET_BALANCES_AT, GET_CUT, QUERY_ACCOUNTS};
use ledger::limits::{MOMENTS_MAX, RESULTS_MAX};
use ledger::period::{BalanceAt, Moment};
use ledger::pieces::Subject;
use zerocopy::{FromZeros, IntoBytes};

use crate::columns::{Column, ColumnKind};
use crate::details::{self, DetailsFile};
use crate::error::ExportError;
use crate::folder::{self, Folder};

/// The footer key whose value shows whether the file's content is out of date.
const VERSION: &str = "quorate.version";

/// An account, its balances, and the time of those balances.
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

/// Returns the paths of a group's file of accounts and of the file with their details.
fn paths(folder: &Folder, group: u64) -> [PathBuf; 2] {
    ["accounts", "account_details"]
        .map(|table| (folder.path).join(format!("{table}/group={group}/accounts.parquet")))
}

/// For each split of this group, copies the exported details of the moved accounts to the new group's folder, unless
/// the new group already has files.
///
/// These details may be the last copies of lost attachments, and the old group's next file will lack them.
pub(crate) fn hand_over_details(
    folder: &Folder,
    directory: &Directory,
    group: GroupId,
) -> Result<(), ExportError> {
    let is_own_split = |one: &&Reassignment| one.is_split && [one.from, one.to].contains(&group.0);
    for split in directory.reassignments().iter().filter(is_own_split) {
        let ([_, from], [accounts, to]) = (paths(folder, split.from), paths(folder, split.to));
        if !accounts.exists() && !to.exists() {
            let ledgers = BTreeSet::from_iter(&split.ledgers);
            let mut details = DetailsFile::new(folder);
            details.copy_accounts(&from, |_, ledger| ledgers.contains(&ledger))?;
            details.finish(&to, details::attached_at(&from)?)?;
        }
    }
    Ok(())
}

/// Writes the file again if it is out of date, and returns the number of its rows.
///
/// An account that was created after `time` has no balances. `scope` holds the version of the directory (the map from
/// ledgers to groups) and the hash of the client's rights. Together they decide which accounts the source returns.
pub(crate) fn update(
    folder: &Folder,
    source: &mut impl Source,
    group: GroupId,
    scope: [u64; 2],
    time: u64,
    cut: Option<&GroupCut>,
    progress: &dyn Fn(u64),
) -> Result<u64, ExportError> {
    let [path, details_path] = paths(folder, group.0);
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
    let mut version = match scope {
        [0, 0] => format!("{time}-{newest}"),
        [directory, 0] => format!("{time}-{newest}-{directory}"),
        [directory, rights] => format!("{time}-{newest}-{directory}-r{rights}"),
    };
    let attached_at = time_of(source, group, Subject::LastReplacement)?;
    version.extend(attached_at.map(|time| format!("-a{time}")));
    version.extend(cut.map(|cut| format!("-c{}", cut.time)));
    if folder::footer(&path)?.values.get(VERSION) == Some(&version) {
        return Ok(0);
    }
    // An attachment whose rows are lost reads as empty, and the folder may have its last copy. That copy is still
    // valid if the attachment has not been replaced or erased since it was exported.
    let exported_until = details::attached_at(&details_path)?;
    let lost_until = time_of(source, group, Subject::LastLoss)?;
    let (kept_until, mut kept) = (exported_until.min(lost_until), BTreeSet::new());
    (filter.limit, filter.flags) = ((RESULTS_MAX as u32).into(), 0.into());
    filter.timestamp_max = newest;
    let (mut file, mut rows) = (folder.begin(COLUMNS)?, 0);
    let mut details = DetailsFile::new(folder);
    loop {
        let page: Vec<Account> = source.records(group, QUERY_ACCOUNTS, filter.as_bytes())?;
        let Some(last) = page.last() else { break };
        for accounts in page.chunks(MOMENTS_MAX) {
            with_balances(source, group, accounts, time, cut)?
                .try_for_each(|row| file.push(row))?;
        }
        let keys = page
            .iter()
            .filter(|_| attached_at.is_some())
            .map(|one| DetailKey::new(Subject::Account, one.id.get(), 0));
        for (account, stored) in page.iter().zip(source.details(group, keys.collect())?) {
            let is_kept = (stored.as_ref())
                .is_some_and(|one| one.attachment.is_empty() && Some(one.timestamp) <= kept_until);
            kept.extend(is_kept.then(|| account.id.get()));
            details.push(account.id.get(), account.ledger.get(), stored)?;
        }
        filter.timestamp_min = last.timestamp + 1;
        rows += page.len() as u64;
        progress(page.len() as u64);
    }
    if !kept.is_empty() {
        details.copy_accounts(&details_path, |id, _| kept.contains(&id))?;
    }
    details.finish(&details_path, attached_at)?;
    file.finish(&path, &[(VERSION, version)])?;
    Ok(rows)
}

/// Returns the time of a group's last attachment change or of its last lost row, if there is one.
fn time_of(
    source: &mut impl Source,
    group: GroupId,
    subject: Subject,
) -> Result<Option<u64>, ExportError> {
    let found = source.details(group, vec![DetailKey::new(subject, 0, 0)])?;
    let mut times = found.into_iter().flatten().map(|one| one.timestamp);
    Ok(times.find(|time| *time > 0))
}

fn with_balances(
    source: &mut impl Source,
    group: GroupId,
    accounts: &[Account],
    time: u64,
    cut: Option<&GroupCut>,
) -> Result<impl Iterator<Item = Row>, ExportError> {
    let older = accounts.iter().filter(|account| account.timestamp <= time);
    let moments = Vec::from_iter(older.map(|account| Moment {
        account_id: account.id,
        timestamp: time.into(),
        reserved: 0.into(),
    }));
    let balances: Vec<BalanceAt> = match cut {
        _ if moments.is_empty() => Vec::new(),
        Some(cut) => {
            let ids = Vec::from_iter(moments.iter().map(|one| one.account_id.get()));
            let at_cut = source.records::<Account>(group, GET_CUT, &cut.accounts(&ids))?;
            at_cut.iter().map(balances_of).collect()
        }
        None => source.records(group, GET_BALANCES_AT, moments.as_bytes())?,
    };
    let mut balances = balances.into_iter().peekable();
    Ok(accounts.iter().map(move |account| {
        let own = balances.next_if(|balance| balance.account_id == account.id);
        Row(*account, own.unwrap_or_else(BalanceAt::new_zeroed), time)
    }))
}

fn balances_of(account: &Account) -> BalanceAt {
    BalanceAt {
        account_id: account.id,
        debits_pending: account.debits_pending,
        debits_posted: account.debits_posted,
        credits_pending: account.credits_pending,
        credits_posted: account.credits_posted,
        ..BalanceAt::new_zeroed()
    }
}
