//! The subcommands of `quorate transfer` for transactions and for holds that change: `refund`, `transactions`, `hold`
//! and `capture`. They run the code of the HTTP API, and only translate flags and replies.

use clap::Args;
use engine::Transfer;
use engine::clock::SystemClock;
use serde_json::{Value, json};
use tables::fields::{Event, flag_names};

use super::details::{NamedId, Scaling, parse_named_id, text_of};
use super::transfer::{Sending, parse_expiry};
use super::{Amounts, Connection, ROWS_MAX, Zone, booking, too_many_rows};
use crate::answer::{Answer, Exit};
use crate::choices::Format;
use crate::client::Ledger;
use crate::failure::Failure;
use crate::instants::{TypedTime, display_instant, parse_bound};
use crate::statuses;
use crate::table::{Cell, Table};
use crate::verbs::balance::parse_id;
use crate::verbs::balance::times::period_of;

const LEG_COLUMNS: [&str; 16] = [
    "transaction",
    "name",
    "status",
    "leg",
    "debit_account_id",
    "credit_account_id",
    "amount",
    "ledger",
    "reversed_amount",
    "description",
    "time",
    "id",
    "type",
    "value_date",
    "reverses",
    "metadata",
];
const HOLD_COLUMNS: [&str; 13] = [
    "id",
    "name",
    "state",
    "amount",
    "captured",
    "reserved",
    "ledger",
    "expires",
    "debit_account_id",
    "credit_account_id",
    "pending_id",
    "description",
    "metadata",
];
/// The number of transactions that are read at once.
const PAGE: usize = 100;

#[derive(Clone, Debug, Args)]
pub(super) struct Refund {
    /// Id of the transaction, or @ and its name
    #[arg(value_name = "TRANSACTION", value_parser = parse_named_id)]
    transaction: NamedId,

    /// The legs by their positions from 0, each with the amount to pay back or with max [default: all
    /// that is left of every leg]
    #[arg(value_name = "LEG:AMOUNT", value_parser = parse_part)]
    parts: Vec<Part>,

    #[command(flatten)]
    amounts: Amounts,

    #[command(flatten)]
    sending: Sending,
}

/// A leg's position, and an amount as it was typed.
#[derive(Clone, Debug)]
struct Part {
    leg: u32,
    amount: String,
}

#[derive(Clone, Debug, Args)]
pub(super) struct Listing {
    /// List only the transactions with a leg of this account
    #[arg(long, value_name = "ID", value_parser = parse_id)]
    account: Option<u128>,

    /// List only the transactions with a leg in this ledger
    #[arg(long, value_name = "LEDGER", value_parser = clap::value_parser!(u32).range(1..))]
    ledger: Option<u32>,

    /// Begin at this time, or with this day or month [default: the first transaction]
    #[arg(long, value_name = "TIME", value_parser = parse_bound)]
    since: Option<TypedTime>,

    /// End with this time, day or month [default: the last transaction]
    #[arg(long, value_name = "TIME", value_parser = parse_bound)]
    to: Option<TypedTime>,

    /// End just before this time
    #[arg(long, value_name = "TIME", value_parser = parse_bound, conflicts_with = "to")]
    before: Option<TypedTime>,

    /// List the newest transactions first
    #[arg(long)]
    reversed: bool,

    /// List at most this many transactions [default: all]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,

    #[command(flatten)]
    scaling: Scaling,

    #[command(flatten)]
    zone: Zone,

    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Debug, Args)]
pub(super) struct Hold {
    /// Id of the hold, or @ and its name
    #[arg(value_name = "HOLD", value_parser = parse_named_id)]
    hold: NamedId,

    /// Raise or lower the hold to this total, which includes what has been captured
    #[arg(long, value_name = "AMOUNT", allow_negative_numbers = true)]
    amount: Option<String>,

    /// Let the hold expire after this time, counted from now
    #[arg(long, value_name = "TIME", value_parser = parse_expiry)]
    expires: Option<u32>,

    #[command(flatten)]
    amounts: Amounts,

    #[command(flatten)]
    sending: Sending,
}

#[derive(Clone, Debug, Args)]
pub(super) struct Capture {
    /// Id of the hold, or @ and its name
    #[arg(value_name = "HOLD", value_parser = parse_named_id)]
    hold: NamedId,

    /// The amount to post, or max for all that is still reserved
    #[arg(long, value_name = "AMOUNT", allow_negative_numbers = true)]
    amount: String,

    /// Release the rest of the hold, which otherwise stays reserved
    #[arg(long = "final")]
    is_final: bool,

    #[command(flatten)]
    amounts: Amounts,

    #[command(flatten)]
    sending: Sending,
}

fn parse_part(text: &str) -> Result<Part, &'static str> {
    let part = text.split_once(':').and_then(|(leg, amount)| {
        let (leg, amount) = (leg.trim().parse().ok()?, amount.to_owned());
        Some(Part { leg, amount })
    });
    part.ok_or("expected the position of a leg and an amount, as in 0:250")
}

