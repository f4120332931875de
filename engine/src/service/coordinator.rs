//! The request coordinator, which splits each client request into sub-requests for groups and joins
//! their answers into one reply.
//!
//! ```text
//!  request --> check the session --> look up omitted ledgers --> check the ids --> sub-requests --> reply
//!              (a read, group 0)     (a read, all groups)        (a claim, and a read of all groups)
//! ```
//!
//! ```text
//! requests          the table of client requests, each a `client_request` that decides its next step
//! client_sessions   the cache of sessions, client affinity and keep-alives
//! reads             the memory and the windows of reads; `read_leases` decides which gateway executes each
//! instants          the further rounds with which a read of several groups shows one instant
//! sub_requests      retries and timeouts; its `routing` chooses the nodes
//! turns             the order of long requests that contend for accounts
//! rerouting         the versions of the directory, and ledgers that have moved
//! replies, notes    the messages to clients, and the lines for the log
//! ```
//!
//! Each of these parts owns its state. `phases` and `answers` connect them.
//!
//! - The coordinator is sans-IO: it takes messages and answers, returns effects, and gets the time
//!   as an argument.
//! - A sub-request is retried until it is answered. Retries are safe, because a group executes a
//!   write only once per session and request number.
//! - The first answer to a sub-request counts, and later ones are ignored.
//! - Nodes are identified by their index in the layout, which the public interface calls `place`.
//! - Each thread of a gateway, each ledger client (Quorate's own typed client) and each background
//!   service has one coordinator.

mod affinity;
mod answers;
mod balances;
pub(crate) mod calls;
mod client_request;
mod client_sessions;
mod closing;
mod crossing;
#[cfg(test)]
mod evictions;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod id_checks;
mod instants;
mod joining;
mod lookups;
pub(crate) mod notes;
mod phases;
mod plan;
mod presence;
mod read_leases;
mod reads;
mod replies;
mod requests;
pub(crate) mod rerouting;
pub(crate) mod roster;
mod routing;
mod stale_reads;
#[cfg(test)]
mod strangers;
mod sub_requests;
mod turns;
pub(crate) mod withdrawal;

use std::sync::Arc;

use bytes::Bytes;
use ledger::directory::Directory;
use machine::caller::Caller;
use machine::ids::Time;
use net::request::RequestHead;
use net::tigerbeetle::Release;
use net::tigerbeetle::message::{Envelope, Eviction, Message, Pong, Reason, Request};
use net::tigerbeetle::older::Older;
use net::tigerbeetle::operation::{CREATE_ACCOUNTS, CREATE_TRANSFERS, REGISTER};
use net::tigerbeetle::reader::Frame;
use transaction::regions::Regions;
use transaction::routes::Routes;

use crate::service::coordinator::client_request::ClientRequest;
use crate::service::coordinator::client_sessions::{ClientSessions, Known};
use crate::service::coordinator::notes::{Note, Notes};
use crate::service::coordinator::read_leases::ReadLeases;
use crate::service::coordinator::reads::Reads;
use crate::service::coordinator::replies::Replies;
use crate::service::coordinator::requests::Requests;
use crate::service::coordinator::routing::Routing;
use crate::service::coordinator::stale_reads::StaleReads;
use crate::service::coordinator::sub_requests::{CALL, SubRequests};
use crate::service::coordinator::turns::Turns;
use crate::service::coordinator::withdrawal::WITHOUT_SESSION;
use crate::service::gateway::origins::Origin;
use crate::service::gateway::registrations::Registrations;
use crate::service::gateway::shapes::shape_of;
use crate::service::gateway::{limits, once};
use crate::service::region::remote::RemoteRegions;
use node::client::upstreams::Found;
use node::config::{Layout, cluster_number};
use node::telemetry::gateway::Counters;

/// A ledger client sends a ping with this timestamp to ask whether its read is in progress. TigerBeetle's clients send
/// their clock's value there, which is never this high.
pub(crate) const IS_READING: u64 = u64::MAX;
/// The timestamp of a pong that confirms that the read is in progress. Any other pong echoes the timestamp of its ping.
pub(crate) const READING: u64 = u64::MAX - 1;

