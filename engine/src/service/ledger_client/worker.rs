//! The ledger client's worker, which connects a [`Dispatcher`] to the callers and to the network.
//!
//! - The worker has a thread of its own, unless it is [polled](super::PolledWorker).
//! - The worker uses the gateway's request coordinator, which splits, retries and joins requests.
//! - If every node refuses permanently, all waiting calls fail at once.
//! - A read that nobody waits for is dropped, and the cores stop working on it.

use std::io;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use ledger::directory::Directory;
use machine::ids::Time;
use mio::{Events, Poll};
use net::client::ClientError;
use net::request::ReplyHead;
use net::session::SessionError;
use net::tigerbeetle::Release;
use net::tigerbeetle::message::{Announced, Envelope, Message};
use shard::shard::reads::{CANCEL, PROBE};

use crate::service::coordinator::{ClientConnectionId, Coordinator, Effect};
use crate::service::ledger_client::LedgerClientError;
use crate::service::ledger_client::call::QueuedCall;
use crate::service::ledger_client::demands::Demands;
use crate::service::ledger_client::dispatcher::{Dispatcher, Outgoing, Way};
use crate::service::ledger_client::gateways::Gateways;
use crate::service::ledger_client::layout_check::LayoutCheck;
use node::client::batcher::{Call, SESSIONS};
use node::client::discovery::Discovery;
use node::client::queue::{Handle, Queue, random_identity, wake_of};
use node::client::search::{OVERDUE_NS, Search};
use node::client::upstreams::{Question, Upstreams};
use node::config::Layout;
use node::config::clock::SystemClock;
use node::runtime::driver::wake::Wake;
use node::telemetry::gateway::Counters;

pub(super) const EVENTS: usize = 256;
/// How often the worker checks whether a request in flight has to be repeated.
const LOOK: Duration = Duration::from_millis(50);

/// The maximum number of calls that share a wake-up signal, and the maximum size of each such call.
///
/// A reply to any of these calls wakes all their callers, so the calls should fit into one request.
const SHARING_CALLS_MAX: usize = 64;
const SHARING_BYTES_MAX: usize = 4 << 10;

/// The worker yields the CPU to the callers once it has answered at least this many calls.
const YIELD_CALLS_MIN: usize = 8;

/// How a worker's requests reach their groups.
pub(super) enum Route {
    /// Requests go directly to the groups' leaders.
    Leaders,
    /// Requests go directly to the cores, with a consistency or durability option.
    Demanding(Demands),
    /// Requests go through a gateway.
    Gateways(Box<Gateways>),
}

impl Route {
    const fn only_reads(&self) -> bool {
        matches!(self, Self::Demanding(demands) if demands.only_reads())
    }

    fn coordinator(&self, layout: Layout) -> Coordinator {
        let mut coordinator = Coordinator::of_client(layout, Arc::<Counters>::default());
        coordinator.routing().reads_at_followers = self.only_reads();
        coordinator
    }

    fn end_request(&mut self, client: u128) {
        if let Self::Demanding(demands) = self {
            demands.end_request(client);
        }
    }
}

/// The directory (the assignment of ledgers to groups), as the worker shows it to the callers.
#[derive(Debug, Default)]
struct KnownDirectory {
    directory_version: Arc<AtomicU32>,
    /// The newest directory that a request has needed, once ledgers were reassigned.
    directory: Mutex<Option<Arc<Directory>>>,
}

/// The callers' handle to a worker. Dropping it ends the worker, and calls that are still
/// waiting fail with `Closed`.
#[derive(Debug)]
pub(super) struct Worker {
    handle: Handle<Vec<QueuedCall>>,
    shared: Arc<KnownDirectory>,
}

impl Worker {
    pub(super) fn start(discovery: &Discovery, route: Route) -> io::Result<Self> {
        let work = Work::new(discovery, route)?;
        let mut worker = Self::of(&work, wake_of(work.poll.registry())?);
        worker.handle.spawn("quorate-ledger", move || work.run())?;
        Ok(worker)
    }

    /// Returns a handle to a worker, which gets a turn after each call of `wake`.
    pub(super) fn of(work: &Work, wake: Wake) -> Self {
        Self {
            handle: Handle::new(Arc::clone(&work.queue), wake),
            shared: Arc::clone(&work.shared),
        }
    }

    pub(super) fn directory_version(&self) -> u32 {
        self.shared.directory_version.load(Ordering::Relaxed)
    }

