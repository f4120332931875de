//! The wire formats of two queries that TigerBeetle lacks: an account's balances at a given time,
//! and its sums per period.
//!
//! - They work for any account, with or without the `history` flag, back to its creation.
//! - A request for sums reads at most `crate::limits::SUMS_VISITS_MAX` rows, and the reply says
//!   where to continue.

use zerocopy::little_endian::{U16, U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::records::filter::Period;

/// An account and a point in time: an element of the body of `get_balances_at`, 32 bytes.
///
/// Offsets: `account_id` 0, `timestamp` 16, `reserved` 24.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct Moment {
    /// The id of the account.
    pub account_id: U128,
    /// The time in nanoseconds since the Unix epoch, or 0 for the present. A transfer with exactly
    /// this timestamp is included.
    pub timestamp: U64,
    /// Reserved; must be zero.
    pub reserved: U64,
}

const _: () = assert!(size_of::<Moment>() == 32);

impl Moment {
    /// The value of `reserved` that allows the result's field `changed` to be 0. The query then need not read old
    /// history if the account has not changed since the requested time.
    ///
    /// A node at format level 5 or below returns no result for a request element with this value.
    pub const WITHOUT_CHANGED: u64 = 1;
}

/// An account's balances at a point in time: a result of `get_balances_at`, 96 bytes.
///
/// Offsets: `account_id` 0, `debits_pending` 16, `debits_posted` 32, `credits_pending` 48,
/// `credits_posted` 64, `timestamp` 80, `changed` 88.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct BalanceAt {
    /// The account id from the request.
    pub account_id: U128,
    /// The account's pending debits at the requested time; see [`crate::account::Account`].
    pub debits_pending: U128,
    /// The account's posted debits at the requested time.
    pub debits_posted: U128,
    /// The account's pending credits at the requested time.
    pub credits_pending: U128,
    /// The account's posted credits at the requested time.
    pub credits_posted: U128,
    /// The timestamp from the request.
    pub timestamp: U64,
    /// The timestamp of the last balance change up to the requested time. If there was none, it is
    /// the account's creation time.
    pub changed: U64,
}

const _: () = assert!(size_of::<BalanceAt>() == 96);

/// The body of `get_account_sums`, which names an account, a time range and the length of a period,
/// in 64 bytes.
///
/// Offsets: `account_id` 0, `timestamp_min` 16, `timestamp_max` 24, `interval` 32, `limit` 40,
/// `code` 44, `reserved` 46.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct SumsFilter {
    /// The id of the account.
    pub account_id: U128,
    /// The earliest timestamp to include, or 0 for no lower bound.
    pub timestamp_min: U64,
    /// The latest timestamp to include, or 0 for no upper bound.
    pub timestamp_max: U64,
    /// The length of a period in nanoseconds. Periods start at multiples of it since the Unix
    /// epoch. With 0, the entire time range is one period.
    pub interval: U64,
    /// The maximum number of periods to return; must not be zero.
    pub limit: U32,
    /// Counts only transfers with this code; 0 matches all.
    pub code: U16,
    /// Reserved; must be zero.
    pub reserved: [u8; 18],
}

const _: () = assert!(size_of::<SumsFilter>() == 64);

impl SumsFilter {
    /// Returns the filter's time range, or `None` if the filter is invalid.
    pub(crate) fn period(&self) -> Option<Period> {
        let (min, max) = (self.timestamp_min, self.timestamp_max);
        Period::of_filter(min, max, self.limit, &self.reserved)
    }
}

/// The sums and counts of an account's transfers in one period: a result of `get_account_sums`, 128
/// bytes. Periods without transfers are omitted.
///
/// Offsets: `timestamp_first` 0, `timestamp_last` 8, `debits_count` 16, `credits_count` 24,
/// `debits_posted` 32, `credits_posted` 48, `debits_reserved_count` 64, `credits_reserved_count`
/// 72, `debits_reserved` 80, `credits_reserved` 96, `next` 112, `reserved` 120.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    FromBytes,
    IntoBytes,
    Immutable,
    KnownLayout,
    Unaligned,
)]
#[repr(C)]
pub struct AccountSums {
    /// The timestamp of the first transfer that was counted.
    pub timestamp_first: U64,
    /// The timestamp of the last transfer that was counted.
    pub timestamp_last: U64,
    /// The number of single-phase transfers and posts that debited the account.
    pub debits_count: U64,
    /// The number of single-phase transfers and posts that credited the account.
    pub credits_count: U64,
    /// The total amount of the debits that were posted in the period.
    pub debits_posted: U128,
    /// The total amount of the credits that were posted in the period.
    pub credits_posted: U128,
    /// The number of pending transfers created in the period that debit the account.
    pub debits_reserved_count: U64,
    /// The number of pending transfers created in the period that credit the account.
    pub credits_reserved_count: U64,
    /// The total amount of the pending debits created in the period, saturating at 2^128 - 1.
    pub debits_reserved: U128,
    /// The total amount of the pending credits created in the period, saturating at 2^128 - 1.
    pub credits_reserved: U128,
    /// The `timestamp_min` for the next request. It is set only in the last record of a reply that
    /// reached the limit on rows or records, and is 0 otherwise. A period that continues in the
    /// next reply has two records, whose sums add up.
    pub next: U64,
    /// Reserved; always zero.
    pub reserved: U64,
}

const _: () = assert!(size_of::<AccountSums>() == 128);
