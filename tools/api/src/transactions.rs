//! A *transaction* is a chain of transfers, its *legs*, with one key, one description and one outcome.
//!
//! ```text
//! note the request --> send the chain --> booked
//!                            |
//!                            +-- refused --> use up the id of a leg --> note the reason
//! ```
//!
//! - A *note* is a write-once value under a key, and group 0 stores all notes. The first note has a hash of the
//!   request, so a repetition with other content is detected whatever ledgers it names. The second note has the reason
//!   for a refusal, so every repetition gets the same reason.
//! - If the legs are in group 0 too, they are sent together with the first note, and are booked only if that note is
//!   stored.
//! - After a refusal, the first leg's id is made unusable before the reason is stored, so that no concurrent copy of
//!   the request can still be booked.
//! - Every step can be repeated at any node, and nothing is held between two steps.

pub(crate) mod account_ledgers;
mod holds;
mod listing;
mod outcome;
mod reading;
mod refused;
mod reversal;
pub(crate) mod successors;

use std::collections::BTreeSet;
use std::sync::OnceLock;

use engine::{Details, Transfer, TransferFlags};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use tables::notation::derived_id;
use zerocopy::{FromBytes, IntoBytes};

use self::reversal::Original;
use crate::clients::caller_of;
use crate::decode::{self, Parsed};
use crate::details;
use crate::encode::Writer;
use crate::extras::{self, Given};
use crate::handler::outcome_unknown;
use crate::limits::{DETAILED_ROW_BYTES, ROWS_MAX};
use crate::plausible;
use crate::problem::{BUSY, CONFLICT, IMPLAUSIBLE, MALFORMED, Problem, UNAVAILABLE};
use crate::records::{NEW_LEG, NEW_TRANSACTION, NEW_TRANSFER, Record};
use crate::resources::Exchange;

/// The most legs of a transaction. Even with the longest attachments they fit into one request.
pub(crate) const LEGS_MAX: usize = 128;

/// The approximate size of a leg in a reply, in bytes.
const CREATED_ROW_BYTES: usize = 384;

/// The kinds of id that are derived from a transaction's id. These texts are part of the stored format.
const LEG: &str = "quorate transaction leg";
const REQUEST_NOTE: &str = "quorate transaction request";
const REFUSAL_NOTE: &str = "quorate transaction refusal";

fn derived(purpose: &str, id: u128, number: usize) -> u128 {
    derived_id(
        purpose,
        [id, number as u128].map(u128::to_le_bytes).as_flattened(),
    )
}

/// Returns the id of a leg. It depends on the ledger of the first leg, so that equal keys of two regions do not collide.
fn leg_id(id: u128, first_ledger: u32, index: usize) -> u128 {
    if index == 0 {
        id
    } else {
        derived(LEG, id, (first_ledger as usize) << 32 | index)
    }
}

/// The first note of a transaction, which records its request. A note is a write-once value in group 0.
#[derive(Clone, Default, Serialize, Deserialize)]
struct RequestNote {
    /// A hash of the legs and their details. It excludes the conditions on account versions, because a client may
    /// update those conditions when it repeats the request.
    hash: u128,
    /// The ledger of each leg.
    ledgers: Vec<u32>,
    /// The name with which the transaction was first sent. A repetition may give the numeric id in its place.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reverses: Option<u128>,
    /// For a reversal, the amount to reverse from each leg of the original transaction. The list is empty for a full
    /// reversal.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    reversed: Vec<u128>,
    /// The hold that the transaction changes or captures. Such a transaction always lists two ledgers, although it
    /// may have only one leg.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    hold: Option<u128>,
    /// The position, the accounts, the amount and the code of each leg in another region. They are stored because this
    /// region cannot look up such a leg.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    remote: Vec<(usize, u128, u128, u128, u16)>,
}

impl RequestNote {
    /// Returns the ledgers of the legs in this region.
    fn local_ledgers(&self) -> BTreeSet<u32> {
        let is_local = |index: &usize| self.remote.iter().all(|leg| leg.0 != *index);
        (0..self.ledgers.len())
            .filter(is_local)
            .map(|index| self.ledgers[index])
            .collect()
    }

    /// Returns whether these are all of the transaction's legs in this region.
    fn is_complete<T>(&self, legs: &[T]) -> bool {
        legs.len() + self.remote.len() >= self.ledgers.len()
            || self.hold.is_some() && !legs.is_empty()
    }
}

/// The second note of a transaction, which records why it was refused. A booked transaction has none.
#[derive(Serialize, Deserialize)]
struct Refusal {
    leg: usize,
    reason: String,
}

