//! Every bound of a shard, with the relations between them.

/// Payloads up to this size are copied out of the receive buffer, so that a small request does not
/// pin a large pooled buffer; larger ones are lent.
pub const PAYLOAD_COPY_MAX: usize = 16 * 1024;

/// Largest payload of one entry: a full client batch (8,190 records of 128 bytes fit).
pub const PAYLOAD_BYTES_MAX: usize = 1024 * 1024;

/// Bytes of client requests that may wait on one core to enter their groups' logs; beyond it the
/// answer is "busy".
pub const WAITING_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Client requests that may wait on one core to enter their groups' logs.
pub const WAITING_REQUESTS_MAX: usize = 64 * 1024;

/// Requests of one client connection that may be unanswered; beyond it the answer is "busy".
pub const CONNECTION_REQUESTS_MAX: u32 = 4096;

/// Bytes of applied and durable entries that one core keeps in memory for followers that lag a little,
/// shared equally by its groups.
pub const WINDOW_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Payload bytes after which a turn applies no more and looks at its I/O interfaces again: one full entry, or thousands of
/// small ones.
pub const APPLY_BYTES_PER_TURN: usize = PAYLOAD_BYTES_MAX / 2;

/// Entries that one turn applies before it looks at its I/O interfaces again.
pub const APPLY_ENTRIES_PER_TURN: usize = 4096;

/// Committed bytes that a follower may have yet to apply when it answers its leader: a tenth of a second of work.
pub(crate) const UNAPPLIED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// Bytes of one peer's envelopes that wait because its connection is full; beyond it the connection
/// is closed and the groups start over with that peer when it is re-made.
pub const OUTBOX_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Entries of one message: their descriptors fit the envelope's head.
pub const APPEND_ENTRIES_MAX: u32 = 1024;

/// Payload bytes in one envelope.
pub const ENVELOPE_BULK_MAX: usize = 4 * 1024 * 1024;

/// Findings of damage in the log that are reported one by one; more are counted.
pub const DAMAGE_TOLD_MAX: usize = 64;

/// Reads of old entries from the log that may be in flight at once for followers that lag far.
pub const CATCH_UP_READS_MAX: usize = 8;

/// Bytes of one such read.
pub const CATCH_UP_BYTES: u64 = 2 * 1024 * 1024;

/// Bytes of a snapshot or a chapter that a state machine writes at once.
pub const SNAPSHOT_PIECE_BYTES: usize = 64 * 1024;

/// Chapters of one core that may wait for the archive's thread, so that a slow disk does not delay the next chapter.
pub const CHAPTERS_HANDED_MAX: usize = 4;

/// Bytes of a chapter that are made at once where no client waits.
pub const CHAPTER_PIECE_BYTES: usize = 256 * 1024;

/// Bytes of snapshots, chapters and restores that one turn handles at most.
pub const MAINTENANCE_BYTES_PER_TURN: usize = 1024 * 1024;

/// Bytes of relocated entries after which a turn leaves the other groups to the next turn.
pub const RELOCATED_BYTES_PER_TURN: u64 = 8 << 20;

/// The newest chapters of a group that may stay in the page cache: twice as many as are indexed together.
pub const CHAPTERS_WARM: u64 = 64;

/// Time that an otherwise idle turn spends on chapters, snapshots and restores, in nanoseconds.
pub const MAINTENANCE_NS_IDLE: u64 = 200_000;

/// The least that a busy turn spends on them when memory or the log is short of space, in nanoseconds.
pub(crate) const MAINTENANCE_NS_URGENT: u64 = 500_000;

/// How long they wait for an idle turn before they take their share of busy ones, in nanoseconds.
pub(crate) const MAINTENANCE_PATIENCE_NS: u64 = 50_000_000;

/// Time that one turn spends on chapters, snapshots and restores at least, in nanoseconds.
pub const MAINTENANCE_NS_MIN: u64 = 20_000;

/// Maintenance may take the time of a turn's other work divided by this.
pub const MAINTENANCE_SHARE: u64 = 4;

/// Pause before something that the disk refused is tried again, in nanoseconds.
pub const MAINTENANCE_RETRY_NS: u64 = 200_000_000;

/// When leftovers of an interrupted installation are removed if none continues, in nanoseconds.
pub const STRAYS_NS: u64 = 60_000_000_000;

/// Largest manifest: more chapters than a ledger can have.
pub const MANIFEST_BYTES_MAX: usize = 1 << 30;

/// Bytes of a file in one request.
pub const FETCH_PIECE_BYTES: usize = 256 * 1024;

/// Pieces of a file on their way at once.
pub const FETCH_WINDOW: usize = 8;

/// Groups whose state is fetched at once; others wait.
pub const FETCHES_MAX: usize = 4;

/// Tries to fetch a state before its offer is refused.
pub const FETCH_TRIES_MAX: u32 = 8;

/// Pieces that peers may be waiting for at once; more are answered "busy".
pub const SERVE_QUEUE_MAX: usize = 128;