/// The id of a client connection: its slot in the gateway's table, a serial number, and its client identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClientConnectionId {
    /// The index of the connection's slot.
    pub place: u32,
    /// The serial number that distinguishes this connection from earlier ones in the same slot.
    pub turn: u64,
    /// The client's source address, reduced to a client identity.
    pub origin: Origin,
}

/// An action that the coordinator requests.
#[derive(Debug)]
pub enum Effect {
    /// Send a request to a core of a node.
    Ask {
        /// The node's index in the layout.
        place: usize,
        /// The core's number.
        core: u16,
        /// The request's header.
        head: RequestHead,
        /// The request's body.
        body: Bytes,
        /// The body's CRC-32.
        crc: u32,
    },
    /// Send a message to a client.
    Say {
        /// The client's connection.
        guest: ClientConnectionId,
        /// The encoded TigerBeetle message header.
        header: [u8; 256],
        /// The message's body.
        body: Bytes,
    },
    /// Close a client's connection because it violates the protocol.
    Close(ClientConnectionId),
}

/// The request coordinator of a gateway or of a ledger client.
#[derive(Debug)]
pub struct Coordinator {
    pub(crate) requests: Requests,
    sessions: ClientSessions,
    reads: Reads,
    read_leases: ReadLeases,
    stale_reads: StaleReads,
    sub_requests: SubRequests,
    turns: Turns,
    replies: Replies,
    pub(crate) notes: Notes,
    /// The outcomes of a background service's calls that the service has not collected yet.
    outcomes: Vec<(u64, calls::Outcome)>,
    counters: Arc<Counters>,
}

impl Coordinator {
    /// Creates the coordinator for the gateway of the node at index `node_index` in the layout.
    #[must_use]
    pub fn new(layout: Layout, node_index: usize, counters: Arc<Counters>) -> Self {
        assert!(node_index < layout.nodes.len());
        Self::at(layout, Some(node_index), counters)
    }

    /// Creates a coordinator for a ledger client, which runs in the client's process and sends to
    /// all nodes directly.
    #[must_use]
    pub fn of_client(layout: Layout, counters: Arc<Counters>) -> Self {
        Self::at(layout, None, counters)
    }

    fn at(layout: Layout, own: Option<usize>, counters: Arc<Counters>) -> Self {
        Self {
            requests: Requests::default(),
            sessions: ClientSessions::default(),
            reads: Reads::default(),
            read_leases: ReadLeases::default(),
            stale_reads: StaleReads::default(),
            sub_requests: SubRequests::new(Routing::new(layout, own), Arc::clone(&counters)),
            turns: Turns::default(),
            replies: Replies::default(),
            notes: Notes::default(),
            outcomes: Vec::new(),
            counters,
        }
    }

    /// Makes this the coordinator of one of a gateway's threads, which share their `registrations` and their
    /// routes to other regions.
    #[must_use]
    pub(crate) fn sharing(
        mut self,
        registrations: Arc<Registrations>,
        remote: Option<RemoteRegions>,
    ) -> Self {
        self.sessions.registrations = registrations;
        self.sub_requests.routing.remote = remote;
        self
    }

    /// Allows stale reads at a gateway: a read may miss the writes that other clients made in the last `bound_ms`
    /// milliseconds.
    #[must_use]
    pub(crate) fn with_stale_reads(mut self, bound_ms: Option<u32>) -> Self {
        let Routing { layout, own, .. } = &self.sub_requests.routing;
        let node = &layout.nodes[own.expect("only a gateway has stale reads")];
        self.stale_reads = StaleReads::new(bound_ms, node.id);
        self
    }

    /// Sends keep-alives for idle sessions, so that new registrations at any of the gateway's threads do not evict
    /// them.
    pub(crate) fn follow_registrations(&mut self, now: Time, out: &mut Vec<Effect>) {
        (self.sessions).send_keep_alives(&mut self.sub_requests, now, out);
    }

    /// Allows chains that reach other regions, if the map of regions contains this cluster. Node
    /// indexes beyond the layout's nodes then refer to the peering ports of the other regions, in the
    /// order of the map. The caller must call [`Self::give_up`] as often as [`Self::sweep`].
    #[must_use]
    pub fn in_region(mut self, map: &Arc<Regions>) -> Self {
        let Routing { layout, remote, .. } = &mut self.sub_requests.routing;
        let own = map.all.iter().position(|own| own.cluster == layout.cluster);
        *remote = own.map(|own| RemoteRegions::of_map(Arc::clone(map), own, layout));
        self
    }

