//! The state of a replica whose group is being split.
//!
//! After the entry of a split, a replica applies nothing until it has *handed down* its state, by offering
//! a snapshot and its chapters to the new group. A restart repeats that, unless it loads a later snapshot.
//!
//! A replica that has lost its votes may have voted in the new group before. It hands down nothing, and the new
//! group's replica on that node begins as one on a new disk.

use raft::config::Damage;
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

    /// Remembers which splits the replica has dealt with. Call it before a snapshot replaces its state.
    pub(crate) fn note_splits(&mut self) {
        if self.raft.is_unconfirmed() || self.raft.damage() == Damage::Votes {
            self.splits_before = None;
        } else if !self.is_void && self.splits_before.is_none() {
            let known = self.machine.ownership().map_or(0, |own| own.splits().len());
            self.splits_before = Some(known - usize::from(self.heir().is_some()));
        }
    }

    /// Returns the groups whose splits an installed snapshot has skipped, and in which this node has never voted.
    pub(crate) fn take_skipped_heirs(&mut self) -> Vec<u64> {
        let before = self.splits_before.take_if(|_| !self.is_void);
        let splits = before
            .zip(self.machine.ownership())
            .map(|(before, own)| own.splits().into_iter().skip(before));
        splits
            .into_iter()
            .flatten()
            .filter(|one| one.parent == self.group.0)
            .map(|one| one.child)
            .collect()
    }
}
