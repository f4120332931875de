//! A row of the transfer table: a transfer, the expiry of one, or an id that was spent.
//!
//! The 128 bytes are those of a [`Transfer`]; flag bits that no transfer has hold the rest.
//!
//! | row | fields |
//! |---|---|
//! | transfer | the transfer as stored |
//! | expiry | the moment, both accounts, amount, ledger and code of the reservation, `pending_id` names it, `timeout` and `user_data_32` are the halves of its row |
//! | spent id | the id, and the timestamp of the row before; of a transaction what is known of it ([`Record`]) |
//! | change of a credit limit | as a spent id; the account on the debit side, the limit as amount, its moment as `user_data_64`, `pending_id` is 1 + the row of the change before |

use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::credit_limit::CreditLimit;
use crate::transfer::{Transfer, TransferFlags};
use crate::transfer_table::{Record, TransferRow};

/// What a row is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RowKind {
    Transfer,
    Expiry,
    Spent,
}

/// A row, where it is or as it was read from a chapter.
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

/// A row as it is kept, in memory and in chapters.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(transparent)]
pub(crate) struct EventRow(Transfer);

const _: () = assert!(size_of::<EventRow>() == 128);

impl EventRow {
    /// The row of a transfer.
    #[inline]
    pub(crate) const fn of(transfer: &Transfer) -> Self {
        Self(*transfer)
    }

    /// The row of an id that is spent.
    pub(crate) fn spent(id: u128, timestamp: u64) -> Self {
        Self(Transfer {
            id: id.into(),
            flags: TransferFlags::SPENT.0.into(),
            timestamp: timestamp.into(),
            ..Transfer::default()
        })
    }

    /// The row of what is known of a transaction.
    pub(crate) fn record(id: u128, timestamp: u64, record: &Record) -> Self {
        let (event, status) = record.refusal.unwrap_or_default();
        let mut row = Self::spent(id, timestamp);
        let joined = |low: u64, high: u64| u128::from(high) << 64 | u128::from(low);
        row.0.user_data_128 = joined(record.first_group, record.fingerprint).into();
        row.0.amount = joined(record.gate, record.partner).into();
        row.0.user_data_64 = u64::from(event).into();
        row.0.user_data_32 = status.into();
        row.0.timeout = record.events.into();
        row
    }

    /// The row of a change of a credit limit, and of the change before it.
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

    /// The change of a credit limit, if it is one.
    pub(crate) fn as_limit(&self) -> Option<CreditLimit> {
        let is_limit = self.kind() == RowKind::Spent && self.0.debit_account_id.get() != 0;
        is_limit.then_some(CreditLimit {
            id: self.0.id,
            account_id: self.0.debit_account_id,
            amount: self.0.amount,
            timestamp: self.0.user_data_64,
            ledger: self.0.ledger,
            reserved: U32::ZERO,
        })
    }

    /// The change of the same account's limit before this one.
    pub(crate) fn limit_before(&self) -> Option<TransferRow> {
        let before = self.0.pending_id.get().checked_sub(1)?;
        u64::try_from(before).ok().map(TransferRow)
    }

    /// The record of a transaction, if the row is one.
    pub(crate) fn as_record(&self) -> Option<Record> {
        let (status, events) = (self.0.user_data_32.get(), self.0.timeout.get());
        let is_record = self.kind() == RowKind::Spent && (status != 0 || events != 0);
        is_record.then(|| Record {
            refusal: (status != 0).then_some((self.0.user_data_64.get() as u32, status)),
            first_group: self.0.user_data_128.get() as u64,
            events,
            fingerprint: (self.0.user_data_128.get() >> 64) as u64,
            gate: self.0.amount.get() as u64,
            partner: (self.0.amount.get() >> 64) as u64,
        })
    }

    /// The row of an expiry at a moment.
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

    /// The transfer that the row is, if it is one; else its fields, as far as they are set.
    #[inline]
    pub(crate) fn transfer(&self) -> Transfer {
        let mut transfer = self.0;
        transfer.flags = (transfer.flags.get() & !TransferFlags::OF_ROW.0).into();
        transfer
    }

    /// The row of these bytes.
    #[inline]
    pub(crate) fn of_bytes(bytes: [u8; 128]) -> Self {
        zerocopy::transmute!(bytes)
    }

    /// Its bytes, as they are kept.
    #[inline]
    pub(crate) fn to_bytes(self) -> [u8; 128] {
        zerocopy::transmute!(self)
    }

    /// The fields as they stand, with the flags of the row.
    #[inline]
    pub(crate) const fn fields(&self) -> &Transfer {
        &self.0
    }

    /// Which of the row's own flags are set.
    #[inline]
    pub(crate) fn has(&self, flags: TransferFlags) -> bool {
        self.0.flags().has(flags)
    }

    /// Sets flags of the row.
    #[inline]
    pub(crate) fn mark(&mut self, flags: TransferFlags) {
        self.0.flags = (self.0.flags.get() | flags.0).into();
    }

    /// The row of the reservation that an expiry ended.
    pub(crate) fn ended(&self) -> TransferRow {
        TransferRow::of_halves(self.0.timeout.get(), self.0.user_data_32.get())
    }
}
