//! The reads that some requests for transfers need before they can be split over groups.
//!
//! - A post or a void may omit its ledger, so its pending transfer is looked up.
//! - A chain may have an event in a ledger that the node's map does not know. If that ledger has
//!   the event's account here, it is a local ledger. Otherwise it may belong to a region that only
//!   other nodes know so far, and one of them may be carrying the chain out. So the chain is
//!   treated as a transaction with a part in an unknown region, which is refused only once that is
//!   final.

use bytes::Bytes;
use ledger::account::Account;
use ledger::instruction::operation;
use ledger::transfer::Transfer;
use net::tigerbeetle::batches::Batches;
use rustc_hash::{FxHashMap, FxHashSet};
use zerocopy::FromBytes;

use crate::service::gateway::coordinator::plan::{Ask, of_all};
use crate::service::gateway::route::{self, Ledgers, Spread};

/// The lookups of one request.
#[derive(Debug)]
pub(super) struct Lookups {
    /// The number of leading answers that contain transfers. The remaining answers contain
    /// accounts.
    transfer_answers: usize,
    /// The events in ledgers that the map does not know, each with its index in the request.
    unmapped: Vec<(usize, Transfer)>,
}

impl Lookups {
    /// Returns the lookups of a request with their reads; `None` if it needs none.
    pub(super) fn of(batches: &Batches<'_>, ledgers: Ledgers<'_>) -> Option<(Self, Vec<Ask>)> {
        let look_up = |operation, ids: Vec<u128>| match ids.is_empty() {
            true => Vec::new(),
            false => {
                let body: Vec<u8> = ids.iter().flat_map(|id| id.to_le_bytes()).collect();
                of_all(ledgers.groups, operation, &body.into())
            }
        };
        // With a single group, a post or a void can only go to that group, so its pending transfer
        // needs no lookup.
        let mut asks = match ledgers.groups {
            1 => Vec::new(),
            _ => look_up(operation::LOOKUP_TRANSFERS, route::unknown_ledgers(batches)),
        };
        let lookups = Self {
            transfer_answers: asks.len(),
            unmapped: route::unmapped_events(batches, ledgers),
        };
        let debited = lookups
            .unmapped
            .iter()
            .map(|(_, event)| event.debit_account_id.get());
        asks.extend(look_up(operation::LOOKUP_ACCOUNTS, debited.collect()));
        (!asks.is_empty()).then_some((lookups, asks))
    }

    /// Splits the request by what was found; `None` if an answer is malformed.
    pub(super) fn spread(
        &self,
        body: &Bytes,
        ledgers: Ledgers<'_>,
        answers: &[Bytes],
    ) -> Option<Spread> {
        let (transfers, accounts) = answers.split_at_checked(self.transfer_answers)?;
        let (mut pendings, mut local) = (FxHashMap::default(), FxHashSet::default());
        for answer in transfers {
            let found = <[Transfer]>::ref_from_bytes(answer).ok()?.iter();
            pendings.extend(found.map(|one| (one.id.get(), one.ledger.get())));
        }
        for answer in accounts {
            let found = <[Account]>::ref_from_bytes(answer).ok()?.iter();
            local.extend(found.map(|one| (one.id, one.ledger)));
        }
        let unmapped = self.unmapped.iter();
        let nowhere =
            unmapped.filter(|(_, one)| !local.contains(&(one.debit_account_id, one.ledger)));
        let nowhere: Vec<usize> = nowhere.map(|(at, _)| *at).collect();
        let batches = Batches::parse(body, size_of::<Transfer>()).ok()?;
        let ledger_of = |pending| pendings.get(&pending).copied();
        Some(route::transfers_among(
            body, &batches, ledgers, &nowhere, ledger_of,
        ))
    }
}
