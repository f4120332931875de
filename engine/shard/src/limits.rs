//! The limits of a shard, with compile-time checks of the relations between them. A *turn* is one pass
//! of the shard's event loop. A *chapter* is an immutable file with a finished part of a group's state.
//! An *envelope* is a batch of messages for one peer.

/// The largest payload, in bytes, that is copied out of its receive buffer. Copying keeps a small
/// request from pinning a large pooled buffer. Larger payloads share the buffer.
pub const PAYLOAD_COPY_MAX: usize = 16 * 1024;

/// The largest payload of one entry, in bytes. A full client batch of 8,190 records of 128 bytes
/// fits.
pub(crate) const PAYLOAD_BYTES_MAX: usize = 1024 * 1024;

/// The maximum bytes of client requests that wait on one core to be proposed. Further requests are
/// answered with "busy".
pub const WAITING_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The maximum number of client requests that wait on one core to be proposed.
pub const WAITING_REQUESTS_MAX: usize = 64 * 1024;

/// The size in bytes from which a snapshot counts as large. After a large snapshot, the next one
/// waits until the log has grown by twice the snapshot's size.
pub(crate) const LARGE_SNAPSHOT_BYTES: u64 = 256 * 1024 * 1024;

/// The maximum number of writes of one group that wait for a read of old history (past transfers that
/// are not kept in memory).
pub(crate) const RECALLS_MAX: usize = 512;

/// The maximum total size of the writes of one group that wait for old history, in bytes.
pub(crate) const RECALL_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The number of a group's refused writes whose progress in searching old history is kept, so that
/// a retry can continue the search.
pub(crate) const DEFERRED_MAX: usize = 32;

/// The nanoseconds for which a refused write's progress in searching old history is kept.
pub(crate) const DEFERRED_NS: u64 = 10_000_000_000;

/// The number of a group's waiting writes whose search of old history continues in one turn.
pub(crate) const RECALL_STEPS_PER_TURN: usize = 2;

/// The maximum number of unanswered requests on one client connection. Further requests are
/// answered with "busy".
pub(crate) const CONNECTION_REQUESTS_MAX: u32 = 4096;

/// The maximum number of requests for reports, such as the status, that wait on one connection.
pub const CONNECTION_REPORTS_MAX: usize = 64;

/// The maximum total bytes of unsent reports (such as the status) and unsent log-entry replies on one core. Beyond this
/// limit, the client with the oldest unsent one is disconnected.
pub const UNSENT_REPORT_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The byte limit of one read queue, which applies separately to its requests and to its replies.
///
/// At the limit, further requests are answered with "busy", and further replies are not begun yet. A connection has
/// six queues: lookups, scans and checks for writes, each with small and with large replies.
pub const READ_QUEUE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The maximum bytes of the requests in all of a core's read queues of one kind. Clients that share a certificate get
/// at most half of this limit together.
///
/// Reads from other nodes, and each connection's first small read, may exceed the limit.
pub(crate) const READ_REQUEST_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The maximum bytes of the replies in all of a core's read queues of one kind. Clients that share a certificate get at
/// most half of this limit together.
///
/// Reads from other nodes, and each connection's first small lookup, may exceed the limit.
pub const READ_REPLY_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The time for which a client may leave its replies unread while other reads wait for that memory, in nanoseconds.
/// After that, the client is disconnected.
pub const READ_DEAF_NS: u64 = 2_000_000_000;

/// The longest time for which a read waits for open transactions.
///
/// The read is then refused as unavailable, and its client retries, because a partitioned replica may never learn how
/// the transactions ended.
pub(crate) const READ_HELD_NS: u64 = 1_000_000_000;

/// The minimum time budget for reads in one turn while the core also handles writes, in nanoseconds. A
/// write needs about three turns on its leader, and reads may delay each of them by this much.
pub(crate) const READ_SLICE_NS: u64 = 50_000;

/// The minimum time budget for reads in one turn while the core handles no writes, in nanoseconds.
pub(crate) const READ_SLICE_NS_IDLE: u64 = 200_000;

/// The reads of a turn may take the duration of the turn's other work divided by this number, or their minimum budget
/// if that is more.
pub(crate) const READ_SHARE: u64 = 3;

/// The minimum time budget in one turn for the reads that are steps of writes, in nanoseconds. In a longer turn, they
/// may take as long as the turn's other work.
pub(crate) const CHECK_SLICE_NS: u64 = 1_000_000;

