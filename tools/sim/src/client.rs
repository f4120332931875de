//! A simulated client, which sends one request at a time over the production session protocol.
//!
//! If no answer arrives, the client repeats the request with the same bytes at another node.
//!
//! - An attempt that got no answer, or the answer "not leader" or "unavailable", may still have
//!   been applied. A request counts as refused only if every attempt was definitely refused.
//! - A late answer to an earlier attempt of the current request counts. Answers to requests that
//!   have timed out are ignored.

use std::collections::BTreeMap;

use net::demand::{Demand, Durability, Freshness};
use net::founding::ExpectedFounding;
use net::frame::{Codec, Kind};
use net::inbound::Inbound;
use net::pool::Pool;
use net::request::{Consistency, ReplyHead, RequestHead, Status};
use net::session::Session;
use net::transport::Frame;

use crate::chance::Chance;
use crate::history::{Done, GivenUp, History, Request};
use crate::machine::is_write;
use crate::moods::Mood;
use crate::network::{End, Machine, Network, Place, Taken};
use crate::node::cluster_id;
use crate::node_cores::NodeCores;
use crate::trace::{Trace, What, Who};
use crate::transport;
use crate::verdict::Scope;
use crate::workloads::RequestSource;

const MILLISECOND: u64 = 1_000_000;
/// The timeout of one attempt.
const ATTEMPT_NS: u64 = 1_200 * MILLISECOND;
/// The timeout of a request, over all its attempts.
const TIMEOUT_NS: u64 = 15_000 * MILLISECOND;
const REMOTE_TIMEOUT_NS: u64 = 3_000 * MILLISECOND;
/// The number of attempts after which a write drops its durability option, because a required node
/// may be permanently gone.
const DEMANDING_ATTEMPTS: u64 = 3;
/// The pause between a refusal and the next attempt.
const PAUSE_NS: u64 = 20 * MILLISECOND;

#[derive(Clone, Debug)]
pub(crate) struct ClientSetup {
    pub number: usize,
    /// The id of the client's cluster, for the handshake.
    pub cluster_id: u64,
    /// The client's endpoint in the network.
    pub place: Place,
    /// The machine on which the client runs.
    pub machine: Machine,
    /// The cluster's nodes, in order of their ids.
    pub nodes: Vec<Machine>,
    pub cores: u16,
    /// Mean time between an answer and the next request.
    pub think_ns: u64,
    /// Extra time that is added to the timeouts, because round trips between sites may be long.
    pub slack_ns: u64,
    /// The share of attempts that go to a random node although the leader is known, in permille.
    pub roaming_permille: u64,
    /// The maximum number of requests of all clients together.
    pub requests_max: u64,
    /// True if the client sends every request twice.
    pub stutters: bool,
}

/// A simulated client with at most one request in flight.
#[derive(Debug)]
pub struct Client {
    setup: ClientSetup,
    network: Network,
    chance: Chance,
    pool: Pool,
    /// The generator of the client's requests.
    pub workload: RequestSource,
    /// The open connections, by cluster, node and core.
    wires: BTreeMap<(usize, usize, u16), Wire>,
    pub(crate) cores: NodeCores,
    leaders: BTreeMap<Scope, usize>,
    /// The random stream for consistency options, if the client uses them.
    pub(crate) demands: Option<Chance>,
    /// The consistency option that the last answer must meet. It is kept until it has been
    /// checked.
    pub(crate) granted: Option<Demand>,
    /// The new cluster number, if the client's cluster was restored from its backup.
    pub(crate) successor: Option<u64>,
    /// The founding id that the client has seen for each cluster number. A cluster chooses this id at
    /// random when it is founded.
    foundings: BTreeMap<u64, ExpectedFounding>,
    current: Option<Current>,
    next_at: u64,
    attempts: u64,
    /// True if the client generates no new requests.
    pub is_closing: bool,
    /// True if requests never time out.
    pub is_patient: bool,
    /// Requests that are sent before any generated ones.
    pub requests: Vec<Request>,
    /// The current load phase.
    pub mood: Mood,
}

#[derive(Debug)]
pub(crate) struct Wire {
    pub(crate) end: End,
    pub(crate) session: Session,
}

#[derive(Debug)]
struct Current {
    request: Request,
    demand: Option<Demand>,
    started_at: u64,
    /// The ids of the first and the latest attempt.
    attempts: (u64, u64),
    /// The node of the present attempt.
    node: Option<usize>,
    /// True if the latest attempt has been sent.
    is_sent: bool,
    until: u64,
    /// True if some attempt may have been applied.
    is_unclear: bool,
}

