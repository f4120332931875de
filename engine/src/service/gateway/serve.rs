//! The event loop of a gateway's thread: reads connections that are ready, carries out the coordinator's
//! actions, and sleeps until the next event.
//!
//! The loop waits on a single poller. Without clients, it sleeps until a client connects.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use machine::ids::Time;
use mio::{Events, Poll, Token};
use net::tigerbeetle::message::Message;

use crate::service::coordinator::notes::Note;
use crate::service::coordinator::{Coordinator, Effect};
use crate::service::gateway::acceptor::{Acceptor, Inlet, LISTENER};
use crate::service::gateway::client_connections::ClientConnections;
use crate::service::gateway::registrations::Registrations;
use crate::service::gateway::{GatewaySetup, delegates, limits};
use crate::service::region::remote::RemoteRegions;
use node::client::upstreams::{Question, Upstreams};
use node::config::Layout;
use node::config::clock::SystemClock;
use node::network::addresses::lookup::Lookup;
use node::runtime::driver::busy_poll::BusyPoll;
use node::runtime::driver::gateway_channel::GatewayChannel;
use node::telemetry::gateway::Counters;
use node::telemetry::notices::Severity;

/// The token of the waker by which other threads wake the gateway.
pub(crate) const WAKER: Token = Token(usize::MAX - 1);
/// The first poll token for client connections. Lower tokens belong to upstream connections, whose
/// number grows when nodes join.
const CLIENTS: usize = 1 << 24;
const EVENTS: usize = 1024;
/// The polling interval while the listener fails, no receive buffer is free, or the gateway waits for the check of its
/// first map of regions. No event signals the end of these conditions.
const RETRY: Duration = Duration::from_millis(5);

/// Everything that one thread of the gateway owns.
pub(crate) struct EventLoop {
    poll: Poll,
    /// The listener, which only the first thread has.
    acceptor: Option<Acceptor>,
    inlet: Inlet,
    cluster: u64,
    has_peers: bool,
    coordinator: Coordinator,
    connections: ClientConnections,
    upstreams: Upstreams,
    effects: Vec<Effect>,
    swept_at: Time,
    counters: Arc<Counters>,
    busy_poll: BusyPoll,
    /// The handle for host name lookups, if any node is addressed by name.
    lookup: Option<Lookup>,
    /// Holds the remote regions until the node has checked its first map of regions. While this is `Some`, clients wait
    /// in the listener's backlog.
    withheld: Option<RemoteRegions>,
}

/// The settings and the handles that all threads of a gateway have in common.
pub(super) struct Common<'a> {
    pub(super) layout: &'a Layout,
    /// The index of the gateway's node in the layout.
    pub(super) node_index: usize,
    pub(super) setup: GatewaySetup,
    pub(super) counters: &'a Arc<Counters>,
    pub(super) registrations: Arc<Registrations>,
}

impl EventLoop {
    pub(super) fn new(
        common: &Common,
        poll: Poll,
        acceptor: Option<Acceptor>,
        inlet: Inlet,
        channels: &[GatewayChannel],
    ) -> Self {
        let (layout, node_index, counters) = (common.layout, common.node_index, common.counters);
        let (setup, security) = (&common.setup, &common.setup.security);
        let mut upstreams =
            Upstreams::with_channels(layout, counters.founding.clone(), 0, node_index, channels);
        if let Some(remote) = &setup.remote {
            upstreams.reach(remote.reception(), remote.ways());
        }
        let mut connections = ClientConnections::new(CLIENTS, Arc::clone(counters));
        if let Some((cores, clients)) = security.cores.clone().zip(security.clients.clone()) {
            upstreams.secure(cores);
            connections.secure(clients);
        }
        let coordinator = Coordinator::new(layout.clone(), node_index, Arc::clone(counters));
        Self {
            connections,
            coordinator: coordinator
                .sharing(Arc::clone(&common.registrations), setup.remote.clone())
                .with_stale_reads(setup.stale_reads_ms),
            poll,
            acceptor,
            inlet,
            cluster: layout.cluster,
            has_peers: layout.nodes.len() > 1,
            upstreams,
            effects: Vec::new(),
            swept_at: SystemClock.now(),
            counters: Arc::clone(counters),
            busy_poll: BusyPoll::new(setup.awake_ns),
            lookup: setup.lookup.clone(),
            withheld: setup.remote.clone(),
        }
    }