    pub(super) fn directory(&self) -> Option<Arc<Directory>> {
        self.shared
            .directory
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    pub(super) fn room(&self) -> usize {
        self.handle.queue.room()
    }

    pub(super) fn take(&self, mut call: QueuedCall) -> Result<(), LedgerClientError> {
        let mut queue = self.handle.queue.lock();
        if queue.is_closed {
            return Err(LedgerClientError::Closed);
        }
        if call.elements.len() > self.room() {
            return Err(LedgerClientError::Busy);
        }
        call.allowance.charge = Some(self.handle.queue.charge(call.bytes()));
        // A polled worker's callers are async tasks, which need no signal for waking a blocked thread.
        if self.handle.has_thread()
            && let Some(previous) = queue.calls.last()
            && previous.is_like(&call)
            && call.elements.len() <= SHARING_BYTES_MAX
            && !queue.calls.len().is_multiple_of(SHARING_CALLS_MAX)
        {
            call.slot.share_signal(&previous.slot);
        }
        queue.calls.push(call);
        self.handle.notify(queue);
        Ok(())
    }
}

fn close(calls: Vec<QueuedCall>) {
    for call in calls {
        call.end(Err(LedgerClientError::Closed));
    }
}

/// Returns the pseudo connection id that the coordinator uses for one of the client's sessions.
const fn connection(session: usize) -> ClientConnectionId {
    ClientConnectionId {
        place: session as u32,
        turn: 0,
        origin: 0,
    }
}

/// The state that the worker owns.
pub(super) struct Work {
    pub(super) poll: Poll,
    pub(super) coordinator: Coordinator,
    pub(super) upstreams: Upstreams,
    route: Route,
    dispatcher: Dispatcher,
    cluster: u128,
    queue: Arc<Queue<Vec<QueuedCall>>>,
    shared: Arc<KnownDirectory>,
    effects: Vec<Effect>,
    /// The search for nodes. It also keeps the certificate watcher alive, so that replaced
    /// certificates are reloaded.
    search: Search,
    layout_check: Option<LayoutCheck>,
    /// The time at which the worker last looked for abandoned calls and late answers.
    swept_at: Time,
}

impl Work {
    pub(super) fn new(discovery: &Discovery, route: Route) -> io::Result<Self> {
        let way = match &route {
            Route::Gateways(_) => Way::Gateway,
            _ if route.only_reads() => Way::OnlyReads,
            _ => Way::Direct,
        };
        let dispatcher = Dispatcher::new(random_identity()?, way);
        let shared = Arc::new(KnownDirectory {
            directory_version: Arc::clone(&dispatcher.version),
            directory: Mutex::default(),
        });
        let layout = discovery.layout.clone();
        Ok(Self {
            upstreams: discovery.upstreams(),
            coordinator: route.coordinator(layout.clone()),
            route,
            cluster: layout.cluster.into(),
            layout_check: (discovery.is_assumed).then(|| LayoutCheck::new(layout)),
            queue: Queue::new(dispatcher.queued(), close),
            dispatcher,
            poll: Poll::new()?,
            shared,
            effects: Vec::new(),
            search: discovery.search(),
            swept_at: Time(0),
        })
    }

    fn run(mut self) {
        let mut events = Events::with_capacity(EVENTS);
        while !self.is_stopped() {
            let polled = self.poll.poll(&mut events, self.prepare_sleep());
            if polled.is_err_and(|error| error.kind() != io::ErrorKind::Interrupted) {
                break;
            }
            let now = self.receive(&events);
            self.yield_to_callers();
            self.send(now);
        }
        self.end();
    }

    /// Returns true once the client has been dropped.
    pub(super) fn is_stopped(&self) -> bool {
        self.queue.is_stopped()
    }

    /// Fails all waiting and later calls.
    pub(super) fn end(&mut self) {
        self.dispatcher.fail_all(|| LedgerClientError::Closed);
        self.queue.close();
    }

    /// Begins a turn by reading the connections that have these events. Returns the turn's time.
    pub(super) fn receive(&mut self, events: &Events) -> Time {
        self.queue.lock().awaits_call = false;
        let now = SystemClock.now();
        self.coordinator.wall_is(SystemClock.wall());
        for upstream in self.upstreams.ready(events) {
            self.read(upstream, now);
        }
        now
    }

