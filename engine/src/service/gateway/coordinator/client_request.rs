//! The state machine of one client request in flight, from its session check to its reply.
//!
//! - A request passes through phases, and a phase ends when all its sub-requests are answered.
//! - Each group stores its reply to a write, so every retry gets the same bytes.

use std::collections::VecDeque;

use std::net::Ipv4Addr;

use bytes::Bytes;
use ledger::instruction::operation::{RESERVE, RESOLVE};
use ledger::status::CreateResult;
use net::request::{Consistency, ReplyHead, RequestHead};
use net::tigerbeetle::Release;
use net::tigerbeetle::batches::Batches;
use net::tigerbeetle::message::{Message, Reason, Reply, Request};
use net::tigerbeetle::older::Older;
use net::tigerbeetle::operation::{self, Shape};
use raft::caller::Caller;
use raft::ids::Time;
use raft::levels::{Features, ORIGINS_LEVEL};
use shard::sessions::{self, Outcome};
use transaction::{address, votes};

use crate::service::gateway::coordinator::plan::{self, Ask, Phase};
use crate::service::gateway::coordinator::{ClientConnectionId, Coordinator, Effect, Known};
use crate::service::gateway::limits;
use crate::service::gateway::origins::{Origin, origin_of};
use crate::service::gateway::route::{self, Ledgers};

/// The part of a client request that one group answers.
#[derive(Debug)]
pub(super) struct SubRequest {
    /// The id of the client request that this belongs to, or 0 for the coordinator's own poll for
    /// the leader.
    pub(super) in_flight: u64,
    pub(super) part: usize,
    pub(super) group: u64,
    pub(super) operation: u8,
    pub(super) consistency: Consistency,
    /// The client id and the request number for the request header, by which a group recognises a
    /// retry.
    pub(super) asker: (u128, u64),
    pub(super) body: Bytes,
    pub(super) crc: u32,
    pub(super) tries: u32,
    /// The number of tries that a core has refused. A refused copy is never executed.
    pub(super) refusals: u32,
    pub(super) began_at: Time,
    /// True if it may share a message with others; see [`super::joining`].
    pub(super) may_join: bool,
    pub(super) state: SubRequestState,
}

impl SubRequest {
    /// Returns a linearizable sub-request that belongs to no client, and has not been sent.
    pub(super) fn new(ask: Ask, now: Time) -> Self {
        Self {
            in_flight: 0,
            part: 0,
            group: ask.group,
            operation: ask.operation,
            consistency: Consistency::Linearizable,
            asker: (0, 0),
            crc: net::checksum::crc(&ask.body),
            may_join: false,
            body: ask.body,
            tries: 0,
            refusals: 0,
            began_at: now,
            state: SubRequestState::Asked(0, now),
        }
    }

    /// Returns the header with which the sub-request is sent under this id at this time.
    pub(super) fn head(&self, id: u64, at: Time) -> RequestHead {
        let (client, number) = self.asker;
        RequestHead {
            id,
            group: address::group(self.group),
            operation: self.operation,
            consistency: self.consistency,
            sent_at: at.0,
            client,
            number,
        }
    }
}

/// The progress of a sub-request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SubRequestState {
    /// The sub-request was sent to the node with this index, at this time.
    Asked(usize, Time),
    /// The sub-request will be sent at this time.
    Waits(Time),
}

/// A client request that the coordinator has accepted and not yet answered.
#[derive(Debug)]
pub(super) struct ClientRequest {
    /// The connection that gets the reply.
    pub(super) connection: ClientConnectionId,
    /// The connection against whose limits the request counts.
    pub(super) opened_by: ClientConnectionId,
    pub(super) caller: Option<Caller>,
    /// True while the request is a read that the own node may answer with bounded staleness.
    pub(super) may_be_stale: bool,
    pub(super) request: Request,
    pub(super) body: Bytes,
    /// The ids of the current phase's sub-requests.
    pub(super) sub_requests: Vec<u64>,
    release: Release,
    /// The original operation, if the client uses an older protocol release and `request` was
    /// translated.
    older: Option<Older>,
    shape: Option<Shape>,
    /// The origin from which the client's session was registered.
    origin: Origin,
    /// The format level of group 0, copied from the cached session ([`Known::level`]).
    pub(super) level: Option<u32>,
    /// True once it was examined whether the request must wait for the end of level 0.
    pub(super) has_checked_founding: bool,
    pub(super) phase: Phase,
    pub(super) answers: Vec<Option<Bytes>>,
    left: usize,
    /// Set once a group has permanently rejected its part of this write. It holds the eviction reason for the
    /// first rejection, and counts the rejected parts.
    pub(super) refused: Option<(Reason, usize)>,
    /// The time of the last answer to a sub-request.
    pub(super) heard_at: Time,
    /// The highest log index among the answers so far. For a registration, it is the new session's
    /// number.
    index: u64,
    pub(super) time: u64,
}

