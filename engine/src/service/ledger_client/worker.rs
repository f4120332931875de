//! The ledger client's worker thread, which takes calls from a queue, sends them in batches, and
//! delivers the results.
//!
//! - The worker uses the gateway's request coordinator, which splits, retries and joins requests.
//! - A session has at most one request in flight, so the worker uses several sessions, called lanes
//!   here.
//! - Calls are sent in order. Consecutive waiting calls of the same operation and caller share a request.
//! - If no session can be registered, or every node refuses permanently, all waiting calls fail at
//!   once.
//! - A read that nobody waits for is dropped, and the cores stop working on it.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use ledger::operations::selection;
use mio::{Events, Poll, Token, Waker};
use net::client::ClientError;
use net::request::ReplyHead;
use net::session::SessionError;
use net::tigerbeetle::Release;
use net::tigerbeetle::batches::{self, Batches};
use net::tigerbeetle::message::{Announced, Envelope, Message, Reason, Request};
use net::tigerbeetle::operation::{BODY_BYTES_MAX, REGISTER, REGISTER_BYTES};
use net::tls::stream::Reception;
use raft::ids::Time;

use crate::client::discovery::Discovery;
use crate::client::search::{OVERDUE_NS, Search};
use crate::config::clock::SystemClock;
use crate::service::gateway::coordinator::{ClientConnectionId, Coordinator, Effect};
use crate::service::gateway::counters::Counters;
use crate::service::gateway::shapes::shape_of;
use crate::service::gateway::upstreams::{Question, Upstreams};
use crate::service::ledger_client::ask::Ask;
use crate::service::ledger_client::demands::Demands;
use crate::service::ledger_client::gateways::Gateways;
use crate::service::ledger_client::{LedgerClientError, QUEUE_BYTES_MAX, events_max};

const WAKER: Token = Token(usize::MAX);
const EVENTS: usize = 256;
/// The number of sessions, and thus the maximum number of requests in flight.
const LANES: usize = 4;
/// How often the worker checks whether a request in flight has to be repeated.
const LOOK: Duration = Duration::from_millis(50);

/// How a worker's requests reach their groups.
pub(super) enum Route {
    /// Requests go directly to the groups' leaders.
    Leaders,
    /// Requests go directly to the cores, with a consistency or durability option.
    Demanding(Demands),
    /// Requests go through a gateway.
    Gateways(Box<Gateways>),
}

/// Calls that wait to be sent.
#[derive(Debug, Default)]
struct Queue {
    asks: VecDeque<Ask>,
    /// The calls that were withdrawn alone, the next to be tried first.
    held: VecDeque<Ask>,
    bytes: usize,
    closed: bool,
}

impl Queue {
    fn take_all(&mut self) -> Vec<Ask> {
        self.bytes = 0;
        self.held.drain(..).chain(self.asks.drain(..)).collect()
    }
}

/// The state that callers and the worker thread share.
#[derive(Debug, Default)]
struct Shared {
    queue: Mutex<Queue>,
    stop: AtomicBool,
}

impl Shared {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        // No code that may panic runs under this lock.
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The callers' handle to a worker thread. Dropping it ends the thread, and calls that are still
/// waiting fail with `Closed`.
#[derive(Debug)]
pub(super) struct Worker {
    shared: Arc<Shared>,
    waker: Arc<Waker>,
    thread: Option<JoinHandle<()>>,
}

impl Worker {
    pub(super) fn start(discovery: &Discovery, route: Route) -> io::Result<Self> {
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKER)?);
        let shared = Arc::new(Shared::default());
        let identity = identity()?;
        let work = Work::new(poll, discovery, route, identity, Arc::clone(&shared));
        let thread = thread::Builder::new().name("quorate-ledger".to_owned());
        Ok(Self {
            shared,
            waker,
            thread: Some(thread.spawn(move || work.run())?),
        })
    }

    pub(super) fn room(&self) -> usize {
        QUEUE_BYTES_MAX.saturating_sub(self.shared.queue().bytes)
    }

    pub(super) fn take(&self, ask: Ask) -> Result<(), LedgerClientError> {
        let mut queue = self.shared.queue();
        if queue.closed {
            return Err(LedgerClientError::Closed);
        }
        if queue.bytes + ask.elements.len() > QUEUE_BYTES_MAX {
            return Err(LedgerClientError::Busy);
        }
        queue.bytes += ask.elements.len();
        queue.asks.push_back(ask);
        let first = queue.asks.len() == 1;
        drop(queue);
        if first {
            // An error means that the counter in the kernel is full: then the thread wakes in any
            // case.
            let _ = self.waker.wake();
        }
        Ok(())
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Release);
        let _ = self.waker.wake();
        if let Some(thread) = self.thread.take() {
            let ended = thread.join();
            // After a panic of the thread, waiting callers get their error below.
            drop(ended);
        }
        close(&self.shared);
    }
}