/// The bytes of applied and durable entries that one core keeps in memory for followers that lag
/// slightly. The core's groups share them equally.
pub(crate) const WINDOW_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The payload bytes after which a turn stops applying entries and polls for I/O again. That is one
/// full batch, or thousands of small entries.
pub const APPLY_BYTES_PER_TURN: usize = PAYLOAD_BYTES_MAX / 2;

/// The maximum number of entries that one turn applies before it polls for I/O again.
pub(crate) const APPLY_ENTRIES_PER_TURN: usize = 4096;

/// The bytes of committed but unapplied entries above which a follower delays its replies to the
/// leader (backpressure). Applying them takes about a tenth of a second.
pub(crate) const UNAPPLIED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The maximum bytes of envelopes that wait for one peer's congested connection. Beyond it, the
/// connection is closed, and replication to that peer restarts on the next connection.
pub(crate) const OUTBOX_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The maximum number of entries in one append message, chosen so that their descriptors fit into
/// the envelope's head.
pub(crate) const APPEND_ENTRIES_MAX: u32 = 1024;

/// The maximum bytes of payloads in one envelope.
pub(crate) const ENVELOPE_BULK_MAX: usize = 4 * 1024 * 1024;

/// The maximum number of damage reports whose details are kept for the status. Further reports are only counted.
pub(crate) const DAMAGE_TOLD_MAX: usize = 64;

/// The maximum number of concurrent log reads for followers that need entries which are no longer
/// in memory.
pub const CATCH_UP_READS_MAX: usize = 8;

/// The maximum bytes that one read of old entries from the log returns.
pub(crate) const CATCH_UP_BYTES: u64 = 2 * 1024 * 1024;

/// The bytes of a snapshot or a chapter that a state machine produces in one step.
pub(crate) const SNAPSHOT_PIECE_BYTES: usize = 64 * 1024;

/// The maximum number of one core's chapters that wait for the thread that writes files. The queue
/// keeps a slow disk from delaying the next chapter.
pub(crate) const CHAPTERS_HANDED_MAX: usize = 4;

/// The bytes of a chapter that are produced in one step on the thread that writes files, where the work
/// delays no client.
pub(crate) const CHAPTER_PIECE_BYTES: usize = 256 * 1024;

/// The maximum bytes of snapshots, chapters and restores that one turn processes.
pub(crate) const MAINTENANCE_BYTES_PER_TURN: usize = 1024 * 1024;

/// The bytes of entries that one turn copies to the end of the log in order to free the log's oldest segment. Groups
/// beyond this budget wait for the next turn.
pub(crate) const RELOCATED_BYTES_PER_TURN: u64 = 8 << 20;

/// The time that an otherwise idle turn spends on chapters, snapshots and restores, in nanoseconds.
pub(crate) const MAINTENANCE_NS_IDLE: u64 = 200_000;

/// The minimum time that a busy turn spends on background work when memory or the log is short of
/// space, in nanoseconds.
pub(crate) const MAINTENANCE_NS_URGENT: u64 = 500_000;

/// The time for which background work waits for an idle turn before it takes a share of busy turns,
/// in nanoseconds.
pub(crate) const MAINTENANCE_DEFERRAL_NS: u64 = 50_000_000;

/// The minimum time that a turn gives to pending chapters, snapshots and restores, in nanoseconds.
pub(crate) const MAINTENANCE_NS_MIN: u64 = 20_000;

/// Under sustained load, background work may take the duration of the turn's other work divided by
/// this number.
pub(crate) const MAINTENANCE_SHARE: u64 = 4;

/// The pause before a file operation that failed is retried, in nanoseconds.
pub(crate) const MAINTENANCE_RETRY_NS: u64 = 200_000_000;

/// The delay after a start, in nanoseconds, before the unused files of an interrupted snapshot installation are
/// deleted. They are kept if an installation is in progress.
pub const STRAYS_NS: u64 = 60_000_000_000;

/// The maximum size of a manifest in bytes, which is enough for more chapters than a ledger can
/// have.
pub(crate) const MANIFEST_BYTES_MAX: usize = 1 << 30;

/// The maximum bytes of a file that one request fetches from a peer.
pub(crate) const FETCH_PIECE_BYTES: usize = 256 * 1024;

/// The maximum number of outstanding requests for pieces of one file.
pub(crate) const FETCH_WINDOW: usize = 8;

