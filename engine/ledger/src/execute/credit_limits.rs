//! The rules for setting credit limits.
//!
//! - A limit is looked up only when a transfer would otherwise be refused, so accounts that are not
//!   overdrawn pay nothing for the feature.
//! - Each change is a row in the transfer table under its own id. It links to the previous change
//!   of the same account.
//! - Lowering a limit below an account's current overdraft undoes nothing. It only refuses further
//!   overdrafts.

use raft::state_machine::RestoreError;

use crate::records::account::AccountFlags;
use crate::records::credit_limit::CreditLimit;
use crate::records::row::TransferRow;
use crate::records::status::{CreateResult, CreditLimitStatus};
use crate::tables::account_table::AccountRow;
use crate::tables::books::Books;
use crate::tables::digest::Digest;
use crate::tables::limit_table::LimitState;

/// The flags that restrict an account's balance. Only an account with one of them can have a credit
/// limit.
const LIMITED: AccountFlags =
    AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS.with(AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS);

impl Books {
    /// Restores the next credit limit of a snapshot whose transfer table has `rows` rows. The
    /// accounts must have been restored already.
    pub(crate) fn restore_limit(
        &mut self,
        element: &[u8],
        rows: u64,
        malformed: RestoreError,
    ) -> Result<(), RestoreError> {
        let (amount, rest) = element.split_first_chunk().ok_or(malformed)?;
        let (account, rest) = rest.split_first_chunk().ok_or(malformed)?;
        let change = rest.first_chunk().ok_or(malformed)?;
        let limit = LimitState {
            amount: u128::from_le_bytes(*amount),
            account: u32::from_le_bytes(*account),
            change: u64::from_le_bytes(*change),
            reserved: 0,
        };
        if limit.account as usize >= self.accounts.len() || limit.change >= rows {
            return Err(malformed);
        }
        let account = self.accounts.row_mut(AccountRow(limit.account));
        if account.credit_limit != 0 || !account.flags.has(LIMITED) {
            return Err(malformed);
        }
        self.credit_limits.rows.push(limit);
        account.credit_limit = self.credit_limits.len() as u32;
        Ok(())
    }

    /// Validates a change of a credit limit, and applies it with timestamp `at` if it is valid.
    pub(crate) fn set_limit(
        &mut self,
        digest: &mut Digest,
        event: &CreditLimit,
        at: u64,
    ) -> CreateResult {
        use CreditLimitStatus as S;
        let (status, at) = match self.judge_limit(event) {
            Err((S::Exists, then)) => (S::Exists, then),
            Err((status, _)) => (status, at),
            Ok(row) => {
                self.change_limit(digest, event, row, at);
                (S::Created, at)
            }
        };
        CreateResult::new(at, status.number())
    }

    /// Validates a change of a credit limit and returns the account's row. An error has the status
    /// of the first violated rule and, for `Exists`, the timestamp of the original change.
    fn judge_limit(&self, event: &CreditLimit) -> Result<AccountRow, (CreditLimitStatus, u64)> {
        use CreditLimitStatus as S;
        let fail = |status| Err((status, 0));
        let id = event.id.get();
        if event.timestamp.get() != 0 {
            return fail(S::TimestampMustBeZero);
        }
        if event.reserved.get() != 0 {
            return fail(S::ReservedField);
        }
        if id == 0 {
            return fail(S::IdMustNotBeZero);
        }
        if id == u128::MAX {
            return fail(S::IdMustNotBeIntMax);
        }
        if let Some(row) = self.transfers.event_of(id) {
            let Some(known) = row.as_limit() else {
                return fail(S::IdAlreadyTaken);
            };
            return Err(if known.account_id != event.account_id {
                (S::ExistsWithDifferentAccountId, 0)
            } else if known.amount != event.amount {
                (S::ExistsWithDifferentAmount, 0)
            } else {
                (S::Exists, known.timestamp.get())
            });
        }
        if self.transactions.has_promised(id) {
            return fail(S::IdAlreadyTaken);
        }
        if self.transfers.full() {
            return fail(S::TransfersFull);
        }
        let Some(row) = self.accounts.find(event.account_id.get()) else {
            return fail(S::AccountNotFound);
        };
        let account = self.accounts.row(row);
        if account.ledger != event.ledger.get() {
            return fail(S::MustHaveTheSameLedgerAsAccount);
        }
        if !account.flags.has(LIMITED) {
            return fail(S::AccountIsUnlimited);
        }
        Ok(row)
    }

    fn change_limit(&mut self, digest: &mut Digest, event: &CreditLimit, row: AccountRow, at: u64) {
        let stored = CreditLimit {
            timestamp: at.into(),
            ..*event
        };
        let place = (self.accounts.row(row).credit_limit as usize).checked_sub(1);
        let before = place.map(|place| TransferRow(self.credit_limits.rows.get(place).change));
        let hash = self.hasher.hash(event.id.get());
        let change = self.transfers.push_limit(&stored, before, hash);
        let limit = LimitState {
            amount: event.amount.get(),
            account: row.0,
            change: change.0,
            reserved: 0,
        };
        if let Some(place) = place {
            *self.credit_limits.rows.get_mut(place) = limit;
        } else {
            self.credit_limits.rows.push(limit);
            self.accounts.row_mut(row).credit_limit = self.credit_limits.len() as u32;
        }
        digest.limited(&stored);
    }
}
