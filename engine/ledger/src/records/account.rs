//! The format of an account: 128 bytes, little-endian, readable at any address.
//!
//! ```text
//! offset  bytes  field
//!      0     16  id                 not 0, not 2^128 - 1
//!     16     16  debits_pending     0 in a request
//!     32     16  debits_posted      0 in a request
//!     48     16  credits_pending    0 in a request
//!     64     16  credits_posted     0 in a request
//!     80     16  user_data_128
//!     96      8  user_data_64
//!    104      4  user_data_32
//!    108      4  reserved           0
//!    112      4  ledger             not 0
//!    116      2  code               not 0
//!    118      2  flags              [`AccountFlags`]
//!    120      8  timestamp          0 in a request, unless imported
//! ```
//!
//! - The struct has alignment 1 and no padding, so a body of events is viewed in place.
//! - Amounts are unsigned; debits and credits are four separate sums that only grow, except that
//!   the pending ones shrink when a pending transfer resolves.

use core::fmt;
use core::ops::BitOr;

use zerocopy::little_endian::{U16, U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The wire format of an account: an event of `create_accounts`, a result of `lookup_accounts`.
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
pub struct Account {
    /// The account's id, which the client chooses. It is unique among all accounts of the group.
    pub id: U128,
    /// Sum of the amounts of unresolved pending transfers that debit this account.
    pub debits_pending: U128,
    /// Sum of the amounts of posted transfers that debit this account.
    pub debits_posted: U128,
    /// Sum of the amounts of unresolved pending transfers that credit this account.
    pub credits_pending: U128,
    /// Sum of the amounts of posted transfers that credit this account.
    pub credits_posted: U128,
    /// A 128-bit value for the client's own use. Queries can filter by it.
    pub user_data_128: U128,
    /// A 64-bit value for the client's own use. Queries can filter by it.
    pub user_data_64: U64,
    /// A 32-bit value for the client's own use. Queries can filter by it.
    pub user_data_32: U32,
    /// Reserved; must be zero.
    pub reserved: U32,
    /// The account's ledger, such as a currency. Transfers are possible only between accounts of
    /// the same ledger.
    pub ledger: U32,
    /// The account's category in the client's chart of accounts; must not be zero.
    pub code: U16,
    /// The account's [`AccountFlags`], as bits.
    pub flags: U16,
    /// The creation time in nanoseconds since the Unix epoch. The ledger assigns it, unless the
    /// account is imported.
    pub timestamp: U64,
}

const _: () = assert!(size_of::<Account>() == 128 && align_of::<Account>() == 1);

impl Account {
    /// Returns an account without flags. `ledger` usually stands for a currency, and `code` for the
    /// kind of account. None of the three numbers may be zero.
    ///
    /// ```
    /// use ledger::account::{Account, AccountFlags};
    ///
    /// let wallet = Account::new(1, 840, 10).with_flags(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS);
    /// assert!(wallet.flags().has(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS));
    /// ```
    #[must_use]
    pub fn new(id: u128, ledger: u32, code: u16) -> Self {
        Self {
            id: id.into(),
            ledger: ledger.into(),
            code: code.into(),
            ..Self::default()
        }
    }

    /// Returns the same account with these flags added.
    #[must_use]
    pub fn with_flags(mut self, flags: AccountFlags) -> Self {
        self.flags = self.flags().with(flags).0.into();
        self
    }

    /// Returns the `flags` field as `AccountFlags`.
    #[must_use]
    pub fn flags(&self) -> AccountFlags {
        AccountFlags(self.flags.get())
    }
}

/// The flags of an account, as a set of bits.
#[derive(Clone, Copy, Default, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(transparent)]
pub struct AccountFlags(pub u16);

impl AccountFlags {
    /// No flag is set.
    pub const NONE: Self = Self(0);
    /// Links this event to the next event of the request, so that both succeed or fail together.
    pub const LINKED: Self = Self(1 << 0);
    /// The account's pending and posted debits together may not exceed its posted credits, plus its
    /// credit limit if it has one.
    pub const DEBITS_MUST_NOT_EXCEED_CREDITS: Self = Self(1 << 1);
    /// The account's pending and posted credits together may not exceed its posted debits, plus its
    /// credit limit if it has one.
    pub const CREDITS_MUST_NOT_EXCEED_DEBITS: Self = Self(1 << 2);
    /// Lets `get_account_balances` return the account's balances after each of its transfers.
    pub const HISTORY: Self = Self(1 << 3);
    /// The account is imported from another system, and the request supplies its past timestamp.
    pub const IMPORTED: Self = Self(1 << 4);
    /// The account is closed. It refuses every transfer except the void of a pending transfer.
    pub const CLOSED: Self = Self(1 << 5);
    /// The bits that have no meaning and must be zero.
    pub const RESERVED: Self = Self(!0b11_1111);

    /// Returns whether at least one of `flags` is set.
    #[inline]
    #[must_use]
    pub const fn has(self, flags: Self) -> bool {
        self.0 & flags.0 != 0
    }

    /// Returns these flags with `flags` added.
    #[inline]
    #[must_use]
    pub const fn with(self, flags: Self) -> Self {
        Self(self.0 | flags.0)
    }

    /// Returns these flags with `flags` removed.
    #[inline]
    #[must_use]
    pub const fn without(self, flags: Self) -> Self {
        Self(self.0 & !flags.0)
    }
}

impl BitOr for AccountFlags {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        self.with(other)
    }
}

impl fmt::Debug for AccountFlags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AccountFlags({:#b})", self.0)
    }
}

/// The balances of an account after one transfer: a result of `get_account_balances`.
///
/// Offsets: `debits_pending` 0, `debits_posted` 16, `credits_pending` 32, `credits_posted` 48,
/// `timestamp` 64 (the transfer's), `reserved` 72 to 128.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct AccountBalance {
    /// The account's pending debits after the transfer; see [`Account`].
    pub debits_pending: U128,
    /// The account's posted debits after the transfer; see [`Account`].
    pub debits_posted: U128,
    /// The account's pending credits after the transfer; see [`Account`].
    pub credits_pending: U128,
    /// The account's posted credits after the transfer; see [`Account`].
    pub credits_posted: U128,
    /// The timestamp of the transfer that led to these balances.
    pub timestamp: U64,
    /// Reserved; always zero.
    pub reserved: [u8; 56],
}

const _: () = assert!(size_of::<AccountBalance>() == 128);
