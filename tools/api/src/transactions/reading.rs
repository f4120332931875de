//! Reads a transaction back from its legs, and from the notes that record its request and any refusal.

use std::collections::BTreeSet;

use engine::region::reconcile::notes;
use engine::{Caller, Details, HoldState, LedgerClient, StoredDetails, Transfer, TransferFlags};
use ledger::detail_lookup::DetailKey;
use ledger::pieces::Subject;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tables::attachment::Attachment;
use zerocopy::IntoBytes;

use super::reversal::Original;
use super::{REFUSAL_NOTE, REQUEST_NOTE, Refusal, RequestNote, derived, leg_id};
use crate::details::{self, Object};
use crate::encode::Writer;
use crate::limits::DETAILED_ROW_BYTES;
use crate::problem::{CONFLICT, FORBIDDEN, Problem};
use crate::records::TRANSFER;
use crate::resources::Exchange;

/// The allowance for the difference between the clocks of two groups' leaders.
const CLOCK_SKEW_NS: u64 = 1_000_000_000;

/// Returns the error for a transaction whose outcome is unknown because rows were lost.
pub(super) fn lost() -> Problem {
    CONFLICT.because(
        "legs of this transaction may be among the rows that the cluster has lost, so its outcome is unknown; \
         do not book it under a new id before you have compared the balances with your own records",
    )
}

/// Returns the JSON of a booked or refused transaction, with its legs in this region.
fn to_value(
    id: u128,
    note: &RequestNote,
    refusal: Option<Refusal>,
    legs: Vec<(Transfer, Value)>,
) -> Value {
    let mut shown = match refusal {
        Some(Refusal { leg, reason }) => {
            json!({ "status": "refused", "reason": reason, "refused_leg": leg, "refused_leg_id": leg_id(id, note.ledgers[0], leg).to_string() })
        }
        None => json!({ "status": "booked" }),
    };
    shown["id"] = id.to_string().into();
    if let Some(name) = &note.name {
        shown["name"] = name.as_str().into();
    }
    note.reverses
        .iter()
        .for_each(|id| shown["reverses"] = id.to_string().into());
    if let Some(hold) = note.hold {
        shown["hold_id"] = hold.to_string().into();
    }
    let mut legs = Vec::from_iter(legs.into_iter().map(|(_, leg)| leg));
    // A pending transfer that continues a hold shows that hold's details, and not the transaction's.
    let own = legs
        .iter_mut()
        .rev()
        .filter(|leg| leg.get("hold_id").is_none());
    for leg in own.filter_map(Value::as_object_mut) {
        for name in ["name", "description", "metadata", "value_date"] {
            leg.remove(name)
                .into_iter()
                .for_each(|value| shown[name] = value);
        }
        if leg["timestamp"] != "0" {
            shown["timestamp"] = leg["timestamp"].clone();
        }
    }
    shown["legs"] = legs.into();
    shown
}

/// Returns the legs that this request has just created, each together with its JSON, which includes these details.
pub(super) fn as_created(legs: Vec<Transfer>, details: &[Details]) -> Vec<(Transfer, Value)> {
    let with_value = |(leg, own): (Transfer, &Details)| {
        let mut stored = StoredDetails::default();
        (stored.attachment, stored.value_date) = (own.attachment.clone(), own.value_date);
        stored.hold = (leg.flags().has(TransferFlags::PENDING)).then_some(HoldState::Open);
        let mut row = details::to_value(&TRANSFER, leg.as_bytes());
        details::add_stored(&mut row, &stored);
        (leg, row)
    };
    legs.into_iter().zip(details).map(with_value).collect()
}

/// Writes the JSON of a new transaction directly, with the same members as [`to_value`].
///
/// `first` has the details of the first leg. Building a tree of values would add a quarter to the cost of the request.
pub(super) fn write_created(out: &mut Writer<'_>, id: u128, legs: &[Transfer], first: &Details) {
    let mut attachment = Attachment::decode(&first.attachment);
    attachment.transaction_id = None;
    out.object(|out| {
        out.number("id", id);
        out.text("status", "booked");
        details::add_attachment(out, &attachment);
        if first.value_date != 0 {
            out.number("value_date", first.value_date.into());
        }
        out.number("timestamp", legs[0].timestamp.get().into());
        out.elements("legs", legs, |out, leg| {
            out.entry(&TRANSFER, leg.as_bytes(), |out| {
                out.number("transaction_id", id);
                if leg.flags().has(TransferFlags::PENDING) {
                    out.text("state", HoldState::Open.name());
                }
            });
        });
    });
}

pub(super) async fn read_notes<T: DeserializeOwned>(
    client: &LedgerClient,
    purpose: &str,
    ids: &[u128],
) -> Result<Vec<Option<T>>, Problem> {
    let key = |id: &u128| DetailKey::new(Subject::Note, derived(purpose, *id, 0), 0);
    let keys = Vec::from_iter(ids.iter().map(key));
    let found = client.details(keys, |found| serde_json::from_slice(&found.attachment).ok());
    Ok(found.await?)
}

