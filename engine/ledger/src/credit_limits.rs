//! The table of credit limits, and the rules for setting them.
//!
//! - A limit is looked up only when a transfer would otherwise be refused, so accounts that are not
//!   overdrawn pay nothing for the feature.
//! - Each change is a row in the transfer table under its own id. It links to the previous change
//!   of the same account.
//! - Lowering a limit below an account's current overdraft undoes nothing. It only refuses further
//!   overdrafts.

use raft::state_machine::RestoreError;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use crate::account::AccountFlags;
use crate::account_state::AccountState;
use crate::account_table::AccountRow;
use crate::books::Books;
use crate::credit_limit::{CreditLimit, CreditLimitFilter};
use crate::digest::Digest;
use crate::freezing::{Freeze, Freezing};
use crate::limits::{LIMIT_VISITS_MAX, RESULTS_MAX};
use crate::status::{CreateResult, CreditLimitStatus};
use crate::transfer_table::TransferRow;

/// The flags that restrict an account's balance. Only an account with one of them can have a credit
/// limit.
const LIMITED: AccountFlags =
    AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS.with(AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS);

/// The limit of one account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub(crate) struct LimitState {
    amount: u128,
    /// The transfer-table row of the newest change to this limit.
    change: u64,
    /// The account's row in the account table.
    account: u32,
    /// Padding that brings the struct to 32 bytes.
    reserved: u32,
}

impl Freeze for LimitState {}

/// The size of one credit limit in a snapshot, in bytes.
pub(crate) const LIMIT_BYTES: usize = size_of::<LimitState>();

const _: () = assert!(LIMIT_BYTES == 32);

/// The credit limits of all accounts that ever had one. An account stores the index of its entry,
/// plus 1.
pub(crate) struct CreditLimits {
    rows: Freezing<LimitState>,
}

impl CreditLimits {
    pub(crate) const fn new() -> Self {
        Self {
            rows: Freezing::new(),
        }
    }

    /// Returns the number of accounts that ever had a credit limit.
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    fn of(&self, account: &AccountState) -> Option<&LimitState> {
        let place = (account.credit_limit as usize).checked_sub(1)?;
        Some(self.rows.get(place))
    }

    /// Returns whether the credit limit covers a debit of `amount`. Call it only if the debit would
    /// exceed the account's credits.
    #[inline(never)]
    pub(crate) fn covers_debit(&self, account: &AccountState, amount: u128) -> bool {
        let debits = account.debits_pending + account.debits_posted + amount;
        self.covers(account, debits - account.credits_posted)
    }

    /// Returns whether the credit limit covers a credit of `amount`. Call it only if the credit
    /// would exceed the account's debits.
    #[inline(never)]
    pub(crate) fn covers_credit(&self, account: &AccountState, amount: u128) -> bool {
        let credits = account.credits_pending + account.credits_posted + amount;
        self.covers(account, credits - account.debits_posted)
    }

    fn covers(&self, account: &AccountState, excess: u128) -> bool {
        self.of(account).is_some_and(|limit| excess <= limit.amount)
    }

    /// Begins a copy-on-write snapshot of the limits.
    pub(crate) fn freeze(&mut self) {
        self.rows.freeze();
    }

    /// Ends the snapshot and frees its copies.
    pub(crate) fn thaw(&mut self) {
        self.rows.thaw();
    }

    /// Appends up to `count` further limits of the snapshot to `out`. Returns false if none were
    /// left.
    pub(crate) fn take_frozen(&mut self, count: usize, out: &mut Vec<u8>) -> bool {
        let each = |limit: &LimitState| {
            out.extend_from_slice(&limit.amount.to_le_bytes());
            out.extend_from_slice(&limit.account.to_le_bytes());
            out.extend_from_slice(&limit.change.to_le_bytes());
            out.extend_from_slice(&limit.reserved.to_le_bytes());
        };
        self.rows.take_frozen(count, each)
    }

    /// Returns the bytes of memory that the limits use.
    pub(crate) fn bytes(&self) -> usize {
        self.rows.bytes()
    }
}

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

    /// Appends the changes of an account's credit limit that the filter selects to `reply`, newest
    /// first.
    pub(crate) fn limits_of(&self, filter: &CreditLimitFilter, reply: &mut Vec<u8>) {
        let Some(period) = filter.period() else {
            return;
        };
        let row = self.accounts.find(filter.account_id.get());
        let limit = row.and_then(|row| self.credit_limits.of(self.accounts.row(row)));
        let mut next = limit.map(|limit| TransferRow(limit.change));
        let changes = std::iter::from_fn(|| {
            let row = next?;
            let event = self.transfers.event(row);
            // Links always point to earlier rows. Checking this prevents a cycle if a chapter was
            // corrupted after its verification.
            next = event.limit_before().filter(|before| *before < row);
            Some(event.as_limit())
        });
        changes
            .take(LIMIT_VISITS_MAX)
            .flatten()
            .filter(|change| change.timestamp.get() <= period.last)
            .take(RESULTS_MAX.min(filter.limit.get() as usize))
            .for_each(|change| reply.extend_from_slice(change.as_bytes()));
    }
}
