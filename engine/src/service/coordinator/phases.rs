//! Advances a client request from one phase to the next, and carries out the steps that the request decides on.

use std::collections::VecDeque;

use bytes::Bytes;
use ledger::id_check;
use ledger::instruction::operation::{
    ANNOUNCE_IDS, CHECK_ACCOUNT_IDS, CLOSE_TIME, RESERVE, RESOLVE,
};
use machine::ids::Time;
use machine::ownership;
use net::request::ReplyHead;
use net::tigerbeetle::message::Reason;
use net::tigerbeetle::operation::REGISTER;
use transaction::votes;

use crate::service::coordinator::client_request::{ClientRequest, RequestStep};
use crate::service::coordinator::client_sessions::Known;
use crate::service::coordinator::id_checks::claim;
use crate::service::coordinator::lookups::{Fence, Next};
use crate::service::coordinator::plan::{self, Phase, PlannedRequest};
use crate::service::coordinator::routing::Routing;
use crate::service::coordinator::sub_requests::{SubRequest, Target};
use crate::service::coordinator::{Coordinator, Effect};
use crate::service::gateway::limits::CHECK_WINDOW_BYTES;
use crate::service::sessions;

impl Coordinator {
    /// Returns a request's first step: it registers a session, checks the session with group 0, or goes
    /// ahead if the session is cached.
    pub(super) fn first_step(&mut self, id: u64, now: Time) -> RequestStep {
        let (new, routing) = (self.requests.get_mut(id), &self.sub_requests.routing);
        if new.request.operation == REGISTER {
            return RequestStep::Enter(Phase::Register, vec![plan::register(new.new_origin())]);
        }
        if new.is_without_session() {
            return new.split(routing);
        }
        match self.sessions.cached(&new.request, now) {
            Some(known) => self.step_in_session(id, known, now),
            None => RequestStep::Enter(Phase::Session, vec![plan::session_of(new.request.client)]),
        }
    }

    /// Returns the next step of a request whose session is valid.
    fn step_in_session(&mut self, id: u64, known: Known, now: Time) -> RequestStep {
        let (request, routing) = (self.requests.get_mut(id), &self.sub_requests.routing);
        request.origin = known.origin;
        (self.read_leases.take(id, request, routing, now)).unwrap_or_else(|| request.split(routing))
    }

    pub(super) fn take_step(
        &mut self,
        id: u64,
        step: RequestStep,
        now: Time,
        out: &mut Vec<Effect>,
    ) {
        match step {
            RequestStep::Enter(phase, planned_requests) => {
                self.enter(id, phase, planned_requests, now, out)
            }
            RequestStep::Reply(body) => {
                let Some(ended) = self.close(id) else { return };
                self.counters.replied(|| ended.timed(now));
                let mark = match ended.is_local {
                    true => self.stale_reads.answered(&ended.request, now),
                    false => 0,
                };
                let routing = &self.sub_requests.routing;
                out.push(self.replies.reply(&ended, body, mark, routing));
            }
            RequestStep::Evict(reason) => {
                let Some(ended) = self.close(id) else { return };
                let client = ended.request.client;
                if self.sub_requests.routing.own.is_none() && ended.writes == 0 {
                    self.sessions.untouched.push(client);
                }
                self.evict(ended.connection, client, ended.release, reason, out);
            }
            RequestStep::Drop => {
                self.counters.ignored.add(1);
                self.close(id);
            }
        }
    }