pub(super) async fn request_note(
    client: &LedgerClient,
    id: u128,
) -> Result<Option<RequestNote>, Problem> {
    let mut notes = read_notes::<RequestNote>(client, REQUEST_NOTE, &[id]).await?;
    Ok(notes.remove(0).filter(|note| !note.ledgers.is_empty()))
}

impl Exchange {
    /// Returns the JSON of a booked or refused transaction. For a booked transaction, it includes the legs in other
    /// regions.
    pub(super) fn shown(
        &self,
        id: u128,
        note: &RequestNote,
        refusal: Option<Refusal>,
        legs: Vec<(Transfer, Value)>,
    ) -> Value {
        let is_booked = refusal.is_none();
        let mut shown = to_value(id, note, refusal, legs);
        let legs = shown["legs"].as_array_mut().expect("it is a list");
        for &(index, debit, credit, amount, code) in &note.remote {
            let Some(ledger) = note.ledgers.get(index).filter(|_| !legs.is_empty()) else {
                continue;
            };
            if is_booked {
                let leg = Transfer::new(leg_id(id, note.ledgers[0], index), *ledger, code)
                    .between(debit, credit)
                    .with_amount(amount);
                legs.insert(
                    index.min(legs.len()),
                    details::to_value(&TRANSFER, leg.as_bytes()),
                );
            }
            if let Some((leg, region)) = legs
                .get_mut(index)
                .zip(self.handler.clients.region_of(*ledger))
            {
                leg["region"] = region.into();
            }
        }
        shown
    }

    pub(super) async fn request_note(&self, id: u128) -> Result<RequestNote, Problem> {
        let note = request_note(&self.reader, id).await?;
        note.ok_or_else(|| self.unknown("transaction"))
    }

    pub(super) async fn refusal(&self, id: u128) -> Result<Option<Refusal>, Problem> {
        Ok(read_notes(&self.reader, REFUSAL_NOTE, &[id])
            .await?
            .remove(0))
    }

    /// Returns whether a refusal proves that no leg is booked in another region.
    ///
    /// After a restore, that is unknown until the region has been reconciled with the others. Fails if a reconciliation
    /// has found such a leg.
    pub(super) async fn is_refusal_certain(
        &self,
        id: u128,
        note: &RequestNote,
    ) -> Result<bool, Problem> {
        if note.remote.is_empty() {
            return Ok(true);
        }
        let has_any = async |keys: Vec<u128>| {
            let keys = Vec::from_iter(
                keys.into_iter()
                    .map(|key| DetailKey::new(Subject::Note, key, 0)),
            );
            let found = self.reader.details(keys, |_| Some(())).await;
            found.map(|found| found.contains(&Some(())))
        };
        // A reconciliation writes this note last, so it is read first.
        let clients = &self.handler.clients;
        let is_reconciled = !clients.is_successor()
            || has_any(vec![notes::reconciled(clients.layout.cluster)]).await?;
        let legs = Vec::from_iter(
            note.remote
                .iter()
                .map(|leg| notes::booked_elsewhere(leg_id(id, note.ledgers[0], leg.0))),
        );
        if has_any(legs).await? {
            return Err(CONFLICT.because(
                "another region has booked its leg of this transaction, but a restore has removed the legs in this \
                 region; do not book the transaction under a new id, because the reconciliation has listed it",
            ));
        }
        Ok(is_reconciled)
    }

    /// Returns the booked legs of this region that the client may read, each also as JSON with its details.
    pub(super) async fn legs(
        &self,
        id: u128,
        note: &RequestNote,
    ) -> Result<Vec<(Transfer, Value)>, Problem> {
        self.reserve(note.ledgers.len() * DETAILED_ROW_BYTES)?;
        let ids =
            Vec::from_iter((0..note.ledgers.len()).map(|index| leg_id(id, note.ledgers[0], index)));
        let found = self
            .reader
            .clone()
            .with_duplicates()
            .lookup_transfers(&ids)?
            .await?;
        self.with_details(id, found).await
    }

    /// Keeps the transfers that are legs of the transaction and that the client may read. Returns each together with
    /// its JSON, which includes its details.
    pub(super) async fn with_details(
        &self,
        id: u128,
        transfers: Vec<Transfer>,
    ) -> Result<Vec<(Transfer, Value)>, Problem> {
        let with_balances = self.admitted.parameters.options.details != 0;
        let with_names = with_balances && !self.admitted.route.writes();
        let named = if with_names { &transfers[..] } else { &[] };
        let names = details::names_in(&self.reader, named).await?;
        let found = self.reader.transfer_details(&transfers).await?;
        let (id, mut legs) = (id.to_string(), Vec::new());
        for (leg, stored) in transfers.into_iter().zip(found) {
            let Some(mut stored) = stored else { continue };
            stored.balances.take_if(|_| !with_balances);
            let mut row = details::to_value(&TRANSFER, leg.as_bytes());
            details::add_transfer(&mut row, &leg, &stored, &names);
            // Another transfer may have the transaction's id.
            if row["transaction_id"] == id {
                legs.push((leg, row));
            }
        }
        Ok(legs)
    }

