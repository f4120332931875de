//! Adds attachments, the states of holds, versions and balances to the records of a reply.

use std::collections::{BTreeMap, BTreeSet};

use engine::{Account, LedgerClient, LedgerClientError, StoredDetails, Transfer};
use ledger::account::AccountBalance;
use ledger::detail_lookup::DetailKey;
use ledger::pieces::Subject;
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tables::attachment::Attachment;
use zerocopy::{FromBytes, IntoBytes};

use crate::books::{self, Posted};
use crate::encode;
use crate::records::{ACCOUNT, BALANCE, Record, TRANSFER};

/// Returns a record as JSON.
pub(crate) fn to_value(of: &Record, bytes: &[u8]) -> Value {
    let mut text = Vec::new();
    encode::record(&mut text, of, bytes);
    serde_json::from_slice(&text).expect("it was just written")
}

fn number(object: &Value, name: &str) -> u128 {
    let text = object[name].as_str().and_then(|text| text.parse().ok());
    text.or(object[name].as_u64().map(u128::from)).unwrap_or(0)
}

/// Builds a binary record from the numeric fields of its JSON form.
fn record_of<T: FromBytes + IntoBytes>(of: &Record, object: &Value) -> T {
    let mut record = T::new_zeroed();
    of.fields
        .iter()
        .for_each(|field| field.replace(record.as_mut_bytes(), number(object, field.name)));
    record
}

/// Adds the members of an attachment to an object. The metadata is a string until [`to_text`] writes it.
pub(crate) fn add_attachment(object: &mut Value, attachment: &Attachment) {
    let Attachment {
        name,
        description,
        metadata,
        transaction_id,
        attachment_hex,
    } = attachment;
    let members = [
        ("name", name),
        ("description", description),
        ("metadata", metadata),
        ("transaction_id", transaction_id),
        ("attachment_hex", attachment_hex),
    ];
    members
        .into_iter()
        .filter(|(_, text)| text.is_some())
        .for_each(|(member, text)| object[member] = json!(text));
}

/// Serializes a reply that may have metadata.
pub(crate) fn to_text(reply: &Value) -> Vec<u8> {
    let mut text = Vec::new();
    write(&mut text, reply).expect("memory takes any write");
    text
}

/// Acts as [`to_text`], and fails only if `out` does.
pub(crate) fn write(out: impl std::io::Write, reply: &Value) -> serde_json::Result<()> {
    struct Spliced<'a>(&'a str, &'a Value);
    impl Serialize for Spliced<'_> {
        fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
            match self {
                Self("metadata", Value::String(text)) => {
                    serde_json::from_str::<&RawValue>(text).ok().serialize(out)
                }
                Self(_, Value::Object(members)) => out.collect_map(
                    members
                        .iter()
                        .map(|(name, value)| (name, Spliced(name, value))),
                ),
                Self(_, Value::Array(all)) => {
                    out.collect_seq(all.iter().map(|value| Spliced("", value)))
                }
                Self(_, other) => other.serialize(out),
            }
        }
    }
    serde_json::to_writer(out, &Spliced("", reply))
}

/// Adds the attachment, the value date and the state of a hold to an object.
pub(crate) fn add_stored(object: &mut Value, stored: &StoredDetails) {
    add_attachment(object, &Attachment::decode(&stored.attachment));
    let numbers = [
        ("value_date", stored.value_date.into()),
        ("ended_by", stored.ended_by),
        ("ended_at", stored.ended_at.into()),
    ];
    for (name, number) in numbers.into_iter().filter(|(_, number)| *number != 0) {
        object[name] = number.to_string().into();
    }
    if let Some(state) = stored.hold {
        object["state"] = state.name().into();
    }
}

/// Adds the balances that a transfer has left to an object.
pub(crate) fn add_balances(object: &mut Value, stored: &StoredDetails) {
    let side = |balance: AccountBalance| {
        let mut side = to_value(&BALANCE, balance.as_bytes());
        side["balance"] = Posted {
            debits: balance.debits_posted.get(),
            credits: balance.credits_posted.get(),
        }
        .to_string()
        .into();
        side["version"] = balance.version().to_string().into();
        side
    };
    if let Some(both) = stored.balances {
        [object["debit_balance"], object["credit_balance"]] = both.map(side);
    }
}