/// Corrupt blocks of the log that are repaired at once; the scrubber finds others again.
pub const REPAIRS_MAX: usize = 8;

/// Entries of one block that are requested from peers; a snapshot replaces a block that lost more.
pub const REPAIR_ENTRIES_MAX: usize = 64;

/// Requests to peers for one entry before a snapshot replaces its block.
pub const REPAIR_TRIES_MAX: u32 = 8;

/// Failed reads of a corrupt entry that may still be repaired, after which sealing continues without it: half a minute.
pub const SEAL_TRIES_CORRUPT: u32 = 150;

/// How long a state is kept after the last request of a peer, in nanoseconds.
pub const PIN_NS: u64 = 30_000_000_000;

/// States kept for peers at once; the longest unused makes room.
pub const PINS_MAX: usize = 64;

/// Bytes of entries that are compressed at once: about a tenth of a millisecond.
pub const SEAL_SLICE_BYTES: usize = 64 * 1024;

/// Bytes of a sealed segment that are handed to the archive at once, about.
pub const SEALED_PIECE_BYTES: usize = 256 * 1024;

/// Small sealed segments of one group that are joined, at least.
pub const SEALED_MERGE_MIN: usize = 8;

/// Failed reads of an entry after which it is passed over.
pub const SEAL_TRIES_MAX: u32 = 3;

/// How often a core looks for old entries that are not here, in nanoseconds.
pub const BACKFILL_LOOK_NS: u64 = 2_000_000_000;

/// Bytes of old entries that are requested from a peer at once, roughly; each counts for a piece at least.
pub const BACKFILL_BYTES: usize = 4 << 20;

/// What an old entry counts for, at least.
pub const BACKFILL_LEAST_BYTES: usize = 4096;

/// How long a group seals the entries of its log before a fetched state replaces them.
pub const SEAL_FIRST_NS: u64 = 10_000_000_000;
/// Pause before a busy log is asked again for entries to seal, in nanoseconds.
pub const SEAL_BUSY_NS: u64 = 1_000_000;

/// Files of one core that are on their way to the object store at once.
pub const UPLOADS_MAX: usize = 4;

/// How long work that frees a full log may make no progress before clients are told that the storage is full, in
/// nanoseconds.
pub const ROOM_PATIENCE_NS: u64 = 5_000_000_000;

/// Pause after the object store failed, in nanoseconds.
pub const STORE_RETRY_NS: u64 = 2_000_000_000;

/// Reads of groups' histories on one core at a time; more are answered "busy".
pub const HISTORY_READS_MAX: usize = 8;

/// Bytes of an answer to one of them.
pub const HISTORY_REPLY_BYTES: usize = 768 * 1024;

/// How long one may take, in nanoseconds; then it is answered "unavailable".
pub const HISTORY_WAIT_NS: u64 = 10_000_000_000;

/// Notices that wait to be taken; more are counted.
pub const NOTICES_MAX: usize = 64;

/// A table is called nearly full from this many percent of its rows on.
pub const TABLE_CROWDED_PERCENT: u64 = 90;

/// The same is said of one that will be full within this time if it goes on filling as it did.
pub const TABLE_FULL_WITHIN_NS: u64 = 30 * 24 * 3_600 * 1_000_000_000;

/// For that, it was looked at for so long.
pub const TABLE_WATCHED_NS: u64 = 600_000_000_000;
/// Tables of a state machine that are watched and reported.
pub const TABLES_MAX: usize = 4;

/// For so long after a request found no room its table counts as full; those that wait are repeated more often.
pub const TABLE_REFUSAL_NS: u64 = 2_000_000_000;

/// Things that are wrong and named in one page of a status; more are only counted.
pub const TROUBLES_MAX: usize = 64;

/// After this many nanoseconds without a completed durable write, a disk is reported as stalled.
pub const DISK_STALLS_NS: u64 = 500_000_000;

/// How often the object store is told which groups this core leads, in nanoseconds.
pub const TEND_NS: u64 = 1_000_000_000;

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
/// How long a leader waits for a proposal of its own, such as an expiry, before it proposes it again.
pub const PULSE_AGAIN_NS: u64 = 1_000_000_000;

/// Clients whose last reply one group remembers ([`crate::sessions`]); the longest idle one is removed for a new one.
pub const SESSIONS_MAX: usize = 256;

/// Origins for which a group remembers separately which of their sessions it has forgotten.
pub const SESSION_FLOORS_MAX: usize = 256;

/// Longest reply that a session keeps: the results of a full body of 128-byte events, 16 bytes each, the counts of as
/// many batches as there may be, and a verdict.
pub const SESSION_REPLY_MAX: usize = 256 * 1024;

const _: () = assert!(
    PAYLOAD_BYTES_MAX / 8 + 2 * net::tigerbeetle::batches::BATCHES_MAX + 4 <= SESSION_REPLY_MAX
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
