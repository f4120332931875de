//! Finds the pending transfer that currently represents a hold.
//!
//! A transfer never changes. So a change or a capture of a hold is a transaction whose first leg voids or posts the
//! pending transfer, and whose second leg, the *successor*, reserves what is to remain.
//!
//! ```text
//! hold --ended_by--> first leg --derived id--> successor --ended_by--> first leg --derived id--> ...
//! ```
//!
//! The ledger lets only one transfer end a pending one, so a hold's successors form a single sequence, even if requests
//! race.

use std::collections::BTreeSet;

use engine::{
    CreateResult, CreateTransferStatus as S, Details, HoldState, LedgerClient, LedgerClientError,
    StoredDetails, Transfer, TransferFlags,
};
use ledger::detail_lookup::DetailKey;
use ledger::pieces::Subject;
use tables::attachment::Attachment;
use tables::events::chains;

use super::leg_id;
use crate::limits::PART_ROWS_MAX;

type Result<T> = std::result::Result<T, LedgerClientError>;

/// The sequence of pending transfers that have represented one hold.
pub(super) struct Lineage {
    ledger: u32,
    /// The id of the last pending transfer in the sequence.
    pub(super) newest: u128,
    /// The state of that transfer, or `None` if the hold was not found.
    pub(super) state: Option<HoldState>,
    /// The ids of the posts and the voids in the sequence, oldest first.
    pub(super) ended_by: Vec<u128>,
}

/// Returns the state of a pending transfer, the id of the transfer that ended it, and whether the pending transfer is
/// itself a successor.
fn link_of(stored: StoredDetails) -> Option<(HoldState, u128, bool)> {
    let is_successor = Attachment::decode(&stored.attachment).hold_id.is_some();
    Some((stored.hold?, stored.ended_by, is_successor))
}

/// Follows each of these pending transfers to its newest successor. It takes one request for each step of the
/// longest sequence.
pub(super) async fn lineages(client: &LedgerClient, holds: &[Transfer]) -> Result<Vec<Lineage>> {
    let mut all = Vec::from_iter(holds.iter().map(|hold| Lineage {
        ledger: hold.ledger.get(),
        newest: hold.id.get(),
        state: None,
        ended_by: Vec::new(),
    }));
    let mut next = Vec::from_iter(all.iter().map(|one| one.newest).enumerate());
    while !next.is_empty() {
        let keys =
            Vec::from_iter(next.iter().map(|(at, id)| {
                DetailKey::new(Subject::Transfer, *id, all[*at].ledger).with_ending()
            }));
        let found = client.details(keys, link_of).await?;
        for ((at, id), link) in std::mem::take(&mut next).into_iter().zip(found) {
            let one = &mut all[at];
            // Any transaction may end a hold and create an unrelated one, so the new pending transfer must be
            // marked as a successor.
            let Some((state, ended_by, _)) = link.filter(|link| link.2 || one.state.is_none())
            else {
                continue;
            };
            (one.newest, one.state) = (id, Some(state));
            if matches!(state, HoldState::Posted | HoldState::Voided) && ended_by != 0 {
                one.ended_by.push(ended_by);
                next.push((at, leg_id(ended_by, one.ledger, 1)));
            }
        }
    }
    Ok(all)
}

/// Returns whether this result of a post or a void may mean that a successor has replaced its pending transfer. Such a
/// result does not use up the transfer's id.
pub(crate) fn may_be_outdated(result: &CreateResult) -> bool {
    matches!(
        result.transfer_status(),
        Some(
            S::PendingTransferAlreadyPosted
                | S::PendingTransferAlreadyVoided
                | S::ExceedsPendingTransferAmount
                | S::PendingTransferHasDifferentAmount
                | S::ExistsWithDifferentPendingId
        )
    )
}

/// Redirects the posts and voids at these positions to the newest successors of their holds. Returns the positions of
/// the transfers that it changed.
///
/// # Errors
/// Fails if a read does.
pub async fn name_successors(
    client: &LedgerClient,
    transfers: &mut [Transfer],
    positions: &[usize],
) -> Result<BTreeSet<usize>> {
    let mut changed = BTreeSet::new();
    for part in positions.chunks(PART_ROWS_MAX) {
        changed.extend(redirect(client, transfers, part).await?);
    }
    Ok(changed)
}

/// Acts as [`name_successors`], for as many positions as one request takes.
async fn redirect(
    client: &LedgerClient,
    transfers: &mut [Transfer],
    positions: &[usize],
) -> Result<Vec<usize>> {
    let ids = Vec::from_iter(positions.iter().map(|at| transfers[*at].pending_id.get()));
    let found = client.lookup_holds(&ids).await?;
    let (positions, holds): (Vec<usize>, Vec<Transfer>) = (positions.iter())
        .filter_map(|at| {
            let event = &transfers[*at];
            let hold = found.iter().find(|one| {
                one.id == event.pending_id
                    && one.flags().has(TransferFlags::PENDING)
                    && (event.ledger == 0 || event.ledger == one.ledger)
            });
            Some((*at, *hold?))
        })
        .unzip();
    let (all, mut changed) = (lineages(client, &holds).await?, Vec::new());
    for (at, lineage) in positions.into_iter().zip(all) {
        if transfers[at].pending_id != lineage.newest {
            transfers[at].pending_id.set(lineage.newest);
            changed.push(at);
        }
    }
    Ok(changed)
}

/// Retries the chains of a write that tried to post or void a pending transfer which a successor has replaced.
///
/// Each such chain is sent again for the successor, and its results are replaced. If there is no such chain, no request
/// is sent.
///
/// `details` may be empty if no transfer has any.
///
/// # Errors
/// Fails if a request does. The outcome of those chains is then unknown.
pub async fn follow_holds(
    reader: &LedgerClient,
    writer: &LedgerClient,
    transfers: &[Transfer],
    details: &[Details],
    results: &mut [CreateResult],
) -> Result<()> {
    let mut transfers = std::borrow::Cow::Borrowed(transfers);
    loop {
        let outdated = Vec::from_iter((0..results.len()).filter(|at| {
            may_be_outdated(&results[*at]) && transfers[*at].flags().has(TransferFlags::RESOLVING)
        }));
        if outdated.is_empty() {
            return Ok(());
        }
        let changed = name_successors(reader, transfers.to_mut(), &outdated).await?;
        if changed.is_empty() {
            return Ok(());
        }
        let again = Vec::from_iter(
            chains(&transfers[..])
                .filter(|chain| changed.range(chain.clone()).next().is_some())
                .flatten(),
        );
        let none = Details::default();
        let sent = writer.create_transfers_with(
            (again.iter()).map(|at| (&transfers[*at], details.get(*at).unwrap_or(&none))),
        )?;
        let answers = sent.await?;
        for (at, result) in again.into_iter().zip(answers) {
            results[at] = result;
        }
    }
}
