//! Writes the ledger's records as JSON, in which a field always has the same type.

use std::io::Write;

use engine::StoredDetails;
use engine::changes::{Event, Position};
use engine::{Account, CreateResult, GroupId};
use ledger::credit_limit::CreditLimit;
use tables::changes::{self, type_name};
use tables::fields::flag_names;
use zerocopy::{FromBytes, IntoBytes};

use crate::records::{ACCOUNT, BALANCE_AT, CREDIT_LIMIT, Field, FieldKind, Record, TRANSFER};
use crate::routes::Statuses;

/// The type of a change that creates an account.
pub(crate) const ACCOUNT_CREATED: &str = "account";

/// The JSON member in which a row lists the rows of other groups that have the same id.
pub(crate) const DUPLICATES: &str = "duplicates";

/// Appends elements between two brackets, with commas between them.
fn joined<T>(
    out: &mut Vec<u8>,
    brackets: &[u8; 2],
    elements: impl IntoIterator<Item = T>,
    mut write: impl FnMut(&mut Vec<u8>, T),
) {
    out.push(brackets[0]);
    for (at, element) in elements.into_iter().enumerate() {
        out.extend((at > 0).then_some(b','));
        write(out, element);
    }
    out.push(brackets[1]);
}

/// Appends one of Quorate's own words, none of which needs an escape.
fn word(out: &mut Vec<u8>, text: &str) {
    for part in ["\"", text, "\""] {
        out.extend_from_slice(part.as_bytes());
    }
}

fn number(out: &mut Vec<u8>, value: u128, is_string: bool) {
    out.extend(is_string.then_some(b'"'));
    serde_json::to_writer(&mut *out, &value).expect("memory takes any write");
    out.extend(is_string.then_some(b'"'));
}

fn value(out: &mut Vec<u8>, field: &Field, bytes: &[u8]) {
    if matches!(field.kind, FieldKind::Text) {
        return serde_json::to_writer(out, field.text(bytes)).expect("memory takes any write");
    }
    match (field.kind, field.get(bytes)) {
        (FieldKind::Choice(names), number) => word(out, names[number as usize - 1]),
        (FieldKind::Flags(names), bits) => joined(out, b"[]", flag_names(names, bits as u16), word),
        (FieldKind::Switch(bit), bits) if bits as u32 & bit == 0 => out.extend_from_slice(b"false"),
        (FieldKind::Switch(_), _) => out.extend_from_slice(b"true"),
        (_, value) => number(out, value, field.is_wide()),
    }
}

pub(crate) fn record(out: &mut Vec<u8>, record: &Record, bytes: &[u8]) {
    if let Some(field) = record.bare() {
        return value(out, field, bytes);
    }
    joined(out, b"{}", record.fields, |out, field| {
        word(out, field.name);
        out.push(b':');
        value(out, field, bytes);
    });
}

pub(crate) fn list(out: &mut Vec<u8>, of: &Record, bytes: &[u8]) {
    let rows = bytes.chunks_exact(of.bytes);
    joined(out, b"[]", rows, |out, row| record(out, of, row));
}

/// Appends the first of these rows. The others have the same id, and become its member `duplicates`.
pub(crate) fn with_duplicates(out: &mut Vec<u8>, of: &Record, rows: &[u8]) {
    let (first, others) = rows.split_at(of.bytes);
    record(out, of, first);
    if !others.is_empty() {
        out.pop();
        _ = write!(out, ",\"{DUPLICATES}\":");
        list(out, of, others);
        out.push(b'}');
    }
}

/// Appends the rows of a lookup, one for each key that was found.
pub(crate) fn found(out: &mut Vec<u8>, of: &Record, mut rows: &[u8]) {
    let time =
        (of.fields.iter()).find(|field| of.name == BALANCE_AT.name && field.name == "timestamp");
    let key = |row: &[u8]| (of.fields[0].get(row), time.map(|field| field.get(row)));
    let of_next_key = || {
        let mut all = rows.chunks_exact(of.bytes);
        let first = all.next()?;
        // An identical row means that the request repeated the key, so it starts a new result.
        let others = all.take_while(|row| key(row) == key(first) && *row != first);
        rows.split_off(..(1 + others.count()) * of.bytes)
    };
    joined(out, b"[]", std::iter::from_fn(of_next_key), |out, rows| {
        with_duplicates(out, of, rows)
    });
}

