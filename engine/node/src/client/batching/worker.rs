//! The thread of a batching client. It sends each batch and each read to the leader of its group until it is answered.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use machine::caller::Caller;
use machine::ids::{GroupId, NodeId, Time};
use machine::sessions::WANTS_SESSION;
use mio::{Events, Poll};
use net::request::{ReplyHead, Status};

use crate::client::batcher::Batcher;
use crate::client::batching::CallError;
use crate::client::batching::calls::{Calls, Lane, Run};
use crate::client::batching::flight::{Flight, Next};
use crate::client::discovery::Discovery;
use crate::client::leaders::{Attempts, Leaders, Outcome};
use crate::client::nanos;
use crate::client::queue::{Queue, random_identity};
use crate::client::search::{OVERDUE_NS, Search};
use crate::client::upstreams::Upstreams;
use crate::config::Layout;
use crate::config::clock::SystemClock;

/// The most reads that are in flight to one group.
const READS_MAX: usize = 256;
/// The time after which a request is sent again, to another node if possible. The time doubles up to the maximum, so
/// that even a slow group eventually answers in time.
const PATIENCE_NS_MIN: u64 = 2_000_000_000;
const PATIENCE_NS_MAX: u64 = 32_000_000_000;
/// How often the worker looks for overdue requests and dead connections.
const LOOK_NS: u64 = 50_000_000;

/// A request in flight, together with the state of its search for the group's leader.
struct Trip {
    flight: Flight,
    attempts: Attempts,
    /// The time at which it was first sent.
    began: Time,
    patience_ns: u64,
}

/// A request whose latest attempt was sent and waits for its reply.
struct Sent {
    trip: Trip,
    node: NodeId,
    upstream: usize,
    at: Time,
}

/// The writes that the worker has taken for one group, and the number of its reads in flight.
struct Group {
    batcher: Batcher<Run>,
    reads: usize,
}

/// The state that the thread owns.
pub(super) struct Worker {
    pub(super) poll: Poll,
    queue: Arc<Queue<Calls>>,
    layout: Layout,
    /// The number of cores of each node for which the layout's number is wrong, by the node's index.
    cores: BTreeMap<usize, u16>,
    caller: Option<Caller>,
    upstreams: Upstreams,
    leaders: Leaders,
    search: Search,
    groups: BTreeMap<GroupId, Group>,
    /// The attempts in flight by their ids, and the trips that wait for the time of their next attempt.
    sent: BTreeMap<u64, Sent>,
    due: Vec<(Time, Trip)>,
    last_id: u64,
    /// The random client id of all reads, from which the client ids of the sessions are derived.
    identity: u128,
    /// True if a request has ended since the queue was last looked at.
    has_ended: bool,
    swept_at: Time,
}

impl Worker {
    pub(super) fn new(discovery: Discovery, queue: Arc<Queue<Calls>>) -> io::Result<Self> {
        Ok(Self {
            poll: Poll::new()?,
            queue,
            cores: BTreeMap::new(),
            caller: discovery.caller(),
            upstreams: discovery.upstreams(),
            leaders: Leaders::default(),
            search: discovery.search(),
            layout: discovery.layout,
            groups: BTreeMap::new(),
            sent: BTreeMap::new(),
            due: Vec::new(),
            last_id: 0,
            identity: random_identity()?,
            has_ended: false,
            swept_at: Time(0),
        })
    }

    pub(super) fn run(mut self) {
        let mut events = Events::with_capacity(256);
        while !self.queue.is_stopped() {
            let now = SystemClock.now();
            self.queue.lock().awaits_call = false;
            for upstream in self.upstreams.ready(&events) {
                self.read(upstream, now);
            }
            if now.since(self.swept_at) >= LOOK_NS {
                self.sweep(now);
            }
            self.take_runs(now);
            self.send(now);
            self.announce_room();
            let timeout = self.timeout();
            let polled = self.poll.poll(&mut events, timeout);
            if polled.is_err_and(|error| error.kind() != io::ErrorKind::Interrupted) {
                break;
            }
        }
    }