    fn enter(
        &mut self,
        id: u64,
        mut phase: Phase,
        planned_requests: Vec<PlannedRequest>,
        now: Time,
        out: &mut Vec<Effect>,
    ) {
        let pause_ns = self.pause_before(id, &mut phase, now);
        let (request, sub_requests) = (self.requests.get_mut(id), &mut self.sub_requests);
        request.stages.begin(phase.stage(), now);
        // A query must see every write up to the timestamp that the groups have declared final
        // (closed), so it cannot use a stale replica.
        request.may_be_stale &= !matches!(phase, Phase::Close(_));
        let target = match &phase {
            Phase::ReadLease => Target::ReadLeases,
            Phase::Session | Phase::Directory(_) if request.may_be_stale => {
                Target::Stale(self.stale_reads.bound_ms_max())
            }
            Phase::Read(_) | Phase::Cut(_) if request.may_be_stale => {
                Target::Stale(self.stale_reads.bound_ms(&request.request, now))
            }
            _ => Target::Leader,
        };
        let (is_read, mut reads) = (matches!(phase, Phase::Read(_)), VecDeque::new());
        let ids = (sub_requests.last_id + 1..).take(planned_requests.len());
        (request.phase, request.sub_requests) = (phase, ids.collect());
        (request.left, request.answers) =
            (planned_requests.len(), vec![None; planned_requests.len()]);
        request.writes += u32::from(request.phase.is_write());
        let client = request.request.client;
        let only_ledger = request.only_ledger().filter(|_| is_read);
        let only_group =
            only_ledger.map(|one| request.directory(&sub_requests.routing).group_of(one));
        let mut check_bytes = 0;
        request.unsent_checks.clear();
        for (part, planned) in planned_requests.into_iter().enumerate() {
            if id_check::is_check(planned.operation) || planned.operation == CHECK_ACCOUNT_IDS {
                check_bytes += planned.body.len();
            }
            if request.phase.shows_session() {
                self.sessions.presence.writes(client, planned.group);
            }
            let part_id = sub_requests.next_id();
            if only_group.is_some_and(|group| group != planned.group) {
                (request.answers[part], request.left) = (Some(Bytes::new()), request.left - 1);
                continue;
            }
            let sub_request = SubRequest {
                in_flight: id,
                part,
                target,
                ..request.sub_request(planned, &sub_requests.routing, now)
            };
            match is_read {
                true => reads.push_back((part_id, sub_request)),
                false if check_bytes > CHECK_WINDOW_BYTES => {
                    request.unsent_checks.push((part_id, sub_request));
                }
                false => sub_requests.begin(part_id, sub_request, pause_ns, now, out),
            }
        }
        if request.left == 0 {
            self.phase_done(id, now, out);
        } else if is_read && !self.reads.begin(id, request, reads, sub_requests, now, out) {
            self.take_step(id, RequestStep::Drop, now, out);
            self.read_leases.release(id, client, &mut self.sub_requests);
        }
    }

    /// Ends a sub-request with this answer.
    pub(super) fn part_done(
        &mut self,
        part_id: u64,
        head: &ReplyHead,
        body: Bytes,
        now: Time,
        out: &mut Vec<Effect>,
    ) {
        let ended = self.sub_requests.remove(part_id).expect("it was there");
        let (id, part) = (ended.in_flight, ended.part);
        let Some(request) = self.requests.all.get_mut(&id) else {
            return;
        };
        let routing = &mut self.sub_requests.routing;
        if matches!(request.phase, Phase::Session) {
            routing.note_unique_ids(&body);
        }
        request.is_local &= matches!(request.phase, Phase::Session | Phase::Directory(_))
            || (matches!(ended.target, Target::Stale(_)) && ended.tries == 1);
        let is_only_copy = routing.own.is_none() && ended.tries == ended.refusals + 1;
        match request.judge(part, head, body, &mut self.sessions.affinities) {
            Ok(answer) => self.keep_answer(id, part, answer, now, out),
            // A group executes nothing for a session that it has forgotten. If the other groups refuse
            // their parts too, a ledger client can safely repeat the write in a new session.
            Err(RequestStep::Evict(Reason::NoSession))
                if is_only_copy && request.phase.shows_session() =>
            {
                request.refused.get_or_insert((Reason::NoSession, 0)).1 += 1;
                self.keep_answer(id, part, Bytes::new(), now, out);
            }
            Err(step) => self.take_step(id, step, now, out),
        }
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
        let (request, bytes) = (self.requests.get_mut(id), answer.len());
        request.answers[part] = Some(answer);
        request.left -= 1;
        request.received_at = now;
        if let Some((part_id, check)) = request.unsent_checks.pop() {
            self.sub_requests.begin(part_id, check, 0, now, out);
        }
        match request.left {
            0 => self.phase_done(id, now, out),
            _ => (self.reads).part_done(id, request, bytes, &mut self.sub_requests, now, out),
        }
    }

