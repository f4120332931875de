//! A lane is the set of timestamps that one group may assign: every n-th nanosecond.
//!
//! - Lanes keep timestamps unique across the groups of a cluster. A client that pages with
//!   `timestamp + 1` would otherwise skip one of two changes with equal timestamps.
//! - With more than [`LANES_MAX`] lanes, a busy group can use up its timestamps faster than the clock
//!   advances. Its writes then wait for the clock.

use crate::records::directory::family::Member;
use crate::records::limits::{EVENTS_MAX, LANES_MAX};
use crate::records::mutants::{Mutant, is_planted};

/// An upper bound on the full batches that a leader proposes with the same wall-clock time.
const BURST: u64 = 64;

/// The nanoseconds by which a group with few timestamps may run ahead of the clock before its writes wait.
///
/// It exceeds the usual skew between the nodes' clocks, because requests carry timestamps from one group to another.
const OVERDRAFT_NS: u64 = 250_000_000;

/// The set of timestamps that leave `remainder` when divided by `step`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lane {
    remainder: u64,
    step: u64,
}

/// An ascending sequence of the timestamps that one group may assign.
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

    #[cfg(test)]
    pub(crate) fn of(group: u64, groups: u64) -> Self {
        Self::exclusive(Member::founder(group, groups), 0)
    }

    /// Returns a group's lane from format level 7 on, which is a subset of [`Self::shared`]. `halvings` says how often
    /// the lane has been halved.
    ///
    /// That includes halvings for new groups that this group's directory does not list yet.
    pub(crate) fn exclusive(member: Member, halvings: u8) -> Self {
        if is_planted(Mutant::LanesShared) {
            return Self::ALL;
        }
        let step = member.step(halvings.max(member.halvings()));
        let remainder = (member.founder + member.founder_step() * member.rank) % step;
        Self { remainder, step }
    }

    /// Returns a group's lane at the format levels 3 to 6. At those levels, groups share lanes if there are more groups
    /// than lanes.
    pub(crate) fn shared(member: Member) -> Self {
        if is_planted(Mutant::LanesShared) {
            return Self::ALL;
        }
        let (whole, parts) = (member.founding_groups.min(LANES_MAX), member.first_parts());
        Self {
            remainder: member.founder % whole + whole * (member.rank % parts),
            step: whole * parts,
        }
    }

    /// Returns whether a group whose last timestamp is `last` must wait before it writes at `time`.
    #[inline]
    pub(crate) const fn is_used_up(self, last: u64, time: u64) -> bool {
        self.step > LANES_MAX && last.saturating_sub(time) > OVERDRAFT_NS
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
    pub(crate) fn lead(self) -> u64 {
        (self.step.min(LANES_MAX) - 1) * BURST * EVENTS_MAX as u64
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
