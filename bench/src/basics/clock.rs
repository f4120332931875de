//! The clock of the benchmark.
//!
//! - An instant is the number of nanoseconds since the clock was started. Instants never decrease.
//! - A run has one clock and copies it to every thread, so that the instants of all threads are
//!   comparable.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// A monotonic clock with an origin, and the wall time of that origin.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    origin: Instant,
    started: SystemTime,
}

impl Clock {
    /// Starts a clock that reads zero now.
    #[expect(
        clippy::disallowed_methods,
        reason = "the benchmark's one reader of the clock"
    )]
    pub fn start() -> Self {
        Self {
            origin: Instant::now(),
            started: SystemTime::now(),
        }
    }

    /// Returns the nanoseconds since the clock was started.
    #[inline]
    pub fn now(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_nanos()).expect("a run is shorter than 584 years")
    }

    /// Converts an instant to nanoseconds since the Unix epoch, which is the unit of the ledger's timestamps.
    pub(crate) fn unix_ns(&self, instant: u64) -> u64 {
        self.started.duration_since(UNIX_EPOCH).map_or(0, nanos) + instant
    }

    /// Returns the start time in milliseconds since the Unix epoch, or 0 if it lies before the
    /// epoch.
    pub fn started_unix_ms(&self) -> u64 {
        self.started.duration_since(UNIX_EPOCH).map_or(0, |since| {
            u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
        })
    }
}

/// Converts a duration to nanoseconds, saturating at `u64::MAX`.
pub fn nanos(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