impl Client {
    /// Creates a client that sends its first request at `now`.
    #[must_use]
    pub(crate) fn new(
        setup: ClientSetup,
        workload: RequestSource,
        network: &Network,
        seed: u64,
        now: u64,
    ) -> Self {
        let chance = Chance::named(seed.wrapping_add(setup.number as u64), "client");
        Self {
            network: network.clone(),
            chance,
            pool: Pool::new(Session::POOL_BYTES),
            workload,
            wires: BTreeMap::new(),
            cores: NodeCores::fixed(setup.cores),
            leaders: BTreeMap::new(),
            demands: None,
            granted: None,
            successor: None,
            foundings: BTreeMap::new(),
            current: None,
            next_at: now,
            attempts: (setup.number as u64 + 1) << 40,
            is_closing: false,
            is_patient: false,
            requests: Vec::new(),
            mood: Mood::Usual,
            setup,
        }
    }

    /// Returns the request that is waiting for an answer.
    #[must_use]
    pub(crate) fn waits_for(&self) -> Option<&Request> {
        self.current.as_ref().map(|current| &current.request)
    }

    /// Handles everything that is due; returns the time of the next call if nothing arrives.
    pub(crate) fn turn(&mut self, now: u64, history: &mut History, trace: &Trace) -> u64 {
        let mut frames = Vec::new();
        let keys: Vec<_> = self.wires.keys().copied().collect();
        for key in keys {
            let wire = self.wires.get_mut(&key).expect("just listed");
            let before = frames.len();
            let lives = wire.drive(&self.network, now, &mut frames);
            if !lives || frames.len() > before {
                (self.cores).learn(self.setup.nodes[key.1], key.2, wire.session.welcome());
            }
            if !lives {
                self.hang_up(key, trace, now);
            }
        }
        for frame in frames {
            self.receive(&frame, now, history, trace);
        }
        self.pass(now, history, trace);
        self.begin(now, history);
        self.attempt(now, history, trace);
        match &self.current {
            Some(current) => current.until,
            None if (self.is_closing || self.mood == Mood::Idle) && self.requests.is_empty() => {
                u64::MAX
            }
            None if history.begun >= self.setup.requests_max && self.requests.is_empty() => {
                u64::MAX
            }
            None => self.next_at,
        }
    }

    fn who(&self) -> Who {
        Who::Client(self.setup.number)
    }

    fn hang_up(&mut self, key: (usize, usize, u16), trace: &Trace, now: u64) {
        if let Some(wire) = self.wires.remove(&key) {
            self.network.close(wire.end, false);
            trace.note(now, self.who(), What::Hung);
        }
        if let Some(current) = &mut self.current
            && (current.request.scope.cluster, current.node) == (key.0, Some(key.1))
        {
            current.node = None;
            current.is_unclear |= current.is_sent;
            current.until = now + PAUSE_NS;
            self.leaders.remove(&current.request.scope);
        }
    }

    fn receive(&mut self, frame: &Frame, now: u64, history: &mut History, trace: &Trace) {
        if frame.kind != Kind::REPLY {
            return;
        }
        let Ok(head) = ReplyHead::decode(&frame.head) else {
            return;
        };
        let Some(current) = &mut self.current else {
            return;
        };
        if head.id < current.attempts.0 || head.id > current.attempts.1 {
            return;
        }
        trace.note(
            now,
            Who::Client(self.setup.number),
            What::Answered(current.request.number, head.status as u8, head.index),
        );
        let scope = current.request.scope;
        if head.status == Status::Ok {
            self.answered(&head, frame, now, history);
            return;
        }
        if head.id != current.attempts.1 || current.node.is_none() {
            return;
        }
        current.is_unclear |= !is_clear(head.status);
        current.node = None;
        let pause = if head.status == Status::NotLeader && head.leader != 0 {
            1
        } else {
            PAUSE_NS
        };
        current.until = now + self.chance.around(pause);
        self.leaders.remove(&scope);
        if head.leader != 0 {
            self.leaders.insert(scope, head.leader as usize - 1);
        }
        if current.request.is_once {
            self.give_up(now, history);
        }
    }

    fn answered(&mut self, head: &ReplyHead, frame: &Frame, now: u64, history: &mut History) {
        let current = self.current.take().expect("somebody waits for this answer");
        history.longest_ns = history.longest_ns.max(now - current.started_at);
        if let Some(node) = current.node {
            self.leaders.insert(current.request.scope, node);
        }
        let done = Done {
            request: current.request,
            client: self.setup.number,
            asked_at: current.started_at,
            answered_at: now,
            index: head.index,
            reply: bytes::Bytes::copy_from_slice(&frame.bulk),
        };
        history.repeated += u64::from(done.request.is_repeat);
        self.workload.learn(&done);
        history.done.push(done);
        self.granted = Demand::decode(head.group).map(|(demand, _)| demand);
        self.next_at = now + self.pause();
    }

