//! Handles the answers to sub-requests: each ends its sub-request, or causes a retry.

use bytes::Bytes;
use ledger::id_check;
use machine::ids::Time;
use net::demand::Demand;
use net::request::{ReplyHead, RequestHead, Status};
use net::tigerbeetle::message::Reason;
use shard::shard::orders::CORE;
use shard::shard::reads::CLAIM;
use transaction::address;

use crate::service::coordinator::client_request::{ClientRequest, RequestStep};
use crate::service::coordinator::plan::Phase;
use crate::service::coordinator::sub_requests::{CALL, SubRequest, UNAWAITED};
use crate::service::coordinator::{Coordinator, Effect, calls};
use crate::service::gateway::once::LEDGER_ONCE;
use crate::service::sessions::{self, Once};
use node::telemetry::notices::Severity;

/// Returns true if a refusal with this status is final for this request, so that its sub-request is not retried.
fn is_final(status: Status, request: Option<&ClientRequest>) -> bool {
    match status {
        Status::Malformed | Status::TooLarge | Status::UnknownOperation => true,
        // A read must not wait for disk space. It finds its consistent cut without the write that advances this group's
        // time.
        Status::StorageFull => request.is_some_and(|one| matches!(one.phase, Phase::Cut(_))),
        _ => false,
    }
}

/// Returns the head of an answer with a plain group number. If the answer is from another region, its log index is
/// cleared, because that index means nothing in this cluster.
fn in_local_terms(head: &ReplyHead, is_remote: bool) -> ReplyHead {
    ReplyHead {
        index: if is_remote { 0 } else { head.index },
        group: Demand::decode(head.group).map_or(head.group, |(_, group)| group),
        ..*head
    }
}

/// Returns whether a group has refused a read because it has another version of the directory.
///
/// If the answer names no leader, the node merely has no replica of the group, and the next try goes to another node.
fn has_other_version(head: &ReplyHead) -> bool {
    head.status == Status::UnknownGroup && head.leader != 0
}

impl Coordinator {
    /// Handles the answer to a sub-request. `from` is 0 for a core of this cluster. For the peering
    /// port of a remote region, it is the lower 32 bits of that region's cluster number.
    pub fn answer(
        &mut self,
        from: u32,
        head: &ReplyHead,
        body: Bytes,
        now: Time,
        out: &mut Vec<Effect>,
    ) {
        let Some(answers) = self.sub_requests.joining.split_answer(from, head, &body) else {
            return self.answer_one(from, head, body, now, out);
        };
        for (head, body) in answers {
            self.answer_one(from, &head, body, now, out);
        }
    }

    fn answer_one(
        &mut self,
        from: u32,
        head: &ReplyHead,
        body: Bytes,
        now: Time,
        out: &mut Vec<Effect>,
    ) {
        let (is_remote, sub_requests) = (from != 0, &mut self.sub_requests);
        if !is_remote && head.group == CORE {
            return sub_requests.routing.roster.update_members(&body);
        }
        if !is_remote && head.group == CLAIM {
            // Nothing waits for the answer to the renewal or release of a read lease.
            if !sub_requests.all.contains_key(&head.id) {
                return;
            }
            if matches!(head.status, Status::Ok | Status::UnknownGroup) {
                return self.part_done(head.id, head, body, now, out);
            }
            (sub_requests.routing).note_leader(&ReplyHead { group: 0, ..*head });
            return sub_requests.retry_later(head.id, now);
        }
        if !is_remote && self.reads.take_answer(head, &body, sub_requests, now) {
            return;
        }
        let head = &in_local_terms(head, is_remote);
        match &mut sub_requests.routing.remote {
            _ if !is_remote => sub_requests.routing.note_leader(head),
            Some(remote) if head.status == Status::Ok => remote.record_answer(from),
            _ => {}
        }
        // A region may answer only for its own groups, because it could guess other sub-requests' ids.
        let sub_request = self.sub_requests.all.get(&head.id);
        let Some(sub_request) = sub_request.filter(|one| address::cluster(one.group) == from)
        else {
            return;
        };
        let is_refused = is_final(head.status, self.requests.all.get(&sub_request.in_flight));
        let is_misrouted = sub_request.names_version && has_other_version(head);
        match sub_request.in_flight {
            0 => return self.sub_requests.end_poll(head.id),
            CALL => {
                let outcome = calls::answered(head, body, &mut self.sub_requests, now);
                return self.outcomes.extend(outcome.map(|one| (head.id, one)));
            }
            UNAWAITED if is_refused => return drop(self.sub_requests.remove(head.id)),
            _ => {}
        }
        if head.status != Status::Ok
            && let Some(request) = self.requests.all.get(&sub_request.in_flight)
            && let Some(results) = request.withdrawn_whole(head.status, &self.sub_requests.routing)
        {
            return self.take_step(sub_request.in_flight, RequestStep::Reply(results), now, out);
        }
        if !is_remote && (head.is_deferred() || self.has_to_wait(sub_request, head, &body)) {
            return self.wait_or_withdraw(head.id, true, now, out);
        }
        match head.status {
            Status::Ok => self.part_done(head.id, head, body, now, out),
            // A remote region's refusal must not evict a local client's session, so the sub-request
            // is retried.
            _ if is_remote => self.sub_requests.retry_later(head.id, now),
            _ if is_misrouted => self.part_done(head.id, head, body, now, out),
            _ if is_refused => self.refused(head.id, head.status, now, out),
            Status::Unavailable => self.sub_requests.retry_alone(head.id, now),
            _ => self.wait_or_withdraw(head.id, false, now, out),
        }
    }

