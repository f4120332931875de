//! The outgoing links of a client or a gateway, called upstreams.
//!
//! There may be an in-process channel to each core of the own node. There is a connection to each core
//! of the other nodes, and a connection to each peering port of the remote regions.
//!
//! - Upstreams speak the client side of Quorate's protocol.
//! - Connections are opened on demand, and again after they break. Requests are queued in order.
//!   When a connection breaks, its queue is dropped and the caller retries.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read};
use std::net::SocketAddr;

use bytes::Bytes;
use machine::caller::Caller;
use machine::ids::{NodeId, Time};
use mio::net::TcpStream;
use mio::{Events, Interest, Registry, Token};
use net::founding::ExpectedFounding;
use net::frame::{Codec, Kind};
use net::handshake::Welcome;
use net::pool::Pool;
use net::refusal::Refusal;
use net::request::{ReplyHead, RequestHead};
use net::session::{Session, SessionError};
use net::tls::credentials::Protocol;
use net::tls::fault::Fault;
use net::tls::name::{Holder, Label};
use net::tls::stream::{Reception, Wire};
use net::transport::Frame;
use net::waits::Waits;
use net::write_queue::write_some;
use rustc_hash::FxHashMap;
use shard::limits::WAITING_BYTES_MAX;

use crate::config::Layout;
use crate::network::addresses::host_name::HostName;
use crate::network::addresses::place::Place;
use crate::network::known_cores::KnownCores;
use crate::runtime::driver::gateway_channel::GatewayChannel;
use crate::runtime::local_cores::NodeChannels;

/// The maximum number of unanswered requests per core. Further ones wait here.
pub const IN_FLIGHT_PER_UPSTREAM: usize = 1024;
/// The maximum bytes of unanswered requests that all threads together may have at one core of this
/// node. Each thread may always have one request, whatever its size. Further requests wait in the
/// gateway, so that the core does not refuse them as busy.
pub const CHANNEL_BYTES_MAX: usize = WAITING_BYTES_MAX / 2;
/// The size of the buffer pool for answers from cores. A buffer is held until the client has read
/// its content.
const UPSTREAM_POOL_BYTES: usize = 256 << 20;
/// The time that a request waits for its connection's handshake before it is sent to another
/// node.
const WELCOME_NS: u64 = 200_000_000;
/// Pause before a broken connection to a core is made again.
pub const REDIAL_NS: u64 = 20_000_000;
/// The time without an answer after which the connection to a remote region is opened again.
pub const SILENT_NS: u64 = 3_000_000_000;

/// The refusal to record when either side has rejected a certificate. It is permanent, because the
/// next connection would fail as well.
const NOT_SECURED: SessionError = SessionError::ToldOff(Refusal::NotAllowed(0));

/// A node that has joined or moved: its index, its id, and the address of its core 0.
pub type Found = (usize, NodeId, SocketAddr);

/// A peering port of another region.
#[derive(Clone, Debug, PartialEq)]
pub struct RemotePort {
    /// The region's cluster.
    pub cluster: u64,
    /// The region's name, which its certificate must carry.
    pub region: Label,
    /// The host and port.
    pub endpoint: Place,
}

/// An encoded request to a core.
#[derive(Debug)]
pub struct Question {
    /// The request's header.
    pub head: RequestHead,
    /// The request's body.
    pub body: Bytes,
    /// The body's CRC-32.
    pub crc: u32,
    /// The times for which the calls in this request had already waited at `head.sent_at`, for the
    /// latency measurements.
    pub waits: Waits,
}

impl Question {
    fn queued_ns(&self, now: Time) -> u64 {
        now.since(Time(self.head.sent_at))
    }

