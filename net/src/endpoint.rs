//! All connections of one core without their sockets: peers and clients, received frames, bytes to write, peers to dial.
//!
//! - Whatever moves the bytes (sockets, an executor's tasks, simulated wires) decides nothing: it reads into `space`,
//!   tells `filled`, writes `slices`, tells `wrote` or `lost`, and carries out orders.
//! - One open connection per peer: a newer one takes the place of an older one, whose end is told first. A connection of
//!   another process with the same node number does so only after the older one has fallen silent.
//! - At most `clients_max` clients; strangers (handshakes, and refused ones being told so) are bounded apart, and half
//!   of their places are kept for the addresses of peers: a flood of clients does not keep a peer out.
//! - One client does not keep others out: where all places are taken, whoever has the most gives way; one address has at most
//!   three quarters of the handshakes that are for strangers; while buffers are wanting, frames that do not get on end their connection.
//! - `Opened` comes before and `Closed` after everything else of a connection, each once.
//! - A slot is used again only after the order to close its socket was handed out.
//!
//! One per core. Hot path: no allocation per frame in steady state.

use std::collections::{BTreeMap, VecDeque};
use std::io::IoSlice;
use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;

use crate::config::{ConfigError, TransportConfig};
use crate::connection::{Arrival, Connection, End, EndpointContext, levels_from};
use crate::counters::Counters;
use crate::crowd::{Crowd, Origin};
use crate::dialer::{Dialer, PeerReport};
use crate::ended::Ended;
use crate::handshake::{Demands, Identity, LEVEL_OF_MEMBERS};
use crate::inbound::Lent;
use crate::incumbent::Incumbent;
use crate::limits::KIB;
use crate::pool::{Pool, PoolExhausted};
use crate::refusal::Refusal;
use crate::slots::Slots;
use crate::tls::fault::Fault;
use crate::tls::name::Holder;
use crate::tls::pass::Pass;
use crate::transport::{ConnectionId, Event, Outgoing, OwnAddress, PeerChange, Remote, SendError};

/// How often stalled connections are looked for.
const TICK_NS: u64 = 250_000_000;
/// Received bytes of closing connections go here and are ignored.
const DISCARD_BYTES: usize = 4 * KIB;
/// Ended connections that wait to be taken; more are only counted.
const ENDED_MAX: usize = 64;
/// Emptied frames kept for the shard to build new ones in.
const SPARES_MAX: usize = 64;

/// An order to the transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Connect a socket to this address; once connected, write what is queued. If it fails, call `lost`.
    Dial(ConnectionId, SocketAddr),
    /// Something is queued to be written.
    Write(ConnectionId),
    /// All was written and nothing will follow: shut down writing, continue reading until the end.
    Shutdown(ConnectionId),
    /// Close the socket. The id is no longer valid; `lost` need not be called.
    Close(ConnectionId),
}

/// All connections of one core.
#[derive(Debug)]
pub struct Endpoint {
    context: EndpointContext,
    peer_addresses: Vec<(u32, IpAddr)>,
    slots: Slots<Entry>,
    dialer: Dialer,
    demands: Demands,
    peers: BTreeMap<u32, ConnectionId>,
    /// See [`PeerChange::KeepIncumbents`].
    incumbent_timeout_ns: Option<u64>,
    own_address: OwnAddress,
    /// The core dials its own address.
    dials_self: bool,
    clients: usize,
    crowd: Crowd,
    /// Accepted connections that are not open.
    strangers: usize,
    /// The same by their addresses.
    greeters: Crowd,
    events: Vec<Event>,
    orders: VecDeque<Order>,
    counters: Counters,
    ended: VecDeque<Ended>,
    spares: Vec<Outgoing>,
    discard: Box<[u8]>,
    next_tick_at: u64,
    /// Reads for which there was no buffer, when the last tick counted them.
    starved: u64,
    is_closing: bool,
    now: u64,
}

#[derive(Debug)]
struct Entry {
    connection: Connection,
    /// The node we dialled.
    dialled: Option<u32>,
    /// From where it came, if we did not.
    from: Option<IpAddr>,
    /// Whether an order to write is in the queue.
    is_ordered: bool,
    /// Whether an order to close is in the queue.
    is_doomed: bool,
    incumbent: Incumbent,
}

