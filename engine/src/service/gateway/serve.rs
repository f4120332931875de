//! The gateway's event loop: reads connections that are ready, carries out the coordinator's
//! actions, and sleeps until the next event.
//!
//! It has one thread and one poll, and without clients it sleeps until one connects.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use mio::net::TcpListener;
use mio::{Events, Interest, Poll, Token, Waker};
use net::tigerbeetle::message::Message;
use raft::ids::Time;

use crate::config::Layout;
use crate::config::clock::SystemClock;
use crate::network::addresses::lookup::Lookup;
use crate::network::local_users::{Stranger, UserCheck};
use crate::runtime::driver::busy_poll::BusyPoll;
use crate::runtime::driver::gateway_channel::GatewayChannel;
use crate::service::gateway::client_connections::ClientConnections;
use crate::service::gateway::coordinator::notes::Note;
use crate::service::gateway::coordinator::{Coordinator, Effect};
use crate::service::gateway::counters::Counters;
use crate::service::gateway::upstreams::{Question, Upstreams};
use crate::service::gateway::{GatewaySecurity, Reach, delegates, limits};

const LISTENER: Token = Token(usize::MAX);
/// The token of the waker by which other threads wake the gateway.
pub(crate) const WAKER: Token = Token(usize::MAX - 1);
/// The first poll token for client connections. Lower tokens belong to upstream connections, whose
/// number grows when nodes join.
const CLIENTS: usize = 1 << 24;
const EVENTS: usize = 1024;
const ACCEPTS_PER_TURN: usize = 64;
/// The polling interval while the listener fails or no receive buffer is free. No event signals the
/// end of either condition.
const RETRY: Duration = Duration::from_millis(5);

/// Everything the gateway's thread owns.
pub(crate) struct EventLoop {
    poll: Poll,
    listener: TcpListener,
    /// The check of new connections, if only certain local users may connect without a certificate.
    user_check: Option<UserCheck<IpAddr>>,
    cluster: u64,
    has_peers: bool,
    coordinator: Coordinator,
    connections: ClientConnections,
    upstreams: Upstreams,
    touched: Vec<usize>,
    effects: Vec<Effect>,
    swept_at: Time,
    acceptable: bool,
    /// The listener failed because open files or memory ran out; no event reports when that is
    /// over.
    accepts_later: bool,
    counters: Arc<Counters>,
    busy_poll: BusyPoll,
    /// The handle for host name lookups, if any node is addressed by name.
    pub(crate) lookup: Option<Lookup>,
}

impl EventLoop {
    pub(crate) fn new(
        poll: Poll,
        mut listener: TcpListener,
        (layout, place, reach): (&Layout, usize, Reach),
        channels: &[GatewayChannel],
        awake_ns: u64,
        counters: &Arc<Counters>,
    ) -> std::io::Result<Self> {
        poll.registry()
            .register(&mut listener, LISTENER, Interest::READABLE)?;
        let mut upstreams = Upstreams::with_channels(layout, 0, place, channels);
        if let Some(abroad) = &reach.abroad {
            upstreams.reach(abroad);
        }
        let coordinator = Coordinator::new(layout.clone(), place, Arc::clone(counters));
        Ok(Self {
            connections: ClientConnections::new(CLIENTS, Arc::clone(counters)),
            coordinator: coordinator
                .reaching(reach.abroad)
                .with_stale_reads(reach.stale_reads_ms),
            poll,
            listener,
            user_check: None,
            cluster: layout.cluster,
            has_peers: layout.nodes.len() > 1,
            upstreams,
            touched: Vec::new(),
            effects: Vec::new(),
            swept_at: SystemClock.now(),
            acceptable: true,
            accepts_later: false,
            counters: Arc::clone(counters),
            busy_poll: BusyPoll::new(awake_ns),
            lookup: None,
        })
    }

