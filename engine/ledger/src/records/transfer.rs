//! The format of a transfer: 128 bytes, little-endian, readable at any address.
//!
//! ```text
//! offset  bytes  field
//!      0     16  id                 not 0, not 2^128 - 1
//!     16     16  debit_account_id
//!     32     16  credit_account_id
//!     48     16  amount
//!     64     16  pending_id         the pending transfer to post or void, else 0
//!     80     16  user_data_128
//!     96      8  user_data_64
//!    104      4  user_data_32
//!    108      4  timeout            seconds until a pending transfer expires, 0 = never
//!    112      4  ledger
//!    116      2  code
//!    118      2  flags              [`TransferFlags`]
//!    120      8  timestamp          0 in a request, unless imported
//! ```
//!
//! - The struct has alignment 1 and no padding, so a body of events is viewed in place.
//! - A stored transfer is the same 128 bytes with its timestamp and the amount that moved; it never
//!   changes.

use core::fmt;
use core::ops::BitOr;

use zerocopy::little_endian::{U16, U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The format of a transfer, on the wire and in memory.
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
pub struct Transfer {
    /// The transfer's id, which the client chooses and which serves as its idempotency key. It is
    /// unique among all transfers of the group.
    pub id: U128,
    /// The id of the account that is debited.
    pub debit_account_id: U128,
    /// The id of the account that is credited.
    pub credit_account_id: U128,
    /// The amount to move. With a balancing flag it is an upper bound. In a post, 2^128 - 1 means
    /// the full pending amount.
    pub amount: U128,
    /// The id of the pending transfer that this transfer posts or voids, otherwise 0.
    pub pending_id: U128,
    /// A 128-bit value for the client's own use. Queries can filter by it.
    pub user_data_128: U128,
    /// A 64-bit value for the client's own use. Queries can filter by it.
    pub user_data_64: U64,
    /// A 32-bit value for the client's own use. Queries can filter by it.
    pub user_data_32: U32,
    /// The number of seconds after which a pending transfer expires, or 0 if it never does.
    pub timeout: U32,
    /// The ledger of both accounts.
    pub ledger: U32,
    /// A number that the client chooses to classify the transfer, such as a fee or a refund.
    pub code: U16,
    /// The transfer's [`TransferFlags`], as bits.
    pub flags: U16,
    /// The creation time in nanoseconds since the Unix epoch. The ledger assigns it, unless the
    /// transfer is imported.
    pub timestamp: U64,
}

const _: () = assert!(size_of::<Transfer>() == 128 && align_of::<Transfer>() == 1);

/// The number of nanoseconds in a second. [`Transfer::timeout`] counts in seconds.
pub const NANOS_PER_SECOND: u64 = 1_000_000_000;

impl Transfer {
    /// Returns a transfer that has no accounts and no amount yet. The id is its idempotency key,
    /// `ledger` must be that of both accounts, and `code` says why the money moves.
    ///
    /// ```
    /// use ledger::transfer::{Transfer, TransferFlags};
    ///
    /// // Reserve 100 for a minute, and then post 80 of it.
    /// let payment = Transfer::new(7, 840, 1).between(1, 2);
    /// let reservation = payment.with_amount(100).pending(60);
    /// let capture = Transfer::new(8, 840, 1).posting(7).with_amount(80);
    /// assert!(reservation.flags().has(TransferFlags::PENDING));
    /// assert_eq!(capture.pending_id, reservation.id);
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

    /// Returns the same transfer, which debits the first account and credits the second.
    #[must_use]
    pub fn between(mut self, debit_account_id: u128, credit_account_id: u128) -> Self {
        self.debit_account_id = debit_account_id.into();
        self.credit_account_id = credit_account_id.into();
        self
    }

    /// Returns the same transfer with this amount, in the ledger's smallest unit.
    #[must_use]
    pub fn with_amount(mut self, amount: u128) -> Self {
        self.amount = amount.into();
        self
    }

    /// Returns the same transfer with these flags added.
    #[must_use]
    pub fn with_flags(mut self, flags: TransferFlags) -> Self {
        self.flags = self.flags().with(flags).0.into();
        self
    }

    /// Returns the transfer as a pending transfer that expires after this many seconds, or never if the number is 0.
    #[must_use]
    pub fn pending(mut self, timeout_seconds: u32) -> Self {
        self.timeout = timeout_seconds.into();
        self.with_flags(TransferFlags::PENDING)
    }

    /// Returns the transfer as a post of this pending transfer. It posts the full amount unless [`Self::with_amount`]
    /// is called afterwards.
    #[must_use]
    pub fn posting(mut self, pending_id: u128) -> Self {
        self.pending_id = pending_id.into();
        self.with_amount(u128::MAX)
            .with_flags(TransferFlags::POST_PENDING_TRANSFER)
    }

    /// Returns the transfer as a void of this pending transfer.
    #[must_use]
    pub fn voiding(mut self, pending_id: u128) -> Self {
        self.pending_id = pending_id.into();
        self.with_flags(TransferFlags::VOID_PENDING_TRANSFER)
    }

    /// Returns the `flags` field as `TransferFlags`.
    #[inline]
    #[must_use]
    pub fn flags(&self) -> TransferFlags {
        TransferFlags(self.flags.get())
    }

    /// Returns the time at which this stored pending transfer expires, or `None` if it has no
    /// timeout.
    #[must_use]
    pub fn expires_at(&self) -> Option<u64> {
        match self.timeout.get() {
            0 => None,
            seconds => Some(self.timestamp.get() + u64::from(seconds) * NANOS_PER_SECOND),
        }
    }
}

/// The flags of a transfer, as a set of bits.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct TransferFlags(pub u16);

impl TransferFlags {
    /// No flag is set, so the transfer moves its amount immediately.
    pub const NONE: Self = Self(0);
    /// Links this event to the next event of the request, so that both succeed or fail together.
    pub const LINKED: Self = Self(1 << 0);
    /// Reserves the amount until the transfer is posted, voided or expired. This is the first phase
    /// of a two-phase transfer.
    pub const PENDING: Self = Self(1 << 1);
    /// Moves all or part of the amount that the transfer `pending_id` reserved.
    pub const POST_PENDING_TRANSFER: Self = Self(1 << 2);
    /// Releases the amount that the transfer `pending_id` reserved.
    pub const VOID_PENDING_TRANSFER: Self = Self(1 << 3);
    /// Reduces the amount so that the debit account's debits do not exceed its posted credits.
    pub const BALANCING_DEBIT: Self = Self(1 << 4);
    /// Reduces the amount so that the credit account's credits do not exceed its posted debits.
    pub const BALANCING_CREDIT: Self = Self(1 << 5);
    /// Closes the debit account until the pending transfer is voided or expires.
    pub const CLOSING_DEBIT: Self = Self(1 << 6);
    /// Closes the credit account until the pending transfer is voided or expires.
    pub const CLOSING_CREDIT: Self = Self(1 << 7);
    /// The transfer is imported from another system, and the request supplies its past timestamp.
    pub const IMPORTED: Self = Self(1 << 8);
    /// The bits that have no meaning and must be zero.
    pub const RESERVED: Self = Self(!0b1_1111_1111);

    /// The internal flag of a cross-group transaction's reservation. Its `pending_id` is the id
    /// that the posted transfer will have.
    pub(crate) const PROMISE: Self = Self(1 << 10);
    /// The internal flag of a row of the audit trail, which always has [`Self::SPENT`] too.
    pub(crate) const TRAIL: Self = Self(1 << 9);
    /// The internal flag of a transfer whose details are in the rows after it.
    pub(crate) const DETAILED: Self = Self::TRAIL;
    /// The internal flag of a row that records an expiry and is not a transfer.
    pub(crate) const EXPIRY: Self = Self(1 << 15);
    /// The internal flag of a row that only uses up an id and is not a transfer.
    pub(crate) const SPENT: Self = Self(1 << 14);
    /// The internal flag of a row after which the debit account is closed.
    pub(crate) const DEBIT_CLOSED: Self = Self(1 << 13);
    /// The internal flag of a row after which the credit account is closed.
    pub(crate) const CREDIT_CLOSED: Self = Self(1 << 12);
    /// The internal flag of a row after which a balance exceeds 64 bits.
    pub(crate) const WIDE: Self = Self(1 << 11);
    /// The mask of all internal flags, which are removed before a client sees the transfer.
    pub(crate) const OF_ROW: Self = Self(0b1111_1110_0000_0000);

    /// The mask of the flags for posting and voiding, the second phase of a two-phase transfer.
    pub const RESOLVING: Self = Self::POST_PENDING_TRANSFER.with(Self::VOID_PENDING_TRANSFER);
    /// The mask of both balancing flags.
    pub const BALANCING: Self = Self::BALANCING_DEBIT.with(Self::BALANCING_CREDIT);
    /// The mask of both closing flags.
    pub const CLOSING: Self = Self::CLOSING_DEBIT.with(Self::CLOSING_CREDIT);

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
}

impl BitOr for TransferFlags {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        self.with(other)
    }
}

impl fmt::Debug for TransferFlags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TransferFlags({:#b})", self.0)
    }
}
