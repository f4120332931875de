//! The limits of chapters, which are the immutable files of a history.

/// The number of rows that no history reaches.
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
