//! `quorate account statement` lists the transfers of an account with a running balance.

use api::books::{History, Line, Posted, Selection, describe, kind_of};
use clap::Args;
use engine::clock::SystemClock;
use jiff::tz::TimeZone;
use ledger::account::Account;

use super::details::{self, Showing};
use super::{Connection, ROWS_MAX, Zone, too_many_rows};
use crate::answer::Answer;
use crate::choices::Format;
use crate::client::Ledger;
use crate::failure::Failure;
use crate::instants::{TypedTime, display_local, parse_bound};
use crate::names::display_id;
use crate::table::{Cell, Table};
use crate::verbs::balance::times::period_of;
use crate::verbs::balance::{find_all, parse_id};

const EXAMPLES: &str = "\
Examples:
  quorate account statement 2 --addresses 127.0.0.1:4000
  quorate account statement 2 --since 2026-06 --to 2026-06 --time-zone Europe/Berlin --output csv
  quorate account statement 2 --reversed --limit 20

The balance is the posted credits minus the posted debits. A pending transfer or its void shows its \
amount as reserved, and does not change the balance.";

const COLUMNS: [&str; 9] = [
    "time",
    "type",
    "transfer",
    "counterparty",
    "code",
    "debit",
    "credit",
    "reserved",
    "balance",
];
/// The number of lines that are read at once.
const PAGE: usize = 8_000;

/// Flags of `quorate account statement`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Id of the account
    #[arg(value_name = "ACCOUNT", value_parser = parse_id)]
    account: u128,

    /// The account's ledger, in case that several ledgers have an account with this id
    #[arg(long, value_name = "LEDGER")]
    ledger: Option<u32>,

    /// Begin at this time, or with this day or month [default: the first transfer]
    #[arg(long, value_name = "TIME", value_parser = parse_bound)]
    since: Option<TypedTime>,

    /// End with this time, day or month [default: the last transfer]
    #[arg(long, value_name = "TIME", value_parser = parse_bound)]
    to: Option<TypedTime>,

    /// End just before this time
    #[arg(long, value_name = "TIME", value_parser = parse_bound, conflicts_with = "to")]
    before: Option<TypedTime>,

    /// Sort and select the transfers by their value dates, where they have one. A value date is a day, whatever
    /// zone the period names
    #[arg(long)]
    by_value_date: bool,

    /// List the newest transfers first, and the opening balance last
    #[arg(long)]
    reversed: bool,

    /// List at most this many transfers [default: all]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,

    #[command(flatten)]
    showing: Showing,

    #[command(flatten)]
    zone: Zone,

    #[command(flatten)]
    connection: Connection,
}

/// The rows of a statement so far.
struct Statement<'a> {
    account: &'a Account,
    zone: &'a TimeZone,
    table: Table,
    /// The details of each row, if they are shown.
    described: Option<Vec<[Cell; details::OF_TRANSFER.len()]>>,
}

pub(crate) fn run(arguments: &Arguments, format: Format) -> Result<Answer, Failure> {
    let (selection, by_value_date) = (selection(arguments)?, arguments.by_value_date);
    let ledger = arguments.connection.open()?;
    let account = &choose(&ledger, arguments)?;
    let history =
        ledger.read(async |client| History::open(client, account, by_value_date).await)?;
    let mut cursor = ledger.read(async |_| history.begin(selection).await)?;
    let (zone, mut opened_at) = match by_value_date {
        true => (TimeZone::UTC, selection.first),
        false => (
            arguments.zone.time_zone.clone(),
            (selection.first).max(account.timestamp.get().min(selection.last)),
        ),
    };
    let mut statement = Statement {
        account,
        zone: &zone,
        table: Table::new(&COLUMNS),
        described: (arguments.showing.details || by_value_date).then(Vec::new),
    };
    if !selection.is_reversed {
        statement.open(opened_at, cursor.posted);
    }
    // Use one large page for a statement by value date, because each further page might scan the whole period again.
    let page_lines = if by_value_date { ROWS_MAX } else { PAGE };
    let mut left = arguments.limit.map_or(usize::MAX, |limit| limit as usize);
    loop {
        let limit = left.min(page_lines);
        let (lines, has_more) =
            ledger.read(async |_| history.page(&mut cursor, selection, limit).await)?;
        statement.extend(&ledger, &lines)?;
        left -= lines.len();
        if statement.table.len() > ROWS_MAX {
            return Err(too_many_rows(
                "choose a shorter period with --since and --to, or give --limit",
            ));
        }
        match lines.last().filter(|_| has_more) {
            Some(_) if left > 0 => continue,
            Some(oldest) => opened_at = oldest.time,
            None => {}
        }
        break;
    }
    if selection.is_reversed {
        statement.open(opened_at, cursor.posted);
    }
    let mut table = statement.table;
    if let Some(described) = statement.described {
        table.add_columns(details::OF_TRANSFER, described);
    }
    (arguments.showing.scaling).apply(&ledger, &mut table, account.ledger.get())?;
    Ok(Answer::done(table.format(format, "lines")))
}

