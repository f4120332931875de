//! The format of a change: a transfer or an expiry, with both accounts as they were right after it.
//!
//! ```text
//! offset  bytes  field                          offset  bytes  field
//!      0     16  transfer_id                       128    112  debit account: id, debits_pending,
//!     16     16  transfer_amount                               debits_posted, credits_pending,
//!     32     16  transfer_pending_id                           credits_posted, user_data_128 (16),
//!     48     16  transfer_user_data_128                        user_data_64 (8), user_data_32 (4),
//!     64      8  transfer_user_data_64                         code (2), flags (2)
//!     72      4  transfer_user_data_32             240    112  credit account: the same
//!     76      4  transfer_timeout                  352      8  timestamp
//!     80      2  transfer_code                     360      8  transfer_timestamp
//!     82      2  transfer_flags                    368      8  debit_account_timestamp
//!     84      4  ledger                            376      8  credit_account_timestamp
//!     88      1  kind                  [`ChangeKind`]
//!     89     39  reserved              0
//! ```
//!
//! - The layout is TigerBeetle's `ChangeEvent`; kind 5 and [`Change`] are Quorate's own.
//! - For an expiry, the transfer is the pending transfer that expired, and `timestamp` is the time of
//!   the expiry.

use zerocopy::little_endian::{U16, U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::records::filter::Period;
use crate::records::transfer::TransferFlags;

/// The kind of a change in the change stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ChangeKind {
    /// A single-phase transfer moved its amount immediately.
    SinglePhase = 0,
    /// A pending transfer reserved its amount.
    Pending = 1,
    /// A pending transfer was posted, in full or in part.
    Posted = 2,
    /// A pending transfer was voided.
    Voided = 3,
    /// A pending transfer expired because its timeout had passed.
    Expired = 4,
    /// An id was used up without moving money, for example by a refused transfer. If the change
    /// names a debit account, it set that account's credit limit to `transfer_amount`, unless it is
    /// a [change of an attachment](ChangeEvent::attachment_change). This kind is Quorate's own, and only
    /// `get_changes` returns it.
    Spent = 5,
}

impl ChangeKind {
    /// Converts a number from the wire format to a kind. Returns `None` for an unknown number.
    #[must_use]
    pub const fn from_number(number: u8) -> Option<Self> {
        Some(match number {
            0 => Self::SinglePhase,
            1 => Self::Pending,
            2 => Self::Posted,
            3 => Self::Voided,
            4 => Self::Expired,
            5 => Self::Spent,
            _ => return None,
        })
    }
}

/// What has happened to the attachment of an account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AttachmentChange {
    /// The account's attachment was replaced.
    Replaced = 1,
    /// The account's attachment was erased.
    Erased = 2,
}

/// An account within a change: its balances and flags are those right after the change.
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
pub struct ChangedAccount {
    /// The account's id. All fields of this struct mean the same as in [`crate::account::Account`].
    pub id: U128,
    /// The account's pending debits after the change.
    pub debits_pending: U128,
    /// The account's posted debits after the change.
    pub debits_posted: U128,
    /// The account's pending credits after the change.
    pub credits_pending: U128,
    /// The account's posted credits after the change.
    pub credits_posted: U128,
    /// The 128-bit user data that the account was created with.
    pub user_data_128: U128,
    /// The 64-bit user data that the account was created with.
    pub user_data_64: U64,
    /// The 32-bit user data that the account was created with.
    pub user_data_32: U32,
    /// The code that the account was created with.
    pub code: U16,
    /// The account's flags after the change, which may have closed or reopened the account.
    pub flags: U16,
}

