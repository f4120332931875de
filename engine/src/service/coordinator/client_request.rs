//! The state of one client request in flight, from its session check to its reply.
//!
//! - A request passes through phases, and a phase ends when all its sub-requests are answered.
//! - A request only decides its next [`RequestStep`], which the coordinator carries out.
//! - Each group stores its reply to a write, so every retry gets the same bytes.

use std::net::Ipv4Addr;
use std::sync::Arc;

use bytes::Bytes;
use ledger::directory::Directory;
use ledger::instruction::operation::SET_CREDIT_LIMITS;
use ledger::operations::Operation;
use ledger::status::CreateResult;
use machine::caller::Caller;
use machine::ids::Time;
use net::request::{ReplyHead, Status};
use net::tigerbeetle::Release;
use net::tigerbeetle::batches::Batches;
use net::tigerbeetle::message::{Reason, Request};
use net::tigerbeetle::older::Older;
use net::tigerbeetle::operation::{self, Shape};

use crate::service::coordinator::ClientConnectionId;
use crate::service::coordinator::affinity::Affinities;
use crate::service::coordinator::plan::{self, Phase, PlannedRequest};
use crate::service::coordinator::rerouting::Rerouting;
use crate::service::coordinator::routing::Routing;
use crate::service::coordinator::sub_requests::SubRequest;
use crate::service::gateway::origins::{Origin, origin_of};
use crate::service::gateway::route::{self, Ledgers};
use crate::service::gateway::shapes::shape_of;
use crate::service::sessions::{self, Outcome};
use node::telemetry::front_ends::{RequestKind, Stages, TimedRequest};

/// The next step that the coordinator must take for a client request.
pub(super) enum RequestStep {
    /// The request enters this phase, and sends these sub-requests.
    Enter(Phase, Vec<PlannedRequest>),
    Reply(Bytes),
    /// The request ends with the eviction of its session.
    Evict(Reason),
    /// The request ends without a message to its client.
    Drop,
}

impl RequestStep {
    /// Replies with the joined answers. If they cannot be joined, they belong to a different request, so the
    /// client has used this request number twice.
    pub(super) fn reply(joined: Option<Bytes>) -> Self {
        joined.map_or(Self::Evict(Reason::NoSession), Self::Reply)
    }
}

/// A client request that the coordinator has accepted and not yet answered.
#[derive(Debug)]
pub(super) struct ClientRequest {
    /// The connection that gets the reply.
    pub(super) connection: ClientConnectionId,
    /// The connection against whose limits the request counts.
    pub(super) opened_by: ClientConnectionId,
    pub(super) caller: Option<Caller>,
    /// True while the request is a read that the local node may answer with bounded staleness.
    pub(super) may_be_stale: bool,
    /// True while the request is a read whose rows have all come from the local node's replicas.
    pub(super) is_local: bool,
    pub(super) request: Request,
    pub(super) body: Bytes,
    /// The ids of the current phase's sub-requests.
    pub(super) sub_requests: Vec<u64>,
    /// The sub-requests that check ids and have not been sent yet, each with its own id. They wait until other groups
    /// have answered, which limits the bytes in flight.
    pub(super) unsent_checks: Vec<(u64, SubRequest)>,
    pub(super) release: Release,
    /// The original operation, if the client uses an older protocol release and `request` was
    /// translated.
    pub(super) older: Option<Older>,
    shape: Option<Shape>,
    /// The client identity under which the client's session was registered.
    pub(super) origin: Origin,
    /// The number of phases so far that may have executed some events.
    pub(super) writes: u32,
    pub(super) phase: Phase,
    pub(super) rerouting: Rerouting,
    pub(super) stages: Stages,
    pub(super) answers: Vec<Option<Bytes>>,
    pub(super) left: usize,
    /// Set once a group has permanently rejected its part of this write. It holds the eviction reason for the
    /// first rejection, and counts the rejected parts.
    pub(super) refused: Option<(Reason, usize)>,
    /// The time of the last answer to a sub-request.
    pub(super) received_at: Time,
    /// The highest log index among the answers so far. For a registration, it is the new session's
    /// number.
    pub(super) index: u64,
    pub(super) time: u64,
}

