//! The operations with which an operator learns of lost rows, and accepts their loss.
//!
//! - An operator can accept the loss of rows only after the leader has searched everywhere for them without success.
//! - An accepted loss changes no balance or timestamp, and deletes no file.

use journal::lost_rows::LostRows;
use machine::ids::Index;
use machine::state_machine::Refusal;

use crate::ledger::Ledger;

impl Ledger {
    pub(super) fn lost_rows(&self) -> Vec<u8> {
        (self.books.transfers.rows().old()).lost_rows(self.limits.chapter_rows)
    }

    pub(super) fn admit_loss(&self, records: &[LostRows]) -> Result<(), Refusal> {
        self.books.transfers.rows().old().admit_loss(records)
    }

    pub(super) fn accept_loss(&mut self, records: &[LostRows], index: Index) {
        // Request a snapshot. Only a snapshot taken after this entry tells readers of the backup that they do not need
        // the lost files.
        self.barriers.snapshot_at.set(index.0);
        if self.books.features.origins {
            (self.books.transfers.rows_mut().old_mut()).accept_loss(records);
        }
    }
}
