//! A row of the transfer table, which holds a transfer, an expiry or a spent id.
//!
//! A *spent id* is an id that is used up without being a transfer. It belongs to a permanently
//! failed transfer, to the record of a cross-group transaction, or to a change of a credit limit.
//!
//! Every row has the 128-byte layout of a [`Transfer`]. Flag bits that no transfer uses give the
//! kind of the row.
//!
//! - A transfer's row is the transfer as stored.
//! - An expiry's row has the time of the expiry, and the pending transfer's accounts, amount,
//!   ledger and code. `pending_id` is that transfer's id, and `timeout` and `user_data_32` are the
//!   halves of its row number.
//! - A spent id's row has that id, and repeats the previous row's timestamp. A transaction's row also
//!   holds its [`Record`].
//! - A change of a credit limit is stored like a spent id. The account is on the debit side,
//!   `amount` is the limit, `user_data_64` is the time, and `pending_id` is 1 + the row of the
//!   previous change.
//! - A row of the audit trail is stored like a spent id too, and no client sees it. If its id is 0, the
//!   bytes between the id and the flags are part of an audit record. Otherwise it is a *key row*, whose
//!   id is the lookup key of the audit record that follows. A key row has a fingerprint on the credit
//!   side and the time in `user_data_64`.
//! - A *piece* holds up to 100 bytes of details, such as an attachment. It is stored like a part of an audit record,
//!   with the flag `PIECE`. The pieces of a transfer follow that transfer. The pieces of a *note* (a write-once value
//!   under a key) follow a key row that also has the flag `PIECE`.
//! - A change of an account's attachment is stored like a part of an audit record, with the flag `ATTACHMENT_CHANGE`.
//!   The account is on the debit side, `code` is the [`AttachmentChange`], and `user_data_64` is the time.
//! - *Padding* fills the last chapter that a new group has inherited in a split. It is stored like an empty part of an
//!   audit record, with the flag `PADDING`. `user_data_64` is the number of the row after the padding.

use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::memory::account_state::AccountState;
use crate::records::change::AttachmentChange;
use crate::records::credit_limit::CreditLimit;
use crate::records::pieces::Content;
use crate::records::row::{Ending, Record, TransferRow};
use crate::records::transfer::{Transfer, TransferFlags};

/// The bit in the `user_data_64` of a transaction's record that says that it has an [`Ending`].
const HAS_ENDING: u64 = 1 << 63;

/// An audit record is spread over several rows. These constants give the offset and the size of the record's bytes
/// within each row.
const TRAIL_START: usize = size_of::<u128>();
pub(crate) const TRAIL_BYTES: usize = core::mem::offset_of!(Transfer, flags) - TRAIL_START;
/// The flag that marks the first row of a record of the audit trail.
const TRAIL_FIRST: TransferFlags = TransferFlags::LINKED;
/// `PIECE` marks a row that holds a piece of details, and `LAST_PIECE` marks the final piece of those details.
const PIECE: TransferFlags = TransferFlags::BALANCING_DEBIT;
const LAST_PIECE: TransferFlags = TransferFlags::BALANCING_CREDIT;
/// The flag that marks the replacement or the erasure of an account's attachment.
const ATTACHMENT_CHANGE: TransferFlags = TransferFlags::CLOSING_DEBIT;
const PADDING: TransferFlags = TransferFlags::CLOSING_CREDIT;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowKind {
    Transfer,
    Expiry,
    Spent,
}

/// A row that is either borrowed from memory or copied out of a chapter.
pub(crate) enum RowRef<'a> {
    InMemory(&'a EventRow),
    Read(EventRow),
}

impl core::ops::Deref for RowRef<'_> {
    type Target = EventRow;

    #[inline]
    fn deref(&self) -> &EventRow {
        match self {
            Self::InMemory(row) => row,
            Self::Read(row) => row,
        }
    }
}

/// A row of the transfer table as it is stored, both in memory and in chapters.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(transparent)]
pub(crate) struct EventRow(Transfer);

const _: () = assert!(size_of::<EventRow>() == 128);

impl EventRow {
    #[inline]
    pub(crate) const fn of(transfer: &Transfer) -> Self {
        Self(*transfer)
    }

