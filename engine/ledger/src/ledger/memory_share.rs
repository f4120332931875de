//! Keeps a group within its share of its node's memory when splits add groups.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::ledger::Ledger;
use crate::persist::gathering::Pool;

impl Ledger {
    /// Makes two limits shrink as `groups` grows beyond the cluster's initial number of groups: the targets of
    /// [`Self::grow_to`], and the number of rows in memory.
    ///
    /// Replicas may see different values of `groups`, because no entry's result depends on these limits.
    pub fn share_memory_among(&mut self, groups: Arc<AtomicU64>) {
        self.node_groups = Some(groups);
    }

    /// Makes a ledger without chapters pad its inherited rows like a ledger with chapters of this size, so that tests
    /// can compare their row numbers.
    #[cfg(feature = "testing")]
    pub const fn pad_as_with_chapters_of(&mut self, rows: usize) {
        self.padded_rows = rows;
    }

    /// Scales a row limit that was chosen for the initial number of groups down to the current number
    /// of groups.
    #[inline]
    pub(super) fn share_of(&self, rows: u64) -> u64 {
        match self
            .node_groups
            .as_ref()
            .map(|groups| groups.load(Ordering::Relaxed))
        {
            Some(groups) if groups > self.founding_groups => rows / groups * self.founding_groups,
            _ => rows,
        }
    }

    /// Frees the memory of a new group's inherited rows, once all of them are in chapters. A group usually keeps such
    /// memory for its next rows, but a new group may stay idle.
    pub(super) fn release_inherited_rows(&mut self) {
        let rows = self.books.transfers.rows_mut();
        if rows.attached() as u64 == self.books.ownership.inherited.rows {
            rows.shrink();
            self.pool = Pool::default();
        }
    }

    pub(super) fn unattached_max(&self) -> u64 {
        self.share_of(self.limits.unshelved_max as u64)
            .max(2 * self.limits.chapter_rows as u64)
    }
}
