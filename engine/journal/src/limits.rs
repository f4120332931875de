//! The limits of chapters, which are the immutable files of a history, and of a journal's records.

/// An upper bound on the number of rows in a history, against which stored values are checked.
pub const HISTORY_ROWS_MAX: u64 = 1 << 49;

/// The base-2 logarithm of the fan-out, which is the number of chapters (immutable files of history)
/// that are indexed by one chapter of the next tier.
pub const FANOUT_BITS: u32 = 5;

/// The number of chapter tiers. Tier 0 holds rows, and the two upper tiers hold only indexes.
pub const TIERS: usize = 3;

/// The pseudo-tier of a chapter that is one part of a top-tier index. Each part holds one range of
/// the hashes.
pub const PART: usize = TIERS;

/// The number of parts into which a top-tier index is split.
pub const PARTS: usize = 1 << FANOUT_BITS;

/// The number of tier-0 chapters that are written between two parts of a top-tier index.
pub const PART_EVERY: u64 = 16;

/// The allowed range for the base-2 logarithm of the number of rows in a chapter.
pub const CHAPTER_ROW_BITS: core::ops::RangeInclusive<u32> = 4..=16;

const _: () = assert!(*CHAPTER_ROW_BITS.end() + FANOUT_BITS * (TIERS as u32 - 1) <= 28);

/// The size of the largest record of a journal, together with its keys.
pub const RECORD_BYTES_MAX: usize = 512 << 10;

/// The most keys of one record.
pub const KEYS_MAX: usize = 4_096;

/// The most bytes of records that one query may read. Each record counts 64 bytes more than its size.
pub const READ_BYTES_MAX: usize = 16 << 20;

/// The maximum size of a journal's chapter in bytes. The head file of an index volume holds the page checksums of eight
/// chapters. This limit keeps that file small enough for one read from a peer.
pub(crate) const CHAPTER_BYTES_MAX: usize = 8 << 20;

/// A journal's chapter closes once its keys number this many times its row capacity. That bounds the memory for
/// building an index volume.
pub(crate) const KEYS_PER_ROW: usize = 4;

/// The number of closed chapters in memory at which a journal takes no further commands.
pub(crate) const DRAFTS_MAX: u64 = 16;