    /// Replaces the map of regions that was given to [`Self::in_region`], and sets the routes.
    ///
    /// The new map must have passed [the check for harmful changes](Regions::check_change). New peering ports get the
    /// next free node indexes. A request in flight continues with the new map, as it would if its client repeated it at
    /// another gateway.
    pub fn change_map(&mut self, map: &Arc<Regions>, routes: Routes) {
        if let Some(remote) = &mut self.sub_requests.routing.remote {
            remote.change(Arc::clone(map), None, routes);
        }
    }

    /// Loads the node's current map of regions and routes, and returns the routing state if they
    /// have changed.
    pub(crate) fn take_new_map(&mut self) -> Option<&RemoteRegions> {
        let remote = self.sub_requests.routing.remote.as_mut()?;
        remote.refresh().then_some(remote)
    }

    /// Sets the caller to whom the following messages and requests are attributed.
    pub(crate) const fn act_for(&mut self, caller: Option<Caller>) {
        self.requests.has_callers |= caller.is_some();
        self.requests.next_caller = caller;
    }

    /// Returns the caller in whose name an [`Effect::Ask`] must be sent. `id` is the request id in the
    /// effect's `head`.
    #[must_use]
    pub fn caller_of(&self, id: u64) -> Option<Caller> {
        self.requests.has_callers.then_some(())?;
        if let Some(caller) = self.sub_requests.joining.caller_of(id) {
            return caller;
        }
        (self.requests).caller_of(self.sub_requests.all.get(&id)?.in_flight)
    }

    /// Sets the wall-clock time, in nanoseconds since the Unix epoch.
    pub fn wall_is(&mut self, wall: u64) {
        self.replies.wall = wall;
    }

    /// Returns the nodes that have joined or moved since the last call. The caller must pass them
    /// to its connections before it performs any effects.
    pub(crate) fn take_found(&mut self) -> Vec<Found> {
        std::mem::take(&mut self.sub_requests.routing.roster.found)
    }

    pub(crate) const fn routing(&mut self) -> &mut Routing {
        &mut self.sub_requests.routing
    }

    /// Periodically requests the cluster's list of nodes while requests are in flight. A caller
    /// that uses this must also call `take_found`.
    pub(crate) fn follow_nodes(&mut self, now: Time, out: &mut Vec<Effect>) {
        let mut sub_requests = self.sub_requests.all.values();
        if !self.requests.is_empty() || sub_requests.any(|one| one.in_flight == CALL) {
            out.extend(self.sub_requests.routing.roster.next_query(now));
        }
    }

    /// Returns whether the requests in flight are below their memory limit, so that more may be
    /// read.
    #[must_use]
    pub(crate) fn has_room(&self) -> bool {
        self.requests.bytes < limits::REQUEST_BYTES_MAX
    }

    /// Returns the time at which `tick` next has a sub-request to send.
    #[must_use]
    pub fn next_due(&self) -> Option<Time> {
        match self.reads.has_ended {
            true => Some(Time(0)),
            false => self.sub_requests.next_due(),
        }
    }

    /// Sends the sub-requests that are due. If `connections` is true, meaning that clients are
    /// connected, also polls for the leader of group 0.
    pub fn tick(&mut self, connections: bool, now: Time, out: &mut Vec<Effect>) {
        out.append(&mut self.sub_requests.outbox);
        self.reads.resume(&mut self.sub_requests, now, out);
        self.sub_requests.send_due(now, out);
        self.sub_requests.send_joined(&self.requests, now, out);
        if connections {
            self.sub_requests.poll_leader(now, out);
        }
    }

    /// Schedules a retry for every sub-request that has timed out, and forgets the leader of its group. A read does not
    /// time out while its core reports the read as in progress.
    pub fn sweep(&mut self, now: Time) {
        let (reads, sub_requests) = (&mut self.reads, &mut self.sub_requests);
        let late = sub_requests.late(|id| reads.confirmed_at(id), now);
        for id in &late {
            (sub_requests.routing.leaders).forget(sub_requests.all[id].group);
            reads.cancel(*id, sub_requests);
        }
        sub_requests.lose(&late, now);
        sub_requests.joining.sweep(now);
        reads.probe(sub_requests, now);
        self.read_leases
            .renew(&self.requests, reads, sub_requests, now);
    }

