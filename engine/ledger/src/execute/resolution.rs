//! The validation of a post or a void, which is the second phase of a two-phase transfer.
//!
//! - The rules are checked in order of precedence, and the first violation determines the status.
//! - Validation changes nothing. A valid event becomes a [`Resolution`], whose execution cannot
//!   fail: the amount is already reserved, so it exceeds no limit and overflows no balance.
//! - Fields that the event leaves at zero are inherited from the pending transfer.

use crate::execute::new_transfer::imported_timestamp;
use crate::records::account::AccountFlags;
use crate::records::status::CreateTransferStatus;
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::books::Books;
use crate::tables::outcomes::Ended;
use crate::tables::pending::{Reservation, Slot};

/// A validated post or void, with the pending transfer that it resolves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Resolution {
    pub(crate) slot: Slot,
    pub(crate) reservation: Reservation,
    pub(crate) amount: u128,
    pub(crate) timestamp: u64,
}

/// Validates a post or a void whose id is new, at timestamp `at`. `hash` is the hash of the pending
/// transfer's id.
#[inline(always)]
pub(crate) fn judge(
    books: &Books,
    event: &Transfer,
    hash: u64,
    at: u64,
) -> Result<Resolution, CreateTransferStatus> {
    use CreateTransferStatus as S;
    let flags = event.flags();
    malformed(event, flags)?;
    let Some(slot) = books.pendings.find(event.pending_id.get(), hash) else {
        return Err(not_open(books, event));
    };
    let reservation = books.pendings.reservation(slot);
    let amount = matches(event, flags, &reservation.transfer)?;
    // The timeout may have passed even though no command has processed the expiry yet.
    let expires_at = reservation.transfer.expires_at();
    if expires_at.is_some_and(|expires_at| expires_at <= at) {
        return Err(S::PendingTransferExpired);
    }
    let timestamp = if flags.has(TransferFlags::IMPORTED) {
        imported_timestamp(books, event, reservation.transfer.ledger.get(), None)?
    } else {
        at
    };
    if flags.has(TransferFlags::POST_PENDING_TRANSFER) {
        let closed = |row| books.accounts.row(row).flags.has(AccountFlags::CLOSED);
        if closed(reservation.debit) {
            return Err(S::DebitAccountAlreadyClosed);
        }
        if closed(reservation.credit) {
            return Err(S::CreditAccountAlreadyClosed);
        }
    }
    Ok(Resolution {
        slot,
        reservation,
        amount,
        timestamp,
    })
}

/// Returns the status for a post or a void whose `pending_id` names no open pending transfer.
#[cold]
fn not_open(books: &Books, event: &Transfer) -> CreateTransferStatus {
    use CreateTransferStatus as S;
    let unknown = match books.transfers.is_lost_id(event.pending_id.get()) {
        true => S::OutcomeLost,
        false => S::PendingTransferNotFound,
    };
    let Some(row) = books.transfers.find_transfer(event.pending_id.get()) else {
        return unknown;
    };
    if let Err(status) = matches(event, event.flags(), &books.transfers.row(row)) {
        return status;
    }
    match books.outcome(row) {
        Some(Ended::Posted) => S::PendingTransferAlreadyPosted,
        Some(Ended::Voided) => S::PendingTransferAlreadyVoided,
        Some(Ended::Expired) => S::PendingTransferExpired,
        // Unless the outcome is lost, it is missing only if the leader copied the pending transfer's row from old
        // history into the log without its outcome. Answer "not found", because a panic here would stop every
        // replica at this entry.
        None => unknown,
    }
}

/// Checks the rules that depend only on the event's own fields, and returns the first violation.
pub(super) fn malformed(
    event: &Transfer,
    flags: TransferFlags,
) -> Result<(), CreateTransferStatus> {
    use CreateTransferStatus as S;
    let both = flags.has(TransferFlags::POST_PENDING_TRANSFER)
        && flags.has(TransferFlags::VOID_PENDING_TRANSFER);
    let exclusive = TransferFlags::PENDING | TransferFlags::BALANCING | TransferFlags::CLOSING;
    if both || flags.has(exclusive) {
        return Err(S::FlagsAreMutuallyExclusive);
    }
    match event.pending_id.get() {
        0 => Err(S::PendingIdMustNotBeZero),
        u128::MAX => Err(S::PendingIdMustNotBeIntMax),
        id if id == event.id.get() => Err(S::PendingIdMustBeDifferent),
        _ if event.timeout.get() != 0 => Err(S::TimeoutReservedForPendingTransfer),
        _ => Ok(()),
    }
}