    /// Converts the request to the frame that a core would receive from a socket.
    fn frame(self, caller: Option<Caller>, now: Time) -> Frame {
        let mut head = [&self.head.encode(), name_of(&caller).as_bytes()].concat();
        self.waits.encode(self.queued_ns(now), &mut head);
        Frame {
            kind: Kind::REQUEST,
            head: head.into(),
            bulk: self.body,
            bulk_crc: self.crc,
            began_at: now.0,
            arrived_at: now.0,
        }
    }
}

fn name_of(caller: &Option<Caller>) -> &str {
    caller.as_ref().map_or("", Caller::as_str)
}

/// A connection that is open or being opened.
#[derive(Debug)]
struct Connection {
    wire: Wire<TcpStream>,
    session: Session,
    /// The address that was dialled.
    address: SocketAddr,
}

/// The link to one core of one node, or to one peering port.
#[derive(Debug)]
struct Upstream {
    /// The node's index in the layout.
    place: usize,
    core: u16,
    node: NodeId,
    address: SocketAddr,
    connection: Option<Connection>,
    /// The channel to a core of this node, used in place of a connection.
    channel: Option<GatewayChannel>,
    /// The most bytes of unanswered requests in the channel.
    channel_bytes_max: usize,
    redial_at: Time,
    waiting: VecDeque<(Question, Option<Caller>)>,
    in_flight: usize,
    /// The body size of each unanswered request in the channel, by request id.
    behind: FxHashMap<u64, usize>,
    /// True if reading stopped because no receive buffer was free. The caller must retry, since the kernel sends no
    /// further event.
    starved: bool,
    /// The reason that the other end gave when it last refused a connection permanently.
    refused: Option<SessionError>,
    /// True if the other end does not support TLS and plain TCP is allowed, so the next connection
    /// uses plain TCP.
    is_plain_next: bool,
    /// For a link to a remote region, the region's cluster number and the name that its certificate
    /// must have.
    region: Option<(u64, Holder)>,
    /// The TLS fault that ended the last connection, if any.
    fault: Option<Fault>,
    /// The time since which requests have been outstanding without any answer.
    silent_since: Option<Time>,
}

/// All upstreams of a gateway or a client.
#[derive(Debug)]
pub struct Upstreams {
    upstreams: Vec<Upstream>,
    cluster: u64,
    founding: ExpectedFounding,
    /// A node is assumed to have this many cores until `cores` has an entry for its index.
    layout_cores: u16,
    cores: FxHashMap<usize, KnownCores>,
    /// Each node whose number of cores has changed waits here until [`Self::take_cores`] returns it.
    new_cores: Vec<(usize, u16)>,
    /// The upstreams on which requests were queued since the last [`Self::flush`].
    touched: Vec<usize>,
    base: usize,
    pool: Pool,
    /// The TLS configuration for connections to nodes, or `None` for plain TCP.
    reception: Option<Reception>,
    /// The TLS configuration for connections to remote regions.
    peering_tls: Option<Reception>,
    /// The host names of the remote peering ports, by upstream index.
    hosts: FxHashMap<usize, HostName>,
}

impl Upstreams {
    /// Creates an unconnected upstream for each core of each node. Their poll tokens begin at
    /// `base`.
    #[must_use]
    pub fn new(layout: &Layout, founding: ExpectedFounding, base: usize) -> Self {
        Self::with_channels(layout, founding, base, 0, &[])
    }

    /// Creates the upstreams of a gateway in the node at index `here`. `channels` has one channel
    /// per core of that node, in order.
    #[must_use]
    pub fn with_channels(
        layout: &Layout,
        founding: ExpectedFounding,
        base: usize,
        here: usize,
        channels: &[GatewayChannel],
    ) -> Self {
        let node_indexes = 0..layout.nodes.len();
        let all = node_indexes
            .flat_map(|node_index| (0..layout.cores).map(move |core| (node_index, core)));
        let upstream = |(node_index, core): (usize, u16)| {
            let node = NodeId(layout.nodes[node_index].id);
            let address = layout
                .address_of(node, core)
                .expect("the layout was checked");
            let channel = channels
                .get(usize::from(core))
                .filter(|_| node_index == here);
            Upstream {
                channel: channel.cloned(),
                channel_bytes_max: CHANNEL_BYTES_MAX / usize::from(layout.cores),
                ..Upstream::new(node_index, core, node, address)
            }
        };
        Self {
            upstreams: all.map(upstream).collect(),
            cluster: layout.cluster,
            founding,
            layout_cores: layout.cores,
            cores: FxHashMap::default(),
            new_cores: Vec::new(),
            touched: Vec::new(),
            base,
            pool: Pool::new(UPSTREAM_POOL_BYTES),
            reception: None,
            peering_tls: None,
            hosts: FxHashMap::default(),
        }
    }

