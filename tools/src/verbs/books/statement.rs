//! `quorate account statement` lists the transfers of an account with a running balance.

use api::books::{History, describe, kind_of};
use clap::Args;
use ledger::account::Account;
use ledger::filter::AccountFilter;
use ledger::transfer::Transfer;
use zerocopy::FromZeros;

use super::details::{self, Showing};
use super::{Connection, ROWS_MAX, Zone, too_many_rows};
use crate::answer::Answer;
use crate::catalogue::usage;
use crate::choices::Format;
use crate::client::Ledger;
use crate::failure::Failure;
use crate::instants::{TypedTime, display_local, parse_instant};
use crate::table::{Cell, Table};
use crate::verbs::balance::{find_all, parse_id};

const EXAMPLES: &str = "\
Examples:
  quorate account statement 2 --addresses 127.0.0.1:4000
  quorate account statement 2 --since 2026-06 --to 2026-06 --time-zone Europe/Berlin --output csv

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
/// The number of transfers that one request fetches.
const PAGE: u32 = 8_000;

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
    #[arg(long, value_name = "TIME", value_parser = parse_instant)]
    since: Option<TypedTime>,

    /// End with this time, day or month [default: the last transfer]
    #[arg(long, value_name = "TIME", value_parser = parse_instant)]
    to: Option<TypedTime>,

    /// End just before this time
    #[arg(long, value_name = "TIME", value_parser = parse_instant, conflicts_with = "to")]
    before: Option<TypedTime>,

    /// Sort and select the transfers by their value dates, where they have one. Value dates are days in UTC, so this
    /// overrides --time-zone
    #[arg(long)]
    by_value_date: bool,

    #[command(flatten)]
    showing: Showing,

    #[command(flatten)]
    zone: Zone,

    #[command(flatten)]
    connection: Connection,
}

/// A statement with the posted sums after its last row.
struct Statement<'a> {
    account: &'a Account,
    zone: &'a Zone,
    table: Table,
    debits: u128,
    credits: u128,
}

pub(crate) fn run(arguments: &Arguments, format: Format) -> Result<Answer, Failure> {
    let arguments = &mut arguments.clone();
    if arguments.by_value_date {
        arguments.zone.time_zone = jiff::tz::TimeZone::UTC;
    }
    let (first, last) = period(arguments)?;
    let ledger = arguments.connection.open()?;
    let account = &choose(&ledger, arguments)?;
    let (opening, mut pages) = match arguments.by_value_date {
        true => by_value_date(&ledger, account, first, last)?,
        false => by_booking(&ledger, account, first, last)?,
    };
    let mut statement = Statement {
        account,
        zone: &arguments.zone,
        table: Table::new(&COLUMNS),
        debits: opening.0,
        credits: opening.1,
    };
    statement.open(if arguments.by_value_date {
        first
    } else {
        first.max(account.timestamp.get().min(last))
    });
    let mut described = vec![[const { Cell::Empty }; details::OF_TRANSFER.len()]];
    let has_details = arguments.showing.details || arguments.by_value_date;
    while let page @ [_, ..] = &pages()?[..] {
        page.iter().for_each(|one| statement.add(one));
        if has_details {
            described.extend(
                ledger
                    .read(async |client| describe(client, page).await)?
                    .into_iter()
                    .map(|(stored, attachment)| details::of_transfer(&stored, attachment)),
            );
        }
        if statement.table.len() > ROWS_MAX {
            return Err(too_many_rows(
                "choose a shorter period with --since and --to",
            ));
        }
    }
    if has_details {
        statement.table.add_columns(details::OF_TRANSFER, described);
    }
    arguments
        .showing
        .scaling
        .apply(&ledger, &mut statement.table, account.ledger.get())?;
    Ok(Answer::done(statement.table.format(format, "lines")))
}

/// The posted debits and credits before a period, and a function that returns the period's next transfers.
type Pages<'a> = (
    (u128, u128),
    Box<dyn FnMut() -> Result<Vec<Transfer>, Failure> + 'a>,
);

fn by_value_date<'a>(
    ledger: &'a Ledger,
    account: &Account,
    first: u64,
    last: u64,
) -> Result<Pages<'a>, Failure> {
    let history = ledger.read(async |client| History::open(client, account, true).await)?;
    let mut cursor = ledger.read(async |_| history.at(first.saturating_sub(1)).await)?;
    let opening = (cursor.posted.debits, cursor.posted.credits);
    // Read all lines as a single page, because each further page might have to scan the whole period again.
    let mut lines = ledger.read(async |_| history.page(&mut cursor, last, ROWS_MAX).await)?;
    Ok((
        opening,
        Box::new(move || Ok(lines.drain(..).map(|(transfer, _)| transfer).collect())),
    ))
}

