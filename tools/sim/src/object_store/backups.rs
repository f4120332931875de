//! The facts about a backup that the checkers need, taken from the object store itself and not from the
//! backup's catalog.

use backup::name::{self, StateName};
use cold::offload::Policy;
use shard::clock::Clock;

use super::{SECOND, SimObjectStore};
use crate::clock::{NodeClock, WALL_START_NS};

impl SimObjectStore {
    /// Prepares the store for a backup with this retention. The store's clock then shows the Unix time.
    pub(crate) fn for_backup(self, policy: Policy) -> Self {
        let mut inner = self.0.borrow_mut();
        (inner.policy, inner.epoch) = (policy, WALL_START_NS);
        inner.store.has_locks = matches!(policy, Policy::Lock(_));
        drop(inner);
        self
    }

    pub(crate) fn policy(&self) -> Policy {
        self.0.borrow().policy
    }

    /// Begins a turn of a thread that may apply retention. Returns the thread's monotonic time and Unix time.
    pub(crate) fn begin_turn(&self, clock: &NodeClock, now: u64) -> (u64, u64) {
        self.set_now(now);
        let (clock, mut inner) = (clock.at(now), self.0.borrow_mut());
        inner.wall_max = inner.wall_max.max(clock.wall());
        (clock.now().0, clock.wall())
    }

    /// Returns the oldest time that retention must still keep, according to the fastest clock of any
    /// node that has run retention.
    pub(crate) fn kept_from(&self) -> u64 {
        match self.policy() {
            Policy::Keep => 0,
            Policy::Expire(seconds) | Policy::Lock(seconds) => {
                self.0.borrow().wall_max.saturating_sub(seconds * SECOND)
            }
        }
    }

    fn states(&self, group: u64) -> Vec<StateName> {
        let inner = self.0.borrow();
        let names = inner.store.objects().map(|(name, _)| name);
        Vec::from_iter(names.filter_map(|name| StateName::parse(group, name)))
    }

    /// Records a group's last stored entry as predating the backup. It does so only while the store has
    /// no restore point and no snapshot of the group.
    ///
    /// No backup needs the log up to that entry, so that log may expire by its age alone.
    pub(super) fn note_if_before_backup(&self, group: u64, last: u64) {
        let expires = !matches!(self.policy(), Policy::Keep);
        if expires && self.states(group).is_empty() && self.restore_points().is_empty() {
            let mut inner = self.0.borrow_mut();
            let noted = inner.before_backup.entry(group).or_default();
            *noted = last.max(*noted);
        }
    }

    /// Returns the index up to which a group's log may have expired.
    pub(crate) fn expired_upto(&self, group: u64) -> u64 {
        let (kept_from, states) = (self.kept_from(), self.states(group));
        let bases = states.iter().filter(|state| state.time <= kept_from);
        let before_backup = self.0.borrow().before_backup.get(&group).copied();
        let ends = bases.map(|state| state.index).chain(before_backup);
        ends.max().unwrap_or(0)
    }

    /// Returns the last entry of a group that has been reported as stored.
    pub(crate) fn stored_upto(&self, group: u64) -> u64 {
        let inner = self.0.borrow();
        let last = inner
            .reported
            .get(&group)
            .and_then(|reported| reported.all().last());
        last.map_or(0, |(_, last)| *last)
    }

    /// Returns the times of the restore points that the store has, newest first.
    pub(crate) fn restore_points(&self) -> Vec<u64> {
        let inner = self.0.borrow();
        let names = inner.store.objects().map(|(name, _)| name);
        let names = names.filter(|name| name.starts_with(name::MOMENTS));
        names.filter_map(name::time_of_moment).collect()
    }

    /// Returns whether the store has a file of a group's old history. It looks only for block 0,
    /// because simulated files fit into one block.
    pub(crate) fn has_old_file(&self, group: u64, file: u64) -> bool {
        let inner = self.0.borrow();
        inner.store.has(&name::history_block(group, file, 0, 0))
    }

    /// Returns the number of requests that injected faults have affected.
    pub(crate) fn faults_injected(&self) -> u64 {
        self.0.borrow().store.faults_injected
    }
}
