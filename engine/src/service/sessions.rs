//! Client sessions for the ledger, which execute each request at most once. A request is a list of batches, as in
//! TigerBeetle's protocol.
//!
//! [`Sessions`] is a state machine that wraps the ledger. It keeps the last reply to each client in the
//! [table](machine::sessions) that every state machine has, so that a retried request is executed at most once.
//!
//! | operation | purpose | body | reply |
//! |---:|---|---|---|
//! | 240 | register a session | nothing, or the client identity as u32 | a `Verdict` |
//! | 241 | look up a session (a read) | the client as u128 | the session, its last request, its client identity and the group's level as u32 each, or nothing |
//! | a [`Once`]'s `operation` | execute once | batches of events for the inner operation | batches of results, and a `Verdict` |
//! | a [`Once`]'s `told` | execute once | the same, followed by the session's client identity as u32 | the same |
//! | those of [`Claims`] | claim the ids of a request before it is executed | see [`claims`] | |
//!
//! Other operations go to the inner state machine unchanged. An entry's head holds the client's id
//! and the number `session << 32 | request`, which together form the idempotency key. The *client
//! identity* of a session, which the code calls its `origin`, says whom it belongs to
//! ([`origins`]). Group 0 assigns each session its number and identity, and the other groups learn
//! both from the session's first request.
//!
//! - A group executes each request number at most once, and repeats its reply byte for byte.
//! - An evicted session is never mistaken for a new one. A group refuses an unknown session unless the session's number
//!   is higher than that of every evicted session of the same client identity.
//! - A request from a gateway's client is executed only if the tables have capacity for all its events,
//!   because those clients use TigerBeetle's protocol, which has no status for a full table.
//! - A request is not executed while the inner state machine says that its events must wait for
//!   unfinished work, such as an open cross-group transaction. The client retries it later.
//! - In a group whose requests carry their callers' names, a session that belongs to a
//!   certificate's holder cannot be used by any other client.
//! - A group remembers at most [`SESSIONS_MAX`] sessions. A new session evicts the least recently used session of the
//!   client identity that has the most sessions.

pub mod claims;
pub mod origins;
mod preview;
pub mod redaction;

use std::borrow::Cow;
use std::sync::Arc;

use machine::caller::{self, Caller, NAMED};
use machine::hooks::{self, Hooks};
use machine::ids::Index;
use machine::levels::Features;
use machine::old_history::{OldHistory, Recall};
use machine::redaction::Redactor;
use machine::residency::Residency;
use machine::sender::Sender;
use machine::sessions::SESSIONS_MAX;
use machine::sessions::snapshot::Restoring;
use machine::sessions::table::{Asked, Found, Table};
pub use machine::sessions::{Outcome, Verdict, number};
use machine::state_machine::QueryProgress;
use machine::state_machine::{
    Admission, Asker, Command, QueryCost, QuerySlice, Refusal, RestoreError, StateMachine,
};
use net::tigerbeetle::batches::{self, Batches};
use zerocopy::little_endian::{U32, U128};
use zerocopy::{FromBytes, IntoBytes};

use crate::service::sessions::claims::Claims;
use crate::service::sessions::redaction::SessionRedactor;
pub use shard::operations::{REGISTER, SESSION_OF};

/// The description of an operation that is executed at most once per request number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Once {
    /// The operation's number, which the inner state machine must not use.
    pub operation: u8,
    /// An alternative number for the same operation. It signals that the body ends with the session's
    /// client identity, after the batches.
    pub told: u8,
    /// The operation that the inner state machine executes for each batch.
    pub inner: u8,
    /// The size in bytes of one event in the request.
    pub event_bytes: usize,
    /// The size in bytes of one result in the reply.
    pub result_bytes: usize,
}

/// Splits a reply into its results, its trailing `Verdict`, and that verdict's outcome. Returns `None`
/// if the trailer is missing or its outcome is not a value of `Outcome`.
#[must_use]
pub fn verdict(reply: &[u8]) -> Option<(&[u8], Verdict, Outcome)> {
    let (body, verdict) = Verdict::read_from_suffix(reply).ok()?;
    let outcome = match verdict.outcome.get() {
        0 => Outcome::Done,
        1 => Outcome::NoSession,
        2 => Outcome::Past,
        3 => Outcome::Superseded,
        _ => return None,
    };
    Some((body, verdict, outcome))
}

/// The outcome code that a reply has in place of an [`Outcome`] if a table is full. The request was neither executed
/// nor remembered, and may be retried.
const NO_ROOM: u32 = 4;