impl Endpoint {
    /// The endpoint of a core; its peers are due to be dialled at `now`.
    pub fn new(config: TransportConfig, now: u64) -> Result<Endpoint, ConfigError> {
        config.check()?;
        let TransportConfig {
            cluster,
            node,
            core,
            cores,
            incarnation,
            layout_digest,
            codec,
            ..
        } = config;
        let TransportConfig { peers, limits, .. } = config;
        let mut members: Vec<u32> = peers.iter().map(|peer| peer.0).chain([node]).collect();
        members.sort_unstable();
        let seed = incarnation ^ (u64::from(node) << 16) ^ u64::from(core);
        let dialer = Dialer::new(node, &peers, &limits, seed, now);
        let identity = Identity {
            cluster,
            node,
            core,
            cores,
            incarnation,
            layout_digest,
            codec,
        };
        let context = EndpointContext {
            identity,
            members,
            peer_pool: Pool::new(limits.peer_pool_bytes_max),
            client_pool: Pool::new(limits.client_pool_bytes_max),
            limits,
        };
        Ok(Endpoint {
            context,
            peer_addresses: peers
                .iter()
                .map(|&(node, address)| (node, address.ip().to_canonical()))
                .collect(),
            slots: Slots::new(),
            demands: Demands::default(),
            dialer,
            peers: BTreeMap::new(),
            incumbent_timeout_ns: None,
            own_address: OwnAddress::Accepted,
            dials_self: false,
            clients: 0,
            crowd: Crowd::default(),
            strangers: 0,
            greeters: Crowd::default(),
            events: Vec::new(),
            orders: VecDeque::new(),
            counters: Counters::default(),
            ended: VecDeque::new(),
            spares: Vec::new(),
            discard: vec![0; DISCARD_BYTES].into(),
            next_tick_at: now,
            starved: 0,
            is_closing: false,
            now,
        })
    }

    // ---- Connections come and go.

    /// Registers a connection from `from`. After a refusal close the socket; the endpoint keeps nothing of it.
    pub fn accept(&mut self, from: Option<IpAddr>, now: u64) -> Result<ConnectionId, Refusal> {
        self.now = now;
        self.counters.accepted += 1;
        let is_peer_address = from.is_some_and(|from| {
            let mut known = self.peer_addresses.iter();
            known.any(|known| known.1 == from.to_canonical())
        });
        let most = self.context.limits.handshakes_max;
        let most = if is_peer_address {
            most
        } else {
            most.div_ceil(2)
        };
        // A quarter of the places is left by each address.
        let of_one = most - most / 4;
        let is_crowd = from.is_some()
            && !is_peer_address
            && self.greeters.count(Origin::Address(from)) >= of_one;
        if self.strangers >= most || is_crowd || self.is_closing {
            let full = Refusal::TooManyConnections(most as u64);
            let refusal = if self.is_closing {
                Refusal::ShuttingDown
            } else {
                full
            };
            self.counters.refused[usize::from(refusal.code())] += 1;
            self.note_end(from, None, None, End::Refused(refusal));
            return Err(refusal);
        }
        self.stranger_came(from);
        Ok(self.insert(Connection::accepted(&self.context, now), None, from))
    }

    fn stranger_came(&mut self, from: Option<IpAddr>) {
        self.strangers += 1;
        self.greeters.came(Origin::Address(from));
    }

    fn stranger_left(&mut self, from: Option<IpAddr>) {
        self.strangers -= 1;
        self.greeters.left(Origin::Address(from));
    }

    /// The socket of a connection is gone, or never came to be.
    pub fn lost(&mut self, id: ConnectionId, now: u64) {
        self.now = now;
        if self
            .slots
            .get(id)
            .is_some_and(|entry| !entry.connection.is_parting())
        {
            self.leave(id);
        }
        self.remove(id);
    }

    /// The other end's certificate was verified. Call it before the first decrypted byte.
    pub fn certified(&mut self, id: ConnectionId, pass: Pass) {
        if let Some(entry) = living(&mut self.slots, id) {
            entry.connection.set_pass(pass);
        }
    }

    /// Who is at the other end of a connection, as its certificate proved.
    pub fn holder(&self, id: ConnectionId) -> Option<Holder> {
        self.slots.get(id)?.connection.holder()
    }

    /// A connection cannot be secured. The other end gets time to read the alert.
    pub fn insecure(&mut self, id: ConnectionId, fault: Fault, now: u64) {
        self.now = now;
        if living(&mut self.slots, id).is_some() {
            let end = match fault {
                Fault::PlainRefused => End::Refused(Refusal::TlsNeeded),
                fault => End::Insecure(fault),
            };
            self.end(id, end);
        }
    }