fn by_booking<'a>(
    ledger: &'a Ledger,
    account: &'a Account,
    first: u64,
    last: u64,
) -> Result<Pages<'a>, Failure> {
    // Stop at the newest transfer so far, or the statement of a busy account would never end.
    let newest = ledger.newest()?;
    let mut filter = AccountFilter::new_zeroed();
    (filter.account_id, filter.limit) = (account.id, PAGE.into());
    filter
        .flags
        .set(AccountFilter::DEBITS | AccountFilter::CREDITS);
    (filter.timestamp_min, filter.timestamp_max) = (first.max(1).into(), last.min(newest).into());
    let page = next_page(ledger, account, &mut filter)?;
    let sums = match first > account.timestamp.get() {
        true => opening(
            ledger,
            account,
            (first - 1).min(newest).max(account.timestamp.get()),
            page.first(),
        )?,
        false => (0, 0),
    };
    let mut first_page = Some(page);
    Ok((
        sums,
        Box::new(move || {
            first_page
                .take()
                .map_or_else(|| next_page(ledger, account, &mut filter), Ok)
        }),
    ))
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
            let cause = format!("ledger {wanted} has no account {}", arguments.account);
            Failure::new(&crate::catalogue::cluster::NO_ACCOUNT, cause, "--ledger")
        })
}

/// Returns the first and the last timestamp of the statement.
fn period(arguments: &Arguments) -> Result<(u64, u64), Failure> {
    let zone = &arguments.zone;
    let first = zone
        .resolve("--since", arguments.since.as_ref())?
        .map_or(0, |from| from.first);
    let to = zone
        .resolve("--to", arguments.to.as_ref())?
        .map(|to| to.last);
    let before = zone.resolve("--before", arguments.before.as_ref())?;
    let last = to.or(before.map(|before| before.first.saturating_sub(1)));
    match last.filter(|last| *last < first) {
        None => Ok((first, last.unwrap_or(u64::MAX))),
        Some(_) => Err(Failure::new(
            &usage::VALUES_CONTRADICT,
            "the period ends before it begins",
            "--since",
        )),
    }
}

/// Reads the account's next transfers, and moves the filter past them.
fn next_page(
    ledger: &Ledger,
    account: &Account,
    filter: &mut AccountFilter,
) -> Result<Vec<Transfer>, Failure> {
    while filter.timestamp_min <= filter.timestamp_max {
        let mut page = ledger.request(|client| client.account_transfers(filter))?;
        let Some(end) = page.last() else { break };
        filter.timestamp_min = end.timestamp + 1;
        // Another group may have an account with the same id.
        page.retain(|one| one.ledger == account.ledger);
        if !page.is_empty() {
            return Ok(page);
        }
    }
    Ok(Vec::new())
}

/// Returns the posted debits and credits at a time. They are derived from the account's `next`
/// transfer if there is one, because the transfer before that time may be lost.
fn opening(
    ledger: &Ledger,
    account: &Account,
    time: u64,
    next: Option<&Transfer>,
) -> Result<(u128, u128), Failure> {
    let time = next.map_or(time, |next| next.timestamp.get());
    let balances = ledger.balances(&[account], time, true)?;
    let (mut debits, mut credits) = balances[0].map_or((0, 0), |one| {
        (one.debits_posted.get(), one.credits_posted.get())
    });
    if let Some(next) = next.filter(|next| kind_of(next).1) {
        let sum = if next.debit_account_id == account.id {
            &mut debits
        } else {
            &mut credits
        };
        *sum = sum.saturating_sub(next.amount.get());
    }
    Ok((debits, credits))
}

impl Statement<'_> {
    fn open(&mut self, time: u64) {
        let mut row = [const { Cell::Empty }; COLUMNS.len()];
        row[0] = Cell::Time(display_local(time, &self.zone.time_zone));
        row[1] = Cell::Word("opening");
        row[COLUMNS.len() - 1] = Cell::Difference(self.credits, self.debits);
        self.table.push(row);
    }

    fn add(&mut self, transfer: &Transfer) {
        let ((kind, moves), amount) = (kind_of(transfer), transfer.amount.get());
        let is_debit = transfer.debit_account_id == self.account.id;
        let (sum, other) = match is_debit {
            true => (&mut self.debits, transfer.credit_account_id),
            false => (&mut self.credits, transfer.debit_account_id),
        };
        *sum += if moves { amount } else { 0 };
        let amount_if = |applies: bool| {
            if applies {
                Cell::Number(amount)
            } else {
                Cell::Empty
            }
        };
        self.table.push([
            Cell::Time(display_local(
                transfer.timestamp.get(),
                &self.zone.time_zone,
            )),
            Cell::Word(kind),
            Cell::of(transfer.id.get()),
            Cell::of(other.get()),
            Cell::of(transfer.code.get()),
            amount_if(moves && is_debit),
            amount_if(moves && !is_debit),
            amount_if(!moves),
            Cell::Difference(self.credits, self.debits),
        ]);
    }
}
