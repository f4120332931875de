//! The cross-group transactions of a load thread, each a chain of two linked transfers in two
//! groups.
//!
//! - The load thread coordinates the two-phase commit itself, using the same coordinator code as a
//!   gateway. Each sub-request goes to the leader of its group.
//! - A chain occupies one slot in a session's window of requests in flight until the chain has ended.

use crate::basics::error::ProtocolFault;
use crate::generator::carrier::{Readiness, ThreadState};
use crate::generator::line::{LeaderConnection, Requests};
use crate::generator::wire::Outbox;
use crate::generator::workload::{BatchKey, CHAIN_EVENTS, mix};
use crate::measurement::tally::Departure;
use ledger::status::CreateTransferStatus;
use ledger::transaction::number;
use mio::Token;
use net::request::{Consistency, ReplyHead, RequestHead, Status};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use transaction::sequence::{Chain, IntentCoordinator};

/// The reply to a sub-request, or the status with which its group rejected it.
type Reply = Result<Vec<u8>, Status>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChainFate {
    /// The chain has started, and its outcome is not known.
    InDoubt,
    /// Both transfers were acknowledged.
    Acknowledged,
    /// The chain was refused, so neither transfer may exist.
    Refused,
}

/// The outcomes of one load thread's chains, in the order in which they were started.
#[derive(Clone, Debug)]
pub(crate) struct ChainLog {
    /// The number of one of the thread's batch streams. The chains' ids include this number, which
    /// keeps them distinct from the ids of other threads.
    pub(crate) stream: u16,
    pub(crate) fates: Vec<ChainFate>,
}

impl ChainLog {
    pub(crate) fn chains(&self) -> impl Iterator<Item = (BatchKey, ChainFate)> {
        let stream = self.stream;
        let fates = (0..).zip(&self.fates);
        fates.map(move |(sequence, &fate)| (BatchKey { stream, sequence }, fate))
    }
}

/// A slot in a session's window: the index of the connection, and the number of the session.
pub(crate) type WindowSlot = (usize, u32);

/// A protocol violation, with the index of the offending node.
pub(crate) type Fault = (usize, ProtocolFault);

pub(crate) struct Chains {
    per_thousand: u32,
    seed: u64,
    drawn: u64,
    /// The leader connection and the open sub-requests of each group.
    lines: Vec<(LeaderConnection, SubRequests)>,
    /// The chains in progress, by sequence number.
    running: BTreeMap<u32, OpenChain>,
    /// The chains that found a group busy, ordered by the time of their next attempt.
    waiting: BinaryHeap<Reverse<(u64, u32)>>,
    /// The highest timestamp in any reply so far. New chains are ordered after it.
    after: u64,
    log: ChainLog,
    ended: Vec<WindowSlot>,
}

struct OpenChain {
    coordinator: IntentCoordinator,
    slot: WindowSlot,
    departure: Departure,
    /// The replies to the current round of sub-requests, in the order of those sub-requests.
    answers: Vec<Option<Reply>>,
}

/// The sub-requests to one group.
struct SubRequests {
    group: u32,
    next: u32,
    open: BTreeMap<u32, SubRequest>,
    /// The new replies, each as the chain's sequence number, the sub-request's index in its round,
    /// and the reply itself.
    answered: Vec<(u32, usize, Reply)>,
}

struct SubRequest {
    /// The chain that waits for the reply. It is `None` for a notification, whose reply is ignored.
    chain: Option<u32>,
    index: usize,
    operation: u8,
    body: Vec<u8>,
}

impl Chains {
    /// Prepares to send `per_thousand` of every thousand requests as chains. `first` is the poll
    /// token of the connection to group 0, and `leaders` has the node index of each group's leader.
    pub(crate) fn new(
        per_thousand: u32,
        seed: u64,
        stream: u16,
        first: usize,
        leaders: &[usize],
    ) -> Self {
        let line = |(group, &node): (u32, &usize)| {
            let token = Token(first + group as usize);
            let sub_requests = SubRequests {
                group,
                next: 0,
                open: BTreeMap::new(),
                answered: Vec::new(),
            };
            (LeaderConnection::new(token, group, node), sub_requests)
        };
        Self {
            per_thousand,
            seed: mix(seed ^ u64::from(stream)),
            drawn: 0,
            lines: (0..).zip(leaders).map(line).collect(),
            running: BTreeMap::new(),
            waiting: BinaryHeap::new(),
            after: 0,
            log: ChainLog {
                stream,
                fates: Vec::new(),
            },
            ended: Vec::new(),
        }
    }