    /// Whether its end was decided.
    pub fn is_parting(&self, id: ConnectionId) -> bool {
        let entry = self.slots.get(id);
        entry.is_some_and(|entry| entry.connection.is_parting())
    }

    /// The node that a connection leads to, if this end began it.
    pub fn dialled(&self, id: ConnectionId) -> Option<u32> {
        self.slots.get(id)?.dialled
    }

    /// Ends a connection with a word why.
    pub fn close(&mut self, id: ConnectionId, why: Refusal) {
        if self
            .slots
            .get(id)
            .is_some_and(|entry| !entry.connection.is_parting())
        {
            self.end(id, End::Refused(why));
        }
    }

    /// Closes all connections with a reason; dials and accepts no more.
    pub fn close_all(&mut self, why: Refusal) {
        self.is_closing = true;
        let all: Vec<_> = self.slots.iter().map(|(id, _)| id).collect();
        all.into_iter().for_each(|id| self.close(id, why));
        self.dialer = Dialer::new(u32::MAX, &[], &self.context.limits, 0, self.now);
    }

    /// `node` is found at another address from the next dial on.
    pub fn moved(&mut self, node: u32, address: SocketAddr) {
        let known = self.peer_addresses.iter_mut().find(|one| one.0 == node);
        if let Some(known) = known {
            known.1 = address.ip().to_canonical();
        }
        self.dialer.moved(node, address);
    }

    /// The cluster's nodes or its level have changed.
    pub fn change_peers(&mut self, change: PeerChange) {
        match change {
            PeerChange::Meet(..) | PeerChange::CheckOwnAddress { .. } if self.is_closing => {}
            PeerChange::KeepIncumbents(timeout) => self.incumbent_timeout_ns = Some(timeout),
            PeerChange::CheckOwnAddress {
                address,
                is_required,
            } => {
                self.dials_self = true;
                if is_required {
                    self.own_address = OwnAddress::Unverified;
                }
                let own = self.context.identity.node;
                self.dialer.dial_self(own, address, self.now);
            }
            PeerChange::Meet(node, address) => {
                self.peer_addresses.retain(|known| known.0 != node);
                self.peer_addresses
                    .push((node, address.ip().to_canonical()));
                if let Err(at) = self.context.members.binary_search(&node) {
                    self.context.members.insert(at, node);
                }
                let own = self.context.identity.node;
                self.dialer.meet(own, node, address, self.now);
            }
            PeerChange::Forget(node) => {
                self.peer_addresses.retain(|known| known.0 != node);
                self.dialer.forget(node);
            }
            PeerChange::Refuse(node) => {
                self.change_peers(PeerChange::Forget(node));
                if !self.demands.removed.contains(&node) {
                    self.demands.removed.push(node);
                }
                if let Some(id) = self.peer(node) {
                    self.close(id, Refusal::UnknownNode(node));
                }
            }
            PeerChange::Require(level) => {
                self.demands.level = level;
                let (min, max) = levels_from(level);
                let is_older = |id: &ConnectionId| {
                    self.slots
                        .get(*id)
                        .is_some_and(|entry| entry.connection.level < min)
                };
                let older: Vec<_> = self.peers.values().copied().filter(is_older).collect();
                for id in older {
                    self.close(id, Refusal::UnknownVersion { min, max });
                }
            }
        }
    }

    // ---- Bytes come and go.

    /// Where received bytes go; never empty. `PoolExhausted`: read again later, after `resume`.
    pub fn space(&mut self, id: ConnectionId) -> Result<&mut [u8], PoolExhausted> {
        let Some(entry) = living(&mut self.slots, id) else {
            return Ok(&mut self.discard);
        };
        let space = entry.connection.inbound.space();
        space.inspect_err(|_| self.counters.starved += 1)
    }

    /// As [`Endpoint::space`], for a read that outlives the borrow. `None`: the connection is at its end, read no more.
    pub fn lend(&mut self, id: ConnectionId) -> Result<Option<Lent>, PoolExhausted> {
        let Some(entry) = living(&mut self.slots, id) else {
            return Ok(None);
        };
        let lent = entry.connection.inbound.lend();
        lent.map(Some).inspect_err(|_| self.counters.starved += 1)
    }

