//! Shrinks a group's share of its node's memory when splits add groups.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::ledger::Ledger;

impl Ledger {
    /// Lets the limits of [`Self::grow_to`] and of the rows in memory, which were chosen for the founding groups, follow this
    /// number of groups. Replicas may differ in it, because no entry's result depends on those limits.
    #[doc(hidden)]
    pub fn share_memory_among(&mut self, groups: Arc<AtomicU64>) {
        self.node_groups = Some(groups);
    }

    /// Returns what is left of a founding group's number of rows.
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

    pub(super) fn unattached_max(&self) -> u64 {
        self.share_of(self.limits.unshelved_max as u64)
            .max(2 * self.limits.chapter_rows as u64)
    }
}