    /// Decides at random whether the thread's next request is a chain.
    pub(crate) fn are_next(&mut self) -> bool {
        self.drawn += 1;
        mix(self.seed ^ self.drawn) % 1000 < self.per_thousand.into()
    }

    /// Returns the number of connections that have not completed their handshake.
    pub(crate) fn missing(&self) -> usize {
        let lines = self.lines.iter();
        lines.filter(|(line, _)| !line.is_greeted()).count()
    }

    /// Returns whether every chain has ended.
    pub(crate) fn are_settled(&self) -> bool {
        self.running.is_empty()
    }

    pub(crate) fn into_log(self) -> ChainLog {
        self.log
    }

    /// Returns the window slots of the chains that have ended since the last call.
    pub(crate) fn take_ended(&mut self) -> Vec<WindowSlot> {
        std::mem::take(&mut self.ended)
    }

    /// Starts a chain, whose first sub-requests the next call of `pump` sends.
    pub(crate) fn begin(
        &mut self,
        slot: WindowSlot,
        departure: Departure,
        shared: &mut ThreadState,
    ) {
        let sequence = u32::try_from(self.log.fates.len()).expect("as with batches");
        self.log.fates.push(ChainFate::InDoubt);
        shared.tally.departs(departure, shared.clock.now());
        let running = OpenChain {
            coordinator: self.coordinator(sequence, shared),
            slot,
            departure,
            answers: Vec::new(),
        };
        self.running.insert(sequence, running);
        self.send_round(sequence, shared);
    }

    fn coordinator(&self, sequence: u32, shared: &ThreadState) -> IntentCoordinator {
        let stream = self.log.stream;
        let chain = Chain {
            number: number(shared.target.cluster, u32::from(stream) + 1, sequence, 0),
            events: shared
                .workload
                .chain_transfers(BatchKey { stream, sequence })
                .to_vec(),
            across: None,
        };
        IntentCoordinator::new(vec![chain.into()], self.after, &[])
    }

    /// Queues the next round of sub-requests of a chain. If there are none, the chain has ended.
    fn send_round(&mut self, sequence: u32, shared: &mut ThreadState) {
        let running = self.running.get_mut(&sequence).expect("it has not ended");
        let (requests, news) = (running.coordinator.asks(), running.coordinator.take_news());
        let count = requests.len();
        running.answers = vec![None; count];
        for (index, request) in requests.into_iter().chain(news).enumerate() {
            let (line, sub_requests) = &mut self.lines[request.group as usize];
            let sub_request = SubRequest {
                chain: (index < count).then_some(sequence),
                index,
                operation: request.operation,
                body: request.body,
            };
            sub_requests.open.insert(sub_requests.next, sub_request);
            line.send(sub_requests.next);
            sub_requests.next = sub_requests.next.wrapping_add(1);
        }
        if count == 0 {
            self.end(sequence, shared);
        }
    }

    fn end(&mut self, sequence: u32, shared: &mut ThreadState) {
        let ended = self.running.remove(&sequence).expect("it has not ended");
        let (now, results) = (shared.clock.now(), ended.coordinator.event_results());
        let created = CreateTransferStatus::Created.number();
        let statuses = results.iter().map(|result| result.status.get());
        let refused: Vec<u32> = statuses.filter(|&status| status != created).collect();
        let is_created = refused.is_empty();
        self.log.fates[sequence as usize] = match is_created {
            true => ChainFate::Acknowledged,
            false => ChainFate::Refused,
        };
        if is_created {
            shared.acknowledged += CHAIN_EVENTS as u64;
            shared.tally.accepts(CHAIN_EVENTS as u64, now);
        }
        for status in refused {
            shared.tally.refuses(status, now);
        }
        shared.tally.chain_ended(ended.departure, now, is_created);
        self.ended.push(ended.slot);
    }