    /// Runs the event loop until `stop` is set and the waker is called.
    pub(crate) fn run(mut self, stop: &AtomicBool) -> std::io::Result<()> {
        let mut events = Events::with_capacity(EVENTS);
        while !stop.load(Ordering::Acquire) {
            let mut timeout = self.timeout(SystemClock.now());
            let sleeps = timeout != Some(Duration::ZERO);
            if sleeps && (self.busy_poll.looks_again(None) || !self.upstreams.may_sleep()) {
                timeout = Some(Duration::ZERO);
            }
            match self.poll.poll(&mut events, timeout) {
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
            let now = SystemClock.now();
            self.coordinator.wall_is(SystemClock.wall());
            // The check may replace the map of regions, so test whether the check has ended before reading the map.
            self.withheld.take_if(|remote| !remote.is_withheld());
            if let Some(remote) = self.coordinator.take_new_map() {
                for upstream in self.upstreams.reach(remote.reception(), remote.ways()) {
                    self.lose(upstream, now);
                }
            }
            if !events.is_empty() {
                self.busy_poll.stirred(now);
            }
            for event in &events {
                self.woken(event, now);
            }
            self.hear(now);
            self.turn(now);
        }
        self.drain(&mut events);
        Ok(())
    }

    /// Finishes the requests in progress while the node stops.
    ///
    /// The node's cores have ended, so the requests are sent to the new leaders, and their answers are awaited for a
    /// short time. Otherwise clients would wait for their own retry timers.
    fn drain(&mut self, events: &mut Events) {
        let mut now = SystemClock.now();
        let deadline = now.plus(limits::DRAIN_NS);
        for (node_index, core) in self.upstreams.close_channels() {
            self.coordinator.upstream_lost(node_index, core, now);
        }
        while self.has_peers && !self.coordinator.requests.is_empty() && now < deadline {
            let due = self
                .coordinator
                .next_due()
                .map_or(deadline, |due| due.min(deadline));
            let timeout = Duration::from_nanos(due.since(now));
            let polled = self.poll.poll(events, Some(timeout));
            if polled.is_err_and(|error| error.kind() != ErrorKind::Interrupted) {
                return;
            }
            now = SystemClock.now();
            for event in events.iter() {
                if let Some(upstream) = self.upstreams.by_token(event.token()) {
                    self.read_upstream(upstream, now);
                } else if let Some(connection) = self.connections.by_token(event.token()) {
                    self.connections
                        .woken(connection, false, event.is_writable(), now);
                }
            }
            self.coordinator.tick(false, now, &mut self.effects);
            self.do_effects(now);
            self.write_upstreams(now);
        }
    }

    /// Passes the answers of this node's cores to the coordinator.
    fn hear(&mut self, now: Time) {
        let mut answers = Vec::new();
        self.upstreams.hear(now, &mut answers);
        if answers.is_empty() {
            return;
        }
        self.busy_poll.stirred(now);
        for (head, body) in answers {
            self.coordinator
                .answer(0, &head, body, now, &mut self.effects);
        }
        self.do_effects(now);
    }

    fn timeout(&self, now: Time) -> Option<Duration> {
        if self.withheld.is_some() {
            return Some(RETRY);
        }
        let may_read = self.coordinator.has_room() && !self.connections.ready.is_empty();
        let acceptor = self.acceptor.as_ref();
        if may_read || acceptor.is_some_and(Acceptor::has_more) {
            return Some(Duration::ZERO);
        }
        if acceptor.is_some_and(Acceptor::must_retry) || self.upstreams.starved().next().is_some() {
            return Some(RETRY);
        }
        if self.connections.is_empty() && self.coordinator.next_due().is_none() {
            return None;
        }
        let look = now.plus(limits::LOOK_NS);
        let due = self
            .coordinator
            .next_due()
            .map_or(look, |due| due.min(look));
        Some(Duration::from_nanos(due.since(now)))
    }

    fn woken(&mut self, event: &mio::event::Event, now: Time) {
        let token = event.token();
        if token == LISTENER {
            self.acceptor.iter_mut().for_each(Acceptor::woken);
        } else if let Some(upstream) = self.upstreams.by_token(token) {
            self.read_upstream(upstream, now);
        } else if let Some(connection) = self.connections.by_token(token) {
            let readable = event.is_readable() || event.is_read_closed() || event.is_error();
            self.connections
                .woken(connection, readable, event.is_writable(), now);
        }
    }

    fn turn(&mut self, now: Time) {
        if self.withheld.is_none() {
            self.accept(now);
        }
        let starved: Vec<usize> = self.upstreams.starved().collect();
        for upstream in starved {
            self.read_upstream(upstream, now);
        }
        let mut frames = Vec::new();
        for _ in 0..self.connections.ready.len() {
            if !self.coordinator.has_room() {
                break;
            }
            let Some(connection) = self.connections.ready.pop_front() else {
                break;
            };
            self.connections.read(connection, now, &mut frames);
            let holder = self.connections.last_reader;
            self.coordinator.requests.next_arrival = Some(self.connections.last_arrival);
            let connection = self.connections.identified(connection);
            for frame in frames.drain(..) {
                let delegate = match (holder, &frame.announced.message) {
                    (None, Message::Request(request)) => delegates::caller_of(request.client),
                    _ => None,
                };
                self.coordinator.act_for(holder.or(delegate));
                self.coordinator
                    .message(connection, frame, now, &mut self.effects);
            }
            self.do_effects(now);
        }
        let connections = !self.connections.is_empty();
        self.coordinator.tick(connections, now, &mut self.effects);
        self.coordinator
            .follow_registrations(now, &mut self.effects);
        self.coordinator.follow_nodes(now, &mut self.effects);
        self.do_effects(now);
        if now.since(self.swept_at) >= limits::SWEEP_NS {
            self.swept_at = now;
            self.connections.sweep(now);
            let is_served = |connection| self.coordinator.requests.is_serving(connection);
            self.connections.sweep_secured(is_served);
            self.coordinator.sweep(now);
            for id in self.upstreams.take_unsent(now) {
                self.coordinator.unreachable(id, now);
            }
            self.coordinator.give_up(now, &mut self.effects);
            self.do_effects(now);
            for upstream in self.upstreams.dead(now) {
                self.lose(upstream, now);
            }
            if let Some(lookup) = &mut self.lookup {
                lookup.moved(|node, address| self.upstreams.moved(node, address));
            }
        }
        for connection in std::mem::take(&mut self.connections.gone) {
            self.coordinator.gone(connection);
            self.inlet.has_open(self.connections.open());
        }
        self.write_upstreams(now);
    }

    /// Accepts new connections if this thread has the listener, and adds those assigned to this
    /// thread.
    fn accept(&mut self, now: Time) {
        if let Some(acceptor) = &mut self.acceptor {
            acceptor.accept(self.counters.is_withheld());
        }
        while let Some((stream, (address, user))) = self.inlet.take() {
            // A connection that the kernel refuses to poll is dropped.
            drop((self.connections).admit(stream, address, user, self.poll.registry(), now));
        }
        self.inlet.has_open(self.connections.open());
    }

    /// Logs which clients the coordinator has refused.
    fn remark(&mut self) {
        for (connection, note) in self.coordinator.notes.take() {
            let kind = match note {
                Note::WrongCluster(_) => "client of another cluster",
                Note::NotAClient => "client malformed",
                Note::Evicted { .. } => "client evicted",
                Note::ChainRefused(_) => "chain refused",
            };
            self.connections
                .remark(connection, kind, &note.text(self.cluster));
        }
    }

    fn do_effects(&mut self, now: Time) {
        self.remark();
        self.has_peers |= self.upstreams.learn(self.coordinator.take_found());
        for (node_index, cores) in self.upstreams.take_cores() {
            self.coordinator.set_cores(node_index, cores, now);
        }
        for effect in std::mem::take(&mut self.effects) {
            match effect {
                Effect::Ask {
                    place: node_index,
                    core,
                    head,
                    body,
                    crc,
                } => {
                    let upstream = self.upstreams.of(node_index, core);
                    let waits = self.coordinator.requests.waits_of(&head, &body);
                    let request = Question {
                        head,
                        body,
                        crc,
                        waits,
                    };
                    let caller = self.coordinator.caller_of(head.id);
                    let registry = self.poll.registry();
                    if !(self.upstreams).queue_for(caller, upstream, request, registry, now) {
                        self.coordinator.unreachable(head.id, now);
                    }
                }
                Effect::Say {
                    guest: connection,
                    header,
                    body,
                } => self.connections.say(connection, &header, body, now),
                Effect::Close(connection) => self.connections.close_malformed(connection),
            }
        }
    }

    fn write_upstreams(&mut self, now: Time) {
        for upstream in self.upstreams.flush(now) {
            self.lose(upstream, now);
        }
    }

    fn read_upstream(&mut self, upstream: usize, now: Time) {
        let mut answers = Vec::new();
        let lives = self.upstreams.read(upstream, now, &mut answers);
        let from = self.upstreams.region_of(upstream);
        for (head, body) in answers {
            self.coordinator
                .answer(from, &head, body, now, &mut self.effects);
        }
        self.do_effects(now);
        if !lives {
            self.lose(upstream, now);
        }
    }

    fn lose(&mut self, upstream: usize, now: Time) {
        let (node_index, core) = self.upstreams.end_of(upstream);
        if let Some((region, fault)) = self.upstreams.take_fault(upstream) {
            let text = format!("{region} cannot be reached for cross-region payments: {fault}");
            (self.counters).say(Severity::Warning, "region refused", 0, text);
        }
        self.upstreams.lose(upstream, now);
        self.coordinator.upstream_lost(node_index, core, now);
    }
}
