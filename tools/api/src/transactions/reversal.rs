//! Reverses a transaction, as a whole or in parts, and never by more than its amounts.
//!
//! A transaction has a row of numbered *slots*, each of which is a write-once note. Whoever wants to reverse it reads the
//! taken slots and writes the first free one, which acts as a compare-and-swap over all nodes.
//!
//! ```text
//! refused attempts...   then one attempt to reverse the whole, whose id is that of its slot
//!                       or any number of claims, each of which names a reversal with a key of its own
//! ```
//!
//! A *claim* reserves its amounts unless its reversal is refused. It is written after the note that records the
//! reversal's request, and before the reversal's legs are sent. So no partial reversal is booked without a claim.

use engine::Transfer;
use ledger::detail_lookup::DetailKey;
use ledger::pieces::Subject;
use ledger::status::PutStatus;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::outcome::TAKEN;
use super::reading::{read_notes, request_note};
use super::{
    Chain, REFUSAL_NOTE, REQUEST_NOTE, Refusal, RequestNote, derived, in_legs, parse_with, view,
};
use crate::decode::Parsed;
use crate::extras::{self, Given};
use crate::problem::{CONFLICT, IMPLAUSIBLE, Problem};
use crate::records::{NEW_LEG, NEW_REVERSAL_LEG};
use crate::resources::Exchange;

/// The label from which the ids of slots are derived. This text is part of the stored format.
const REVERSAL: &str = "quorate transaction reversal";

/// How many slots are searched for a booked reversal when the notes of refused attempts may be lost.
const LOST_ATTEMPTS_MAX: usize = 256;
/// The most claims (records of partial reversals) on one transaction. The next constant is the memory charged for each
/// claim.
const CLAIMS_MAX: usize = 1_000;
const CLAIM_BYTES: usize = 8 << 10;

/// The reasons for which the API itself refuses a reversal.
const EXCEEDS: &str = "exceeds_reversible_amount";
const TOO_MANY: &str = "too_many_reversals";

/// Returns the id of one of a transaction's slots. The id depends on the timestamp of the first leg, so that a client
/// without the right to read that leg cannot predict the id and take it in advance.
fn slot_id(first_leg: &Transfer, slot: usize) -> u128 {
    let timestamp = first_leg.timestamp.get() as usize;
    derived(
        REVERSAL,
        derived(REVERSAL, first_leg.id.get(), timestamp),
        slot,
    )
}

/// A booked transaction that is to be reversed.
#[derive(Clone)]
pub(super) struct Original {
    pub(super) id: u128,
    pub(super) note: RequestNote,
    pub(super) legs: Vec<Transfer>,
}

impl Original {
    /// The pending transfer that continues a partly captured hold has moved no money, so it is left out.
    pub(super) fn new(id: u128, note: RequestNote, mut legs: Vec<Transfer>) -> Self {
        if note.hold.is_some() {
            legs.truncate(1);
        }
        Self { id, note, legs }
    }

    /// Returns the amount that a reversal takes from each leg. An empty list of amounts means the full amounts.
    fn or_whole(&self, amounts: &[u128]) -> Vec<u128> {
        match amounts {
            [] => self.legs.iter().map(|leg| leg.amount.get()).collect(),
            given => given.to_vec(),
        }
    }

    /// Returns the legs that reverse these amounts, in the opposite order.
    fn opposite(&self, amounts: &[u128]) -> Vec<Transfer> {
        let opposite = |(leg, amount): (&Transfer, u128)| Transfer {
            flags: 0.into(),
            pending_id: 0.into(),
            timestamp: 0.into(),
            amount: amount.into(),
            ..leg.between(leg.credit_account_id.get(), leg.debit_account_id.get())
        };
        let all = self.legs.iter().zip(self.or_whole(amounts));
        let moving = all.filter(|(_, amount)| *amount > 0 || amounts.is_empty());
        moving.rev().map(opposite).collect()
    }

    /// Returns the amount of each leg that remains after these partial reversals.
    fn rest<'a>(&self, claims: impl Iterator<Item = &'a Claim>) -> Vec<u128> {
        let mut rest = self.or_whole(&[]);
        for claim in claims {
            for (left, amount) in rest.iter_mut().zip(self.or_whole(&claim.amounts)) {
                *left = left.saturating_sub(amount);
            }
        }
        rest
    }

    /// Returns the position of the first leg for which a reversal asks more than the earlier partial reversals have
    /// left.
    fn first_excess(&self, amounts: &[u128], claims: &[Claim]) -> Option<usize> {
        let pairs = self
            .or_whole(amounts)
            .into_iter()
            .zip(self.rest(claims.iter()));
        let moving = pairs.filter(|(amount, _)| *amount > 0 || amounts.is_empty());
        moving.rev().position(|(amount, left)| amount > left)
    }
}

