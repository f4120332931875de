//! The ledger's records as C structs.
//!
//! They have the same bytes as the Rust records, with natural alignment. Only little-endian
//! machines are supported.

use ledger::account::{Account, AccountBalance};
use ledger::credit_limit::{CreditLimit, CreditLimitFilter};
use ledger::filter::{AccountFilter, QueryFilter, TransferFilter};
use ledger::period::{AccountSums, BalanceAt, Moment, SumsFilter};
use ledger::status::CreateResult;
use ledger::transfer::Transfer;

const _: () = assert!(cfg!(target_endian = "little"));

/// An unsigned 128-bit integer.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct QuorateU128 {
    /// The lower 64 bits.
    pub low: u64,
    /// The upper 64 bits.
    pub high: u64,
}

/// An account.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
#[expect(
    missing_docs,
    reason = "the fields are the ledger's, drawn in docs/reference/ledger.md"
)]
pub struct QuorateAccount {
    pub id: QuorateU128,
    pub debits_pending: QuorateU128,
    pub debits_posted: QuorateU128,
    pub credits_pending: QuorateU128,
    pub credits_posted: QuorateU128,
    pub user_data_128: QuorateU128,
    pub user_data_64: u64,
    pub user_data_32: u32,
    pub reserved: u32,
    pub ledger: u32,
    pub code: u16,
    pub flags: u16,
    pub timestamp: u64,
}

/// A transfer.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
#[expect(
    missing_docs,
    reason = "the fields are the ledger's, drawn in docs/reference/ledger.md"
)]
pub struct QuorateTransfer {
    pub id: QuorateU128,
    pub debit_account_id: QuorateU128,
    pub credit_account_id: QuorateU128,
    pub amount: QuorateU128,
    pub pending_id: QuorateU128,
    pub user_data_128: QuorateU128,
    pub user_data_64: u64,
    pub user_data_32: u32,
    pub timeout: u32,
    pub ledger: u32,
    pub code: u16,
    pub flags: u16,
    pub timestamp: u64,
}

/// The result for an account or a transfer. Status 4294967295 means that it was created.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
pub struct QuorateResult {
    /// The time at which the record was created or refused, in nanoseconds since the Unix epoch.
    pub timestamp: u64,
    /// The status's number; docs/reference/statuses.md lists them.
    pub status: u32,
    /// Always zero.
    pub reserved: u32,
}

/// An account's balance after one of its transfers.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
#[expect(
    missing_docs,
    reason = "the fields are the ledger's, drawn in docs/reference/ledger.md"
)]
pub struct QuorateBalance {
    pub debits_pending: QuorateU128,
    pub debits_posted: QuorateU128,
    pub credits_pending: QuorateU128,
    pub credits_posted: QuorateU128,
    pub timestamp: u64,
    pub reserved: [u8; 56],
}

/// Selects transfers or balances of an account.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
#[expect(
    missing_docs,
    reason = "the fields are the ledger's, drawn in docs/reference/ledger.md"
)]
pub struct QuorateAccountFilter {
    pub account_id: QuorateU128,
    pub user_data_128: QuorateU128,
    pub user_data_64: u64,
    pub user_data_32: u32,
    pub code: u16,
    pub reserved: [u8; 58],
    pub timestamp_min: u64,
    pub timestamp_max: u64,
    pub limit: u32,
    pub flags: u32,
}

/// Selects accounts or transfers by their fields.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
#[expect(
    missing_docs,
    reason = "the fields are the ledger's, drawn in docs/reference/ledger.md"
)]
pub struct QuorateQueryFilter {
    pub user_data_128: QuorateU128,
    pub user_data_64: u64,
    pub user_data_32: u32,
    pub ledger: u32,
    pub code: u16,
    pub reserved: [u8; 6],
    pub timestamp_min: u64,
    pub timestamp_max: u64,
    pub limit: u32,
    pub flags: u32,
}

/// Selects transfers by their fields and their amount. An `amount_max` of 0 means no upper bound.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
#[expect(
    missing_docs,
    reason = "the fields are the ledger's, drawn in docs/reference/ledger.md"
)]
pub struct QuorateTransferFilter {
    pub query: QuorateQueryFilter,
    pub amount_min: QuorateU128,
    pub amount_max: QuorateU128,
}

/// An account and a moment, in nanoseconds since the Unix epoch; 0 is now.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
#[expect(
    missing_docs,
    reason = "the fields are the ledger's, drawn in docs/reference/ledger.md"
)]
pub struct QuorateMoment {
    pub account_id: QuorateU128,
    pub timestamp: u64,
    pub reserved: u64,
}

/// An account's balance at a moment.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
#[expect(
    missing_docs,
    reason = "the fields are the ledger's, drawn in docs/reference/ledger.md"
)]
pub struct QuorateBalanceAt {
    pub account_id: QuorateU128,
    pub debits_pending: QuorateU128,
    pub debits_posted: QuorateU128,
    pub credits_pending: QuorateU128,
    pub credits_posted: QuorateU128,
    pub timestamp: u64,
    pub changed: u64,
}