    /// Takes back what was lent, with `count` bytes received into it.
    pub fn restore(&mut self, id: ConnectionId, lent: Lent, count: usize, now: u64) {
        if let Some(entry) = living(&mut self.slots, id) {
            entry.connection.inbound.restore(lent, count, now);
            self.counters.bytes_received += count as u64;
            self.resume(id, now);
        }
    }

    /// `count` bytes were received into the space.
    pub fn filled(&mut self, id: ConnectionId, count: usize, now: u64) {
        if let Some(entry) = living(&mut self.slots, id) {
            entry.connection.inbound.filled(count, now);
            self.counters.bytes_received += count as u64;
            self.resume(id, now);
        }
    }

    /// Takes out the frames that are there; call it again after a read was postponed because no buffer was free.
    pub fn resume(&mut self, id: ConnectionId, now: u64) {
        self.now = now;
        if (self.slots.get(id)).is_some_and(|entry| entry.connection.is_greeting()) {
            self.list_incumbents();
        }
        while let Some(entry) = living(&mut self.slots, id) {
            let (has_place, origin) = (
                self.clients < self.context.limits.clients_max,
                entry.origin(),
            );
            let is_full = || !has_place && self.crowd.gives_way(origin).is_none();
            let arrival =
                entry
                    .connection
                    .next_arrival_with(&self.context, &self.demands, &is_full);
            match arrival {
                Ok(Some(Arrival::Frame(frame))) => {
                    entry.incumbent.heard_at = now;
                    self.counters.frames_received += 1;
                    self.events.push(Event::Received(id, frame));
                }
                Ok(Some(Arrival::Opened(remote))) => {
                    if remote == Remote::Client && !has_place {
                        self.crowd_out(origin);
                    }
                    self.opened(id, remote);
                    if remote != Remote::Client && self.own_address == OwnAddress::Taken {
                        self.close(id, Refusal::ShuttingDown);
                    }
                }
                Ok(None) => return,
                Err(end) => {
                    let end = self.look_for_duplicate(id, end);
                    self.end(id, end);
                }
            }
        }
    }

    /// Nothing more to read for now: no buffer is kept.
    pub fn rest(&mut self, id: ConnectionId) {
        if let Some(entry) = self.slots.get_mut(id) {
            entry.connection.inbound.rest();
        }
    }

    /// Fills `out` with the next pieces to write, in order; answers how many.
    pub fn slices<'a>(&'a self, id: ConnectionId, out: &mut [IoSlice<'a>]) -> usize {
        self.slots
            .get(id)
            .map_or(0, |entry| entry.connection.outbound.slices(out))
    }

    /// The next piece to write, shared: for a write that outlives the borrow.
    pub fn lend_chunk(&mut self, id: ConnectionId) -> Option<Bytes> {
        self.slots.get_mut(id)?.connection.outbound.lend_chunk()
    }

    /// `count` bytes were written.
    pub fn wrote(&mut self, id: ConnectionId, count: usize, now: u64) {
        self.now = now;
        let Some(entry) = self.slots.get_mut(id) else {
            return;
        };
        entry.connection.wrote(count, now);
        self.counters.bytes_written += count as u64;
        while let Some(token) = entry.connection.outbound.next_sent() {
            if !entry.connection.is_parting() {
                self.events.push(Event::Sent(id, token, now));
            }
        }
        if entry.connection.is_parting() && entry.connection.outbound.is_empty() {
            self.orders.push_back(Order::Shutdown(id));
        }
    }

    /// Whether something is left to write.
    pub fn has_output(&self, id: ConnectionId) -> bool {
        self.slots
            .get(id)
            .is_some_and(|entry| !entry.connection.outbound.is_empty())
    }

    /// Queues a frame, whole or not at all; one that is not queued stays as it was.
    pub fn offer(&mut self, id: ConnectionId, frame: &mut Outgoing) -> Result<(), SendError> {
        let Some(entry) = self.slots.get_mut(id) else {
            return Err(SendError::Closed);
        };
        let result = entry.connection.offer(frame, self.now);
        match result {
            Ok(()) => {
                self.counters.frames_queued += 1;
                order_write(id, entry, &mut self.orders);
                if self.spares.len() < SPARES_MAX {
                    self.spares.extend(entry.connection.outbound.spare());
                }
            }
            Err(SendError::Busy) => self.counters.busy += 1,
            Err(SendError::Closed) => {}
        }
        result
    }

