//! The wire format of a change to a credit limit, which is the amount by which an account may be
//! overdrawn.
//!
//! ```text
//! offset  bytes  field
//!      0     16  id            not 0, not 2^128 - 1, not used by a transfer or another change
//!     16     16  account_id    an account that has one of the two balance-limit flags
//!     32     16  amount        the new limit; 0 allows no overdraft
//!     48      8  timestamp     the time of the change; 0 in a request
//!     56      4  ledger        the account's ledger
//!     60      4  reserved      0
//! ```

use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::records::filter::Period;

/// A change of an account's credit limit: an event of `set_credit_limits`, a result of
/// `get_credit_limits`.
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
pub struct CreditLimit {
    /// The idempotency key of this change, which the client chooses. Changes of limits and
    /// transfers share one id space.
    pub id: U128,
    /// The id of the account whose limit changes.
    pub account_id: U128,
    /// The new limit: the amount by which the account may be overdrawn.
    pub amount: U128,
    /// The time of the change in nanoseconds since the Unix epoch; must be zero in a request.
    pub timestamp: U64,
    /// The account's ledger.
    pub ledger: U32,
    /// Reserved; must be zero.
    pub reserved: U32,
}

const _: () = assert!(size_of::<CreditLimit>() == 64);

/// A filter that selects changes of an account's credit limit: the body of `get_credit_limits`, 32
/// bytes. Results are returned newest first, so a `limit` of 1 returns the credit limit in force.
///
/// Offsets: `account_id` 0, `timestamp_max` 16, `limit` 24, `reserved` 28.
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
pub struct CreditLimitFilter {
    /// The id of the account whose changes are returned.
    pub account_id: U128,
    /// The latest timestamp to include, or 0 for no upper bound.
    pub timestamp_max: U64,
    /// The maximum number of changes to return; must not be zero.
    pub limit: U32,
    /// Reserved; must be zero.
    pub reserved: U32,
}

const _: () = assert!(size_of::<CreditLimitFilter>() == 32);

impl CreditLimitFilter {
    /// The value of `reserved` that requests only the limit in force, which needs no old history. The
    /// reply is one result without an id and a timestamp.
    pub const ONLY_AMOUNT: u32 = 1 << 31;

    /// Returns the filter's time range, or `None` if the filter is invalid.
    pub(crate) fn period(&self) -> Option<Period> {
        let reserved = self.reserved.as_bytes();
        Period::of_filter(U64::ZERO, self.timestamp_max, self.limit, reserved)
    }
}