    /// Returns whether the group of a leg has lost rows that were written after the transaction began. A missing leg
    /// may then have been booked.
    pub(super) async fn may_have_lost_legs(
        &self,
        id: u128,
        note: &RequestNote,
    ) -> Result<bool, Problem> {
        self.may_have_lost(id, note.local_ledgers()).await
    }

    /// Returns whether the group of one of these ledgers has lost rows that were written after the transaction began.
    pub(super) async fn may_have_lost(
        &self,
        id: u128,
        ledgers: BTreeSet<u32>,
    ) -> Result<bool, Problem> {
        let time_of = async |key| {
            let found = self.reader.details([key], |found| Some(found.timestamp));
            found.await.map(|mut times| times.remove(0))
        };
        let mut last_loss = None;
        for ledger in ledgers {
            last_loss = last_loss.max(crate::books::last_loss(&self.reader, ledger).await?);
        }
        let Some(last_loss) = last_loss else {
            return Ok(false);
        };
        let began = time_of(DetailKey::new(
            Subject::Note,
            derived(REQUEST_NOTE, id, 0),
            0,
        ))
        .await?;
        Ok(began.is_none_or(|began| began <= last_loss + CLOCK_SKEW_NS))
    }

    /// Returns the readable booked legs of a transaction that the client may read only in part, or `None` if there are
    /// none.
    ///
    /// Reading the transaction's note requires the right to read the first leg's ledger, so the API reads the note with
    /// its own rights. It uses the note only to derive the ids of the legs, and reads the legs with the client's
    /// rights.
    async fn readable_part(&self, id: u128) -> Result<Option<Value>, Problem> {
        if !self.handler.clients.is_of_node {
            return Ok(None);
        }
        let own = self.reader.clone().acting_for(Caller::new("auditor/api"));
        let Some(RequestNote { ledgers, .. }) = request_note(&own, id).await? else {
            return Ok(None);
        };
        let note = RequestNote {
            ledgers,
            ..RequestNote::default()
        };
        let legs = self.legs(id, &note).await?;
        Ok((!legs.is_empty()).then(|| {
            let mut shown = to_value(id, &note, None, legs);
            shown["partial"] = true.into();
            shown
        }))
    }

    /// Returns a transaction that lacks some of its legs.
    async fn unbooked(&self, id: u128, note: &RequestNote) -> Result<Value, Problem> {
        let key = DetailKey::new(Subject::Transfer, id, note.ledgers[0]);
        let is_taken = |attachment: &[u8]| {
            Attachment::decode(attachment).transaction_id != Some(id.to_string())
        };
        let same_id = self.reader.details([key], Some).await?.remove(0);
        // If a plain transfer already had this id, the request has left a note, but there is no transaction.
        if same_id.is_some_and(|stored| is_taken(&stored.attachment)) {
            return Err(self.unknown("transaction"));
        }
        Ok(match self.refusal(id).await? {
            None if self.may_have_lost_legs(id, note).await? => return Err(lost()),
            refusal @ Some(_) if self.is_refusal_certain(id, note).await? => {
                self.shown(id, note, refusal, self.kept_legs(id, note).await?)
            }
            _ => json!({ "id": id.to_string(), "status": "unfinished", "legs": [] }),
        })
    }

    pub(crate) async fn transaction(&self, id: u128) -> Result<Value, Problem> {
        let Some(note) = request_note(&self.reader, id).await? else {
            let part = self.readable_part(id).await?;
            return part.ok_or_else(|| self.unknown("transaction"));
        };
        // The legs in other regions come from the note. To read the note, the client needs the right to read the first
        // leg's ledger.
        let keys = note
            .local_ledgers()
            .into_iter()
            .map(|ledger| DetailKey::new(Subject::Readable, 0, ledger));
        let readable = self.reader.details(keys, Some).await?;
        if readable.contains(&None) {
            let cause = "this needs the right to read the ledgers of all legs in this region, or that of a booked leg";
            let part = self.readable_part(id).await?;
            return part.ok_or_else(|| FORBIDDEN.because(cause));
        }
        let legs = self.legs(id, &note).await?;
        // Groups store the legs one after the other, so a transaction counts as booked only when all are there.
        if !note.is_complete(&legs) {
            return self.unbooked(id, &note).await;
        }
        let original = Original::new(id, note, legs.iter().map(|(leg, _)| *leg).collect());
        if original.legs.is_empty() {
            return Err(self.unknown("transaction"));
        }
        let mut shown = self.shown(id, &original.note, None, legs);
        self.add_reversals(&original, &mut shown).await?;
        Ok(shown)
    }
}
