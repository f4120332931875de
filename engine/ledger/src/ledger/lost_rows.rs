//! The operations with which an operator learns of lost rows, and accepts their loss.
//!
//! - Only rows that the leader has looked for everywhere and has not found can be accepted.
//! - An accepted loss changes no balance or timestamp, and deletes no file.

use std::sync::Arc;

use machine::ids::Index;
use machine::state_machine::Refusal;
use zerocopy::IntoBytes;

use crate::ledger::Ledger;
use crate::records::lost_rows::{LOSSES_MAX, LossReport, LostRows};
use crate::volumes::losses::Losses;

impl Ledger {
    /// Returns the state of this replica's search for lost rows, and the rows that it has found.
    fn search_for_losses(&self) -> (LossReport, Losses) {
        let search = self
            .maintenance
            .as_ref()
            .map(|maintenance| maintenance.found_losses());
        search.unwrap_or_default()
    }

    pub(super) fn lost_rows(&self) -> Vec<u8> {
        let accepted = &self.books.transfers.rows().old().losses;
        let (mut report, found) = self.search_for_losses();
        report.chapter_rows = (self.limits.chapter_rows as u64).into();
        report.accepted = (accepted.all().count() as u64).into();
        let records = Vec::from_iter(accepted.all().chain(found.all()).copied());
        [report.as_bytes(), records.as_bytes()].concat()
    }

    /// Admits an `accept_loss` request only if this replica has searched all peers and the store
    /// for the rows in vain. A loss that was accepted before is admitted again, and changes
    /// nothing.
    pub(super) fn admit_loss(&self, records: &[LostRows]) -> Result<(), Refusal> {
        let accepted = &self.books.transfers.rows().old().losses;
        let (report, found) = self.search_for_losses();
        let has_looked = report.absent_peers == 0 && report.lacks_store == 0;
        let is_found = |record| has_looked && found.all().any(|own| own == record);
        let new = records.iter().filter(|record| !accepted.includes(record));
        if accepted.all().count() + new.clone().count() > LOSSES_MAX {
            return Err(Refusal::Full);
        }
        let is_true = new.into_iter().all(is_found);
        is_true.then_some(()).ok_or(Refusal::MalformedBody)
    }

    pub(super) fn accept_loss(&mut self, records: &[LostRows], index: Index) {
        // Request a snapshot, because readers of the backup learn only from a snapshot after this
        // entry that they do not need the lost files.
        self.barriers.snapshot_at.set(index.0);
        let old = self.books.transfers.rows_mut().old_mut();
        let end = old.chapters();
        for record in records.iter().filter(|_| self.books.features.origins) {
            Arc::make_mut(&mut old.losses).add(*record, end);
        }
    }
}
