//! The result of a poll, and the log's counters.

use crate::device::Traits;
use crate::error::Failure;
use crate::wal::Lsn;

/// The state of the log after a poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// The LSN up to which all records are durable.
    pub durable: Lsn,
    /// The reason why the log has failed, if it has. The caller must then acknowledge nothing more.
    pub failed: Option<Failure>,
    /// True if the disk refused a write or a new file. The log keeps retrying.
    pub storage_full: bool,
    /// The number of device operations that completed since the last poll.
    pub completed: usize,
}

/// The log's counters since it was opened, and its current state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Stats {
    /// The number of records appended.
    pub records: u64,
    /// Bytes of records appended, headers included.
    pub record_bytes: u64,
    /// The number of block writes started.
    pub writes: u64,
    /// The number of block writes that became durable.
    pub syncs: u64,
    /// Bytes written, padding included.
    pub written_bytes: u64,
    /// The number of writes in flight.
    pub writes_in_flight: usize,
    /// The number of appends that were refused with `Busy`.
    pub busy: u64,
    /// The number of appends that were refused with `StorageFull`.
    pub storage_full: u64,
    /// The number of writes that were retried after a full disk had refused them.
    pub refused_writes: u64,
    /// The number of metadata records and entries that were appended again, so that an old segment
    /// could be recycled.
    pub relocations: u64,
    /// The number of segments in use.
    pub segments_used: usize,
    /// The number of free files, in which new segments can start at once.
    pub segments_free: usize,
    /// The number of unneeded segments whose files become free once a durable block declares them
    /// unneeded.
    pub segments_retired: usize,
    /// The number of segments that have become unneeded since the log was opened.
    pub segments_recycled: u64,
    /// The number of segment files created since opening.
    pub segments_created: u64,
    /// The number of read requests whose results have not been collected yet.
    pub reads: usize,
    /// Bytes read by the scrubber.
    pub scrubbed_bytes: u64,
    /// The number of passes over the log that the scrubber has completed.
    pub scrub_passes: u64,
    /// The number of the scrubber's damage reports that were dropped because earlier reports had
    /// not been collected.
    pub scrub_dropped: u64,
    /// The number of corrupt blocks that were repaired in place.
    pub blocks_repaired: u64,
    /// The number of write latencies that were dropped because earlier ones had not been collected.
    pub latencies_dropped: u64,
    /// The device's implementation and the kernel features that it uses.
    pub device: Traits,
}
