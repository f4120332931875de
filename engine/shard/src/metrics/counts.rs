//! Counters of a core since it started.

/// What happened on this core since it started.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct Counts {
    /// Turns.
    pub turns: u64,
    /// Requests received.
    pub requests: u64,
    /// Requests or messages that could not be read.
    pub malformed: u64,
    /// Requests for a group that this node does not hold.
    pub unknown_group: u64,
    /// Requests for a group of another core.
    pub wrong_core: u64,
    /// Envelopes received.
    pub envelopes_in: u64,
    /// Envelopes sent.
    pub envelopes_out: u64,
    /// Consensus messages received.
    pub messages_in: u64,
    /// Consensus messages sent.
    pub messages_out: u64,
    /// Entries applied.
    pub applied: u64,
    /// Peers' connections closed because the peers did not read.
    pub deaf_peers: u64,
    /// Leaderships offered to the node that the layout prefers, or to another one when this node is full, unwell or stops.
    pub transfers: u64,
}

/// What was written, truncated and relocated since the start.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct MaintenanceCounts {
    /// Snapshots finished, with their manifests.
    #[serde(rename = "images")]
    pub snapshots: u64,
    /// Bytes of them.
    #[serde(rename = "image_bytes")]
    pub snapshot_bytes: u64,
    /// Chapters finished.
    pub chapters: u64,
    /// Bytes of them.
    pub chapter_bytes: u64,
    /// Files that the disk did not take, or a machine did not.
    pub archive_failures: u64,
    /// Entries released from the log.
    pub entries_released: u64,
    /// Entries of groups that finish nothing, written again so that the log's oldest segment could go.
    #[serde(rename = "entries_moved")]
    pub entries_relocated: u64,
    /// Snapshots installed from peers.
    pub installs: u64,
    /// Installations that failed.
    pub installs_failed: u64,
    /// Bytes of files fetched from peers.
    pub fetched_bytes: u64,
    /// Bytes of files that need not be fetched, since they were here.
    pub spared_bytes: u64,
    /// Files from peers whose hash did not match.
    pub corrupt_files: u64,
    /// Bytes of files sent to peers.
    pub served_bytes: u64,
    /// Groups whose corrupt log entries were covered by a snapshot.
    #[serde(rename = "groups_mended")]
    pub groups_covered: u64,
    /// Entries that had been corrupted in the log and were written again where they lie.
    pub entries_repaired: u64,
    /// Entries that peers sent for that.
    pub entries_refetched: u64,
    /// Old entries that peers sent to a node that came back without them.
    #[serde(rename = "entries_recalled")]
    pub entries_backfilled: u64,
    /// Chapters that were read again, whole.
    #[serde(rename = "chapters_reread")]
    pub chapters_scrubbed: u64,
    /// Times that one of them was not what it had been.
    #[serde(rename = "chapters_rotten")]
    pub chapters_corrupt: u64,
    /// Chapters that were fetched from a peer and put in the place of corrupt ones.
    pub chapters_repaired: u64,
}

/// What was read of histories since the start.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct HistoryCounts {
    /// Reads answered.
    pub history_reads: u64,
    /// Reads that were refused: too many at once, damage, or a store that did not answer in time.
    pub history_refused: u64,
    /// Entries given from the log.
    pub history_from_log: u64,
    /// Entries given from sealed segments of this node.
    pub history_from_files: u64,
    /// Entries given from the object store.
    pub history_from_store: u64,
    /// Answers that reported a gap.
    pub history_gaps: u64,
}