    /// Handles timeouts of attempts and requests.
    fn pass(&mut self, now: u64, history: &mut History, trace: &Trace) {
        let Some(current) = &mut self.current else {
            return;
        };
        if now < current.until {
            return;
        }
        if let Some(node) = current.node.take() {
            trace.note(
                now,
                Who::Client(self.setup.number),
                What::TimedOut(current.request.number),
            );
            history.timeouts += 1;
            current.is_unclear |= current.is_sent;
            let scope = current.request.scope;
            self.leaders.remove(&scope);
            let (is_once, is_sent) = (current.request.is_once, current.is_sent);
            let machine = self.setup.nodes[node];
            let core = self.cores.core_of(machine, scope.group);
            if !is_sent {
                self.cores.learn(machine, core, None);
            }
            // The connection is sometimes kept after a timeout, to test late answers. A connection that
            // never finished opening is always closed. It may be dead, and the simulated network would
            // reveal that only on a write.
            if (self.chance.permille(600) || !is_sent)
                && let Some(wire) = self.wires.remove(&(scope.cluster, node, core))
            {
                self.network.close(wire.end, false);
            }
            if is_once {
                self.give_up(now, history);
                return;
            }
        }
        let current = self.current.as_ref().expect("it was there");
        let timeout = match cluster_id(current.request.scope.cluster) == self.setup.cluster_id {
            true => TIMEOUT_NS + 4 * self.setup.slack_ns,
            false => REMOTE_TIMEOUT_NS,
        };
        if !self.is_patient && now - current.started_at > timeout {
            self.give_up(now, history);
        }
    }

    /// Returns the think time before the next request.
    fn pause(&mut self) -> u64 {
        let think_ns = match self.mood {
            Mood::Rush => self.setup.think_ns / 50,
            _ => self.setup.think_ns,
        };
        self.chance.around(think_ns)
    }

    fn give_up(&mut self, now: u64, history: &mut History) {
        let current = self.current.take().expect("there is something to give up");
        let given_up = GivenUp {
            request: current.request,
            client: self.setup.number,
            asked_at: current.started_at,
            at: now,
        };
        if current.is_unclear {
            history.unknown.push(given_up);
        } else {
            history.refused.push(given_up);
        }
        self.next_at = now + self.pause();
    }

    fn begin(&mut self, now: u64, history: &mut History) {
        if self.current.is_some() {
            return;
        }
        let request = match self.requests.pop() {
            Some(planned) => planned,
            None if self.is_closing
                || self.mood == Mood::Idle
                || now < self.next_at
                || history.begun >= self.setup.requests_max =>
            {
                return;
            }
            None => match self.mood {
                Mood::Crowd(group) => self.workload.next_for(group),
                _ => self.workload.next_request(),
            },
        };
        history.begun += 1;
        let next = self.attempts + 1;
        self.current = Some(Current {
            demand: self.demand(&request),
            request,
            started_at: now,
            attempts: (next, next - 1),
            node: None,
            is_sent: false,
            until: now,
            is_unclear: false,
        });
    }

    /// Chooses a consistency option for a request. Most local reads get a staleness bound, half of
    /// the other reads become quorum reads, and some writes require more copies.
    fn demand(&mut self, request: &Request) -> Option<Demand> {
        let chance = self
            .demands
            .as_mut()
            .filter(|_| request.operation != shard::log_archive::ENTRIES)?;
        let node = 1 + chance.place(self.setup.nodes.len()) as u32;
        let (demand, permille) = if is_write(request.operation) {
            (
                Demand::Durable(chance.pick(&[Durability::Copies(node), Durability::CopyOn(node)])),
                200,
            )
        } else if request.consistency == Consistency::Local {
            (
                Demand::Fresh(Freshness::WithinMs(chance.pick(&[0, 20, 200, 1_000]))),
                800,
            )
        } else {
            (Demand::Fresh(Freshness::Quorum), 500)
        };
        chance.permille(permille).then_some(demand)
    }