/// Returns the account that the arguments name.
fn choose(ledger: &Ledger, arguments: &Arguments) -> Result<Account, Failure> {
    let all = find_all(ledger, &[arguments.account])?.concat();
    let Some(wanted) = arguments.ledger else {
        if all.len() > 1 {
            log::warn!(
                "this is the statement in ledger {}; --ledger chooses another",
                all[0].ledger
            );
        }
        return Ok(all[0]);
    };
    all.into_iter()
        .find(|one| one.ledger == wanted)
        .ok_or_else(|| {
            let cause = format!(
                "ledger {wanted} has no account {}",
                display_id(arguments.account)
            );
            Failure::new(&crate::catalogue::cluster::NO_ACCOUNT, cause, "--ledger")
        })
}

fn selection(arguments: &Arguments) -> Result<Selection, Failure> {
    let (zone, now) = (&arguments.zone.time_zone, SystemClock.wall());
    let typed = [&arguments.since, &arguments.to, &arguments.before].map(|typed| {
        typed.as_ref().map(|typed| match arguments.by_value_date {
            true => typed.as_value_date(zone, now),
            false => typed.clone(),
        })
    });
    let (first, last) = period_of(&typed, zone, now)?;
    Ok(Selection {
        first: first.unwrap_or(0),
        last: last.unwrap_or(u64::MAX),
        is_reversed: arguments.reversed,
    })
}

impl Statement<'_> {
    fn open(&mut self, time: u64, posted: Posted) {
        let mut row = [const { Cell::Empty }; COLUMNS.len()];
        row[0] = Cell::Time(display_local(time, self.zone));
        row[1] = Cell::Word("opening");
        row[COLUMNS.len() - 1] = Cell::Difference(posted.credits, posted.debits);
        self.table.push(row);
        if let Some(described) = &mut self.described {
            described.push([const { Cell::Empty }; details::OF_TRANSFER.len()]);
        }
    }

    fn extend(&mut self, ledger: &Ledger, lines: &[Line]) -> Result<(), Failure> {
        lines.iter().for_each(|line| self.add(line));
        if let Some(described) = &mut self.described {
            let transfers = Vec::from_iter(lines.iter().map(|line| line.transfer));
            let found = ledger.read(async |client| describe(client, &transfers).await)?;
            let cells = |(stored, attachment)| details::of_transfer(&stored, attachment);
            described.extend(found.into_iter().map(cells));
        }
        Ok(())
    }

    fn add(&mut self, line: &Line) {
        let transfer = &line.transfer;
        let ((kind, moves), amount) = (kind_of(transfer), transfer.amount.get());
        let is_debit = transfer.debit_account_id == self.account.id;
        let other = match is_debit {
            true => transfer.credit_account_id,
            false => transfer.debit_account_id,
        };
        let amount_if = |applies: bool| {
            if applies {
                Cell::Number(amount)
            } else {
                Cell::Empty
            }
        };
        self.table.push([
            Cell::Time(display_local(transfer.timestamp.get(), self.zone)),
            Cell::Word(kind),
            Cell::of(transfer.id.get()),
            Cell::of(other.get()),
            Cell::of(transfer.code.get()),
            amount_if(moves && is_debit),
            amount_if(moves && !is_debit),
            amount_if(!moves),
            Cell::Difference(line.posted.credits, line.posted.debits),
        ]);
    }
}