/// The record of one reversal in a slot. An attempt to reverse the whole transaction stores its [`RequestNote`]
/// there, which is parsed as a claim with the reversal id 0.
#[derive(Serialize, Deserialize)]
struct Claim {
    #[serde(default)]
    reversal: u128,
    /// The amount for each leg. It is empty for a reversal of the whole transaction.
    #[serde(default)]
    amounts: Vec<u128>,
}

/// The state of a transaction's reversals, as read from its slots.
struct Slots {
    /// The number of refused attempts to reverse the whole transaction. It is also the index of the next attempt.
    refused: usize,
    /// True if the attempt after the refused ones is booked.
    is_booked: bool,
    /// True if rows newer than the transaction are lost, in which case a reversal may be missing.
    may_lack_some: bool,
    /// The number of occupied slots after those of the refused attempts. The next field has the claims in these slots,
    /// except for refused claims.
    taken: usize,
    claims: Vec<Claim>,
}

impl Slots {
    fn check_complete(&self) -> Result<(), Problem> {
        match self.may_lack_some {
            false => Ok(()),
            true => Err(CONFLICT.because(
                "a reversal of this transaction may be among the rows that the cluster has lost; compare the \
                 balances with your own records, and book the opposite legs as a new transaction if it is missing",
            )),
        }
    }
}

impl Exchange {
    /// Returns the notes of this kind in the slots from `first` on, up to the first slot that has none.
    async fn notes_from<T: serde::de::DeserializeOwned>(
        &self,
        purpose: &str,
        first_leg: &Transfer,
        first: usize,
    ) -> Result<Vec<T>, Problem> {
        let mut all = Vec::new();
        loop {
            let (start, count) = (first + all.len(), all.len().clamp(2, 128));
            self.reserve((all.len() + count) * CLAIM_BYTES)?;
            let ids = Vec::from_iter((start..start + count).map(|slot| slot_id(first_leg, slot)));
            let found = read_notes(&self.reader, purpose, &ids).await?;
            all.extend(found.into_iter().map_while(|note| note));
            if first + all.len() < start + count {
                return Ok(all);
            }
        }
    }

    async fn slots(&self, original: &Original) -> Result<Slots, Problem> {
        let Original { id, note, legs } = original;
        let first_leg = &legs[0];
        let refused = self
            .notes_from::<Refusal>(REFUSAL_NOTE, first_leg, 0)
            .await?
            .len();
        // Ledger 0 stands for all groups. That includes group 0, which stores the notes.
        let may_lack_notes = crate::books::last_loss(&self.reader, 0).await?.is_some();
        let attempts = refused..refused + if may_lack_notes { LOST_ATTEMPTS_MAX } else { 1 };
        // The reversal's first leg is the opposite of the last leg. A client of another ledger may have used the same id.
        let ledger = note.ledgers[note.ledgers.len() - 1];
        let key = |slot| DetailKey::new(Subject::Transfer, slot_id(first_leg, slot), ledger);
        let found = self
            .reader
            .details(Vec::from_iter(attempts.map(key)), |_| Some(()));
        if let Some(at) = found.await?.iter().position(Option::is_some) {
            let whole = Claim {
                reversal: slot_id(first_leg, refused + at),
                amounts: Vec::new(),
            };
            return Ok(Slots {
                refused: refused + at,
                is_booked: true,
                may_lack_some: false,
                taken: 1,
                claims: vec![whole],
            });
        }
        let claims = self
            .notes_from::<Claim>(REQUEST_NOTE, first_leg, refused)
            .await?;
        let ids = Vec::from_iter(claims.iter().map(|claim| claim.reversal));
        let refusals = read_notes::<Refusal>(&self.reader, REFUSAL_NOTE, &ids).await?;
        let open = claims
            .into_iter()
            .zip(refusals)
            .filter(|(_, refusal)| refusal.is_none());
        let claims = open.map(|(claim, _)| claim).collect();
        let mut ledgers = note.local_ledgers();
        ledgers.insert(0);
        Ok(Slots {
            refused,
            is_booked: false,
            may_lack_some: may_lack_notes && self.may_have_lost(*id, ledgers).await?,
            taken: ids.len(),
            claims,
        })
    }