/// A transaction that is ready to be sent.
struct Chain {
    id: u128,
    note: RequestNote,
    legs: Vec<Transfer>,
    details: Vec<Details>,
    /// For a partial reversal, the original transaction. The reversal must claim its amounts from what remains of the
    /// original before it is booked.
    original: Option<Original>,
    /// True if the first leg posts or voids a pending transfer that was open when this request read it. Another request
    /// may change or capture that hold first.
    may_be_overtaken: bool,
    /// The reason why the API itself will refuse the transaction, if the transaction is not already booked.
    obstacle: Option<&'static str>,
    /// The timestamps of the legs, once this very request has created them.
    created: OnceLock<Vec<u64>>,
}

impl Chain {
    /// Returns the legs with their timestamps, if they are known to be stored exactly as they were sent.
    fn stored_legs(&self) -> Option<Vec<Transfer>> {
        let plain = TransferFlags::LINKED.0 | TransferFlags::PENDING.0;
        let is_plain = |leg: &Transfer| {
            leg.ledger == self.legs[0].ledger
                && leg.flags.get() & !plain == 0
                && leg.pending_id == 0
        };
        let times = self
            .created
            .get()
            .filter(|_| self.legs.iter().all(is_plain))?;
        let stored = |(leg, time): (&Transfer, &u64)| Transfer {
            timestamp: (*time).into(),
            ..*leg
        };
        Some(self.legs.iter().zip(times).map(stored).collect())
    }

    /// Moves each version condition to the first leg that names its account. On a later leg the condition would fail,
    /// because the earlier leg has already changed the account's version.
    fn add_conditions(&mut self, given: &[Given]) {
        let accounts = Vec::from_iter(
            self.legs
                .iter()
                .flat_map(|leg| [leg.debit_account_id, leg.credit_account_id]),
        );
        let mut versions = Vec::from_iter(
            given
                .iter()
                .flat_map(|one| [one.details.debit_version, one.details.credit_version]),
        );
        for at in 0..versions.len() {
            let first = accounts
                .iter()
                .position(|account| *account == accounts[at])
                .unwrap_or(at);
            if [0, versions[at]].contains(&versions[first]) {
                versions[first] = std::mem::take(&mut versions[at]);
            }
        }
        for (details, both) in self.details.iter_mut().zip(versions.chunks(2)) {
            (details.debit_version, details.credit_version) = (both[0], both[1]);
        }
    }
}

/// A limit on the number of a body's members, which no valid body reaches.
const MEMBERS_MAX: usize = 16;

/// The members of a body, up to `MEMBERS_MAX` of them. The body's legs are kept separately.
struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'de> serde::de::Visitor<'de> for Members<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: serde::de::MapAccess<'de>>(self, mut map: A) -> Result<Self, A::Error> {
        let members = std::iter::from_fn(|| map.next_entry().transpose());
        let members = members.take(MEMBERS_MAX).collect::<Result<_, _>>()?;
        // Further members are skipped. In a body with so many members, one of the stored members must be unknown or
        // repeated, and that error is reported later.
        while map.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
        Ok(Self(members))
    }
}

impl<'de> Deserialize<'de> for Members<'de> {
    fn deserialize<D: serde::Deserializer<'de>>(parser: D) -> Result<Self, D::Error> {
        parser.deserialize_map(Self(Vec::new()))
    }
}

fn in_legs(problem: Problem) -> Problem {
    match problem
        .detail
        .strip_prefix("the body")
        .or(problem.detail.starts_with('/').then_some(&problem.detail))
    {
        Some(rest) => problem.kind.because(format!("/legs{rest}")),
        None => problem,
    }
}

/// Parses a body as a capture, as a change of a hold, as a reversal, and finally as a transaction.
#[cfg(any(test, feature = "testing"))]
pub(crate) fn parse(body: &[u8]) -> Result<(u128, Given, Parsed), Problem> {
    drop(holds::parse(&crate::records::NEW_CAPTURE, body));
    drop(holds::parse(&crate::records::NEW_HOLD_CHANGE, body));
    drop(parse_with(body, None, &crate::records::NEW_REVERSAL_LEG));
    parse_with(body, None, &NEW_LEG)
}

