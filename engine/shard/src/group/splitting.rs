//! The state of a replica whose group is being split.
//!
//! After the entry of a split, a replica applies nothing until it has *handed down* its state, by offering
//! a snapshot and its chapters to the new group. A restart repeats that, unless it loads a later snapshot.
//!
//! A replica that has lost its votes may have voted in the new group before. It hands down nothing, and the new
//! group's replica on that node begins as one on a new disk.

use raft::ids::{EntryId, Index, Term};
use raft::ownership::SPLITTING_OPERATION;
use raft::raft::Raft;
use raft::state_machine::StateMachine;

use crate::group::entry::Entry;
use crate::group::replica::Replica;

/// The entry that the first snapshot of a new group replaces, as in a cluster that was restored.
pub(crate) const FIRST_ENTRY: EntryId = EntryId {
    index: Index(1),
    term: Term(1),
};

/// Returns the group that the entry at `applied` has split off.
#[inline]
pub(crate) fn child_at(machine: &impl StateMachine, applied: Index) -> Option<u64> {
    machine.ownership()?.child_at(applied)
}

/// Makes sure that a loss of votes is still known when a split among these entries is applied.
#[inline]
pub(crate) fn expect_splits<'a>(raft: &mut Raft, entries: impl IntoIterator<Item = &'a Entry>) {
    for entry in entries {
        if entry.head.operation == SPLITTING_OPERATION {
            raft.delay_repair_until(entry.index.next());
        }
    }
}

impl<M: StateMachine> Replica<M> {
    /// Returns the new group that waits for this replica's state.
    #[inline]
    pub(crate) fn heir(&self) -> Option<u64> {
        child_at(&self.machine, self.applied).filter(|_| self.handed_down_at != self.applied)
    }

    /// Returns the time of the split that has made this group, if its newest snapshot is still its parent's.
    pub(crate) fn inherited_at(&self) -> Option<u64> {
        let born_at = self.machine.ownership()?.born_at();
        born_at.filter(|_| self.files.snapshot_index() == FIRST_ENTRY.index)
    }
}
