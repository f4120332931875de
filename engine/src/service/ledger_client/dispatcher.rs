//! Turns the calls of a ledger client into requests, and their replies into results. It does no I/O and
//! reads no clock, so the simulator runs it too.
//!
//! ```text
//!  call --> queue --> a session's request --> result
//!             ^           |         |
//!             +-- held <--+         +--> a request without a session --> result
//! ```
//!
//! - The engine's [`Batcher`] has the queue and the sessions. It puts consecutive calls of the same operation and caller
//!   into one request.
//! - No write waits in a session, because the coordinator *withdraws* events that would wait: it
//!   returns them unexecuted. Their calls are sent again, half as many per request, until the call that
//!   has to wait is alone in its request. That call is then *held*, and is retried from time to time.
//! - A slow read request is abandoned as soon as it holds up another call. Each of its calls is then
//!   sent again in a request without a session.
//! - A write that was executed cannot leave its session. If its reply is long overdue, as when its group or a site has
//!   failed, a new session takes the place of that *stalled* one. The new sessions do not stall as well, because the
//!   client holds back further writes to an unresponsive group, and a leader defers writes that would wait for a failed
//!   site.
//! - Callers that share the client take turns with their reads.
//! - If a call repeats an earlier call that is still waiting, it is sent only after the earlier call has ended.
//! - If no session can be registered, all queued calls fail at once.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};

use machine::caller::Caller;
use machine::ids::Time;
use net::request::RequestHead;
use net::tigerbeetle::batches::{self, Batches};
use net::tigerbeetle::message::{Message, Reason, Request};
use net::tigerbeetle::operation::{REGISTER, REGISTER_BYTES};
use net::waits::Waits;

use crate::service::coordinator::rerouting::{naming, take_version};
use crate::service::coordinator::withdrawal::OF_LEDGER_CLIENT;
use crate::service::gateway::shapes::shape_of;
use crate::service::gateway::waits;
use crate::service::ledger_client::call::{Key, Progress, QueuedCall};
use crate::service::ledger_client::sessionless::Sessionless;
use crate::service::ledger_client::silent_groups::SilentGroups;
use crate::service::ledger_client::slot::Filled;
use crate::service::ledger_client::{LedgerClientError, Pending};
use node::client::batcher::{Batcher, SESSIONS, Sender};
use node::client::search::OVERDUE_NS;

/// The age at which a read counts as slow. Reads that need no object store rarely take as long.
const SLOW_READ_NS: u64 = 250_000_000;

/// A session counts as stalled when its write is this old. By then a leader knows of a failed site, and defers the
/// writes that would wait for it.
///
/// `STALLED_MAX` limits the number of stalled sessions.
const STALLED_NS: u64 = 2_000_000_000;
const STALLED_MAX: usize = 2 * SESSIONS;

/// The way in which a dispatcher's requests reach their groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Way {
    /// Requests go through a coordinator inside the client.
    Direct,
    /// Like `Direct`, but all requests are follower reads, which need no session.
    OnlyReads,
    /// Requests go to a gateway.
    Gateway,
}

/// A request that is to be sent, and repeated until it is answered.
#[derive(Debug)]
#[non_exhaustive]
pub struct Outgoing {
    /// The request's header.
    pub request: Request,
    /// The request's body.
    pub body: Vec<u8>,
    pub(super) caller: Option<Caller>,
    /// The index of the request's session, or [`SESSIONS`] if it has none.
    pub(super) session: usize,
}

/// The calls of one ledger client that have no result yet.
#[derive(Debug)]
pub struct Dispatcher {
    way: Way,
    batcher: Batcher<QueuedCall>,
    /// The calls that came back unexecuted even when sent alone, in the order of their next
    /// attempts.
    held: VecDeque<QueuedCall>,
    sessionless: Sessionless,
    /// For each waiting call: the hash of its events, its caller, and the identical calls that wait behind it.
    originals: BTreeMap<Key, (u128, Option<Caller>, Vec<QueuedCall>)>,
    pub(super) silent_groups: SilentGroups,
    /// The caller of the last request that was made from the queue.
    last_caller: Option<Caller>,
    /// The number of calls that have got their results since [`Self::take_answered`].
    answered: usize,
    /// The newest version of the directory (the assignment of ledgers to groups) that a reply has
    /// named.
    pub(super) version: Arc<AtomicU32>,
}

