//! A lane is the set of timestamps that one group may assign: every n-th nanosecond.
//!
//! - Lanes keep timestamps unique across the groups of a cluster. A client that pages with
//!   `timestamp + 1` would otherwise skip one of two changes with equal timestamps.
//! - If there are more than [`LANES_MAX`] groups, some share a lane. With a larger step, a busy
//!   group's timestamps would run ahead of the clock.

use crate::records::directory::Directory;
use crate::records::limits::{EVENTS_MAX, LANES_MAX};
use crate::records::mutants::{Mutant, is_planted};

/// An upper bound on the full batches that a leader proposes with the same wall-clock time.
const BURST: u64 = 64;

/// The set of timestamps that leave `remainder` when divided by `step`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lane {
    remainder: u64,
    step: u64,
}

/// Successive timestamps of a lane.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timestamps {
    pub(crate) first: u64,
    step: u64,
}

impl Lane {
    /// The lane that contains every timestamp.
    pub(crate) const ALL: Self = Self {
        remainder: 0,
        step: 1,
    };

    pub(crate) fn of(group: u64, groups: u64) -> Self {
        if is_planted(Mutant::LanesShared) {
            return Self::ALL;
        }
        let step = groups.clamp(1, LANES_MAX);
        let remainder = group % step;
        Self { remainder, step }
    }

    /// Returns a group's lane, given the splits in `directory`. When one of the cluster's original
    /// groups first splits, its lane is divided into as many parts as `LANES_MAX` allows. The group and
    /// its descendants take those parts round-robin, so no other group's lane changes.
    pub(crate) fn in_directory(group: u64, directory: &Directory) -> Self {
        let root = directory.ancestor_at(group, 0);
        let whole = Self::of(root, directory.founding_groups());
        let family = (directory.founding_groups()..directory.groups())
            .filter(|one| directory.ancestor_at(*one, 0) == root);
        let family = Vec::from_iter(family);
        let parts = if family.is_empty() {
            1
        } else {
            LANES_MAX / whole.step
        };
        let part = family.partition_point(|one| *one <= group) as u64 % parts;
        Self {
            remainder: whole.remainder + whole.step * part,
            step: whole.step * parts,
        }
    }

    /// Returns the lane's timestamps from `earliest` on.
    pub(crate) const fn starting(self, earliest: u64) -> Timestamps {
        let Self { remainder, step } = self;
        let first = earliest + (remainder + step - earliest % step) % step;
        Timestamps { first, step }
    }

    /// Returns how many nanoseconds a burst of commands can run ahead of the clock because the lane
    /// skips timestamps.
    ///
    /// The ledger subtracts this lead from the time that it reports. Otherwise the leader would
    /// adopt the advanced time, and the lead would grow with every burst.
    pub(crate) const fn lead(self) -> u64 {
        (self.step - 1) * BURST * EVENTS_MAX as u64
    }
}

impl Timestamps {
    #[inline]
    pub(crate) const fn at(self, index: usize) -> u64 {
        self.first + index as u64 * self.step
    }

    /// Returns the timestamps that follow the first `count`.
    pub(crate) const fn after(self, count: usize) -> Self {
        let first = self.at(count);
        Self { first, ..self }
    }
}
