//! Finds the *intents* (prepared parts of two-phase commits) for which a read must wait.
//!
//! Another group may have posted its part of such a transaction, and a client may have seen that part. A read that
//! ignored the intent would then show half a chain. Payments between regions are left out, because their intents stay
//! open for as long as a region is down.

use machine::caller;

use crate::instruction::{Read, Request};
use crate::ledger::Ledger;
use crate::records::cut::CutStep;
use crate::records::filter::QueryFilter;
use crate::tables::intents::Intent;

/// The data that a read returns.
enum Subject {
    Accounts(Vec<u128>),
    Transfers(Vec<u128>),
    /// The rows of a ledger, or of all ledgers if it is 0.
    Ledger(u32),
    /// The outcomes of the transactions with these numbers.
    Transactions(Vec<u128>),
}

impl Subject {
    /// Returns the data that a read depends on. Returns `None` if the read need not wait, or if no row after the time
    /// `now` can change its reply.
    fn of(read: &Read<'_>, now: u64) -> Option<Self> {
        let is_open = |end: u64| end == 0 || end > now;
        let of_account = |id: u128, end: u64| is_open(end).then(|| Self::Accounts(vec![id]));
        let of_query = |filter: &QueryFilter| {
            is_open(filter.timestamp_max.get()).then(|| Self::Ledger(filter.ledger.get()))
        };
        match *read {
            Read::LookupAccounts(ids) => {
                Some(Self::Accounts(ids.iter().map(|id| id.get()).collect()))
            }
            Read::LookupTransfers(ids) => {
                Some(Self::Transfers(ids.iter().map(|id| id.get()).collect()))
            }
            Read::GetBalancesAt(moments) => {
                let open = moments.iter().filter(|one| is_open(one.timestamp.get()));
                Some(Self::Accounts(
                    open.map(|one| one.account_id.get()).collect(),
                ))
            }
            Read::GetAccountTransfers(filter)
            | Read::GetAccountBalances(filter)
            | Read::GetOpenHolds(filter) => {
                of_account(filter.account_id.get(), filter.timestamp_max.get())
            }
            Read::GetAccountSums(filter) => {
                of_account(filter.account_id.get(), filter.timestamp_max.get())
            }
            // This filter selects accounts by their creation time, but the results show the current balances.
            Read::QueryAccounts(filter) => Some(Self::Ledger(filter.ledger.get())),
            Read::GetTrialBalance(ref page) => {
                is_open(page.head.time.get()).then(|| Self::Ledger(page.head.ledger.get()))
            }
            Read::GetCut(CutStep::EndedParts(numbers)) => Some(Self::Transactions(
                numbers.iter().map(|number| number.get()).collect(),
            )),
            Read::QueryTransfers(filter) => of_query(filter),
            Read::FindTransfers(filter) => of_query(&filter.query),
            _ => None,
        }
    }

    /// Returns whether committing the intent would change the data that the read returns. The ids in `self` must be
    /// sorted.
    fn is_changed_by(&self, intent: &Intent) -> bool {
        match self {
            Self::Accounts(ids) => {
                (intent.escrows.iter()).any(|(id, _)| ids.binary_search(id).is_ok())
            }
            Self::Transfers(ids) => {
                (intent.transfers().iter()).any(|one| ids.binary_search(&one.id.get()).is_ok())
            }
            Self::Transactions(numbers) => numbers.binary_search(&intent.head.number.get()).is_ok(),
            Self::Ledger(ledger) => {
                (intent.events.iter()).any(|one| *ledger == 0 || one.ledger == *ledger)
            }
        }
    }
}

impl Ledger {
    /// Returns the numbers of the open transactions that would change a read's reply if they were posted.
    pub(super) fn intents_before(&self, operation: u8, payload: &[u8]) -> Vec<u128> {
        let intents = &self.books.transactions.intents;
        if intents.is_empty() {
            return Vec::new();
        }
        let (_, operation, body) = caller::split(operation, payload);
        let mut subject = match Request::parse(operation, body) {
            Ok(Request::Read(read)) => Subject::of(&read, self.timestamp),
            _ => None,
        };
        // Most reads concern no account or id that an intent uses, and then need not scan the intents.
        match &mut subject {
            Some(Subject::Accounts(ids)) => ids.retain(|id| intents.escrow(*id).is_some()),
            Some(Subject::Transfers(ids) | Subject::Transactions(ids)) => {
                ids.retain(|id| intents.holds(*id));
            }
            _ => {}
        }
        if let Some(Subject::Accounts(ids) | Subject::Transfers(ids) | Subject::Transactions(ids)) =
            &mut subject
        {
            if ids.is_empty() {
                return Vec::new();
            }
            ids.sort_unstable();
        }
        let Some(subject) = subject else {
            return Vec::new();
        };
        let is_local =
            |intent: &&Intent| intent.head.record().is_within_cluster() && intent.may_post();
        (intents.all().filter(is_local))
            .filter(|intent| subject.is_changed_by(intent))
            .map(|intent| intent.head.number.get())
            .collect()
    }
}