/// One change: a result of `get_change_events`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct ChangeEvent {
    /// The transfer's id. For an expiry, this and the other `transfer_` fields describe the pending
    /// transfer that expired.
    pub transfer_id: U128,
    /// The amount that was moved, reserved or released.
    pub transfer_amount: U128,
    /// The id of the pending transfer that a post or a void resolved.
    pub transfer_pending_id: U128,
    /// The transfer's 128-bit user data.
    pub transfer_user_data_128: U128,
    /// The transfer's 64-bit user data.
    pub transfer_user_data_64: U64,
    /// The transfer's 32-bit user data.
    pub transfer_user_data_32: U32,
    /// The transfer's timeout in seconds.
    pub transfer_timeout: U32,
    /// The transfer's code.
    pub transfer_code: U16,
    /// The transfer's [`crate::transfer::TransferFlags`], as bits.
    pub transfer_flags: U16,
    /// The ledger of the transfer and of both accounts.
    pub ledger: U32,
    /// The [`ChangeKind`] of this change, as a number.
    pub kind: u8,
    /// Reserved; always zero.
    pub reserved: [u8; 39],
    /// The account that is debited.
    pub debit_account: ChangedAccount,
    /// The account that is credited.
    pub credit_account: ChangedAccount,
    /// The time of the change in nanoseconds since the Unix epoch.
    pub timestamp: U64,
    /// The creation time of the transfer. It is earlier than `timestamp` only for an expiry.
    pub transfer_timestamp: U64,
    /// The creation time of the debit account.
    pub debit_account_timestamp: U64,
    /// The creation time of the credit account.
    pub credit_account_timestamp: U64,
}

impl ChangeEvent {
    /// Returns the kind of the change, or `None` if it comes from a newer version.
    #[must_use]
    pub const fn kind(&self) -> Option<ChangeKind> {
        ChangeKind::from_number(self.kind)
    }

    /// Returns whether this change only keeps the sequence numbers free of gaps. It appears as the
    /// spent id 0, in place of an internal row such as the record of a cross-group transaction.
    #[must_use]
    pub const fn is_placeholder(&self) -> bool {
        self.has_no_id() && self.attachment_change().is_none()
    }

    /// Returns what has happened to the attachment of `debit_account`, or `None` for any other change. Such a change has
    /// only the account's id, the ledger and the timestamp.
    #[must_use]
    pub const fn attachment_change(&self) -> Option<AttachmentChange> {
        match self.transfer_code.get() {
            1 if self.has_no_id() => Some(AttachmentChange::Replaced),
            2 if self.has_no_id() => Some(AttachmentChange::Erased),
            _ => None,
        }
    }

    const fn has_no_id(&self) -> bool {
        self.kind == ChangeKind::Spent as u8 && self.transfer_id.get() == 0
    }

    /// Returns the flags of the transfer.
    #[must_use]
    pub fn transfer_flags(&self) -> TransferFlags {
        TransferFlags(self.transfer_flags.get())
    }
}

const _: () = assert!(size_of::<ChangeEvent>() == 384);
const _: () = assert!(size_of::<ChangedAccount>() == 112);

/// A filter that selects changes by time: the body of `get_change_events`, 64 bytes.
///
/// Offsets: `timestamp_min` 0, `timestamp_max` 8, `limit` 16, `reserved` 20.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct ChangeEventsFilter {
    /// The earliest timestamp to include, or 0 for no lower bound.
    pub timestamp_min: U64,
    /// The latest timestamp to include, or 0 for no upper bound.
    pub timestamp_max: U64,
    /// The maximum number of changes to return; must not be zero.
    pub limit: U32,
    /// Reserved; must be zero.
    pub reserved: [u8; 44],
}

const _: () = assert!(size_of::<ChangeEventsFilter>() == 64);

impl ChangeEventsFilter {
    /// Returns the filter's time range, or `None` if the filter is invalid.
    pub(crate) fn period(&self) -> Option<Period> {
        let (min, max) = (self.timestamp_min, self.timestamp_max);
        Period::of_filter(min, max, self.limit, &self.reserved)
    }
}

/// The position of a reader in the stream of changes: the body of `get_changes` (Quorate's own), 64
/// bytes.
///
/// Offsets: `number_min` 0, `timestamp_min` 8, `limit` 16, `reserved` 20.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct ChangesFilter {
    /// The number of the first change to send; changes are numbered from 0 without a gap.
    pub number_min: U64,
    /// The earliest timestamp to include, or 0 for no lower bound. A change must satisfy both this
    /// bound and `number_min`.
    pub timestamp_min: U64,
    /// The maximum number of changes to return; must not be zero.
    pub limit: U32,
    /// Reserved; must be zero.
    pub reserved: [u8; 44],
}

const _: () = assert!(size_of::<ChangesFilter>() == 64);