    /// Returns true if this answer of a core only means that the sub-request has to be repeated
    /// later.
    fn has_to_wait(&self, sub_request: &SubRequest, head: &ReplyHead, body: &[u8]) -> bool {
        // A write can pass admission and still find one of the ledger's tables full, if requests
        // admitted at the same time have filled that table.
        let is_once = |once: &Once| [once.operation, once.told].contains(&sub_request.operation);
        let lacks_room = sessions::lacks_room(body) && LEDGER_ONCE.iter().any(is_once);
        let waits = lacks_room || head.status == Status::StateFull;
        if waits && !sessions::is_held(body) {
            let text = format!(
                "clients wait: a table of group {} is full; `quorate cluster limits` raises its limit",
                head.group
            );
            self.counters.say(Severity::Warning, "table full", 0, text);
        }
        waits
    }

    /// Handles a core's permanent refusal of a sub-request.
    fn refused(&mut self, part_id: u64, status: Status, now: Time, out: &mut Vec<Effect>) {
        let refused = &self.sub_requests.all[&part_id];
        let (id, part) = (refused.in_flight, refused.part);
        // A group below format level 7 cannot check ids, and is skipped.
        let is_skipped =
            status == Status::UnknownOperation && id_check::is_check(refused.operation);
        let Some(request) = self.requests.all.get_mut(&id) else {
            return;
        };
        let reason = match status {
            Status::Malformed => Reason::InvalidBody,
            Status::TooLarge => Reason::InvalidBodySize,
            _ => Reason::InvalidOperation,
        };
        let step = match &request.phase {
            _ if is_skipped => {
                self.sub_requests.remove(part_id);
                return self.keep_answer(id, part, Bytes::new(), now, out);
            }
            Phase::Spread(_) => {
                request.refused.get_or_insert((reason, 0)).1 += 1;
                self.sub_requests.remove(part_id);
                return self.keep_answer(id, part, Bytes::new(), now, out);
            }
            Phase::Cut(_) => {
                self.sub_requests.remove(part_id);
                return self.keep_answer(id, part, Bytes::new(), now, out);
            }
            Phase::Cross(_) => RequestStep::Evict(Reason::NoSession),
            _ => RequestStep::Evict(reason),
        };
        self.take_step(id, step, now, out);
    }

    /// Handles an answer which says that one try of a sub-request was not executed. `is_held` is true
    /// if only some of the sub-request's events have to wait. The events are then [returned to the
    /// client](super::withdrawal) if that is allowed. In all other cases the sub-request is repeated
    /// later.
    fn wait_or_withdraw(&mut self, part_id: u64, is_held: bool, now: Time, out: &mut Vec<Effect>) {
        let sub_requests = &mut self.sub_requests;
        let sub_request = sub_requests.all.get_mut(&part_id).expect("it was answered");
        sub_request.refusals += 1;
        let (id, part) = (sub_request.in_flight, sub_request.part);
        let is_only_copy = sub_request.is_refused_everywhere(&sub_requests.routing);
        let withdrawn = (self.requests.all.get(&id))
            .filter(|request| is_held && request.may_withdraw())
            .and_then(|request| Some((request.withdrawn(part)?, request.shape().event_bytes)));
        match withdrawn {
            Some((results, _)) if is_only_copy => {
                sub_requests.remove(part_id);
                self.keep_answer(id, part, results, now, out);
            }
            Some((_, bytes)) if sub_request.make_empty(bytes) => {
                sub_requests.retry_now(part_id, now)
            }
            _ => sub_requests.retry_later(part_id, now),
        }
    }

    /// Lets requests continue without regions that have not answered for too long.
    pub fn give_up(&mut self, now: Time, out: &mut Vec<Effect>) {
        self.sub_requests.probe_deciders(now, out);
        for id in self.sub_requests.silent(now) {
            // Giving up on another region earlier in this loop may already have ended the request.
            let Some(sub_request) = self.sub_requests.all.get(&id) else {
                continue;
            };
            if let Some(remote) = &mut self.sub_requests.routing.remote {
                let region = remote.is_silent(sub_request.group, now);
                let text = format!("{region} does not answer: payments stop waiting for it");
                (self.counters).say(Severity::Warning, "region silent", 0, text);
            }
            let head = RequestHead::default().reply(Status::Ok);
            self.part_done(id, &head, Bytes::new(), now, out);
        }
    }
}
