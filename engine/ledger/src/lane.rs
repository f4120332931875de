//! The timestamps that a group may assign: every n-th nanosecond, so that no two groups of a cluster assign the same.
//!
//! - A client that pages by `timestamp + 1` could not tell two changes of one timestamp apart.
//! - Beyond [`LANES_MAX`] groups share lanes: a busy group's time would otherwise run ahead of the clock.

use crate::limits::{EVENTS_MAX, LANES_MAX};
use crate::mutants::{Mutant, is_planted};

/// More full commands than a leader proposes at one reading of its clock.
const BURST: u64 = 64;

/// The timestamps with this remainder.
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
    /// Every nanosecond.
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

    /// Its timestamps from this moment on.
    pub(crate) const fn starting(self, earliest: u64) -> Timestamps {
        let Self { remainder, step } = self;
        let first = earliest + (remainder + step - earliest % step) % step;
        Timestamps { first, step }
    }

    /// How far skipped nanoseconds take a burst of commands ahead. A leader that took that for the group's time would add
    /// it again with every burst.
    pub(crate) const fn lead(self) -> u64 {
        (self.step - 1) * BURST * EVENTS_MAX as u64
    }
}

impl Timestamps {
    #[inline]
    pub(crate) const fn at(self, place: usize) -> u64 {
        self.first + place as u64 * self.step
    }

    /// Those that follow the first `count`.
    pub(crate) const fn after(self, count: usize) -> Self {
        let first = self.at(count);
        Self { first, ..self }
    }
}