    fn timeout(&self) -> Option<Duration> {
        let look = (!self.sent.is_empty()).then_some(self.swept_at.plus(LOOK_NS));
        let at_once = self.has_ended.then_some(Time(0));
        let due = self.due.iter().map(|(at, _)| *at);
        let next = due.chain(look).chain(at_once).min()?;
        Some(Duration::from_nanos(next.since(SystemClock.now())))
    }

    fn group(&mut self, id: GroupId) -> &mut Group {
        let identity = self.identity.wrapping_add(u128::from(id.0) << 64);
        self.groups.entry(id).or_insert_with(|| Group {
            batcher: Batcher::new(identity, self.queue.queued()),
            reads: 0,
        })
    }

    fn take_runs(&mut self, now: Time) {
        // While a group has no idle session, its writes stay in the queue, where further commands join them.
        let free = |lane: Lane| match self.groups.get(&lane.group) {
            group if lane.is_read => READS_MAX - group.map_or(0, |group| group.reads),
            Some(group) if group.batcher.idle().is_none() => 0,
            _ => usize::MAX,
        };
        let mut waiting = self.queue.lock();
        let runs = waiting.calls.take(free);
        waiting.awaits_call = true;
        drop(waiting);
        self.has_ended = false;
        let mut written = Vec::new();
        for (lane, run) in runs {
            if !lane.is_read {
                self.group(lane.group).batcher.queue.extend(run.sendable());
                written.push(lane.group);
            } else if let Some(flight) = Flight::of_read(lane.group, run, self.identity) {
                self.group(lane.group).reads += 1;
                self.start(flight, now);
            }
        }
        written.dedup();
        for group in written {
            let idle = self.group(group).batcher.idle();
            self.start_batches(group, idle, now);
        }
    }

    fn announce_room(&self) {
        let room = (self.queue.lock().calls.room).take_if(|_| self.queue.room() > 0);
        drop(room);
    }

    /// Gives the group's queued runs to its idle senders, beginning with the sender `idle`.
    fn start_batches(&mut self, group: GroupId, mut idle: Option<usize>, now: Time) {
        while let Some(at) = idle
            && let Some(flight) = Flight::of_batch(group, &mut self.group(group).batcher, at, now)
        {
            self.start(flight, now);
            idle = self.group(group).batcher.idle();
        }
    }

    fn end(&mut self, flight: Flight, now: Time) {
        self.has_ended = true;
        match flight.sender() {
            // The rest of a run goes out in the same session, so that no late attempt of this batch can overtake it.
            Some(at) => self.start_batches(flight.group, Some(at), now),
            None => self.group(flight.group).reads -= 1,
        }
    }

    fn give_up(&mut self, mut flight: Flight, error: CallError, now: Time) {
        flight.give_up(&mut self.group(flight.group).batcher, error);
        self.end(flight, now);
    }

    fn start(&mut self, flight: Flight, now: Time) {
        let trip = Trip {
            flight,
            attempts: Attempts::default(),
            began: now,
            patience_ns: PATIENCE_NS_MIN,
        };
        self.due.push((now, trip));
    }

    /// Sends the attempts that are due.
    fn send(&mut self, now: Time) {
        self.cores.extend(self.upstreams.take_cores());
        for (_, mut trip) in Vec::from_iter(self.due.extract_if(.., |(at, _)| *at <= now)) {
            if trip.flight.is_needless() {
                self.give_up(trip.flight, CallError::Closed, now);
                continue;
            }
            let group = trip.flight.group;
            let node = (self.leaders).next_node(group, &self.layout, &mut trip.attempts);
            let index = self.layout.nodes.iter().position(|one| one.id == node.0);
            let index = index.expect("a leader is one of the layout's nodes");
            let cores = self.cores.get(&index).copied().unwrap_or(self.layout.cores);
            let upstream = (self.upstreams).of(index, net::placement::core_of(group.0, cores));
            self.last_id += 1;
            let id = self.last_id;
            let question = (trip.flight).attempt(&mut self.group(group).batcher, id, now.0);
            let sent = Sent {
                trip,
                node,
                upstream,
                at: now,
            };
            let registry = self.poll.registry();
            if (self.upstreams).queue_for(self.caller, upstream, question, registry, now) {
                self.sent.insert(id, sent);
            } else {
                self.unsent(sent, now);
            }
        }
        for upstream in self.upstreams.flush(now) {
            self.lose(upstream, now);
        }
    }