    /// Sets the timestamp. Copying a whole event and stamping it afterwards is faster than copying its fields.
    #[inline(always)]
    pub(crate) fn stamp(&mut self, timestamp: u64) {
        self.0.timestamp = timestamp.into();
    }

    /// Builds the row for an id that is used up without being a transfer.
    pub(crate) fn spent(id: u128, timestamp: u64) -> Self {
        Self(Transfer {
            id: id.into(),
            flags: TransferFlags::SPENT.0.into(),
            timestamp: timestamp.into(),
            ..Transfer::default()
        })
    }

    /// Builds the row that stores this group's record of a cross-group transaction.
    pub(crate) fn record(id: u128, timestamp: u64, record: &Record) -> Self {
        let (event, status) = record.refusal.unwrap_or_default();
        let mut row = Self::spent(id, timestamp);
        let joined = |low: u64, high: u64| u128::from(high) << 64 | u128::from(low);
        row.0.user_data_128 = joined(record.first_group, record.fingerprint).into();
        row.0.amount = joined(record.gate, record.partner).into();
        row.0.user_data_64 = (u64::from(record.groups) << 32 | u64::from(event)).into();
        if let Some(ending) = record.ending {
            row.0.user_data_64 |= HAS_ENDING | u64::from(ending.skipped as u8) << 48;
            row.0.pending_id = joined(ending.timestamp, record.events_hash).into();
            row.0.credit_account_id = joined(ending.since, u64::from(ending.skipped >> 8)).into();
        }
        row.0.user_data_32 = status.into();
        row.0.timeout = record.events.into();
        row
    }

    /// Builds the row for a change of a credit limit. `before` is the row of the account's previous
    /// change.
    pub(crate) fn credit_limit(
        change: &CreditLimit,
        before: Option<TransferRow>,
        timestamp: u64,
    ) -> Self {
        let mut row = Self::spent(change.id.get(), timestamp);
        row.0.debit_account_id = change.account_id;
        row.0.amount = change.amount;
        row.0.ledger = change.ledger;
        row.0.user_data_64 = change.timestamp;
        row.0.pending_id = before.map_or(0, |before| u128::from(before.0) + 1).into();
        row
    }

    /// Builds a row with up to [`TRAIL_BYTES`] of a record of the audit trail.
    pub(crate) fn trail(bytes: &[u8], is_first: bool, timestamp: u64) -> Self {
        let mut row = Self::spent(0, timestamp);
        row.add_flags(TransferFlags::TRAIL);
        if is_first {
            row.add_flags(TRAIL_FIRST);
        }
        row.as_mut_bytes()[TRAIL_START..][..bytes.len()].copy_from_slice(bytes);
        row
    }

    /// Builds a key row, whose id is the lookup key of the audit record that follows. `at` is the time
    /// of that record.
    pub(crate) fn trail_key(id: u128, fingerprint: u128, at: u64, timestamp: u64) -> Self {
        let mut row = Self::spent(id, timestamp);
        row.add_flags(TransferFlags::TRAIL);
        (row.0.credit_account_id, row.0.user_data_64) = (fingerprint.into(), at.into());
        row
    }

    /// Returns the fingerprint and the time if this is the key row of an audit record, and `None` otherwise.
    pub(crate) fn as_trail_key(&self) -> Option<(u128, u64)> {
        let is_key = self.is_hidden() && self.has_id();
        is_key.then(|| (self.0.credit_account_id.get(), self.0.user_data_64.get()))
    }

    /// Returns whether the row is internal, because it holds a part of the audit trail, of a record's details, or of a
    /// note (a write-once value under a key).
    pub(crate) fn is_hidden(&self) -> bool {
        self.has(TransferFlags::TRAIL) && self.has(TransferFlags::SPENT)
    }

    /// Returns whether the row is a transfer that has details.
    pub(crate) fn is_detailed(&self) -> bool {
        self.has(TransferFlags::DETAILED) && !self.has(TransferFlags::SPENT)
    }