    /// Adds the state of a booked transaction's reversals to its JSON.
    pub(super) async fn add_reversals(
        &self,
        original: &Original,
        shown: &mut Value,
    ) -> Result<(), Problem> {
        let mut slots = self.slots(original).await?;
        if slots.refused > 0 {
            shown["refused_reversals"] = slots.refused.into();
        }
        if slots.may_lack_some {
            shown["may_be_reversed"] = true.into();
        }
        let first_leg = |claim: &Claim| {
            let ledger = original
                .opposite(&claim.amounts)
                .first()
                .map_or(0, |leg| leg.ledger.get());
            DetailKey::new(Subject::Transfer, claim.reversal, ledger)
        };
        let keys = Vec::from_iter(slots.claims.iter().map(first_leg));
        let mut found = self.reader.details(keys, |_| Some(())).await?.into_iter();
        slots.claims.retain(|_| found.next().flatten().is_some());
        let Some(last) = slots.claims.last() else {
            return Ok(());
        };
        let rest = original.rest(slots.claims.iter());
        if rest.iter().all(|left| *left == 0) {
            shown["reversed_by"] = last.reversal.to_string().into();
        }
        shown["reversals"] = slots
            .claims
            .iter()
            .map(|claim| claim.reversal.to_string())
            .collect();
        for (at, (leg, left)) in original.legs.iter().zip(rest).enumerate() {
            shown["legs"][at]["reversed_amount"] = (leg.amount.get() - left).to_string().into();
        }
        Ok(())
    }

    /// Reads the transaction that the request's path names, and fails if it cannot be reversed. Also returns its first
    /// leg as JSON.
    async fn original(&self) -> Result<(Original, Value), Problem> {
        let id = self.admitted.parameters.options.id.get();
        let note = self.request_note(id).await?;
        let (legs, mut values): (Vec<Transfer>, Vec<Value>) =
            self.legs(id, &note).await?.into_iter().unzip();
        let original = Original::new(id, note, legs);
        let Original { note, legs, .. } = &original;
        let obstacle = match () {
            () if !note.remote.is_empty() => {
                "it has a leg in another region; let that region pay back"
            }
            () if !note.is_complete(legs) => {
                "it was not booked, or this client may not read all its legs"
            }
            () if legs.iter().any(|leg| !crate::books::kind_of(leg).1) => {
                "it makes or voids a hold; void that hold, or reverse its post"
            }
            () => return Ok((original, values.swap_remove(0))),
        };
        Err(CONFLICT.because(format!(
            "the transaction cannot be reversed, because {obstacle}"
        )))
    }

    /// Books the opposite of a whole transaction. Each attempt is a transaction of its own, whose id is derived from the
    /// attempt's number. An attempt is possible only after all earlier ones were refused, so at most one is ever booked.
    pub(crate) async fn reverse_transaction(&self) -> Result<Value, Problem> {
        let (original, first) = self.original().await?;
        let mut head = Given::default();
        let value_date = first["value_date"].as_str();
        head.details.value_date = value_date.and_then(|date| date.parse().ok()).unwrap_or(0);
        head.attachment.description = Some(description_of(&first));
        let attempt = self.admitted.parameters.options.attempt.get() as usize;
        let (id, slots) = (
            slot_id(&original.legs[0], attempt),
            self.slots(&original).await?,
        );
        slots.check_complete()?;
        let refused = slots.refused;
        let is_whole = slots.is_booked
            || slots
                .claims
                .first()
                .is_some_and(|claim| claim.reversal == 0);
        let obstacle = match () {
            () if attempt >= refused && slots.taken > 0 && !is_whole => {
                "the transaction has reversals with keys of their own; reverse the rest with  POST .../reversals".to_owned()
            }
            () if attempt > refused => {
                format!("attempt is {attempt}, but attempt {refused} has not been refused; give  attempt={refused}")
            }
            // An earlier attempt whose refusal is lost would be executed again, and could be booked too.
            () if slots.is_booked && attempt < refused && self.refusal(id).await?.is_none() => {
                format!("the transaction was reversed by attempt {refused}")
            }
            () => {
                let chain = self.chain(id, head, original.opposite(&[]), Some(original.id))?;
                return self.book_and_show(&chain).await;
            }
        };
        Err(CONFLICT.because(obstacle))
    }

    /// Reverses part of a transaction. The reversal is a new transaction, whose key and details come from the body.
    pub(crate) async fn create_reversal(&self, body: &[u8]) -> Result<Value, Problem> {
        let (id, mut head, parts) = parse_with(body, None, &NEW_REVERSAL_LEG)?;
        let (original, first) = self.original().await?;
        (head.attachment.description).get_or_insert_with(|| description_of(&first));
        let asked = self.asked(&original, parts).await?;
        let attempt = async || {
            let chain = self
                .reversal_chain(id, head.clone(), &original, &asked)
                .await?;
            self.book_and_show(&chain).await
        };
        match attempt().await {
            // A concurrent copy of the request may have computed other remaining amounts. Retry with the amounts in its
            // note.
            Err(problem) if *problem.kind == CONFLICT => attempt().await,
            outcome => outcome,
        }
    }

