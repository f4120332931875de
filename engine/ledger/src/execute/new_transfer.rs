//! The validation of a single-phase or pending transfer, that is, of any transfer other than a post
//! or a void.
//!
//! - The rules are checked in order of precedence, and the first violation determines the status.
//! - Validation changes nothing. A valid transfer becomes a [`Movement`], whose execution cannot
//!   fail.

use crate::memory::account_state::AccountState;
use crate::records::account::AccountFlags;
use crate::records::limits::TIMESTAMP_MAX;
use crate::records::mutants::{Mutant, is_planted};
use crate::records::status::CreateTransferStatus;
use crate::records::transfer::{NANOS_PER_SECOND, Transfer, TransferFlags};
use crate::tables::account_table::AccountRow;
use crate::tables::books::Books;

/// A validated transfer, with its accounts' rows and its final amount and timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Movement {
    pub(crate) debit: AccountRow,
    pub(crate) credit: AccountRow,
    pub(crate) amount: u128,
    pub(crate) timestamp: u64,
}

/// The rows of an event's debit and credit accounts. `None` means that the account does not exist.
pub(crate) type Sides = (Option<AccountRow>, Option<AccountRow>);

/// Validates a transfer whose id is new. `at` is the timestamp that it gets unless it is imported.
#[inline(always)]
pub(crate) fn judge(
    books: &Books,
    event: &Transfer,
    sides: Sides,
    at: u64,
) -> Result<Movement, CreateTransferStatus> {
    use CreateTransferStatus as S;
    let flags = event.flags();
    malformed(event, flags)?;
    let debit_row = sides.0.ok_or(S::DebitAccountNotFound)?;
    let credit_row = sides.1.ok_or(S::CreditAccountNotFound)?;
    let (debit, credit) = (
        books.accounts.row(debit_row),
        books.accounts.row(credit_row),
    );
    if debit.ledger != credit.ledger {
        return Err(S::AccountsMustHaveTheSameLedger);
    }
    if event.ledger.get() != debit.ledger {
        return Err(S::TransferMustHaveTheSameLedgerAsAccounts);
    }
    let timestamp = if flags.has(TransferFlags::IMPORTED) {
        imported_timestamp(books, event, debit.ledger, Some((debit, credit)))?
    } else {
        at
    };
    if debit.flags.has(AccountFlags::CLOSED) {
        return Err(S::DebitAccountAlreadyClosed);
    }
    if credit.flags.has(AccountFlags::CLOSED) {
        return Err(S::CreditAccountAlreadyClosed);
    }
    let amount = balanced(event.amount.get(), flags, debit, credit);
    overflows(amount, flags, debit, credit)?;
    let timeout = u64::from(event.timeout.get()) * NANOS_PER_SECOND;
    if timeout > TIMESTAMP_MAX.saturating_sub(timestamp) {
        return Err(S::OverflowsTimeout);
    }
    if debit.debit_exceeds_credits(amount)
        && !books.credit_limits.covers_debit(debit, amount)
        && !is_planted(Mutant::OverdraftAllowed)
    {
        return Err(S::ExceedsCredits);
    }
    if credit.credit_exceeds_debits(amount) && !books.credit_limits.covers_credit(credit, amount) {
        return Err(S::ExceedsDebits);
    }
    if flags.has(TransferFlags::PENDING) && books.pendings.full() {
        return Err(S::PendingsFull);
    }
    Ok(Movement {
        debit: debit_row,
        credit: credit_row,
        amount,
        timestamp,
    })
}

impl Transfer {
    /// Returns the status of the first rule that this transfer's own fields violate, regardless of
    /// the ledger's state.
    #[must_use]
    pub fn flaw(&self) -> Option<CreateTransferStatus> {
        match self.flags() {
            flags if flags.has(TransferFlags::RESOLVING) => {
                super::resolution::malformed(self, flags)
            }
            flags => malformed(self, flags),
        }
        .err()
    }
}

/// Checks the rules that depend only on the event's own fields, and returns the first violation.
#[inline(always)]
fn malformed(event: &Transfer, flags: TransferFlags) -> Result<(), CreateTransferStatus> {
    use CreateTransferStatus as S;
    let (debit_id, credit_id) = (event.debit_account_id.get(), event.credit_account_id.get());
    if debit_id == 0 {
        return Err(S::DebitAccountIdMustNotBeZero);
    }
    if debit_id == u128::MAX {
        return Err(S::DebitAccountIdMustNotBeIntMax);
    }
    if credit_id == 0 {
        return Err(S::CreditAccountIdMustNotBeZero);
    }
    if credit_id == u128::MAX {
        return Err(S::CreditAccountIdMustNotBeIntMax);
    }
    if debit_id == credit_id {
        return Err(S::AccountsMustBeDifferent);
    }
    if event.pending_id.get() != 0 && !flags.has(TransferFlags::PROMISE) {
        return Err(S::PendingIdMustBeZero);
    }
    if !flags.has(TransferFlags::PENDING) {
        if event.timeout.get() != 0 {
            return Err(S::TimeoutReservedForPendingTransfer);
        }
        if flags.has(TransferFlags::CLOSING) {
            return Err(S::ClosingTransferMustBePending);
        }
    }
    if event.ledger.get() == 0 {
        return Err(S::LedgerMustNotBeZero);
    }
    if event.code.get() == 0 {
        return Err(S::CodeMustNotBeZero);
    }
    Ok(())
}