/// The outcome code that a reply has in place of an [`Outcome`] if the request needs data that a split has moved to
/// another group.
///
/// The group remembers this outcome like a reply, so that it executes no retry of the request.
const MOVED: u32 = 5;

/// Returns whether this reply to a [`Once`] says that the group will never execute the request.
#[must_use]
pub fn has_moved(reply: &[u8]) -> bool {
    Verdict::read_from_bytes(reply).is_ok_and(|verdict| verdict.outcome.get() == MOVED)
}

/// Returns whether this reply to a [`Once`] says that the request has to wait for unfinished work.
/// Such a reply has session 0 and also satisfies [`lacks_room`], because the client retries
/// the request in both cases.
#[must_use]
pub fn is_held(reply: &[u8]) -> bool {
    lacks_room(reply) && Verdict::read_from_bytes(reply).is_ok_and(|verdict| verdict.session == 0)
}

/// Returns whether this reply to a [`Once`] says that a table has no capacity for the request.
#[must_use]
pub fn lacks_room(reply: &[u8]) -> bool {
    Verdict::read_from_bytes(reply).is_ok_and(|verdict| verdict.outcome.get() == NO_ROOM)
}

/// A state machine that wraps another one and deduplicates the requests of client sessions.
#[derive(Debug)]
pub struct Sessions<M> {
    inner: M,
    table: Table,
    once: &'static [Once],
    claims: Option<&'static Claims>,
    restoring: Option<Restoring>,
    /// True if the last applied entry was a retry, which was answered with the remembered reply.
    has_repeated: bool,
}

impl<M: StateMachine> Sessions<M> {
    /// Wraps the empty state machine `inner`. `registers` must be true only in group 0, which
    /// assigns the session numbers.
    #[must_use]
    pub fn new(inner: M, once: &'static [Once], registers: bool) -> Self {
        Self {
            inner,
            table: Table::new(SESSIONS_MAX, registers),
            once,
            claims: None,
            restoring: None,
            has_repeated: false,
        }
    }

    /// Returns the wrapped state machine.
    #[must_use]
    pub fn inner(&self) -> &M {
        &self.inner
    }

    /// Forgets all sessions. Use it only on the state from which a new cluster starts. In an existing cluster,
    /// forgetting them could let a retried request be executed twice.
    pub fn forget_all(&mut self) {
        self.table.clear();
    }

    /// Returns the number of sessions that the group remembers.
    #[must_use]
    pub fn len(&self) -> usize {
        self.table.len()
    }

