//! Turns the calls of a ledger client into requests, and their replies into results. It does no I/O and
//! reads no clock, so the simulator runs it too.
//!
//! ```text
//!  call --> queue --> a session's request --> result
//!             ^           |         |
//!             +-- held <--+         +--> a request without a session --> result
//! ```
//!
//! - A session has one request in flight, so there are several sessions. Consecutive
//!   calls of the same operation and caller share a request.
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

use ledger::operations::selection;
use machine::caller::Caller;
use machine::ids::Time;
use net::request::RequestHead;
use net::tigerbeetle::batches::{self, Batches};
use net::tigerbeetle::message::{Message, Reason, Request};
use net::tigerbeetle::operation::{BODY_BYTES_MAX, REGISTER, REGISTER_BYTES};
use net::waits::Waits;

use crate::service::coordinator::rerouting::{naming, take_version};
use crate::service::coordinator::withdrawal::OF_LEDGER_CLIENT;
use crate::service::gateway::shapes::shape_of;
use crate::service::gateway::waits;
use crate::service::ledger_client::call::{Key, Progress, QueuedCall};
use crate::service::ledger_client::sessionless::Sessionless;
use crate::service::ledger_client::silent_groups::SilentGroups;
use crate::service::ledger_client::slot::Filled;
use crate::service::ledger_client::{LedgerClientError, Pending, events_max};
use node::client::queue::{Charge, next_identity};
use node::client::search::OVERDUE_NS;

/// The number of sessions.
pub(super) const SESSIONS: usize = 4;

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

/// One session, with the calls of its request in flight.
#[derive(Debug, Default)]
struct Session {
    client: u128,
    number: u64,
    last_request: u32,
    calls: Vec<QueuedCall>,
    /// The time at which the request in flight was sent, if there is one.
    sent_at: Option<Time>,
    /// True once the groups of that request have been probed.
    is_probed: bool,
}

