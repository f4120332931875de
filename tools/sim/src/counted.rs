//! A sample of a core's counters, from which the simulator detects rare events.

use crate::node::WorldShard;

/// A core's counters that reveal rare events.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counted {
    /// The number of reads from the log.
    pub reads: u64,
    /// The number of corrupt log blocks that were repaired.
    pub repaired: u64,
    /// The number of groups whose corrupt entries were superseded by a snapshot.
    pub covered: u64,
    /// The number of log segments that were started.
    pub segments: u64,
    /// The number of appends that were refused because the log was busy.
    pub log_busy: u64,
    /// The number of appends and writes that were refused because the disk was full.
    pub storage_full: u64,
    /// The number of requests that were answered with "busy".
    pub busy: u64,
    /// The number of peers that were disconnected because they did not read.
    pub deaf: u64,
    /// The number of leadership transfers.
    pub transfers: u64,
    /// The number of sealed segments that were written.
    pub sealed: u64,
    /// The number of sealed segments that replaced earlier sealed segments.
    pub sealed_anew: u64,
    /// The number of applied upload receipts, the log entries that record what the object store has.
    pub receipts: u64,
    /// The number of failed uploads to the object store.
    pub store_failures: u64,
    /// The number of old entries that were served from sealed segments.
    pub from_files: u64,
    /// The number of old entries that were served from the object store.
    pub from_store: u64,
}

impl Counted {
    #[must_use]
    pub(crate) fn of(shard: &WorldShard) -> Self {
        let (log, counts) = (shard.log_stats(), shard.counts());
        let sealed = shard.seal_counts();
        Self {
            reads: log.reads as u64,
            repaired: log.blocks_repaired,
            covered: shard.maintenance_counts().groups_covered,
            segments: log.segments_used as u64 + log.segments_recycled,
            log_busy: log.busy,
            storage_full: log.storage_full + log.refused_writes,
            busy: shard.reply_counts().busy,
            deaf: counts.deaf_peers,
            transfers: counts.transfers,
            sealed: sealed.sealed_files,
            sealed_anew: sealed.sealed_anew,
            receipts: sealed.receipts,
            store_failures: sealed.store_failures,
            from_files: shard.history_counts().history_from_files,
            from_store: shard.history_counts().history_from_store,
        }
    }
}
