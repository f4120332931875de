//! Scans the source's history to find the pending transfers with a timeout that are still open.
//!
//! - An imported transfer cannot have a timeout, which is TigerBeetle's own rule. Such a pending
//!   transfer can therefore be copied with its timestamp only after it was posted, voided or has
//!   expired.
//! - Each scan continues where the last one stopped, so the import can catch up with a source that
//!   is in use.

use std::collections::BTreeMap;

use ledger::change::{ChangeEvent, ChangeEventsFilter, ChangeKind};
use ledger::transfer::{NANOS_PER_SECOND, TransferFlags};
use net::tigerbeetle::client::{Client, ClientError};
use net::tigerbeetle::operation::GET_CHANGE_EVENTS;
use zerocopy::FromZeros;

/// Reads one page of the source's changes from the timestamp `from` on, oldest first. The page is
/// empty at the end.
pub(super) fn page(source: &mut Client, from: u64) -> Result<Vec<ChangeEvent>, ClientError> {
    let filter = ChangeEventsFilter {
        timestamp_min: from.into(),
        limit: (source.results_max(GET_CHANGE_EVENTS) as u32).into(),
        ..ChangeEventsFilter::new_zeroed()
    };
    source.request(GET_CHANGE_EVENTS, &[filter])
}

/// A summary of the source's history, as far as it has been read.
#[derive(Default)]
pub(super) struct History {
    pub(super) transfers: u64,
    /// The number of pending transfers that expired.
    pub(super) expired: u64,
    /// The number of pending transfers with a timeout that were posted or voided before they
    /// expired.
    pub(super) in_time: u64,
    /// The pending transfers with a timeout that are still open, by timestamp.
    pub(super) open: BTreeMap<u64, ChangeEvent>,
    /// The timestamp of each transfer in `open`, by its id.
    open_ids: BTreeMap<u128, u64>,
    /// The first timestamp that has not been read yet.
    pub(super) next: u64,
}

impl History {
    /// Reads to the end of the history, and returns the number of new transfers. It calls `on_page` with each page and
    /// the running total of transfers.
    pub(super) fn read(
        &mut self,
        source: &mut Client,
        mut on_page: impl FnMut(&[ChangeEvent], u64),
    ) -> Result<u64, ClientError> {
        let before = self.transfers;
        loop {
            let changes = page(source, self.next)?;
            let Some(last) = changes.last() else {
                return Ok(self.transfers - before);
            };
            self.next = last.timestamp.get() + 1;
            for change in &changes {
                self.note(change);
            }
            on_page(&changes, self.transfers);
        }
    }

    fn note(&mut self, change: &ChangeEvent) {
        let id = change.transfer_id.get();
        match ChangeKind::from_number(change.kind) {
            Some(ChangeKind::Expired) => {
                self.expired += 1;
                self.decided(id);
                return;
            }
            Some(ChangeKind::Pending) if change.transfer_timeout.get() > 0 => {
                let at = change.transfer_timestamp.get();
                self.open.insert(at, *change);
                self.open_ids.insert(id, at);
            }
            Some(ChangeKind::Posted | ChangeKind::Voided) => {
                let was_open = self.decided(change.transfer_pending_id.get());
                self.in_time += u64::from(was_open);
            }
            _ => {}
        }
        self.transfers += 1;
    }

    fn decided(&mut self, pending: u128) -> bool {
        let at = self.open_ids.remove(&pending);
        at.is_some_and(|at| self.open.remove(&at).is_some())
    }

    /// Returns the timestamp before which no pending transfer with a timeout is still open.
    pub(super) fn horizon(&self) -> u64 {
        self.open.keys().next().copied().unwrap_or(self.next)
    }
}

/// Returns the time at which a pending transfer with a timeout expires.
pub(super) fn expires_at(change: &ChangeEvent) -> u64 {
    let timeout = u64::from(change.transfer_timeout.get()) * NANOS_PER_SECOND;
    change.transfer_timestamp.get() + timeout
}

/// Returns whether a pending transfer closes its debit account, and whether it closes its credit
/// account.
pub(super) fn closes(change: &ChangeEvent) -> [bool; 2] {
    let flags = TransferFlags(change.transfer_flags.get());
    [TransferFlags::CLOSING_DEBIT, TransferFlags::CLOSING_CREDIT].map(|side| flags.has(side))
}