    /// Handles a lost connection to a core by scheduling its unanswered sub-requests for a retry.
    pub fn upstream_lost(&mut self, node_index: usize, core: u16, now: Time) {
        self.sub_requests.upstream_lost(node_index, core, now);
    }

    /// Records how many cores a node has. Until this is called, the number in the layout is assumed.
    pub fn set_cores(&mut self, node_index: usize, cores: u16, now: Time) {
        self.sub_requests.set_cores(node_index, cores.max(1), now);
    }

    /// Returns the core of a node that serves the sub-request with this id, or `None` if the sub-request has ended.
    pub(crate) fn core_for(&self, id: u64, node_index: usize) -> Option<u16> {
        let group = self.sub_requests.all.get(&id)?.group;
        Some(self.sub_requests.routing.core_of(node_index, group))
    }

    /// Schedules a retry of a sub-request that could not be sent because its core is unreachable.
    pub fn unreachable(&mut self, id: u64, now: Time) {
        self.sub_requests.unreachable(id, now);
    }

    /// Handles a message from a client.
    pub fn message(
        &mut self,
        connection: ClientConnectionId,
        frame: Frame,
        now: Time,
        out: &mut Vec<Effect>,
    ) {
        let (announced, routing) = (frame.announced, &self.sub_requests.routing);
        let envelope = announced.envelope;
        if cluster_number(envelope.cluster) != routing.layout.cluster {
            (self.notes).add(connection, Note::WrongCluster(envelope.cluster), routing);
            out.push(Effect::Close(connection));
            return;
        }
        self.replies.clusters.insert(connection, envelope.cluster);
        match announced.message {
            Message::Ping(ping) => {
                (self.sessions.presence).seen(connection, ping.client, ping.session);
                let is_reading = ping.sent_at == IS_READING
                    && (self.reads).is_reading_for(ping.client, &self.sub_requests, now);
                let pong = Message::Pong(Pong {
                    sent_at: if is_reading { READING } else { ping.sent_at },
                });
                out.push(self.replies.message(connection, pong, routing));
            }
            Message::Request(request) => {
                self.request(connection, envelope, request, frame.body, now, out);
            }
            // Only TigerBeetle replicas send these messages, never clients.
            Message::Pong(_) | Message::Reply(_) | Message::Eviction(_) => {
                self.notes.add(connection, Note::NotAClient, routing);
                out.push(Effect::Close(connection));
            }
        }
    }

    /// Returns whether this client's session ended before any part of its last request was executed, and resets that
    /// flag. Such a request can safely be sent again in a new session.
    pub(crate) fn take_untouched(&mut self, client: u128) -> bool {
        let untouched = &mut self.sessions.untouched;
        let index = untouched.iter().position(|&known| known == client);
        index.map(|index| untouched.swap_remove(index)).is_some()
    }

    /// Skips the session check for this client's next request, which must be a read with the session number 0. A ledger
    /// client reads this way because registering a session would need a leader.
    pub(crate) fn admit_reader(&mut self, client: u128, now: Time) {
        let known = Known::new(0, 0, Release::MAX, now);
        self.sessions.known.insert(client, known);
    }

    /// Handles a closed client connection by dropping its requests in flight.
    pub fn gone(&mut self, connection: ClientConnectionId) {
        self.replies.clusters.remove(&connection);
        self.sessions.presence.gone(connection);
        for id in self.requests.gone(connection) {
            self.close(id);
        }
        self.read_leases.gone(connection, &mut self.sub_requests);
    }

    /// Drops this client's request without a reply.
    pub(crate) fn cancel(&mut self, client: u128) {
        if let Some(id) = self.requests.of_client(client) {
            self.close(id);
        }
    }