/// The maximum number of groups that fetch a snapshot at the same time. Other groups wait.
pub(crate) const FETCHES_MAX: usize = 4;

/// The number of failed attempts to fetch a snapshot after which the failure is reported to Raft.
pub(crate) const FETCH_TRIES_MAX: u32 = 8;

/// The maximum number of fetch requests from peers that wait for a reply. Further requests are
/// answered with "busy".
pub(crate) const SERVE_QUEUE_MAX: usize = 128;

/// The maximum number of corrupt log blocks that are repaired at the same time. The next scrub
/// finds the others again.
pub(crate) const REPAIRS_MAX: usize = 8;

/// The maximum number of entries that are fetched to repair one log block. A block that lost more
/// entries is covered by a snapshot.
pub(crate) const REPAIR_ENTRIES_MAX: usize = 64;

/// The maximum number of requests to peers for one corrupt entry. After that the repair is abandoned, and a snapshot is
/// taken so that the entry's log block is no longer needed.
pub(crate) const REPAIR_TRIES_MAX: u32 = 8;

/// The number of failed reads after which sealing skips a corrupt entry that may still be repaired.
/// The retries take about half a minute.
pub(crate) const SEAL_TRIES_CORRUPT: u32 = 150;

/// The time for which a snapshot is kept after a peer last requested part of it, in nanoseconds.
pub const PIN_NS: u64 = 30_000_000_000;

/// The maximum number of snapshots that are kept because peers are fetching them. The least recently
/// used one is released first.
pub(crate) const PINS_MAX: usize = 64;

/// The bytes of entries that sealing compresses in one step, which takes about a tenth of a
/// millisecond.
pub(crate) const SEAL_SLICE_BYTES: usize = 64 * 1024;

/// The minimum bytes of entries that sealing offers to a background thread. Compressing them takes many
/// times as long as waking that thread.
pub(crate) const SEAL_OFFER_BYTES_MIN: usize = 4 * SEAL_SLICE_BYTES;

/// The time after which the core compresses the offered entries itself if the background thread has not
/// begun, in nanoseconds.
pub(crate) const SEAL_OFFER_NS: u64 = 5_000_000;

/// The approximate size in bytes of the pieces in which a sealed segment is written to the local file
/// archive.
pub(crate) const SEALED_PIECE_BYTES: usize = 256 * 1024;

/// The minimum number of small adjacent sealed segments that are merged into one.
pub(crate) const SEALED_MERGE_MIN: usize = 8;

/// The number of failed reads after which sealing skips an entry, if the cause is not corruption.
pub(crate) const SEAL_TRIES_MAX: u32 = 3;

/// The interval at which a core checks its groups' archived logs for gaps to backfill, in
/// nanoseconds.
pub(crate) const BACKFILL_LOOK_NS: u64 = 2_000_000_000;

/// The approximate bytes of old entries that backfill requests from a peer at once. Each entry
/// counts as at least `FETCH_PIECE_BYTES`.
pub(crate) const BACKFILL_BYTES: usize = 4 << 20;

/// The minimum number of bytes that one backfilled entry counts toward the rate limit.
pub(crate) const BACKFILL_LEAST_BYTES: usize = 4096;

/// The longest time for which a group delays fetching a snapshot in order to seal the log entries
/// that the snapshot will replace, in nanoseconds.
pub(crate) const SEAL_FIRST_NS: u64 = 10_000_000_000;
/// The pause before a read is retried when the log is busy, in nanoseconds.
pub(crate) const SEAL_BUSY_NS: u64 = 1_000_000;

/// The maximum number of concurrent uploads from one core to the object store.
pub(crate) const UPLOADS_MAX: usize = 4;

/// When the log is full, clients get "storage full" once the work that frees log space has made no progress for this
/// many nanoseconds.
pub(crate) const ROOM_PATIENCE_NS: u64 = 5_000_000_000;

/// The bytes of log that are allowed for one upload receipt. The entry, its commit and the truncation before it can each
/// take a page, and so can the end marker after each of them.
pub(crate) const RECEIPT_LOG_BYTES: u64 = 32 << 10;

/// The pause before a failed upload to the object store is retried, in nanoseconds.
pub const STORE_RETRY_NS: u64 = 2_000_000_000;

