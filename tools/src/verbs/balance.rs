//! `quorate account balance` shows the balances of accounts at any point in time, or their debits and
//! credits by period.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::Args;
use engine::clock::SystemClock;
use jiff::tz::TimeZone;
use ledger::account::Account;
use ledger::limits::MOMENTS_MAX;
use ledger::period::BalanceAt;
use serde::Serialize;

use self::times::Times;
use crate::answer::{Answer, SCHEMA_VERSION, formatted};
use crate::catalogue::cluster;
use crate::choices::Output;
use crate::client::{Ledger, warn_of_duplicates};
use crate::failure::Failure;
use crate::instants::{
    TypedTime, display_instant, display_local, display_zone, parse_bound, parse_instant, parse_zone,
};
use crate::names::{self, display_id};
use crate::nodes::Nodes;
use crate::quantity::parse_positive_duration;
use crate::verbs::books::booking::lookup;

mod periods;
mod sums;
pub(super) mod times;

const EXAMPLES: &str = "\
Examples:
  quorate account balance 1001 1002 --cluster 1 --addresses 127.0.0.1:4000
  quorate account balance 0x3e9 --at 2026-06-30 --cluster 1 --addresses 127.0.0.1:4000
  quorate account balance 1001 --since 2026-01 --to 2026-06 --every month --time-zone Asia/Tokyo --cluster 1 --addresses 127.0.0.1:4000

A time may name its zone, as in 2026-06-30T14:05+02:00 or \"2026-06-30 14:05 Europe/Berlin\". A day \
or a month means its start for --since and --before, and its end for --at and --to. Ranges adjoin \
exactly if one has --before TIME and the next --since TIME.";

/// Flags of `quorate account balance`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Ids of the accounts, in decimal or in hexadecimal with 0x
    #[arg(value_name = "ACCOUNT", required = true, value_parser = parse_id)]
    pub(crate) accounts: Vec<u128>,

    #[command(flatten)]
    pub(crate) nodes: Nodes,

    /// Show the balances at this time, including transfers at that very time [default: now]
    #[arg(long, value_name = "TIME", value_parser = parse_instant, conflicts_with_all = ["since", "to", "before", "every", "code"])]
    pub(crate) at: Option<TypedTime>,

    /// Show totals of debits and credits instead of balances, from this time on [default: the first
    /// transfer]
    #[arg(long, value_name = "TIME", value_parser = parse_bound)]
    pub(crate) since: Option<TypedTime>,

    /// Show totals up to and including this time [default: now]
    #[arg(long, value_name = "TIME", value_parser = parse_bound)]
    pub(crate) to: Option<TypedTime>,

    /// Show totals up to this time, but without it
    #[arg(long, value_name = "TIME", value_parser = parse_bound, conflicts_with = "to")]
    pub(crate) before: Option<TypedTime>,

    /// Time zone of the periods, of the output, and of times that name no zone: a name such as
    /// Europe/Berlin, an offset, or local [default: UTC for such times, and otherwise the zone of the
    /// given times]
    #[arg(long, value_name = "ZONE", value_parser = parse_zone, env = "QUORATE_TIME_ZONE", allow_hyphen_values = true)]
    pub(crate) time_zone: Option<TimeZone>,

    /// Show totals for each hour, day, week, month or year, or for intervals such as 15m [default:
    /// one total]
    #[arg(long, value_name = "PERIOD", value_parser = periods::parse_every)]
    pub(crate) every: Option<periods::Every>,

    /// Count only transfers with this code in the totals
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) code: Option<u16>,

    /// How long to wait for an answer
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_positive_duration)]
    pub(crate) timeout: Duration,
}

#[derive(Serialize)]
struct BalanceReport {
    schema_version: u32,
    /// The time of the balances, or null for the current balances.
    at: Option<String>,
    /// The zone of the fields that end in `_local`. The other times are in UTC.
    time_zone: String,
    accounts: Vec<BalanceLine>,
}

#[derive(Serialize)]
struct BalanceLine {
    id: u128,
    ledger: u32,
    /// False if the account was created after the requested time.
    existed: bool,
    debits_posted: u128,
    credits_posted: u128,
    debits_pending: u128,
    credits_pending: u128,
    /// The time of the last change up to the requested time. For an account that was created later, it
    /// is the time of its creation. The field is null if that change is in old history that cannot be
    /// read.
    changed: Option<String>,
    changed_local: Option<String>,
    changed_ns: Option<u64>,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let times = Times::of(arguments, SystemClock.wall())?;
    let ledger = Ledger::connect(&arguments.nodes, arguments.timeout)?;
    let is_period = times.first.is_some() || times.last.is_some();
    if is_period || arguments.every.is_some() || arguments.code.is_some() {
        let accounts = find(&ledger, &arguments.accounts)?;
        return sums::run(arguments, &times, &ledger, &accounts, output);
    }
    let accounts = find_all(&ledger, &arguments.accounts)?.concat();
    let (mut balances, mut lacks_old_rows) = (Vec::new(), false);
    // Skip the query for time 0. No account existed then, and the nodes would read 0 as "now".
    if times.at != Some(0) {
        for part in Vec::from_iter(&accounts).chunks(MOMENTS_MAX) {
            // Only the time of the last change can require reading old history. If that history is lost or unreachable,
            // ask for the balances alone.
            let time = times.at.unwrap_or(0);
            let found = (!lacks_old_rows).then(|| ledger.balances(part, time, false));
            balances.extend(match found {
                Some(Err(failure)) if !failure.is(&cluster::NOBODY_ANSWERS) => return Err(failure),
                Some(Ok(found)) => found,
                _ => {
                    lacks_old_rows = true;
                    ledger.balances(part, time, true)?
                }
            });
        }
    }
    balances.resize(accounts.len(), None);
    let report = BalanceReport {
        schema_version: SCHEMA_VERSION,
        at: times.at.map(display_instant),
        time_zone: display_zone(&times.zone),
        accounts: (accounts.iter().zip(&balances))
            .map(|(account, balance)| line(account, balance.as_ref(), &times.zone))
            .collect(),
    };
    Ok(Answer::done(formatted(output, &report, render)))
}