/// Appends the result of each event, together with the event's id.
pub(crate) fn results(
    out: &mut Vec<u8>,
    of: &Record,
    statuses: &Statuses,
    events: &[u8],
    results: &[u8],
) {
    let results = <[CreateResult]>::ref_from_bytes(results).unwrap_or_default();
    let pairs = events.chunks_exact(of.bytes).zip(results);
    joined(out, b"[]", pairs, |out, (event, result)| {
        out.extend_from_slice(b"{\"id\":");
        value(out, &of.fields[0], event);
        out.extend_from_slice(b",\"status\":");
        // A newer node may know more statuses.
        match (statuses.name_of)(result.status.get()) {
            Some(name) => word(out, name),
            None => number(out, result.status.get().into(), true),
        }
        out.extend_from_slice(b",\"timestamp\":");
        number(out, result.timestamp.get().into(), true);
        out.push(b'}');
    });
}

/// Adds details to the object with which `out` ends.
pub(crate) fn add_details(out: &mut Vec<u8>, details: &StoredDetails) {
    let mut members = serde_json::json!({});
    crate::details::add_stored(&mut members, details);
    let text = String::from_utf8(crate::details::to_text(&members)).expect("it is JSON");
    if text != "{}" {
        out.pop();
        _ = write!(out, ",{}", &text[1..]);
    }
}

/// Appends an event of the stream of changes as one JSON object, with the cursor if one is given.
pub(crate) fn change(out: &mut Vec<u8>, group: GroupId, event: &Event, cursor: Option<&Position>) {
    change_with(out, group, event, None, cursor);
}

/// Acts as `change`, and adds these details to the event's account, transfer or attachment.
pub fn change_with(
    out: &mut Vec<u8>,
    group: GroupId,
    event: &Event,
    mut details: Option<&StoredDetails>,
    cursor: Option<&Position>,
) {
    let name = event.change().map_or(ACCOUNT_CREATED, type_name);
    _ = write!(out, "{{\"type\":\"{name}\",\"group\":{}", group.0);
    if event.timestamp() != 0 {
        _ = write!(out, ",\"timestamp\":\"{}\"", event.timestamp());
    }
    let mut member = |name: &str, of: &Record, bytes: &[u8]| {
        _ = write!(out, ",\"{name}\":");
        record(out, of, bytes);
        if let Some(details) = details.take() {
            add_details(out, details);
        }
    };
    match (event.account(), event.change()) {
        (Some(account), _) => member("account", &ACCOUNT, account.as_bytes()),
        (_, Some(change)) if changes::moves_money(change) => {
            let [debit, credit]: [Account; 2] = changes::accounts(change);
            member("transfer", &TRANSFER, changes::transfer(change).as_bytes());
            member("debit_account", &ACCOUNT, debit.as_bytes());
            member("credit_account", &ACCOUNT, credit.as_bytes());
            _ = write!(out, ",\"ends_transaction\":{}", !event.is_linked());
        }
        (_, Some(change)) if name == changes::CREDIT_LIMIT => {
            let limit = CreditLimit {
                id: change.transfer_id,
                account_id: change.debit_account.id,
                amount: change.transfer_amount,
                timestamp: change.timestamp,
                ledger: change.ledger,
                ..CreditLimit::default()
            };
            member("credit_limit", &CREDIT_LIMIT, limit.as_bytes());
        }
        (_, Some(change)) if change.attachment_change().is_some() => {
            let (id, ledger) = (change.debit_account.id, change.ledger);
            _ = write!(
                out,
                ",\"attachment\":{{\"account_id\":\"{id}\",\"ledger\":{ledger}}}"
            );
            if let Some(details) = details {
                add_details(out, details);
            }
        }
        (_, Some(change)) => _ = write!(out, ",\"id\":\"{}\"", change.transfer_id),
        (None, None) => {}
    }
    if let Some(cursor) = cursor {
        _ = write!(out, ",\"cursor\":\"{cursor}\"");
    }
    out.push(b'}');
}
