//! Read leases, which keep two gateways from executing the same read.
//!
//! A TigerBeetle client sends each request to two gateways, and repeats a slow request at the other gateways too. It
//! accepts the reply from any gateway. So a gateway begins a read only when it has the *read lease* for the request
//! ([`shard::shard::reads::claims`]), and otherwise ignores its copy.
//!
//! - A read lease is renewed while its read makes progress, so a gateway that is cut off loses it.
//! - A read lease is kept briefly after the reply, because copies of the request may still be on their
//!   way to other gateways.
//! - A read lease is released when its read is refused. It is also released when the client's
//!   connection closes, because the reply may have been lost.
//! - A gateway without a node certificate gets no read leases, and reads without them.

use std::collections::hash_map::Entry;

use bytes::Bytes;
use machine::ids::Time;
use net::checksum::crc;
use net::request::RequestHead;
use rustc_hash::FxHashMap;
use shard::shard::reads::CLAIM;
use shard::shard::reads::claims::{Action, CLAIM_NS, TAKEN};

use crate::service::coordinator::client_request::{ClientRequest, RequestStep};
use crate::service::coordinator::plan::{Phase, PlannedRequest};
use crate::service::coordinator::reads::Reads;
use crate::service::coordinator::requests::Requests;
use crate::service::coordinator::routing::Routing;
use crate::service::coordinator::sub_requests::SubRequests;
use crate::service::coordinator::{ClientConnectionId, Effect};
use crate::service::gateway::origins::Origin;
use crate::service::gateway::{limits, once};
use crate::service::sessions;

const _: () = assert!(limits::PROBE_NS <= CLAIM_NS / 4, "a renewal may be late");

/// A read lease that this gateway has, or has requested.
#[derive(Clone, Copy, Debug)]
struct ReadLease {
    /// The id of the client request.
    request: u64,
    /// The client identity under which the read lease was requested.
    origin: Origin,
    /// The client connection on which the request has ended, or `None` while the request is in progress.
    ended_on: Option<ClientConnectionId>,
    /// The template for the head of each request about this lease. Its id is not set.
    head: RequestHead,
    renew_at: Time,
}

/// The newest read lease of each client, until it has lapsed.
#[derive(Debug, Default)]
pub(super) struct ReadLeases(FxHashMap<u128, ReadLease>);

impl ReadLeases {
    /// Returns the step that acquires the read lease, so that no other gateway executes this
    /// request, or `None` if no lease is needed. The request's session must be valid.
    pub(super) fn take(
        &mut self,
        id: u64,
        in_flight: &ClientRequest,
        routing: &Routing,
        now: Time,
    ) -> Option<RequestStep> {
        let (request, connection) = (in_flight.request, in_flight.connection);
        let writes = once::once(request.operation).is_some();
        if writes
            || in_flight.may_be_stale
            || routing.own.is_none()
            || routing.roster.members().len() == 1
        {
            return None;
        }
        let head = RequestHead {
            group: CLAIM,
            operation: request.operation,
            client: request.client,
            number: sessions::number(in_flight.session(), request.number),
            ..RequestHead::default()
        };
        let lease = ReadLease {
            request: id,
            origin: connection.origin,
            ended_on: None,
            head,
            renew_at: now,
        };
        self.0.insert(request.client, lease);
        let planned = PlannedRequest {
            group: 0,
            operation: request.operation,
            body: Action::Take.body(connection.origin).into(),
        };
        Some(RequestStep::Enter(Phase::ReadLease, vec![planned]))
    }

    /// Lets a read begin, or drops it if the answer says that another gateway has its read lease.
    pub(super) fn answered(
        &mut self,
        read: &mut ClientRequest,
        answer: &[u8],
        routing: &Routing,
    ) -> RequestStep {
        if answer != TAKEN {
            return read.split(routing);
        }
        self.0.remove(&read.request.client);
        RequestStep::Drop
    }

    /// Renews the read leases that are due, and forgets those that have lapsed.
    pub(super) fn renew(
        &mut self,
        requests: &Requests,
        reads: &Reads,
        sub_requests: &mut SubRequests,
        now: Time,
    ) {
        self.0.retain(|&client, lease| {
            let Some(in_flight) = requests.all.get(&lease.request) else {
                return now < lease.renew_at.plus(CLAIM_NS);
            };
            if now >= lease.renew_at
                && !matches!(in_flight.phase, Phase::ReadLease)
                && (now.since(in_flight.received_at) < limits::PATIENCE_NS
                    || reads.is_reading_for(client, sub_requests, now))
            {
                lease.renew_at = now.plus(limits::PROBE_NS);
                lease.notify_all(Action::Renew, sub_requests);
            }
            true
        });
    }

    /// Records the connection on which a request has ended, which may differ from the one on which it
    /// began.
    pub(super) fn note_end(&mut self, id: u64, ended: &ClientRequest) {
        let lease = self.0.get_mut(&ended.request.client);
        if let Some(lease) = lease.filter(|lease| lease.request == id) {
            lease.ended_on = Some(ended.connection);
        }
    }

    /// Releases the read lease for a client's request, so that any gateway can take it.
    pub(super) fn release(&mut self, id: u64, client: u128, sub_requests: &mut SubRequests) {
        if let Entry::Occupied(lease) = self.0.entry(client)
            && lease.get().request == id
        {
            lease.remove().notify_all(Action::Release, sub_requests);
        }
    }

    /// Releases the read leases of the requests that have ended on a closed connection.
    pub(super) fn gone(&mut self, connection: ClientConnectionId, sub_requests: &mut SubRequests) {
        let has_ended = |_: &u128, lease: &mut ReadLease| lease.ended_on == Some(connection);
        for (_, lease) in self.0.extract_if(has_ended) {
            lease.notify_all(Action::Release, sub_requests);
        }
    }
}

impl ReadLease {
    fn notify_all(&self, action: Action, sub_requests: &mut SubRequests) {
        let body = Bytes::from(action.body(self.origin));
        for &node_index in sub_requests.routing.roster.members() {
            sub_requests.last_id += 1;
            sub_requests.outbox.push(Effect::Ask {
                place: node_index,
                // Core 0 runs group 0 on every node.
                core: 0,
                head: RequestHead {
                    id: sub_requests.last_id,
                    ..self.head
                },
                crc: crc(&body),
                body: body.clone(),
            });
        }
    }
}

#[cfg(test)]
mod tests;