    /// Adds an upstream for each new peering port. Each item of `ports` is a node index, a port, and whether the
    /// current map of regions has that port.
    ///
    /// Returns the open upstreams whose ports are no longer in the map. The caller must [close](Self::lose) them.
    pub fn reach<'a>(
        &mut self,
        tls: Option<Reception>,
        ports: impl Iterator<Item = (usize, &'a RemotePort, bool)>,
    ) -> Vec<usize> {
        self.peering_tls = tls;
        let mut left = Vec::new();
        for (node_index, way, is_in_map) in ports {
            match self
                .upstreams
                .iter()
                .position(|known| known.place == node_index)
            {
                Some(at) if !is_in_map && self.upstreams[at].connection.is_some() => left.push(at),
                Some(_) => {}
                None => {
                    self.hosts
                        .insert(self.upstreams.len(), HostName::new(way.endpoint.clone()));
                    // The address is set at every dial.
                    let unknown = SocketAddr::from(([0; 4], 0));
                    self.upstreams.push(Upstream {
                        region: Some((way.cluster, Holder::Region(way.region))),
                        ..Upstream::new(node_index, 0, NodeId(0), unknown)
                    });
                }
            }
        }
        left
    }

    /// Returns the remote region and the TLS fault if this upstream's last connection failed
    /// because of a certificate. The fault is returned only once.
    pub fn take_fault(&mut self, at: usize) -> Option<(Holder, Fault)> {
        let upstream = &mut self.upstreams[at];
        let fault = upstream.fault.take()?;
        upstream.region.map(|(_, region)| (region, fault))
    }

    /// Returns the upstreams whose connections seem dead: they lead to a remote region or to a node's former address,
    /// and have not answered for too long.
    ///
    /// The kernel may take minutes to detect such a dead connection. A connection is also useless if another node has
    /// taken over the address.
    pub fn dead(&self, now: Time) -> Vec<usize> {
        let is_dead = |upstream: &Upstream| {
            let silent = upstream.silent_since;
            let is_silent = silent.is_some_and(|at| now.since(at) > SILENT_NS);
            let left =
                (upstream.connection.as_ref()).filter(|open| open.address != upstream.address);
            let welcome = left.and_then(|open| open.session.welcome());
            is_silent && (upstream.region.is_some() || left.is_some())
                || welcome.is_some_and(|welcome| welcome.node != upstream.node.0)
        };
        let all = self.upstreams.iter().enumerate();
        all.filter(|(_, upstream)| is_dead(upstream))
            .map(|(at, _)| at)
            .collect()
    }

    /// Removes the requests that are queued for nodes whose handshake is overdue, and returns their
    /// ids. Such a node is starting, or its machine is down. The connection stays open.
    pub fn take_unsent(&mut self, now: Time) -> Vec<u64> {
        let is_mute = |upstream: &Upstream| {
            let is_opening = |connection: &Connection| connection.session.welcome().is_none();
            upstream.region.is_none()
                && upstream.connection.as_ref().is_some_and(is_opening)
                && now >= upstream.redial_at.plus(WELCOME_NS)
        };
        let mut unsent = Vec::new();
        for at in 0..self.upstreams.len() {
            let upstream = &mut self.upstreams[at];
            if is_mute(upstream) && !upstream.waiting.is_empty() {
                unsent.extend(upstream.waiting.drain(..).map(|request| request.0.head.id));
                self.doubt_cores(at, now);
            }
        }
        unsent
    }

