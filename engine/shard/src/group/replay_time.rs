//! Estimates how long a restart would take to replay the log, and decides when to shorten that time with a snapshot.
//!
//! A replay applies the entries after each group's snapshot again, so the estimate is the time that the core spent on
//! applying them the first time. Unlike a byte count, this estimate is valid for every machine and every kind of entry.
//! A start also reads and checks these entries, and writes their chapters, which can take twice as long again.
//!
//! - The groups of a core are replayed one after the other, so their times add up.
//! - A snapshot must save many times what it costs. A group with a very large state therefore
//!   replays for longer, and its load is not slowed.

/// The estimated replay time of all groups of a core, in nanoseconds, above which the groups take
/// snapshots.
pub(crate) const REPLAY_NS_MAX: u64 = 2_500_000_000;
/// A snapshot is taken only if the replay that it saves would take this many times as long as
/// writing it.
const SAVING_FACTOR: u64 = 16;
/// The fixed cost of a snapshot in nanoseconds, which is mostly the time to create its files.
const FILES_NS: u64 = 1_000_000;
/// The assumed replay time for each byte that was replayed at startup, in nanoseconds. Recovery has no
/// clock with which to measure it.
const REPLAYED_BYTE_NS: u64 = 8;

/// The measurements from which one replica's replay time after a restart is estimated, in
/// nanoseconds.
#[derive(Debug, Default)]
pub(crate) struct ReplayTime {
    /// The estimated replay time of the entries that were replayed at startup. It counts until a snapshot covers them.
    replayed_ns: u64,
    /// The total time that the replica had spent on applying entries when its latest snapshot was
    /// begun.
    apply_ns_at_snapshot: u64,
    /// The time for which the core has worked on the latest snapshot.
    pub(crate) snapshot_ns: u64,
}

impl ReplayTime {
    /// Returns the initial estimate for a replica whose startup has replayed this many bytes of
    /// entries.
    pub(crate) fn after_replay(bytes: u64) -> Self {
        Self {
            replayed_ns: bytes * REPLAYED_BYTE_NS,
            ..Self::default()
        }
    }

    /// Returns the times after a snapshot was begun or installed. In all these methods, `apply_ns`
    /// is the total time that the replica has spent on applying entries.
    pub(crate) fn after_snapshot(apply_ns: u64) -> Self {
        Self {
            apply_ns_at_snapshot: apply_ns,
            ..Self::default()
        }
    }

    /// Returns the estimated time that the entries after the latest snapshot take to replay.
    pub(crate) const fn estimate_ns(&self, apply_ns: u64) -> u64 {
        self.replayed_ns + apply_ns - self.apply_ns_at_snapshot
    }

    /// Returns the minimum replay time that justifies a snapshot.
    pub(crate) const fn worthwhile_ns(&self) -> u64 {
        SAVING_FACTOR * (FILES_NS + self.snapshot_ns)
    }
}
