//! The flags with which the bookkeeping commands write and show details, and the subcommands `describe` and `ledger`.

use std::collections::BTreeMap;

use clap::Args;
use engine::clock::SystemClock;
use engine::{CreateResult, Details, LedgerDefinition, StoredDetails};
use jiff::tz::TimeZone;
use ledger::status::PutStatus;
use serde_json::Value;
use tables::attachment::Attachment;
use tables::notation;

use super::transactions::time;
use super::{Amounts, Connection, Decimals, for_clap, refuse_value};
use crate::answer::Answer;
use crate::catalogue::usage;
use crate::choices::Format;
use crate::client::Ledger;
use crate::failure::Failure;
use crate::instants::{TypedTime, display_instant, parse_instant};
use crate::table::{Cell, Table};
use crate::verbs::balance::find_all;
use crate::verbs::balance::parse_id;
use crate::verbs::balance::times::span_of;

/// The columns that hold amounts.
const AMOUNTS: [&str; 12] = [
    "amount",
    "reversed_amount",
    "captured",
    "balance",
    "debit",
    "credit",
    "reserved",
    "credit_limit",
    "debits_pending",
    "debits_posted",
    "credits_pending",
    "credits_posted",
];
/// The columns of [`of_transfer`].
pub(super) const OF_TRANSFER: [&str; 6] = [
    "state",
    "ended_by",
    "value_date",
    "name",
    "description",
    "metadata",
];

/// An id, and the name that was given for it.
pub(super) type NamedId = (u128, Option<String>);

pub(super) fn parse_named_id(text: &str) -> Result<NamedId, String> {
    Ok((
        parse_id(text)?,
        notation::name_in(text.trim()).map(str::to_owned),
    ))
}

/// Returns an id in the notation of the HTTP API, using the id's name if it has one.
pub(super) fn text_of(id: &NamedId) -> String {
    (id.1.as_ref()).map_or_else(|| id.0.to_string(), |name| format!("@{name}"))
}

pub(super) fn parse_value_date(text: &str) -> Result<u64, &'static str> {
    notation::of_iso(text, false)
        .ok_or("expected a date, as in 2026-06-30, or a time with an offset")
}

fn parse_metadata(text: &str) -> Result<String, String> {
    Attachment::parse_metadata(text).map_err(for_clap)
}

#[derive(Clone, Debug, Args)]
pub(super) struct Describing {
    /// Text for people, which is stored in the ledger
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,

    /// Data of your own, as a JSON object
    #[arg(long, value_name = "JSON", value_parser = parse_metadata)]
    metadata: Option<String>,
}

impl Describing {
    /// Adds the flags' values to the body for a resource of the API.
    pub(super) fn add_to(&self, body: &mut Value) {
        for (name, text) in [
            ("description", &self.description),
            ("metadata", &self.metadata),
        ] {
            if let Some(text) = text {
                body[name] = text.as_str().into();
            }
        }
    }

    pub(super) fn details(&self, name: Option<String>) -> Result<Details, Failure> {
        let Self {
            description,
            metadata,
        } = self.clone();
        let bytes = Attachment {
            name,
            description,
            metadata,
            ..Attachment::default()
        }
        .encode();
        Ok(Details::attaching(bytes.map_err(|fault| {
            refuse_value(fault, "--description or --metadata")
        })?))
    }
}

#[derive(Clone, Copy, Debug, Args)]
pub(super) struct Showing {
    /// Also show names, descriptions, metadata, value dates and the states of holds
    #[arg(long)]
    pub(super) details: bool,

    #[command(flatten)]
    pub(super) scaling: Scaling,
}

#[derive(Clone, Copy, Debug, Args)]
pub(super) struct Scaling {
    /// Show amounts with the decimal places that `quorate account ledger` has defined
    #[arg(long, value_name = "PLACES", value_parser = clap::builder::TypedValueParser::map(clap::builder::PossibleValuesParser::new(["ledger"]), drop))]
    decimals: Option<()>,
}

/// Returns the scale of each defined ledger.
pub(super) fn scales(ledger: &Ledger) -> Result<BTreeMap<u32, u8>, Failure> {
    let all = ledger.read(api::books::definitions)?;
    match all.is_empty() {
        true => Err(undefined("no ledger is defined".to_owned())),
        false => Ok(all.iter().map(|one| (one.ledger, one.scale)).collect()),
    }
}

pub(super) fn definitions(ledger: &Ledger) -> Result<BTreeMap<u32, LedgerDefinition>, Failure> {
    let read = ledger.read(async |client| api::books::definitions(client).await);
    Ok(read?.into_iter().map(|one| (one.ledger, one)).collect())
}