    /// Sets the TLS configuration for connections that are opened later.
    pub fn secure(&mut self, reception: Reception) {
        self.reception = Some(reception);
    }

    /// Sets the address of a node's core 0 for future connections.
    pub fn moved(&mut self, node: NodeId, address: SocketAddr) {
        for upstream in self
            .upstreams
            .iter_mut()
            .filter(|upstream| upstream.node == node)
        {
            let port = address.port().saturating_add(upstream.core);
            upstream.address = SocketAddr::new(address.ip(), port);
        }
    }

    /// Adds upstreams for nodes that have joined, and updates those of nodes that have moved.
    /// Returns false if `found` is empty.
    pub fn learn(&mut self, found: Vec<Found>) -> bool {
        for &(node_index, node, address) in &found {
            if self
                .upstreams
                .iter()
                .all(|upstream| upstream.place != node_index)
            {
                let new = |core| Upstream::new(node_index, core, node, address);
                self.upstreams.extend((0..self.layout_cores).map(new));
            }
            self.moved(node, address);
        }
        !found.is_empty()
    }

    /// Returns the nodes whose number of cores has changed, each by its index and with the new number.
    /// The caller must pass them to its coordinator.
    pub fn take_cores(&mut self) -> Vec<(usize, u16)> {
        std::mem::take(&mut self.new_cores)
    }

    /// Updates the number of cores of an upstream's node, and adds an upstream for each new core.
    fn note_cores(&mut self, at: usize, learn: impl FnOnce(&mut KnownCores)) {
        let Upstream {
            place,
            core,
            node,
            mut address,
            region,
            ..
        } = self.upstreams[at];
        let node_cores =
            (self.cores.entry(place)).or_insert(KnownCores::of_layout(self.layout_cores));
        let before = node_cores.count();
        learn(node_cores);
        let cores = node_cores.count();
        if region.is_some() || cores == before {
            return;
        }
        self.new_cores.push((place, cores));
        let known = self
            .upstreams
            .iter()
            .filter(|upstream| upstream.place == place);
        let first_port = address.port().saturating_sub(core);
        for core in known.count() as u16..cores {
            address.set_port(first_port.saturating_add(core));
            self.upstreams
                .push(Upstream::new(place, core, node, address));
        }
    }

    /// Returns the index of the upstream with this poll token.
    #[must_use]
    pub fn by_token(&self, token: Token) -> Option<usize> {
        let at = token.0.checked_sub(self.base)?;
        (at < self.upstreams.len()).then_some(at)
    }

    /// Returns the index of the upstream to a core of the node at index `node_index`.
    #[must_use]
    pub fn of(&self, node_index: usize, core: u16) -> usize {
        let found = self
            .upstreams
            .iter()
            .position(|upstream| upstream.place == node_index && upstream.core == core);
        found.expect("every core of every node has an upstream")
    }

    /// Returns `core` if there is an upstream to that core of the node, and 0 otherwise.
    pub fn core_or_first(&self, node_index: usize, core: u16) -> u16 {
        let mut ends = self
            .upstreams
            .iter()
            .map(|upstream| (upstream.place, upstream.core));
        if ends.any(|end| end == (node_index, core)) {
            core
        } else {
            0
        }
    }

    /// Returns the node index and the core to which an upstream leads.
    #[must_use]
    pub fn end_of(&self, at: usize) -> (usize, u16) {
        (self.upstreams[at].place, self.upstreams[at].core)
    }

    /// Returns the lower 32 bits of the cluster number if the upstream leads to a remote region,
    /// and 0 otherwise.
    pub fn region_of(&self, at: usize) -> u32 {
        let region = self.upstreams[at].region;
        region.map_or(0, |(cluster, _)| cluster as u32)
    }

