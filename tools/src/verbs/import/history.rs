//! The source cluster's history, as far as the import needs it.
//!
//! - Imported transfers cannot have timeouts (TigerBeetle's own rule). So a pending transfer that has one can be taken over where
//!   it stands only once it is decided: posted, voided or expired.
//! - Reading goes on where it stopped: a cluster in use is caught up with.

use std::collections::BTreeMap;

use ledger::change::{ChangeEvent, ChangeEventsFilter, ChangeKind};
use ledger::transfer::{NANOS_PER_SECOND, TransferFlags};
use net::tigerbeetle::operation::GET_CHANGE_EVENTS;
use zerocopy::FromZeros;

use crate::tigerbeetle::{Source, SourceError};

/// Changes from a moment on, in order of time; none where there are no more.
pub(super) fn page(source: &mut Source, from: u64) -> Result<Vec<ChangeEvent>, SourceError> {
    let filter = ChangeEventsFilter {
        timestamp_min: from.into(),
        limit: (source.rows_max(GET_CHANGE_EVENTS) as u32).into(),
        ..ChangeEventsFilter::new_zeroed()
    };
    source.ask(GET_CHANGE_EVENTS, &[filter])
}

/// What has happened so far.
#[derive(Default)]
pub(super) struct History {
    /// Transfers.
    pub(super) transfers: u64,
    /// Pending transfers that ended because their time was over.
    pub(super) expired: u64,
    /// Pending transfers with a timeout that were posted or voided before.
    pub(super) in_time: u64,
    /// Pending transfers with a timeout that nobody has decided yet, by timestamp.
    pub(super) open: BTreeMap<u64, ChangeEvent>,
    /// The same by id.
    open_ids: BTreeMap<u128, u64>,
    /// The first moment that was not read yet.
    pub(super) next: u64,
}

impl History {
    /// Reads on to the end; how much was written since the last time, expiries aside. `told` hears how far it is.
    pub(super) fn read(
        &mut self,
        source: &mut Source,
        mut told: impl FnMut(u64),
    ) -> Result<u64, SourceError> {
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
            told(self.transfers);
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

    /// The moment before which everything is decided.
    pub(super) fn horizon(&self) -> u64 {
        self.open.keys().next().copied().unwrap_or(self.next)
    }
}

/// When a pending transfer with a timeout expires.
pub(super) fn expires_at(change: &ChangeEvent) -> u64 {
    let timeout = u64::from(change.transfer_timeout.get()) * NANOS_PER_SECOND;
    change.transfer_timestamp.get() + timeout
}

/// The sides that a pending transfer closes: debit and credit.
pub(super) fn closes(change: &ChangeEvent) -> [bool; 2] {
    let flags = TransferFlags(change.transfer_flags.get());
    [TransferFlags::CLOSING_DEBIT, TransferFlags::CLOSING_CREDIT].map(|side| flags.has(side))
}
