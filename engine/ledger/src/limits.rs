//! All limits of the crate: sizes of a ledger and of requests.
//!
//! - [`Limits`] are part of a group's configuration and equal on all its replicas, because the status "full" is part of
//!   the replicated state.
//! - Limits bound memory, but allocate none in advance.

use thiserror::Error;

/// Events (128 bytes) or ids (16 bytes) in one request: what fits a body of 1 MiB less a 256-byte header.
pub const EVENTS_MAX: usize = 8_190;

/// Rows in one reply to a query: as many as events in a request.
pub const RESULTS_MAX: usize = EVENTS_MAX;

/// Changes in one reply to `get_change_events`, of 384 bytes each; of `get_changes`, of 400 bytes, fewer fit.
pub const CHANGE_EVENTS_MAX: usize = EVENTS_MAX * 128 / 384;

/// Changes in one reply to `get_changes`.
pub const CHANGES_MAX: usize = EVENTS_MAX * 128 / 400;

const _: () = assert!(CHANGE_EVENTS_MAX * 384 <= 1_048_320 && CHANGES_MAX * 400 <= 1_048_320);

/// Accounts and moments in one request of `get_balances_at`: each is a search.
pub const MOMENTS_MAX: usize = 256;

/// Sets of limits in one request of `raise_limits`.
pub const RAISES_MAX: usize = 1;

/// Rows that one request of `get_account_sums` visits: some milliseconds.
pub const SUMS_VISITS_MAX: usize = 65_536;

/// Changes of an account's credit limit that one request looks through, the newest first.
pub const LIMIT_VISITS_MAX: usize = 65_536;

/// Pending transfers that expire at the start of one command. The rest follow with the next commands,
/// so that a crowd that expires in one second delays nobody for long.
pub const EXPIRIES_MAX: usize = EVENTS_MAX;

/// The last timestamp that exists: 2^63 - 1 nanoseconds, in April 2262.
pub const TIMESTAMP_MAX: u64 = (1 << 63) - 1;

/// The latest time that a command may claim. Later ones are cut to it, so that a wrong clock leaves 2^50 timestamps rather
/// than none: 35 years at a million events a second.
pub const COMMAND_TIME_MAX: u64 = TIMESTAMP_MAX - (1 << 50);

/// The largest limit that a ledger can begin with, and the most accounts or pending transfers that it can hold.
pub const ROWS_MAX: usize = (1 << 31) - 2;

/// The most transfers of a group from [`LONG_BOOKS_LEVEL`] on, some 50 TB of chapters. A limit of [`ROWS_MAX`] means this many
/// from then on.
pub const TRANSFERS_MAX: usize = 1 << 40;

/// The most rows of all kinds: each transfer may expire.
pub(crate) const EVENT_ROWS_MAX: u64 = 2 * TRANSFERS_MAX as u64;

/// `transfers_max` of a cluster that was formatted without a limit. From [`PACKING_LEVEL`] on it means [`ROWS_MAX`],
/// because transfers are on disk by then and not in memory.
pub const TRANSFERS_MAX_UNSAID: usize = 1 << 24;

/// How many chapters of one tier are followed by one of the next, as a power of two.
pub(crate) const FANOUT_BITS: u32 = 5;

/// Tiers of chapters: one of rows, two of indexes only.
pub(crate) const TIERS: usize = 3;

/// In place of a tier: a part of an index of the highest tier, with one share of its hashes.
pub(crate) const PART: usize = TIERS;

/// Parts of one index.
pub(crate) const PARTS: usize = 1 << FANOUT_BITS;

/// Chapters of rows from one part to the next.
pub(crate) const PART_EVERY: u64 = 16;

/// The level from which on chapters are packed (see `StateMachine::raise`).
pub const PACKING_LEVEL: u8 = 1;

/// The level from which on a group takes part in chains over several groups.
pub(crate) const TRANSACTIONS_LEVEL: u8 = 1;

/// The level from which on accounts may have credit limits.
pub(crate) const CREDIT_LIMITS_LEVEL: u8 = 1;

/// The level from which on rows have 64 bits, limits can be raised, and the highest index is written in parts.
pub const LONG_BOOKS_LEVEL: u8 = 2;