    /// Ends a turn by taking the new calls, and sending all requests that are due.
    pub(super) fn send(&mut self, now: Time) {
        let calls = std::mem::take(&mut self.queue.lock().calls);
        calls
            .into_iter()
            .for_each(|call| self.dispatcher.take(call));
        self.sweep(now);
        if !self.check_layout(now) {
            return;
        }
        for id in self.upstreams.take_unsent(now) {
            self.coordinator.unreachable(id, now);
        }
        while let Some(outgoing) = self.dispatcher.next_request(now) {
            self.request(outgoing, now);
        }
        // Do this after the new requests are sent, because the members are queried only while a request is in flight.
        if !matches!(self.route, Route::Gateways(_)) {
            self.follow_nodes(now);
        }
        self.coordinator.tick(false, now, &mut self.effects);
        self.act(now);
        self.exchange(now);
    }

    /// Returns whether the number of groups is known. If it is not, and calls are waiting, asks the nodes for it.
    fn check_layout(&mut self, now: Time) -> bool {
        if let Some(check) = &mut self.layout_check
            && self.dispatcher.next_due().is_some()
        {
            match check.advance(&mut self.search, now) {
                Ok(None) => {}
                Ok(Some(layout)) => {
                    self.coordinator = self.route.coordinator(layout);
                    self.coordinator.wall_is(SystemClock.wall());
                    self.layout_check = None;
                }
                Err(refusal) => self.dispatcher.fail_all(|| no_node(refusal)),
            }
        }
        self.layout_check.is_none()
    }

    /// Yields the CPU to the callers that have just got their results, for as long as they make new
    /// calls. Those calls then share one request. If the CPU has no other work, the yield returns at
    /// once.
    fn yield_to_callers(&mut self) {
        let answered = self.dispatcher.take_answered();
        let mut queued = self.queue.lock().calls.len();
        while answered >= YIELD_CALLS_MIN && queued < answered {
            thread::yield_now();
            match self.queue.lock().calls.len() {
                more if more > queued => queued = more,
                _ => break,
            }
        }
    }

    fn sweep(&mut self, now: Time) {
        if Duration::from_nanos(now.since(self.swept_at)) >= LOOK {
            self.swept_at = now;
            self.dispatcher.silent_groups.unique_ids = self.coordinator.routing().unique_ids;
            let directory = &self.coordinator.routing().directory;
            self.dispatcher.silent_groups.directory =
                (directory.groups() > 1).then(|| Arc::clone(directory));
            for client in self.dispatcher.sweep(now) {
                self.route.end_request(client);
                match &mut self.route {
                    Route::Gateways(gateways) => gateways.forget(client),
                    _ => self.coordinator.cancel(client),
                }
            }
            self.coordinator.sweep(now);
            let directory =
                Some(&self.coordinator.routing().directory).filter(|one| one.version() > 0);
            *self
                .shared
                .directory
                .lock()
                .unwrap_or_else(PoisonError::into_inner) = directory.cloned();
        }
    }

    /// Follows membership changes, and searches for the nodes while a request is overdue.
    fn follow_nodes(&mut self, now: Time) {
        self.coordinator.follow_nodes(now, &mut self.effects);
        if self
            .dispatcher
            .oldest_sent_at()
            .is_some_and(|at| now.since(at) >= OVERDUE_NS)
        {
            self.search.begin(now);
            for upstream in self.upstreams.dead(now) {
                self.lose(upstream, now);
            }
        }
        while let Some(node) = self.search.found() {
            self.coordinator.routing().roster.node_found(&node);
        }
    }

    /// If the client uses a gateway, sends the requests to it and takes its answers.
    fn exchange(&mut self, now: Time) {
        let Route::Gateways(gateways) = &mut self.route else {
            return;
        };
        match gateways.turn(self.poll.registry(), now) {
            Ok(answers) => {
                for (message, body) in answers {
                    self.dispatcher.told(message, &body, false, now);
                }
            }
            Err(error) => self.dispatcher.fail_queued(|| {
                let cause = io::Error::new(error.kind(), error.to_string());
                LedgerClientError::NoNode(Some(cause.into()))
            }),
        }
    }

    /// Returns how long the worker may sleep. A new call wakes the worker only if a session is free.
    pub(super) fn prepare_sleep(&self) -> Option<Duration> {
        if self.dispatcher.has_idle_session() {
            let mut queue = self.queue.lock();
            queue.awaits_call = queue.calls.is_empty();
            if !queue.awaits_call {
                return Some(Duration::ZERO);
            }
        }
        let due = self.dispatcher.next_due();
        if self.dispatcher.is_idle() && due.is_none() {
            return None;
        }
        if self.layout_check.is_some() {
            return Some(LayoutCheck::PAUSE);
        }
        let due = self.coordinator.next_due().into_iter().chain(due).min();
        Some(due.map_or(LOOK, |due| {
            Duration::from_nanos(due.since(SystemClock.now())).min(LOOK)
        }))
    }