impl ClientRequest {
    pub(super) fn new(
        connection: ClientConnectionId,
        (release, older): (Release, Option<Older>),
        request: Request,
        shape: Option<Shape>,
        body: Bytes,
    ) -> Self {
        Self {
            connection,
            opened_by: connection,
            caller: None,
            may_be_stale: false,
            request,
            body,
            sub_requests: Vec::new(),
            release,
            older,
            shape,
            origin: 0,
            level: None,
            has_checked_founding: false,
            phase: Phase::Session,
            answers: Vec::new(),
            left: 0,
            refused: None,
            heard_at: Time(0),
            index: 0,
            time: 0,
        }
    }

    pub(super) fn by(self, caller: Option<Caller>, may_be_stale: bool) -> Self {
        Self {
            caller,
            may_be_stale,
            ..self
        }
    }

    /// Returns the origin of the session that this request registers. A session that serves many callers
    /// is registered for [`Caller::LOCAL`], and must not count as that of a local user.
    fn new_origin(&self) -> Origin {
        match self.caller {
            Some(Caller::LOCAL) => origin_of(Ipv4Addr::LOCALHOST.into()),
            _ => self.connection.origin,
        }
    }

    pub(super) fn shape(&self) -> Shape {
        self.shape.expect("an operation that was not objected to")
    }

    pub(super) fn session(&self) -> u32 {
        u32::try_from(self.request.session).unwrap_or(u32::MAX)
    }

    /// Returns true if this request's chains use the protocol of level 5.
    pub(super) fn has_intents(&self) -> bool {
        Features::of(self.level.unwrap_or(0)).intents
    }

    /// Returns true if the request creates accounts whose ids must be new to all of these groups.
    pub(super) fn checks_ids(&self, groups: u64) -> bool {
        self.request.operation == operation::CREATE_ACCOUNTS
            && groups > 1
            && Features::of(self.level.unwrap_or(0)).unique_account_ids
    }

    /// Drops the rows of the answers so far that cannot be part of the reply to a query.
    pub(super) fn trim(&mut self) {
        if let Phase::Read(reading) = &self.phase {
            reading.trim(&mut self.answers);
        }
    }

    fn answers(&self) -> Vec<Bytes> {
        let answers = self.answers.iter();
        answers
            .map(|answer| answer.clone().expect("every part is answered"))
            .collect()
    }
}

impl Coordinator {
    /// Starts a client request: registers a session, checks the session with group 0, or goes ahead
    /// if the session is cached.
    pub(super) fn begin(&mut self, id: u64, now: Time, out: &mut Vec<Effect>) {
        let in_flight = &self.in_flight[&id];
        let request = &in_flight.request;
        if request.operation == operation::REGISTER {
            return self.enter(
                id,
                Phase::Register,
                vec![plan::register(in_flight.new_origin())],
                now,
                out,
            );
        }
        if in_flight.is_without_session() {
            self.in_flight.get_mut(&id).expect("it is under way").level =
                Some(ORIGINS_LEVEL.into());
            return self.split(id, now, out);
        }
        // Account ids must be unique from the moment at which the cluster has reached that level.
        let needs_level = request.operation == operation::CREATE_ACCOUNTS && self.layout.groups > 1;
        let known = self.known.get_mut(&request.client).filter(|known| {
            u64::from(known.session) == request.session
                && now.since(known.checked_at) < limits::KNOWN_NS
                && (!needs_level || Features::of(known.level.unwrap_or(0)).unique_account_ids)
        });
        match known {
            Some(known) => {
                known.number = request.number;
                let known = *known;
                self.carry_out(id, known, now, out);
            }
            None => {
                let ask = plan::session_of(request.client);
                self.enter(id, Phase::Session, vec![ask], now, out);
            }
        }
    }

