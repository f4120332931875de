//! The counters that a core keeps from its start on.

/// Counters of a core's event-loop turns, requests and messages since it started.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct Counts {
    /// The number of turns of the event loop.
    pub turns: u64,
    /// The number of client requests that were received.
    pub requests: u64,
    /// The number of requests and messages that could not be parsed.
    pub malformed: u64,
    /// The number of requests and messages for a group that this node does not hold.
    pub unknown_group: u64,
    /// The number of requests for a group that belongs to another core.
    pub wrong_core: u64,
    /// The number of envelopes (batches of messages) that were received from peers.
    pub envelopes_in: u64,
    /// The number of envelopes that were sent to peers.
    pub envelopes_out: u64,
    /// The number of Raft messages that were received.
    pub messages_in: u64,
    /// The number of Raft messages that were sent.
    pub messages_out: u64,
    /// The number of entries that were applied.
    pub applied: u64,
    /// The number of connections to peers that were closed because the peer did not read its
    /// messages.
    pub deaf_peers: u64,
    /// The number of leadership transfers that were begun, either to the preferred node or because
    /// this node is full, unhealthy or stopping.
    pub transfers: u64,
}

/// Counters of a core's snapshots, chapters, truncations and repairs since it started.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct MaintenanceCounts {
    /// The number of snapshots that were written, each with its manifest.
    #[serde(rename = "images")]
    pub snapshots: u64,
    /// The total bytes of the snapshots that were written.
    #[serde(rename = "image_bytes")]
    pub snapshot_bytes: u64,
    /// The number of chapters (immutable files with finished parts of a state) that were written.
    pub chapters: u64,
    /// The total bytes of the chapters that were written.
    pub chapter_bytes: u64,
    /// The number of files that could not be written or deleted, or that the state machine
    /// rejected.
    pub archive_failures: u64,
    /// The number of entries that were truncated from the log.
    pub entries_released: u64,
    /// The number of uncommitted entries that were rewritten at the end of the log, so that its
    /// oldest segment could be recycled.
    #[serde(rename = "entries_moved")]
    pub entries_relocated: u64,
    /// The number of snapshots that were installed from peers.
    pub installs: u64,
    /// The number of snapshot installations that failed.
    pub installs_failed: u64,
    /// The bytes of files that were fetched from peers.
    pub fetched_bytes: u64,
    /// The bytes of files that an installation did not have to fetch, because this node already had
    /// them.
    pub spared_bytes: u64,
    /// The number of files from peers that failed verification.
    pub corrupt_files: u64,
    /// The bytes of files and entries that were sent to peers on request.
    pub served_bytes: u64,
    /// The number of times that a snapshot covered a group's corrupt log entries.
    #[serde(rename = "groups_mended")]
    pub groups_covered: u64,
    /// The number of corrupt log entries that were rewritten in place.
    pub entries_repaired: u64,
    /// The number of entries that were fetched from peers to repair the log.
    pub entries_refetched: u64,
    /// The number of old entries that were fetched from peers to fill gaps in this node's archived
    /// log.
    #[serde(rename = "entries_recalled")]
    pub entries_backfilled: u64,
    /// The number of chapters that the scrub has read and checked.
    #[serde(rename = "chapters_reread")]
    pub chapters_scrubbed: u64,
    /// The number of times that the scrub found a chapter corrupt.
    #[serde(rename = "chapters_rotten")]
    pub chapters_corrupt: u64,
    /// The number of corrupt chapters that were replaced by a copy from a peer.
    pub chapters_repaired: u64,
}

/// Counters of a core's reads of the archived log since it started.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct HistoryCounts {
    /// The number of reads of the archived log that were answered.
    pub history_reads: u64,
    /// The number of reads of the archived log that were refused, for example because of overload,
    /// damage, or an object store that did not answer in time.
    pub history_refused: u64,
    /// The number of entries that were served from the log.
    pub history_from_log: u64,
    /// The number of entries that were served from this node's sealed segments.
    pub history_from_files: u64,
    /// The number of entries that were served from the object store.
    pub history_from_store: u64,
    /// The number of replies that reported a gap in the archived log.
    pub history_gaps: u64,
}