    /// Begins an attempt if none is in progress, and sends it as soon as the session is open.
    fn attempt(&mut self, now: u64, history: &mut History, trace: &Trace) {
        let Some(current) = &mut self.current else {
            return;
        };
        let scope = current.request.scope;
        let nodes = &self.setup.nodes;
        if current.node.is_none() {
            if now < current.until {
                return;
            }
            let hint = self
                .leaders
                .get(&scope)
                .copied()
                .filter(|_| !self.chance.permille(self.setup.roaming_permille));
            let is_local = current.request.consistency == Consistency::Local
                || matches!(current.demand, Some(Demand::Fresh(_)));
            let node = match hint.filter(|_| !is_local) {
                Some(node) if node < nodes.len() => node,
                _ => self.chance.place(nodes.len()),
            };
            self.attempts += 1;
            current.attempts.1 = self.attempts;
            current.node = Some(node);
            current.is_sent = false;
            // Connecting and sending the request take three round trips.
            let way_ns = self.network.link(self.setup.machine, nodes[node]).delay_ns;
            current.until = now + ATTEMPT_NS + (2 * self.setup.slack_ns).max(6 * way_ns);
            history.attempts += 1;
            history.asked_again += u64::from(current.is_unclear);
        }
        let node = current.node.expect("an attempt is under way");
        if current.is_sent {
            return;
        }
        let core = self.cores.core_of(nodes[node], scope.group);
        let key = (scope.cluster, node, core);
        if !self.wires.contains_key(&key) {
            let address = transport::address(nodes[node], core);
            let Some(end) = self
                .network
                .dial(self.setup.place, self.setup.machine, address)
            else {
                return;
            };
            let cluster = self.successor.unwrap_or(cluster_id(scope.cluster));
            let session = Session::new(
                cluster,
                Codec::None,
                self.pool.clone(),
                self.foundings.entry(cluster).or_default().clone(),
            );
            let mut wire = Wire { end, session };
            wire.write(&self.network);
            self.wires.insert(key, wire);
        }
        let wire = self.wires.get_mut(&key).expect("just made");
        if wire.session.welcome().is_none() {
            return;
        }
        let times = 1 + u8::from(self.setup.stutters);
        for _ in 0..times {
            let _ = wire.send_request(self.setup.number, current, now);
        }
        wire.write(&self.network);
        current.is_sent = true;
        let request = &current.request;
        let what = What::Asked(request.number, scope.group, request.operation, nodes[node]);
        trace.note(now, Who::Client(self.setup.number), what);
    }
}

/// Returns whether this status proves that the request was not applied.
fn is_clear(status: Status) -> bool {
    !matches!(status, Status::Ok | Status::Unavailable | Status::NotLeader)
}

impl Wire {
    fn send_request(
        &mut self,
        client: usize,
        current: &Current,
        now: u64,
    ) -> Result<(), net::transport::SendError> {
        let (request, (first, id)) = (&current.request, current.attempts);
        let insists =
            |demand: &Demand| matches!(demand, Demand::Fresh(_)) || id - first < DEMANDING_ATTEMPTS;
        let (group, demand) = (request.scope.group, current.demand.filter(insists));
        let head = RequestHead {
            id,
            group: demand.map_or(group, |demand| demand.encode(group)),
            operation: request.operation,
            consistency: request.consistency,
            sent_at: now,
            client: client as u128 + 1,
            number: request.number,
        };
        self.request(&head, &request.payload)
    }

    pub(crate) fn request(
        &mut self,
        head: &RequestHead,
        body: &bytes::Bytes,
    ) -> Result<(), net::transport::SendError> {
        self.request_for(None, head, body)
    }

    pub(crate) fn request_for(
        &mut self,
        caller: Option<machine::caller::Caller>,
        head: &RequestHead,
        body: &bytes::Bytes,
    ) -> Result<(), net::transport::SendError> {
        let name = caller.as_ref().map_or("", machine::caller::Caller::as_str);
        let bulk = if body.is_empty() {
            &[][..]
        } else {
            std::slice::from_ref(body)
        };
        self.session
            .request_for(name, head, bulk, crc32fast::hash(body))
    }

    pub(crate) fn write(&mut self, network: &Network) {
        while !self.session.outbound.is_empty() {
            let written = network.write(self.end, self.session.outbound.next_chunk());
            if written == 0 {
                return;
            }
            self.session.outbound.wrote(written);
        }
    }

    /// Sends and receives bytes, and collects complete frames. Returns false if the connection has
    /// ended.
    pub(crate) fn drive(&mut self, network: &Network, now: u64, frames: &mut Vec<Frame>) -> bool {
        self.write(network);
        while network.is_ready(self.end) {
            let inbound: &mut Inbound = &mut self.session.inbound;
            let Ok(space) = inbound.space() else {
                return true;
            };
            match network.read(self.end, space) {
                Taken::Bytes(count) => inbound.filled(count, now),
                Taken::Nothing => break,
                Taken::Ended => return false,
            }
            loop {
                match self.session.next_frame() {
                    Ok(Some(frame)) => frames.push(frame),
                    Ok(None) => break,
                    Err(_) => return false,
                }
            }
        }
        self.session.inbound.rest();
        self.write(network);
        true
    }
}
