//! The cross-group transactions of a load thread, each a chain of two linked transfers in two
//! groups.
//!
//! - The load thread coordinates the two-phase commit itself, as a client does, with the rules of
//!   [`transaction`]. Each sub-request goes to the leader of its group.
//! - A chain occupies one slot in a session's window until it has ended.

use crate::basics::error::ProtocolFault;
use crate::generator::carrier::{Readiness, Shared};
use crate::generator::line::{Line, Requests};
use crate::generator::wire::Outbox;
use crate::generator::workload::{BatchKey, CHAIN_EVENTS, mix};
use crate::measurement::tally::Departure;
use ledger::status::CreateTransferStatus;
use ledger::transaction::number;
use mio::Token;
use net::request::{Consistency, ReplyHead, RequestHead, Status};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use transaction::carrier::{Carrier, Chain};

/// The time to wait before a chain is retried at a group that was busy, in nanoseconds.
const PAUSE_NS: u64 = 2_000_000;

/// The outcome of a chain.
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
    /// The number of one of the thread's streams, which makes the ids of its chains unique.
    pub(crate) stream: u16,
    pub(crate) fates: Vec<ChainFate>,
}

impl ChainLog {
    /// Iterates over all chains and their outcomes.
    pub(crate) fn chains(&self) -> impl Iterator<Item = (BatchKey, ChainFate)> {
        let stream = self.stream;
        let fates = (0..).zip(&self.fates);
        fates.map(move |(sequence, &fate)| (BatchKey { stream, sequence }, fate))
    }
}

/// A slot in a session's window: the index of the connection, and the number of the session.
pub(crate) type Place = (usize, u32);

/// A protocol violation, with the index of the node that committed it.
pub(crate) type Fault = (usize, ProtocolFault);

/// The chains of a load thread.
pub(crate) struct Chains {
    per_thousand: u32,
    seed: u64,
    drawn: u64,
    /// The leader connection and the open sub-requests of each group.
    lines: Vec<(Line, Questions)>,
    /// The chains in progress, by sequence number.
    running: BTreeMap<u32, Running>,
    /// The chains that found a group busy, ordered by the time of their next attempt.
    waiting: BinaryHeap<Reverse<(u64, u32)>>,
    /// The highest timestamp in any reply so far. New chains are ordered after it.
    after: u64,
    log: ChainLog,
    ended: Vec<Place>,
}

/// A chain in progress.
struct Running {
    carrier: Carrier,
    place: Place,
    departure: Departure,
    /// The replies to the current round of sub-requests, in the order of those sub-requests.
    answers: Vec<Option<Vec<u8>>>,
}

/// The sub-requests to one group.
struct Questions {
    group: u32,
    next: u32,
    open: BTreeMap<u32, Question>,
    /// New replies: the chain's sequence number, the index of the sub-request within its round, and
    /// the reply's body, which is `None` if the group rejected the sub-request.
    answered: Vec<(u32, usize, Option<Vec<u8>>)>,
}

struct Question {
    chain: u32,
    place: usize,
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
            let questions = Questions {
                group,
                next: 0,
                open: BTreeMap::new(),
                answered: Vec::new(),
            };
            (Line::new(token, group, node), questions)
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

    /// Returns the outcomes of all chains.
    pub(crate) fn into_log(self) -> ChainLog {
        self.log
    }

    /// Returns the window slots of the chains that have ended since the last call.
    pub(crate) fn take_ended(&mut self) -> Vec<Place> {
        std::mem::take(&mut self.ended)
    }

    /// Starts a chain, whose first sub-requests the next call of `pump` sends.
    pub(crate) fn begin(&mut self, place: Place, departure: Departure, shared: &mut Shared) {
        let sequence = u32::try_from(self.log.fates.len()).expect("as with batches");
        self.log.fates.push(ChainFate::InDoubt);
        let stream = self.log.stream;
        let key = BatchKey { stream, sequence };
        let chain = Chain {
            number: number(shared.target.cluster, u32::from(stream) + 1, sequence, 0),
            events: shared.workload.chain_transfers(key).to_vec(),
            across: None,
        };
        shared.tally.departs(departure, shared.clock.now());
        let running = Running {
            carrier: Carrier::new(vec![chain], self.after),
            place,
            departure,
            answers: Vec::new(),
        };
        self.running.insert(sequence, running);
        self.ask(sequence, shared);
    }

    /// Queues the next round of sub-requests of a chain. If there are none, the chain has ended.
    fn ask(&mut self, sequence: u32, shared: &mut Shared) {
        let running = self.running.get_mut(&sequence).expect("it has not ended");
        let asks = running.carrier.asks();
        running.answers = vec![None; asks.len()];
        for (place, ask) in asks.iter().enumerate() {
            let (line, questions) = &mut self.lines[ask.group as usize];
            let question = Question {
                chain: sequence,
                place,
                operation: ask.operation,
                body: ask.body.clone(),
            };
            questions.open.insert(questions.next, question);
            line.send(questions.next);
            questions.next = questions.next.wrapping_add(1);
        }
        if asks.is_empty() {
            self.end(sequence, shared);
        }
    }

