//! The notes (write-once records in the ledger) by which a reconciliation tells a restored region which of its payments
//! other regions have booked.
//!
//! A restored region has forgotten its last payments, and may refuse a retry of such a payment without contacting the
//! payee's region, for example because the restore has also undone the funding. The HTTP API reads these notes before
//! it reports a refusal, because a refusal would invite the client to pay again under a new key.

use ledger::instruction::operation::PUT_ATTACHMENTS;
use ledger::limits::EVENTS_MAX;
use ledger::pieces::{Events, cluster_note_key};
use ledger::status::{CreateResult, PutStatus};
use ledger::transfer::Transfer;
use machine::ids::GroupId;
use net::request::Status;
use transaction::address;
use transaction::reconcile::{Outcome, Report};
use transaction::regions::{Region, Regions};
use zerocopy::FromBytes;

use crate::service::client::{Client, ClientError};

/// Returns the key of the note that marks this transfer as part of a payment that another region has already booked.
#[must_use]
pub fn booked_elsewhere(transfer: u128) -> u128 {
    cluster_note_key("quorate transfer booked elsewhere", transfer)
}

/// Returns the key of the note that marks this restored cluster as reconciled, which means that all its other notes are
/// written.
#[must_use]
pub fn reconciled(cluster: u64) -> u128 {
    cluster_note_key("quorate cluster reconciled", cluster.into())
}

/// Writes the notes of one region.
pub(super) fn write(
    client: &mut Client,
    map: &Regions,
    region: &Region,
    report: &Report,
) -> Result<(), ClientError> {
    let is_own = |cluster| {
        map.answering_for(cluster)
            .is_some_and(|one| one.cluster == region.cluster)
    };
    let partial = (report.cases.iter())
        .filter(|case| case.outcome == Outcome::Partial && is_own(address::owner(case.number)));
    let remote = partial
        .flat_map(|case| &case.legs)
        .filter(|leg| !is_own(address::cluster(leg.group)));
    let keys = Vec::from_iter(remote.map(|leg| booked_elsewhere(leg.transfer.id.get())));
    // Each note takes two events.
    for keys in keys.chunks(EVENTS_MAX / 2) {
        put(client, keys)?;
    }
    if report.is_settled() && !map.recovery(region).succeeds.is_empty() {
        put(client, &[reconciled(region.cluster)])?;
    }
    Ok(())
}

fn put(client: &mut Client, keys: &[u128]) -> Result<(), ClientError> {
    let mut events = Events::default();
    for key in keys {
        events.note(*key, &Transfer::new(*key, 0, 0), b"true");
    }
    let reply = client.request(GroupId(0), PUT_ATTACHMENTS, events.bytes)?;
    let results = <[CreateResult]>::ref_from_bytes(&reply)
        .map_err(|_| ClientError::Refused(Status::Malformed))?;
    results
        .iter()
        .try_for_each(|result| match result.put_status() {
            Some(PutStatus::Created | PutStatus::Exists) => Ok(()),
            Some(PutStatus::Full) => Err(ClientError::Refused(Status::Busy)),
            _ => Err(ClientError::Refused(Status::Malformed)),
        })
}