/// Checks that the event is consistent with the pending transfer, and returns the amount that it
/// posts or voids.
pub(crate) fn matches(
    event: &Transfer,
    flags: TransferFlags,
    pending: &Transfer,
) -> Result<u128, CreateTransferStatus> {
    use CreateTransferStatus as S;
    // A pending transfer with a `pending_id` is the reservation of a cross-group transaction, and
    // only that transaction may resolve it.
    if !pending.flags().has(TransferFlags::PENDING) || pending.pending_id.get() != 0 {
        return Err(S::PendingTransferNotPending);
    }
    let differs_id = |requested: u128, is: u128| requested != 0 && requested != is;
    if differs_id(event.debit_account_id.get(), pending.debit_account_id.get()) {
        return Err(S::PendingTransferHasDifferentDebitAccountId);
    }
    if differs_id(
        event.credit_account_id.get(),
        pending.credit_account_id.get(),
    ) {
        return Err(S::PendingTransferHasDifferentCreditAccountId);
    }
    if event.ledger.get() != 0 && event.ledger != pending.ledger {
        return Err(S::PendingTransferHasDifferentLedger);
    }
    if event.code.get() != 0 && event.code != pending.code {
        return Err(S::PendingTransferHasDifferentCode);
    }
    let voids = flags.has(TransferFlags::VOID_PENDING_TRANSFER);
    let amount = requested_amount(event, voids, pending);
    if amount > pending.amount.get() {
        return Err(S::ExceedsPendingTransferAmount);
    }
    if voids && amount < pending.amount.get() {
        return Err(S::PendingTransferHasDifferentAmount);
    }
    Ok(amount)
}

/// Returns the amount that the event requests. To request the full pending amount, a client sends 2^128 - 1 in a post,
/// and 0 in a void.
#[inline(always)]
pub(super) fn requested_amount(event: &Transfer, voids: bool, pending: &Transfer) -> u128 {
    let all = if voids { 0 } else { u128::MAX };
    let requested = event.amount.get();
    if requested == all {
        pending.amount.get()
    } else {
        requested
    }
}

/// Builds the transfer to store for a post or a void, with the omitted fields filled in from the
/// pending transfer.
pub(crate) fn complete(event: &Transfer, pending: &Transfer, resolution: &Resolution) -> Transfer {
    fill_in(event, pending, resolution.amount, resolution.timestamp)
}

/// Acts as [`complete`] for a post or a void with this final amount and timestamp.
#[inline(always)]
pub(super) fn fill_in(
    event: &Transfer,
    pending: &Transfer,
    amount: u128,
    timestamp: u64,
) -> Transfer {
    let mut stored = *event;
    stored.debit_account_id = pending.debit_account_id;
    stored.credit_account_id = pending.credit_account_id;
    stored.amount = amount.into();
    if stored.user_data_128.get() == 0 {
        stored.user_data_128 = pending.user_data_128;
    }
    if stored.user_data_64.get() == 0 {
        stored.user_data_64 = pending.user_data_64;
    }
    if stored.user_data_32.get() == 0 {
        stored.user_data_32 = pending.user_data_32;
    }
    stored.ledger = pending.ledger;
    stored.code = pending.code;
    stored.timestamp = timestamp.into();
    stored
}

/// Compares an event with the existing post or void of the same id, and returns `Exists` or the
/// first difference.
pub(crate) fn compare(
    event: &Transfer,
    existing: &Transfer,
    pending: &Transfer,
) -> CreateTransferStatus {
    use CreateTransferStatus as S;
    let differs_id = |requested: u128, is: u128| requested != 0 && requested != is;
    let voids = event.flags().has(TransferFlags::VOID_PENDING_TRANSFER);
    // A field that is zero stands for the pending transfer's value, as it did in the original
    // request.
    let or = |requested: u128, inherited: u128| if requested == 0 { inherited } else { requested };
    let user_data_64 = or(
        event.user_data_64.get().into(),
        pending.user_data_64.get().into(),
    );
    let user_data_32 = or(
        event.user_data_32.get().into(),
        pending.user_data_32.get().into(),
    );
    if differs_id(
        event.debit_account_id.get(),
        existing.debit_account_id.get(),
    ) {
        S::ExistsWithDifferentDebitAccountId
    } else if differs_id(
        event.credit_account_id.get(),
        existing.credit_account_id.get(),
    ) {
        S::ExistsWithDifferentCreditAccountId
    } else if requested_amount(event, voids, pending) != existing.amount.get() {
        S::ExistsWithDifferentAmount
    } else if or(event.user_data_128.get(), pending.user_data_128.get())
        != existing.user_data_128.get()
    {
        S::ExistsWithDifferentUserData128
    } else if user_data_64 != u128::from(existing.user_data_64.get()) {
        S::ExistsWithDifferentUserData64
    } else if user_data_32 != u128::from(existing.user_data_32.get()) {
        S::ExistsWithDifferentUserData32
    } else if event.ledger.get() != 0 && event.ledger != existing.ledger {
        S::ExistsWithDifferentLedger
    } else if event.code.get() != 0 && event.code != existing.code {
        S::ExistsWithDifferentCode
    } else {
        S::Exists
    }
}