    /// Returns whether the group remembers no session.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.table.is_empty()
    }

    fn once<'a>(&self, operation: u8, payload: &'a [u8]) -> Option<(Once, &'a [u8], Option<u32>)> {
        let claim = || find_once(&[self.claims()?.claim], operation, payload);
        find_once(self.once, operation, payload).or_else(claim)
    }

    /// Splits a request into its caller's name, if it has one, and the actual operation and
    /// payload.
    fn split<'a>(&self, operation: u8, payload: &'a [u8]) -> (Option<Caller>, u8, &'a [u8]) {
        match operation == NAMED && self.inner.hooks().admitting.needs_caller(NAMED) {
            true => caller::split(operation, payload),
            false => (None, operation, payload),
        }
    }

    /// Acts as [`find_once`] for a request that may name its caller.
    fn named_once<'a>(
        &self,
        operation: u8,
        payload: &'a [u8],
    ) -> Option<(Once, &'a [u8], Option<u32>)> {
        let (_, operation, payload) = self.split(operation, payload);
        self.once(operation, payload)
    }

    /// Returns whether a request uses a session that belongs to another client's certificate. A
    /// keep-alive (request number 0) is exempt, because it names no caller and executes nothing.
    fn is_anothers(&self, caller: Option<Caller>, requester: Asker) -> bool {
        let caller = caller.filter(|caller| caller.is_client() && requester.number as u32 != 0);
        let known = || Some((caller?, self.table.session_of(requester.client)?));
        known().is_some_and(|(caller, [.., origin])| origins::is_anothers(origin, &caller))
    }

    /// Returns whether this is a new request from a gateway's client, and a table lacks the capacity for its events.
    fn has_to_wait(
        &self,
        once: Once,
        origin: Option<u32>,
        requester: Asker,
        payload: &[u8],
    ) -> bool {
        let batches = Batches::parse(payload, once.event_bytes);
        let waiting = self.inner.hooks().waiting;
        if !batches.is_ok_and(|batches| !waiting.has_room(once.inner, batches.elements())) {
            return false;
        }
        let [session, request, known] = self.table.session_of(requester.client).unwrap_or_default();
        let origin = origin.unwrap_or(known);
        let is_certified = self.certifies_origins() && origins::is_of_ledger_client(origin);
        origin != 0 && !is_certified && requester.number > number(session, request)
    }

    #[inline]
    fn has_moved(&self, once: Once, requester: Asker, payload: &[u8]) -> bool {
        let ownership = self.inner.hooks().placement.ownership();
        ownership.is_some_and(|ownership| {
            let batches = Batches::parse(payload, once.event_bytes);
            batches.is_ok_and(|all| {
                ownership.refuses_in_session(once.inner, all.elements())
                    || ownership.needs_claim(once.inner, all.elements())
                        && self.table.claim_of(requester).is_none()
            })
        })
    }

    fn features(&self) -> Features {
        Features::of(self.inner.hooks().health.level())
    }

    fn certifies_origins(&self) -> bool {
        self.features().certified_sessions
    }

    /// Rewrites a session's request to carry `origin`, the sender's true client identity. Returns
    /// `None` if the request already has that identity or needs none.
    fn with_origin(&self, origin: u32, operation: u8, payload: &[u8]) -> Option<(u8, Vec<u8>)> {
        if operation == REGISTER {
            let is_valid = self.admit(operation, payload).is_ok();
            return is_valid.then(|| (REGISTER, origin.to_le_bytes().to_vec()));
        }
        let (once, batches, claimed) = self.once(operation, payload)?;
        // Group 0 creates sessions only by registration, so it needs no client identity in other
        // requests.
        let is_true = claimed.map_or(self.table.registers(), |claimed| claimed == origin);
        (!is_true).then(|| (once.told, [batches, &origin.to_le_bytes()].concat()))
    }

    /// Returns the events of a new request if they have to wait for unfinished work in the inner state
    /// machine.
    fn held_events<'a>(
        &self,
        once: Once,
        requester: Asker,
        payload: &'a [u8],
    ) -> Option<Cow<'a, [u8]>> {
        self.inner.hooks().waiting.is_unfinished().then_some(())?;
        let batches = Batches::parse(payload, once.event_bytes).ok()?;
        let events = match batches.len() > 1 && self.features().fair_waiting {
            true => Cow::Owned(joined(once, &batches)),
            false => Cow::Borrowed(batches.elements()),
        };
        let is_new = || {
            let [session, request, _] = self.table.session_of(requester.client).unwrap_or_default();
            requester.number > number(session, request)
        };
        (self.inner.hooks().waiting.is_held(once.inner, &events) && is_new()).then_some(events)
    }

    fn register(&mut self, requester: Asker, command: Command<'_>, reply: &mut Vec<u8>) {
        let origin = U32::read_from_bytes(command.payload).map_or(0, U32::get);
        match self
            .table
            .register(requester.client, origin, command.index.0)
        {
            Found::New(session) => {
                let start = reply.len();
                judge(reply, command, session, Outcome::Done);
                self.table
                    .keep(requester.client, 0, command.index.0, &reply[start..]);
            }
            Found::Repeated(kept) => reply.extend_from_slice(kept),
            Found::Refused(outcome) => judge(reply, command, 0, outcome),
        }
    }

    fn carry_out(
        &mut self,
        once: Once,
        origin: Option<u32>,
        caller: Option<Caller>,
        requester: Asker,
        command: Command<'_>,
        reply: &mut Vec<u8>,
    ) {
        let (session, request) = ((requester.number >> 32) as u32, requester.number as u32);
        if caller.is_none() && self.inner.hooks().admitting.needs_caller(once.inner) {
            return;
        }
        if self.is_anothers(caller, requester) {
            return judge(reply, command, session, Outcome::NoSession);
        }
        let request_id = Asked {
            client: requester.client,
            session,
            request,
            origin,
        };
        if self.is_claim(once) {
            return self.claim(&request_id, requester, command, reply);
        }
        let has_moved = self.has_moved(once, requester, command.payload);
        if !has_moved && self.has_to_wait(once, origin, requester, command.payload) {
            return write_verdict(reply, command, session, NO_ROOM);
        }
        if !has_moved && let Some(payload) = &self.held_events(once, requester, command.payload) {
            let operation = once.inner;
            self.inner.hooks_mut().note_held(Command {
                operation,
                payload,
                ..command
            });
            return write_verdict(reply, command, 0, NO_ROOM);
        }
        match self.table.find(&request_id, command.index.0) {
            Found::New(session) => {
                let start = reply.len();
                if has_moved {
                    write_verdict(reply, command, session, MOVED);
                } else {
                    self.run(once, caller, command, reply);
                    judge(reply, command, session, Outcome::Done);
                }
                self.table
                    .keep(requester.client, request, command.index.0, &reply[start..]);
            }
            Found::Repeated(kept) => {
                reply.extend_from_slice(kept);
                self.has_repeated = request != 0;
            }
            Found::Refused(outcome) => judge(reply, command, session, outcome),
        }
    }

    /// Applies each batch of a request as a separate command. A payload that is not a list of
    /// batches is ignored, since admission would have refused it.
    fn run(
        &mut self,
        once: Once,
        caller: Option<Caller>,
        command: Command<'_>,
        reply: &mut Vec<u8>,
    ) {
        let Ok(batches) = Batches::parse(command.payload, once.event_bytes) else {
            return;
        };
        let may_be_held = batches.len() > 1 && self.inner.hooks().waiting.is_unfinished();
        if may_be_held {
            self.inner.hooks_mut().note_batches(Some(Command {
                operation: once.inner,
                payload: &joined(once, &batches),
                ..command
            }));
        }
        let start = reply.len();
        let mut counts = Vec::with_capacity(batches.len());
        for payload in batches.iter() {
            let before = reply.len();
            let command = Command {
                operation: once.inner,
                payload,
                ..command
            };
            match caller {
                Some(caller) => self.inner.hooks_mut().apply_named(caller, command, reply),
                None => self.inner.apply(command, reply),
            }
            let results = (reply.len() - before) / once.result_bytes;
            counts.push(u16::try_from(results).expect("no batch has more results than events"));
        }
        batches::close(reply, start, &counts, once.result_bytes);
        if may_be_held {
            self.inner.hooks_mut().note_batches(None);
        }
    }
}