/// Returns the stored names of these accounts.
pub(crate) async fn names(
    client: &LedgerClient,
    ids: BTreeSet<u128>,
) -> Result<BTreeMap<u128, String>, LedgerClientError> {
    let found = client
        .account_attachments(&Vec::from_iter(ids.iter().copied()))
        .await?;
    Ok(ids
        .into_iter()
        .zip(found)
        .filter_map(|(id, bytes)| Some((id, Attachment::decode(&bytes?).name?)))
        .collect())
}

/// Adds the details of transfers. The names of their accounts may have to be read from the object store.
pub(crate) async fn of_transfers(
    client: &LedgerClient,
    rows: &mut [Value],
    with_names: bool,
) -> Result<(), LedgerClientError> {
    let transfers: Vec<Transfer> = rows.iter().map(|row| record_of(&TRANSFER, row)).collect();
    let accounts = |one: &Transfer| [one.debit_account_id.get(), one.credit_account_id.get()];
    let names = names(
        client,
        transfers
            .iter()
            .filter(|_| with_names)
            .flat_map(accounts)
            .collect(),
    )
    .await?;
    let found = client.transfer_details(&transfers).await?;
    for ((row, transfer), stored) in rows.iter_mut().zip(&transfers).zip(found) {
        let Some(stored) = stored else { continue };
        add_stored(row, &stored);
        add_balances(row, &stored);
        let sides = ["debit_account_name", "credit_account_name"]
            .into_iter()
            .zip(accounts(transfer));
        sides
            .filter_map(|(member, id)| Some((member, names.get(&id)?)))
            .for_each(|(member, name)| row[member] = json!(name));
    }
    Ok(())
}

/// Adds the state of a pending transfer.
pub(crate) async fn add_state(
    client: &LedgerClient,
    row: &mut Value,
) -> Result<(), LedgerClientError> {
    let key = DetailKey::new(
        Subject::Transfer,
        number(row, "id"),
        number(row, "ledger") as u32,
    );
    if let Some(state) = client
        .details([key], |found| found.hold)
        .await?
        .into_iter()
        .flatten()
        .next()
    {
        row["state"] = state.name().into();
    }
    Ok(())
}

pub(crate) async fn of_accounts(
    client: &LedgerClient,
    rows: &mut [Value],
) -> Result<(), LedgerClientError> {
    let keys = Vec::from_iter(
        rows.iter()
            .map(|row| DetailKey::new(Subject::Account, number(row, "id"), 0)),
    );
    let found = client.details(keys, Some).await?;
    for (row, stored) in rows.iter_mut().zip(found) {
        let stored = stored.unwrap_or_default();
        let account: Account = record_of(&ACCOUNT, row);
        row["balance"] = Posted::of(&account).to_string().into();
        row["version"] = account.version().to_string().into();
        row["attachment_version"] = books::attachment_version(&stored).to_string().into();
        add_attachment(row, &Attachment::decode(&stored.attachment));
    }
    Ok(())
}

/// Adds a member `ledger` to each row of balances or sums, with the ledger of the row's account. That account is
/// `account` if it is given, and otherwise the row's `account_id`.
pub(crate) async fn add_ledgers(
    client: &LedgerClient,
    rows: &mut [Value],
    account: Option<u128>,
) -> Result<(), LedgerClientError> {
    let id_of = |row: &Value| account.unwrap_or_else(|| number(row, "account_id"));
    let ids = Vec::from_iter(BTreeSet::from_iter(rows.iter().map(id_of)));
    let found = client.lookup_accounts(&ids)?.await?;
    let ledgers = BTreeMap::from_iter(
        found
            .iter()
            .rev()
            .map(|one| (one.id.get(), one.ledger.get())),
    );
    rows.iter_mut()
        .for_each(|row| row["ledger"] = json!(ledgers.get(&id_of(row))));
    Ok(())
}
