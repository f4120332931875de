//! The limits of sealed segments, and the relations between them.

/// The default size of a block in bytes, before compression.
pub(crate) const SEGMENT_BLOCK_BYTES: u32 = 64 << 10;

/// The smallest allowed block size in bytes, before compression.
pub(crate) const SEGMENT_BLOCK_BYTES_LEAST: u32 = 1 << 10;
/// The largest allowed block size in bytes, before compression.
pub(crate) const SEGMENT_BLOCK_BYTES_MOST: u32 = 1 << 20;

/// The maximum number of blocks in a segment.
pub(crate) const SEGMENT_BLOCKS_MAX: u32 = 1 << 20;

/// The maximum size in bytes of an entry's head, the small opaque part that is stored next to its
/// payload.
pub(crate) const ENTRY_HEAD_MAX: usize = 256;

/// The maximum size of an entry's payload in bytes. It equals the limit of the write-ahead log.
pub(crate) const ENTRY_PAYLOAD_MAX: usize = (1 << 20) + (64 << 10);

/// The maximum number of different terms in a segment.
pub(crate) const TERM_RUNS_MAX: usize = 1 << 16;
/// The maximum number of encryption key ids that a segment lists.
pub(crate) const KEY_IDS_MAX: usize = 64;

/// The maximum number of segments in one merge.
pub(crate) const MERGE_SEGMENTS_MAX: usize = 256;

const _: () = assert!(
    SEGMENT_BLOCK_BYTES_LEAST as usize >= 40 + ENTRY_HEAD_MAX + 128,
    "an entry's header, head and first bytes fit the smallest block"
);