    /// Upstreams that must be read again without an event from the kernel.
    pub fn starved(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.upstreams.len()).filter(|&at| self.upstreams[at].starved)
    }

    /// Returns the upstreams to read after a poll: those that have one of these events, and the starved ones.
    #[must_use]
    pub fn ready(&self, events: &Events) -> Vec<usize> {
        let woken = (events.iter()).filter_map(|event| self.by_token(event.token()));
        Vec::from_iter(woken.chain(self.starved()))
    }

    /// Queues a request for the next [`Self::flush`], connecting first if necessary. Returns false if there is no
    /// connection and none can be opened yet. The name of the caller is never sent to another region.
    pub fn queue_for(
        &mut self,
        caller: Option<Caller>,
        at: usize,
        request: Question,
        registry: &Registry,
        now: Time,
    ) -> bool {
        let token = Token(self.base + at);
        let upstream = &mut self.upstreams[at];
        let is_there = upstream.channel.is_some() || upstream.connection.is_some();
        if !is_there {
            let mut codec = Codec::None;
            if let Some(host) = self.hosts.get_mut(&at)
                && now >= upstream.redial_at
            {
                let warn = |error| {
                    log::warn!("a region is not found: {error}; check `peering` in the map")
                };
                let Some(address) = host.next_address(now, warn) else {
                    return false;
                };
                (upstream.address, codec) = (address, Codec::Lz4);
            }
            // A remote region is identified by its certificate, so its founding id is not checked.
            let (cluster, founding, reception) = match upstream.region {
                Some((cluster, _)) => (cluster, Default::default(), self.peering_tls.as_ref()),
                None => (self.cluster, self.founding.clone(), self.reception.as_ref()),
            };
            let session = Session::new(cluster, codec, self.pool.clone(), founding);
            if !upstream.dial(session, reception, token, registry, now) {
                self.doubt_cores(at, now);
                return false;
            }
        }
        upstream.silent_since.get_or_insert(now);
        upstream
            .waiting
            .push_back((request, caller.filter(|_| upstream.region.is_none())));
        self.touched.push(at);
        true
    }

    /// Writes once to each upstream that has new requests, as much as the limits allow. Returns the upstreams whose
    /// connections are lost.
    #[must_use]
    pub fn flush(&mut self, now: Time) -> Vec<usize> {
        self.touched.sort_unstable();
        self.touched.dedup();
        let upstreams = &mut self.upstreams;
        let touched = self.touched.drain(..);
        Vec::from_iter(touched.filter(|at| !upstreams[*at].write(now)))
    }

    /// Appends the answers from this node's cores to `answers`.
    pub fn hear(&mut self, now: Time, answers: &mut Vec<(ReplyHead, Bytes)>) {
        for upstream in &mut self.upstreams {
            upstream.hear(answers);
            upstream.hand_over(now);
        }
    }

    /// Makes a ledger client reach a node through in-process channels in place of connections.
    ///
    /// As with connections, only the cores limit the bytes of requests. Returns the node index and the core of each
    /// connection that this drops. The unanswered requests on those connections are dropped too.
    pub fn open_channels(&mut self, local: &NodeChannels, now: Time) -> Vec<(usize, u16)> {
        let is_local = |upstream: &Upstream| upstream.node == local.node;
        if let Some(at) = self.upstreams.iter().position(is_local) {
            // Take the number of cores from the channels, because they have no handshake that would
            // report it.
            self.note_cores(at, |known| known.confirm(local.channels.len() as u16, now));
        }
        let mut dropped = Vec::new();
        for upstream in self.upstreams.iter_mut().filter(|one| is_local(one)) {
            let (place, core) = (upstream.place, upstream.core);
            dropped.extend(upstream.connection.is_some().then_some((place, core)));
            *upstream = Upstream {
                channel: local.channels.get(usize::from(core)).cloned(),
                ..Upstream::new(place, core, local.node, upstream.address)
            };
        }
        dropped
    }

    /// Returns the channels to this node's cores.
    pub fn channels(&self) -> impl Iterator<Item = &GatewayChannel> {
        (self.upstreams.iter()).filter_map(|upstream| upstream.channel.as_ref())
    }

    /// Closes the channels after this node's cores have ended, dropping their unanswered requests.
    /// Returns the node index and core of each.
    pub fn close_channels(&mut self) -> Vec<(usize, u16)> {
        let mut closed = Vec::new();
        for upstream in &mut self.upstreams {
            if upstream.channel.take().is_some() {
                upstream.waiting.clear();
                upstream.behind.clear();
                closed.push((upstream.place, upstream.core));
            }
        }
        closed
    }

    /// Returns true if no channel has an answer queued. The next answer then wakes the gateway.
    #[must_use]
    pub fn may_sleep(&self) -> bool {
        self.channels().all(GatewayChannel::gateway_may_sleep)
    }

    /// Reads from an upstream's connection and appends the answers to `answers`. Returns false if
    /// the connection is lost.
    pub fn read(&mut self, at: usize, now: Time, answers: &mut Vec<(ReplyHead, Bytes)>) -> bool {
        let upstream = &mut self.upstreams[at];
        let before = answers.len();
        let takes_plain = (self.reception.as_ref()).is_some_and(|reception| reception.takes_plain);
        let mut lives = upstream.read(now, answers, takes_plain);
        upstream.in_flight = upstream.in_flight.saturating_sub(answers.len() - before);
        if answers.len() > before {
            let owes = upstream.in_flight + upstream.waiting.len() > 0;
            upstream.silent_since = owes.then_some(now);
        }
        // Check which core has answered, because another node may listen on a port that the wanted node
        // has given up.
        let welcome = upstream.welcome().copied();
        lives &= welcome.is_none_or(|welcome| upstream.core == 0 || welcome.core == upstream.core);
        lives = lives && upstream.write(now);
        if let Some(welcome) = welcome.filter(|_| lives) {
            self.note_cores(at, |known| known.confirm(welcome.cores, now));
        }
        lives
    }

    /// Records that an upstream's core cannot be reached. Does nothing if the upstream has completed its handshake.
    fn doubt_cores(&mut self, at: usize, now: Time) {
        let (core, welcome) = (self.upstreams[at].core, self.upstreams[at].welcome());
        if welcome.is_none_or(|welcome| welcome.core != core) {
            self.note_cores(at, |known| known.miss(core, now));
        }
    }

    /// Returns a refusal that makes retrying pointless: either the certificate does not allow the
    /// operation, or every node has refused permanently. Each refusal is returned only once.
    pub fn take_refusal(&mut self) -> Option<SessionError> {
        // If one node finds that the certificate does not allow an operation, all nodes will find the same.
        let is_final = |refused: &SessionError| {
            matches!(refused, SessionError::ToldOff(Refusal::NotAllowed(1..)))
        };
        let mut refusals = self
            .upstreams
            .iter()
            .filter_map(|upstream| upstream.refused);
        if let Some(refused) = refusals.find(is_final) {
            for upstream in &mut self.upstreams {
                upstream.refused = None;
            }
            return Some(refused);
        }
        let node_indexes = self.upstreams.iter().map(|upstream| upstream.place);
        let of_node = |node_index: usize| {
            let mut upstreams = self
                .upstreams
                .iter()
                .filter(|upstream| upstream.place == node_index);
            upstreams.find_map(|upstream| upstream.refused)
        };
        let all: Option<Vec<SessionError>> = node_indexes.map(of_node).collect();
        let first = *all?.first()?;
        self.upstreams
            .iter_mut()
            .for_each(|upstream| upstream.refused = None);
        Some(first)
    }

    /// Drops a lost connection and its queued requests.
    pub fn lose(&mut self, at: usize, now: Time) {
        self.doubt_cores(at, now);
        let upstream = &mut self.upstreams[at];
        upstream.connection = None;
        upstream.waiting.clear();
        upstream.in_flight = 0;
        upstream.silent_since = None;
        upstream.starved = false;
        upstream.redial_at = now.plus(REDIAL_NS);
    }
}