    #[inline]
    pub(crate) fn piece(content: &Content, is_last: bool, timestamp: u64) -> Self {
        let mut row = Self::trail(content.as_bytes(), false, timestamp);
        row.add_flags(if is_last { PIECE | LAST_PIECE } else { PIECE });
        row
    }

    /// If the row holds a piece of a record's details, returns its bytes and whether it is the last piece.
    pub(crate) fn as_piece(&self) -> Option<(Content, bool)> {
        (self.is_hidden() && self.has(PIECE) && !self.has_id()).then_some(())?;
        Some((
            Content::read_from_prefix(self.trail_bytes()).ok()?.0,
            self.has(LAST_PIECE),
        ))
    }

    /// Builds the row for a change of an account's attachment at the time `at`.
    pub(crate) fn attachment_change(
        account: &AccountState,
        change: AttachmentChange,
        at: u64,
        timestamp: u64,
    ) -> Self {
        let mut row = Self::trail(&[], false, timestamp);
        row.add_flags(ATTACHMENT_CHANGE);
        (row.0.debit_account_id, row.0.ledger) = (account.id.into(), account.ledger.into());
        (row.0.code, row.0.user_data_64) = ((change as u16).into(), at.into());
        row
    }

    pub(crate) fn is_attachment_change(&self) -> bool {
        self.is_hidden() && self.has(ATTACHMENT_CHANGE)
    }

    pub(crate) fn padding(end: usize, timestamp: u64) -> Self {
        let mut row = Self::trail(&[], false, timestamp);
        row.add_flags(PADDING);
        row.0.user_data_64.set(end as u64);
        row
    }

    /// If this row is padding, returns the number of the first row after the padding.
    pub(crate) fn end_of_padding(&self) -> Option<usize> {
        (self.is_hidden() && self.has(PADDING)).then(|| self.0.user_data_64.get() as usize)
    }

    /// Marks a key row as the first row of a note. Access to the note is governed by the client's rights in `ledger`.
    pub(crate) fn of_note_in(mut self, ledger: u32) -> Self {
        self.add_flags(PIECE);
        self.0.user_data_32.set(ledger);
        self
    }

    /// Returns the ledger of a note's key row, or `None` for any other row.
    pub(crate) fn note_ledger(&self) -> Option<u32> {
        (self.as_trail_key().is_some() && self.has(PIECE)).then(|| self.0.user_data_32.get())
    }

    pub(crate) fn begins_trail_record(&self) -> bool {
        self.is_hidden() && self.has(TRAIL_FIRST)
    }

    pub(crate) fn trail_bytes(&self) -> &[u8] {
        &self.as_bytes()[TRAIL_START..][..TRAIL_BYTES]
    }

    /// Returns whether the row is a spent id that does not belong to the audit trail.
    fn is_plain_spent(&self) -> bool {
        self.kind() == RowKind::Spent && !self.has(TransferFlags::TRAIL)
    }

    /// Returns whether the row has an id, by which the indexes find it.
    #[inline]
    pub(crate) fn has_id(&self) -> bool {
        self.kind() != RowKind::Expiry && !(self.has(TransferFlags::TRAIL) && self.0.id == 0)
    }

    /// Returns the change of a credit limit that this row stores, or `None` for any other row.
    pub(crate) fn as_limit(&self) -> Option<CreditLimit> {
        let is_limit = self.is_plain_spent() && self.0.debit_account_id.get() != 0;
        is_limit.then_some(CreditLimit {
            id: self.0.id,
            account_id: self.0.debit_account_id,
            amount: self.0.amount,
            timestamp: self.0.user_data_64,
            ledger: self.0.ledger,
            reserved: U32::ZERO,
        })
    }

    /// Returns the row of the previous change to the same account's credit limit.
    pub(crate) fn limit_before(&self) -> Option<TransferRow> {
        let before = self.0.pending_id.get().checked_sub(1)?;
        u64::try_from(before).ok().map(TransferRow)
    }