/// Parses a body into the transaction's id, its details and its legs of the type `leg`. `key` is the id for a body that has none.
fn parse_with(
    body: &[u8],
    key: Option<&RawValue>,
    leg: &Record,
) -> Result<(u128, Given, Parsed), Problem> {
    let (legs, mut others): (Vec<_>, Vec<_>) = decode::document::<Members<'_>>(body)?
        .0
        .into_iter()
        .partition(|(name, _)| name == "legs");
    let key = key.filter(|_| others.iter().all(|(name, _)| name != "id"));
    others.extend(key.map(|key| ("id".to_owned(), key)));
    let names = Vec::from_iter(
        others
            .iter()
            .map(|(name, _)| Value::from(name.as_str()).to_string()),
    );
    let members = names.iter().zip(&others);
    let members = members.flat_map(|(name, (_, value))| [",", name.as_str(), ":", value.get()]);
    let head = Vec::from_iter(["{"].into_iter().chain(members.skip(1)).chain(["}"]));
    let mut head = decode::object(&NEW_TRANSACTION, head.concat().as_bytes())?;
    let wrong_legs = || {
        MALFORMED.because(format!(
            "give `legs` once, as a list of 1 to {LEGS_MAX} transfers"
        ))
    };
    let legs = match legs[..] {
        // A reversal without legs reverses everything that is left.
        [] if leg.name != NEW_LEG.name => Parsed::default(),
        [(_, legs)] => {
            let legs = decode::list(leg, ROWS_MAX, legs.get().as_bytes()).map_err(in_legs)?;
            let is_valid = (1..=LEGS_MAX).contains(&(legs.records.len() / leg.bytes));
            is_valid.then_some(legs).ok_or_else(wrong_legs)?
        }
        _ => return Err(wrong_legs()),
    };
    let given = extras::details(&NEW_TRANSACTION, &mut head)?.remove(0);
    match NEW_TRANSACTION.fields[0].get(&head.records) {
        0 | u128::MAX => Err(IMPLAUSIBLE.because("/id: use a name, or an id from 1 to 2^128 - 2")),
        id => Ok((id, given, legs)),
    }
}

fn view(records: &mut [u8]) -> &mut [Transfer] {
    <[Transfer]>::mut_from_bytes(records).expect("legs are transfers")
}

impl Exchange {
    /// Parses the request's body. The transaction's id may come from the header `Idempotency-Key`.
    fn parse(&self, body: &[u8]) -> Result<(u128, Given, Parsed), Problem> {
        let parameters = &self.admitted.parameters;
        let key = parameters.options.id.get();
        if key == 0 {
            return parse_with(body, None, &NEW_LEG);
        }
        let text = (parameters.name.as_ref()).map_or(key.to_string(), |name| format!("@{name}"));
        let json = serde_json::value::to_raw_value(&text).expect("it is a string");
        let parsed = parse_with(body, Some(&json), &NEW_LEG)?;
        match parsed.0 == key {
            true => Ok(parsed),
            false => Err(MALFORMED.because(
                "the header Idempotency-Key and /id differ, and a transaction has one key; leave one of them out",
            )),
        }
    }

    pub(crate) async fn create_transaction(&self, body: &[u8]) -> Result<Value, Problem> {
        let (chain, refusal) = self.book_body(body).await?;
        self.show(&chain, refusal).await
    }

    /// Acts as [`Self::create_transaction`], and returns the text of the reply in the chosen forms.
    pub(crate) async fn create_transaction_as_text(&self, body: &[u8]) -> Result<Vec<u8>, Problem> {
        let (chain, refusal) = self.book_body(body).await?;
        let (options, scales) = (&self.admitted.parameters.options, &*self.handler.scales);
        let is_plain = refusal.is_none() && options.details == 0 && chain.note.remote.is_empty();
        let Some(legs) = chain.stored_legs().filter(|_| is_plain) else {
            let mut reply = Box::pin(self.show(&chain, refusal)).await?;
            options.present(&self.reader, scales, &mut reply).await?;
            return Ok(details::to_text(&reply));
        };
        let mut text = Vec::with_capacity(CREATED_ROW_BYTES * (1 + legs.len()));
        let mut out = Writer::new(&mut text, options.forms(scales));
        reading::write_created(&mut out, chain.id, &legs, &chain.details[0]);
        out.finish()?;
        Ok(text)
    }

    /// Books the transaction in a body. Returns the transaction and, if it is refused, the reason.
    async fn book_body(&self, body: &[u8]) -> Result<(Chain, Option<Refusal>), Problem> {
        let (id, head, legs) = self.parse(body)?;
        self.reserve(legs.records.len() / NEW_LEG.bytes * DETAILED_ROW_BYTES)?;
        let conflict = match self.prepare(id, head, legs).await {
            // A booked post may have omitted its ledger. If the row of its hold is lost, that ledger cannot be
            // looked up again.
            Err(problem) if *problem.kind == IMPLAUSIBLE => problem,
            Err(problem) => return Err(problem),
            Ok(chain) => match self.book_for_reply(&chain).await {
                Err(problem) if *problem.kind == CONFLICT => problem,
                outcome => return Ok((chain, outcome?)),
            },
        };
        match Box::pin(self.prepare_as_first_time(body)).await {
            Ok(chain) => {
                let refusal = Box::pin(self.book_for_reply(&chain)).await?;
                Ok((chain, refusal))
            }
            Err(problem) if [BUSY, UNAVAILABLE].contains(problem.kind) => Err(problem),
            Err(_) => Err(conflict),
        }
    }