/// Returns the events of all batches. An empty event between two batches keeps an unclosed chain of linked
/// events from continuing into the next batch.
fn joined(once: Once, batches: &Batches<'_>) -> Vec<u8> {
    Vec::from_iter(batches.iter()).join(&vec![0; once.event_bytes][..])
}

/// Returns the `Once` that describes an operation, the batches in its payload, and the
/// session's client identity if the payload has one. Returns `None` for other operations.
#[inline]
fn find_once<'a>(
    all: &[Once],
    operation: u8,
    payload: &'a [u8],
) -> Option<(Once, &'a [u8], Option<u32>)> {
    let mut all = all.iter();
    let once = *all.find(|once| [once.operation, once.told].contains(&operation))?;
    if operation == once.operation {
        return Some((once, payload, None));
    }
    // A payload that is too short for a client identity yields no batches, and is later refused
    // as malformed.
    let suffix = U32::read_from_suffix(payload).ok();
    Some(suffix.map_or((once, &[], None), |(batches, origin)| {
        (once, batches, Some(origin.get()))
    }))
}

fn judge(reply: &mut Vec<u8>, command: Command<'_>, session: u32, outcome: Outcome) {
    write_verdict(reply, command, session, outcome as u32);
}

fn write_verdict(reply: &mut Vec<u8>, command: Command<'_>, session: u32, outcome: u32) {
    let verdict = Verdict {
        index: command.index.0.into(),
        time: command.time.max(1).into(),
        session: session.into(),
        outcome: outcome.into(),
    };
    reply.extend_from_slice(verdict.as_bytes());
}