impl ClientRequest {
    pub(super) fn new(
        connection: ClientConnectionId,
        release: Release,
        older: Option<Older>,
        request: Request,
        body: Bytes,
        now: Time,
    ) -> Self {
        Self {
            connection,
            opened_by: connection,
            caller: None,
            may_be_stale: false,
            is_local: false,
            request,
            body,
            sub_requests: Vec::new(),
            unsent_checks: Vec::new(),
            release,
            older,
            shape: shape_of(request.operation),
            origin: 0,
            writes: 0,
            phase: Phase::Session,
            rerouting: Rerouting::default(),
            stages: Stages::new(Phase::Session.stage(), now),
            answers: Vec::new(),
            left: 0,
            refused: None,
            received_at: Time(0),
            index: 0,
            time: 0,
        }
    }

    pub(super) fn by(mut self, caller: Option<Caller>, may_be_stale: bool, version: u32) -> Self {
        self.rerouting.version = version;
        Self {
            caller,
            may_be_stale,
            is_local: may_be_stale,
            ..self
        }
    }

    /// Returns the client identity of the session that this request registers.
    ///
    /// A session that serves many callers is registered for [`Caller::LOCAL`]. Such a session gets the identity of the
    /// loopback address, so that it does not count as a local user's session.
    pub(super) fn new_origin(&self) -> Origin {
        match self.caller {
            Some(Caller::LOCAL) => origin_of(Ipv4Addr::LOCALHOST.into()),
            _ => self.connection.origin,
        }
    }

    /// Returns the timings of this request, whose reply is sent at `now`, or `None` if it only
    /// registers a session.
    pub(super) fn timed(&self, now: Time) -> Option<TimedRequest> {
        let operation = self.request.operation;
        let kind = match Operation::find(operation)?.writes {
            true => RequestKind::GatewayWrite,
            false => RequestKind::GatewayRead,
        };
        Some(TimedRequest::new(kind, operation, self.stages, now))
    }

    pub(super) fn shape(&self) -> Shape {
        self.shape.expect("an operation that was not objected to")
    }

    pub(super) fn session(&self) -> u32 {
        u32::try_from(self.request.session).unwrap_or(u32::MAX)
    }

    /// Returns true if the request creates accounts whose ids must not exist in any group.
    pub(super) fn checks_ids(&self) -> bool {
        self.request.operation == operation::CREATE_ACCOUNTS
    }

    /// For a query, drops those rows of the answers so far that can no longer be part of the reply.
    pub(super) fn trim(&mut self) {
        if let Phase::Read(reading) = &self.phase {
            reading.trim(&mut self.answers);
        }
    }

    pub(super) fn answers(&self) -> Vec<Bytes> {
        let answers = self.answers.iter();
        answers
            .map(|answer| answer.clone().expect("every part is answered"))
            .collect()
    }

    /// Returns the version of the directory (the assignment of ledgers to groups) with which the
    /// request was last planned.
    pub(super) fn directory<'a>(&'a self, routing: &'a Routing) -> &'a Directory {
        self.rerouting
            .directory
            .as_ref()
            .unwrap_or(&routing.directory)
    }

    pub(super) fn ledgers<'a>(&'a self, routing: &'a Routing) -> Ledgers<'a> {
        let (directory, version) = (self.directory(routing), self.rerouting.version);
        Ledgers {
            directory,
            version,
            moved: &self.rerouting.moved,
            remote: routing.remote.as_ref(),
            checks_ids: self.checks_ids() && directory.groups_at(version) > 1,
            chains: self.chains(),
            is_only_coordinator: routing.own.is_none(),
        }
    }

