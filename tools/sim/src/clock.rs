//! A node's clocks: a monotonic one with its own speed, and a wall clock that can be set.
//!
//! - The monotonic clock starts anywhere, drifts a little, and never goes back, not even at a
//!   restart.
//! - The wall clock may show anything.

use machine::ids::Time;
use shard::clock::Clock;

/// The wall-clock time at the start of a run, in nanoseconds since the Unix epoch.
pub(crate) const WALL_START_NS: u64 = 1_700_000_000_000_000_000;
const MILLION: u64 = 1_000_000;

/// The monotonic clock and the wall clock of one node.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeClock {
    /// The reading of the monotonic clock at the start of the run.
    pub start_ns: u64,
    /// The drift of the monotonic clock: how much faster than simulated time it runs, in parts per million.
    pub fast_ppm: u64,
    /// The offset of the wall clock from the true time.
    pub wall_ahead_ns: i64,
}

impl NodeClock {
    /// Returns the reading of the monotonic clock at the simulated time `at`.
    #[must_use]
    pub fn local(&self, at: u64) -> u64 {
        let ahead = at / MILLION * self.fast_ppm;
        self.start_ns + at + ahead + at % MILLION * self.fast_ppm / MILLION
    }

    /// Returns the earliest simulated time at which the monotonic clock shows at least `local`.
    #[must_use]
    pub fn world(&self, local: u64) -> u64 {
        let since = local.saturating_sub(self.start_ns);
        if since > u64::MAX / 2 {
            return u64::MAX;
        }
        // The drift is small, so a few steps from a low estimate reach the result.
        let mut at = since - ((since / MILLION + 1) * self.fast_ppm).min(since);
        loop {
            let shown = self.local(at);
            if shown >= local {
                return at;
            }
            let left = local - shown;
            at += (left - left / 100).saturating_sub(1).max(1);
        }
    }

    /// Sets both clocks back as if they had stopped between the simulated times `since` and
    /// `until`.
    pub(crate) fn stood_still(&mut self, since: u64, until: u64) {
        let gone = self.local(until) - self.local(since);
        if gone > self.start_ns {
            // Setting the monotonic clock back this far would make `start_ns` negative, so both clocks
            // continue as if they had not stopped.
            return;
        }
        self.start_ns -= gone;
        self.wall_ahead_ns = self.wall_ahead_ns.saturating_sub_unsigned(until - since);
    }

    /// Returns the clock for a turn of the event loop that begins at the simulated time `at`.
    #[must_use]
    pub(crate) fn at(&self, at: u64) -> Moment {
        let wall = (WALL_START_NS + at).saturating_add_signed(self.wall_ahead_ns);
        Moment {
            now: Time(self.local(at)),
            wall,
        }
    }
}

/// Caches the last conversion of a node's time to simulated time. Consecutive turns of a core usually
/// wait for the same heartbeat, and so convert the same time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lookup {
    start_ns: u64,
    local: u64,
    world: u64,
}

impl Lookup {
    /// Returns the result of [`NodeClock::world`], from the cache if possible.
    pub(crate) fn world(&mut self, clock: &NodeClock, local: u64) -> u64 {
        if (self.start_ns, self.local) != (clock.start_ns, local) {
            *self = Self {
                start_ns: clock.start_ns,
                local,
                world: clock.world(local),
            };
        }
        self.world
    }
}

/// The clock that a core sees during one turn. It does not advance within the turn.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    now: Time,
    wall: u64,
}

impl Clock for Moment {
    fn now(&self) -> Time {
        self.now
    }

    fn wall(&self) -> u64 {
        self.wall
    }
}