// Every method must be forwarded, because a default method would hide the inner state machine's
// implementation.
#[deny(clippy::missing_trait_methods)]
impl<M: StateMachine> StateMachine for Sessions<M> {
    fn name() -> &'static str {
        M::name()
    }

    fn admit(&self, operation: u8, payload: &[u8]) -> Result<Admission, Refusal> {
        let fits = |fits: bool, admission| fits.then_some(admission).ok_or(Refusal::MalformedBody);
        match operation {
            REGISTER => fits(
                payload.is_empty() || payload.len() == size_of::<U32>(),
                Admission::Write,
            ),
            SESSION_OF => fits(payload.len() == size_of::<U128>(), Admission::Read),
            _ if self.is_revocation(operation) => fits(claims::fits(payload), Admission::Write),
            _ => match self.named_once(operation, payload) {
                None => self.inner.admit(operation, payload),
                Some((once, payload, _)) => {
                    let batches = Batches::parse(payload, once.event_bytes)
                        .map_err(|_| Refusal::MalformedBody)?;
                    for batch in batches.iter() {
                        match self.inner.admit(once.inner, batch) {
                            // Do not refuse a session's request here because a table is full. Each event gets its own
                            // result instead.
                            Ok(_) | Err(Refusal::Full) => {}
                            Err(refusal) => return Err(refusal),
                        }
                    }
                    Ok(Admission::Write)
                }
            },
        }
    }

    fn apply(&mut self, command: Command<'_>, reply: &mut Vec<u8>) {
        self.apply_for(Asker::default(), command, reply);
    }

    fn apply_for(&mut self, requester: Asker, command: Command<'_>, reply: &mut Vec<u8>) {
        let (caller, operation, payload) = self.split(command.operation, command.payload);
        if command.operation == REGISTER {
            self.register(requester, command, reply);
        } else if self.is_revocation(command.operation) {
            self.revoke(command);
        } else if let Some((once, payload, origin)) = self.once(operation, payload) {
            let command = Command { payload, ..command };
            self.carry_out(once, origin, caller, requester, command, reply);
        } else {
            self.inner.apply_for(requester, command, reply);
        }
    }

    fn query(&self, operation: u8, payload: &[u8], reply: &mut Vec<u8>) {
        if self.meets_claim(operation, payload) {
            return reply.extend_from_slice(claims::IS_CLAIMED);
        } else if operation != SESSION_OF {
            return self.inner.query(operation, payload, reply);
        }
        if let Ok(client) = U128::read_from_bytes(payload)
            && let Some(of) = self.table.session_of(client.get())
        {
            for number in of.into_iter().chain([self.features().level.into()]) {
                reply.extend_from_slice(&number.to_le_bytes());
            }
            self.append_setting(reply);
        }
    }

    fn query_cost(&self, operation: u8, payload: &[u8]) -> QueryCost {
        match operation {
            SESSION_OF => QueryCost::new(4 * size_of::<U32>() + 1, false),
            _ => self.inner.query_cost(operation, payload),
        }
    }

    fn query_slice(&mut self, slice: QuerySlice<'_>) -> Option<Index> {
        let is_claimed =
            slice.progress.is_none() && self.meets_claim(slice.operation, slice.payload);
        if slice.operation != SESSION_OF && !is_claimed {
            return self.inner.query_slice(slice);
        }
        self.query(slice.operation, slice.payload, slice.reply);
        Some(slice.applied)
    }

    fn digest(&self) -> u128 {
        self.table.digest(self.inner.digest())
    }

    fn begin_snapshot(&mut self) -> bool {
        self.table.freeze();
        let begun = self.inner.begin_snapshot();
        if !begun {
            self.table.thaw();
        }
        begun
    }

    fn next_snapshot_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        if self.table.next_frozen_piece(budget, piece) {
            return false;
        }
        self.inner.next_snapshot_piece(budget, piece)
    }

    fn abandon_snapshot(&mut self) {
        self.table.thaw();
        self.inner.abandon_snapshot();
    }

    fn begin_restore(&mut self) {
        self.table.clear();
        self.restoring = Some(Restoring::default());
        self.inner.begin_restore();
    }

    fn restore_piece(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        let restoring = self.restoring.as_mut().ok_or(RestoreError::Incomplete)?;
        let rest = restoring.take(piece, &mut self.table)?;
        if rest.is_empty() {
            return Ok(());
        }
        self.inner.restore_piece(rest)
    }

    fn end_restore(&mut self) -> Result<(), RestoreError> {
        match self.restoring.take() {
            Some(restoring) if restoring.is_done() => self.inner.end_restore(),
            _ => Err(RestoreError::Incomplete),
        }
    }

    machine::forward_chapters!(inner);

    fn old_history(&self) -> Option<&dyn OldHistory> {
        self.inner.old_history()
    }

    fn old_history_mut(&mut self) -> Option<&mut dyn OldHistory> {
        self.inner.old_history_mut()
    }

    fn recall(&mut self, operation: u8, payload: &[u8], progress: &mut QueryProgress) -> Recall {
        let Some((once, batches, _)) = self.named_once(operation, payload) else {
            return self.inner.recall(operation, payload, progress);
        };
        let batches = Batches::parse(batches, once.event_bytes);
        let events = batches.as_ref().map_or(&[][..], Batches::elements);
        self.inner.recall(once.inner, events, progress)
    }

    fn hooks(&self) -> Hooks<'_> {
        Hooks {
            admitting: self,
            secrets: self,
            ..self.inner.hooks()
        }
    }

    fn hooks_mut(&mut self) -> &mut dyn hooks::Upkeep {
        self
    }
}

