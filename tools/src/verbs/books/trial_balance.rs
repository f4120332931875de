//! `quorate trial-balance` lists the debit and credit balances of each ledger at one instant, and
//! checks that their totals agree.

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, ValueEnum};
use engine::changes::Source;
use engine::{Client, GroupId};
use ledger::account::Account;
use ledger::cut::GroupCut;
use ledger::directory::Directory;
use ledger::filter::QueryFilter;
use ledger::instruction::operation::GET_CUT;
use ledger::limits::MOMENTS_MAX;
use ledger::period::BalanceAt;
use zerocopy::FromZeros;

use super::details::Scaling;
use super::{Connection, ROWS_MAX, Zone, too_many_rows};
use crate::answer::Answer;
use crate::choices::Format;
use crate::client::{Ledger, unanswered, warn_of_duplicates};
use crate::failure::Failure;
use crate::instants::{TypedTime, parse_instant};
use crate::table::{Cell, Table};

const EXAMPLES: &str = "\
Examples:
  quorate trial-balance --addresses 127.0.0.1:4000
  quorate trial-balance --ledger 978 --by code --at 2026-06-30 --time-zone Europe/Berlin --output csv

All balances are those of one instant, even while payments go on. Accounts without a balance are \
left out. The exit code is 3 if the totals of a ledger differ.";

/// The number of accounts that one request fetches.
const PAGE: u32 = 8_000;

/// Flags of `quorate trial-balance`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Show only this ledger [default: all]
    #[arg(long, value_name = "LEDGER", value_parser = clap::value_parser!(u32).range(1..))]
    ledger: Option<u32>,

    /// Give each account a line, or add up the accounts of each code
    #[arg(long, value_enum, default_value = "account")]
    by: By,

    /// Show the balances at this time, or at the end of this day or month [default: now]
    #[arg(long, value_name = "TIME", value_parser = parse_instant)]
    at: Option<TypedTime>,

    #[command(flatten)]
    scaling: Scaling,

    #[command(flatten)]
    zone: Zone,

    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum By {
    Account,
    Code,
}

/// The saturating sums of the debit balances and of the credit balances.
#[derive(Clone, Copy, Default)]
struct Sums(u128, u128);

impl Sums {
    fn add(&mut self, other: Self) {
        *self = Self(
            self.0.saturating_add(other.0),
            self.1.saturating_add(other.1),
        );
    }
}

/// The sums by ledger, code and account. The account is 0 in the sums of a code.
type Lines = BTreeMap<(u32, u16, u128), Sums>;

pub(crate) fn run(arguments: &Arguments, format: Format) -> Result<Answer, Failure> {
    let at = arguments.zone.resolve("--at", arguments.at.as_ref())?;
    let ledger = arguments.connection.open()?;
    let is_of_several = arguments.ledger.is_none() && ledger.directory()?.groups() > 1;
    let lines = match at {
        None if is_of_several => {
            let mut client = ledger.client_of_groups()?;
            let read = client.with_directory(|client, directory| {
                lines_at_cut(&ledger, arguments, client, directory)
            });
            read.map_err(|error| unanswered(&error, ledger.addresses_text()))??
        }
        _ => lines_at(&ledger, arguments, at.map_or(u64::MAX, |at| at.last))?,
    };
    let (mut table, agrees) = table(&lines, arguments.by);
    arguments.scaling.apply(&ledger, &mut table, 0)?;
    Ok(Answer::looked(table.format(format, "lines"), agrees))
}

/// Returns the lines as they were at a time.
fn lines_at(ledger: &Ledger, arguments: &Arguments, time: u64) -> Result<Lines, Failure> {
    let time = time.min(ledger.newest()?);
    lines_of(ledger, arguments, time, |accounts| {
        let balances = accounts.iter().zip(ledger.balances(accounts, time, true)?);
        let as_then = |(account, balance): (&&Account, Option<BalanceAt>)| {
            balance.map(|then| Account {
                debits_posted: then.debits_posted,
                credits_posted: then.credits_posted,
                ..**account
            })
        };
        Ok(balances.filter_map(as_then).collect())
    })
}

/// Returns the present lines of several groups. No single time would do, because each group posts its part of a chain
/// at another one.
fn lines_at_cut(
    ledger: &Ledger,
    arguments: &Arguments,
    client: &mut Client,
    directory: &Directory,
) -> Result<Lines, Failure> {
    let failure = |error| unanswered(&error, ledger.addresses_text());
    let cut = client.cut().map_err(failure)?;
    let Some(end) = cut.iter().map(GroupCut::end).max() else {
        return lines_at(ledger, arguments, u64::MAX);
    };
    lines_of(ledger, arguments, end, |accounts| {
        let mut ids = BTreeMap::<u64, Vec<u128>>::new();
        for account in accounts {
            let group = directory.group_of(account.ledger.get());
            ids.entry(group).or_default().push(account.id.get());
        }
        let mut read = Vec::new();
        for (group, ids) in ids {
            let body = cut[group as usize].accounts(&ids);
            let own = client.records::<Account>(GroupId(group), GET_CUT, &body);
            read.extend(own.map_err(failure)?);
        }
        Ok(read)
    })
}