    /// See [`crate::transport::Transport::compress`].
    pub fn compress(&mut self, id: ConnectionId, is_long: bool) {
        if let Some(entry) = self.slots.get_mut(id) {
            entry.connection.outbound.thrifty.switch(is_long);
        }
    }

    // ---- Called by the transport.

    /// Closes stalled connections and dials peers that are due.
    pub fn tick(&mut self, now: u64) {
        self.now = now;
        while let Some((node, address)) = self.dialer.next_due(now) {
            if self.peers.contains_key(&node) {
                self.dialer.put_off(node);
                continue;
            }
            if self.own_address != OwnAddress::Accepted && node != self.context.identity.node {
                self.dialer.lost(node, now);
                continue;
            }
            let least = u8::from(self.dialer.is_met(node)) * LEVEL_OF_MEMBERS;
            self.counters.dialled += 1;
            let id = self.insert(
                Connection::dialled_at(&self.context, node, least.max(self.demands.level), now),
                Some(node),
                None,
            );
            self.orders.push_back(Order::Dial(id, address));
        }
        if now < self.next_tick_at {
            return;
        }
        self.next_tick_at = now + TICK_NS;
        let limits = &self.context.limits;
        let is_wanting =
            std::mem::replace(&mut self.starved, self.counters.starved) < self.counters.starved;
        let is_late = |entry: &Entry| {
            let connection = &entry.connection;
            let is_hoarding = is_wanting && connection.is_hoarding(now);
            !entry.is_doomed && (is_hoarding || connection.is_late(limits, now))
        };
        let late = self.slots.iter().filter(|(_, entry)| is_late(entry));
        let late: Vec<_> = late
            .map(|(id, entry)| {
                let is_dialling = entry.dialled.is_some() && entry.connection.is_greeting();
                (id, entry.connection.is_parting(), is_dialling)
            })
            .collect();
        for (id, is_parting, is_dialling) in late {
            if !is_parting {
                self.end(id, End::Refused(Refusal::TooSlow));
            }
            // The peer did not answer, so it need not read a goodbye: the next dial need not wait for it.
            if is_parting || is_dialling {
                self.doom(id);
            }
        }
    }

    /// When `tick` is due at the latest.
    pub fn next_tick_at(&self) -> u64 {
        let is_alone = self.slots.iter().next().is_none();
        let standing = if is_alone {
            u64::MAX
        } else {
            self.next_tick_at
        };
        self.dialer
            .next_due_at()
            .map_or(standing, |due| due.min(standing))
    }

    /// The next order.
    pub fn next_order(&mut self) -> Option<Order> {
        while let Some(order) = self.orders.pop_front() {
            let (Order::Dial(id, _) | Order::Write(id) | Order::Shutdown(id) | Order::Close(id)) =
                order;
            // An order for a connection that is gone since is void.
            let Some(entry) = self.slots.get_mut(id) else {
                continue;
            };
            match order {
                Order::Write(_) => entry.is_ordered = false,
                Order::Close(_) => self.remove(id),
                Order::Dial(..) | Order::Shutdown(_) => {}
            }
            return Some(order);
        }
        None
    }

    /// Moves the events since the last call to `events`.
    pub fn drain_events(&mut self, events: &mut Vec<Event>) {
        events.append(&mut self.events);
    }

    /// Whether there are events to drain.
    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// A frame that was sent, emptied.
    pub fn spare(&mut self) -> Outgoing {
        self.spares.pop().unwrap_or_default()
    }

    // ---- For reports.

    /// What happened so far.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// The next connection that was refused or broken off since the last call.
    pub fn next_ended(&mut self) -> Option<Ended> {
        self.ended.pop_front()
    }

    /// The open connection to a peer.
    pub fn peer(&self, node: u32) -> Option<ConnectionId> {
        self.peers.get(&node).copied()
    }

    /// Returns the result of [`PeerChange::CheckOwnAddress`] so far.
    pub fn own_address(&self) -> OwnAddress {
        self.own_address
    }

    /// Clients connected.
    pub fn clients(&self) -> usize {
        self.clients
    }

    /// The states of the connections to the peers that this core dials.
    pub fn peer_reports(&self) -> impl Iterator<Item = PeerReport> {
        self.dialer.report()
    }