impl<M: StateMachine> hooks::Admitting for Sessions<M> {
    fn wrapped(&self) -> Option<&dyn hooks::Admitting> {
        Some(self.inner.hooks().admitting)
    }

    fn admit_for(
        &self,
        requester: Asker,
        operation: u8,
        payload: &[u8],
    ) -> Option<Result<Admission, Refusal>> {
        let (once, batches, origin) = self.named_once(operation, payload)?;
        self.has_to_wait(once, origin, requester, batches)
            .then_some(Err(Refusal::Full))
    }

    fn recognises_repetitions(&self) -> bool {
        true
    }

    fn confine(&self, sender: Sender, operation: u8, payload: &[u8]) -> Option<(u8, Vec<u8>)> {
        if operation != REGISTER && self.once(operation, payload).is_none() {
            return self
                .inner
                .hooks()
                .admitting
                .confine(sender, operation, payload);
        }
        if sender.only_reads || !self.certifies_origins() {
            return None;
        }
        self.with_origin(origins::of_ledger_client(sender.name), operation, payload)
    }

    fn needs_caller(&self, operation: u8) -> bool {
        let once = self.once(operation, &[]);
        self.inner
            .hooks()
            .admitting
            .needs_caller(once.map_or(operation, |(once, ..)| once.inner))
    }

    /// Only a session's request is deferred for a failed site, because only a session could hold up other calls.
    fn expected_sites(&self, operation: u8, payload: &[u8]) -> u8 {
        let (caller, operation, payload) = self.split(operation, payload);
        let expected = || {
            let (once, batches, _) = self.once(operation, payload)?;
            let events = Batches::parse(batches, once.event_bytes).ok()?.elements();
            Some(
                self.inner
                    .hooks()
                    .admitting
                    .expected_sites(NAMED, &caller?.name(once.inner, events)),
            )
        };
        expected().unwrap_or(0)
    }
}

impl<M: StateMachine> hooks::Secrets for Sessions<M> {
    fn wrapped(&self) -> Option<&dyn hooks::Secrets> {
        Some(self.inner.hooks().secrets)
    }

    fn encrypt(&self, operation: u8, payload: &[u8]) -> Option<Vec<u8>> {
        let Some((once, batches, _)) = self.named_once(operation, payload) else {
            return self.inner.hooks().secrets.encrypt(operation, payload);
        };
        // The batches lie one after the other at the start of the payload.
        let (mut copy, mut start) = (None, 0);
        for batch in Batches::parse(batches, once.event_bytes).ok()?.iter() {
            if let Some(encrypted) = self.inner.hooks().secrets.encrypt(once.inner, batch) {
                let copy = copy.get_or_insert_with(|| payload.to_vec());
                copy[start..][..batch.len()].copy_from_slice(&encrypted);
            }
            start += batch.len();
        }
        copy
    }

    fn has_executed(&self, requester: Asker, operation: u8, payload: &[u8]) -> bool {
        if self.named_once(operation, payload).is_none() {
            return self
                .inner
                .hooks()
                .secrets
                .has_executed(requester, operation, payload);
        }
        let last = self.table.session_of(requester.client);
        last.is_some_and(|[session, request, _]| requester.number <= number(session, request))
    }

    fn redactor(&self, after: u64) -> Option<Arc<dyn Redactor>> {
        let inner = self.inner.hooks().secrets.redactor(after)?;
        Some(Arc::new(SessionRedactor::new(inner, self.once)))
    }
}

impl<M: StateMachine> hooks::Upkeep for Sessions<M> {
    fn wrapped(&mut self) -> Option<&mut dyn hooks::Upkeep> {
        Some(self.inner.hooks_mut())
    }

    fn take_sites(&mut self) -> u8 {
        // A rule may demand copies at several sites before the reply. For a retry, it is unknown which rules the
        // original request matched, so use the highest number of sites in any rule. The original entry precedes this
        // one, so a site that has this entry has the original too.
        let repeated = std::mem::take(&mut self.has_repeated)
            .then(|| self.inner.hooks().placement.residency());
        let most = repeated.flatten().map_or(0, Residency::sites_max);
        self.inner.hooks_mut().take_sites().max(most)
    }
}