impl Dispatcher {
    /// Creates a dispatcher whose client ids count up from the random number `identity`.
    #[must_use]
    pub fn new(identity: u128, way: Way) -> Self {
        Self {
            way,
            batcher: Batcher::new(identity, Arc::default()),
            held: VecDeque::new(),
            sessionless: Sessionless::default(),
            originals: BTreeMap::new(),
            silent_groups: SilentGroups::default(),
            last_caller: None,
            answered: 0,
            version: Arc::default(),
        }
    }

    pub(super) fn queued(&self) -> Arc<AtomicUsize> {
        self.batcher.queued()
    }

    /// Queues a call with these events or this filter. Returns a future for the bytes of its results.
    pub fn call(&mut self, operation: u8, elements: Vec<u8>) -> Pending<u8> {
        let (call, pending) = QueuedCall::new(operation, elements);
        self.take(call);
        pending
    }

    pub(super) fn take(&mut self, call: QueuedCall) {
        let call = self.join_original(call);
        self.batcher.queue.extend(call);
    }

    /// If `call` repeats a call that is still waiting, parks it until that earlier call ends. Otherwise returns `call`.
    fn join_original(&mut self, mut call: QueuedCall) -> Option<QueuedCall> {
        if let Some((fingerprint, caller, repetitions)) = self.originals.get_mut(&call.key)
            && !call.is_original
            && (*fingerprint, *caller) == (call.fingerprint(), call.caller)
        {
            call.set_repetition(true);
            repetitions.push(call);
            return None;
        }
        Some(call)
    }

    /// Registers a call that has to wait, so that later repetitions are parked behind it. Returns `None` if
    /// the call was itself parked as a repetition.
    fn begin_waiting(&mut self, call: QueuedCall) -> Option<QueuedCall> {
        let mut call = self.join_original(call)?;
        if let Entry::Vacant(entry) = self.originals.entry(call.key) {
            entry.insert((call.fingerprint(), call.caller, Vec::new()));
            call.is_original = true;
        }
        Some(call)
    }

    fn end(&mut self, call: QueuedCall, result: Result<Vec<u8>, LedgerClientError>) -> Filled {
        if call.is_original
            && let Some((.., repetitions)) = self.originals.remove(&call.key)
        {
            repetitions.iter().for_each(|one| one.set_repetition(false));
            self.batcher.queue.extend(repetitions);
        }
        call.end(result)
    }

    /// Returns true if no request is in flight.
    pub(super) fn is_idle(&self) -> bool {
        let mut senders = self.batcher.senders.iter();
        self.sessionless.is_empty() && senders.all(|sender| sender.sent_at.is_none())
    }

    pub(super) fn take_answered(&mut self) -> usize {
        std::mem::take(&mut self.answered)
    }

    pub(super) fn has_idle_session(&self) -> bool {
        self.batcher.idle().is_some()
    }

    /// Returns how long the calls behind a sub-request have waited.
    pub(super) fn waits_of(&self, head: &RequestHead, body: &[u8]) -> Waits {
        let calls = match self.batcher.find(head.client) {
            Some(at) => &self.batcher.senders[at].calls[..],
            None => (self.sessionless.call_of(head.client)).map_or(&[][..], std::slice::from_ref),
        };
        let arrivals = calls.iter().map(|call| call.arrived);
        calls.first().map_or_else(Waits::default, |first| {
            waits::of_calls(head, body, first.operation, arrivals)
        })
    }

    /// Returns the time at which the oldest request in flight was sent.
    pub(super) fn oldest_sent_at(&self) -> Option<Time> {
        let sent = self.batcher.senders.iter().filter_map(|one| one.sent_at);
        sent.chain(self.sessionless.oldest_sent_at()).min()
    }