    /// Bytes that are held for the connections: receive buffers, lent frames included, and what is queued to be written.
    pub fn memory(&self) -> usize {
        let queued = self.slots.iter();
        let queued = queued.map(|(_, entry)| entry.connection.outbound.bytes_queued());
        let pools = [&self.context.peer_pool, &self.context.client_pool];
        queued.sum::<usize>()
            + pools
                .map(|pool| pool.bytes_allocated())
                .iter()
                .sum::<usize>()
    }

    /// This core's identity, the limits, the pools.
    pub fn context(&self) -> &EndpointContext {
        &self.context
    }

    // ---- Inside.

    fn insert(
        &mut self,
        connection: Connection,
        dialled: Option<u32>,
        from: Option<IpAddr>,
    ) -> ConnectionId {
        self.slots.insert(Entry {
            connection,
            dialled,
            from,
            is_ordered: false,
            is_doomed: false,
            incumbent: Incumbent::default(),
        })
    }

    fn remove(&mut self, id: ConnectionId) {
        let Some(entry) = self.slots.remove(id) else {
            return;
        };
        match entry.dialled {
            // Only with the old socket gone: a peer never holds more than one of our slots.
            Some(node) => self.dialer.lost(node, self.now),
            // A closed connection was already counted as one without a handshake.
            None => self.stranger_left(entry.from),
        }
    }

    /// Lists the peers whose places a handshake must not take at this moment.
    #[cold]
    fn list_incumbents(&mut self) {
        let incumbents = &mut self.demands.incumbents;
        incumbents.clear();
        let Some(timeout) = self.incumbent_timeout_ns else {
            return;
        };
        for entry in self.peers.values().filter_map(|id| self.slots.get(*id)) {
            if let Some(Remote::Peer { node, incarnation }) = entry.connection.remote()
                && !entry.incumbent.gives_way(timeout, self.now)
            {
                incumbents.push((node, incarnation));
            }
        }
    }

    /// Draws the conclusions from a failed handshake that involves two processes with one node
    /// number. Returns the reason with which the connection ends.
    #[cold]
    fn look_for_duplicate(&mut self, id: ConnectionId, end: End) -> End {
        let own = self.context.identity.node;
        let duplicate = Refusal::duplicate(own);
        match end {
            End::Refused(Refusal::SelfConnection) if self.dials_self => {
                self.dials_self = false;
                self.dialer.forget(own);
                if self.own_address == OwnAddress::Unverified {
                    self.own_address = OwnAddress::Accepted;
                }
                End::Refused(Refusal::Superseded)
            }
            // An older program takes any process with its own number for itself.
            End::Told(refusal)
                if self.dials_self
                    && self.dialled(id) == Some(own)
                    && [duplicate, Refusal::SelfConnection].contains(&refusal) =>
            {
                self.own_address = OwnAddress::Taken;
                for peer in self.peers.values().copied().collect::<Vec<_>>() {
                    self.close(peer, Refusal::ShuttingDown);
                }
                End::Told(duplicate)
            }
            End::Refused(refusal) => match refusal.duplicate_node() {
                Some(node) if node != own && !self.challenge(node) => {
                    End::Refused(Refusal::Superseded)
                }
                _ => end,
            },
            _ => end,
        }
    }

    /// Records that another process has claimed a peer's number. Returns true if both are alive.
    fn challenge(&mut self, node: u32) -> bool {
        let entry = self.peer(node).and_then(|id| self.slots.get_mut(id));
        (entry.zip(self.incumbent_timeout_ns))
            .is_some_and(|(entry, timeout)| entry.incumbent.challenged(timeout, self.now))
    }

    fn opened(&mut self, id: ConnectionId, remote: Remote) {
        let entry = self.slots.get_mut(id).expect("it has just opened");
        entry.incumbent.heard_at = self.now;
        let (origin, from) = (entry.origin(), entry.from);
        let was_accepted = entry.dialled.is_none();
        order_write(id, entry, &mut self.orders);
        if was_accepted {
            self.stranger_left(from);
        }
        match remote {
            Remote::Client => {
                self.clients += 1;
                self.crowd.came(origin);
                self.counters.clients_opened += 1;
            }
            Remote::Peer { node, .. } => {
                if self.own_address == OwnAddress::Unverified {
                    // The peer has dialled this process, so its operator gave it the new address.
                    self.own_address = OwnAddress::Accepted;
                }
                self.dialer.opened(node);
                self.counters.peers_opened += 1;
                if let Some(older) = self.peers.get(&node).copied() {
                    self.end(older, End::Refused(Refusal::Superseded));
                }
                self.peers.insert(node, id);
            }
        }
        self.events.push(Event::Opened(id, remote));
    }