/// Books these transfers as the legs of one transaction.
pub(super) fn book(
    ledger: &Ledger,
    legs: &[Transfer],
    amounts: &Amounts,
    sending: &Sending,
    format: Format,
) -> Result<Answer, Failure> {
    let value_of = |leg: &Transfer| {
        json!({
            "debit_account_id": leg.debit_account_id.to_string(),
            "credit_account_id": leg.credit_account_id.to_string(),
            "amount": leg.amount.to_string(),
            "ledger": leg.ledger.get(),
            "code": leg.code.get(),
            "flags": Vec::from_iter(flag_names(Transfer::FLAGS, leg.flags.get())),
            "timeout": leg.timeout.get(),
            "user_data_128": leg.user_data_128.to_string(),
            "user_data_64": leg.user_data_64.to_string(),
            "user_data_32": leg.user_data_32.get(),
        })
    };
    let members = json!({ "legs": Vec::from_iter(legs.iter().map(value_of)) });
    let reply = sending.call(ledger, "create_transaction", "", members)?;
    outcome(ledger, &reply, amounts, format)
}

pub(super) fn refund(arguments: &Refund, format: Format) -> Result<Answer, Failure> {
    let (sending, amounts) = (&arguments.sending, &arguments.amounts);
    let (ledger, key) = (sending.connection.open()?, text_of(&arguments.transaction));
    let mut members = json!({});
    if !arguments.parts.is_empty() {
        // The unit of each amount is that of its leg's ledger.
        let original = ledger.resource("get_transaction", &key, &[], &Value::Null)?;
        let typed = (arguments.parts.iter()).map(|part| {
            (
                ledger_of(&original["legs"][part.leg as usize]),
                &*part.amount,
            )
        });
        let parsed = amounts.parse(&sending.connection, &ledger, typed, "LEG:AMOUNT")?;
        members["legs"] = (arguments.parts.iter().zip(parsed))
            .map(|(part, amount)| json!({ "leg": part.leg, "amount": amount.to_string() }))
            .collect();
    }
    let reply = sending.call(&ledger, "create_reversal", &key, members)?;
    outcome(&ledger, &reply, amounts, format)
}

pub(super) fn capture(arguments: &Capture, format: Format) -> Result<Answer, Failure> {
    let (sending, amounts) = (&arguments.sending, &arguments.amounts);
    let (ledger, key) = (sending.connection.open()?, text_of(&arguments.hold));
    let amount = amount_for_hold(&ledger, &key, &arguments.amount, amounts, sending)?;
    let members = json!({ "amount": amount, "final": arguments.is_final });
    let reply = sending.call(&ledger, "capture_hold", &key, members)?;
    outcome(&ledger, &reply, amounts, format)
}

/// Shows a hold, after changing it if a flag demands that.
pub(super) fn hold(arguments: &Hold, format: Format) -> Result<Answer, Failure> {
    let (sending, amounts) = (&arguments.sending, &arguments.amounts);
    let (ledger, key) = (sending.connection.open()?, text_of(&arguments.hold));
    if arguments.amount.is_some() || arguments.expires.is_some() {
        let parse = |typed| amount_for_hold(&ledger, &key, typed, amounts, sending);
        let amount = arguments.amount.as_deref().map(parse).transpose()?;
        let members = json!({ "amount": amount, "timeout": arguments.expires });
        let reply = sending.call(&ledger, "change_hold", &key, members)?;
        if reply["status"] != "booked" {
            return outcome(&ledger, &reply, amounts, format);
        }
    }
    let hold = ledger.resource("get_hold", &key, &[], &Value::Null)?;
    let mut table = Table::new(&HOLD_COLUMNS).showing(8);
    table.push([
        number(&hold["id"]),
        text(&hold["name"]),
        text(&hold["state"]),
        number(&hold["amount"]),
        number(&hold["captured_amount"]),
        number(&hold["reserved_amount"]),
        Cell::of(ledger_of(&hold)),
        time(&hold["expires_at"]),
        number(&hold["debit_account_id"]),
        number(&hold["credit_account_id"]),
        number(&hold["pending_id"]),
        text(&hold["description"]),
        text(&hold["metadata"]),
    ]);
    Scaling::like(amounts).apply(&ledger, &mut table, 0)?;
    Ok(Answer::done(table.format(format, "holds")))
}

/// Parses an amount in the unit of a hold's ledger.
fn amount_for_hold(
    ledger: &Ledger,
    key: &str,
    typed: &str,
    amounts: &Amounts,
    sending: &Sending,
) -> Result<String, Failure> {
    let own = match amounts.decimals.is_empty() {
        true => 0,
        false => ledger_of(&ledger.resource("get_hold", key, &[], &Value::Null)?),
    };
    let typed = std::iter::once((own, typed));
    Ok(amounts.parse(&sending.connection, ledger, typed, "--amount")?[0].to_string())
}