impl Upstream {
    fn new(node_index: usize, core: u16, node: NodeId, address: SocketAddr) -> Self {
        Self {
            place: node_index,
            core,
            node,
            address,
            connection: None,
            channel: None,
            channel_bytes_max: usize::MAX,
            redial_at: Time(0),
            waiting: VecDeque::new(),
            in_flight: 0,
            behind: FxHashMap::default(),
            starved: false,
            refused: None,
            is_plain_next: false,
            region: None,
            fault: None,
            silent_since: None,
        }
    }

    fn welcome(&self) -> Option<&Welcome> {
        self.connection.as_ref()?.session.welcome()
    }

    fn dial(
        &mut self,
        session: Session,
        reception: Option<&Reception>,
        token: Token,
        registry: &Registry,
        now: Time,
    ) -> bool {
        if now < self.redial_at {
            return false;
        }
        self.redial_at = now.plus(REDIAL_NS);
        let Ok(mut stream) = TcpStream::connect(self.address) else {
            return false;
        };
        let _ = stream.set_nodelay(true);
        let interest = Interest::READABLE | Interest::WRITABLE;
        if registry.register(&mut stream, token, interest).is_err() {
            return false;
        }
        let is_plain = std::mem::take(&mut self.is_plain_next);
        let wire = match reception {
            None => Ok(Wire::plain(stream)),
            Some(Reception { credentials, .. }) if is_plain => {
                Ok(Wire::plain_among_secured(stream, credentials))
            }
            Some(Reception { credentials, .. }) => {
                Wire::dialled(stream, credentials, Protocol::Quorate)
            }
        };
        let Ok(wire) = wire else {
            return false;
        };
        self.connection = Some(Connection {
            wire,
            session,
            address: self.address,
        });
        true
    }