impl ChangesFilter {
    /// Set the first reserved byte to this value to skip the rows whose loss an operator has
    /// accepted, and their expiries. Without it, a read that reaches such rows gets no answer.
    pub const WITHOUT_LOST_ROWS: u8 = 1;

    /// Set the first reserved byte to this value to include the changes that a group inherited when it
    /// was split off its parent.
    pub const WITH_INHERITED_ROWS: u8 = 2;

    /// Set the first reserved byte to this value to skip placeholders (unless one is the reply's first change), and to
    /// get a [bookmark](Change::bookmark) after a long run of skipped rows.
    ///
    /// The reply ends with that bookmark, even if more changes follow.
    pub const WITHOUT_PLACEHOLDERS: u8 = 3;

    /// Set the first reserved byte to this value to get only a bookmark near the end of the stream. The reply is empty
    /// if none of the last rows is suitable for a bookmark.
    pub const LAST_BOOKMARK: u8 = 4;

    /// The first reserved byte of a filter from [`Self::set_account`].
    const OF_ACCOUNT: u8 = 5;

    /// Acts as [`Self::WITHOUT_PLACEHOLDERS`], and also skips the changes that do not name this account. The first
    /// change is returned whichever account it names.
    pub fn set_account(&mut self, id: u128) {
        self.reserved[0] = Self::OF_ACCOUNT;
        self.reserved[4..20].copy_from_slice(&id.to_le_bytes());
    }

    pub(crate) fn account(&self) -> Option<u128> {
        let id = U128::read_from_prefix(&self.reserved[4..]).ok()?.0;
        (self.reserved[0] == Self::OF_ACCOUNT).then(|| id.get())
    }

    pub(crate) const fn has_inherited_rows(&self) -> bool {
        self.reserved[0] == Self::WITH_INHERITED_ROWS
    }

    pub(crate) const fn skips_lost_rows(&self) -> bool {
        self.reserved[0] == Self::WITHOUT_LOST_ROWS
    }

    pub(crate) fn is_sound(&self) -> bool {
        let mut reserved = self.reserved;
        if self.account().is_some() {
            reserved[4..20].fill(0);
        }
        let reserved = &reserved[usize::from(reserved[0] <= Self::OF_ACCOUNT)..];
        Period::of_filter(self.timestamp_min, 0.into(), self.limit, reserved).is_some()
    }
}

/// A change with its number: a result of `get_changes` (Quorate's own), 400 bytes.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct Change {
    /// The sequence number of the change within its group. It is the same on every replica and
    /// never changes.
    pub number: U64,
    /// The lowest bit is the flag that [`Self::has_details`] returns, and the other bits are zero.
    pub reserved: U64,
    /// The change itself. For [`ChangeKind::Spent`] only `transfer_id` and `kind` are set, except
    /// that a change of a credit limit also sets the amount, ledger, timestamp and debit account
    /// id. See also [`ChangeEvent::attachment_change`].
    pub event: ChangeEvent,
}

const _: () = assert!(size_of::<Change>() == 400);

impl Change {
    /// Returns whether the change is a transfer that has [details](crate::details).
    #[must_use]
    pub const fn has_details(&self) -> bool {
        self.reserved.get() & 1 == 1
    }

    /// Returns a *bookmark*, which is an empty change that only advances a reader's cursor. The reader thus gets past
    /// the rows that it may not see, and need not scan them at every poll. `time` is the row's own timestamp, which
    /// lets the reader detect that a restore has replaced the row.
    #[must_use]
    pub fn bookmark(number: u64, time: u64) -> Self {
        let mut bookmark = Self::placeholder(number);
        let check = xxhash_rust::xxh3::xxh3_64_with_seed(&time.to_le_bytes(), number);
        bookmark.event.transfer_user_data_64.set(check | 1);
        bookmark
    }

    /// Returns whether this is a [bookmark](Self::bookmark).
    #[must_use]
    pub const fn is_bookmark(&self) -> bool {
        self.event.is_placeholder() && self.event.transfer_user_data_64.get() != 0
    }

    /// Returns the change that stands for an internal row.
    #[must_use]
    pub fn placeholder(number: u64) -> Self {
        let mut placeholder = <Self as zerocopy::FromZeros>::new_zeroed();
        (placeholder.number, placeholder.event.kind) = (number.into(), ChangeKind::Spent as u8);
        placeholder
    }
}
