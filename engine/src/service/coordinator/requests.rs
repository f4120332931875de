//! The table of the client requests in flight, with the amounts that count against their limits.

use machine::caller::Caller;
use machine::ids::Time;
use net::request::RequestHead;
use net::tigerbeetle::batches::Batches;
use net::tigerbeetle::message::Request;
use net::tigerbeetle::operation::REGISTER;
use net::waits::Waits;
use rustc_hash::FxHashMap;

use crate::service::coordinator::ClientConnectionId;
use crate::service::coordinator::client_request::ClientRequest;
use crate::service::coordinator::withdrawal::WITHOUT_SESSION;
use crate::service::gateway::limits;
use crate::service::gateway::shapes::shape_of;
use crate::service::gateway::waits;
use node::telemetry::gateway::Counters;

/// The client requests that one coordinator has accepted and not yet answered.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    pub(super) all: FxHashMap<u64, ClientRequest>,
    /// Maps each client's id to the id of its current request.
    current: FxHashMap<u128, u64>,
    per_connection: FxHashMap<ClientConnectionId, Usage>,
    /// The total size of the requests' bodies.
    pub(super) bytes: usize,
    /// This coordinator's contributions to two shared gauges: the number of open requests, and their bytes.
    gauged: (u64, u64),
    /// The caller of the next request. `has_callers` says whether any request has had a caller.
    pub(super) next_caller: Option<Caller>,
    pub(super) has_callers: bool,
    /// The time at which the next request to be handled arrived in the gateway's socket.
    pub(crate) next_arrival: Option<Time>,
}

impl Requests {
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns whether a request is in flight whose reply goes to this connection.
    pub(crate) fn is_serving(&self, connection: ClientConnectionId) -> bool {
        (self.all.values()).any(|request| request.connection == connection)
    }

    pub(super) fn get_mut(&mut self, id: u64) -> &mut ClientRequest {
        self.all.get_mut(&id).expect("it is in flight")
    }

    /// Returns the id of this client's current request.
    pub(super) fn of_client(&self, client: u128) -> Option<u64> {
        self.current.get(&client).copied()
    }

    /// Returns the caller whose name must accompany the sub-requests of this request.
    pub(super) fn caller_of(&self, id: u64) -> Option<Caller> {
        self.has_callers.then_some(())?;
        // Sub-requests without a client request renew the open transactions of all callers, and are
        // sent in the name of the transaction resolver.
        (self.all.get(&id)).map_or(Some(Caller::RESOLVER), |request| request.caller)
    }

    /// Returns how long the client calls behind a sub-request have waited since they arrived in the gateway's socket.
    pub(crate) fn waits_of(&self, head: &RequestHead, body: &[u8]) -> Waits {
        let Some(one) = self.of_client(head.client).and_then(|id| self.all.get(&id)) else {
            return Waits::default();
        };
        let arrivals = std::iter::repeat_n(Some(one.stages.began()), one.stages.calls().into());
        waits::of_calls(head, body, one.request.operation, arrivals)
    }

    pub(super) fn usage(&mut self, connection: ClientConnectionId) -> &mut Usage {
        self.per_connection.entry(connection).or_default()
    }

    pub(super) fn insert(&mut self, id: u64, mut new: ClientRequest, counters: &Counters) {
        if let Some(arrived) = self.next_arrival {
            let shape = shape_of(new.request.operation).filter(|shape| shape.batched);
            let batches = shape.and_then(|shape| Batches::parse(&new.body, shape.event_bytes).ok());
            let calls = batches.map_or(1, |batches| batches.len() as u16);
            new.stages = new.stages.after_arrival(arrived, calls);
        }
        self.usage(new.opened_by).add(&new.request, new.body.len());
        self.bytes += new.body.len();
        self.current.insert(new.request.client, id);
        self.all.insert(id, new);
        counters.requests.add(1);
        self.update_gauges(counters);
    }

    pub(super) fn remove(&mut self, id: u64, counters: &Counters) -> Option<ClientRequest> {
        let ended = self.all.remove(&id)?;
        self.bytes -= ended.body.len();
        if self.of_client(ended.request.client) == Some(id) {
            self.current.remove(&ended.request.client);
        }
        if let Some(usage) = self.per_connection.get_mut(&ended.opened_by) {
            usage.remove(&ended.request, ended.body.len());
        }
        self.update_gauges(counters);
        Some(ended)
    }

    /// Forgets a closed connection, and returns the ids of the requests whose replies would go there.
    pub(super) fn gone(&mut self, connection: ClientConnectionId) -> Vec<u64> {
        self.per_connection.remove(&connection);
        let orphans = self
            .all
            .iter()
            .filter(|(_, one)| one.connection == connection);
        orphans.map(|(id, _)| *id).collect()
    }

    fn update_gauges(&mut self, counters: &Counters) {
        (counters.requests_open).set_part(&mut self.gauged.0, self.all.len() as u64);
        (counters.request_bytes_open).set_part(&mut self.gauged.1, self.bytes as u64);
    }
}

/// The amounts that count against a connection's limits.
#[derive(Debug, Default)]
pub(super) struct Usage {
    requests: usize,
    registrations: u32,
    /// The number of its requests without a session, and their bytes.
    sessionless: usize,
    sessionless_bytes: usize,
}

impl Usage {
    pub(super) const fn has_room_for(&self, request: &Request, bytes: usize) -> bool {
        if request.parent == WITHOUT_SESSION {
            return self.sessionless < limits::SESSIONLESS_MAX
                && self.sessionless_bytes + bytes <= limits::SESSIONLESS_BYTES_MAX;
        }
        self.requests < limits::REQUESTS_PER_CONNECTION
            && (request.operation != REGISTER
                || self.registrations < limits::REGISTERS_PER_CONNECTION)
    }

    fn add(&mut self, request: &Request, bytes: usize) {
        self.registrations += u32::from(request.operation == REGISTER);
        match request.parent {
            WITHOUT_SESSION => {
                (self.sessionless, self.sessionless_bytes) =
                    (self.sessionless + 1, self.sessionless_bytes + bytes);
            }
            _ => self.requests += 1,
        }
    }

    const fn remove(&mut self, request: &Request, bytes: usize) {
        match request.parent {
            WITHOUT_SESSION => {
                self.sessionless = self.sessionless.saturating_sub(1);
                self.sessionless_bytes = self.sessionless_bytes.saturating_sub(bytes);
            }
            _ => self.requests = self.requests.saturating_sub(1),
        }
    }
}
