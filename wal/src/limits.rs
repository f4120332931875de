//! The limits and options of the log, and the relations between them.

use crate::block::BLOCK_HEADER_BYTES;
use crate::cipher::log::OVERHEAD_BYTES;
use crate::device::ALIGNMENT;
use crate::identity::Identity;
use crate::record::RECORD_HEADER_BYTES;
use crate::segment::SEGMENT_HEADER_BYTES;

/// The largest payload of one record in bytes: a batch of 1 MiB plus space for its framing.
pub const RECORD_PAYLOAD_MAX: usize = (1 << 20) + (64 << 10);

/// The largest size in bytes of a record's head, the small opaque part that is stored next to its
/// payload.
pub const HEAD_BYTES_MAX: usize = 256;

/// Largest payload of a [`crate::Kind::Meta`] record in bytes. Each group's newest metadata record is kept in memory,
/// so that the log can rewrite that record to free an old segment.
pub const META_BYTES_MAX: usize = 4096;

/// The default size of a block's buffer in bytes. It holds the largest record with all headers.
pub const BLOCK_BYTES_MAX: usize = (1 << 20) + (128 << 10);

/// The size in bytes at which a block is closed.
///
/// A single large record, or entries that are relocated from an old segment, may form a larger block. The size is
/// moderate because a disk completes several concurrent writes of this size faster than half as many writes of twice
/// the size. Later writes also wait less.
pub(crate) const BLOCK_FILL_BYTES: usize = 512 << 10;

/// The minimum number of segments: one that is being filled, one that is preallocated to follow it, and
/// two in reserve, so that a full log can still free space and be opened.
pub const SEGMENTS_MIN: u32 = 4;

/// Default size of a segment file in bytes.
pub const SEGMENT_BYTES: u64 = 64 << 20;

/// The largest segment size in bytes. Offsets within a segment must fit into 32 bits.
pub const SEGMENT_BYTES_MAX: u64 = 1 << 31;

/// The maximum size in bytes of a manifest, which lists a group's files. The manifest of a group with the maximum
/// number of chapter files needs less than half of this size.
pub const MANIFEST_BYTES_MAX: u64 = 1 << 30;

/// The number of write latencies that are kept between two calls of [`crate::Wal::take_write_latencies`]. Further
/// latencies are dropped, and the drops are counted.
pub(crate) const LATENCY_SAMPLES_MAX: usize = 4096;

/// The maximum number of metadata records that one [`crate::Wal::submit`] moves out of the oldest
/// segment.
pub(crate) const RELOCATIONS_PER_SUBMIT_MAX: usize = 64;

/// Pause before a write refused by a full disk is tried again, in nanoseconds.
pub(crate) const FULL_WRITE_RETRY_NS: u64 = 10_000_000;

/// The delay in nanoseconds before a failed creation of a segment file is tried again.
pub(crate) const FULL_CREATE_RETRY_NS: u64 = 100_000_000;

/// The longest run of lost entries that the index tracks one by one. A longer gap is reported, and the
/// index keeps only the group's entries after it.
pub(crate) const GAP_ENTRIES_MAX: u64 = 1 << 24;

const _: () = assert!(
    BLOCK_BYTES_MAX
        >= record_block_bytes(HEAD_BYTES_MAX, RECORD_PAYLOAD_MAX + OVERHEAD_BYTES)
            + SEGMENT_HEADER_BYTES,
    "a largest record fits the first block of a segment"
);
const _: () = assert!(
    BLOCK_BYTES_MAX.is_multiple_of(ALIGNMENT),
    "blocks are aligned"
);
const _: () = assert!(SEGMENT_BYTES <= SEGMENT_BYTES_MAX, "offsets fit 32 bits");
const _: () = assert!(META_BYTES_MAX <= RECORD_PAYLOAD_MAX, "metadata is a record");

/// Returns the size in bytes of a block that holds only one record of this size, padding included.
pub(crate) const fn record_block_bytes(head: usize, payload: usize) -> usize {
    let record = RECORD_HEADER_BYTES + head.next_multiple_of(8) + payload.next_multiple_of(8);
    (BLOCK_HEADER_BYTES + record).next_multiple_of(ALIGNMENT)
}

/// The options with which a log is opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// The identity of the log. Opening fails if the stored identity differs.
    pub identity: Identity,
    /// The size of a block's buffer in bytes. It must be a multiple of 4,096, and it limits the
    /// size of a record.
    pub block_bytes_max: usize,
    /// The number of block buffers, for blocks that are being filled, are queued or are in flight.
    pub blocks: usize,
    /// The maximum number of durable writes in flight. Blocks close at 512 KiB, so several writes
    /// are needed to keep a few mebibytes in flight.
    pub writes_in_flight_max: usize,
    /// The maximum number of reads in flight on the device.
    pub reads_in_flight_max: usize,
    /// The maximum number of read requests whose results have not been collected. Further requests
    /// are refused as busy.
    pub reads_queued_max: usize,
    /// The number of segment files that are preallocated and filled with zeros when the log is opened.
    pub preallocate_segments: u32,
    /// The maximum number of segments. When all are in use, appends fail with `StorageFull`.
    pub segments_max: u32,
    /// Bytes read per second by the scrubber; 0 turns it off.
    pub scrub_bytes_per_second: u64,
}

impl Options {
    /// Returns the production options for the log with this identity.
    #[must_use]
    pub const fn new(identity: Identity) -> Self {
        Self {
            identity,
            block_bytes_max: BLOCK_BYTES_MAX,
            blocks: 10,
            writes_in_flight_max: 8,
            reads_in_flight_max: 2,
            reads_queued_max: 64,
            preallocate_segments: SEGMENTS_MIN,
            segments_max: 64,
            scrub_bytes_per_second: 0,
        }
    }

    /// Returns options with small blocks, for tests and the simulator. A record may hold
    /// `record_bytes` of payload.
    #[must_use]
    pub const fn small(identity: Identity, record_bytes: usize) -> Self {
        let mut options = Self::new(identity);
        options.block_bytes_max =
            record_block_bytes(HEAD_BYTES_MAX, record_bytes) + SEGMENT_HEADER_BYTES;
        options.segments_max = 16;
        // Crash tests try every combination of surviving writes, so few writes may be in flight.
        options.blocks = 6;
        options.writes_in_flight_max = 4;
        options
    }

    /// Returns the smallest segment size in bytes for these options: the header, the largest block
    /// and one reserved empty block.
    #[must_use]
    pub(crate) const fn segment_bytes_min(&self) -> u64 {
        (self.block_bytes_max + ALIGNMENT) as u64
    }

    /// Returns the largest payload in bytes that an entry with the largest head can have under
    /// these options.
    #[must_use]
    pub fn payload_bytes_max(&self) -> usize {
        let around =
            SEGMENT_HEADER_BYTES + BLOCK_HEADER_BYTES + RECORD_HEADER_BYTES + HEAD_BYTES_MAX;
        (self.block_bytes_max.saturating_sub(around) & !7).min(RECORD_PAYLOAD_MAX)
    }
}
