//! `quorate account` creates, shows and loads accounts, and has the subcommands that report on them.

use clap::{Args, Subcommand};
use ledger::account::{Account, AccountFlags};
use ledger::detail_lookup::DetailKey;
use ledger::pieces::Subject;
use tables::attachment::Attachment;
use tables::fields::{self, Event};

use super::details::{self, Describing, NamedId, Showing, parse_named_id};
use super::{Connection, UserData, booking, for_clap, load, statement};
use crate::answer::Answer;
use crate::choices::Format;
use crate::client::Ledger;
use crate::failure::Failure;
use crate::instants::display_instant;
use crate::table::{Cell, Table};
use crate::verbs::balance::{find_all, parse_id};
use crate::verbs::{balance, credit, prints_no_csv};

const EXAMPLES: &str = "\
Examples:
  quorate account create 1 --ledger 978 --addresses 127.0.0.1:4000
  quorate account create 2 3 --ledger 978 --flags debits_must_not_exceed_credits
  quorate account show 1 2 3 --output csv
  quorate account load accounts.csv --dry-run
  quorate account balance 2 --at 2026-06-30
  quorate account statement 2 --since today

QUORATE_ADDRESSES saves typing --addresses. A balance is the posted credits minus the posted \
debits, in the ledger's smallest unit.";

const COLUMNS: [&str; 14] = [
    "id",
    "ledger",
    "code",
    "balance",
    "debits_pending",
    "credits_pending",
    "credit_limit",
    "flags",
    "debits_posted",
    "credits_posted",
    "user_data_128",
    "user_data_64",
    "user_data_32",
    "time",
];

/// Flags of `quorate account`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Clone, Debug, Subcommand)]
enum Action {
    /// Create accounts
    Create(Create),
    /// Show accounts with their balance, flags and credit limit
    Show(Show),
    /// Create the accounts of a file; a second load creates only what is missing
    Load(load::Arguments),
    /// Show current or past balances of accounts, or totals by period
    Balance(Box<balance::Arguments>),
    /// List the transfers of an account with a running balance
    Statement(Box<statement::Arguments>),
    /// Show and set the credit limit of an account
    Credit(credit::Arguments),
    /// List the open pending transfers of an account
    Holds(super::transfer::Holds),
    /// Replace or erase the description and the metadata of an account
    Describe(details::Describe),
    /// Give a ledger its name, currency and scale, close or reopen its books, or list the ledgers
    Ledger(details::Define),
}

#[derive(Clone, Debug, Args)]
struct Create {
    /// Ids of the new accounts: in decimal, in hexadecimal with 0x, or as UUIDs
    #[arg(value_name = "ID", required = true, num_args = 1..=1_000, value_parser = parse_named_id)]
    ids: Vec<NamedId>,

    /// Ledger of the accounts, such as 978 for euros; money moves only within a ledger
    #[arg(long, value_name = "LEDGER")]
    ledger: u32,

    /// Your number for the kind of account
    #[arg(long, value_name = "N", default_value_t = 1)]
    code: u16,

    /// Flags, separated by commas: debits_must_not_exceed_credits, credits_must_not_exceed_debits,
    /// history or closed
    #[arg(long, value_name = "NAMES", default_value = "none", value_parser = parse_flags)]
    flags: u16,

    #[command(flatten)]
    user_data: UserData,

    #[command(flatten)]
    describing: Describing,

    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Debug, Args)]
struct Show {
    /// Ids of the accounts
    #[arg(value_name = "ID", required = true, value_parser = parse_id)]
    ids: Vec<u128>,

    #[command(flatten)]
    showing: Showing,

    #[command(flatten)]
    connection: Connection,
}

pub(crate) fn run(arguments: &Arguments, format: Format) -> Result<Answer, Failure> {
    match &arguments.action {
        Action::Create(arguments) => create(arguments, format),
        Action::Show(arguments) => show(arguments, format),
        Action::Load(arguments) => load::run::<Account>(arguments, format),
        Action::Statement(arguments) => statement::run(arguments, format),
        Action::Holds(arguments) => super::transfer::holds(arguments, format),
        Action::Describe(arguments) => details::describe(arguments, format),
        Action::Ledger(arguments) => details::define(arguments, format),
        _ if format == Format::Csv => Err(prints_no_csv()),
        Action::Balance(arguments) => balance::run(arguments, format.of_errors()),
        Action::Credit(arguments) => credit::run(arguments, format.of_errors()),
    }
}

fn create(arguments: &Create, format: Format) -> Result<Answer, Failure> {
    let account = |(id, _): &NamedId| Account {
        flags: arguments.flags.into(),
        user_data_128: arguments.user_data.user_data_128.into(),
        user_data_64: arguments.user_data.user_data_64.into(),
        user_data_32: arguments.user_data.user_data_32.into(),
        ..Account::new(*id, arguments.ledger, arguments.code)
    };
    let accounts = Vec::from_iter(arguments.ids.iter().map(account));
    let details = arguments
        .ids
        .iter()
        .map(|(_, name)| arguments.describing.details(name.clone()));
    let details = details.collect::<Result<Vec<_>, _>>()?;
    let ledger = arguments.connection.open()?;
    booking::book(
        &ledger,
        &accounts,
        &details,
        format,
        "run the same command again",
    )
}

fn show(arguments: &Show, format: Format) -> Result<Answer, Failure> {
    let (ledger, mut table) = (
        arguments.connection.open()?,
        Table::new(&COLUMNS).showing(8),
    );
    let accounts = find_all(&ledger, &arguments.ids)?.concat();
    for account in &accounts {
        table.push([
            Cell::of(account.id.get()),
            Cell::of(account.ledger.get()),
            Cell::of(account.code.get()),
            Cell::Difference(account.credits_posted.get(), account.debits_posted.get()),
            Cell::of(account.debits_pending.get()),
            Cell::of(account.credits_pending.get()),
            credit_limit(&ledger, account)?,
            Cell::Flags(Account::FLAGS, account.flags.get()),
            Cell::of(account.debits_posted.get()),
            Cell::of(account.credits_posted.get()),
            Cell::of(account.user_data_128.get()),
            Cell::of(account.user_data_64.get()),
            Cell::of(account.user_data_32.get()),
            Cell::Time(display_instant(account.timestamp.get())),
        ]);
    }
    if arguments.showing.details {
        let keys = accounts
            .iter()
            .map(|one| DetailKey::new(Subject::Account, one.id.get(), one.ledger.get()));
        let found = ledger
            .read(async |client| client.details(keys, |one| Some(one.attachment)).await)?
            .into_iter();
        table.add_columns(
            ["name", "description", "metadata"],
            found.map(|bytes| {
                details::of_attachment(Attachment::decode(&bytes.unwrap_or_default()))
            }),
        );
    }
    arguments.showing.scaling.apply(&ledger, &mut table, 0)?;
    Ok(Answer::done(table.format(format, "accounts")))
}

/// Returns the amount by which an account may be overdrawn, or an empty cell if it has no limit.
fn credit_limit(ledger: &Ledger, account: &Account) -> Result<Cell, Failure> {
    let limited =
        AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS | AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS;
    if !account.flags().has(limited) {
        return Ok(Cell::Empty);
    }
    let changes = ledger.credit_limits(account.id.get(), account.ledger.get())?;
    Ok(Cell::of(
        changes.first().map_or(0, |change| change.amount.get()),
    ))
}

fn parse_flags(text: &str) -> Result<u16, String> {
    fields::flags::<Account>(text).map_err(for_clap)
}
