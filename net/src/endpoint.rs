//! All connections of one core, to peers and to clients, without their sockets.
//!
//! The endpoint makes all decisions, and the transport (sockets, an executor's tasks, or simulated
//! wires) only moves bytes. The transport reads into `space` and calls `filled`, writes `slices` and
//! calls `wrote`, reports broken sockets with `lost`, and executes each socket command (`Order`).
//!
//! - Each peer has one open connection. A newer connection replaces an older one, whose `Closed` event comes first. If
//!   the newer connection comes from a different process with the same node id, the older connection must first have
//!   fallen silent.
//! - At most `clients_max` clients are connected. At that limit, a new client evicts a connection of the identity
//!   (certificate or IP address) that has the most connections.
//! - Incoming connections that are in their handshake or closing have a separate limit. Half of it
//!   is reserved for the addresses of peers, so a flood of clients cannot lock a peer out. One
//!   address may use at most three quarters of the other half.
//! - While receive buffers are scarce, connections that stall in the middle of a frame are closed.
//! - `Opened` is a connection's first event and `Closed` is its last. Each occurs once.
//! - A connection's slot is reused only after the command to close its socket was handed out.
//!
//! Each core has one endpoint. It is on the hot path, and allocates nothing per frame in steady
//! state.

mod peer_cores;

use std::collections::{BTreeMap, VecDeque};
use std::io::IoSlice;
use std::net::{IpAddr, SocketAddr};

use crate::config::{ConfigError, TransportConfig};
use crate::connection::{Arrival, Connection, End, EndpointContext};
use crate::counters::Counters;
use crate::crowd::{ClientIdentity, ConnectionCounts};
use crate::departed::Departed;
use crate::dialer::{Dialer, PeerReport};
use crate::ended::Ended;
use crate::handshake::{Demands, Identity, LEVEL_MAX};
use crate::incumbent::Incumbent;
use crate::limits::KIB;
use crate::placement::NodeCore;
use crate::pool::{Pool, PoolExhausted};
use crate::refusal::Refusal;
use crate::slots::Slots;
use crate::tls::fault::Fault;
use crate::tls::name::Holder;
use crate::tls::pass::Pass;
use crate::transport::{ConnectionId, Event, Outgoing, OwnAddress, PeerChange, Remote, SendError};

/// The interval between checks for stalled connections, in nanoseconds.
const TICK_NS: u64 = 250_000_000;
/// The size of the buffer that receives and discards the bytes of closing connections.
const DISCARD_BYTES: usize = 4 * KIB;
/// The maximum number of ended connections that wait to be logged. Beyond that, ended connections are only counted.
const ENDED_MAX: usize = 64;
/// The maximum number of emptied frames that are kept, so that senders can reuse their memory.
const SPARES_MAX: usize = 64;

/// A socket operation that the endpoint requires the transport to perform.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// Connect a socket to this address; once connected, write what is queued. If it fails, call
    /// `lost`.
    Dial(ConnectionId, SocketAddr),
    /// Write the connection's queued bytes.
    Write(ConnectionId),
    /// Shut down the socket's write side, because everything was written. Continue reading until
    /// the stream ends.
    Shutdown(ConnectionId),
    /// Close the socket. The id is no longer valid; `lost` need not be called.
    Close(ConnectionId),
}