    fn phase_done(&mut self, id: u64, now: Time, out: &mut Vec<Effect>) {
        let (request, routing) = (self.requests.get_mut(id), &self.sub_requests.routing);
        let (answers, may_join) = (request.answers(), request.is_without_session());
        request.discount_refused_write(&answers);
        if let Some((reason, parts)) = request.refused {
            // If other groups have executed their parts, the client must treat the outcome as unknown.
            // `NoSession` is the only eviction reason with that meaning.
            let is_whole = parts == answers.len() && request.rerouting.moved.is_empty();
            let reason = if is_whole { reason } else { Reason::NoSession };
            return self.take_step(id, RequestStep::Evict(reason), now, out);
        }
        let (mut news, is_refused) = (
            Vec::new(),
            std::mem::take(&mut request.rerouting.is_refused),
        );
        let step = match &request.phase {
            _ if is_refused => {
                self.reads.end(id, &[], &mut self.sub_requests);
                request.after_refusal(&self.sub_requests.routing)
            }
            Phase::Directory(_) => self.directory_read(id, &answers[0]),
            Phase::Session => match self.sessions.confirm(request, &answers[0], routing, now) {
                Ok(known) => self.step_in_session(id, known, now),
                // The local replica may not know a new session yet, so check with the leader before
                // evicting the client.
                Err(_) if std::mem::take(&mut request.may_be_stale) => self.first_step(id, now),
                // A gateway lets its client retry, because the format level rises once an upgraded node leads.
                Err(Reason::ReleaseTooHigh) if routing.own.is_some() => RequestStep::Drop,
                Err(reason) => RequestStep::Evict(reason),
            },
            Phase::Register => {
                self.sessions.registered(request, routing, now);
                RequestStep::Reply(plan::registered(request.release))
            }
            Phase::Lookups(lookups) => {
                let (ledgers, fence) = (request.ledgers(routing), request.rerouting.fence);
                let next = lookups.next(&request.body, ledgers, &answers, fence);
                request.after_lookups(next, routing)
            }
            Phase::Fence => request.after_fence(&answers, routing),
            Phase::Ids(_) => request.ids_checked(&answers, routing),
            Phase::Whole => request.created(Some(answers[0].clone()), routing),
            Phase::Spread(_) | Phase::Cross(_) => {
                request.cross(answers, routing, &mut self.notes, &mut news)
            }
            Phase::ReadLease => self.read_leases.answered(request, &answers[0], routing),
            Phase::Close(_) => request.closed(&answers, routing),
            Phase::Read(_) => {
                self.reads.end(id, &[], &mut self.sub_requests);
                request.was_read(&answers, &self.sub_requests.routing)
            }
            Phase::Cut(_) => request.was_cut(&answers, routing),
        };
        // Send the notifications for other regions before a transaction's next round, but after the reply to the
        // client.
        if matches!(step, RequestStep::Enter(..)) {
            self.sub_requests
                .notify(std::mem::take(&mut news), may_join, now, out);
        }
        self.take_step(id, step, now, out);
        self.sub_requests.notify(news, may_join, now, out);
    }

    /// Ends a client request and its sub-requests, whether or not the request was answered.
    pub(super) fn close(&mut self, id: u64) -> Option<ClientRequest> {
        let ended = self.requests.remove(id, &self.counters)?;
        self.read_leases.note_end(id, &ended);
        (self.reads).end(id, &ended.sub_requests, &mut self.sub_requests);
        self.sub_requests.remove_all(&ended.sub_requests);
        if let Some(next) = self.turns.end(id) {
            let unsent = &self.requests.get_mut(next).sub_requests;
            self.sub_requests.reschedule(unsent, Time(0));
        }
        Some(ended)
    }
}

impl ClientRequest {
    /// If every group has permanently refused its part, stops counting the current phase as one that may have executed
    /// events.
    fn discount_refused_write(&mut self, answers: &[Bytes]) {
        let moved = answers.iter().filter(|one| sessions::has_moved(one));
        let refused = self.refused.map_or(0, |(_, parts)| parts) + moved.count();
        if self.phase.shows_session() && refused == answers.len() {
            self.writes -= 1;
        }
    }

    fn after_lookups(&mut self, next: Option<Next>, routing: &Routing) -> RequestStep {
        match next {
            None => RequestStep::Evict(Reason::InvalidBody),
            Some(Next::Round(lookups, planned)) => {
                RequestStep::Enter(Phase::Lookups(lookups), planned)
            }
            Some(Next::Spread(spread)) => self.follow(
                plan::spread(self.request.operation, spread, self.origin),
                routing,
            ),
            Some(Next::Fence) => {
                let groups = 0..self.directory(routing).groups_at(self.rerouting.version);
                let planned = groups.map(|group| claim(group, &[], self.origin));
                RequestStep::Enter(Phase::Fence, planned.collect())
            }
        }
    }

    /// Repeats the lookups after all groups have promised to refuse their parts. Their answers need no check, because a
    /// group that has forgotten the session executes no part either.
    fn after_fence(&mut self, answers: &[Bytes], routing: &Routing) -> RequestStep {
        self.rerouting.fence = match answers.iter().any(Bytes::is_empty) {
            true => Fence::Unknown,
            false => Fence::Set,
        };
        self.split(routing)
    }

    /// Returns a sub-request of the current phase, with the client id and request number by which its
    /// group recognises a retry.
    fn sub_request(&self, planned: PlannedRequest, routing: &Routing, now: Time) -> SubRequest {
        let is_transaction = [RESERVE, RESOLVE].contains(&planned.operation);
        let is_write = is_transaction
            || [ANNOUNCE_IDS, CLOSE_TIME, id_check::REVOKE_CLAIMS].contains(&planned.operation);
        let names_version = self.phase.names_version() && !is_write;
        let number = match self.phase {
            Phase::Register | Phase::Directory(_) => 0,
            _ if names_version => {
                ownership::read_number(self.directory(routing).version_of(planned.group))
            }
            _ => sessions::number(self.session(), self.request.number),
        };
        SubRequest {
            sender: (self.request.client, number),
            names_version,
            may_join: self.is_without_session()
                && is_transaction
                && !votes::awaits_votes(planned.operation, &planned.body),
            ..SubRequest::new(planned, now)
        }
    }
}