/// The level from which on the groups of a cluster assign different timestamps.
pub const LANES_LEVEL: u8 = 3;

/// The level from which on indexes above tier 0 are sparse.
pub const SPARSE_LEVEL: u8 = 4;

/// The level from which on a group follows the rules that make retries and restores safe.
pub const SAFE_RETRIES_LEVEL: u8 = 5;

/// Groups whose timestamps never meet. Each can assign 15 million a second, more than a core applies.
pub const LANES_MAX: u64 = 64;

/// How far the moments that a request about transactions has seen may take a command's time ahead, in nanoseconds.
pub(crate) const AHEAD_MAX: u64 = 1_000_000_000;

/// Rows that a chapter may have, as a power of two.
pub(crate) const CHAPTER_ROW_BITS: core::ops::RangeInclusive<u32> = 4..=16;

const _: () = assert!(*CHAPTER_ROW_BITS.end() + FANOUT_BITS * (TIERS as u32 - 1) <= 28);

/// How much one group's ledger may hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Accounts. 128 bytes each, about 20 more for the index and the list of transfers.
    pub accounts_max: usize,
    /// Transfers, and ids that failed for a passing reason. [`TRANSFERS_MAX_UNSAID`] is no limit once all replicas pack.
    pub transfers_max: usize,
    /// Pending transfers that are neither posted, voided nor expired. 170 to 190 bytes each.
    pub pendings_max: usize,
    /// Transfers, expiries and spent ids in a chapter of history; a power of two from 16 to 65,536, or 0 for a
    /// ledger that never writes chapters and keeps all in memory. Changing it needs a new group.
    pub chapter_rows: usize,
    /// Rows that may wait in memory until they are in a chapter. Beyond it new transfers are "busy" before the log: a node
    /// lets them wait. About 240 bytes each. The only limit that may differ between replicas.
    pub unshelved_max: usize,
}

/// Why a ledger cannot be built with such limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum LimitsError {
    /// A table's rows could not all be numbered.
    #[error("a limit of {asked} rows is above the largest possible, {ROWS_MAX}")]
    TooManyRows {
        /// The requested limit.
        asked: usize,
    },
    /// A chapter's rows are no power of two, or too few or too many.
    #[error("a chapter has a power of two from 16 to 65,536 rows, or 0 for none, not {asked}")]
    ChapterRows {
        /// The requested limit.
        asked: usize,
    },
    /// Fewer rows may wait than a chapter needs to become complete.
    #[error("{asked} rows may wait for their chapter, but the minimum is two chapters")]
    FewUnshelved {
        /// The requested limit.
        asked: usize,
    },
}

impl Limits {
    /// Checks that every row can have a number, and that chapters can be written.
    ///
    /// # Errors
    /// If a limit is above [`ROWS_MAX`], or makes no sense for chapters.
    pub fn check(&self) -> Result<(), LimitsError> {
        for asked in [self.accounts_max, self.transfers_max, self.pendings_max] {
            if asked > ROWS_MAX {
                return Err(LimitsError::TooManyRows { asked });
            }
        }
        if self.chapter_rows == 0 {
            return Ok(());
        }
        let asked = self.chapter_rows;
        if !asked.is_power_of_two() || !CHAPTER_ROW_BITS.contains(&asked.trailing_zeros()) {
            return Err(LimitsError::ChapterRows { asked });
        }
        let asked = self.unshelved_max;
        if asked < 2 * self.chapter_rows {
            return Err(LimitsError::FewUnshelved { asked });
        }
        Ok(())
    }

    /// Rows of a chapter as a power of two; none if there are no chapters.
    pub(crate) fn chapter_row_bits(&self) -> Option<u32> {
        (self.chapter_rows > 0).then(|| self.chapter_rows.trailing_zeros())
    }
}

impl Default for Limits {
    /// A million accounts, sixteen million transfers, a million of them pending; as many rows, 4 GB, may wait for their
    /// chapter.
    fn default() -> Self {
        Self {
            accounts_max: 1_000_000,
            transfers_max: 16_000_000,
            pendings_max: 1_000_000,
            chapter_rows: 65_536,
            unshelved_max: 1 << 24,
        }
    }
}
