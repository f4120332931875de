//! The rules for setting credit limits.
//!
//! - A limit is looked up only when a transfer would otherwise be refused, so accounts that are not
//!   overdrawn pay nothing for the feature.
//! - Each change is a row in the transfer table under its own id. It links to the previous change
//!   of the same account.
//! - Lowering a limit below an account's current overdraft undoes nothing. It only refuses further
//!   overdrafts. From format level 6 on, the change waits for any intent (a prepared part of a
//!   two-phase commit) that needs more credit than the new limit allows.

use machine::state_machine::RestoreError;
use rules::rights::Right;
use rules::trail::{Change, Event, Subject};

use crate::execute::enforcement::account_facts;
use crate::records::account::AccountFlags;
use crate::records::credit_limit::CreditLimit;
use crate::records::row::TransferRow;
use crate::records::status::{CreateResult, CreditLimitStatus};
use crate::tables::account_table::AccountRow;
use crate::tables::books::Books;
use crate::tables::digest::Digest;
use crate::tables::limit_table::{LimitState, NO_CHANGE, VACANT};

/// The flags that restrict an account's balance. Only an account with one of them can have a credit
/// limit.
const LIMITED: AccountFlags =
    AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS.with(AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS);

/// Returns the status of a change that fails before its id is looked up.
pub(crate) fn flaw(event: &CreditLimit) -> Option<CreditLimitStatus> {
    use CreditLimitStatus as S;
    match event.id.get() {
        _ if event.timestamp != 0 => Some(S::TimestampMustBeZero),
        _ if event.reserved != 0 => Some(S::ReservedField),
        0 => Some(S::IdMustNotBeZero),
        u128::MAX => Some(S::IdMustNotBeIntMax),
        _ => None,
    }
}

/// Returns the status of a change whose id is already used. For `Exists`, it also returns the original's timestamp.
///
/// `known` is the stored change with that id, or `None` if the id belongs to another kind of row.
pub(crate) fn compare(
    event: &CreditLimit,
    known: Option<CreditLimit>,
    may_credit: impl Fn(u32) -> bool,
) -> (CreditLimitStatus, u64) {
    use CreditLimitStatus as S;
    let is_visible = |known: &CreditLimit| {
        let repeated = CreditLimit {
            timestamp: known.timestamp,
            ..*event
        };
        *known == repeated || may_credit(known.ledger.get())
    };
    match known.filter(is_visible) {
        None => (S::IdAlreadyTaken, 0),
        Some(known) if known.account_id != event.account_id => (S::ExistsWithDifferentAccountId, 0),
        Some(known) if known.amount != event.amount => (S::ExistsWithDifferentAmount, 0),
        Some(known) => (S::Exists, known.timestamp.get()),
    }
}

impl Books {
    /// Restores the next credit limit from a snapshot. `rows` is the number of rows in the snapshot's transfer table.
    /// The accounts must have been restored already.
    pub(crate) fn restore_limit(
        &mut self,
        element: &[u8],
        rows: u64,
        malformed: RestoreError,
    ) -> Result<(), RestoreError> {
        let (amount, rest) = element.split_first_chunk().ok_or(malformed)?;
        let (account, rest) = rest.split_first_chunk().ok_or(malformed)?;
        let (change, rest) = rest.split_first_chunk().ok_or(malformed)?;
        let marks = rest.first_chunk().ok_or(malformed)?;
        let limit = LimitState {
            amount: u128::from_le_bytes(*amount),
            account: u32::from_le_bytes(*account),
            change: u64::from_le_bytes(*change),
            marks: u32::from_le_bytes(*marks),
        };
        let has_valid_link = limit.change == NO_CHANGE || limit.change < rows;
        if (limit.account, limit.marks) == (VACANT.account, 0) && has_valid_link {
            let row = self.credit_limits.len();
            self.credit_limits.rows.push(limit);
            self.credit_limits.vacate(row, limit);
            return Ok(());
        }
        let has_limit = (limit.change, limit.amount) != (NO_CHANGE, 0);
        if limit.account as usize >= self.accounts.len() || has_limit && limit.change >= rows {
            return Err(malformed);
        }
        let row = AccountRow(limit.account);
        let account = self.accounts.row(row);
        if account.credit_limit != 0 || has_limit && !account.flags.has(LIMITED) {
            return Err(malformed);
        }
        self.credit_limits.rows.push(limit);
        let number = self.credit_limits.len() as u32;
        self.accounts
            .change(row, |account| account.credit_limit = number);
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
            Err((S::AccountNotFound, _)) => {
                self.record_hidden_account(digest, event, at);
                (S::AccountNotFound, at)
            }
            Err((status, _)) => (status, at),
            // The change must wait for an intent. Only a request without a session gets here, because a
            // session would have waited. This status leaves the id usable, so the client can retry.
            Ok(_) if self.holds_limit(event) => (S::TransfersFull, at),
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
        if let Some(status) = flaw(event) {
            return fail(status);
        }
        if let Some(row) = self.transfers.event_of(id) {
            let may_credit = |ledger| self.rules.allows(Right::Credit, ledger);
            return Err(compare(event, row.as_limit(), may_credit));
        }
        if self.transactions.has_promised(id) || self.transfers.is_lost_id(id) {
            return fail(S::IdAlreadyTaken);
        }
        if self.transfers.full() {
            return fail(S::TransfersFull);
        }
        let is_visible = |row: &AccountRow| {
            self.rules
                .allows(Right::Credit, self.accounts.row(*row).ledger)
        };
        let Some(row) = self
            .accounts
            .find(event.account_id.get())
            .filter(is_visible)
        else {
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
        let before = self.limit_state_mut(row).change;
        let before = (before != NO_CHANGE).then_some(TransferRow(before));
        let hash = self.hasher.hash(event.id.get());
        let change = self.transfers.push_limit(&stored, before, hash);
        let state = self.limit_state_mut(row);
        (state.amount, state.change) = (event.amount.get(), change.0);
        digest.limited(&stored);
        self.record(digest, at, || {
            let account = (event.account_id.get(), event.ledger.get());
            let change = Change::new(
                Subject::CreditLimit,
                event.id.get(),
                account,
                "",
                event.amount.get(),
            );
            Event::Change(Box::new(change))
        });
    }

    /// Records the refusal of a change whose account exists, but is hidden from the client.
    fn record_hidden_account(&mut self, digest: &mut Digest, event: &CreditLimit, at: u64) {
        if let Some(row) = self.accounts.find(event.account_id.get()) {
            let ledger = self.accounts.row(row).ledger;
            let facts = account_facts(
                event.id.get(),
                event.account_id.get(),
                ledger,
                event.amount.get(),
            );
            let status = CreditLimitStatus::AccountNotFound.number();
            (self.rules).deny(Subject::CreditLimit, &facts, Right::Credit, ledger, status);
            self.record_refusal(digest, at);
        }
    }

    /// Returns an account's row in the table of credit limits and marks (labels such as `frozen`), and
    /// adds the row if necessary.
    pub(super) fn limit_state_mut(&mut self, row: AccountRow) -> &mut LimitState {
        if self.accounts.row(row).credit_limit == 0 {
            self.credit_limits.rows.push(LimitState {
                amount: 0,
                change: NO_CHANGE,
                account: row.0,
                marks: 0,
            });
            let number = self.credit_limits.len() as u32;
            self.accounts
                .change(row, |account| account.credit_limit = number);
        }
        let index = self.accounts.row(row).credit_limit as usize - 1;
        self.credit_limits.rows.get_mut(index)
    }
}