    /// Splits the request into sub-requests.
    pub(super) fn split(&mut self, routing: &Routing) -> RequestStep {
        let newest = routing.directory.version();
        if self.rerouting.version > newest {
            return self.read_directory();
        }
        if self.request.operation == SET_CREDIT_LIMITS && !self.is_of_ledger_client() {
            self.rerouting.version = newest;
        }
        self.rerouting.directory = Some(Arc::clone(&routing.directory));
        let (operation, ledgers) = (self.request.operation, self.ledgers(routing));
        let plan = plan::parts(operation, self.shape(), &self.body, ledgers, self.origin);
        self.follow(plan, routing)
    }

    /// Enters a planned phase. If the request has suspended transactions, the planned writes are left
    /// out, because they were already executed.
    pub(super) fn follow(
        &self,
        plan: (Phase, Vec<PlannedRequest>),
        routing: &Routing,
    ) -> RequestStep {
        let (phase, mut planned) = plan;
        if self.rerouting.suspended.is_some() && phase.is_write() {
            planned.clear();
        }
        match phase {
            Phase::Spread(spread) => self.begin_write(spread, planned, routing),
            phase => RequestStep::Enter(phase, planned),
        }
    }

    /// Checks the trailer in which a group's answer says whether the session was valid. Returns the
    /// answer without the trailer, or the step that ends the request.
    #[expect(clippy::result_large_err, reason = "a box would allocate")]
    pub(super) fn judge(
        &mut self,
        part: usize,
        head: &ReplyHead,
        body: Bytes,
        affinities: &mut Affinities,
    ) -> Result<Bytes, RequestStep> {
        if head.status == Status::UnknownGroup && self.phase.names_version() {
            self.rerouting.is_refused = true;
            return Ok(body);
        }
        if self.phase.shows_session() && sessions::has_moved(&body) {
            self.rerouting.is_refused = true;
            self.rerouting.moved.push(head.group);
            return Ok(body);
        }
        if !self.phase.judges() {
            // Ignore the log indexes in the answers to session checks and id checks, so that a repeated request gets
            // the same reply.
            if !matches!(
                self.phase,
                Phase::Session | Phase::Directory(_) | Phase::Fence | Phase::Ids(_)
            ) {
                self.index = self.index.max(head.index);
            }
            return Ok(body);
        }
        let Some((results, verdict, outcome)) = sessions::verdict(&body) else {
            return Err(RequestStep::Evict(Reason::InvalidBody));
        };
        match outcome {
            Outcome::Done if matches!(self.phase, Phase::Ids(_)) => return Ok(body),
            Outcome::Done => {}
            Outcome::NoSession => return Err(RequestStep::Evict(Reason::NoSession)),
            Outcome::Superseded => return Err(RequestStep::Evict(Reason::SessionTooLow)),
            Outcome::Past => return Err(RequestStep::Drop),
        }
        if self.phase.is_write() {
            affinities.carried_out(self.request.client, verdict.index.get() == head.index);
        }
        self.time = self.time.max(verdict.time.get());
        self.index = match self.phase {
            Phase::Register => verdict.session.get().into(),
            _ => self.index.max(verdict.index.get()),
        };
        let is_empty = || {
            Batches::parse(results, size_of::<CreateResult>())
                .is_ok_and(|all| all.elements().is_empty())
        };
        let withdrawn = (self.is_of_ledger_client() && is_empty()).then(|| self.withdrawn(part));
        Ok((withdrawn.flatten()).unwrap_or_else(|| body.slice(..results.len())))
    }

    /// Replies to a create request. If a TigerBeetle client would get the status of a full table, its session is
    /// evicted instead, because such a client aborts on an unknown status.
    pub(super) fn created(&self, joined: Option<Bytes>, routing: &Routing) -> RequestStep {
        let knows_all_statuses = routing.own.is_none() || self.is_of_ledger_client();
        match joined {
            Some(body) if !knows_all_statuses => match route::for_tigerbeetle(body) {
                None => RequestStep::Evict(Reason::InvalidBody),
                known => RequestStep::reply(known),
            },
            joined => RequestStep::reply(joined),
        }
    }
}
