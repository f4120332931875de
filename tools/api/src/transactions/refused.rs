//! Stores the legs and the details of a refused transaction, because the ledger itself keeps no record of them.
//!
//! Each leg is stored in a note (a write-once value) of its own, which only readers of the leg's ledger may see. A
//! booked transaction writes none of these notes.

use engine::{CreateResult, Transfer};
use ledger::detail_lookup::DetailKey;
use ledger::instruction::operation::PUT_ATTACHMENTS;
use ledger::pieces::{Events, Subject};
use serde_json::Value;
use tables::attachment::Attachment;
use zerocopy::{FromBytes, IntoBytes};

use super::{Chain, RequestNote, derived};
use crate::details;
use crate::handler::failed_write;
use crate::limits::DETAILED_ROW_BYTES;
use crate::problem::Problem;
use crate::records::TRANSFER;
use crate::resources::Exchange;

/// The kinds of note. A leg's note has the transfer as it was sent, followed by the value date. These texts are
/// part of the stored format.
const LEG_NOTE: &str = "quorate transaction refused leg";
const ATTACHMENT_NOTE: &str = "quorate transaction refused attachment";

/// Returns the legs of a refused transaction, each together with its JSON. The first leg carries the transaction's
/// details.
pub(super) fn described(
    legs: &[Transfer],
    attachment: &[u8],
    value_date: u64,
) -> Vec<(Transfer, Value)> {
    let with_value = |leg: &Transfer| (*leg, details::to_value(&TRANSFER, leg.as_bytes()));
    let mut all = Vec::from_iter(legs.iter().map(with_value));
    if let Some((_, first)) = all.first_mut() {
        let mut attachment = Attachment::decode(attachment);
        attachment.transaction_id = None;
        details::add_attachment(first, &attachment);
        if value_date != 0 {
            first["value_date"] = value_date.to_string().into();
        }
    }
    all
}

impl Exchange {
    /// Stores the legs of a refused transaction. It skips a leg if the client has no right to pay in that leg's ledger.
    pub(super) async fn keep_legs(&self, chain: &Chain) -> Result<(), Problem> {
        let (mut events, first, details) = (Events::default(), &chain.legs[0], &chain.details[0]);
        events.note(
            derived(ATTACHMENT_NOTE, chain.id, 0),
            first,
            &details.attachment,
        );
        for (index, leg) in chain.legs.iter().enumerate() {
            let is_remote = chain.note.remote.iter().any(|remote| remote.0 == index);
            let bytes = [leg.as_bytes(), &details.value_date.to_le_bytes()].concat();
            events.note(
                derived(LEG_NOTE, chain.id, index),
                if is_remote { first } else { leg },
                &bytes,
            );
        }
        let sent = self
            .writer
            .submit_events::<CreateResult>(PUT_ATTACHMENTS, events)?;
        sent.await.map(drop).map_err(failed_write)
    }

    /// Returns the stored legs of a refused transaction.
    pub(super) async fn kept_legs(
        &self,
        id: u128,
        note: &RequestNote,
    ) -> Result<Vec<(Transfer, Value)>, Problem> {
        self.reserve(note.ledgers.len() * DETAILED_ROW_BYTES)?;
        let legs = (0..note.ledgers.len()).map(|index| derived(LEG_NOTE, id, index));
        let keys = legs.chain([derived(ATTACHMENT_NOTE, id, 0)]);
        let keys = Vec::from_iter(keys.map(|key| DetailKey::new(Subject::Note, key, 0)));
        let mut found = self
            .reader
            .details(keys, |found| Some(found.attachment))
            .await?;
        let attachment = found.pop().flatten().unwrap_or_default();
        let parse = |bytes: Vec<u8>| {
            let (leg, date) = Transfer::read_from_prefix(&bytes).ok()?;
            Some((leg, u64::from_le_bytes(date.try_into().ok()?)))
        };
        // The list is cut off at the first missing leg, so that every leg in it keeps its position.
        let (legs, dates): (Vec<_>, Vec<_>) =
            found.into_iter().map_while(|one| parse(one?)).unzip();
        let mut all = described(&legs, &attachment, dates.first().copied().unwrap_or(0));
        if self.admitted.parameters.options.details != 0 {
            let names = details::names_in(&self.reader, &legs).await?;
            for (index, (leg, shown)) in all.iter_mut().enumerate() {
                // An account in another region may have the same id as an unrelated local one, so only local legs
                // get names.
                if note.remote.iter().all(|remote| remote.0 != index) {
                    details::add_names(shown, leg, &names);
                }
            }
        }
        Ok(all)
    }
}
