//! Measures how long a link stalls, so that its usual stalls cause no election.
//!
//! - A *stall* is the time between the arrivals of two message batches on one connection. On a calm
//!   link that is at most about one heartbeat interval.
//! - The longest stall of each recent time window is recorded, and the third longest of these
//!   counts as the usual stall. One or two outages therefore delay no later failover.
//! - A peer may stay silent for several times that long, because delays have heavy tails.

use machine::ids::Time;
use raft::liveness::Grace;

/// The number of windows that are kept, and the length of each in election timeouts.
const WINDOWS: usize = 32;
const WINDOW_TIMEOUTS: u64 = 5;
/// The number of outliers to ignore. They are the windows with the longest stalls.
const OUTLIERS: usize = 2;
/// The factor by which a silence must exceed the usual stall to count as a failure.
const MARGIN: u64 = 3;
/// The maximum grace period for a silent follower, as a multiple of the election timeout. The grace period is added to
/// that timeout.
///
/// A silent leader gets a shorter grace period, because waiting delays the failover.
const FOLLOWER_GRACE_TIMEOUTS: u64 = 3;
const LEADER_GRACE_TIMEOUTS: u64 = 1;

/// The recent stalls of the link from one peer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stalls {
    /// The longest stall in each window in nanoseconds, the current one first.
    longest: [u64; WINDOWS],
    window_began: Time,
}

impl Stalls {
    pub(crate) fn record(&mut self, nanos: u64) {
        self.longest[0] = self.longest[0].max(nanos);
    }

    /// Returns the time by which the peer's silence may exceed the election timeout. Call it at every
    /// heartbeat.
    pub(crate) fn grace(&mut self, timeout: u64, now: Time) -> Grace {
        if now.since(self.window_began) >= WINDOW_TIMEOUTS * timeout {
            self.longest.rotate_right(1);
            (self.longest[0], self.window_began) = (0, now);
        }
        let mut longest = self.longest;
        let usual = *longest.select_nth_unstable(WINDOWS - 1 - OUTLIERS).1;
        let wanted = usual.saturating_mul(MARGIN).saturating_sub(timeout);
        let mut grace = Grace::default();
        grace.as_follower = wanted.min(FOLLOWER_GRACE_TIMEOUTS * timeout);
        grace.as_leader = wanted.min(LEADER_GRACE_TIMEOUTS * timeout);
        grace
    }
}

#[test]
fn only_repeated_stalls_give_a_grace_and_it_is_bounded_and_forgotten() {
    let (mut stalls, mut now) = (Stalls::default(), Time(0));
    let mut after_window_with = |stall| {
        stalls.record(stall);
        now = now.plus(WINDOW_TIMEOUTS * 1_000);
        stalls.grace(1_000, now).as_follower
    };
    assert_eq!([200, 9_000, 9_000, 250].map(&mut after_window_with), [0; 4]);
    assert_eq!([500, 9_000].map(&mut after_window_with), [500, 3_000]);
    assert_eq!([200; WINDOWS].map(&mut after_window_with).last(), Some(&0));
}
