//! The size limits of a ledger and of its requests, and the format levels at which its features become
//! available.
//!
//! - [`Limits`] are part of a group's configuration. They must be equal on all replicas, because
//!   they determine when an event is refused as "full".
//! - Limits bound the use of memory, but no memory is allocated in advance.

use journal::limits::{CHAPTER_ROW_BITS, HISTORY_ROWS_MAX};
pub use machine::levels::{
    BACKUP_LEVEL, HORIZON_LEVEL, LANES_LEVEL, LONG_BOOKS_LEVEL, PACKING_LEVEL, RULES_LEVEL,
    SAFE_RETRIES_LEVEL, SPARSE_LEVEL,
};
use thiserror::Error;

/// The maximum number of events or ids in one request. This many 128-byte events fit into a message
/// of 1 MiB with a 256-byte header.
pub const EVENTS_MAX: usize = 8_190;

/// The maximum number of results in the reply to a query.
pub const RESULTS_MAX: usize = EVENTS_MAX;

/// The maximum number of changes, of 384 bytes each, in one reply to `get_change_events`.
pub const CHANGE_EVENTS_MAX: usize = EVENTS_MAX * 128 / 384;

/// The maximum number of changes, of 400 bytes each, in one reply to `get_changes`.
pub const CHANGES_MAX: usize = EVENTS_MAX * 128 / 400;

const _: () = assert!(CHANGE_EVENTS_MAX * 384 <= 1_048_320 && CHANGES_MAX * 400 <= 1_048_320);

/// The maximum number of elements in one `get_balances_at` request. It is small because each
/// element needs a search.
pub const MOMENTS_MAX: usize = 256;

/// The maximum number of transactions, of 32 bytes each, in one reply to `get_open_transactions`.
pub(crate) const OPEN_TRANSACTIONS_MAX: usize = EVENTS_MAX * 128 / 32;

/// The maximum number of elements in one `raise_limits` request. Each element has a limit for every table.
pub(crate) const RAISES_MAX: usize = 1;

/// The maximum number of an account's rows that one `get_account_sums` request reads.
pub(crate) const SUMS_VISITS_MAX: usize = 65_536;

/// The maximum number of changes that one `get_credit_limits` request examines, starting with the
/// newest.
pub(crate) const LIMIT_VISITS_MAX: usize = 65_536;

/// The maximum number of pending transfers that expire at the start of one command. The rest expire
/// in later commands, so that a mass expiry delays no request for long.
pub const EXPIRIES_MAX: usize = EVENTS_MAX;

/// The largest valid timestamp: 2^63 - 1 nanoseconds after the Unix epoch, in April 2262.
pub const TIMESTAMP_MAX: u64 = (1 << 63) - 1;

/// The latest time that a command may have. A later time is clamped to it, so that a wrong clock
/// still leaves 2^50 timestamps, which last 35 years at a million events per second.
pub const COMMAND_TIME_MAX: u64 = TIMESTAMP_MAX - (1 << 50);

/// The largest value of each initial table limit. It is also the most accounts or pending transfers
/// that a ledger can ever hold.
pub const ROWS_MAX: usize = (1 << 31) - 2;

/// The maximum number of transfers in a group from [`LONG_BOOKS_LEVEL`] on. That many take about 50 TB of chapters. At
/// that level, a transfer limit of [`ROWS_MAX`] is raised to this value.
pub const TRANSFERS_MAX: usize = 1 << 40;

/// The maximum number of transfers in a group from [`HORIZON_LEVEL`] on. It is reached after nine years at a million
/// transfers per second.
///
/// At that level, a transfer limit of [`TRANSFERS_MAX`] is raised to this value.
pub(crate) const TRANSFERS_MAX_WITH_HORIZON: usize = 1 << 48;

/// The maximum number of rows of all kinds. It is twice the number of transfers, because each
/// transfer may also have an expiry row.
pub(crate) const EVENT_ROWS_MAX: u64 = 2 * TRANSFERS_MAX_WITH_HORIZON as u64;

const _: () = assert!(EVENT_ROWS_MAX <= HISTORY_ROWS_MAX);