    fn end(&mut self, sequence: u32, shared: &mut Shared) {
        let ended = self.running.remove(&sequence).expect("it has not ended");
        let (now, results) = (shared.clock.now(), ended.carrier.results());
        let created = CreateTransferStatus::Created.number();
        let statuses = results.iter().flatten().map(|result| result.status.get());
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
        self.ended.push(ended.place);
    }

    /// Retries the chains whose wait is over, and sends the queued sub-requests.
    pub(crate) fn pump(&mut self, now: u64, shared: &mut Shared) -> Result<(), Fault> {
        while let Some(&Reverse((at, sequence))) = self.waiting.peek()
            && at <= now
        {
            self.waiting.pop();
            self.ask(sequence, shared);
        }
        for (line, questions) in &mut self.lines {
            if !line.is_greeted() || !questions.open.is_empty() {
                let pumped = line.pump(now, questions, shared);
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
        shared: &mut Shared,
    ) -> Result<(), Fault> {
        let (line, questions) = &mut self.lines[group];
        let served = line.ready(readiness, now, questions, shared);
        served.map_err(|fault| (line.node(), fault))?;
        let node = line.node();
        for (sequence, place, answer) in std::mem::take(&mut questions.answered) {
            let taken = self.answered(sequence, place, answer, now, shared);
            taken.map_err(|fault| (node, fault))?;
        }
        self.pump(now, shared)
    }

    /// Stores the reply to a sub-request. Once its round is complete, the chain takes the next
    /// step.
    fn answered(
        &mut self,
        sequence: u32,
        place: usize,
        answer: Option<Vec<u8>>,
        now: u64,
        shared: &mut Shared,
    ) -> Result<(), ProtocolFault> {
        let Some(running) = self.running.get_mut(&sequence) else {
            return Ok(());
        };
        let Some(answer) = answer else {
            // The client abandons the chain. It stays in doubt, and the nodes' resolver ends it.
            let given_up = self.running.remove(&sequence).expect("found above");
            self.ended.push(given_up.place);
            return Ok(());
        };
        running.answers[place] = Some(answer);
        if running.answers.iter().any(Option::is_none) {
            return Ok(());
        }
        let answers: Vec<Vec<u8>> = running.answers.drain(..).flatten().collect();
        let taken = running.carrier.answered(&answers);
        taken.map_err(|_| ProtocolFault::Head)?;
        self.after = self.after.max(running.carrier.after());
        if running.carrier.has_to_wait() {
            self.waiting.push(Reverse((now + PAUSE_NS, sequence)));
        } else {
            self.ask(sequence, shared);
        }
        Ok(())
    }

    /// Returns the time at which `pump` must be called next.
    pub(crate) fn next_due(&self) -> u64 {
        let waiting = self.waiting.peek().map(|Reverse((at, _))| *at);
        let paused = self.lines.iter().filter_map(|(line, _)| line.paused());
        paused.chain(waiting).min().unwrap_or(u64::MAX)
    }
}

impl Requests for Questions {
    fn open(&self) -> impl Iterator<Item = u32> {
        self.open.keys().copied()
    }

    fn is_open(&self, number: u32) -> bool {
        self.open.contains_key(&number)
    }

    fn write(&mut self, number: u32, now: u64, outbox: &mut Outbox, shared: &mut Shared) {
        let question = &self.open[&number];
        let head = RequestHead {
            id: number.into(),
            group: self.group.into(),
            operation: question.operation,
            consistency: Consistency::Linearizable,
            sent_at: now,
            // No session is needed, because a group recognises a repeated sub-request by its
            // content.
            client: 0,
            number: 0,
        };
        let body = &question.body;
        outbox.push_request(shared.target.cluster, &head, body.len(), |records| {
            records.copy_from_slice(body);
        });
    }

    fn answered(
        &mut self,
        number: u32,
        reply: &ReplyHead,
        records: &[u8],
        shared: &mut Shared,
    ) -> Result<(), ProtocolFault> {
        let question = self.open.remove(&number).expect("it is open");
        let is_heard = reply.status == Status::Ok;
        if !is_heard {
            let now = shared.clock.now();
            let status = reply.status as u8;
            shared
                .tally
                .refuses_request(status, CHAIN_EVENTS as u64, now);
        }
        let answer = is_heard.then(|| records.to_vec());
        self.answered.push((question.chain, question.place, answer));
        Ok(())
    }
}