/// Fails all waiting and later calls.
fn close(shared: &Shared) {
    let mut queue = shared.queue();
    queue.closed = true;
    let asks = queue.take_all();
    drop(queue);
    for ask in asks {
        ask.slot.put(Err(LedgerClientError::Closed));
    }
}

/// Returns a random, nonzero client id.
fn identity() -> io::Result<u128> {
    let mut bytes = [0; 16];
    std::fs::File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(u128::from_le_bytes(bytes).max(1))
}

/// One session of the worker, with the calls of its request in flight.
#[derive(Debug)]
struct Lane {
    id: ClientConnectionId,
    client: u128,
    session: u64,
    number: u32,
    asks: Vec<Ask>,
    busy: bool,
    /// The time at which the request in flight was sent.
    sent_at: Time,
}

/// The state that the worker thread owns.
struct Work {
    poll: Poll,
    coordinator: Coordinator,
    upstreams: Upstreams,
    route: Route,
    lanes: Vec<Lane>,
    cluster: u128,
    shared: Arc<Shared>,
    effects: Vec<Effect>,
    /// The counter from which a lane gets a new client id when it has to register again.
    identity: u128,
    /// The search for nodes. It also keeps the certificate watcher alive, so that replaced
    /// certificates are reloaded.
    search: Search,
    /// The time at which the worker last looked for abandoned reads.
    swept_at: Time,
}

impl Work {
    fn new(
        poll: Poll,
        discovery: &Discovery,
        route: Route,
        identity: u128,
        shared: Arc<Shared>,
    ) -> Self {
        let layout = discovery.layout.clone();
        let mut upstreams = Upstreams::new(&layout, 0);
        if let Some(tls) = &discovery.tls {
            upstreams.secure(Reception {
                credentials: Arc::clone(tls.credentials()),
                takes_plain: false,
            });
        }
        let lane = |place: usize| Lane {
            id: ClientConnectionId {
                place: place as u32,
                turn: 0,
                origin: 0,
            },
            client: identity.wrapping_add(place as u128).max(1),
            session: 0,
            number: 0,
            asks: Vec::new(),
            busy: false,
            sent_at: Time(0),
        };
        Self {
            upstreams,
            route,
            cluster: layout.cluster.into(),
            coordinator: Coordinator::of_client(layout, Arc::<Counters>::default()).withdrawing(),
            lanes: (0..LANES).map(lane).collect(),
            poll,
            shared,
            effects: Vec::new(),
            identity: identity.wrapping_add(LANES as u128),
            search: discovery.search(),
            swept_at: Time(0),
        }
    }

    fn run(mut self) {
        let mut events = Events::with_capacity(EVENTS);
        while !self.shared.stop.load(Ordering::Acquire) {
            let polled = self.poll.poll(&mut events, self.timeout());
            if polled.is_err_and(|error| error.kind() != io::ErrorKind::Interrupted) {
                break;
            }
            let now = SystemClock.now();
            self.coordinator.wall_is(SystemClock.wall());
            for event in &events {
                if let Some(upstream) = self.upstreams.by_token(event.token()) {
                    self.read(upstream, now);
                }
            }
            self.drop_abandoned_reads(now);
            self.coordinator.tick(false, now, &mut self.effects);
            self.coordinator.sweep(now);
            for id in self.upstreams.take_unsent(now) {
                self.coordinator.unreachable(id, now);
            }
            if !matches!(self.route, Route::Gateways(_)) {
                self.follow_nodes(now);
            }
            self.release_held(now);
            self.send(now);
            self.act(now);
            self.exchange(now);
        }
        for ask in self.lanes.iter_mut().flat_map(|lane| lane.asks.drain(..)) {
            ask.slot.put(Err(LedgerClientError::Closed));
        }
        close(&self.shared);
    }

