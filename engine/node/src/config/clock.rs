//! The system clocks.
//!
//! Only this file reads them. All other code receives the time as an argument.
//!
//! - Monotonic instants come from `CLOCK_MONOTONIC`, so that the times of two processes on one host
//!   can be compared.
//! - A reading is one vDSO call (about 25 ns), and needs no system call on hardware with a usable
//!   counter.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub use machine::ids::Time;
use rustix::time::{ClockId, Timespec, clock_gettime};

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// The machine's clocks. Has no state; copy it freely.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemClock;

impl SystemClock {
    /// Returns the time on `CLOCK_MONOTONIC`, in nanoseconds.
    #[must_use]
    pub fn now(self) -> Time {
        Time(nanos(clock_gettime(ClockId::Monotonic)))
    }

    /// Returns the nanoseconds since the Unix epoch. The value may jump when the host's clock is
    /// set.
    #[must_use]
    pub fn wall(self) -> u64 {
        nanos(clock_gettime(ClockId::Realtime))
    }
}

impl shard::clock::Clock for SystemClock {
    fn now(&self) -> Time {
        Self::now(*self)
    }

    fn wall(&self) -> u64 {
        Self::wall(*self)
    }

    fn thread_ns(&self) -> Option<u64> {
        Some(nanos(clock_gettime(ClockId::ThreadCPUTime)))
    }
}

/// The clocks from which a node's ledgers take their time. They are the system's clocks, unless a test
/// has advanced the wall clock.
#[derive(Clone, Debug, Default)]
pub struct NodeClock {
    /// The adjustable clock of a test ledger, if the node belongs to one.
    pub of_test: Option<Arc<TestClock>>,
}

/// The clock that a test ledger shares with its only core.
#[derive(Debug, Default)]
pub struct TestClock {
    /// The nanoseconds by which the wall clock has been advanced.
    pub lead_ns: AtomicU64,
    /// The next time at which a ledger has something to do, such as an expiry.
    pub next_due: AtomicU64,
}

impl NodeClock {
    /// Returns the nanoseconds since the Unix epoch.
    #[must_use]
    pub fn wall(&self) -> u64 {
        let lead = self
            .of_test
            .as_ref()
            .map_or(0, |clock| clock.lead_ns.load(Ordering::Relaxed));
        SystemClock.wall().saturating_add(lead)
    }
}

impl shard::clock::Clock for NodeClock {
    fn now(&self) -> Time {
        SystemClock.now()
    }

    fn wall(&self) -> u64 {
        Self::wall(self)
    }

    fn thread_ns(&self) -> Option<u64> {
        SystemClock.thread_ns()
    }
}

/// Converts a time to nanoseconds. Negative parts count as 0; they occur only if the host's clock
/// is badly wrong.
fn nanos(time: Timespec) -> u64 {
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(time.tv_nsec).unwrap_or(0);
    seconds
        .saturating_mul(NANOS_PER_SECOND)
        .saturating_add(nanos)
}

#[cfg(test)]
mod tests {
    use super::SystemClock;

    #[test]
    fn monotonic_time_never_goes_back() {
        let mut last = SystemClock.now();
        for _ in 0..10_000 {
            let now = SystemClock.now();
            assert!(now >= last);
            last = now;
        }
    }

    #[test]
    fn wall_time_is_after_the_year_2020() {
        assert!(SystemClock.wall() > 1_577_836_800 * super::NANOS_PER_SECOND);
    }
}