/// The calls of one ledger client that have no result yet.
#[derive(Debug)]
pub struct Dispatcher {
    way: Way,
    /// The bytes of all calls that are not in a session's request.
    queued: Arc<AtomicUsize>,
    queue: VecDeque<QueuedCall>,
    /// The calls that came back unexecuted even when sent alone, in the order of their next
    /// attempts.
    held: VecDeque<QueuedCall>,
    /// The [`SESSIONS`] sessions in use, followed by the stalled sessions. A stalled session is dropped once its
    /// request is answered.
    sessions: Vec<Session>,
    sessionless: Sessionless,
    /// For each waiting call: the hash of its events, its caller, and the identical calls that wait behind it.
    originals: BTreeMap<Key, (u128, Option<Caller>, Vec<QueuedCall>)>,
    pub(super) silent_groups: SilentGroups,
    /// The caller of the last request that was made from the queue.
    last_caller: Option<Caller>,
    /// The last client id that was used. Each session gets a new client id, and so does each request without a session.
    identity: u128,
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
        let mut dispatcher = Self {
            way,
            queued: Arc::default(),
            queue: VecDeque::new(),
            held: VecDeque::new(),
            sessions: Vec::new(),
            sessionless: Sessionless::default(),
            originals: BTreeMap::new(),
            silent_groups: SilentGroups::default(),
            last_caller: None,
            identity,
            answered: 0,
            version: Arc::default(),
        };
        dispatcher.sessions = (0..SESSIONS).map(|_| dispatcher.new_session()).collect();
        dispatcher
    }

    pub(super) fn queued(&self) -> Arc<AtomicUsize> {
        Arc::clone(&self.queued)
    }

    fn new_session(&mut self) -> Session {
        Session {
            client: next_identity(&mut self.identity),
            ..Session::default()
        }
    }

    /// Queues a call with these events or this filter. Returns a future for the bytes of its results.
    pub fn call(&mut self, operation: u8, elements: Vec<u8>) -> Pending<u8> {
        let (call, pending) = QueuedCall::new(operation, elements);
        self.take(call);
        pending
    }

    pub(super) fn take(&mut self, call: QueuedCall) {
        let call = self.join_original(call);
        self.queue.extend(call);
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
            self.queue.extend(repetitions);
        }
        call.end(result)
    }

    /// Returns true if no request is in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.sessionless.is_empty()
            && self
                .sessions
                .iter()
                .all(|session| session.sent_at.is_none())
    }

    pub(super) fn take_answered(&mut self) -> usize {
        std::mem::take(&mut self.answered)
    }

    pub(super) fn has_idle_session(&self) -> bool {
        (self.sessions.iter()).any(|session| session.sent_at.is_none())
    }

    /// Returns how long the calls behind a sub-request have waited.
    pub(super) fn waits_of(&self, head: &RequestHead, body: &[u8]) -> Waits {
        let calls = match self.sessions.iter().find(|one| one.client == head.client) {
            Some(session) => &session.calls[..],
            None => (self.sessionless.call_of(head.client)).map_or(&[][..], std::slice::from_ref),
        };
        let arrivals = calls.iter().map(|call| call.arrived);
        calls.first().map_or_else(Waits::default, |first| {
            waits::of_calls(head, body, first.operation, arrivals)
        })
    }

    /// Returns the time at which the oldest request in flight was sent.
    pub(super) fn oldest_sent_at(&self) -> Option<Time> {
        let sessions = self.sessions.iter().filter_map(|session| session.sent_at);
        sessions.chain(self.sessionless.oldest_sent_at()).min()
    }

    /// Returns the time at which [`Self::next_request`] has a request, unless a reply comes earlier.
    #[must_use]
    pub fn next_due(&self) -> Option<Time> {
        let queued = (!self.queue.is_empty())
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
        let mut sent = self.sessions[..SESSIONS]
            .iter()
            .filter_map(|session| session.calls.first());
        until.filter(|_| !sent.any(|call| call.held_until.is_some()))
    }

    /// Returns the next request that can be sent. A session is registered before its first use.
    pub fn next_request(&mut self, now: Time) -> Option<Outgoing> {
        if self.sessionless.may_send(now) {
            let client = next_identity(&mut self.identity);
            let mut outgoing = self.sessionless.send(client, now);
            outgoing.request.parent |= naming(self.version.load(Ordering::Relaxed));
            return Some(outgoing);
        }
        let at = self
            .sessions
            .iter()
            .position(|session| session.sent_at.is_none())?;
        self.silent_groups.park(&mut self.queue);
        let has_held = self.next_held_until().is_some_and(|until| until <= now);
        if self.queue.is_empty() && !has_held {
            return None;
        } else if self.way != Way::OnlyReads && self.sessions[at].number == 0 {
            return Some(self.send(at, REGISTER, vec![0; REGISTER_BYTES], now));
        }
        let mut calls = match has_held {
            true => Vec::from_iter(self.held.pop_front()),
            false => self.next_calls(),
        };
        calls.iter_mut().for_each(|call| call.charge = None);
        let (operation, body) = (calls[0].operation, body_of(&calls));
        self.sessions[at].calls = calls;
        Some(self.send(at, operation, body, now))
    }

    fn send(&mut self, at: usize, operation: u8, body: Vec<u8>, now: Time) -> Outgoing {
        let (session, has_session) = (&mut self.sessions[at], operation != REGISTER);
        (session.sent_at, session.is_probed) = (Some(now), false);
        session.last_request += u32::from(has_session);
        let request = Request {
            parent: if has_session {
                OF_LEDGER_CLIENT | naming(self.version.load(Ordering::Relaxed))
            } else {
                0
            },
            client: session.client,
            session: session.number,
            timestamp: 0,
            number: session.last_request,
            operation,
            latency: session.calls.first().map_or(0, |call| call.read_option),
            checksum: 0,
        };
        let caller = session.calls.first().and_then(|call| call.caller);
        Outgoing {
            request,
            body,
            caller,
            session: at,
        }
    }

    /// Moves another caller's read to the front of the queue, if one caller would otherwise be served twice in a row.
    fn take_turns(&mut self) {
        let is_own = |call: &QueuedCall| call.caller == self.last_caller;
        if self.last_caller.is_some()
            && (self.queue.front()).is_some_and(|call| is_own(call) && !call.writes())
            && let Some(at) = self.queue.iter().position(|call| !is_own(call))
            && !self.queue[at].writes()
        {
            let other = self.queue.remove(at).expect("it was found");
            self.queue.push_front(other);
        }
        self.last_caller = self.queue.front().and_then(|call| call.caller);
    }

    /// Takes the next calls of one operation from the queue, as many as fit into one request and
    /// its reply.
    fn next_calls(&mut self) -> Vec<QueuedCall> {
        self.take_turns();
        let mut calls: Vec<QueuedCall> = Vec::new();
        let (mut events, mut results) = (0, 0);
        while let Some(next) = self.queue.front() {
            let shape = shape_of(next.operation).expect("a call is one of these");
            let count = next.elements.len() / shape.event_bytes;
            let more = if shape.filters {
                let limit = selection(next.operation, &next.elements).limit;
                (limit as usize).min(shape.results_max())
            } else {
                count
            };
            let trailer = |bytes| batches::trailer_bytes(calls.len() + 1, bytes);
            let fits = (shape.filters || events + count <= events_max(next.operation, shape))
                && (events + count) * shape.event_bytes + trailer(shape.event_bytes)
                    <= BODY_BYTES_MAX
                && (results + more) * shape.result_bytes + trailer(shape.result_bytes)
                    <= BODY_BYTES_MAX;
            let same = calls.first().is_none_or(|first| first.is_like(next));
            if !(calls.is_empty() || fits && same && calls.len() < next.calls_max) {
                break;
            }
            (events, results) = (events + count, results + more);
            calls.extend(self.queue.pop_front());
        }
        calls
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
        let session = self
            .sessions
            .iter()
            .position(|session| session.client == client);
        let calls = match session.map(|at| &mut self.sessions[at]) {
            Some(session) => {
                session.sent_at = None;
                std::mem::take(&mut session.calls)
            }
            None => Vec::from_iter(self.sessionless.take(client)),
        };
        match (message, session) {
            (Message::Reply(reply), Some(at)) if reply.operation == REGISTER => {
                self.sessions[at].number = reply.commit
            }
            (Message::Eviction(eviction), _) => {
                // An evicted client id cannot be used again.
                if let Some(at) = session {
                    self.sessions[at] = self.new_session();
                }
                match calls.is_empty() && session.is_some() {
                    true => self.fail_queued(|| LedgerClientError::Refused(eviction.reason)),
                    false => self.evicted(calls, eviction.reason, is_untouched),
                }
            }
            _ => self.answered(calls, body, now),
        }
        if let Some(stalled) = session.filter(|at| *at >= SESSIONS) {
            self.sessions.swap_remove(stalled);
        }
        self.silent_groups.release(&mut self.queue);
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
                    let call = self.charged(call);
                    if let Some(call) = self.begin_waiting(call) {
                        self.sessionless.push(call);
                    }
                }
            }
        }
        self.answered += filled.len();
        let count = withdrawn.len();
        withdrawn.iter_mut().for_each(|call| call.split(count, now));
        if count > 1 {
            return self.put_back(withdrawn);
        }
        let held = withdrawn.pop().map(|call| self.charged(call));
        if let Some(held) = held.and_then(|call| self.begin_waiting(call)) {
            let position = self
                .held
                .partition_point(|other| other.held_until <= held.held_until);
            self.held.insert(position, held);
        }
    }

    fn evicted(&mut self, mut calls: Vec<QueuedCall>, reason: Reason, is_untouched: bool) {
        let is_forgotten = matches!(reason, Reason::NoSession | Reason::SessionTooLow);
        let is_of_one_call = matches!(reason, Reason::InvalidBody | Reason::InvalidBodySize);
        if is_forgotten && is_untouched {
            self.put_back(calls);
        } else if is_forgotten {
            self.fail(calls, || LedgerClientError::Forgotten);
        } else if is_of_one_call && calls.len() > 1 {
            let half = calls.len().div_ceil(2);
            calls.iter_mut().for_each(|call| call.calls_max = half);
            self.put_back(calls);
        } else {
            self.fail(calls, || LedgerClientError::Refused(reason));
        }
    }

    fn charged(&self, mut call: QueuedCall) -> QueuedCall {
        call.charge = Some(Charge::new(&self.queued, call.elements.len()));
        call
    }

    /// Returns calls to the front of the queue, in their original order.
    fn put_back(&mut self, calls: Vec<QueuedCall>) {
        for call in calls.into_iter().rev() {
            self.queue.push_front(self.charged(call));
        }
    }

    fn fail(&mut self, calls: Vec<QueuedCall>, error: impl Fn() -> LedgerClientError) {
        for call in calls {
            self.end(call, Err(error()));
        }
    }

    /// Fails the calls that are not part of a request in flight.
    pub(super) fn fail_queued(&mut self, error: impl Fn() -> LedgerClientError) {
        self.queue.append(&mut self.silent_groups.parked);
        while let Some(call) = self.held.pop_front().or_else(|| self.queue.pop_front()) {
            self.end(call, Err(error()));
        }
    }

    /// Fails all calls. The caller must drop their requests.
    pub(super) fn fail_all(&mut self, error: impl Fn() -> LedgerClientError) {
        let mut calls = self.sessionless.take_all();
        for session in &mut self.sessions {
            session.sent_at = None;
            calls.append(&mut session.calls);
        }
        self.sessions.truncate(SESSIONS);
        self.fail(calls, &error);
        self.fail_queued(error);
        self.silent_groups.release(&mut self.queue);
    }

    /// Drops the reads and the repeated calls whose callers have stopped waiting, and takes slow reads out of their
    /// sessions. Returns the client ids of the requests that the worker must cancel.
    pub(super) fn sweep(&mut self, now: Time) -> Vec<u128> {
        let is_needless = |call: &QueuedCall| call.is_abandoned() && !call.writes();
        self.queue.retain(|call| !is_needless(call));
        for (.., repetitions) in self.originals.values_mut() {
            repetitions.retain(|call| !call.is_abandoned());
        }
        let mut cancelled = self.sessionless.drop_if(is_needless);
        let is_wanted = !self.queue.is_empty() || !self.held.is_empty();
        for at in 0..SESSIONS {
            let is_short = is_wanted
                && self
                    .sessions
                    .iter()
                    .all(|session| session.sent_at.is_some());
            let session = &mut self.sessions[at];
            let is_slow = session.calls.first().is_some_and(|call| !call.writes())
                && session
                    .sent_at
                    .is_some_and(|at| now.since(at) >= SLOW_READ_NS);
            let leaves = is_slow && (is_short || session.calls.len() > 1);
            // A gateway's protocol cannot cancel a request.
            let is_dropped = self.way != Way::Gateway
                && !session.calls.is_empty()
                && session.calls.iter().all(is_needless);
            if leaves || is_dropped {
                session.sent_at = None;
                cancelled.push(session.client);
                for call in std::mem::take(&mut session.calls)
                    .into_iter()
                    .filter(|call| !is_needless(call))
                {
                    self.sessionless.push(self.charged(call));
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
        for session in &mut self.sessions {
            let is_overdue = session
                .sent_at
                .is_some_and(|at| now.since(at) >= OVERDUE_NS);
            if is_overdue && !std::mem::replace(&mut session.is_probed, true) {
                let probes = session
                    .calls
                    .iter()
                    .flat_map(|call| self.silent_groups.probes_for(call));
                probes.for_each(|probe| self.sessionless.push(probe));
            }
        }
    }

    fn replace_stalled_session(&mut self, now: Time) {
        let is_stalled = |session: &Session| {
            session.calls.first().is_some_and(QueuedCall::writes)
                && session
                    .sent_at
                    .is_some_and(|at| now.since(at) >= STALLED_NS)
        };
        if let Some(at) = self.sessions[..SESSIONS].iter().position(is_stalled)
            && self.sessions.len() < SESSIONS + STALLED_MAX
        {
            let new = self.new_session();
            let stalled = std::mem::replace(&mut self.sessions[at], new);
            self.sessions.push(stalled);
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