    fn drop_abandoned_reads(&mut self, now: Time) {
        if Duration::from_nanos(now.since(self.swept_at)) < LOOK {
            return;
        }
        self.swept_at = now;
        let mut queue = self.shared.queue();
        queue.asks.retain(|ask| !ask.is_abandoned());
        let all = queue.asks.iter().chain(&queue.held);
        queue.bytes = all.map(|ask| ask.elements.len()).sum();
        drop(queue);
        // The gateways' protocol has no way to cancel a request.
        if matches!(self.route, Route::Gateways(_)) {
            return;
        }
        for lane in &mut self.lanes {
            if !lane.asks.is_empty() && lane.asks.iter().all(Ask::is_abandoned) {
                self.coordinator.gone(lane.id);
                (lane.busy, lane.asks) = (false, Vec::new());
            }
        }
    }

    /// Follows membership changes, and searches for the nodes while a request is overdue.
    fn follow_nodes(&mut self, now: Time) {
        self.coordinator.follow_nodes(now, &mut self.effects);
        let is_overdue = |lane: &Lane| lane.busy && now.since(lane.sent_at) >= OVERDUE_NS;
        if self.lanes.iter().any(is_overdue) {
            self.search.begin(now);
            for upstream in self.upstreams.dead(now) {
                self.lose(upstream, now);
            }
        }
        while let Some(node) = self.search.found() {
            self.coordinator.node_found(&node);
        }
    }

    /// Sends to the gateway and takes its answers, if one is used.
    fn exchange(&mut self, now: Time) {
        let Route::Gateways(gateways) = &mut self.route else {
            return;
        };
        match gateways.turn(self.poll.registry(), now) {
            Ok(answers) => {
                for (client, message, body) in answers {
                    let lane = self.lanes.iter().position(|lane| lane.client == client);
                    self.told(lane.expect("a lane has asked"), message, &body);
                }
            }
            Err(error) => self.fail_waiting(|| {
                let cause = io::Error::new(error.kind(), error.to_string());
                LedgerClientError::NoNode(Some(cause.into()))
            }),
        }
    }

    fn timeout(&self) -> Option<Duration> {
        let busy = self.lanes.iter().filter(|lane| lane.busy).count();
        if busy < LANES && !self.shared.queue().asks.is_empty() {
            return Some(Duration::ZERO);
        }
        let held_until = self.next_held_until();
        if busy == 0 && held_until.is_none() {
            return None;
        }
        let now = SystemClock.now();
        let due = self
            .coordinator
            .next_due()
            .into_iter()
            .chain(held_until)
            .min();
        Some(due.map_or(LOOK, |due| Duration::from_nanos(due.since(now)).min(LOOK)))
    }

    /// Returns the time at which the next held call is tried. There is none while another is being
    /// tried, so that held calls take at most one lane.
    fn next_held_until(&self) -> Option<Time> {
        let queue = self.shared.queue();
        let until = queue.held.front()?.held_until;
        let sent = self.lanes.iter().filter_map(|lane| lane.asks.first());
        let is_trying = sent.chain(&queue.asks).any(|ask| ask.held_until.is_some());
        until.filter(|_| !is_trying)
    }

    fn release_held(&mut self, now: Time) {
        if self.next_held_until().is_some_and(|until| until <= now) {
            let queue = &mut *self.shared.queue();
            queue.asks.extend(queue.held.pop_front());
        }
    }

    fn read(&mut self, upstream: usize, now: Time) {
        let mut answers: Vec<(ReplyHead, bytes::Bytes)> = Vec::new();
        let lives = self.upstreams.read(upstream, now, &mut answers);
        for (mut head, body) in answers {
            if let Route::Demanding(demands) = &mut self.route {
                demands.answered(&mut head, self.upstreams.end_of(upstream).0, now);
            }
            self.coordinator
                .answer(0, &head, body, now, &mut self.effects);
        }
        if !lives {
            self.lose(upstream, now);
        }
        self.act(now);
    }

    fn lose(&mut self, upstream: usize, now: Time) {
        let (place, core) = self.upstreams.end_of(upstream);
        self.upstreams.lose(upstream, now);
        self.coordinator.upstream_lost(place, core, now);
        if let Route::Demanding(demands) = &mut self.route {
            for id in demands.lost(place) {
                self.coordinator.unreachable(id, now);
            }
        }
        if let Some(refusal) = self.upstreams.take_refusal() {
            for lane in &mut self.lanes {
                self.coordinator.gone(lane.id);
                lane.busy = false;
                for ask in lane.asks.drain(..) {
                    ask.slot.put(Err(no_node(refusal)));
                }
            }
            self.fail_waiting(|| no_node(refusal));
        }
    }

