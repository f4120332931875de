//! Holds back the writes that a new cluster cannot execute yet. The cluster is at format level 0
//! until its founding nodes have met, and has no transactions until then.
//!
//! - A chain over several groups waits, and so does a change of an attachment or of a ledger's definition.
//! - New accounts wait only if another group already has one of their ids. Two clients that race for an
//!   id can still both create it, which only a transaction could prevent.
//! - A write waits by sending a query that group 0 answers only above format level 0. A cluster that
//!   stays at level 0 refuses this query, and the write then goes ahead.

use std::collections::BTreeMap;

use bytes::Bytes;
use ledger::account::Account;
use ledger::instruction::operation::{CLOSE_TIME, LOOKUP_ACCOUNTS, PUT_ATTACHMENTS};
use net::tigerbeetle::batches::Batches;
use net::tigerbeetle::operation::{CREATE_ACCOUNTS, CREATE_TRANSFERS};
use zerocopy::FromBytes;

use crate::service::gateway::coordinator::client_request::{ClientRequest, RequestStep};
use crate::service::gateway::coordinator::plan::{self, Phase, PlannedRequest};
use crate::service::gateway::coordinator::routing::Routing;
use crate::service::gateway::route::{self, Ledgers};

fn accounts(bytes: &[u8]) -> &[Account] {
    <[Account]>::ref_from_bytes(bytes).unwrap_or_default()
}

fn accounts_of_request(body: &[u8]) -> &[Account] {
    let batches = Batches::parse(body, size_of::<Account>()).expect("it was not objected to");
    accounts(batches.elements())
}

impl ClientRequest {
    /// Returns the step that checks whether the request must wait for a new cluster to leave format
    /// level 0, or `None` if no check is needed.
    pub(super) fn check_founding(&mut self, routing: &Routing) -> Option<RequestStep> {
        let (operation, groups) = (self.request.operation, routing.layout.groups);
        if (self.level).is_none_or(|level| raft::levels::Features::of(level).transactions)
            || ![CREATE_ACCOUNTS, CREATE_TRANSFERS, PUT_ATTACHMENTS].contains(&operation)
            || std::mem::replace(&mut self.has_checked_founding, true)
        {
            return None;
        }
        let ledgers = Ledgers {
            remote: routing.remote.as_ref(),
            ..Ledgers::local(&routing.directory)
        };
        if operation == PUT_ATTACHMENTS || route::may_cross(&self.body, ledgers) {
            return Some(await_level());
        }
        let new = match operation == CREATE_ACCOUNTS && groups > 1 {
            true => accounts_of_request(&self.body),
            false => &[],
        };
        let ids = Bytes::from_iter(new.iter().flat_map(|one| one.id.get().to_le_bytes()));
        let look_up = || {
            RequestStep::Enter(
                Phase::AccountIds,
                plan::of_all(groups, LOOKUP_ACCOUNTS, &ids),
            )
        };
        (!ids.is_empty()).then(look_up)
    }

    /// Handles the groups' answers about which of the request's account ids already exist.
    pub(super) fn accounts_found(&mut self, answers: &[Bytes], routing: &Routing) -> RequestStep {
        let new = accounts_of_request(&self.body);
        let mut all = answers.iter().flat_map(|found| accounts(found)).chain(new);
        let mut first_groups = BTreeMap::new();
        let is_duplicate = |account: &Account| {
            let group = route::group_of(account.ledger.get(), routing.layout.groups);
            *first_groups.entry(account.id.get()).or_insert(group) != group
        };
        match all.any(is_duplicate) {
            true => await_level(),
            false => self.split(routing),
        }
    }
}

fn await_level() -> RequestStep {
    let planned = PlannedRequest {
        group: 0,
        operation: CLOSE_TIME,
        body: Bytes::from_static(&[0; 8]),
    };
    RequestStep::Enter(Phase::Founding, vec![planned])
}
