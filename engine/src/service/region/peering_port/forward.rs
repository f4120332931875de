//! The async procedures that forward other regions' requests to this cluster's groups. Each procedure forwards one
//! batch.

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use ledger::capacity::Reserved;
use ledger::directory::Listing;
use ledger::instruction::operation;
use ledger::transaction::{Answer, Resolve, State, reserves};
use machine::ids::Time;
use net::request::{RequestHead, Status};
use transaction::border::{self, Verdict};
use transaction::decisions;
use transaction::regions::Regions;
use zerocopy::{FromBytes, IntoBytes};

use crate::service::background::Calls;
use crate::service::region::peering_port::shares::Shares;
use crate::service::region::peering_port::unique_ids;

/// The pause before a decision cluster tries again to create its accounts.
const RETRY_NS: u64 = 200_000_000;

/// A request of another region, which has arrived on a connection of the type `C`.
pub(super) struct PeeringRequest<C> {
    pub(super) connection: C,
    pub(super) cluster: u64,
    pub(super) head: RequestHead,
    pub(super) verdicts: Vec<Verdict>,
    /// The body as it was received. It may ask the port to send votes to a decision cluster.
    pub(super) body: Bytes,
    /// The part of the body that passed the peering policy and goes to the group.
    pub(super) passed: Vec<u8>,
    /// True if the local cluster is a decision cluster.
    pub(super) decides: bool,
    /// The earliest time at which the request is forwarded.
    ///
    /// It is set for a commit decision that results from a direct vote of the payee's region. The delay usually lets
    /// the payment's reservation reach the log first.
    pub(super) not_before: Option<Time>,
}

/// A request with its reply, or with the status of its refusal.
pub(super) type Done<C> = (PeeringRequest<C>, Result<Vec<u8>, Status>);

/// The state that the procedures of one port share.
pub(super) struct Forwarder<C> {
    pub(super) calls: Calls,
    pub(super) shares: Shares,
    /// The requests that have ended. The status `Busy` means that a region has used up its quota of
    /// reservations.
    pub(super) done: RefCell<Vec<Done<C>>>,
}

/// Creates the accounts in which a decision cluster records its decisions for the regions of a map.
pub(super) async fn create_accounts(calls: &Calls, map: &Regions) {
    let accounts = decisions::accounts(map).as_bytes().to_vec();
    while calls
        .request(0, operation::CREATE_ACCOUNTS, accounts.clone())
        .await
        .is_err()
    {
        calls.pause(RETRY_NS).await;
    }
}

impl<C> Forwarder<C> {
    /// Combines requests for one group into one request with this operation, and sends it.
    pub(super) async fn forward(&self, operation: u8, mut together: Vec<PeeringRequest<C>>) {
        let (head, decides) = (together[0].head, together[0].decides);
        for (cluster, events) in reservations(&together) {
            if let Err(status) = self.take_share(head.group, cluster, events).await {
                let refused = together.extract_if(.., |request| request.cluster == cluster);
                self.done
                    .borrow_mut()
                    .extend(refused.map(|one| (one, Err(status))));
            }
        }
        let body = Vec::from_iter(together.iter().map(|one| &one.passed[..])).concat();
        let send = |operation| self.calls.request(head.group, operation, body.clone());
        let not_before = together.iter().filter_map(|one| one.not_before).max();
        let answered = match (body.is_empty(), not_before) {
            (true, _) => Ok(Bytes::new()),
            (false, None) => send(operation).await,
            (false, Some(time)) => {
                self.calls.pause_until(time).await;
                match send(operation::RESOLVE).await {
                    Ok(reply) if has_overtaken(&reply) => send(operation::RESOLVE).await,
                    answered => answered,
                }
            }
        };
        let answered = match answered {
            // A restore has undone the split that created this group, and with it all of the group's
            // transactions. So each transaction gets the default answer.
            Err(Status::UnknownGroup) if self.lacks_group(head.group).await => {
                Ok(Answer::default()
                    .as_bytes()
                    .repeat(body.len() / size_of::<Resolve>())
                    .into())
            }
            Ok(reply) if operation == operation::RESERVE && !decides => {
                unique_ids::check(&self.calls, head.group, &body, reply).await
            }
            answered => answered,
        };
        let mut answers = answered.as_deref().map_err(|status| *status);
        for request in together {
            let reply = match &mut answers {
                Ok(answers) => Ok(border::reply(&request.verdicts, answers, request.decides)),
                Err(status) => Err(*status),
            };
            self.done.borrow_mut().push((request, reply));
        }
    }

    async fn lacks_group(&self, group: u64) -> bool {
        let reply = self
            .calls
            .request(0, operation::GET_DIRECTORY, Vec::new())
            .await;
        reply
            .ok()
            .as_deref()
            .and_then(Listing::decode)
            .is_some_and(|listing| listing.newest().groups() <= group)
    }

    /// Charges one reservation for each event to a remote cluster's quota in a group.
    async fn take_share(&self, group: u64, cluster: u64, events: u64) -> Result<(), Status> {
        let key = (group, cluster);
        if self.shares.take(key, events) {
            return Ok(());
        }
        let body = cluster.to_le_bytes().to_vec();
        match self
            .calls
            .request(group, operation::GET_RESERVED, body)
            .await
        {
            Ok(answer) => {
                let reserved =
                    Reserved::read_from_bytes(&answer).map_err(|_| Status::Unavailable)?;
                let regions = self.calls.map().map_or(1, |map| map.all.len() as u64);
                let fits = self.shares.grant(key, events, reserved, regions);
                fits.then_some(()).ok_or(Status::Busy)
            }
            Err(_) => Err(Status::Unavailable),
        }
    }
}

/// Returns whether a commit decision reached its group before the payment's reservation. That can happen if the payee's
/// region has sent its vote directly.
fn has_overtaken(reply: &[u8]) -> bool {
    let answers = <[Answer]>::ref_from_bytes(reply).unwrap_or_default();
    answers
        .iter()
        .any(|answer| answer.state == State::Unknown as u32)
}

/// Returns the number of reservations in these requests, by cluster.
fn reservations<C>(requests: &[PeeringRequest<C>]) -> BTreeMap<u64, u64> {
    let mut counts = BTreeMap::new();
    for request in requests {
        let requested =
            (request.head.operation == operation::RESERVE).then(|| reserves(&request.passed));
        for (_, events) in requested.flatten().into_iter().flatten() {
            *counts.entry(request.cluster).or_default() += events.len() as u64;
        }
    }
    counts
}