    /// Starts a client request. A ledger client calls this directly, without `message`.
    pub fn request(
        &mut self,
        connection: ClientConnectionId,
        envelope: Envelope,
        request: Request,
        body: Bytes,
        now: Time,
        out: &mut Vec<Effect>,
    ) {
        let (version, parent) = rerouting::take_version(request.parent);
        let (client, release, request) = (
            request.client,
            envelope.release,
            Request { parent, ..request },
        );
        let (sessions, routing) = (&mut self.sessions, &self.sub_requests.routing);
        let (is_gateway, has_session) = (routing.own.is_some(), request.parent != WITHOUT_SESSION);
        if is_gateway && has_session {
            sessions.presence.seen(connection, client, request.session);
        }
        let older = Older::of(release, request.operation);
        let operation = older.map_or(request.operation, |older| older.present);
        let registers = operation == REGISTER;
        let request = Request {
            operation,
            ..request
        };
        let may_be_stale = self.stale_reads.may_be_stale(&request);
        if has_session
            && !may_be_stale
            && sessions.is_the_leaders(&envelope, &request, routing, now)
        {
            return self.counters.left_to_leader.add(1);
        }
        let body = older.iter().fold(body, |body, older| older.request(body));
        if let Some(reason) = objection(&envelope, &request, &body, routing.directory.groups()) {
            return self.evict(connection, client, release, reason, out);
        }
        if let Some(id) = self.requests.of_client(client) {
            let current = self.requests.get_mut(id);
            if current.request.number >= request.number {
                // The reply goes to the connection that sent the request last.
                if current.request.checksum == request.checksum {
                    current.connection = connection;
                }
                return self.counters.ignored.add(1);
            }
            self.close(id);
        } else if is_gateway
            && !(self.requests.usage(connection)).has_room_for(&request, body.len())
        {
            return self.counters.ignored.add(1);
        }
        if let Some(known) = self.sessions.known.get(&client).filter(|_| !registers) {
            if known.release != release {
                return self.evict(connection, client, release, Reason::ReleaseMismatch, out);
            }
            if request.number < known.number {
                return self.counters.ignored.add(1);
            }
        }
        if registers && is_gateway && !self.sessions.registrations.allow(connection.origin, now) {
            return self.counters.flooded.add(1);
        }
        let id = self.sub_requests.next_id();
        let new = ClientRequest::new(connection, release, older, request, body, now);
        let new = new.by(self.requests.next_caller, may_be_stale, version);
        self.requests.insert(id, new, &self.counters);
        if registers && is_gateway {
            self.sessions.registrations.count();
            self.follow_registrations(now, out);
        }
        let step = self.first_step(id, now);
        self.take_step(id, step, now, out);
    }

    /// Sends an eviction message to a client and forgets its session.
    fn evict(
        &mut self,
        connection: ClientConnectionId,
        client: u128,
        release: Release,
        reason: Reason,
        out: &mut Vec<Effect>,
    ) {
        self.counters.evictions.add(1);
        let note = Note::Evicted {
            client,
            release,
            reason,
        };
        let routing = &mut self.sub_requests.routing;
        if routing.own.is_none() {
            // Forget which group has each ledger, because the cluster may have been reset to a time
            // before a split while this ledger client kept running.
            routing.directory = Directory::new(routing.layout.groups).into();
        }
        self.notes.add(connection, note, routing);
        self.sessions.known.remove(&client);
        self.sessions.presence.ended(client);
        let eviction = Message::Eviction(Eviction { client, reason });
        out.push(self.replies.message(connection, eviction, routing));
    }
}

/// Validates a request without contacting any group. Returns the reason for evicting its
/// session if it is invalid.
fn objection(envelope: &Envelope, request: &Request, body: &[u8], groups: u64) -> Option<Reason> {
    if envelope.release < Release::OLDEST {
        return Some(Reason::ReleaseTooLow);
    }

    if request.operation == REGISTER {
        return plan::register_objection(body);
    }
    let is_idempotent = [CREATE_ACCOUNTS, CREATE_TRANSFERS].contains(&request.operation)
        || once::once(request.operation).is_none();
    let shape =
        shape_of(request.operation).filter(|_| is_idempotent || request.parent != WITHOUT_SESSION);
    let Some(shape) = shape else {
        return Some(Reason::InvalidOperation);
    };
    plan::objection(request.operation, shape, body, groups)
}