/// Looks up the accounts and returns them in the order of `ids`. Fails if one does not exist.
pub(super) fn find(ledger: &Ledger, ids: &[u128]) -> Result<Vec<Account>, Failure> {
    Ok(find_all(ledger, ids)?.iter().map(|same| same[0]).collect())
}

/// Acts as [`find`], but if several groups have an account with the same id, it returns all those accounts.
pub(super) fn find_all(ledger: &Ledger, ids: &[u128]) -> Result<Vec<Vec<Account>>, Failure> {
    let found = lookup::<Account>(ledger, BTreeSet::from_iter(ids.iter().copied()))?;
    let all = found.values().flatten();
    warn_of_duplicates("account", all.map(|one| (one.id.get(), one.ledger.get())));
    let missing = ids.iter().filter(|id| !found.contains_key(id));
    let missing = Vec::from_iter(missing.copied().map(display_id));
    if missing.is_empty() {
        return Ok(ids.iter().map(|id| found[id].clone()).collect());
    }
    let cause = format!("the ledger has no account {}", missing.join(", "));
    Err(Failure::new(&cluster::NO_ACCOUNT, cause, "ACCOUNT"))
}

fn line(account: &Account, balance: Option<&BalanceAt>, zone: &TimeZone) -> BalanceLine {
    let amount = |of: fn(&BalanceAt) -> u128| balance.map_or(0, of);
    let changed = balance.map_or(account.timestamp.get(), |balance| balance.changed.get());
    let changed = Some(changed).filter(|changed| *changed > 0);
    BalanceLine {
        id: account.id.get(),
        ledger: account.ledger.get(),
        existed: balance.is_some(),
        debits_posted: amount(|balance| balance.debits_posted.get()),
        credits_posted: amount(|balance| balance.credits_posted.get()),
        debits_pending: amount(|balance| balance.debits_pending.get()),
        credits_pending: amount(|balance| balance.credits_pending.get()),
        changed: changed.map(display_instant),
        changed_local: changed.map(|changed| display_local(changed, zone)),
        changed_ns: changed,
    }
}

fn render(report: &BalanceReport) -> String {
    let mut rows = vec![
        [
            "account",
            "debits posted",
            "credits posted",
            "debits pending",
            "credits pending",
            "last change",
        ]
        .map(str::to_owned),
    ];
    let mut ledgers: BTreeMap<u128, BTreeSet<u32>> = BTreeMap::new();
    for line in &report.accounts {
        ledgers.entry(line.id).or_default().insert(line.ledger);
    }
    for line in &report.accounts {
        let amounts = [
            line.debits_posted,
            line.credits_posted,
            line.debits_pending,
            line.credits_pending,
        ];
        let [one, two, three, four] = match line.existed {
            true => amounts.map(|amount| amount.to_string()),
            false => ["-"; 4].map(str::to_owned),
        };
        let changed = match (&line.changed_local, line.existed) {
            (None, _) => "unknown".to_owned(),
            (Some(changed), true) => changed.clone(),
            (Some(changed), false) => format!("created later, {changed}"),
        };
        let name = match ledgers[&line.id].len() > 1 {
            true => format!("{} in ledger {}", display_id(line.id), line.ledger),
            false => display_id(line.id),
        };
        rows.push([name, one, two, three, four, changed]);
    }
    table(&rows)
}

/// Formats rows as a table. The first and the last column are aligned left, and the others right.
fn table<const N: usize>(rows: &[[String; N]]) -> String {
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();
    let widths: Vec<usize> = (0..N).map(|column| width(column).unwrap_or(0)).collect();
    let mut text = String::new();
    for row in rows {
        for (column, (cell, width)) in row.iter().zip(&widths).enumerate() {
            text += &match column {
                0 => format!("{cell:<width$}"),
                last if last + 1 == N => format!("  {cell}"),
                _ => format!("  {cell:>width$}"),
            };
        }
        text.truncate(text.trim_end().len());
        text.push('\n');
    }
    text
}

/// Parses the id of an account or a transfer.
pub(super) fn parse_id(text: &str) -> Result<u128, String> {
    let id = names::parse(text.trim());
    id.filter(|id| (1..u128::MAX).contains(id)).ok_or_else(|| {
        "expected an id above 0, as in 1001, in hexadecimal with 0x, as in 0x3e9, a UUID, or @ and a name"
            .to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_read_in_both_forms_and_nothing_else_is() {
        assert_eq!(parse_id("1001"), Ok(1001));
        assert_eq!(parse_id("0x3e9"), Ok(1001));
        assert_eq!(parse_id("0X3E9"), Ok(1001));
        let most = u128::MAX - 1;
        assert_eq!(parse_id(&most.to_string()), Ok(most));
        assert_eq!(parse_id(&format!("{most:#x}")), Ok(most));
        for wrong in [
            "", "0", "-1", "+1", "3e9", "0x", "0x+1", "1.5", "1 2", "1,002",
        ] {
            assert!(parse_id(wrong).is_err(), "{wrong}");
        }
        assert!(parse_id(&u128::MAX.to_string()).is_err(), "no id");
    }
}