    /// Returns the time at which [`Self::next_request`] has a request, unless a reply comes earlier.
    #[must_use]
    pub fn next_due(&self) -> Option<Time> {
        let queued = (!self.batcher.queue.is_empty())
            .then_some(Time(0))
            .or_else(|| self.next_held_until());
        queued
            .filter(|_| self.has_idle_session())
            .into_iter()
            .chain(self.sessionless.next_due())
            .min()
    }

    /// Returns the time at which the next call in `held` is retried. Returns `None` while a held call is being retried,
    /// so that held calls occupy at most one session.
    fn next_held_until(&self) -> Option<Time> {
        let until = self.held.front()?.held_until;
        let mut sent = self.batcher.senders[..SESSIONS]
            .iter()
            .filter_map(|sender| sender.calls.first());
        until.filter(|_| !sent.any(|call| call.held_until.is_some()))
    }

    /// Returns the next request that can be sent. A session is registered before its first use.
    pub fn next_request(&mut self, now: Time) -> Option<Outgoing> {
        if self.sessionless.may_send(now) {
            let mut outgoing = self.sessionless.send(self.batcher.new_client(), now);
            outgoing.request.parent |= naming(self.version.load(Ordering::Relaxed));
            return Some(outgoing);
        }
        let at = self.batcher.idle()?;
        self.silent_groups.park(&mut self.batcher.queue);
        let has_held = self.next_held_until().is_some_and(|until| until <= now);
        if self.batcher.queue.is_empty() && !has_held {
            return None;
        }
        let session = &mut self.batcher.senders[at].session;
        if self.way == Way::OnlyReads && !session.is_open() {
            session.open(0, 0);
        }
        if !session.is_open() {
            self.batcher.begin(at, Vec::new(), 0, now);
        } else if let Some(held) = self.held.pop_front_if(|_| has_held) {
            self.batcher.begin(at, vec![held], 1, now);
        } else {
            self.take_turns();
            self.batcher.fill(at, now);
        }
        Some(self.request_of(at))
    }

    /// Returns the request that has a sender's calls. A sender without calls registers its session.
    fn request_of(&mut self, at: usize) -> Outgoing {
        let sender = &mut self.batcher.senders[at];
        (sender.calls.iter_mut()).for_each(|call| call.is_probed = false);
        let first = sender.calls.first();
        let (session, number) = sender.session.numbers().unwrap_or_default();
        let (operation, body, parent) = match first {
            Some(call) => {
                let version = naming(self.version.load(Ordering::Relaxed));
                (
                    call.operation,
                    body_of(&sender.calls),
                    OF_LEDGER_CLIENT | version,
                )
            }
            None => (REGISTER, vec![0; REGISTER_BYTES], 0),
        };
        let request = Request {
            parent,
            client: sender.client,
            session,
            timestamp: 0,
            number,
            operation,
            latency: first.map_or(0, |call| call.read_option),
            checksum: 0,
        };
        Outgoing {
            request,
            body,
            caller: first.and_then(|call| call.caller),
            session: at,
        }
    }

    /// Moves another caller's read to the front of the queue, if one caller would otherwise be served twice in a row.
    fn take_turns(&mut self) {
        let is_own = |call: &QueuedCall| call.caller == self.last_caller;
        if self.last_caller.is_some()
            && (self.batcher.queue.front()).is_some_and(|call| is_own(call) && !call.writes())
            && let Some(at) = self.batcher.queue.iter().position(|call| !is_own(call))
            && !self.batcher.queue[at].writes()
        {
            let other = self.batcher.queue.remove(at).expect("it was found");
            self.batcher.queue.push_front(other);
        }
        self.last_caller = self.batcher.queue.front().and_then(|call| call.caller);
    }