    /// Returns the transaction record that this row stores, or `None` for any other row.
    pub(crate) fn as_record(&self) -> Option<Record> {
        let (status, events) = (self.0.user_data_32.get(), self.0.timeout.get());
        let is_record = self.is_plain_spent() && (status != 0 || events != 0);
        is_record.then(|| Record {
            refusal: (status != 0).then_some((self.0.user_data_64.get() as u32, status)),
            first_group: self.0.user_data_128.get() as u64,
            events,
            fingerprint: (self.0.user_data_128.get() >> 64) as u64,
            gate: self.0.amount.get() as u64,
            partner: (self.0.amount.get() >> 64) as u64,
            groups: (self.0.user_data_64.get() >> 32) as u16,
            events_hash: (self.0.pending_id.get() >> 64) as u64,
            ending: self.ends_intent().then(|| Ending {
                timestamp: self.0.pending_id.get() as u64,
                skipped: ((self.0.credit_account_id.get() >> 64) as u32) << 8
                    | u32::from((self.0.user_data_64.get() >> 48) as u8),
                since: self.0.credit_account_id.get() as u64,
            }),
        })
    }

    /// Returns whether the row records the end of a cross-group transaction in the form used from
    /// format level 5 on. No client sees such a row.
    pub(crate) fn ends_intent(&self) -> bool {
        self.is_plain_spent()
            && self.0.debit_account_id == 0
            && self.0.user_data_64.get() & HAS_ENDING != 0
    }

    /// Builds the row for the expiry of the pending transfer that is stored at `row`.
    pub(crate) fn expiry(pending: &Transfer, row: TransferRow, timestamp: u64) -> Self {
        Self(Transfer {
            debit_account_id: pending.debit_account_id,
            credit_account_id: pending.credit_account_id,
            amount: pending.amount,
            pending_id: pending.id,
            timeout: row.halves().0.into(),
            user_data_32: row.halves().1.into(),
            ledger: pending.ledger,
            code: pending.code,
            flags: TransferFlags::EXPIRY.0.into(),
            timestamp: timestamp.into(),
            ..Transfer::default()
        })
    }

    #[inline]
    pub(crate) fn kind(&self) -> RowKind {
        let flags = self.0.flags();
        if !flags.has(TransferFlags::EXPIRY.with(TransferFlags::SPENT)) {
            RowKind::Transfer
        } else if flags.has(TransferFlags::EXPIRY) {
            RowKind::Expiry
        } else {
            RowKind::Spent
        }
    }

    /// Returns the row as a transfer, without the internal flags. For other kinds of rows, only
    /// some fields are meaningful.
    #[inline]
    pub(crate) fn transfer(&self) -> Transfer {
        let mut transfer = self.0;
        transfer.flags = (transfer.flags.get() & !TransferFlags::OF_ROW.0).into();
        transfer
    }

    #[inline]
    pub(crate) fn of_bytes(bytes: [u8; 128]) -> Self {
        zerocopy::transmute!(bytes)
    }

    #[cfg(test)]
    pub(crate) fn to_bytes(self) -> [u8; 128] {
        zerocopy::transmute!(self)
    }

    /// Returns the row's raw fields, including the internal flags.
    #[inline]
    pub(crate) const fn fields(&self) -> &Transfer {
        &self.0
    }

    /// Returns whether the row has any of `flags`, which may be internal flags.
    #[inline]
    pub(crate) fn has(&self, flags: TransferFlags) -> bool {
        self.0.flags().has(flags)
    }

    /// Sets internal flags on the row.
    #[inline]
    pub(crate) fn add_flags(&mut self, flags: TransferFlags) {
        self.0.flags = (self.0.flags.get() | flags.0).into();
    }

    /// Returns the row of the pending transfer that this expiry row refers to.
    pub(crate) fn ended(&self) -> TransferRow {
        TransferRow::of_halves(self.0.timeout.get(), self.0.user_data_32.get())
    }
}

#[test]
fn a_record_keeps_the_spacing_of_timestamps_in_the_narrowest_lane() {
    let ending = Ending {
        timestamp: 5,
        skipped: (1 << 20) - 3,
        since: u64::MAX,
    };
    let record = Record {
        ending: Some(ending),
        ..Record::FOREIGN
    };
    let stored = EventRow::record(1, 9, &record).as_record();
    assert_eq!(stored.and_then(|record| record.ending), Some(ending));
}
