//! Adds attachments, the states of holds, versions and balances to the records of a reply.

use std::collections::{BTreeMap, BTreeSet};

use engine::{Account, HoldState, LedgerClient, LedgerClientError, StoredDetails, Transfer};
use futures_lite::future::try_zip;
use ledger::detail_lookup::DetailKey;
use ledger::pieces::Subject;
use serde::{Serialize, Serializer};
use serde_json::Value;
use serde_json::value::RawValue;
use tables::attachment::Attachment;
use zerocopy::{FromBytes, IntoBytes};

use crate::books::{self, Posted};
use crate::encode::{self, Writer};
use crate::records::{BALANCE, Record, TRANSFER};

pub(crate) fn to_value(of: &Record, bytes: &[u8]) -> Value {
    let mut text = Vec::new();
    encode::record(&mut text, of, bytes);
    serde_json::from_slice(&text).expect("it was just written")
}

/// A JSON object to which members can be added. It is either a tree of values or a text that is being written.
pub(crate) trait Object {
    fn text(&mut self, name: &str, text: &str);

    /// Adds a number, as a string.
    fn number(&mut self, name: &str, value: u128);

    /// Adds the member `balance`, which may be negative, as a string.
    fn balance(&mut self, posted: Posted);

    fn metadata(&mut self, json: &str);

    /// Adds a record, to which `more` may add members.
    fn nested(&mut self, name: &str, of: &Record, bytes: &[u8], more: impl FnOnce(&mut Self));
}

impl Object for Value {
    fn text(&mut self, name: &str, text: &str) {
        self[name] = text.into();
    }

    fn number(&mut self, name: &str, value: u128) {
        self[name] = value.to_string().into();
    }

    fn balance(&mut self, posted: Posted) {
        self["balance"] = posted.to_string().into();
    }

    /// Adds the metadata as a string, which [`to_text`] later writes as a JSON object.
    fn metadata(&mut self, json: &str) {
        self["metadata"] = json.into();
    }

    fn nested(&mut self, name: &str, of: &Record, bytes: &[u8], more: impl FnOnce(&mut Self)) {
        self[name] = to_value(of, bytes);
        more(&mut self[name]);
    }
}