    /// Takes the reply or the eviction for a request. `is_untouched` says that an evicted request is known
    /// not to have been executed.
    pub fn told(&mut self, message: Message, body: &[u8], is_untouched: bool, now: Time) {
        let client = match message {
            Message::Reply(reply) => {
                self.version
                    .fetch_max(take_version(reply.context).0, Ordering::Relaxed);
                reply.client
            }
            Message::Eviction(eviction) => {
                // Forget the directory's version, because the cluster may have been reset to a time
                // before that version.
                self.version.store(0, Ordering::Relaxed);
                eviction.client
            }
            Message::Ping(_) | Message::Pong(_) | Message::Request(_) => return,
        };
        let sender = self.batcher.find(client);
        let calls = match sender {
            Some(at) => (self.batcher).end(at, matches!(message, Message::Eviction(_))),
            None => Vec::from_iter(self.sessionless.take(client)),
        };
        match (message, sender) {
            (Message::Reply(reply), Some(at)) if reply.operation == REGISTER => {
                self.batcher.senders[at].session.open(reply.commit, 0);
            }
            (Message::Eviction(eviction), Some(_)) if calls.is_empty() => {
                self.fail_queued(|| LedgerClientError::Refused(eviction.reason));
            }
            (Message::Eviction(eviction), _) => self.evicted(calls, eviction.reason, is_untouched),
            _ => self.answered(calls, body, now),
        }
        self.silent_groups.release(&mut self.batcher.queue);
    }

    fn answered(&mut self, calls: Vec<QueuedCall>, body: &[u8], now: Time) {
        let Some(shape) = calls.first().and_then(|call| shape_of(call.operation)) else {
            return;
        };
        let results = Batches::parse(body, shape.result_bytes).ok();
        let Some(results) = results.filter(|results| results.len() == calls.len()) else {
            return self.fail(calls, || LedgerClientError::Forgotten);
        };
        // Wake the callers together, after all results have been stored.
        let (mut withdrawn, mut filled) = (Vec::new(), Vec::with_capacity(calls.len()));
        for (mut call, rows) in calls.into_iter().zip(results.iter()) {
            match call.answer(rows) {
                Progress::Done(results) => filled.push(self.end(call, Ok(results))),
                Progress::Withdrawn => withdrawn.push(call),
                Progress::HasChains => {
                    let call = self.batcher.charged(call);
                    if let Some(call) = self.begin_waiting(call) {
                        self.sessionless.push(call);
                    }
                }
            }
        }
        self.answered += filled.len();
        let count = withdrawn.len();
        if count > 1 {
            return self.batcher.halve(withdrawn, count);
        }
        withdrawn.iter_mut().for_each(|call| call.hold(now));
        let held = withdrawn.pop().map(|call| self.batcher.charged(call));
        if let Some(held) = held.and_then(|call| self.begin_waiting(call)) {
            let position = self
                .held
                .partition_point(|other| other.held_until <= held.held_until);
            self.held.insert(position, held);
        }
    }

    fn evicted(&mut self, calls: Vec<QueuedCall>, reason: Reason, is_untouched: bool) {
        let is_forgotten = matches!(reason, Reason::NoSession | Reason::SessionTooLow);
        let is_of_one_call = matches!(reason, Reason::InvalidBody | Reason::InvalidBodySize);
        if is_forgotten && is_untouched {
            self.batcher.put_back(calls);
        } else if is_forgotten {
            self.fail(calls, || LedgerClientError::Forgotten);
        } else if is_of_one_call && calls.len() > 1 {
            let count = calls.len();
            self.batcher.halve(calls, count);
        } else {
            self.fail(calls, || LedgerClientError::Refused(reason));
        }
    }

    fn fail(&mut self, calls: Vec<QueuedCall>, error: impl Fn() -> LedgerClientError) {
        for call in calls {
            self.end(call, Err(error()));
        }
    }

    /// Fails the calls that are not part of a request in flight.
    pub(super) fn fail_queued(&mut self, error: impl Fn() -> LedgerClientError) {
        self.batcher.queue.append(&mut self.silent_groups.parked);
        while let Some(call) = self
            .held
            .pop_front()
            .or_else(|| self.batcher.queue.pop_front())
        {
            self.end(call, Err(error()));
        }
    }