    /// Fails all queued calls with the given error.
    fn fail_waiting(&mut self, error: impl Fn() -> LedgerClientError) {
        let asks = self.shared.queue().take_all();
        for ask in asks {
            ask.slot.put(Err(error()));
        }
    }

    /// Returns calls to the front of the queue, in their original order.
    fn put_back(&mut self, asks: Vec<Ask>) {
        let mut queue = self.shared.queue();
        for ask in asks.into_iter().rev() {
            queue.bytes += ask.elements.len();
            queue.asks.push_front(ask);
        }
    }

    /// Queues the calls of one request whose events were withdrawn.
    fn send_again(&mut self, mut withdrawn: Vec<Ask>) {
        let count = withdrawn.len();
        (withdrawn.iter_mut()).for_each(|ask| ask.split(count, SystemClock.now()));
        match &withdrawn[..] {
            [] => {}
            [held] => {
                let mut queue = self.shared.queue();
                let place = queue
                    .held
                    .partition_point(|other| other.held_until <= held.held_until);
                queue.bytes += held.elements.len();
                queue.held.insert(place, withdrawn.remove(0));
            }
            _ => self.put_back(withdrawn),
        }
    }

    /// Returns true if this worker only serves follower reads, in which case its lanes need no
    /// sessions.
    fn only_reads(&self) -> bool {
        matches!(&self.route, Route::Demanding(demands) if demands.only_reads())
    }

    /// Sends queued calls on the idle lanes. A lane without a session registers one first.
    fn send(&mut self, now: Time) {
        for at in 0..self.lanes.len() {
            if self.lanes[at].busy {
                continue;
            }
            if self.shared.queue().asks.is_empty() {
                return;
            }
            if self.only_reads() {
                self.coordinator.admit_reader(self.lanes[at].client, now);
            } else if self.lanes[at].session == 0 {
                self.request(at, REGISTER, vec![0; REGISTER_BYTES], now);
                continue;
            }
            let asks = self.next_asks();
            let Some(operation) = asks.first().map(|ask| ask.operation) else {
                return;
            };
            let shape = shape_of(operation).expect("a call is one of these");
            let mut body = Vec::with_capacity(BODY_BYTES_MAX.min(asks.len() * 1024));
            let mut counts = Vec::with_capacity(asks.len());
            for ask in &asks {
                body.extend_from_slice(&ask.elements);
                counts.push((ask.elements.len() / shape.event_bytes) as u16);
            }
            batches::close(&mut body, 0, &counts, shape.event_bytes);
            self.lanes[at].asks = asks;
            self.request(at, operation, body, now);
        }
    }

    /// Takes the next calls of one operation from the queue, as many as fit into one request and
    /// its reply.
    fn next_asks(&mut self) -> Vec<Ask> {
        let mut queue = self.shared.queue();
        let mut asks: Vec<Ask> = Vec::new();
        let (mut events, mut results) = (0, 0);
        while let Some(next) = queue.asks.front() {
            let shape = shape_of(next.operation).expect("a call is one of these");
            let count = next.elements.len() / shape.event_bytes;
            let more = if shape.filters {
                let limit = selection(next.operation, &next.elements).limit;
                (limit as usize).min(shape.results_max())
            } else {
                count
            };
            let trailer = |bytes| batches::trailer_bytes(asks.len() + 1, bytes);
            let fits = (shape.filters || events + count <= events_max(next.operation, shape))
                && (events + count) * shape.event_bytes + trailer(shape.event_bytes)
                    <= BODY_BYTES_MAX
                && (results + more) * shape.result_bytes + trailer(shape.result_bytes)
                    <= BODY_BYTES_MAX;
            let kind = |ask: &Ask| (ask.operation, ask.calls_max, ask.caller);
            let same = asks.first().is_none_or(|first| kind(first) == kind(next));
            if !(asks.is_empty() || fits && same && asks.len() < next.calls_max) {
                break;
            }
            (events, results) = (events + count, results + more);
            let ask = queue.asks.pop_front().expect("it was there");
            queue.bytes -= ask.elements.len();
            asks.push(ask);
        }
        asks
    }

