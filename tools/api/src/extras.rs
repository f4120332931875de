//! Processes the values of a request that cannot be parsed directly into the ledger's fixed-size records: details,
//! dates and decimal amounts. These values are called *extras*.

use engine::{Details, LedgerClient, LedgerDefinition, Transfer, TransferFlags};
use ledger::pieces::Events;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use tables::attachment::Attachment;
use tables::{notation, units};
use zerocopy::FromBytes;

use crate::decode::Parsed;
use crate::handler::unsent;
use crate::presentation::Scales;
use crate::problem::{IMPLAUSIBLE, Problem, quoted};
use crate::records::{MOMENT, Record};
use crate::{periods, plausible};

/// Parses a time in an element of the type `of`. `origin` is the time's location in the body, for error messages.
fn time(of: &Record, text: &str, origin: &str) -> Result<u64, Problem> {
    if of.name == MOMENT.name {
        return periods::end_of(text, origin);
    }
    notation::of_iso(text, false).ok_or_else(|| {
        let fix = "write 2026-06-30 or 2026-06-30T14:05:00Z";
        IMPLAUSIBLE.because(format!(
            "{origin}: {} is no date and no time with an offset from 1970-01-02 to 2261; {fix}",
            quoted(text)
        ))
    })
}

/// The details of one element, whose attachment is not encoded yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct Given {
    pub(crate) attachment: Attachment,
    pub(crate) details: Details,
}

impl Given {
    pub(crate) fn encode(mut self, origin: &str) -> Result<Details, Problem> {
        let refuse =
            |fault| IMPLAUSIBLE.because(format!("{origin}: {}", plausible::explained(&fault)));
        self.details.attachment = self.attachment.encode().map_err(refuse)?;
        Ok(self.details)
    }
}

fn metadata(index: usize, text: &str) -> Result<String, Problem> {
    let cause = |fault| format!("/{index}/metadata: {}", plausible::explained(&fault));
    Attachment::parse_metadata(text).map_err(|fault| IMPLAUSIBLE.because(cause(fault)))
}

/// Writes dates into the records, and returns the details of each element. Only decimal amounts stay among the extras.
pub(crate) fn details(of: &Record, parsed: &mut Parsed) -> Result<Vec<Given>, Problem> {
    let mut all = vec![Given::default(); parsed.records.len() / of.bytes];
    for (index, field, value) in parsed
        .extras
        .extract_if(.., |(_, field, _)| field.name != "amount")
    {
        let Given {
            attachment,
            details,
        } = &mut all[index];
        let number = match &value {
            Value::String(text) if field.is_time() => {
                time(of, text, &format!("/{index}/{}", field.name))?
            }
            other => other.as_u64().unwrap_or(0),
        };
        // A date cannot be in the wrong unit, so only numbers are checked for that.
        if field.name == "value_date" && value.is_number() {
            plausible::check_parameter(field.name, number.into())?;
        }
        match (field.name, value) {
            ("id", Value::String(text)) => {
                attachment.name = notation::name_in(&text).map(str::to_owned)
            }
            ("description", Value::String(text)) => attachment.description = Some(text),
            ("metadata", Value::String(text)) => {
                attachment.metadata = Some(metadata(index, &text)?)
            }
            ("value_date", _) if number == 0 => {}
            (name, _) if number == 0 => {
                let cause = "no account has the version 0; give the one that you have read";
                return Err(IMPLAUSIBLE.because(format!("/{index}/{name}: {cause}")));
            }
            ("value_date", _) => details.value_date = number,
            ("debit_account_version", _) => details.debit_version = number,
            ("credit_account_version", _) => details.credit_version = number,
            _ => field.replace(&mut parsed.records[index * of.bytes..], number.into()),
        }
    }
    Ok(all)
}

/// Returns an upper bound on the number of events needed to send transfers or accounts with these details.
pub(crate) fn event_count(details: &[Details]) -> usize {
    details
        .iter()
        .map(|one| 2 + one.attachment.len().div_ceil(ledger::pieces::PIECE_BYTES))
        .sum()
}