/// Adds the members of an attachment to an object.
pub(crate) fn add_attachment(object: &mut impl Object, attachment: &Attachment) {
    let Attachment {
        name,
        description,
        metadata,
        transaction_id,
        hold_id,
        attachment_hex,
    } = attachment;
    let members = [
        ("name", name),
        ("description", description),
        ("transaction_id", transaction_id),
        ("hold_id", hold_id),
        ("attachment_hex", attachment_hex),
    ];
    for (member, text) in members {
        text.iter().for_each(|text| object.text(member, text));
    }
    metadata.iter().for_each(|json| object.metadata(json));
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
pub(crate) fn add_stored(object: &mut impl Object, stored: &StoredDetails) {
    if !stored.attachment.is_empty() {
        add_attachment(object, &Attachment::decode(&stored.attachment));
    }
    let numbers = [
        ("value_date", stored.value_date.into()),
        ("ended_by", stored.ended_by),
        ("ended_at", stored.ended_at.into()),
    ];
    for (name, number) in numbers.into_iter().filter(|(_, number)| *number != 0) {
        object.number(name, number);
    }
    if let Some(state) = stored.hold {
        object.text("state", state.name());
    }
}

/// Adds the account balances after a transfer to an object.
pub(crate) fn add_balances(object: &mut impl Object, stored: &StoredDetails) {
    let sides = ["debit_balance", "credit_balance"].into_iter();
    for (name, balance) in sides.zip(stored.balances.iter().flatten()) {
        let posted = Posted {
            debits: balance.debits_posted.get(),
            credits: balance.credits_posted.get(),
        };
        object.nested(name, &BALANCE, balance.as_bytes(), |side| {
            side.balance(posted);
            side.number("version", balance.version().into());
        });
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

/// Adds the details of a transfer to an object, and the names of its accounts if `names` has them.
pub(crate) fn add_transfer(
    object: &mut impl Object,
    transfer: &Transfer,
    stored: &StoredDetails,
    names: &BTreeMap<u128, String>,
) {
    add_stored(object, stored);
    add_balances(object, stored);
    add_names(object, transfer, names);
}

/// Adds the names of a transfer's accounts, if `names` has them.
pub(crate) fn add_names(
    object: &mut impl Object,
    transfer: &Transfer,
    names: &BTreeMap<u128, String>,
) {
    let members = ["debit_account_name", "credit_account_name"];
    for (member, id) in members.into_iter().zip(accounts_of(transfer)) {
        (names.get(&id).into_iter()).for_each(|name| object.text(member, name));
    }
}

fn accounts_of(transfer: &Transfer) -> [u128; 2] {
    [transfer.debit_account_id, transfer.credit_account_id].map(|id| id.get())
}

/// Returns the names of the accounts that these transfers use. The names may have to be read from the object store.
pub(crate) async fn names_in(
    client: &LedgerClient,
    transfers: &[Transfer],
) -> Result<BTreeMap<u128, String>, LedgerClientError> {
    let ids = BTreeSet::from_iter(transfers.iter().flat_map(accounts_of));
    names(client, ids).await
}

/// The extra data for the rows in one part of a reply, beyond the rows' own fields.
pub(crate) enum Additions {
    None,
    Transfers(
        Vec<(Transfer, Option<StoredDetails>)>,
        BTreeMap<u128, String>,
    ),
    Accounts(Vec<(Account, Option<StoredDetails>)>),
    /// The state of the only row, which is a transfer.
    State(Option<HoldState>),
    /// The ledger of each row of balances or sums.
    Ledgers(Vec<Option<u32>>),
}

/// Returns the first row of each entry. An entry holds all rows that have the same id.
fn firsts<T: FromBytes>(entries: &[&[u8]]) -> Vec<T> {
    let first = |rows: &&[u8]| T::read_from_prefix(rows).expect("an entry has a row").0;
    entries.iter().map(first).collect()
}

impl Additions {
    /// Reads the details for these entries of a reply, which are transfers or accounts. `previous` belongs to the
    /// preceding part of the reply.
    pub(crate) async fn details(
        client: &LedgerClient,
        of: &Record,
        entries: &[&[u8]],
        previous: Self,
    ) -> Result<Self, LedgerClientError> {
        if of.name == TRANSFER.name {
            let transfers = firsts(entries);
            let mut ids = BTreeSet::from_iter(transfers.iter().flat_map(accounts_of));
            let mut known = previous.take_names(&mut ids);
            let read = client.transfer_details(&transfers);
            let (mut new, found) = try_zip(names(client, ids), read).await?;
            known.append(&mut new);
            return Ok(Self::Transfers(
                transfers.into_iter().zip(found).collect(),
                known,
            ));
        }
        let accounts = firsts::<Account>(entries);
        let key = |one: &Account| DetailKey::new(Subject::Account, one.id.get(), 0);
        let keys = Vec::from_iter(accounts.iter().map(key));
        let found = client.details(keys, Some).await?;
        Ok(Self::Accounts(accounts.into_iter().zip(found).collect()))
    }

    /// Removes the accounts that this part has looked up from `ids`, and returns their names. Consecutive parts tend to
    /// use the same accounts, and a lookup of names asks every group and decrypts each name.
    fn take_names(self, ids: &mut BTreeSet<u128>) -> BTreeMap<u128, String> {
        let Self::Transfers(all, mut known) = self else {
            return BTreeMap::new();
        };
        known.retain(|id, _| ids.contains(id));
        for id in all.iter().flat_map(|(transfer, _)| accounts_of(transfer)) {
            ids.remove(&id);
        }
        known
    }

    /// Reads the hold state of the reply's only entry, which is a transfer.
    pub(crate) async fn state(
        client: &LedgerClient,
        entries: &[&[u8]],
    ) -> Result<Self, LedgerClientError> {
        let transfer = firsts::<Transfer>(entries).remove(0);
        let key = DetailKey::new(Subject::Transfer, transfer.id.get(), transfer.ledger.get());
        Ok(Self::State(
            client.details([key], |found| found.hold).await?.remove(0),
        ))
    }

    /// Reads the ledgers of the accounts with these ids.
    pub(crate) async fn ledgers(
        client: &LedgerClient,
        ids: Vec<u128>,
    ) -> Result<Self, LedgerClientError> {
        let distinct = Vec::from_iter(BTreeSet::from_iter(ids.iter().copied()));
        let found = client.lookup_accounts(&distinct)?.await?;
        let pairs = found
            .iter()
            .rev()
            .map(|one| (one.id.get(), one.ledger.get()));
        let ledgers = BTreeMap::from_iter(pairs);
        Ok(Self::Ledgers(
            ids.iter().map(|id| ledgers.get(id).copied()).collect(),
        ))
    }

    /// Writes the entry at this position of the part.
    pub(crate) fn write(&self, out: &mut Writer<'_>, of: &Record, nth: usize, rows: &[u8]) {
        if let Self::Ledgers(all) = self {
            out.ledger = all[nth].unwrap_or(0);
        }
        out.entry(of, rows, |out| match self {
            Self::Transfers(all, names) => {
                if let (transfer, Some(stored)) = &all[nth] {
                    add_transfer(out, transfer, stored, names);
                }
            }
            Self::Accounts(all) => {
                let ((account, stored), none) = (&all[nth], StoredDetails::default());
                let stored = stored.as_ref().unwrap_or(&none);
                out.balance(Posted::of(account));
                out.number("version", account.version().into());
                out.number(
                    "attachment_version",
                    books::attachment_version(stored).into(),
                );
                add_attachment(out, &Attachment::decode(&stored.attachment));
            }
            Self::State(Some(state)) => out.text("state", state.name()),
            Self::Ledgers(all) => out.json("ledger", &all[nth]),
            Self::State(None) | Self::None => {}
        });
    }
}

#[test]
fn a_part_looks_up_only_the_accounts_that_the_previous_part_lacks() {
    let rows =
        [(1, 2), (2, 3)].map(|(debit, credit)| (Transfer::default().between(debit, credit), None));
    let named = BTreeMap::from([(1, "kept".to_owned()), (3, "unused".to_owned())]);
    let mut ids = BTreeSet::from([1, 2, 4]);
    let known = Additions::Transfers(rows.into(), named).take_names(&mut ids);
    assert_eq!(known, BTreeMap::from([(1, "kept".to_owned())]));
    assert_eq!(ids, BTreeSet::from([4]));
}