/// Validates and returns the timestamp of an imported transfer. It must be later than the end of the ledger's closed
/// period, and later than the creation of both accounts in `sides`.
///
/// A post or a void passes `None`, because its pending transfer is already later than both accounts.
#[cold]
pub(crate) fn imported_timestamp(
    books: &Books,
    event: &Transfer,
    ledger: u32,
    sides: Option<(&AccountState, &AccountState)>,
) -> Result<u64, CreateTransferStatus> {
    use CreateTransferStatus as S;
    let timestamp = event.timestamp.get();
    let regresses = timestamp <= books.transfers.last_timestamp()
        || books.ledger_states.is_closed(ledger, timestamp);
    if regresses || books.accounts.has_timestamp(timestamp) {
        return Err(S::ImportedEventTimestampMustNotRegress);
    }
    if let Some((debit, credit)) = sides {
        if timestamp <= debit.timestamp {
            return Err(S::ImportedEventTimestampMustPostdateDebitAccount);
        }
        if timestamp <= credit.timestamp {
            return Err(S::ImportedEventTimestampMustPostdateCreditAccount);
        }
        if event.timeout.get() != 0 {
            return Err(S::ImportedEventTimeoutMustBeZero);
        }
    }
    Ok(timestamp)
}

/// Returns the amount to move. A balancing flag reduces the event's amount to what the account has
/// available.
#[inline(always)]
fn balanced(
    amount: u128,
    flags: TransferFlags,
    debit: &AccountState,
    credit: &AccountState,
) -> u128 {
    let mut amount = amount;
    if flags.has(TransferFlags::BALANCING_DEBIT) {
        let debits = debit.debits_posted + debit.debits_pending;
        amount = amount.min(debit.credits_posted.saturating_sub(debits));
    }
    if flags.has(TransferFlags::BALANCING_CREDIT) {
        let credits = credit.credits_posted + credit.credits_pending;
        amount = amount.min(credit.debits_posted.saturating_sub(credits));
    }
    amount
}

/// Checks that adding the amount overflows no balance. The sum of the pending and the posted balance is at least as
/// large as either, so one addition per account is enough to detect any overflow.
#[inline(always)]
fn overflows(
    amount: u128,
    flags: TransferFlags,
    debit: &AccountState,
    credit: &AccountState,
) -> Result<(), CreateTransferStatus> {
    let debits = (debit.debits_pending + debit.debits_posted).checked_add(amount);
    let credits = (credit.credits_pending + credit.credits_posted).checked_add(amount);
    if debits.is_some() && credits.is_some() {
        return Ok(());
    }
    Err(overflowing(amount, flags, debit, credit))
}

#[cold]
fn overflowing(
    amount: u128,
    flags: TransferFlags,
    debit: &AccountState,
    credit: &AccountState,
) -> CreateTransferStatus {
    use CreateTransferStatus as S;
    let passes = |sum: u128| sum.checked_add(amount).is_none();
    let pending = flags.has(TransferFlags::PENDING);
    if pending && passes(debit.debits_pending) {
        S::OverflowsDebitsPending
    } else if pending && passes(credit.credits_pending) {
        S::OverflowsCreditsPending
    } else if passes(debit.debits_posted) {
        S::OverflowsDebitsPosted
    } else if passes(credit.credits_posted) {
        S::OverflowsCreditsPosted
    } else if passes(debit.debits_pending + debit.debits_posted) {
        S::OverflowsDebits
    } else {
        S::OverflowsCredits
    }
}

/// Compares an event with the existing transfer of the same id, and returns `Exists` or the first
/// difference.
pub(crate) fn compare(event: &Transfer, existing: &Transfer) -> CreateTransferStatus {
    use CreateTransferStatus as S;
    // A balancing transfer may have moved less than was requested, so any amount at or above the
    // stored one counts as the same request.
    let amount_differs = if event.flags().has(TransferFlags::BALANCING) {
        event.amount.get() < existing.amount.get()
    } else {
        event.amount != existing.amount
    };
    if event.debit_account_id != existing.debit_account_id {
        S::ExistsWithDifferentDebitAccountId
    } else if event.credit_account_id != existing.credit_account_id {
        S::ExistsWithDifferentCreditAccountId
    } else if amount_differs {
        S::ExistsWithDifferentAmount
    } else if event.user_data_128 != existing.user_data_128 {
        S::ExistsWithDifferentUserData128
    } else if event.user_data_64 != existing.user_data_64 {
        S::ExistsWithDifferentUserData64
    } else if event.user_data_32 != existing.user_data_32 {
        S::ExistsWithDifferentUserData32
    } else if event.ledger != existing.ledger {
        S::ExistsWithDifferentLedger
    } else if event.code != existing.code {
        S::ExistsWithDifferentCode
    } else {
        S::Exists
    }
}