    /// Continues with a request whose session is valid.
    fn carry_out(&mut self, id: u64, known: Known, now: Time, out: &mut Vec<Effect>) {
        let in_flight = self.in_flight.get_mut(&id).expect("it is under way");
        (in_flight.origin, in_flight.level) = (known.origin, known.level);
        if !self.awaits_founding(id, now, out) && !self.claim(id, now, out) {
            self.split(id, now, out);
        }
    }

    fn ledgers_for(&self, request: &ClientRequest) -> Ledgers<'_> {
        Ledgers {
            groups: self.layout.groups,
            abroad: self.abroad.as_ref(),
            has_intents: request.has_intents(),
            checks_ids: request.checks_ids(self.layout.groups),
            chains: self.chains_of(request),
        }
    }

    /// Splits a request into sub-requests, and sends them.
    pub(super) fn split(&mut self, id: u64, now: Time, out: &mut Vec<Effect>) {
        let in_flight = &self.in_flight[&id];
        let origin = in_flight.origin;
        let shape = in_flight.shape();
        let operation = in_flight.request.operation;
        let ledgers = self.ledgers_for(in_flight);
        let (phase, asks) = plan::parts(operation, shape, &in_flight.body, ledgers, origin);
        self.enter(id, phase, asks, now, out);
    }

    pub(super) fn enter(
        &mut self,
        id: u64,
        phase: Phase,
        asks: Vec<Ask>,
        now: Time,
        out: &mut Vec<Effect>,
    ) {
        let in_flight = self.in_flight.get_mut(&id).expect("it is under way");
        // A query must see everything up to the time that it has closed.
        in_flight.may_be_stale &= !matches!(phase, Phase::Close(_));
        in_flight.phase = phase;
        in_flight.left = asks.len();
        in_flight.answers = vec![None; asks.len()];
        in_flight.sub_requests = (1..).map(|at| self.next + at).take(asks.len()).collect();
        let (client, session) = (in_flight.request.client, in_flight.session());
        let number = match in_flight.request.operation {
            operation::REGISTER => 0,
            _ => sessions::number(session, in_flight.request.number),
        };
        let pause_ns = in_flight.phase.pause_ns();
        let shows_session = in_flight.phase.shows_session();
        let may_join = in_flight.is_without_session() && matches!(in_flight.phase, Phase::Cross(_));
        let (is_read, mut reads) = (matches!(in_flight.phase, Phase::Read(_)), VecDeque::new());
        let only_group = in_flight.only_ledger().filter(|_| is_read);
        let only_group = only_group.map(|ledger| route::group_of(ledger, self.layout.groups));
        let is_skipped = |ask: &Ask| only_group.is_some_and(|group| group != ask.group);
        for (answer, _) in in_flight
            .answers
            .iter_mut()
            .zip(&asks)
            .filter(|(_, ask)| is_skipped(ask))
        {
            (*answer, in_flight.left) = (Some(Bytes::new()), in_flight.left - 1);
        }
        let is_empty = in_flight.left == 0;
        for (part, ask) in asks.into_iter().enumerate() {
            if shows_session {
                self.presence.writes(client, ask.group);
            }
            self.next += 1;
            if is_skipped(&ask) {
                continue;
            }
            let sub_request = SubRequest {
                in_flight: id,
                part,
                asker: (client, number),
                may_join: may_join
                    && [RESERVE, RESOLVE].contains(&ask.operation)
                    && !votes::awaits_votes(ask.operation, &ask.body),
                ..SubRequest::new(ask, now)
            };
            if is_read {
                reads.push_back((self.next, sub_request));
                continue;
            }
            self.sub_requests.insert(self.next, sub_request);
            self.begin_to_ask(self.next, pause_ns, now, out);
        }
        if is_empty {
            self.phase_done(id, now, out);
        } else if is_read {
            self.begin_read(id, reads, now, out);
        }
    }

    /// Checks the session's verdict in the answer to one sub-request, and records the answer.
    pub(super) fn part_done(
        &mut self,
        id: u64,
        part: usize,
        head: &ReplyHead,
        body: Bytes,
        now: Time,
        out: &mut Vec<Effect>,
    ) {
        let Some(in_flight) = self.in_flight.get_mut(&id) else {
            return;
        };
        let answer = if in_flight.phase.judges() {
            let Some((results, verdict, outcome)) = sessions::verdict(&body) else {
                return self.end_with(id, Reason::InvalidBody, out);
            };
            match outcome {
                Outcome::Done => {}
                Outcome::NoSession => return self.end_with(id, Reason::NoSession, out),
                Outcome::Superseded => return self.end_with(id, Reason::SessionTooLow, out),
                Outcome::Past => {
                    self.counters.ignored.add(1);
                    self.close(id);
                    return;
                }
            }
            if in_flight.phase.is_write() {
                let is_first = verdict.index.get() == head.index;
                self.ways.carried_out(in_flight.request.client, is_first);
            }
            in_flight.time = in_flight.time.max(verdict.time.get());
            in_flight.index = match in_flight.phase {
                Phase::Register => verdict.session.get().into(),
                _ => in_flight.index.max(verdict.index.get()),
            };
            let is_empty = || {
                Batches::parse(results, size_of::<CreateResult>())
                    .is_ok_and(|all| all.elements().is_empty())
            };
            let withdrawn =
                (in_flight.is_of_ledger_client() && is_empty()).then(|| in_flight.withdrawn(part));
            withdrawn
                .flatten()
                .unwrap_or_else(|| body.slice(..results.len()))
        } else {
            // A repeated request gets the same reply from a thread that must first check the session.
            if !matches!(in_flight.phase, Phase::Session) {
                in_flight.index = in_flight.index.max(head.index);
            }
            body
        };
        self.keep_answer(id, part, answer, now, out);
    }

    /// Records the answer to one sub-request, and ends the phase if it was the last one.
    pub(super) fn keep_answer(
        &mut self,
        id: u64,
        part: usize,
        answer: Bytes,
        now: Time,
        out: &mut Vec<Effect>,
    ) {
        let in_flight = self.in_flight.get_mut(&id).expect("it is under way");
        let bytes = answer.len();
        in_flight.answers[part] = Some(answer);
        in_flight.left -= 1;
        in_flight.heard_at = now;
        match in_flight.left {
            0 => self.phase_done(id, now, out),
            _ => self.part_read(id, bytes, now, out),
        }
    }

    fn phase_done(&mut self, id: u64, now: Time, out: &mut Vec<Effect>) {
        let in_flight = &self.in_flight[&id];
        let answers = in_flight.answers();
        match in_flight.refused {
            Some((reason, parts)) if parts == answers.len() => {
                return self.end_with(id, reason, out);
            }
            // Other groups have executed their parts. `NoSession` is the only eviction reason that tells the
            // client that the outcome is unknown.
            Some(_) => return self.end_with(id, Reason::NoSession, out),
            None => {}
        }
        match &in_flight.phase {
            Phase::Session => self.session_told(id, &answers[0], now, out),
            Phase::Register => {
                let known = Known {
                    session: u32::try_from(in_flight.index).unwrap_or(u32::MAX),
                    origin: in_flight.connection.origin,
                    release: in_flight.release,
                    checked_at: now,
                    number: 0,
                    level: None,
                };
                self.presence.given(known.session);
                let (connection, client) = (in_flight.connection, in_flight.request.client);
                self.presence.seen(connection, client, known.session.into());
                // Requests that reach several groups need the level, and the origin: another
                // gateway may have registered the session first. Group 0 is asked for both.
                if self.layout.groups == 1 && self.abroad.is_none() {
                    self.remember(id, known);
                }
                self.reply(id, plan::registered(known.release), out);
            }
            Phase::Lookups(lookups) => {
                let among = self.ledgers_for(in_flight);
                let Some(spread) = lookups.spread(&in_flight.body, among, &answers) else {
                    return self.end_with(id, Reason::InvalidBody, out);
                };
                let (phase, asks) =
                    plan::spread(in_flight.request.operation, spread, in_flight.origin);
                self.enter(id, phase, asks, now, out);
            }
            Phase::Whole => self.reply_created(id, Some(answers[0].clone()), out),
            Phase::Spread(_) | Phase::Cross(_) => self.cross(id, answers, now, out),
            Phase::AccountIds => self.account_ids_told(id, &answers, now, out),
            Phase::Founding => {
                self.known.remove(&in_flight.request.client);
                self.begin(id, now, out);
            }
            Phase::Claim => self.claim_told(id, &answers[0], now, out),
            Phase::Close(_) => self.closed(id, &answers, now, out),
            Phase::Read(reading) => {
                let joined = reading.join(&in_flight.body, &answers, in_flight.wants_duplicates());
                self.reply_joined(id, joined, out);
            }
        }
    }

    /// Replies to a create request. If a group below level 2 has reported a full table, the gateway
    /// evicts the session, because TigerBeetle clients abort on unknown statuses.
    pub(super) fn reply_created(&mut self, id: u64, joined: Option<Bytes>, out: &mut Vec<Effect>) {
        let knows_all_statuses = self.place.is_none()
            || self
                .in_flight
                .get(&id)
                .is_some_and(ClientRequest::is_of_ledger_client);
        match joined {
            Some(body) if !knows_all_statuses && route::is_full(&body) => {
                self.end_with(id, Reason::InvalidBody, out)
            }
            joined => self.reply_joined(id, joined, out),
        }
    }

    fn reply_joined(&mut self, id: u64, joined: Option<Bytes>, out: &mut Vec<Effect>) {
        match joined {
            Some(body) => self.reply(id, body, out),
            // The answers belong to a different request, so the client has used this request number
            // twice.
            None => self.end_with(id, Reason::NoSession, out),
        }
    }

    fn session_told(&mut self, id: u64, told: &[u8], now: Time, out: &mut Vec<Effect>) {
        let in_flight = self.in_flight.get_mut(&id).expect("it is under way");
        let (release, number, asked) = (
            in_flight.release,
            in_flight.request.number,
            in_flight.request.session,
        );
        let number_at = |at: usize| {
            let bytes = told.get(at..at + 4)?.first_chunk::<4>()?;
            Some(u32::from_le_bytes(*bytes))
        };
        // The answer has four 32-bit fields: session, last request, origin and level. Older
        // versions omit the last fields.
        let (session, origin) = (number_at(0), number_at(8).unwrap_or(0));
        match session {
            Some(session) if u64::from(session) == asked => {
                self.presence.given(session);
                let known = Known {
                    session,
                    origin,
                    release,
                    checked_at: now,
                    number,
                    level: number_at(12),
                };
                // Writes rely on the cache, so a stale answer stays out of it.
                if !in_flight.may_be_stale {
                    self.remember(id, known);
                }
                self.carry_out(id, known, now, out);
            }
            // The session may be too new for the own node, so only the leader can deny it.
            _ if std::mem::take(&mut in_flight.may_be_stale) => self.begin(id, now, out),
            Some(session) if u64::from(session) > asked => {
                self.end_with(id, Reason::SessionTooLow, out);
            }
            _ => self.end_with(id, Reason::NoSession, out),
        }
    }

    fn remember(&mut self, id: u64, known: Known) {
        if self.known.len() >= limits::KNOWN_MAX {
            self.known.clear();
        }
        let client = self.in_flight[&id].request.client;
        self.known.insert(client, known);
    }

    /// Drops the request and evicts its session.
    pub(super) fn end_with(&mut self, id: u64, reason: Reason, out: &mut Vec<Effect>) {
        if let Some(in_flight) = self.close(id) {
            if self.place.is_none() && !in_flight.phase.is_write() {
                self.untouched.push(in_flight.request.client);
            }
            let client = (in_flight.request.client, in_flight.release);
            self.evict(in_flight.connection, client, reason, out);
        }
    }

    fn reply(&mut self, id: u64, body: Bytes, out: &mut Vec<Effect>) {
        let Some(in_flight) = self.close(id) else {
            return;
        };
        let Request {
            checksum: request_checksum,
            client,
            number,
            operation,
            ..
        } = in_flight.request;
        let (operation, body) = match in_flight.older {
            Some(older) => (older.number, older.reply(&body)),
            None => (operation, body),
        };
        let reply = Reply {
            request_checksum,
            context: 0,
            client,
            commit: in_flight.index.max(1),
            timestamp: if in_flight.time == 0 {
                self.wall
            } else {
                in_flight.time
            },
            number,
            operation,
        };
        let envelope = self.envelope(in_flight.connection, in_flight.release);
        let header = Message::encode_reply(reply, &envelope, &body);
        self.counters.replies.add(1);
        let connection = in_flight.connection;
        out.push(Effect::Say {
            guest: connection,
            header,
            body,
        });
    }
}