/// All connections of one core.
#[derive(Debug)]
pub struct Endpoint {
    context: EndpointContext,
    /// For each other node, the address of its core that has this core's number.
    peer_addresses: Vec<(u32, SocketAddr)>,
    slots: Slots<Entry>,
    dialer: Dialer,
    demands: Demands,
    /// The open connections to peers, by node and core number.
    peers: BTreeMap<(u32, u16), ConnectionId>,
    /// The number of cores that each node has reported in its last handshake.
    node_cores: BTreeMap<u32, u16>,
    /// The nanoseconds for which a peer must be silent before another process may replace its
    /// connection; see [`PeerChange::KeepIncumbents`].
    incumbent_timeout_ns: Option<u64>,
    own_address: OwnAddress,
    /// True while the core dials its own address, to detect a second process with its node id.
    dials_self: bool,
    clients: usize,
    client_counts: ConnectionCounts,
    /// The number of incoming connections that are in their handshake or closing.
    handshakes: usize,
    /// The incoming connections in their handshake or closing, counted by remote address.
    handshake_counts: ConnectionCounts,
    events: Vec<Event>,
    departed: Departed,
    commands: VecDeque<Order>,
    counters: Counters,
    ended: VecDeque<Ended>,
    spares: Vec<Outgoing>,
    discard: Box<[u8]>,
    next_tick_at: u64,
    /// The value of `Counters::starved` at the last tick. An increase means that receive buffers
    /// are scarce.
    starved: u64,
    is_closing: bool,
    now: u64,
}

#[derive(Debug)]
struct Entry {
    connection: Connection,
    /// The node that was dialled, if the connection is outgoing.
    dialled: Option<u32>,
    /// The remote IP address, if the connection is incoming.
    from: Option<IpAddr>,
    /// True if an `Order::Write` for this connection is queued.
    is_ordered: bool,
    /// True if an `Order::Close` for this connection is queued.
    is_doomed: bool,
    /// The number of frames received minus the number of frames sent, but at least 0. For a client, this is the number
    /// of its unanswered requests.
    unanswered: u32,
    incumbent: Incumbent,
}