fn undefined(cause: String) -> Failure {
    let fix = "define it with  quorate account ledger LEDGER --name TEXT --currency CODE --scale N";
    Failure::new(&usage::COMMAND_LINE, cause, "--decimals").with_fix(vec![fix.to_owned()])
}

impl Scaling {
    /// Shows amounts as decimals if the command has parsed its amounts with the ledgers' defined decimal places.
    pub(super) fn like(amounts: &Amounts) -> Self {
        Self {
            decimals: amounts.decimals.contains(&Decimals::Defined).then_some(()),
        }
    }

    /// Rewrites a table's amounts if the flag demands that. Rows that name no ledger belong to the ledger `usual`.
    pub(super) fn apply(
        self,
        ledger: &Ledger,
        table: &mut Table,
        usual: u32,
    ) -> Result<(), Failure> {
        if self.decimals.is_none() {
            return Ok(());
        }
        let scales = scales(ledger)?;
        table.use_decimals(&AMOUNTS, |own| {
            let own = own.unwrap_or(usual);
            scales
                .get(&own)
                .copied()
                .ok_or_else(|| undefined(format!("ledger {own} is not defined")))
        })
    }
}

/// Returns the cells with a name, a description and metadata.
pub(super) fn of_attachment(one: Attachment) -> [Cell; 3] {
    [
        one.name,
        one.description.or(one.attachment_hex),
        one.metadata,
    ]
    .map(|text| text.map_or(Cell::Empty, Cell::Text))
}

pub(super) fn of_transfer(stored: &StoredDetails, attachment: Attachment) -> [Cell; 6] {
    let [name, description, metadata] = of_attachment(attachment);
    let state = stored
        .hold
        .map_or(Cell::Empty, |state| Cell::Word(state.name()));
    let value_date = if stored.value_date == 0 {
        Cell::Empty
    } else {
        Cell::Time(display_instant(stored.value_date))
    };
    [
        state,
        Cell::unless_zero(stored.ended_by),
        value_date,
        name,
        description,
        metadata,
    ]
}

/// Fails unless the ledger has stored what it was given.
fn check_stored(results: &[CreateResult], ledger: u32) -> Result<(), Failure> {
    let (cause, fix) = match results[0].put_status() {
        Some(PutStatus::Created | PutStatus::Exists) => return Ok(()),
        Some(PutStatus::ScaleMustNotChange) => (
            "it has another scale, here or in the region that keeps it, and its amounts depend on that",
            "give that scale, or use another ledger",
        ),
        Some(PutStatus::CurrencyMustNotChange) => (
            "it has another currency, and it has accounts",
            "keep that currency, or use another ledger",
        ),
        Some(PutStatus::TryAgain) => (
            "an account is just being created in it",
            "run the command again",
        ),
        Some(PutStatus::Forbidden) => (
            "this client lacks the right `open` in it",
            "use a client that has it",
        ),
        status => (
            status.map_or("the status is unknown", PutStatus::name),
            "check the limits in the manual",
        ),
    };
    Err(Failure::new(
        &usage::COMMAND_LINE,
        format!("ledger {ledger} refuses: {cause}"),
        "the cluster",
    )
    .with_fix(vec![fix.to_owned()]))
}

#[derive(Clone, Debug, Args)]
pub(super) struct Describe {
    /// Id of the account, or @ and its name
    #[arg(value_name = "ACCOUNT", value_parser = parse_named_id)]
    account: NamedId,

    #[command(flatten)]
    describing: Describing,

    /// Erase the stored name, the description and the metadata
    #[arg(long, conflicts_with_all = ["description", "metadata"], required_unless_present_any = ["description", "metadata"])]
    erase: bool,

    #[command(flatten)]
    connection: Connection,
}

pub(super) fn describe(arguments: &Describe, format: Format) -> Result<Answer, Failure> {
    let (ledger, (id, name)) = (arguments.connection.open()?, arguments.account.clone());
    let account = find_all(&ledger, &[id])?[0][0];
    loop {
        let (present, changed_at) = ledger.read(async |client| {
            api::books::attachment_of(client, &account, !arguments.erase).await
        })?;
        let Describing {
            description,
            metadata,
        } = arguments.describing.clone();
        let merged = Describing {
            description: description.or(present.description),
            metadata: metadata.or(present.metadata),
        };
        let bytes = if arguments.erase {
            Vec::new()
        } else {
            merged.details(name.clone().or(present.name))?.attachment
        };
        let sent = ledger.request(|client| {
            client.replace_attachment_from(id, account.ledger.get(), &bytes, changed_at)
        });
        let results = sent.map_err(|failure| failure.leaving_open("run the same command again"))?;
        if results[0].put_status() != Some(PutStatus::ExistsWithDifferentAttachment) {
            break check_stored(&results, account.ledger.get())?;
        }
    }
    let mut table = Table::new(&["id", "status"]);
    table.push([
        Cell::of(id),
        Cell::Word(if arguments.erase {
            "erased"
        } else {
            "replaced"
        }),
    ]);
    Ok(Answer::done(table.format(format, "accounts")))
}