    /// Fails all calls. The caller must drop their requests.
    pub(super) fn fail_all(&mut self, error: impl Fn() -> LedgerClientError) {
        let mut calls = self.sessionless.take_all();
        calls.append(&mut self.batcher.end_all());
        self.fail(calls, &error);
        self.fail_queued(error);
        self.silent_groups.release(&mut self.batcher.queue);
    }

    /// Drops the reads and the repeated calls whose callers have stopped waiting, and takes slow reads out of their
    /// sessions. Returns the client ids of the requests that the worker must cancel.
    pub(super) fn sweep(&mut self, now: Time) -> Vec<u128> {
        let is_needless = |call: &QueuedCall| call.is_abandoned() && !call.writes();
        self.batcher.queue.retain(|call| !is_needless(call));
        for (.., repetitions) in self.originals.values_mut() {
            repetitions.retain(|call| !call.is_abandoned());
        }
        let mut cancelled = self.sessionless.drop_if(is_needless);
        let is_wanted = !self.batcher.queue.is_empty() || !self.held.is_empty();
        for at in 0..SESSIONS {
            let is_short = is_wanted && !self.has_idle_session();
            let Sender {
                client,
                ref calls,
                sent_at,
                ..
            } = self.batcher.senders[at];
            let is_slow = calls.first().is_some_and(|call| !call.writes())
                && sent_at.is_some_and(|at| now.since(at) >= SLOW_READ_NS);
            let leaves = is_slow && (is_short || calls.len() > 1);
            // A gateway's protocol cannot cancel a request.
            let is_dropped =
                self.way != Way::Gateway && !calls.is_empty() && calls.iter().all(is_needless);
            if leaves || is_dropped {
                cancelled.push(client);
                let calls = self.batcher.end(at, false);
                for call in calls.into_iter().filter(|call| !is_needless(call)) {
                    self.sessionless.push(self.batcher.charged(call));
                }
            }
        }
        self.probe_overdue_writes(now);
        if is_wanted && !self.has_idle_session() {
            self.replace_stalled_session(now);
        }
        cancelled
    }

    fn probe_overdue_writes(&mut self, now: Time) {
        let is_overdue = |sent_at: Time| now.since(sent_at) >= OVERDUE_NS;
        let senders = self.batcher.senders.iter_mut();
        let overdue = senders.filter(|sender| sender.sent_at.is_some_and(is_overdue));
        for call in overdue.flat_map(|sender| &mut sender.calls) {
            if !std::mem::replace(&mut call.is_probed, true) {
                for probe in self.silent_groups.probes_for(call) {
                    self.sessionless.push(probe);
                }
            }
        }
    }

    fn replace_stalled_session(&mut self, now: Time) {
        let is_stalled = |sender: &Sender<QueuedCall>| {
            sender.calls.first().is_some_and(QueuedCall::writes)
                && (sender.sent_at).is_some_and(|at| now.since(at) >= STALLED_NS)
        };
        if let Some(at) = self.batcher.senders[..SESSIONS].iter().position(is_stalled)
            && self.batcher.senders.len() < SESSIONS + STALLED_MAX
        {
            self.batcher.set_aside(at);
        }
    }
}

/// Returns the body of a request in which each call is a batch.
pub(super) fn body_of(calls: &[QueuedCall]) -> Vec<u8> {
    let shape = shape_of(calls[0].operation).expect("a call is one of these");
    let bytes: usize = calls.iter().map(|call| call.elements.len()).sum();
    let mut body =
        Vec::with_capacity(bytes + batches::trailer_bytes(calls.len(), shape.event_bytes));
    calls
        .iter()
        .for_each(|call| body.extend_from_slice(&call.elements));
    let counts = Vec::from_iter(
        calls
            .iter()
            .map(|call| (call.elements.len() / shape.event_bytes) as u16),
    );
    batches::close(&mut body, 0, &counts, shape.event_bytes);
    body
}

#[cfg(test)]
mod tests;