    /// The newest client from where the most come leaves, so that one from elsewhere has a place.
    fn crowd_out(&mut self, newcomer: Origin) {
        let Some(crowded) = self.crowd.gives_way(newcomer) else {
            return;
        };
        let is_his = |entry: &Entry| {
            entry.connection.remote() == Some(Remote::Client) && entry.origin() == crowded
        };
        let his = self.slots.iter().filter(|(_, entry)| is_his(entry));
        if let Some(newest) = his.map(|(id, _)| id).max() {
            let most = self.context.limits.clients_max as u64;
            self.end(newest, End::Refused(Refusal::TooManyConnections(most)));
        }
    }

    /// Decides the end of a connection: it is closed, after the reason was sent if possible.
    fn end(&mut self, id: ConnectionId, end: End) {
        self.leave(id);
        let entry = self.slots.get_mut(id).expect("whoever is ended is there");
        let (from, dialled) = (entry.from, entry.dialled);
        let holder = entry.connection.holder();
        let is_told = match end {
            End::Told(_) => true,
            End::Insecure(_) => dialled.is_some(),
            End::Refused(_) | End::Damaged(_) => false,
        };
        match end {
            End::Refused(refusal) => self.counters.refused[usize::from(refusal.code())] += 1,
            End::Told(refusal) => self.counters.told[usize::from(refusal.code())] += 1,
            End::Damaged(error) => self.counters.damaged[usize::from(error.number())] += 1,
            End::Insecure(_) => self.counters.insecure += 1,
        }
        if let (Some(node), End::Refused(refusal) | End::Told(refusal)) = (entry.dialled, end) {
            self.dialer.refused(node, refusal);
        }
        entry.connection.part(&self.context, end, self.now);
        if matches!(end, End::Insecure(_)) && !is_told {
            self.orders.push_back(Order::Shutdown(id));
        } else if is_told || entry.connection.outbound.is_empty() {
            self.doom(id);
        } else {
            order_write(id, entry, &mut self.orders);
        }
        self.note_end(from, dialled, holder, end);
    }

    fn note_end(
        &mut self,
        from: Option<IpAddr>,
        dialled: Option<u32>,
        holder: Option<Holder>,
        why: End,
    ) {
        let ended = Ended {
            from,
            dialled,
            holder,
            why,
        };
        // A network that does not route a node's address back to the node is not a fault.
        let is_failed_check = dialled == Some(self.context.identity.node)
            && !matches!(why, End::Told(refusal) if refusal.duplicate_node().is_some());
        if self.ended.len() < ENDED_MAX && !ended.is_everyday() && !is_failed_check {
            self.ended.push_back(ended);
        }
    }

    /// Removes the connection from all lists.
    fn leave(&mut self, id: ConnectionId) {
        let entry = self.slots.get_mut(id).expect("whoever leaves is there");
        let Some(remote) = entry.connection.remote() else {
            return;
        };
        let (origin, from) = (entry.origin(), entry.from);
        if entry.dialled.is_none() {
            self.stranger_came(from);
        }
        match remote {
            Remote::Client => {
                self.clients -= 1;
                self.crowd.left(origin);
            }
            Remote::Peer { node, .. } => {
                self.peers.remove(&node);
                self.dialer.resume(node, self.now);
            }
        }
        self.counters.closed += 1;
        self.events.push(Event::Closed(id));
    }

    fn doom(&mut self, id: ConnectionId) {
        if let Some(entry) = self.slots.get_mut(id)
            && !entry.is_doomed
        {
            entry.is_doomed = true;
            self.orders.push_back(Order::Close(id));
        }
    }
}

impl Entry {
    fn origin(&self) -> Origin {
        let holder = self.connection.holder().map(Origin::Holder);
        holder.unwrap_or(Origin::Address(self.from))
    }
}

/// The entry, unless its end is decided.
fn living(slots: &mut Slots<Entry>, id: ConnectionId) -> Option<&mut Entry> {
    slots
        .get_mut(id)
        .filter(|entry| !entry.connection.is_parting())
}

fn order_write(id: ConnectionId, entry: &mut Entry, orders: &mut VecDeque<Order>) {
    if !entry.is_ordered {
        entry.is_ordered = true;
        orders.push_back(Order::Write(id));
    }
}
