//! Holds back the writes that a new cluster cannot execute yet. It is at level 0 until its founding nodes
//! have met, and has no transactions until then.
//!
//! - A chain over several groups waits.
//! - Accounts wait only if another group has one of their ids. Two clients that race for an id can
//!   still both create it, which only a transaction could prevent.
//! - A cluster that stays at level 0 refuses the question for its level, and the write then goes ahead.

use std::collections::BTreeMap;

use bytes::Bytes;
use ledger::account::Account;
use ledger::instruction::operation::{CLOSE_TIME, LOOKUP_ACCOUNTS};
use net::tigerbeetle::batches::Batches;
use net::tigerbeetle::operation::{CREATE_ACCOUNTS, CREATE_TRANSFERS};
use raft::ids::Time;
use zerocopy::FromBytes;

use crate::service::gateway::coordinator::plan::{self, Ask, Phase};
use crate::service::gateway::coordinator::{Coordinator, Effect};
use crate::service::gateway::route::{self, Ledgers};

fn accounts(bytes: &[u8]) -> &[Account] {
    <[Account]>::ref_from_bytes(bytes).unwrap_or_default()
}

fn accounts_of_request(body: &[u8]) -> &[Account] {
    let batches = Batches::parse(body, size_of::<Account>()).expect("it was not objected to");
    accounts(batches.elements())
}

impl Coordinator {
    /// Returns true if the request has begun to find out whether it must wait for the founding.
    pub(super) fn awaits_founding(&mut self, id: u64, now: Time, out: &mut Vec<Effect>) -> bool {
        let in_flight = self.in_flight.get_mut(&id).expect("it is under way");
        let (operation, groups) = (in_flight.request.operation, self.layout.groups);
        if (in_flight.level).is_none_or(|level| raft::levels::Features::of(level).transactions)
            || ![CREATE_ACCOUNTS, CREATE_TRANSFERS].contains(&operation)
            || std::mem::replace(&mut in_flight.has_checked_founding, true)
        {
            return false;
        }
        let ledgers = Ledgers {
            abroad: self.abroad.as_ref(),
            ..Ledgers::at_home(groups)
        };
        if route::may_cross(&in_flight.body, ledgers) {
            self.await_level(id, now, out);
            return true;
        }
        let new = match operation == CREATE_ACCOUNTS && groups > 1 {
            true => accounts_of_request(&in_flight.body),
            false => &[],
        };
        let ids = Bytes::from_iter(new.iter().flat_map(|one| one.id.get().to_le_bytes()));
        if !ids.is_empty() {
            let asks = plan::of_all(groups, LOOKUP_ACCOUNTS, &ids);
            self.enter(id, Phase::AccountIds, asks, now, out);
        }
        !ids.is_empty()
    }

    /// Continues with the accounts that the groups have under the ids of a request's new ones.
    pub(super) fn account_ids_told(
        &mut self,
        id: u64,
        answers: &[Bytes],
        now: Time,
        out: &mut Vec<Effect>,
    ) {
        let new = accounts_of_request(&self.in_flight[&id].body);
        let mut all = answers.iter().flat_map(|found| accounts(found)).chain(new);
        let mut first_groups = BTreeMap::new();
        let is_duplicate = |account: &Account| {
            let group = route::group_of(account.ledger.get(), self.layout.groups);
            *first_groups.entry(account.id.get()).or_insert(group) != group
        };
        match all.any(is_duplicate) {
            true => self.await_level(id, now, out),
            false => self.split(id, now, out),
        }
    }

    fn await_level(&mut self, id: u64, now: Time, out: &mut Vec<Effect>) {
        let ask = Ask {
            group: 0,
            operation: CLOSE_TIME,
            body: Bytes::from_static(&[0; 8]),
        };
        self.enter(id, Phase::Founding, vec![ask], now, out);
    }

    pub(super) fn is_founding(&self, id: u64) -> bool {
        let in_flight = self.in_flight.get(&id);
        in_flight.is_some_and(|in_flight| matches!(in_flight.phase, Phase::Founding))
    }
}
