//! The filters of the `get_account_*` queries (128 bytes) and of the `query_*` queries (64 bytes).
//!
//! - A field that is zero matches everything. A result must match all fields that are not zero.
//! - An invalid filter selects nothing.

use core::ops::RangeInclusive;

use zerocopy::little_endian::{U16, U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::records::limits::TIMESTAMP_MAX;
use crate::records::transfer::Transfer;

/// A filter that selects the transfers of one account.
///
/// Offsets: `account_id` 0, `user_data_128` 16, `user_data_64` 32, `user_data_32` 40, `code` 44,
/// `reserved` 46, `timestamp_min` 104, `timestamp_max` 112, `limit` 120, `flags` 124.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct AccountFilter {
    /// The id of the account whose transfers are selected.
    pub account_id: U128,
    /// Selects only transfers with this `user_data_128`; 0 matches all.
    pub user_data_128: U128,
    /// Selects only transfers with this `user_data_64`; 0 matches all.
    pub user_data_64: U64,
    /// Selects only transfers with this `user_data_32`; 0 matches all.
    pub user_data_32: U32,
    /// Selects only transfers with this code; 0 matches all.
    pub code: U16,
    /// Reserved; must be zero.
    pub reserved: [u8; 58],
    /// The earliest timestamp to include, or 0 for no lower bound.
    pub timestamp_min: U64,
    /// The latest timestamp to include, or 0 for no upper bound.
    pub timestamp_max: U64,
    /// The maximum number of results; must not be zero.
    pub limit: U32,
    /// A combination of [`AccountFilter::DEBITS`], `CREDITS` and `REVERSED`. At least one of the
    /// first two must be set.
    pub flags: U32,
}

const _: () = assert!(size_of::<AccountFilter>() == 128);

impl AccountFilter {
    /// The flag that includes transfers which debit the account.
    pub const DEBITS: u32 = 1 << 0;
    /// The flag that includes transfers which credit the account.
    pub const CREDITS: u32 = 1 << 1;
    /// The flag that returns the newest results first.
    pub const REVERSED: u32 = 1 << 2;

    /// Returns the filter's time range, or `None` if the filter is invalid.
    pub(crate) fn period(&self) -> Option<Period> {
        let id = self.account_id.get();
        let flags = self.flags.get();
        let sound = id != 0
            && id != u128::MAX
            && flags & (Self::DEBITS | Self::CREDITS) != 0
            && flags & !(Self::DEBITS | Self::CREDITS | Self::REVERSED) == 0;
        let (min, max) = (self.timestamp_min, self.timestamp_max);
        sound.then(|| Period::of_filter(min, max, self.limit, &self.reserved))?
    }

    /// Returns whether the newest results come first.
    pub(crate) fn reversed(&self) -> bool {
        self.flags.get() & Self::REVERSED != 0
    }

    /// Returns whether the transfer matches every condition other than the time range.
    pub(crate) fn selects(&self, transfer: &Transfer) -> bool {
        let flags = self.flags.get();
        let debits = flags & Self::DEBITS != 0 && transfer.debit_account_id == self.account_id;
        let credits = flags & Self::CREDITS != 0 && transfer.credit_account_id == self.account_id;
        (debits || credits)
            && (self.user_data_128.get() == 0 || self.user_data_128 == transfer.user_data_128)
            && (self.user_data_64.get() == 0 || self.user_data_64 == transfer.user_data_64)
            && (self.user_data_32.get() == 0 || self.user_data_32 == transfer.user_data_32)
            && (self.code.get() == 0 || self.code == transfer.code)
    }
}