/// Selects an account, a time range, and the length of the periods to sum over.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
#[expect(
    missing_docs,
    reason = "the fields are the ledger's, drawn in docs/reference/ledger.md"
)]
pub struct QuorateSumsFilter {
    pub account_id: QuorateU128,
    pub timestamp_min: u64,
    pub timestamp_max: u64,
    pub interval: u64,
    pub limit: u32,
    pub code: u16,
    pub reserved: [u8; 18],
}

/// Sums of an account's transfers in a period.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
#[expect(
    missing_docs,
    reason = "the fields are the ledger's, drawn in docs/reference/ledger.md"
)]
pub struct QuorateSums {
    pub timestamp_first: u64,
    pub timestamp_last: u64,
    pub debits_count: u64,
    pub credits_count: u64,
    pub debits_posted: QuorateU128,
    pub credits_posted: QuorateU128,
    pub debits_reserved_count: u64,
    pub credits_reserved_count: u64,
    pub debits_reserved: QuorateU128,
    pub credits_reserved: QuorateU128,
    pub next: u64,
    pub reserved: u64,
}

/// A change of an account's credit limit; `timestamp` is 0 in a request.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
#[expect(
    missing_docs,
    reason = "the fields are the ledger's, drawn in docs/reference/ledger.md"
)]
pub struct QuorateCreditLimit {
    pub id: QuorateU128,
    pub account_id: QuorateU128,
    pub amount: QuorateU128,
    pub timestamp: u64,
    pub ledger: u32,
    pub reserved: u32,
}

/// Selects changes of an account's credit limit.
#[repr(C)]
#[derive(Clone, Copy, Debug)]
#[expect(
    missing_docs,
    reason = "the fields are the ledger's, drawn in docs/reference/ledger.md"
)]
pub struct QuorateCreditLimitFilter {
    pub account_id: QuorateU128,
    pub timestamp_max: u64,
    pub limit: u32,
    pub reserved: u32,
}

// Check that each C struct has the size of its ledger record, and that a late field has the same
// offset in both. The fields before it then match as well.
const _: () = {
    use std::mem::offset_of;
    assert!(size_of::<QuorateAccount>() == size_of::<Account>());
    assert!(offset_of!(QuorateAccount, timestamp) == offset_of!(Account, timestamp));
    assert!(offset_of!(QuorateAccount, flags) == offset_of!(Account, flags));
    assert!(size_of::<QuorateTransfer>() == size_of::<Transfer>());
    assert!(offset_of!(QuorateTransfer, timestamp) == offset_of!(Transfer, timestamp));
    assert!(offset_of!(QuorateTransfer, flags) == offset_of!(Transfer, flags));
    assert!(size_of::<QuorateResult>() == size_of::<CreateResult>());
    assert!(size_of::<QuorateBalance>() == size_of::<AccountBalance>());
    assert!(offset_of!(QuorateBalance, timestamp) == offset_of!(AccountBalance, timestamp));
    assert!(size_of::<QuorateAccountFilter>() == size_of::<AccountFilter>());
    assert!(offset_of!(QuorateAccountFilter, flags) == offset_of!(AccountFilter, flags));
    assert!(
        offset_of!(QuorateAccountFilter, timestamp_min) == offset_of!(AccountFilter, timestamp_min)
    );
    assert!(size_of::<QuorateQueryFilter>() == size_of::<QueryFilter>());
    assert!(offset_of!(QuorateQueryFilter, flags) == offset_of!(QueryFilter, flags));
    assert!(
        offset_of!(QuorateQueryFilter, timestamp_min) == offset_of!(QueryFilter, timestamp_min)
    );
    assert!(size_of::<QuorateTransferFilter>() == size_of::<TransferFilter>());
    assert!(
        offset_of!(QuorateTransferFilter, amount_max) == offset_of!(TransferFilter, amount_max)
    );
    assert!(size_of::<QuorateMoment>() == size_of::<Moment>());
    assert!(offset_of!(QuorateMoment, timestamp) == offset_of!(Moment, timestamp));
    assert!(size_of::<QuorateBalanceAt>() == size_of::<BalanceAt>());
    assert!(offset_of!(QuorateBalanceAt, changed) == offset_of!(BalanceAt, changed));
    assert!(size_of::<QuorateSumsFilter>() == size_of::<SumsFilter>());
    assert!(offset_of!(QuorateSumsFilter, code) == offset_of!(SumsFilter, code));
    assert!(size_of::<QuorateSums>() == size_of::<AccountSums>());
    assert!(offset_of!(QuorateSums, next) == offset_of!(AccountSums, next));
    assert!(size_of::<QuorateCreditLimit>() == size_of::<CreditLimit>());
    assert!(offset_of!(QuorateCreditLimit, ledger) == offset_of!(CreditLimit, ledger));
    assert!(size_of::<QuorateCreditLimitFilter>() == size_of::<CreditLimitFilter>());
    assert!(offset_of!(QuorateCreditLimitFilter, limit) == offset_of!(CreditLimitFilter, limit));
};