impl Endpoint {
    /// Creates the endpoint of a core. The first attempts to dial its peers are due at `now`.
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
        let seed = incarnation ^ (u64::from(node) << 16) ^ u64::from(core);
        let dialer = Dialer::new(node, &peers, &limits, seed, now);
        let identity = Identity {
            cluster,
            node,
            core,
            cores,
            incarnation,
            layout_digest,
            founding: 0,
            codec,
        };
        let context = EndpointContext {
            identity,
            peer_pool: Pool::new(limits.peer_pool_bytes_max),
            client_pool: Pool::new(limits.client_pool_bytes_max),
            limits,
        };
        Ok(Endpoint {
            context,
            peer_addresses: peers,
            slots: Slots::new(),
            demands: Demands::default(),
            dialer,
            peers: BTreeMap::new(),
            node_cores: BTreeMap::new(),
            incumbent_timeout_ns: None,
            own_address: OwnAddress::Accepted,
            dials_self: false,
            clients: 0,
            client_counts: ConnectionCounts::default(),
            handshakes: 0,
            handshake_counts: ConnectionCounts::default(),
            events: Vec::new(),
            departed: Departed::default(),
            commands: VecDeque::new(),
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

    // ---- Opening and closing connections.

    /// Registers an incoming connection from `from`. If it is refused, the endpoint keeps no state
    /// for it, and the caller must close the socket.
    pub fn accept(&mut self, from: Option<IpAddr>, now: u64) -> Result<ConnectionId, Refusal> {
        self.now = now;
        self.counters.accepted += 1;
        let is_peer_address = from.is_some_and(|from| {
            let mut known = self.peer_addresses.iter();
            known.any(|known| known.1.ip().to_canonical() == from.to_canonical())
        });
        let most = self.context.limits.handshakes_max;
        let most = if is_peer_address {
            most
        } else {
            most.div_ceil(2)
        };
        // A single address must leave a quarter of the handshake slots to other addresses.
        let of_one = most - most / 4;
        let is_crowd = from.is_some()
            && !is_peer_address
            && self.handshake_counts.count(ClientIdentity::Address(from)) >= of_one;
        if self.handshakes >= most || is_crowd || self.is_closing {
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
        self.handshakes += 1;
        self.handshake_counts.add(ClientIdentity::Address(from));
    }

    fn stranger_left(&mut self, from: Option<IpAddr>) {
        self.handshakes -= 1;
        self.handshake_counts.remove(ClientIdentity::Address(from));
    }

    /// Reports that a connection's socket has closed or could not be connected.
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

    /// Records the other end's verified certificate. Call this before passing in any decrypted bytes. If the
    /// certificate belongs to a removed node, the connection is closed.
    pub(crate) fn certified(&mut self, id: ConnectionId, pass: Pass) {
        if let Some(entry) = living(&mut self.slots, id) {
            entry.connection.set_pass(pass);
        }
        if let Holder::Node(node) = pass.holder
            && self.demands.removed.contains(&node)
        {
            self.close(id, Refusal::UnknownNode(node));
        }
    }

    /// Returns the identity in the verified certificate of a connection's other side.
    pub(crate) fn holder(&self, id: ConnectionId) -> Option<Holder> {
        match self.slots.get(id) {
            Some(entry) => entry.connection.holder(),
            None => self.departed.holder(id),
        }
    }

    /// Returns the address from which an incoming connection has come.
    pub(crate) fn remote_address(&self, id: ConnectionId) -> Option<IpAddr> {
        self.slots.get(id)?.from
    }

    /// Ends a connection because TLS has failed. The other side gets time to read the TLS alert.
    pub(crate) fn insecure(&mut self, id: ConnectionId, fault: Fault, now: u64) {
        self.now = now;
        if living(&mut self.slots, id).is_some() {
            let end = match fault {
                Fault::PlainRefused => End::Refused(Refusal::TlsNeeded),
                fault => End::Insecure(fault),
            };
            self.end(id, end);
        }
    }

    /// Returns whether the connection is closing.
    pub(crate) fn is_parting(&self, id: ConnectionId) -> bool {
        let entry = self.slots.get(id);
        entry.is_some_and(|entry| entry.connection.is_parting())
    }

    /// Returns the node that was dialled, if the connection is outgoing.
    pub(crate) fn dialled(&self, id: ConnectionId) -> Option<u32> {
        self.slots.get(id)?.dialled
    }

    /// Closes a connection, and sends the reason to the other side.
    pub fn close(&mut self, id: ConnectionId, why: Refusal) {
        if self
            .slots
            .get(id)
            .is_some_and(|entry| !entry.connection.is_parting())
        {
            self.end(id, End::Refused(why));
        }
    }

    /// Closes all connections with the reason `why`, and stops dialling and accepting.
    pub(crate) fn close_all(&mut self, why: Refusal) {
        self.is_closing = true;
        let all: Vec<_> = self.slots.iter().map(|(id, _)| id).collect();
        all.into_iter().for_each(|id| self.close(id, why));
        self.dialer = Dialer::new(u32::MAX, &[], &self.context.limits, 0, self.now);
    }

    /// Sets the address at which `node` is dialled from the next attempt on.
    pub(crate) fn moved(&mut self, node: u32, address: SocketAddr) {
        let known = self.peer_addresses.iter_mut().find(|one| one.0 == node);
        if let Some(known) = known {
            known.1 = address;
        }
        self.dialer.moved(node, address);
        self.dial_further_peers(node);
    }

    /// Applies a change to the set of peers, or to the conditions under which they are accepted.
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
                self.peer_addresses.push((node, address));
                let own = self.context.identity.node;
                self.dialer.meet(own, node, address, self.now);
                self.dial_further_peers(node);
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
                // Also close client connections that use the node's certificate, such as those of its TigerBeetle
                // gateway.
                let is_his = |entry: &Entry| entry.connection.holder() == Some(Holder::Node(node));
                let his = self.slots.iter().filter(|(_, entry)| is_his(entry));
                let his: Vec<_> = his.map(|(id, _)| id).chain(self.peers_on(node)).collect();
                for id in his {
                    self.close(id, Refusal::UnknownNode(node));
                }
            }
            PeerChange::Readmit(node) => self.demands.removed.retain(|one| *one != node),
            PeerChange::Founded(id) => self.context.identity.founding = id,
            PeerChange::Require(level) => {
                self.demands.level = level;
                let (min, max) = (level.into(), LEVEL_MAX.into());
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

    // ---- Receiving and sending bytes.

    /// Returns the buffer into which the transport must read next, which is never empty. After
    /// `PoolExhausted`, call `resume` and read again later.
    pub fn space(&mut self, id: ConnectionId) -> Result<&mut [u8], PoolExhausted> {
        let Some(entry) = living(&mut self.slots, id) else {
            return Ok(&mut self.discard);
        };
        let space = entry.connection.inbound.space();
        space.inspect_err(|_| self.counters.starved += 1)
    }

    /// Reports that `count` bytes were read into the buffer from `space`, and parses them.
    pub fn filled(&mut self, id: ConnectionId, count: usize, now: u64) {
        if let Some(entry) = living(&mut self.slots, id) {
            entry.connection.inbound.filled(count, now);
            self.counters.bytes_received += count as u64;
            self.resume(id, now);
        }
    }

    /// Reports how long received bytes have waited in the socket. The wait applies to the next call of
    /// [`Self::filled`].
    pub(crate) fn waited(&mut self, id: ConnectionId, nanos: u64) {
        if let Some(entry) = living(&mut self.slots, id) {
            entry.connection.inbound.waited(nanos);
        }
    }

    /// Parses the complete frames among the received bytes. Call it after a read was postponed
    /// because no buffer was free.
    pub fn resume(&mut self, id: ConnectionId, now: u64) {
        self.now = now;
        if (self.slots.get(id)).is_some_and(|entry| entry.connection.is_greeting()) {
            self.list_incumbents();
        }
        while let Some(entry) = living(&mut self.slots, id) {
            let (has_room, client_identity) = (
                self.clients < self.context.limits.clients_max,
                entry.client_identity(),
            );
            let is_full = || {
                !has_room
                    && self
                        .client_counts
                        .identity_to_evict(client_identity)
                        .is_none()
            };
            let arrival = entry
                .connection
                .next_arrival(&self.context, &self.demands, &is_full);
            match arrival {
                Ok(Some(Arrival::Frame(frame))) => {
                    entry.incumbent.last_frame_at = now;
                    entry.unanswered = entry.unanswered.saturating_add(1);
                    self.counters.frames_received += 1;
                    self.events.push(Event::Received(id, frame));
                }
                Ok(Some(Arrival::Opened(remote))) => {
                    if remote == Remote::Client && !has_room {
                        self.evict_for(client_identity);
                    }
                    self.opened(id, remote);
                    if remote != Remote::Client && self.own_address == OwnAddress::Taken {
                        self.close(id, Refusal::ShuttingDown);
                    }
                }
                Ok(None) => {
                    if entry.connection.is_greeting() && !entry.connection.outbound.is_empty() {
                        queue_write(id, entry, &mut self.commands);
                    }
                    return;
                }
                Err(end) => {
                    let end = self.look_for_duplicate(id, end);
                    self.end(id, end);
                }
            }
        }
    }

    /// Returns the connection's empty receive buffer to the pool, because the socket has nothing
    /// more to read.
    pub fn rest(&mut self, id: ConnectionId) {
        if let Some(entry) = self.slots.get_mut(id) {
            entry.connection.inbound.rest();
        }
    }

    /// Fills `out` with the next pieces to write, in order, and returns their number.
    pub fn slices<'a>(&'a self, id: ConnectionId, out: &mut [IoSlice<'a>]) -> usize {
        self.slots
            .get(id)
            .map_or(0, |entry| entry.connection.outbound.slices(out))
    }

    /// Reports that `count` queued bytes were written to the socket.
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
            self.commands.push_back(Order::Shutdown(id));
        }
    }

    /// Returns whether the connection has bytes left to write.
    pub(crate) fn has_output(&self, id: ConnectionId) -> bool {
        self.slots
            .get(id)
            .is_some_and(|entry| !entry.connection.outbound.is_empty())
    }

    /// Returns whether this is a client's connection that still has replies to write.
    pub(crate) fn owes_replies(&self, id: ConnectionId) -> bool {
        let awaits = |entry: &Entry| {
            entry.connection.remote() == Some(Remote::Client) && entry.unanswered > 0
        };
        self.slots.get(id).is_some_and(awaits) || self.dialled(id).is_none() && self.has_output(id)
    }

    /// Queues a frame to be sent, completely or not at all. A frame that is refused stays
    /// unchanged.
    pub fn offer(&mut self, id: ConnectionId, frame: &mut Outgoing) -> Result<(), SendError> {
        let Some(entry) = self.slots.get_mut(id) else {
            return Err(SendError::Closed);
        };
        let result = entry.connection.offer(frame, self.now);
        match result {
            Ok(()) => {
                self.counters.frames_queued += 1;
                entry.unanswered = entry.unanswered.saturating_sub(1);
                queue_write(id, entry, &mut self.commands);
                if self.spares.len() < SPARES_MAX {
                    self.spares.extend(entry.connection.outbound.spare());
                }
            }
            Err(SendError::Busy) => self.counters.busy += 1,
            Err(SendError::Closed) => {}
        }
        result
    }

    /// Switches adaptive compression of a connection on or off; see
    /// [`crate::transport::Transport::compress`].
    pub fn compress(&mut self, id: ConnectionId, is_long: bool) {
        if let Some(entry) = self.slots.get_mut(id) {
            entry.connection.outbound.thrifty.switch(is_long);
        }
    }

    // ---- Called by the transport.

    /// Closes stalled connections and dials peers that are due.
    pub fn tick(&mut self, now: u64) {
        self.now = now;
        while let Some((target, address)) = self.dialer.next_due_target(now) {
            let (node, core) = (target.0, target.1.unwrap_or(self.context.identity.core));
            if !self.lacks_peer(node, core) {
                self.dialer.put_off(target);
                continue;
            }
            if self.own_address != OwnAddress::Accepted && node != self.context.identity.node {
                self.dialer.target_lost(target, now);
                continue;
            }
            self.counters.dialled += 1;
            let mut connection = Connection::dialled(&self.context, node, self.demands.level, now);
            connection.dialled_core = core;
            let id = self.insert(connection, Some(node), None);
            self.commands.push_back(Order::Dial(id, address));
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
            // A peer that never answered the HELLO would not read a GOODBYE either. Close at once,
            // so that the next attempt is not delayed.
            if is_parting || is_dialling {
                self.doom(id);
            }
        }
    }

    /// Returns the latest time at which `tick` must be called.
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

    /// Returns the next socket operation that the transport must perform.
    pub fn next_order(&mut self) -> Option<Order> {
        while let Some(command) = self.commands.pop_front() {
            let (Order::Dial(id, _) | Order::Write(id) | Order::Shutdown(id) | Order::Close(id)) =
                command;
            // Skip a command whose connection has been removed since.
            let Some(entry) = self.slots.get_mut(id) else {
                continue;
            };
            match command {
                Order::Write(_) => entry.is_ordered = false,
                Order::Close(_) => self.remove(id),
                Order::Dial(..) | Order::Shutdown(_) => {}
            }
            return Some(command);
        }
        None
    }

    /// Moves the events since the last call to `events`.
    pub fn drain_events(&mut self, events: &mut Vec<Event>) {
        events.append(&mut self.events);
        self.departed.drained();
    }

    /// Returns whether there are events to drain.
    pub fn has_events(&self) -> bool {
        !self.events.is_empty()
    }

    /// Returns an empty frame, which reuses the memory of a sent one if possible.
    pub fn spare(&mut self) -> Outgoing {
        self.spares.pop().unwrap_or_default()
    }

    // ---- Status and reports.

    /// Returns the core's network counters.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Removes and returns the next record of a connection that was refused or closed with an
    /// error.
    pub fn next_ended(&mut self) -> Option<Ended> {
        self.ended.pop_front()
    }

    /// Returns the open connection to a node, if there is one. If there are several, returns the connection to the
    /// lowest core number.
    pub fn peer(&self, node: u32) -> Option<ConnectionId> {
        self.peers_on(node).next()
    }

    /// Implements [`crate::transport::Transport::peer_core`].
    pub fn peer_core(&self, id: ConnectionId) -> Option<NodeCore> {
        match self.slots.get(id) {
            Some(entry) => entry.connection.peer_core,
            None => self.departed.peer_core(id),
        }
    }

    /// Returns the result of [`PeerChange::CheckOwnAddress`] so far.
    pub fn own_address(&self) -> OwnAddress {
        self.own_address
    }

    /// Returns the number of connected clients.
    pub fn clients(&self) -> usize {
        self.clients
    }

    /// Returns the state of the attempts to reach each peer that this core dials.
    pub fn peer_reports(&self) -> impl Iterator<Item = PeerReport> {
        self.dialer.report()
    }

    /// Returns the bytes that the connections occupy: all receive buffers, including those that
    /// frames still use, and the send queues.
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

    /// Returns this core's identity, limits and buffer pools.
    pub fn context(&self) -> &EndpointContext {
        &self.context
    }

    // ---- Internal helpers.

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
            unanswered: 0,
            incumbent: Incumbent::default(),
        })
    }

    fn remove(&mut self, id: ConnectionId) {
        let Some(entry) = self.slots.remove(id) else {
            return;
        };
        let connection = &entry.connection;
        (self.departed).add(id, connection.holder(), connection.peer_core);
        match entry.dialled {
            // Schedule the next attempt only once the old socket is gone, so that dialling a peer
            // never takes more than one slot.
            Some(node) => {
                let target = self.context.target_id(node, connection.dialled_core);
                self.dialer.target_lost(target, self.now);
                self.dial_further_peers(node);
            }
            // An incoming connection counts in `handshakes` while it closes, even if it was open
            // before.
            None => self.stranger_left(entry.from),
        }
    }

    /// Lists the connected peers that are still alive. No other process may replace their connections.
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

    /// Interprets a failed handshake that reveals whether two processes share a node id. Returns
    /// the reason with which the connection ends.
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
            // The refusal came from the other side, so even `SelfConnection` means that another process listens at this
            // core's address.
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

    /// Records that another process has claimed a connected peer's node id. Returns true if both
    /// processes are certainly alive.
    fn challenge(&mut self, node: u32) -> bool {
        let mut are_both_alive = false;
        for id in Vec::from_iter(self.peers_on(node)) {
            if let Some((entry, timeout)) = self.slots.get_mut(id).zip(self.incumbent_timeout_ns) {
                are_both_alive |= entry.incumbent.challenged(timeout, self.now);
            }
        }
        are_both_alive
    }

    fn opened(&mut self, id: ConnectionId, remote: Remote) {
        let entry = self.slots.get_mut(id).expect("it has just opened");
        entry.incumbent.last_frame_at = self.now;
        let (client_identity, from) = (entry.client_identity(), entry.from);
        let was_accepted = entry.dialled.is_none();
        queue_write(id, entry, &mut self.commands);
        if was_accepted {
            self.stranger_left(from);
        }
        match remote {
            Remote::Client => {
                self.clients += 1;
                self.client_counts.add(client_identity);
                self.counters.clients_opened += 1;
            }
            Remote::Peer { node, incarnation } => {
                if self.own_address == OwnAddress::Unverified {
                    // A peer has dialled this process, so an operator has given that peer this address.
                    // The address therefore counts as verified.
                    self.own_address = OwnAddress::Accepted;
                }
                self.counters.peers_opened += 1;
                self.add_peer(id, node, incarnation);
            }
        }
        self.events.push(Event::Opened(id, remote));
    }

    /// Closes the newest connection of the identity with the most clients, to admit a client from
    /// `newcomer`.
    fn evict_for(&mut self, newcomer: ClientIdentity) {
        let Some(crowded) = self.client_counts.identity_to_evict(newcomer) else {
            return;
        };
        let is_his = |entry: &Entry| {
            entry.connection.remote() == Some(Remote::Client) && entry.client_identity() == crowded
        };
        let his = self.slots.iter().filter(|(_, entry)| is_his(entry));
        if let Some(newest) = his.map(|(id, _)| id).max() {
            let most = self.context.limits.clients_max as u64;
            self.end(newest, End::Refused(Refusal::TooManyConnections(most)));
        }
    }

    /// Begins to close a connection and records why. The reason is sent to the other side first, if
    /// possible.
    fn end(&mut self, id: ConnectionId, end: End) {
        self.leave(id);
        let entry = self.slots.get_mut(id).expect("whoever is ended is there");
        let (from, dialled) = (entry.from, entry.dialled);
        let holder = entry.connection.holder();
        let is_ended_by_remote = match end {
            End::Told(_) => true,
            End::Insecure(_) => dialled.is_some(),
            End::Refused(_) | End::Damaged(_) => false,
        };
        let is_answer = entry.connection.asks_for_cluster
            && matches!(end, End::Refused(Refusal::WrongCluster(_)));
        match end {
            _ if is_answer => {}
            End::Refused(refusal) => self.counters.refused[usize::from(refusal.code())] += 1,
            End::Told(refusal) => self.counters.told[usize::from(refusal.code())] += 1,
            End::Damaged(error) => self.counters.damaged[usize::from(error.number())] += 1,
            End::Insecure(_) => self.counters.insecure += 1,
        }
        if let (Some(node), End::Refused(refusal) | End::Told(refusal)) = (entry.dialled, end) {
            let target = self.context.target_id(node, entry.connection.dialled_core);
            self.dialer.target_refused(target, refusal);
        }
        entry.connection.part(&self.context, end, self.now);
        if matches!(end, End::Insecure(_)) && !is_ended_by_remote {
            self.commands.push_back(Order::Shutdown(id));
        } else if is_ended_by_remote || entry.connection.outbound.is_empty() {
            self.doom(id);
        } else {
            queue_write(id, entry, &mut self.commands);
        }
        dialled.inspect(|node| self.note_refusal(*node, end));
        if !is_answer {
            self.note_end(from, dialled, holder, end);
        }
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
        // Do not log a failed check of the node's own address, because some networks do not route
        // that address back to the node.
        let is_failed_check = dialled == Some(self.context.identity.node)
            && !matches!(why, End::Told(refusal) if refusal.duplicate_node().is_some());
        // Do not log the expected refusal when a node's core 0 is dialled only to learn that node's
        // number of cores.
        let is_search = matches!(why, End::Refused(Refusal::WrongCore { core: 0, .. }))
            && dialled.is_none()
            || matches!(why, End::Told(Refusal::WrongCore { core: 0, .. }))
                && dialled.is_some_and(|node| self.dialer.is_met((node, None)));
        if self.ended.len() < ENDED_MAX && !ended.is_everyday() && !is_failed_check && !is_search {
            self.ended.push_back(ended);
        }
    }

    /// Removes an open connection from the table of peers or the count of clients, and emits its
    /// `Closed` event.
    fn leave(&mut self, id: ConnectionId) {
        let entry = self.slots.get_mut(id).expect("whoever leaves is there");
        let Some(remote) = entry.connection.remote() else {
            return;
        };
        let (client_identity, from) = (entry.client_identity(), entry.from);
        if entry.dialled.is_none() {
            self.stranger_came(from);
        }
        match remote {
            Remote::Client => {
                self.clients -= 1;
                self.client_counts.remove(client_identity);
            }
            Remote::Peer { node, .. } => {
                self.peers.retain(|_, open| *open != id);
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
            self.commands.push_back(Order::Close(id));
        }
    }
}

impl Entry {
    fn client_identity(&self) -> ClientIdentity {
        let holder = self.connection.holder().map(ClientIdentity::Holder);
        holder.unwrap_or(ClientIdentity::Address(self.from))
    }
}

/// Returns the connection's entry, unless the connection is closing or gone.
fn living(slots: &mut Slots<Entry>, id: ConnectionId) -> Option<&mut Entry> {
    slots
        .get_mut(id)
        .filter(|entry| !entry.connection.is_parting())
}

fn queue_write(id: ConnectionId, entry: &mut Entry, commands: &mut VecDeque<Order>) {
    if !entry.is_ordered {
        entry.is_ordered = true;
        commands.push_back(Order::Write(id));
    }
}
