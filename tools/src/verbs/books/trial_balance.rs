//! `quorate trial-balance` lists the debit and credit balances of each ledger at one instant, and
//! checks that their totals agree.

use api::books::Posted;
use api::trial_balance::{Lines, OLD_LEADER, Trial};
use clap::{Args, ValueEnum};
use engine::clock::SystemClock;
use engine::{Client, ClientError, GroupId};
use ledger::cut::GroupCut;
use ledger::detail_lookup::DetailKey;
use ledger::directory::Directory;
use ledger::pieces::Subject;
use ledger::trial::TrialBalance;
use tables::attachment::Attachment;

use super::details::Scaling;
use super::{Connection, ROWS_MAX, Zone, too_many_rows};
use crate::answer::Answer;
use crate::catalogue::cluster;
use crate::choices::Format;
use crate::client::{Ledger, unanswered, warn_of_duplicates};
use crate::failure::Failure;
use crate::instants::{TypedTime, parse_instant};
use crate::table::{Cell, Table};

const EXAMPLES: &str = "\
Examples:
  quorate trial-balance --addresses 127.0.0.1:4000
  quorate trial-balance --ledger 978 --by code --at 2026-06-30 --time-zone Europe/Berlin --output csv
  quorate trial-balance --at 2026-06 --by-value-date --details

All balances are those of one instant, even while payments go on. Accounts without a balance are \
left out. The exit code is 3 if the totals of a ledger differ.";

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

    /// Count each transfer from its value date, if it has one. A value date is a day, whatever zone --at names
    #[arg(long)]
    by_value_date: bool,

    /// Also show the names of the accounts
    #[arg(long)]
    details: bool,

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

pub(crate) fn run(arguments: &Arguments, format: Format) -> Result<Answer, Failure> {
    let (zone, now) = (&arguments.zone, SystemClock.wall());
    let at = arguments
        .at
        .as_ref()
        .map(|at| match arguments.by_value_date {
            true => at.as_value_date(&zone.time_zone, now),
            false => at.clone(),
        });
    let at = zone.resolve("--at", at.as_ref())?.map(|at| at.last);
    let (time, value_date) = match arguments.by_value_date {
        true => (None, Some(at.unwrap_or(now))),
        false => (at, None),
    };
    let ledger = arguments.connection.open()?;
    let read = |client: &mut Client, directory: &Directory| {
        lines_of(client, directory, arguments, time, value_date)
    };
    let lines = ledger.client_of_groups()?.with_directory(read).flatten();
    let lines = lines.map_err(|error| match error.is_unknown_operation() {
        true => Failure::new(&cluster::NOT_UPGRADED, OLD_LEADER, ledger.addresses_text())
            .with_fix(vec!["try again after the upgrade of all nodes".to_owned()]),
        false => unanswered(&error, ledger.addresses_text()),
    })?;
    if lines.len() > ROWS_MAX {
        return Err(too_many_rows(
            "add up the accounts with  --by code,  or choose one --ledger",
        ));
    }
    let accounts = lines.keys().filter(|(.., id)| *id != 0);
    warn_of_duplicates("account", accounts.map(|(ledger, _, id)| (*id, *ledger)));
    let (mut table, agrees) = table(&lines, arguments.by);
    if arguments.details {
        table.add_columns(["name"], names(&ledger, &lines)?);
    }
    arguments.scaling.apply(&ledger, &mut table, 0)?;
    Ok(Answer::looked(table.format(format, "lines"), agrees))
}

/// Reads the lines of the trial balance as of `time`, or as of now. It stops once there are too many lines.
fn lines_of(
    client: &mut Client,
    directory: &Directory,
    arguments: &Arguments,
    time: Option<u64>,
    value_date: Option<u64>,
) -> Result<Lines, ClientError> {
    let (groups, cuts) = match arguments.ledger {
        Some(ledger) => (vec![directory.group_of(ledger)], Vec::new()),
        None if time.is_some() => ((0..directory.groups()).collect(), Vec::new()),
        // Current balances need a consistent cut and not a single timestamp, because each group posts its part of a
        // chain at a different time.
        None => ((0..directory.groups()).collect(), client.cut()?),
    };
    let mut lines = Lines::new();
    for group in groups {
        let cut = cuts.get(group as usize).cloned().unwrap_or(GroupCut {
            time: time.unwrap_or(u64::MAX),
            late: Vec::new(),
        });
        let read = TrialBalance::new(
            cut,
            arguments.ledger.unwrap_or(0),
            arguments.by == By::Account,
        );
        let mut trial = Trial::new(read, value_date);
        while trial.read.from.is_some() && lines.len() <= ROWS_MAX {
            trial.next_page(client, GroupId(group), &mut lines)?;
        }
    }
    Ok(lines)
}

/// Returns the name in each row of the [`table`].
fn names(ledger: &Ledger, lines: &Lines) -> Result<Vec<[Cell; 1]>, Failure> {
    let mut rows = Vec::new();
    for keys in Vec::from_iter(lines.keys()).chunk_by(|one, next| one.0 == next.0) {
        let keys = keys
            .iter()
            .map(|(ledger, _, id)| DetailKey::new(Subject::Account, *id, *ledger));
        let name = |stored: engine::StoredDetails| Attachment::decode(&stored.attachment).name;
        let found = ledger.read(async |client| client.details(keys, name).await)?;
        let cells = found.into_iter().chain([None]);
        rows.extend(cells.map(|name| [name.map_or(Cell::Empty, Cell::Text)]));
    }
    Ok(rows)
}

/// Returns the lines with a total after each ledger, and whether the two sides of all totals agree.
fn table(lines: &Lines, by: By) -> (Table, bool) {
    let mut table = Table::new(&["ledger", "type", "code", "account", "debit", "credit"]);
    let (kind, mut agrees) = (if by == By::Account { "account" } else { "code" }, true);
    for lines in Vec::from_iter(lines).chunk_by(|(one, _), (next, _)| one.0 == next.0) {
        let (ledger, mut total) = (Cell::of(lines[0].0.0), Posted::default());
        for &(&(_, code, account), &sums) in lines {
            let [account, debit, credit] =
                [account, sums.debits, sums.credits].map(Cell::unless_zero);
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
        let [debit, credit] = [total.debits, total.credits].map(Cell::Number);
        table.push([
            ledger,
            Cell::Word("total"),
            Cell::Empty,
            Cell::Empty,
            debit,
            credit,
        ]);
        agrees &= total.debits == total.credits;
    }
    (table, agrees)
}