pub(super) fn list(arguments: &Listing, format: Format) -> Result<Answer, Failure> {
    let typed = [&arguments.since, &arguments.to, &arguments.before].map(Option::clone);
    let (first, last) = period_of(&typed, &arguments.zone.time_zone, SystemClock.wall())?;
    let filter = [
        ("account_id", arguments.account),
        ("ledger", arguments.ledger.map(u128::from)),
        ("timestamp_min", first.map(u128::from)),
        ("timestamp_max", last.map(u128::from)),
    ];
    let mut query = Vec::from_iter(
        (filter.into_iter()).filter_map(|(name, value)| Some((name, value?.to_string()))),
    );
    query.push(("reversed", arguments.reversed.to_string()));
    let (ledger, mut table) = (arguments.connection.open()?, legs_table());
    let mut left = arguments.limit.map_or(usize::MAX, |limit| limit as usize);
    let mut cursor = None;
    while left > 0 {
        let mut page = query.clone();
        page.push(("limit", left.min(PAGE).to_string()));
        page.extend(cursor.map(|cursor| ("after", cursor)));
        let page = ledger.resource("list_transactions", "", &page, &Value::Null)?;
        for transaction in elements(&page["transactions"]) {
            push_legs(&mut table, transaction);
            left -= 1;
        }
        if table.len() > ROWS_MAX {
            return Err(too_many_rows("give a shorter period, or --limit"));
        }
        cursor = page["cursor"].as_str().map(str::to_owned);
        if cursor.is_none() {
            break;
        }
    }
    arguments.scaling.apply(&ledger, &mut table, 0)?;
    Ok(Answer::done(table.format(format, "legs")))
}

/// Shows a transaction that was just sent. The exit code is 1 if it is refused.
fn outcome(
    ledger: &Ledger,
    transaction: &Value,
    amounts: &Amounts,
    format: Format,
) -> Result<Answer, Failure> {
    let mut table = legs_table();
    push_legs(&mut table, transaction);
    Scaling::like(amounts).apply(ledger, &mut table, 0)?;
    let (mut text, reason) = (table.format(format, "legs"), transaction["reason"].as_str());
    if let Some(reason) = reason.filter(|_| format == Format::Text) {
        text += &match statuses::named(reason).is_empty() {
            true => format!("\n{reason}: Nothing was booked.\n"),
            false => booking::explained::<Transfer>(reason),
        };
    }
    let exit = reason.map_or(Exit::Done, |_| Exit::Failed);
    Ok(Answer { text, exit })
}

fn legs_table() -> Table {
    Table::new(&LEG_COLUMNS).showing(10)
}

/// Adds a row for each leg of a transaction. For a refused transaction, the status column shows the reason.
fn push_legs(table: &mut Table, transaction: &Value) {
    let status = transaction.get("reason").unwrap_or(&transaction["status"]);
    for (position, leg) in elements(&transaction["legs"]).iter().enumerate() {
        let has = |flag: &str| elements(&leg["flags"]).iter().any(|one| one == flag);
        let kinds = [
            ("pending", "pending"),
            ("post_pending_transfer", "post"),
            ("void_pending_transfer", "void"),
        ];
        let kind = kinds.into_iter().find(|kind| has(kind.0));
        table.push([
            number(&transaction["id"]),
            text(&transaction["name"]),
            text(status),
            Cell::of(position as u64),
            number(&leg["debit_account_id"]),
            number(&leg["credit_account_id"]),
            number(&leg["amount"]),
            Cell::of(ledger_of(leg)),
            number(&leg["reversed_amount"]),
            text(&transaction["description"]),
            time(&leg["timestamp"]),
            number(&leg["id"]),
            Cell::Word(kind.map_or("transfer", |kind| kind.1)),
            time(&transaction["value_date"]),
            number(&transaction["reverses"]),
            text(&transaction["metadata"]),
        ]);
    }
}

fn elements(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn ledger_of(object: &Value) -> u32 {
    object["ledger"].as_u64().map_or(0, |ledger| ledger as u32)
}

fn number(value: &Value) -> Cell {
    let number = value.as_str().and_then(|digits| digits.parse().ok());
    number.map_or(Cell::Empty, Cell::Number)
}

fn text(value: &Value) -> Cell {
    (value.as_str()).map_or(Cell::Empty, |text| Cell::Text(text.to_owned()))
}

/// Returns the cell for a time in a reply of the API, in which 0 stands for none.
pub(super) fn time(value: &Value) -> Cell {
    match value.as_str().and_then(|digits| digits.parse::<u64>().ok()) {
        None | Some(0) => Cell::Empty,
        Some(time) => Cell::Time(display_instant(time)),
    }
}