/// Returns the ledger of each record. If the request omits the ledger of a post or a void, that ledger is looked up.
pub(crate) async fn ledgers(
    client: &LedgerClient,
    of: &Record,
    records: &[u8],
) -> Result<Vec<u32>, Problem> {
    let transfers = match of.field("pending_id") {
        Some(_) => <[Transfer]>::ref_from_bytes(records).unwrap_or_default(),
        None => {
            return Ok(of
                .column("ledger", records)
                .map(|ledger| ledger as u32)
                .collect());
        }
    };
    let is_open = |one: &Transfer| one.ledger == 0 && one.flags().has(TransferFlags::RESOLVING);
    let ids = Vec::from_iter(
        transfers
            .iter()
            .filter(|one| is_open(one))
            .map(|one| one.pending_id.get()),
    );
    let stored = match ids[..] {
        [] => Vec::new(),
        _ => client.lookup_holds(&ids).await.map_err(unsent)?,
    };
    // If several pending transfers have the same id, the map keeps the last one inserted. The lists are reversed so
    // that this is the one stored in the group with the lowest number.
    let named = transfers
        .iter()
        .rev()
        .chain(stored.iter().rev())
        .filter(|one| one.ledger != 0 && one.flags().has(TransferFlags::PENDING));
    let known = BTreeMap::from_iter(named.map(|one| (one.id.get(), one.ledger)));
    let ledger_of = |one: &Transfer| {
        known
            .get(&one.pending_id.get())
            .filter(|_| is_open(one))
            .unwrap_or(&one.ledger)
            .get()
    };
    Ok(transfers.iter().map(ledger_of).collect())
}

/// Finds the first amount that is written as a JSON number with a fraction, such as `12.00`, in a ledger that may
/// have decimal places. Returns its index and its text. JSON Schema counts it as the integer 12, but its sender may
/// mean 1,200 cents.
async fn first_doubtful_float(
    client: &LedgerClient,
    of: &Record,
    parsed: &Parsed,
) -> Result<Option<(usize, String)>, Problem> {
    if parsed.extras.is_empty() {
        return Ok(None);
    }
    let ledgers = ledgers(client, of, &parsed.records).await?;
    let floats = parsed
        .extras
        .iter()
        .map(|(index, _, float)| (*index, float));
    let distinct = Vec::from_iter(BTreeSet::from_iter(
        floats.clone().map(|(index, _)| ledgers[index]),
    ));
    let defined = client.ledger_definitions(&distinct).await?;
    let places = |(ledger, defined): &(u32, Option<LedgerDefinition>)| match defined {
        Some(defined) => Some(defined.scale.into()),
        None => units::usual_places(*ledger),
    };
    let all = distinct.into_iter().zip(defined);
    let whole = BTreeMap::from_iter(all.filter(|one| places(one) == Some(0)));
    let first = floats
        .clone()
        .find(|(index, _)| !whole.contains_key(&ledgers[*index]));
    Ok(first.map(|(index, float)| (index, float.to_string())))
}

/// Converts the amounts into the smallest unit if `scales` is given, and otherwise refuses decimals.
pub(crate) async fn amounts(
    client: &LedgerClient,
    scales: Option<&Scales>,
    of: &Record,
    parsed: &mut Parsed,
) -> Result<(), Problem> {
    let refuse = |index, text: &str, cause: &str| {
        IMPLAUSIBLE.because(format!("/{index}/amount: {} {cause}", quoted(text)))
    };
    let decimals = BTreeMap::from_iter(
        parsed
            .extras
            .iter()
            .filter_map(|(index, _, text)| Some((*index, text.as_str()?))),
    );
    let Some((scales, field)) = scales.zip(of.field("amount")) else {
        let cause = "has a decimal point, but amounts count the ledger's smallest unit; write it without the point, or add  amounts=decimal  to the query";
        return match decimals.first_key_value() {
            Some((index, text)) => Err(refuse(*index, text, cause)),
            None => match first_doubtful_float(client, of, parsed).await? {
                Some((index, float)) => Err(refuse(index, &float, cause)),
                None => Ok(()),
            },
        };
    };
    let ledgers = ledgers(client, of, &parsed.records).await?;
    scales.learn(client, ledgers.clone()).await?;
    for (index, record) in parsed.records.chunks_exact_mut(of.bytes).enumerate() {
        let text = match (decimals.get(&index), field.get(record)) {
            (Some(text), _) => (*text).to_owned(),
            (None, 0 | u128::MAX) if ledgers[index] == 0 => continue,
            // Fetch the ledger's scale now. The reply may need it, and must not fail after the event is booked.
            (None, 0 | u128::MAX) => {
                scales.of(ledgers[index])?;
                continue;
            }
            (None, whole) => whole.to_string(),
        };
        let scale = scales.of(ledgers[index])?;
        // Write the assumed ledger into the event, so that a wrong assumption causes a refusal and not a wrong amount.
        of.field("ledger")
            .into_iter()
            .for_each(|own| own.replace(record, ledgers[index].into()));
        let cause = format!(
            "is too large, or has more than the {scale} decimal places of ledger {}; round it yourself",
            ledgers[index]
        );
        let amount = notation::of_decimal(&text, scale).filter(|amount| *amount < u128::MAX);
        field.replace(record, amount.ok_or_else(|| refuse(index, &text, &cause))?);
    }
    Ok(())
}

/// Returns the body of a write of these transfers.
pub(crate) fn events(transfers: &[Transfer], details: &[Details]) -> Events {
    let mut events = Events::default();
    transfers
        .iter()
        .zip(details)
        .for_each(|(transfer, details)| events.transfer(transfer, details));
    events
}