    fn request(&mut self, at: usize, operation: u8, body: Vec<u8>, now: Time) {
        let lane = &mut self.lanes[at];
        (lane.busy, lane.sent_at) = (true, now);
        let (session, number) = match operation {
            REGISTER => (0, 0),
            _ => {
                lane.number += 1;
                (lane.session, lane.number)
            }
        };
        let request = Request {
            parent: 0,
            client: lane.client,
            session,
            timestamp: 0,
            number,
            operation,
            latency: 0,
            checksum: 0,
        };
        let caller = lane.asks.first().and_then(|ask| ask.caller);
        if let Route::Gateways(gateways) = &mut self.route {
            return gateways.request(request, caller, &body, now);
        }
        let envelope = Envelope {
            cluster: self.cluster,
            view: 0,
            release: Release::MAX,
            replica: 0,
        };
        let (id, body) = (lane.id, body.into());
        self.coordinator.act_for(caller);
        self.coordinator
            .request(id, envelope, request, body, now, &mut self.effects);
        self.act(now);
    }

    /// Carries out the coordinator's actions.
    fn act(&mut self, now: Time) {
        let found = self.coordinator.take_found();
        if let Route::Demanding(demands) = &mut self.route {
            found.iter().for_each(|(place, ..)| demands.found(*place));
        }
        self.upstreams.learn(found);
        let mut touched = Vec::new();
        while !self.effects.is_empty() {
            for effect in std::mem::take(&mut self.effects) {
                match effect {
                    Effect::Ask {
                        mut place,
                        core,
                        mut head,
                        body,
                        crc,
                    } => {
                        if let Route::Demanding(demands) = &mut self.route {
                            place = demands.route(&mut head, place, now);
                        }
                        let upstream = self.upstreams.of(place, core);
                        let question = Question { head, body, crc };
                        let caller = self.coordinator.caller_of(head.id);
                        if self.upstreams.ask_for(
                            caller,
                            upstream,
                            question,
                            self.poll.registry(),
                            now,
                        ) {
                            touched.push(upstream);
                        } else {
                            self.coordinator.unreachable(head.id, now);
                        }
                    }
                    Effect::Say {
                        guest: connection,
                        header,
                        body,
                    } => {
                        let said = Announced::parse(&header)
                            .expect("the coordinator writes what it means");
                        self.told(connection.place as usize, said.message, &body);
                    }
                    Effect::Close(_) => {}
                }
            }
        }
        for upstream in touched {
            if !self.upstreams.write(upstream, now) {
                self.lose(upstream, now);
            }
        }
    }

    /// Handles the reply or eviction for a lane's request, and delivers the results to the callers.
    fn told(&mut self, at: usize, message: Message, body: &[u8]) {
        let lane = &mut self.lanes[at];
        lane.busy = false;
        let asks = std::mem::take(&mut lane.asks);
        match message {
            Message::Reply(reply) if reply.operation == REGISTER => lane.session = reply.commit,
            Message::Reply(reply) => {
                let shape = shape_of(reply.operation).expect("a call was one of these");
                let results = Batches::parse(body, shape.result_bytes);
                let Some(results) = results.ok().filter(|results| results.len() == asks.len())
                else {
                    // The reply does not match the calls, so their outcome is unknown.
                    return asks
                        .iter()
                        .for_each(|ask| ask.slot.put(Err(LedgerClientError::Forgotten)));
                };
                let answered = asks.into_iter().zip(results.iter());
                self.send_again(
                    answered
                        .filter_map(|(ask, rows)| ask.answer(rows))
                        .collect(),
                );
            }
            Message::Eviction(eviction) => {
                // An evicted client id cannot be used again, so the lane gets a new one.
                self.identity = self.identity.wrapping_add(1).max(1);
                let had_none = asks.is_empty();
                let is_untouched = self.coordinator.take_untouched(lane.client);
                (lane.client, lane.session, lane.number) = (self.identity, 0, 0);
                if had_none {
                    return self.fail_waiting(|| LedgerClientError::Refused(eviction.reason));
                }
                let forgotten =
                    matches!(eviction.reason, Reason::NoSession | Reason::SessionTooLow);
                if forgotten && is_untouched {
                    return self.put_back(asks);
                }
                for ask in asks {
                    ask.slot.put(Err(match forgotten {
                        true => LedgerClientError::Forgotten,
                        false => LedgerClientError::Refused(eviction.reason),
                    }));
                }
            }
            Message::Ping(_) | Message::Pong(_) | Message::Request(_) => {}
        }
    }
}

fn no_node(refusal: SessionError) -> LedgerClientError {
    LedgerClientError::NoNode(Some(ClientError::Session(refusal)))
}