    /// Passes queued requests to a core of this node, within the channel's limits.
    fn hand_over(&mut self, now: Time) {
        let Some(channel) = &self.channel else {
            return;
        };
        let mut bytes: usize = self.behind.values().sum();
        let (mut count, most) = (0, self.channel_bytes_max);
        for (Question { head, body, .. }, _) in &self.waiting {
            let is_full = bytes > 0 && bytes + body.len() > most;
            if is_full || self.behind.len() >= IN_FLIGHT_PER_UPSTREAM {
                break;
            }
            // A retried request has the same id, so its bytes are counted only once.
            bytes += body.len() - self.behind.insert(head.id, body.len()).unwrap_or(0);
            count += 1;
        }
        if count > 0 {
            channel.send_requests(
                self.waiting
                    .drain(..count)
                    .map(|(request, caller)| request.frame(caller, now)),
            );
        }
    }

    fn hear(&mut self, answers: &mut Vec<(ReplyHead, Bytes)>) {
        let Some(channel) = &self.channel else {
            return;
        };
        channel.hear(|mut answer| {
            let head = ReplyHead::decode(&answer.head).expect("a core of this node has encoded it");
            self.behind.remove(&head.id);
            let body = match answer.bulk.len() {
                0 | 1 => answer.bulk.pop().unwrap_or_default(),
                _ => answer.bulk.concat().into(),
            };
            answers.push((head, body));
        });
    }