    /// Takes the answers in the channels to the cores of this process.
    pub(super) fn hear(&mut self, now: Time) {
        let mut answers = Vec::new();
        self.upstreams.hear(now, &mut answers);
        for (head, body) in answers {
            self.coordinator
                .answer(0, &head, body, now, &mut self.effects);
        }
        self.act(now);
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
        let (node_index, core) = self.upstreams.end_of(upstream);
        self.upstreams.lose(upstream, now);
        self.coordinator.upstream_lost(node_index, core, now);
        if let Route::Demanding(demands) = &mut self.route {
            for id in demands.lost(node_index) {
                self.coordinator.unreachable(id, now);
            }
        }
        if let Some(refusal) = self.upstreams.take_refusal() {
            (0..=SESSIONS).for_each(|session| self.coordinator.gone(connection(session)));
            self.dispatcher.fail_all(|| no_node(refusal));
        }
    }

    fn request(&mut self, outgoing: Outgoing, now: Time) {
        let Outgoing {
            request,
            body,
            caller,
            session,
        } = outgoing;
        match &mut self.route {
            Route::Gateways(gateways) => return gateways.request(request, caller, &body, now),
            Route::Demanding(demands) if demands.only_reads() && session < SESSIONS => {
                self.coordinator.admit_reader(request.client, now)
            }
            _ => {}
        }
        let envelope = Envelope {
            cluster: self.cluster,
            view: 0,
            release: Release::MAX,
            replica: 0,
        };
        let (id, body) = (connection(session), body.into());
        self.coordinator.act_for(caller);
        self.coordinator
            .request(id, envelope, request, body, now, &mut self.effects);
        self.act(now);
    }

    /// Passes new node addresses to the connections, and the nodes' numbers of cores to the coordinator.
    fn share_news_of_nodes(&mut self, now: Time) {
        let found = self.coordinator.take_found();
        if let Route::Demanding(demands) = &mut self.route {
            found
                .iter()
                .for_each(|(node_index, ..)| demands.found(*node_index));
        }
        for (_, node, address) in &found {
            self.search.note(node.0, *address);
        }
        self.upstreams.learn(found);
        for (node_index, cores) in self.upstreams.take_cores() {
            self.coordinator.set_cores(node_index, cores, now);
        }
    }

    /// Passes a reply or an eviction from the coordinator to the dispatcher.
    fn tell(&mut self, mut message: Message, body: &[u8], now: Time) {
        let mut is_untouched = false;
        match &mut message {
            Message::Reply(reply) => self.route.end_request(reply.client),
            Message::Eviction(eviction) => {
                self.route.end_request(eviction.client);
                is_untouched = self.coordinator.take_untouched(eviction.client);
                if let Route::Demanding(demands) = &self.route {
                    demands.correct(&mut eviction.reason, &mut is_untouched);
                }
            }
            _ => {}
        }
        self.dispatcher.told(message, body, is_untouched, now);
        if let Route::Demanding(demands) = &mut self.route
            && self.dispatcher.is_idle()
        {
            demands.rest();
        }
    }

    fn act(&mut self, now: Time) {
        self.share_news_of_nodes(now);
        while !self.effects.is_empty() {
            for effect in std::mem::take(&mut self.effects) {
                match effect {
                    Effect::Ask {
                        place: mut node_index,
                        mut core,
                        mut head,
                        body,
                        crc,
                    } => {
                        if let Route::Demanding(demands) = &mut self.route {
                            // In a probe or a cancellation, `number` is the id of the read.
                            let id = if matches!(head.group, PROBE | CANCEL) {
                                head.number
                            } else {
                                head.id
                            };
                            let chosen = demands.route(&mut head, node_index, now);
                            if std::mem::replace(&mut node_index, chosen) != chosen {
                                core = (self.coordinator.core_for(id, chosen))
                                    .unwrap_or_else(|| self.upstreams.core_or_first(chosen, core));
                            }
                        }
                        let upstream = self.upstreams.of(node_index, core);
                        let waits = self.dispatcher.waits_of(&head, &body);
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
                    Effect::Say { header, body, .. } => {
                        let announced = Announced::parse(&header)
                            .expect("the coordinator writes what it means");
                        self.tell(announced.message, &body, now);
                    }
                    Effect::Close(_) => {}
                }
            }
        }
        for upstream in self.upstreams.flush(now) {
            self.lose(upstream, now);
        }
    }
}

fn no_node(refusal: SessionError) -> LedgerClientError {
    LedgerClientError::NoNode(Some(ClientError::Session(refusal)))
}