    fn read(&mut self, upstream: usize, now: Time) {
        let mut answers = Vec::new();
        let lives = self.upstreams.read(upstream, now, &mut answers);
        for (head, body) in answers {
            if let Some(sent) = self.sent.remove(&(head.id & !WANTS_SESSION)) {
                self.answer(sent, &head, body, now);
            }
        }
        if !lives {
            self.lose(upstream, now);
        }
    }

    fn answer(&mut self, mut sent: Sent, head: &ReplyHead, body: Bytes, now: Time) {
        let (group, node) = (sent.trip.flight.group, sent.node);
        let leads = head.leader == node.0 && matches!(head.status, Status::Ok | Status::Busy);
        match (sent.trip.flight).hear(&mut self.group(group).batcher, head, body) {
            Next::End => self.end(sent.trip.flight, now),
            Next::SendAnew => self.start(sent.trip.flight, now),
            Next::Repeat => {
                let knows = |leader| self.search.knows(&self.layout, leader);
                let outcome = Outcome::of(node, Some(head), knows);
                self.repeat(sent, outcome, now);
            }
        }
        if leads {
            self.leaders.set_leader(group, node);
            self.search.refresh(&self.layout, node, now);
        }
    }

    fn repeat(&mut self, sent: Sent, outcome: Outcome, now: Time) {
        let Sent { mut trip, node, .. } = sent;
        let group = trip.flight.group;
        let pause = (self.leaders).record(group, node, outcome, &mut trip.attempts);
        self.due.push((now.plus(nanos(pause)), trip));
    }

    fn unsent(&mut self, sent: Sent, now: Time) {
        let flight = &sent.trip.flight;
        flight.unsent(&mut self.group(flight.group).batcher);
        self.repeat(sent, Outcome::Failed(now), now);
    }

    /// Drops a connection. If the nodes refuse the client permanently, all requests in flight fail.
    fn lose(&mut self, upstream: usize, now: Time) {
        self.upstreams.lose(upstream, now);
        let refusal = self.upstreams.take_refusal();
        let is_lost = |_: &u64, sent: &mut Sent| sent.upstream == upstream || refusal.is_some();
        for (_, sent) in Vec::from_iter(self.sent.extract_if(.., is_lost)) {
            self.repeat(sent, Outcome::Failed(now), now);
        }
        if let Some(refusal) = refusal {
            for (_, trip) in std::mem::take(&mut self.due) {
                self.give_up(trip.flight, CallError::NotAdmitted(refusal), now);
            }
        }
    }

    /// Repeats overdue requests, and follows nodes that have joined or moved.
    fn sweep(&mut self, now: Time) {
        self.swept_at = now;
        for id in self.upstreams.take_unsent(now) {
            if let Some(sent) = self.sent.remove(&(id & !WANTS_SESSION)) {
                self.unsent(sent, now);
            }
        }
        for upstream in self.upstreams.dead(now) {
            self.lose(upstream, now);
        }
        let is_overdue = |_: &u64, sent: &mut Sent| now.since(sent.at) >= sent.trip.patience_ns;
        for (_, mut sent) in Vec::from_iter(self.sent.extract_if(.., is_overdue)) {
            sent.trip.patience_ns = PATIENCE_NS_MAX.min(2 * sent.trip.patience_ns);
            self.repeat(sent, Outcome::Failed(now), now);
        }
        let due = self.due.iter().map(|(_, trip)| trip);
        let mut trips = self.sent.values().map(|sent| &sent.trip).chain(due);
        if trips.any(|trip| now.since(trip.began) >= OVERDUE_NS) {
            self.search.begin(now);
        }
        while let Some(index) = self.search.adopt(&mut self.layout) {
            let found = &self.layout.nodes[index];
            (self.upstreams).learn(vec![(index, NodeId(found.id), found.address)]);
        }
    }
}

/// The runs that the worker has taken are dropped with the worker, even after a panic, so no caller waits for ever.
impl Drop for Worker {
    fn drop(&mut self) {
        self.queue.close();
    }
}