    /// Enables TLS for the connections from clients and to other nodes, and the check of local
    /// users, as far as they are configured.
    pub(crate) fn secure(
        &mut self,
        security: GatewaySecurity,
        waker: &Arc<Waker>,
    ) -> std::io::Result<()> {
        if let Some((cores, clients)) = security.cores.zip(security.clients) {
            self.upstreams.secure(cores);
            self.connections.secure(clients);
        }
        let start = |users| UserCheck::start(users, Arc::clone(waker));
        self.user_check = security.users.map(start).transpose()?;
        Ok(())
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
            if let Some(abroad) = self.coordinator.take_new_map() {
                for upstream in self.upstreams.reach(abroad) {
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

    /// The node is stopping: its cores have ended, and other nodes lead. Requests in progress are
    /// sent there, and their answers awaited for a short time; otherwise clients would wait for
    /// their own timers.
    fn drain(&mut self, events: &mut Events) {
        let mut now = SystemClock.now();
        let deadline = now.plus(limits::DRAIN_NS);
        for (place, core) in self.upstreams.close_channels() {
            self.coordinator.upstream_lost(place, core, now);
        }
        while self.has_peers && !self.coordinator.is_idle() && now < deadline {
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
        let may_read = self.coordinator.has_room() && !self.connections.ready.is_empty();
        if may_read || self.acceptable {
            return Some(Duration::ZERO);
        }
        if self.accepts_later || self.upstreams.starved().next().is_some() {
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
            self.acceptable = true;
        } else if let Some(upstream) = self.upstreams.by_token(token) {
            self.read_upstream(upstream, now);
        } else if let Some(connection) = self.connections.by_token(token) {
            let readable = event.is_readable() || event.is_read_closed() || event.is_error();
            self.connections
                .woken(connection, readable, event.is_writable(), now);
        }
    }

    fn turn(&mut self, now: Time) {
        self.accept(now);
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
        self.coordinator.follow_nodes(now, &mut self.effects);
        self.do_effects(now);
        if now.since(self.swept_at) >= limits::SWEEP_NS {
            self.swept_at = now;
            self.connections.sweep(now);
            let is_served = |connection| self.coordinator.is_serving(connection);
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
        }
        self.write_upstreams(now);
    }

    fn accept(&mut self, now: Time) {
        while let Some((stream, from, user)) = self.user_check.as_mut().and_then(UserCheck::take) {
            let registry = self.poll.registry();
            // A connection that the kernel refuses to poll is dropped.
            drop((self.connections).admit(stream, (from, Some(user)), registry, now));
        }
        // `acceptable` stays set until `accept` would block, because the poll is edge-triggered.
        self.acceptable |= std::mem::take(&mut self.accepts_later);
        if !self.acceptable {
            return;
        }
        if self.counters.is_withheld() {
            (self.acceptable, self.accepts_later) = (false, true);
            return;
        }
        for _ in 0..ACCEPTS_PER_TURN {
            if (self.user_check.as_ref()).is_some_and(|check| !check.has_room()) {
                (self.acceptable, self.accepts_later) = (false, true);
                return;
            }
            match self.listener.accept() {
                Ok((stream, from)) => match &mut self.user_check {
                    Some(check) if from.ip().to_canonical().is_loopback() => {
                        check.submit(stream, from.ip());
                    }
                    check => {
                        let user = check.is_some().then_some(Err(Stranger::Unknown));
                        let registry = self.poll.registry();
                        drop((self.connections).admit(stream, (from.ip(), user), registry, now));
                    }
                },
                // The client closed the connection before it was accepted.
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::Interrupted | ErrorKind::ConnectionAborted
                    ) => {}
                Err(error) => {
                    self.acceptable = false;
                    self.accepts_later = error.kind() != ErrorKind::WouldBlock;
                    return;
                }
            }
        }
    }

    /// Logs which clients the coordinator has refused.
    fn remark(&mut self) {
        for (connection, note) in self.coordinator.take_notes() {
            let kind = match note {
                Note::WrongCluster(_) => "client of another cluster",
                Note::NotAClient => "client malformed",
                Note::Evicted { .. } => "client evicted",
                Note::ChainRefused(_) | Note::ChainTooEarly => "chain refused",
            };
            self.connections
                .remark(connection, kind, &note.text(self.cluster));
        }
    }

    fn do_effects(&mut self, now: Time) {
        self.remark();
        self.has_peers |= self.upstreams.learn(self.coordinator.take_found());
        for effect in std::mem::take(&mut self.effects) {
            match effect {
                Effect::Ask {
                    place,
                    core,
                    head,
                    body,
                    crc,
                } => {
                    let upstream = self.upstreams.of(place, core);
                    let question = Question { head, body, crc };
                    let caller = self.coordinator.caller_of(head.id);
                    if self
                        .upstreams
                        .ask_for(caller, upstream, question, self.poll.registry(), now)
                    {
                        self.touched.push(upstream);
                    } else {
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
        let mut touched = std::mem::take(&mut self.touched);
        touched.sort_unstable();
        touched.dedup();
        for upstream in touched.drain(..) {
            if !self.upstreams.write(upstream, now) {
                self.lose(upstream, now);
            }
        }
        self.touched = touched;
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
        let (place, core) = self.upstreams.end_of(upstream);
        if let Some((region, fault)) = self.upstreams.take_fault(upstream) {
            let text = format!("{region} cannot be reached for cross-region payments: {fault}");
            self.coordinator.say("region refused", text);
        }
        self.upstreams.lose(upstream, now);
        self.coordinator.upstream_lost(place, core, now);
    }
}