    /// Returns the amount that a request names for each leg. The maximum value stands for the whole remaining amount of
    /// the leg.
    async fn asked(&self, original: &Original, mut parts: Parsed) -> Result<Vec<u128>, Problem> {
        let count = original.legs.len();
        if parts.records.is_empty() {
            return Ok(vec![u128::MAX; count]);
        }
        let mut positions = Vec::new();
        for (index, part) in view(&mut parts.records).iter_mut().enumerate() {
            let at = part.timeout.get() as usize;
            let leg = original.legs.get(at).filter(|_| !positions.contains(&at));
            part.ledger = leg.map(|leg| leg.ledger).ok_or_else(|| {
                let last = count - 1;
                IMPLAUSIBLE.because(format!(
                    "/legs/{index}/leg: name each of the legs 0 to {last} at most once"
                ))
            })?;
            positions.push(at);
        }
        let has_decimals = self.admitted.parameters.options.has_decimals();
        let scales = has_decimals.then_some(&*self.handler.scales);
        extras::amounts(&self.reader, scales, &NEW_LEG, &mut parts)
            .await
            .map_err(in_legs)?;
        let mut asked = vec![0; count];
        for (at, part) in positions.into_iter().zip(view(&mut parts.records)) {
            asked[at] = part.amount.get();
        }
        match asked.iter().any(|amount| *amount > 0) {
            true => Ok(asked),
            false => Err(IMPLAUSIBLE
                .because("/legs: every amount is 0; give one that is not, or leave `legs` out")),
        }
    }

    /// Prepares a reversal. The remaining amount of a leg is computed only once, so a repeated request takes it
    /// from the stored note.
    async fn reversal_chain(
        &self,
        id: u128,
        mut head: Given,
        original: &Original,
        asked: &[u128],
    ) -> Result<Chain, Problem> {
        // The note is written before the legs, so it is read after them.
        let is_used = !self.reader.lookup_holds(&[id]).await?.is_empty();
        let rest = match request_note(&self.reader, id).await? {
            Some(earlier) => {
                head.attachment.name = earlier.name;
                original.or_whole(&earlier.reversed)
            }
            None if is_used => return Err(CONFLICT.because(TAKEN)),
            None => {
                let slots = self.slots(original).await?;
                slots.check_complete()?;
                original.rest(slots.claims.iter().filter(|claim| claim.reversal != id))
            }
        };
        let resolved = |limits: &[u128]| {
            let limit = |at: usize| limits.get(at).copied().unwrap_or(0);
            let each = asked.iter().enumerate();
            Vec::from_iter(each.map(|(at, amount)| {
                if *amount == u128::MAX {
                    limit(at)
                } else {
                    *amount
                }
            }))
        };
        let (whole, mut amounts) = (original.or_whole(&[]), resolved(&rest));
        // If nothing is left to reverse, the reversal asks for the original amounts, and is then refused as too
        // large.
        if amounts.iter().all(|amount| *amount == 0) {
            amounts = resolved(&whole);
        }
        if amounts == whole {
            amounts.clear();
        }
        let legs = original.opposite(&amounts);
        if legs.is_empty() {
            return Err(IMPLAUSIBLE.because("/legs: these legs have moved nothing; name another"));
        }
        let mut chain = self.chain(id, head, legs, Some(original.id))?;
        (chain.note.reversed, chain.original) = (amounts, Some(original.clone()));
        Ok(chain)
    }

    /// Claims the amounts of a reversal, or returns a refusal if too little is left to reverse.
    pub(super) async fn claim(
        &self,
        chain: &Chain,
        original: &Original,
    ) -> Result<Option<Refusal>, Problem> {
        let own = Claim {
            reversal: chain.id,
            amounts: chain.note.reversed.clone(),
        };
        let refuse = |leg, reason: &str| {
            Ok(Some(Refusal {
                leg,
                reason: reason.to_owned(),
            }))
        };
        loop {
            let slots = self.slots(original).await?;
            if slots.claims.iter().any(|claim| claim.reversal == chain.id) {
                return Ok(None);
            }
            slots.check_complete()?;
            // No partial reversal may follow a reversal of the whole transaction, even if all its amounts are 0.
            if slots.is_booked || slots.claims.iter().any(|claim| claim.reversal == 0) {
                return refuse(0, EXCEEDS);
            }
            if let Some(leg) = original.first_excess(&own.amounts, &slots.claims) {
                return refuse(leg, EXCEEDS);
            }
            if slots.taken >= CLAIMS_MAX {
                return refuse(0, TOO_MANY);
            }
            let slot = slot_id(&original.legs[0], slots.refused + slots.taken);
            let written = self
                .write_note(REQUEST_NOTE, slot, &chain.legs[0], &own)
                .await?;
            if written != PutStatus::ExistsWithDifferentAttachment {
                return Ok(None);
            }
        }
    }
}

/// Returns the default description for a reversal.
fn description_of(first_leg: &Value) -> String {
    match first_leg["description"].as_str() {
        Some(text) => format!("Reversal: {text:.500}"),
        None => "Reversal".to_owned(),
    }
}