    /// Prepares a repeated request again, with the name and the omitted ledgers taken from the stored transaction.
    ///
    /// A genuine repetition can differ from the first request in both. It may give the id as a name where the first
    /// gave a number, or the reverse. Also, the lookup of an omitted ledger may give another result once another group
    /// has a hold with the same id. The stored transaction also decides which legs are in other regions, because the
    /// map of regions may have changed.
    async fn prepare_as_first_time(&self, body: &[u8]) -> Result<Chain, Problem> {
        let (id, mut head, mut legs) = self.parse(body)?;
        let RequestNote {
            ledgers,
            name,
            remote,
            ..
        } = self.request_note(id).await?;
        head.attachment.name = name;
        for (leg, ledger) in view(&mut legs.records)
            .iter_mut()
            .zip(&ledgers)
            .filter(|(leg, _)| leg.ledger == 0)
        {
            leg.ledger.set(*ledger);
        }
        let mut chain = self.prepare(id, head, legs).await?;
        for (index, ..) in &remote {
            if let Some(details) = chain.details.get_mut(*index) {
                details.attachment.clear();
            }
        }
        chain.note.remote = remote;
        Ok(chain)
    }

    async fn prepare(&self, id: u128, head: Given, mut legs: Parsed) -> Result<Chain, Problem> {
        let conditions = extras::details(&NEW_LEG, &mut legs).map_err(in_legs)?;
        self.complete(&mut legs.records).await?;
        let scales = self
            .admitted
            .parameters
            .options
            .has_decimals()
            .then_some(&*self.handler.scales);
        extras::amounts(&self.reader, scales, &NEW_LEG, &mut legs)
            .await
            .map_err(in_legs)?;
        plausible::check_list(&NEW_TRANSFER, &legs.records).map_err(in_legs)?;
        let mut chain = self.chain(id, head, view(&mut legs.records).to_vec(), None)?;
        if conditions
            .iter()
            .any(|one| one.details.debit_version | one.details.credit_version != 0)
        {
            self.name_accounts_of_holds(&mut chain.legs).await?;
            chain.add_conditions(&conditions);
        }
        Ok(chain)
    }

    /// Fills in the accounts that posts and voids have omitted, so that those legs can carry conditions on the
    /// accounts' versions.
    async fn name_accounts_of_holds(&self, legs: &mut [Transfer]) -> Result<(), Problem> {
        for leg in legs
            .iter_mut()
            .filter(|leg| leg.flags().has(TransferFlags::RESOLVING))
        {
            let holds = self.reader.lookup_holds(&[leg.pending_id.get()]).await?;
            let Some(hold) = holds.iter().find(|hold| hold.ledger == leg.ledger) else {
                continue;
            };
            for (own, of_hold) in [
                (&mut leg.debit_account_id, hold.debit_account_id),
                (&mut leg.credit_account_id, hold.credit_account_id),
            ] {
                if *own == 0 {
                    *own = of_hold;
                }
            }
        }
        Ok(())
    }

    /// Fills in the ledgers and the codes that the legs have left out.
    async fn complete(&self, records: &mut [u8]) -> Result<(), Problem> {
        let ledgers = extras::ledgers(&self.reader, &NEW_LEG, records).await?;
        let unknown = view(records)
            .iter()
            .zip(&ledgers)
            .filter(|(_, ledger)| **ledger == 0);
        let ids = Vec::from_iter(unknown.map(|(leg, _)| leg.debit_account_id.get()));
        let (known, caller) = (
            &self.handler.account_ledgers,
            caller_of(self.admitted.holder),
        );
        let of_accounts = known.look_up(&self.reader, caller, ids).await?;
        for (index, (leg, ledger)) in view(records).iter_mut().zip(ledgers).enumerate() {
            let found = Some(ledger)
                .filter(|ledger| *ledger != 0)
                .or(of_accounts.get(&leg.debit_account_id.get()).copied());
            let Some(found) = found else {
                let cause = self.why_without_ledger(leg).await?;
                return Err(IMPLAUSIBLE.because(format!("/legs/{index} {cause}")));
            };
            leg.ledger.set(found);
            if leg.code == 0 && !leg.flags().has(TransferFlags::RESOLVING) {
                leg.code.set(1);
            }
        }
        Ok(())
    }