    fn write(&mut self, now: Time) -> bool {
        self.hand_over(now);
        let Some(connection) = &mut self.connection else {
            return true;
        };
        if connection.session.welcome().is_some() {
            // Check that the certificate names the expected region, so that one region cannot pose
            // as another.
            let holder = connection.wire.holder();
            if (self.region).is_some_and(|(_, expected)| holder != Some(expected)) {
                self.fault = holder.map(Fault::NotANode);
                return false;
            }
            self.refused = None;
            while self.in_flight < IN_FLIGHT_PER_UPSTREAM
                && let Some((request, caller)) = self.waiting.front()
            {
                let (head, body, caller) = (&request.head, &request.body, name_of(caller));
                // A peering port closes the connection if anything follows a request's head.
                let (waits, queued_ns) = match self.region {
                    Some(_) => (&Waits::default(), 0),
                    None => (&request.waits, request.queued_ns(now)),
                };
                let bulk = if body.is_empty() {
                    &[][..]
                } else {
                    std::slice::from_ref(body)
                };
                if connection
                    .session
                    .request_after(caller, waits, queued_ns, head, bulk, request.crc)
                    .is_err()
                {
                    break;
                }
                self.waiting.pop_front();
                self.in_flight += 1;
            }
        }
        connection.write()
    }

    fn read(
        &mut self,
        now: Time,
        answers: &mut Vec<(ReplyHead, Bytes)>,
        takes_plain: bool,
    ) -> bool {
        let Some(connection) = &mut self.connection else {
            return true;
        };
        self.starved = false;
        loop {
            match connection.session.next_frame() {
                Ok(Some(frame)) if frame.kind == Kind::REPLY => {
                    match ReplyHead::decode(&frame.head) {
                        Ok(head) => answers.push((head, frame.bulk)),
                        Err(_) => return false,
                    }
                    continue;
                }
                Ok(Some(_)) => continue,
                Ok(None) => {}
                Err(error) => {
                    self.refused = error.is_for_good().then_some(error);
                    return false;
                }
            }
            let Ok(space) = connection.session.inbound.space() else {
                self.starved = true;
                return true;
            };
            match connection.wire.read(space) {
                Ok(0) => return false,
                Ok(count) => connection.session.inbound.filled(count, now.0),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    connection.session.inbound.rest();
                    return true;
                }
                Err(error) if error.kind() == ErrorKind::NotConnected => return true,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => {
                    match Fault::of(&error) {
                        Some(Fault::NotTls) if takes_plain => self.is_plain_next = true,
                        Some(fault) => {
                            self.refused = Some(NOT_SECURED);
                            self.fault = Some(fault);
                        }
                        None => {}
                    }
                    return false;
                }
            }
        }
    }
}

impl Connection {
    fn write(&mut self) -> bool {
        loop {
            match write_some(&mut self.wire, &mut self.session.outbound) {
                Ok(true) => {}
                Ok(false) => break,
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::WouldBlock | ErrorKind::NotConnected
                    ) =>
                {
                    return true;
                }
                Err(_) => return false,
            }
        }
        while self.session.outbound.next_sent().is_some() {}
        true
    }
}

#[test]
fn questions_do_not_wait_for_a_node_that_only_listens() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("it listens");
    let layout = Layout::new(1, vec![crate::config::NodeAddress { id: 1, address }], 1, 1);
    let (mut upstreams, poll) = (
        Upstreams::new(&layout, ExpectedFounding::default(), 0),
        mio::Poll::new().expect("a file"),
    );
    let (head, body) = (RequestHead::default(), Bytes::new());
    assert!(upstreams.queue_for(
        None,
        0,
        Question {
            head,
            body,
            crc: 0,
            waits: Waits::default()
        },
        poll.registry(),
        Time(0)
    ));
    let taken = [1, 2, 3].map(|times| upstreams.take_unsent(Time(times * WELCOME_NS)));
    assert_eq!(taken, [vec![], vec![head.id], vec![]]);
    let late = Time(2 * SILENT_NS);
    assert!(upstreams.dead(late).is_empty(), "the node may be starting");
    upstreams.moved(NodeId(1), ([127, 0, 0, 2], address.port()).into());
    assert_eq!(upstreams.dead(late), [0]);
}