/// Adds up the accounts that were created until `end`. `at_instant` returns accounts with the balances that count.
fn lines_of(
    ledger: &Ledger,
    arguments: &Arguments,
    end: u64,
    mut at_instant: impl FnMut(&[&Account]) -> Result<Vec<Account>, Failure>,
) -> Result<Lines, Failure> {
    let mut filter = QueryFilter::new_zeroed();
    (filter.ledger, filter.limit) = (arguments.ledger.unwrap_or(0).into(), PAGE.into());
    (filter.timestamp_min, filter.timestamp_max) = (1.into(), end.into());
    let mut lines = Lines::new();
    while filter.timestamp_min <= filter.timestamp_max {
        let page = next_page(ledger, &mut filter)?;
        if page.is_empty() {
            break;
        }
        report_duplicates(ledger, &page)?;
        let used = page
            .iter()
            .filter(|one| one.debits_posted != 0 || one.credits_posted != 0);
        for accounts in Vec::from_iter(used).chunks(MOMENTS_MAX) {
            add(&at_instant(accounts)?, arguments.by, &mut lines);
        }
        if lines.len() > ROWS_MAX {
            return Err(too_many_rows(
                "add up the accounts with  --by code,  or choose one --ledger",
            ));
        }
    }
    Ok(lines)
}

/// Warns of each account whose id also exists in a lower-numbered group, because lookups then return
/// the other account.
fn report_duplicates(ledger: &Ledger, page: &[Account]) -> Result<(), Failure> {
    let groups = ledger.directory()?.groups();
    for part in page.chunks(page.len().div_ceil(2)).filter(|_| groups > 1) {
        let ids = Vec::from_iter(BTreeSet::from_iter(part.iter().map(|one| one.id.get())));
        let own = BTreeSet::from_iter(part.iter().map(|one| (one.id, one.ledger)));
        let all = ledger.request_all_groups(|client| client.lookup_accounts(&ids))?;
        let same_id = all.chunk_by(|one, next| one.id == next.id);
        let hidden = same_id.filter(|same| {
            same.get(1)
                .is_some_and(|one| own.contains(&(one.id, one.ledger)))
        });
        warn_of_duplicates(
            "account",
            hidden.flatten().map(|one| (one.id.get(), one.ledger.get())),
        );
    }
    Ok(())
}

/// Reads the next accounts, and moves the filter past them.
fn next_page(ledger: &Ledger, filter: &mut QueryFilter) -> Result<Vec<Account>, Failure> {
    let mut page = ledger.request(|client| client.query_accounts(filter))?;
    let end = page.last().map_or(0, |last| last.timestamp.get());
    // Imported accounts of two groups can have the same timestamp, and a page may end between them.
    let is_full = page.len() == PAGE as usize;
    page.retain(|one| !is_full || one.timestamp != end);
    filter.timestamp_min.set(end + u64::from(!is_full));
    Ok(page)
}

fn add(accounts: &[Account], by: By, lines: &mut Lines) {
    for account in accounts {
        let (debits, credits) = (account.debits_posted.get(), account.credits_posted.get());
        let id = if by == By::Account {
            account.id.get()
        } else {
            0
        };
        if debits != credits {
            let line = lines.entry((account.ledger.get(), account.code.get(), id));
            line.or_default().add(Sums(
                debits.saturating_sub(credits),
                credits.saturating_sub(debits),
            ));
        }
    }
}

/// Returns the lines with a total after each ledger, and whether the two sides of all totals agree.
fn table(lines: &Lines, by: By) -> (Table, bool) {
    let mut table = Table::new(&["ledger", "type", "code", "account", "debit", "credit"]);
    let (kind, mut agrees) = (if by == By::Account { "account" } else { "code" }, true);
    for lines in Vec::from_iter(lines).chunk_by(|(one, _), (next, _)| one.0 == next.0) {
        let (ledger, mut total) = (Cell::of(lines[0].0.0), Sums::default());
        for &(&(_, code, account), &sums) in lines {
            let [account, debit, credit] = [account, sums.0, sums.1].map(Cell::unless_zero);
            table.push([
                ledger.clone(),
                Cell::Word(kind),
                Cell::of(code),
                account,
                debit,
                credit,
            ]);
            total.add(sums);
        }
        let [debit, credit] = [total.0, total.1].map(Cell::Number);
        table.push([
            ledger,
            Cell::Word("total"),
            Cell::Empty,
            Cell::Empty,
            debit,
            credit,
        ]);
        agrees &= total.0 == total.1;
    }
    (table, agrees)
}
