//! Estimates how long a start would replay the log, and when that is worth a snapshot.
//!
//! A replay applies the entries after each group's snapshot again, so the time for which the core
//! has applied them is the estimate. It holds for every machine and every kind of entry, which a number
//! of bytes does not. A start also reads and checks these entries, and writes their chapters, which can take twice as long again.
//!
//! - The groups of a core are replayed one after the other, so their times add up.
//! - A snapshot must save many times what it costs. A group with a very large state therefore
//!   replays for longer, and its load is not slowed.

/// The replay of all groups of a core from which they take snapshots, in nanoseconds.
pub(crate) const REPLAY_NS_MAX: u64 = 2_500_000_000;
/// A snapshot must save a replay that is this many times as long as the core works on the snapshot.
const SAVING_FACTOR: u64 = 16;
/// The cost of a snapshot beside its content, which is mostly that of creating its files, in nanoseconds.
const FILES_NS: u64 = 1_000_000;
/// The time that counts for each byte which the last start has replayed, because a start has no clock.
const REPLAYED_BYTE_NS: u64 = 8;

/// The times from which one replica's replay is estimated, in nanoseconds.
#[derive(Debug, Default)]
pub(crate) struct ReplayTime {
    /// The time for the entries that the last start has replayed, until a snapshot covers them.
    replayed_ns: u64,
    /// The replica's total time of applying when its latest snapshot was begun.
    apply_ns_at_snapshot: u64,
    /// The time for which the core has worked on the latest snapshot.
    pub(crate) snapshot_ns: u64,
}

impl ReplayTime {
    /// Returns the times of a replica whose start has replayed this many bytes of entries.
    pub(crate) fn after_replay(bytes: u64) -> Self {
        Self {
            replayed_ns: bytes * REPLAYED_BYTE_NS,
            ..Self::default()
        }
    }

    /// Returns the times after a snapshot was begun or installed. `apply_ns` is the replica's total
    /// time of applying, here and below.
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

    /// Returns the shortest replay that is worth a snapshot.
    pub(crate) const fn worthwhile_ns(&self) -> u64 {
        SAVING_FACTOR * (FILES_NS + self.snapshot_ns)
    }
}