/// The value of `transfers_max` in a cluster that was formatted without an explicit limit. From
/// [`PACKING_LEVEL`] on it is treated as [`ROWS_MAX`], because transfers are then stored on disk.
pub(crate) const TRANSFERS_MAX_UNSAID: usize = 1 << 24;

/// The maximum number of lanes (disjoint sets of timestamps) at which no group can run out of timestamps. Each lane
/// then has 15 million timestamps per second, which is more than a core can apply.
///
/// Below format level 7, further groups share these lanes.
pub const LANES_MAX: u64 = 64;

/// The maximum number of nanoseconds by which a timestamp in a transaction request may move a
/// command's time ahead of the leader's clock.
pub(crate) const AHEAD_MAX: u64 = 1_000_000_000;

/// The size limits of one group's ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of accounts. Each takes 128 bytes, plus about 20 for the indexes.
    pub accounts_max: usize,
    /// The maximum number of transfers plus spent ids, such as those of permanently failed
    /// transfers. From `PACKING_LEVEL` on, the value `TRANSFERS_MAX_UNSAID` stands for the
    /// largest possible limit.
    pub transfers_max: usize,
    /// The maximum number of open pending transfers. Each takes 170 to 190 bytes.
    pub pendings_max: usize,
    /// The number of rows (transfers, expiries and spent ids) in a chapter. It is a power of two
    /// from 16 to 65,536, or 0 for a ledger that writes no chapters and keeps everything in memory.
    /// It cannot be changed for an existing group.
    pub chapter_rows: usize,
    /// The maximum number of rows, of about 240 bytes each, that may wait in memory to be written
    /// to a chapter. At this limit, new transfers are refused as "busy" before they enter the log,
    /// and the node delays them. This is the only limit that may differ between replicas.
    pub unshelved_max: usize,
}

/// The reason why a set of limits is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum LimitsError {
    /// A table's limit is above the largest supported number of rows.
    #[error("the table limit of {asked} rows exceeds the maximum of {ROWS_MAX}")]
    TooManyRows {
        /// The requested limit.
        asked: usize,
    },
    /// `chapter_rows` is neither 0 nor a power of two from 16 to 65,536.
    #[error("chapter_rows is {asked}, but must be 0 or a power of two from 16 to 65,536")]
    ChapterRows {
        /// The requested number of rows per chapter.
        asked: usize,
    },
    /// `unshelved_max` is smaller than two chapters.
    #[error("the limit of {asked} rows in memory is too low: it must hold two chapters")]
    FewUnshelved {
        /// The requested limit.
        asked: usize,
    },
}

impl Limits {
    /// Checks that the table limits are supported and that chapters can be written with these
    /// settings.
    ///
    /// # Errors
    /// Fails if a table's limit is above [`ROWS_MAX`], if `chapter_rows` is invalid, or if
    /// `unshelved_max` is smaller than two chapters.
    pub(crate) fn check(&self) -> Result<(), LimitsError> {
        for requested in [self.accounts_max, self.transfers_max, self.pendings_max] {
            if requested > ROWS_MAX {
                return Err(LimitsError::TooManyRows { asked: requested });
            }
        }
        if self.chapter_rows == 0 {
            return Ok(());
        }
        let requested = self.chapter_rows;
        if !requested.is_power_of_two() || !CHAPTER_ROW_BITS.contains(&requested.trailing_zeros()) {
            return Err(LimitsError::ChapterRows { asked: requested });
        }
        let requested = self.unshelved_max;
        if requested < 2 * self.chapter_rows {
            return Err(LimitsError::FewUnshelved { asked: requested });
        }
        Ok(())
    }

    /// Returns the base-2 logarithm of `chapter_rows`, or `None` if the ledger writes no chapters.
    pub(crate) fn chapter_row_bits(&self) -> Option<u32> {
        (self.chapter_rows > 0).then(|| self.chapter_rows.trailing_zeros())
    }
}

impl Default for Limits {
    /// Allows a million accounts, sixteen million transfers and a million open pending transfers.
    /// Up to 2^24 rows, about 4 GB, may wait in memory to be written to chapters.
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
