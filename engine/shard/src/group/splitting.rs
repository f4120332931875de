//! The state of a replica whose group is being split.
//!
//! After applying a split's log entry, a replica applies nothing more until it has *handed down* its
//! state, by offering a snapshot and its chapter files to the new group. A restart repeats that, unless
//! it loads a later snapshot.
//!
//! If a replica has lost its record of votes, its node may already have voted in the new group. Such a replica
//! therefore hands down nothing, and the new group's replica on that node starts as if its disk had been replaced.

use machine::caller;
use machine::ids::{EntryId, Index, Term};
use machine::ownership::{OPERATIONS_OF_SPLIT, SPLITTING_OPERATION};
use machine::state_machine::StateMachine;
use raft::config::Damage;
use raft::raft::Raft;

use crate::group::entry::Entry;
use crate::group::replica::Replica;

/// The log position of a new group's first snapshot. A cluster that was restored from a backup starts
/// at the same position.
pub(crate) const FIRST_ENTRY: EntryId = EntryId {
    index: Index(1),
    term: Term(1),
};

/// A group that was split off another one. A later split compares as greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Child {
    /// The timestamp of the split's entry in the parent group's log.
    pub(crate) split_at: u64,
    pub(crate) group: u64,
}

/// Returns the group that the entry at `applied` has split off.
#[inline]
pub(crate) fn child_at(machine: &dyn StateMachine, applied: Index) -> Option<u64> {
    machine.hooks().placement.ownership()?.child_at(applied)
}

/// If the replica has lost its votes, keeps the replica marked as damaged until every split among these entries is
/// applied. A damaged replica does not offer its state to the new groups.
#[inline]
pub(crate) fn expect_splits<'a>(raft: &mut Raft, entries: impl IntoIterator<Item = &'a Entry>) {
    for entry in entries {
        if entry.head.operation == SPLITTING_OPERATION {
            raft.delay_repair_until(entry.index.next());
        }
    }
}

impl Replica {
    /// Returns the new group that waits for this replica's state.
    #[inline]
    pub(crate) fn heir(&self) -> Option<u64> {
        child_at(&self.machine, self.applied).filter(|_| self.handed_down_at != self.applied)
    }

    /// Returns this group's parent and the split that created this group, if the replica's state records
    /// one.
    pub(crate) fn origin(&self) -> Option<(u64, Child)> {
        let splits = self
            .machine
            .hooks()
            .placement
            .ownership()
            .filter(|_| !self.is_void)?
            .splits();
        let own = splits.iter().find(|one| one.child == self.group.0)?;
        let (split_at, group) = (own.time, own.child);
        Some((own.parent, Child { split_at, group }))
    }

    /// Returns whether a group that was split off this one is running, although this replica's state lacks that split.
    ///
    /// This happens to a leader after an operator has accepted a loss of data, until the split is repeated.
    #[inline]
    pub(crate) fn lacks_split(&self) -> bool {
        self.newest_child.is_some_and(|child| self.lacks(child))
    }

    /// Returns a child group that has no leader, if an accepted loss has removed the child's split from this replica's
    /// state.
    ///
    /// The replica must then propose nothing, so that its time does not pass the split's timestamp.
    ///
    /// If the replica's time is already later, this group has kept running while no node knew of the child. The child
    /// is then left over from a discarded timeline, and must not stop payments.
    #[inline]
    pub(crate) fn halted_child(&self) -> Option<u64> {
        let Child { split_at, group } = self.held_child?;
        let is_halted = self.newest_child < Some(group);
        (is_halted && self.lacks(group) && self.machine.hooks().schedule.time() < split_at)
            .then_some(group)
    }

    fn lacks(&self, child: u64) -> bool {
        (self.machine.hooks().placement.ownership()).is_none_or(|own| !own.has_split_off(child))
    }

    /// Returns whether a write must wait until a lost split is repeated.
    ///
    /// Otherwise a payment in one of the child group's ledgers would vanish when the split is repeated, and a backup's
    /// restore point would miss the child.
    #[inline]
    pub(crate) fn awaits_split(&self, operation: u8, payload: &[u8]) -> bool {
        let is_step = || OPERATIONS_OF_SPLIT.contains(&caller::split(operation, payload).1);
        self.halted_child().is_some() || self.lacks_split() && !is_step()
    }

    /// Returns whether a write was queued before the replica learned that its state has lost a split.
    #[inline]
    pub(crate) fn has_write_awaiting_split(&self) -> bool {
        let mut waiting = self.waiting.iter();
        (self.lacks_split() || self.halted_child().is_some())
            && waiting.any(|one| self.awaits_split(one.head.operation, &one.payload))
    }

    /// Remembers which splits the replica has dealt with. Call it before a snapshot replaces its state.
    pub(crate) fn note_splits(&mut self) {
        if self.raft.is_unconfirmed() || self.raft.damage() == Damage::Votes {
            self.splits_before = None;
        } else if !self.is_void && self.splits_before.is_none() {
            let known = self
                .machine
                .hooks()
                .placement
                .ownership()
                .map_or(0, |own| own.splits().len());
            self.splits_before = Some(known - usize::from(self.heir().is_some()));
        }
    }

    /// Returns the child groups whose split entries the replica skipped by installing a snapshot. This node has never
    /// voted in those groups.
    pub(crate) fn take_skipped_heirs(&mut self) -> Vec<u64> {
        let before = self.splits_before.take_if(|_| !self.is_void);
        let splits = before
            .zip(self.machine.hooks().placement.ownership())
            .map(|(before, own)| own.splits().into_iter().skip(before));
        splits
            .into_iter()
            .flatten()
            .filter(|one| one.parent == self.group.0)
            .map(|one| one.child)
            .collect()
    }
}