/// The maximum number of concurrent reads of the archived log on one core. Further reads are
/// answered with "busy".
pub const HISTORY_READS_MAX: usize = 8;

/// The maximum size in bytes of the reply to a read of the archived log.
pub const HISTORY_REPLY_BYTES: usize = 768 * 1024;

/// The time after which a read of the archived log is answered with "unavailable", in nanoseconds.
pub(crate) const HISTORY_WAIT_NS: u64 = 10_000_000_000;

/// The maximum number of notices (events for the operator) that wait for the driver to log them.
/// Further notices are only counted.
pub(crate) const NOTICES_MAX: usize = 64;

/// The percentage of a table's capacity from which the table is reported as nearly full.
pub(crate) const TABLE_CROWDED_PERCENT: u64 = 90;

/// The forecast period in nanoseconds. A table that will be full within this time at its present
/// growth rate is also reported as nearly full.
pub(crate) const TABLE_FULL_WITHIN_NS: u64 = 30 * 24 * 3_600 * 1_000_000_000;

/// The time for which a table's growth must have been measured before it is used for a forecast, in
/// nanoseconds.
pub(crate) const TABLE_WATCHED_NS: u64 = 600_000_000_000;
/// The maximum number of a state machine's tables that are monitored and reported.
pub(crate) const TABLES_MAX: usize = 4;

/// The time for which a table counts as full after it caused a request to be refused, in nanoseconds. Requests that
/// wait for capacity are retried more often than this.
pub(crate) const TABLE_REFUSAL_NS: u64 = 2_000_000_000;

/// The maximum number of troubles (lasting problems) that one page of a status lists. Further troubles
/// are only counted.
pub(crate) const TROUBLES_MAX: usize = 64;

/// The time without a completed write after which a disk with pending writes is reported as
/// stalled, in nanoseconds.
pub(crate) const DISK_STALLS_NS: u64 = 500_000_000;

/// The interval at which the object store's client is informed which groups this core leads, in
/// nanoseconds.
pub(crate) const TEND_NS: u64 = 1_000_000_000;

const _: () = assert!(HISTORY_REPLY_BYTES <= net::limits::CLIENT_BULK_BYTES_MAX);
const _: () = assert!(
    SEALED_PIECE_BYTES + 2 * PAYLOAD_BYTES_MAX / 4 <= wal::archive::PIECE_BYTES_MAX,
    "a piece and what one slice adds to it are within what the archive takes"
);
const _: () = assert!(SNAPSHOT_PIECE_BYTES <= wal::archive::PIECE_BYTES_MAX / 2);
const _: () = assert!(FETCH_PIECE_BYTES <= wal::archive::PIECE_BYTES_MAX);
const _: () = assert!(
    FETCH_PIECE_BYTES <= net::limits::PEER_BULK_BYTES_MAX,
    "a piece fits a frame"
);
const _: () = assert!(
    MAINTENANCE_BYTES_PER_TURN >= SNAPSHOT_PIECE_BYTES,
    "a turn handles a piece"
);
/// The time in nanoseconds after which a leader proposes one of its own entries (such as an expiry) again if the entry
/// has not been applied.
pub(crate) const PULSE_AGAIN_NS: u64 = 1_000_000_000;

// A client session must have room for the reply to a full request: a 16-byte result per 128-byte event, a count per
// batch in the request, and the trailing `Verdict`.
const _: () = assert!(
    PAYLOAD_BYTES_MAX / 8 + 2 * net::tigerbeetle::batches::BATCHES_MAX + 4
        <= machine::sessions::KEPT_BYTES_MAX
);

const _: () = assert!(PAYLOAD_COPY_MAX < PAYLOAD_BYTES_MAX);
const _: () = assert!(
    ENVELOPE_BULK_MAX >= PAYLOAD_BYTES_MAX,
    "one full entry fits an envelope"
);
const _: () = assert!(
    (APPEND_ENTRIES_MAX as usize + 16) * 56 <= net::limits::MESSAGE_BYTES_MAX,
    "a message and its descriptors fit an envelope"
);
const _: () = assert!(ENVELOPE_BULK_MAX <= net::limits::PEER_BULK_BYTES_MAX);
const _: () = assert!(OUTBOX_BYTES_MAX >= 2 * ENVELOPE_BULK_MAX);
const _: () = assert!(
    CATCH_UP_BYTES as usize >= PAYLOAD_BYTES_MAX,
    "a read returns at least one entry"
);