    /// Explains why a leg's omitted ledger cannot be looked up.
    async fn why_without_ledger(&self, leg: &Transfer) -> Result<&'static str, Problem> {
        if !leg.flags().has(TransferFlags::RESOLVING) {
            return Ok(
                "has no ledger, and its debit account was not found; check that id, or name the ledger",
            );
        }
        let named = self.reader.lookup_holds(&[leg.pending_id.get()]).await?;
        Ok(match named[..] {
            [] => {
                "has no ledger, and its pending transfer was not found; check that id, or name the ledger"
            }
            _ => {
                "has a pending_id whose transfer is no hold; the id of a transaction is that of its first leg, so \
                 give the id of the leg that has the flag `pending`"
            }
        })
    }

    /// Links the legs, and gives them their ids and their details. A leg in another region gets no attachment.
    fn chain(
        &self,
        id: u128,
        mut head: Given,
        mut legs: Vec<Transfer>,
        reverses: Option<u128>,
    ) -> Result<Chain, Problem> {
        head.attachment.transaction_id = Some(id.to_string());
        let first = head.clone().encode("the body")?;
        let name = head.attachment.name.take();
        let (mut details, mut remote) = (vec![head.encode("the body")?; legs.len()], Vec::new());
        let home = legs[0].ledger.get();
        let mut hashed = [&first.value_date.to_le_bytes()[..], &details[0].attachment].concat();
        details[0] = first;
        for (index, leg) in legs.iter_mut().enumerate() {
            leg.id.set(leg_id(id, home, index));
            leg.flags = leg.flags & !TransferFlags::LINKED.0 | u16::from(index + 1 < details.len());
            hashed.extend_from_slice(leg.as_bytes());
            let ledger = std::iter::once(leg.ledger.get());
            if self.handler.clients.destinations(ledger, || false).1 {
                details[index].attachment.clear();
                remote.push((
                    index,
                    leg.debit_account_id.get(),
                    leg.credit_account_id.get(),
                    leg.amount.get(),
                    leg.code.get(),
                ));
            }
        }
        // The first leg's attachment also holds the transaction's name, so that attachment is hashed too.
        hashed.extend_from_slice(&details[0].attachment);
        // A repetition is recognized by its first leg. That leg must be in this region, because only local legs get the
        // attachment that names their transaction.
        if remote.first().is_some_and(|leg| leg.0 == 0) {
            return Err(
                IMPLAUSIBLE.because("/legs/0 is in another region; put a leg of this region first")
            );
        }
        let ledgers = legs.iter().map(|leg| leg.ledger.get()).collect();
        let note = RequestNote {
            hash: derived_id(REQUEST_NOTE, &hashed),
            ledgers,
            name,
            reverses,
            remote,
            ..RequestNote::default()
        };
        Ok(Chain {
            id,
            note,
            legs,
            details,
            original: None,
            may_be_overtaken: false,
            obstacle: None,
            created: OnceLock::new(),
        })
    }

    async fn book_and_show(&self, chain: &Chain) -> Result<Value, Problem> {
        let refusal = self.book_for_reply(chain).await?;
        self.show(chain, refusal).await
    }

    async fn book_for_reply(&self, chain: &Chain) -> Result<Option<Refusal>, Problem> {
        // Fetch the ledgers' scales now, so that the reply cannot fail for lack of one after the transaction is booked.
        if self.admitted.parameters.options.has_decimals() {
            self.handler
                .scales
                .learn(&self.reader, chain.note.ledgers.clone())
                .await?;
            chain
                .note
                .ledgers
                .iter()
                .try_for_each(|ledger| self.handler.scales.of(*ledger).map(drop))?;
        }
        self.book(chain).await
    }

    /// Returns the reply to a request that has got this outcome.
    async fn show(&self, chain: &Chain, refusal: Option<Refusal>) -> Result<Value, Problem> {
        let shown = async {
            let legs = if refusal.is_some() {
                let first = &chain.details[0];
                refused::described(&chain.legs, &first.attachment, first.value_date)
            } else if let Some(legs) = chain.stored_legs() {
                match self.admitted.parameters.options.details.get() {
                    0 => reading::as_created(legs, &chain.details),
                    _ => self.with_details(chain.id, legs).await?,
                }
            } else {
                self.legs(chain.id, &chain.note).await?
            };
            Ok(self.shown(chain.id, &chain.note, refusal, legs))
        };
        shown
            .await
            .map_err(|problem: Problem| outcome_unknown(&problem.detail))
    }
}