#[derive(Clone, Debug, Args)]
pub(super) struct Define {
    /// Number of the ledger [default: list all defined ledgers]
    #[arg(value_name = "LEDGER", value_parser = clap::value_parser!(u32).range(1..))]
    ledger: Option<u32>,

    /// Name of the ledger, for people
    #[arg(long, value_name = "TEXT", requires_all = ["ledger", "currency", "scale"])]
    name: Option<String>,

    /// Code of its currency or unit, such as EUR, which cannot change once the ledger has accounts
    #[arg(long, value_name = "CODE", requires = "name")]
    currency: Option<String>,

    /// Number of decimal places, which can never change
    #[arg(long, value_name = "N", requires = "name", value_parser = clap::value_parser!(u8).range(..=38))]
    scale: Option<u8>,

    /// Close its books through this month, day or time in UTC, after which a value date until then is
    /// refused
    #[arg(long, value_name = "TIME", requires = "ledger", conflicts_with = "name", value_parser = parse_instant)]
    close: Option<TypedTime>,

    /// Reopen its books from this month, day or time in UTC on
    #[arg(long, value_name = "TIME", requires = "ledger", conflicts_with_all = ["name", "close"], value_parser = parse_instant)]
    reopen: Option<TypedTime>,

    #[command(flatten)]
    connection: Connection,
}

/// Closes a ledger's books up to and including this time, or reopens them from this time on. Then it shows the closed
/// period.
fn change_period(
    ledger: &Ledger,
    number: u32,
    typed: &TypedTime,
    closes: bool,
) -> Result<Table, Failure> {
    let (utc, now) = (TimeZone::UTC, SystemClock.wall());
    let flag = if closes { "--close" } else { "--reopen" };
    let span = span_of(flag, &typed.as_value_date(&utc, now), &utc, now)?;
    let (name, bound) = match closes {
        true => ("close_period", ("timestamp_max", span.last.to_string())),
        false => (
            "reopen_period",
            ("timestamp_min", span.first.max(1).to_string()),
        ),
    };
    let reply = ledger.resource(name, &number.to_string(), &[bound], &Value::Null);
    let period = reply.map_err(|failure| failure.leaving_open("run the same command again"))?;
    let mut table = Table::new(&["ledger", "closed_through", "changed_at", "reopened_at"]);
    table.push([
        Cell::of(number),
        time(&period["closed_through"]),
        time(&period["changed_at"]),
        time(&period["reopened_at"]),
    ]);
    Ok(table)
}

pub(super) fn define(arguments: &Define, format: Format) -> Result<Answer, Failure> {
    let ledger = arguments.connection.open()?;
    let bound = arguments.close.as_ref().or(arguments.reopen.as_ref());
    if let Some((number, typed)) = arguments.ledger.zip(bound) {
        let table = change_period(&ledger, number, typed, arguments.close.is_some())?;
        return Ok(Answer::done(table.format(format, "ledgers")));
    }
    if let Define {
        ledger: Some(number),
        name: Some(name),
        currency: Some(currency),
        scale: Some(scale),
        ..
    } = arguments
    {
        let definition =
            LedgerDefinition::new(*number, name, currency, *scale).ok_or_else(|| {
                let cause = format!(
                    "a name may have {} bytes and a currency {}",
                    LedgerDefinition::NAME_BYTES_MAX,
                    LedgerDefinition::CURRENCY_BYTES_MAX
                );
                Failure::new(&usage::COMMAND_LINE, cause, "--name or --currency")
            })?;
        let sent = ledger.read(async |client| client.redefine_ledger(&definition).await);
        check_stored(
            &[sent.map_err(|failure| failure.leaving_open("run the same command again"))?],
            *number,
        )?;
    }
    let mut all = ledger.read(api::books::definitions)?;
    all.retain(|one| arguments.ledger.is_none_or(|wanted| wanted == one.ledger));
    let numbers = Vec::from_iter(all.iter().map(|one| one.ledger));
    let periods = ledger.read(async |client| client.closed_periods(&numbers).await)?;
    let mut table = Table::new(&["ledger", "name", "currency", "scale", "closed_through"]);
    for (one, period) in all.into_iter().zip(periods) {
        let closed = period.filter(|period| period.through != 0);
        table.push([
            Cell::of(one.ledger),
            Cell::Text(one.name),
            Cell::Text(one.currency),
            Cell::of(one.scale),
            closed.map_or(Cell::Empty, |period| {
                Cell::Time(display_instant(period.through))
            }),
        ]);
    }
    Ok(Answer::done(table.format(format, "ledgers")))
}
