//! Closes and reopens the accounting period of a ledger, and corrects the ledger's currency.
//!
//! - A closed period lies in the past. A transfer without a value date takes effect when it is booked, so only a value
//!   date or an imported timestamp can fall into the closed period. Other transfers are not checked.
//! - An intent is posted without a second validation. So a ledger's state is not changed while an open intent could
//!   conflict with the new state.
//! - Only a ledger with accounts can be closed. Such a ledger leaves its group only by a split, which copies the state.

use rules::rights::Right;
use rules::trail::{Change, Event, Subject};
use zerocopy::IntoBytes;

use crate::records::ledger_state::{LedgerState, StateChange};
use crate::records::pieces;
use crate::records::status::PutStatus as S;
use crate::records::transaction::Context;
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::books::Books;
use crate::tables::digest::Digest;

impl StateChange<'_> {
    /// Returns the right that the change needs, and the subject under which the audit trail records it. Closing and
    /// reopening a period need the same rights as freezing and unfreezing an account.
    pub(super) const fn right(self) -> (Right, Subject) {
        match self {
            Self::Close(_) => (Right::Mark, Subject::Closing),
            Self::Reopen { .. } => (Right::Unmark, Subject::Reopening),
            Self::Currency(_) => (Right::Open, Subject::Definition),
        }
    }
}

impl Books {
    /// Executes a change at the time `at`. The caller has checked its right.
    pub(super) fn change_state(
        &mut self,
        digest: &mut Digest,
        ledger: u32,
        change: StateChange<'_>,
        at: u64,
    ) -> S {
        let state = match self.changed_state(self.ledger_states.of(ledger), change, at) {
            Ok(state) => state,
            Err(status) => return status,
        };
        if !self.ledger_states.put(state) {
            return S::Full;
        }
        digest.answered(state.as_bytes());
        if let StateChange::Close(time) | StateChange::Reopen { from: time, .. } = change {
            let recorded = Change::new(change.right().1, 0, (0, ledger), "", time.into());
            self.record(digest, at, || Event::Change(Box::new(recorded)));
        }
        S::Created
    }

    /// Returns the ledger's state after a change. If the change is refused or has no effect, it returns the status for
    /// the reply.
    fn changed_state(
        &self,
        mut state: LedgerState,
        change: StateChange<'_>,
        at: u64,
    ) -> Result<LedgerState, S> {
        let (ledger, closed) = (state.ledger.get(), state.closed_through.get());
        let through = match change {
            StateChange::Currency("") => return Err(S::CurrencyMustNotChange),
            StateChange::Currency(new) if new == state.currency() => return Err(S::Exists),
            StateChange::Currency(_) if self.has_accounts(ledger) => {
                return Err(S::CurrencyMustNotChange);
            }
            StateChange::Currency(_) if self.intends_accounts(ledger) => return Err(S::TryAgain),
            StateChange::Currency(new) => {
                state.set_currency(new);
                return Ok(state);
            }
            StateChange::Close(through) if through <= closed => return Err(S::Exists),
            StateChange::Close(through) if through >= at => return Err(S::PeriodNotOver),
            StateChange::Close(_) if state.changed_at == 0 && !self.has_accounts(ledger) => {
                return Err(S::AccountNotFound);
            }
            StateChange::Close(through) if self.intends_transfers(ledger, through) => {
                return Err(S::TryAgain);
            }
            StateChange::Close(through) => through,
            StateChange::Reopen { from, .. } if from.max(1) > closed => return Err(S::Exists),
            StateChange::Reopen { changed_at, .. } if state.changed_at != changed_at => {
                return Err(S::ExistsWithDifferentAttachment);
            }
            StateChange::Reopen { from, .. } => {
                state.reopened_at.set(at);
                from.saturating_sub(1)
            }
        };
        (state.closed_through, state.changed_at) = (through.into(), at.into());
        Ok(state)
    }

    pub(super) fn has_accounts(&self, ledger: u32) -> bool {
        let mut candidates = self.accounts.candidates(0..self.accounts.len(), ledger, 0);
        candidates.any(|(_, account)| account.ledger == ledger)
    }

    /// Returns whether an open intent may still create an account in this ledger.
    fn intends_accounts(&self, ledger: u32) -> bool {
        let open = self.transactions.intents.all();
        open.filter(|intent| intent.may_post() && intent.head.context.has(Context::ACCOUNTS))
            .any(|intent| intent.events.iter().any(|event| event.ledger == ledger))
    }

    /// Returns whether a prepared transaction may still book a transfer in this ledger with an effective date up to and
    /// including `through`.
    fn intends_transfers(&self, ledger: u32, through: u64) -> bool {
        let is_inside = |run: &[Transfer]| {
            let (transfer, own) = run.split_last().expect("no run is empty");
            let terms = own.first().and_then(pieces::terms_of);
            let value_date = terms.map_or(0, |terms| terms.value_date.get());
            let is_imported = transfer.flags().has(TransferFlags::IMPORTED);
            transfer.ledger == ledger
                && ((1..=through).contains(&value_date)
                    || is_imported && transfer.timestamp.get() <= through)
        };
        let open = self.transactions.intents.all();
        open.filter(|intent| intent.may_post())
            .any(|intent| pieces::runs(intent.transfers()).any(is_inside))
    }
}