    /// Retries the chains whose wait is over, and sends the queued sub-requests.
    pub(crate) fn pump(&mut self, now: u64, shared: &mut ThreadState) -> Result<(), Fault> {
        while let Some(&Reverse((at, sequence))) = self.waiting.peek()
            && at <= now
        {
            self.waiting.pop();
            self.send_round(sequence, shared);
        }
        for (line, sub_requests) in &mut self.lines {
            if !line.is_greeted() || !sub_requests.open.is_empty() {
                let pumped = line.pump(now, sub_requests, shared);
                pumped.map_err(|fault| (line.node(), fault))?;
            }
        }
        Ok(())
    }

    /// Handles an event that says that the connection to a group is readable or writable.
    pub(crate) fn ready(
        &mut self,
        group: usize,
        readiness: Readiness,
        now: u64,
        shared: &mut ThreadState,
    ) -> Result<(), Fault> {
        let (line, sub_requests) = &mut self.lines[group];
        let served = line.ready(readiness, now, sub_requests, shared);
        served.map_err(|fault| (line.node(), fault))?;
        let node = line.node();
        for (sequence, index, answer) in std::mem::take(&mut sub_requests.answered) {
            let taken = self.answered(sequence, index, answer, now, shared);
            taken.map_err(|fault| (node, fault))?;
        }
        self.pump(now, shared)
    }

    /// Stores the reply to a sub-request. Once its round is complete, the chain takes the next
    /// step.
    fn answered(
        &mut self,
        sequence: u32,
        index: usize,
        answer: Reply,
        now: u64,
        shared: &mut ThreadState,
    ) -> Result<(), ProtocolFault> {
        let running = self
            .running
            .get_mut(&sequence)
            .expect("it waits for its round");
        running.answers[index] = Some(answer);
        if running.answers.iter().any(Option::is_none) {
            return Ok(());
        }
        let answers: Result<Vec<_>, _> = running.answers.drain(..).flatten().collect();
        let answers = match answers {
            Ok(answers) => answers,
            Err(status) => {
                self.rejected(sequence, status, shared);
                return Ok(());
            }
        };
        let taken = running.coordinator.answered(&answers);
        taken.map_err(|_| ProtocolFault::Head)?;
        self.after = self.after.max(running.coordinator.after());
        let pause_ns = running.coordinator.pause_ns();
        if pause_ns > 0 {
            self.waiting.push(Reverse((now + pause_ns, sequence)));
        } else {
            self.send_round(sequence, shared);
        }
        Ok(())
    }

    /// Abandons a chain whose sub-request was rejected. The chain stays in doubt until the nodes resolve it.
    fn rejected(&mut self, sequence: u32, status: Status, shared: &mut ThreadState) {
        let running = self.running.remove(&sequence).expect("it has not ended");
        let now = shared.clock.now();
        shared
            .tally
            .refuses_request(status as u8, CHAIN_EVENTS as u64, now);
        self.ended.push(running.slot);
    }

    /// Returns the time at which `pump` must be called next.
    pub(crate) fn next_due(&self) -> u64 {
        let waiting = self.waiting.peek().map(|Reverse((at, _))| *at);
        let paused = self.lines.iter().filter_map(|(line, _)| line.paused());
        paused.chain(waiting).min().unwrap_or(u64::MAX)
    }
}

impl Requests for SubRequests {
    fn open(&self) -> impl Iterator<Item = u32> {
        self.open.keys().copied()
    }

    fn is_open(&self, number: u32) -> bool {
        self.open.contains_key(&number)
    }

    fn write(&mut self, number: u32, now: u64, outbox: &mut Outbox, shared: &mut ThreadState) {
        let sub_request = &self.open[&number];
        let head = RequestHead {
            id: number.into(),
            group: self.group.into(),
            operation: sub_request.operation,
            consistency: Consistency::Linearizable,
            sent_at: now,
            // No session is needed, because a group recognises a repeated sub-request by its
            // content.
            client: 0,
            number: 0,
        };
        let body = &sub_request.body;
        outbox.push_request(shared.target.cluster, &head, body.len(), |records| {
            records.copy_from_slice(body);
        });
    }

    fn answered(
        &mut self,
        number: u32,
        reply: &ReplyHead,
        records: &[u8],
        _: &mut ThreadState,
    ) -> Result<(), ProtocolFault> {
        let sub_request = self.open.remove(&number).expect("it is open");
        let answer = match reply.status {
            Status::Ok => Ok(records.to_vec()),
            status => Err(status),
        };
        self.answered.extend(
            sub_request
                .chain
                .map(|chain| (chain, sub_request.index, answer)),
        );
        Ok(())
    }
}