/// A filter that selects accounts or transfers by their fields.
///
/// Offsets: `user_data_128` 0, `user_data_64` 16, `user_data_32` 24, `ledger` 28, `code` 32,
/// `reserved` 34, `timestamp_min` 40, `timestamp_max` 48, `limit` 56, `flags` 60.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct QueryFilter {
    /// Selects only results with this `user_data_128`; 0 matches all.
    pub user_data_128: U128,
    /// Selects only results with this `user_data_64`; 0 matches all.
    pub user_data_64: U64,
    /// Selects only results with this `user_data_32`; 0 matches all.
    pub user_data_32: U32,
    /// Selects only results of this ledger; 0 matches all.
    pub ledger: U32,
    /// Selects only results with this code; 0 matches all.
    pub code: U16,
    /// Reserved; must be zero.
    pub reserved: [u8; 6],
    /// The earliest timestamp to include, or 0 for no lower bound.
    pub timestamp_min: U64,
    /// The latest timestamp to include, or 0 for no upper bound.
    pub timestamp_max: U64,
    /// The maximum number of results; must not be zero.
    pub limit: U32,
    /// The filter's flags: either [`QueryFilter::REVERSED`] or 0.
    pub flags: U32,
}

const _: () = assert!(size_of::<QueryFilter>() == 64);

impl QueryFilter {
    /// The flag that returns the newest results first.
    pub const REVERSED: u32 = 1 << 0;
    /// The flag that makes a group return the accounts that it created, instead of the accounts that it has now. It is
    /// valid only in a group that has taken part in a split.
    pub const CREATED_HERE: u32 = 1 << 31;

    /// Returns the filter's time range, or `None` if the filter is invalid.
    pub(crate) fn period(&self) -> Option<Period> {
        let sound = self.flags.get() & !Self::REVERSED == 0;
        let (min, max) = (self.timestamp_min, self.timestamp_max);
        sound.then(|| Period::of_filter(min, max, self.limit, &self.reserved))?
    }

    /// Returns whether the newest results come first.
    pub(crate) fn reversed(&self) -> bool {
        self.flags.get() & Self::REVERSED != 0
    }

    /// Returns whether the transfer matches every condition other than the time range.
    pub(crate) fn selects_transfer(&self, transfer: &Transfer) -> bool {
        (self.user_data_128.get() == 0 || self.user_data_128 == transfer.user_data_128)
            && (self.user_data_64.get() == 0 || self.user_data_64 == transfer.user_data_64)
            && (self.user_data_32.get() == 0 || self.user_data_32 == transfer.user_data_32)
            && (self.ledger.get() == 0 || self.ledger == transfer.ledger)
            && (self.code.get() == 0 || self.code == transfer.code)
    }
}

/// A filter that selects transfers by their fields and their amount: the body of `find_transfers`,
/// 96 bytes.
///
/// Offsets: `query` 0, `amount_min` 64, `amount_max` 80.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct TransferFilter {
    /// The conditions on all other fields, which mean the same as in `query_transfers`.
    pub query: QueryFilter,
    /// The smallest amount to include.
    pub amount_min: U128,
    /// The largest amount to include, or 0 for no upper bound.
    pub amount_max: U128,
}

const _: () = assert!(size_of::<TransferFilter>() == 96);

impl TransferFilter {
    /// Returns the range of amounts, or `None` if the minimum exceeds the maximum.
    pub(crate) fn amounts(&self) -> Option<RangeInclusive<u128>> {
        let (min, max) = (self.amount_min.get(), self.amount_max.get());
        let max = if max == 0 { u128::MAX } else { max };
        (min <= max).then_some(min..=max)
    }
}

/// A range of timestamps that includes both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Period {
    pub(crate) first: u64,
    pub(crate) last: u64,
}

impl Period {
    /// Returns a filter's time range. Returns `None` if the range is invalid, the limit is zero, or
    /// a reserved byte is not zero.
    pub(crate) fn of_filter(min: U64, max: U64, limit: U32, reserved: &[u8]) -> Option<Self> {
        let sound = limit.get() != 0 && reserved.iter().all(|&byte| byte == 0);
        sound.then(|| Self::new(min.get(), max.get()))?
    }

    /// Returns the time range between two bounds, where 0 means unbounded. Returns `None` if a
    /// bound exceeds the largest timestamp or the range is empty.
    pub(crate) fn new(min: u64, max: u64) -> Option<Self> {
        let sound = min <= TIMESTAMP_MAX && max <= TIMESTAMP_MAX && (max == 0 || min <= max);
        sound.then_some(Self {
            first: min.max(1),
            last: if max == 0 { TIMESTAMP_MAX } else { max },
        })
    }
}
