//! Sends sub-requests, and retries them until they are answered.
//!
//! - After a refusal, a lost connection or a timeout, a sub-request is retried with exponential backoff.
//! - If another region does not answer in time, the transaction continues without its answer. The same
//!   happens, without anything being sent, if the region is not in the map of regions.
//! - While clients are connected, the gateway polls its own node for the leader of group 0.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use ledger::id_check::REVOKE_CLAIMS;
use ledger::instruction::operation;
use ledger::transaction::{Resolve, TELL, number};
use machine::ids::Time;
use net::request::{Consistency, RequestHead};
use rustc_hash::FxHashMap;
use transaction::address;
use zerocopy::IntoBytes;

use crate::service::coordinator::Effect;
use crate::service::coordinator::joining::Joining;
use crate::service::coordinator::plan::{self, PlannedRequest};
use crate::service::coordinator::routing::{NO_ROUTE, Routing};
use crate::service::gateway::limits;
use crate::service::region::remote::RemoteRegions;
use node::client::leaders;
use node::telemetry::gateway::Counters;

/// A sub-request has this value as its client request's id if no client waits for the answer, as for a keep-alive.
pub(super) const UNAWAITED: u64 = u64::MAX;
/// A sub-request has this value as its client request's id if it is a call of a background service.
pub(super) const CALL: u64 = u64::MAX - 1;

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
    pub(super) target: Target,
    /// The client id and the request number for the request header, by which a group recognises a
    /// retry.
    pub(super) sender: (u128, u64),
    pub(super) body: Bytes,
    pub(super) crc: u32,
    pub(super) tries: u32,
    /// The number of tries that a core has refused. A refused copy is never executed.
    pub(super) refusals: u32,
    pub(super) began_at: Time,
    /// True if this sub-request may share a message with others; see [`super::joining`].
    pub(super) may_join: bool,
    /// True if this is a read that carries a version of the directory of ledgers. The group refuses the read if it has
    /// another version.
    pub(super) names_version: bool,
    pub(super) state: SubRequestState,
}

impl SubRequest {
    /// Returns a linearizable sub-request that belongs to no client, and has not been sent.
    pub(super) fn new(planned: PlannedRequest, now: Time) -> Self {
        Self {
            in_flight: 0,
            part: 0,
            group: planned.group,
            operation: planned.operation,
            consistency: Consistency::Linearizable,
            target: Target::Leader,
            sender: (0, 0),
            crc: net::checksum::crc(&planned.body),
            may_join: false,
            names_version: false,
            body: planned.body,
            tries: 0,
            refusals: 0,
            began_at: now,
            state: SubRequestState::Sent(0, now),
        }
    }

    /// Returns true if it is for a group of a remote region.
    pub(super) fn is_remote(&self) -> bool {
        address::cluster(self.group) != 0
    }

    /// Returns the bound on staleness if the next try is a stale read at the local node, and otherwise `None`.
    pub(super) const fn stale_ms(&self) -> Option<u32> {
        match self.target {
            Target::Stale(bound_ms) if self.tries == 0 => Some(bound_ms),
            _ => None,
        }
    }

    /// Returns the header with which the sub-request is sent under this id at this time.
    pub(super) fn head(&self, id: u64, at: Time) -> RequestHead {
        let (client, number) = self.sender;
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

/// The part of the cluster that answers a sub-request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    Leader,
    /// The table of read leases at the group's leader; see [`super::read_leases`].
    ReadLeases,
    /// The first try goes to the local node's replica, which answers if it is at most this many milliseconds behind.
    Stale(u32),
}

/// The progress of a sub-request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SubRequestState {
    /// The sub-request was sent to the node with this index, at this time.
    Sent(usize, Time),
    /// The sub-request will be sent at this time.
    Waits(Time),
}

/// The unanswered sub-requests of one coordinator.
#[derive(Debug)]
pub(super) struct SubRequests {
    pub(super) routing: Routing,
    pub(super) all: FxHashMap<u64, SubRequest>,
    /// The ids of sub-requests that wait to be sent, ordered by their due time.
    due: BTreeSet<(Time, u64)>,
    pub(super) joining: Joining,
    /// The small messages that the next tick sends: probes and cancellations of reads, and renewals and releases of
    /// read leases.
    pub(super) outbox: Vec<Effect>,
    /// The newest id of a client request, a sub-request or any other message.
    pub(super) last_id: u64,
    polled_at: Option<Time>,
    is_polling: bool,
    counters: Arc<Counters>,
}

impl SubRequests {
    pub(super) fn new(routing: Routing, counters: Arc<Counters>) -> Self {
        Self {
            routing,
            all: FxHashMap::default(),
            due: BTreeSet::new(),
            joining: Joining::default(),
            outbox: Vec::new(),
            last_id: 0,
            polled_at: None,
            is_polling: false,
            counters,
        }
    }

    pub(super) const fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Returns the time at which the next message is due to be sent.
    pub(super) fn next_due(&self) -> Option<Time> {
        match self.outbox.is_empty() && self.joining.unsent.is_empty() {
            true => self.due.first().map(|(due, _)| *due),
            false => Some(Time(0)),
        }
    }

    /// Adds a sub-request, and sends it at once or after a pause.
    pub(super) fn begin(
        &mut self,
        id: u64,
        new: SubRequest,
        pause_ns: u64,
        now: Time,
        out: &mut Vec<Effect>,
    ) {
        self.all.insert(id, new);
        match pause_ns {
            0 => self.send(id, now, out),
            _ => self.wait_until(id, now.plus(pause_ns)),
        }
    }

    /// Sends a sub-request whose answer no client request waits for.
    pub(super) fn send_unawaited(
        &mut self,
        planned: PlannedRequest,
        sender: (u128, u64),
        may_join: bool,
        now: Time,
        out: &mut Vec<Effect>,
    ) {
        let sub_request = SubRequest {
            in_flight: UNAWAITED,
            sender,
            may_join,
            ..SubRequest::new(planned, now)
        };
        let id = self.next_id();
        self.begin(id, sub_request, 0, now, out);
    }

    /// Sends notifications to groups of other regions, whose answers are not awaited.
    pub(super) fn notify(
        &mut self,
        news: Vec<PlannedRequest>,
        may_join: bool,
        now: Time,
        out: &mut Vec<Effect>,
    ) {
        for planned in news {
            let may_join = may_join && planned.operation != REVOKE_CLAIMS;
            self.send_unawaited(planned, (0, 0), may_join, now, out);
        }
    }

    /// Sends the sub-request to its group's leader, or to the next node that may lead.
    fn send(&mut self, id: u64, now: Time, out: &mut Vec<Effect>) {
        let Some(sub_request) = self.all.get_mut(&id) else {
            return;
        };
        let node = self.routing.node_for(sub_request, now);
        if node != NO_ROUTE {
            match sub_request.may_join {
                true => self.joining.unsent.push(id),
                false => out.push(self.routing.effect(id, sub_request, node, now)),
            }
            self.counters.parts.add(1);
        }
        sub_request.state = SubRequestState::Sent(node, now);
        sub_request.tries += 1;
    }

    /// Sends the sub-requests whose pause has ended.
    pub(super) fn send_due(&mut self, now: Time, out: &mut Vec<Effect>) {
        while let Some(&(due, id)) = self.due.first()
            && due <= now
        {
            self.due.pop_first();
            self.counters.parts_again.add(1);
            self.send(id, now, out);
        }
    }

    /// Queries the local node for the leader of group 0, if that is due.
    pub(super) fn poll_leader(&mut self, now: Time, out: &mut Vec<Effect>) {
        let long_ago = |at: Time| now.since(at) >= limits::LOOK_NS;
        if let Some(own) = self.routing.own
            && !self.is_polling
            && self.polled_at.is_none_or(long_ago)
        {
            (self.polled_at, self.is_polling) = (Some(now), true);
            let sub_request = SubRequest {
                consistency: Consistency::Local,
                state: SubRequestState::Sent(own, now),
                ..SubRequest::new(plan::session_of(0), now)
            };
            let id = self.next_id();
            out.push(self.routing.effect(id, &sub_request, own, now));
            self.all.insert(id, sub_request);
        }
    }

    /// Ends the poll for the leader that has this id, whether or not it was answered.
    pub(super) fn end_poll(&mut self, id: u64) {
        self.all.remove(&id);
        self.is_polling = false;
    }

    /// Ends a sub-request, so that further answers to it are ignored.
    pub(super) fn remove(&mut self, id: u64) -> Option<SubRequest> {
        let sub_request = self.all.remove(&id)?;
        if let SubRequestState::Waits(due) = sub_request.state {
            self.due.remove(&(due, id));
        }
        Some(sub_request)
    }

    pub(super) fn remove_all(&mut self, ids: &[u64]) {
        ids.iter().for_each(|id| drop(self.remove(*id)));
    }

    pub(super) fn retry_later(&mut self, id: u64, now: Time) {
        let Some(sub_request) = self.all.get(&id) else {
            return;
        };
        let SubRequestState::Sent(node, _) = sub_request.state else {
            return;
        };
        let remote = self.routing.remote.as_mut();
        if let Some(remote) = remote.filter(|_| sub_request.is_remote()) {
            remote.has_failed(node, now);
        }
        let waited_ns = now.since(sub_request.began_at);
        self.wait_until(
            id,
            now.plus(leaders::pause_ns(sub_request.tries, waited_ns)),
        );
    }

    /// Sends a sub-request again at the next tick, unless it is waiting for its next try anyway.
    pub(super) fn retry_now(&mut self, id: u64, now: Time) {
        if matches!(self.all[&id].state, SubRequestState::Sent(..)) {
            self.wait_until(id, now);
        }
    }

    /// Sets a new time for the first try of these sub-requests. Sub-requests that were already sent are not affected.
    pub(super) fn reschedule(&mut self, ids: &[u64], due: Time) {
        for &id in ids {
            let unsent = self.all.get(&id).filter(|one| one.tries == 0);
            if let Some(SubRequestState::Waits(former)) = unsent.map(|one| one.state) {
                self.due.remove(&(former, id));
                self.wait_until(id, due);
            }
        }
    }

    fn wait_until(&mut self, id: u64, due: Time) {
        let sub_request = self.all.get_mut(&id).expect("the caller has found it");
        sub_request.state = SubRequestState::Waits(due);
        self.due.insert((due, id));
    }

    pub(super) fn upstream_lost(&mut self, node: usize, core: u16, now: Time) {
        self.routing.leaders.note_failure(node, now);
        let is_lost = |one: &SubRequest| {
            matches!(one.state, SubRequestState::Sent(at, _) if at == node)
                && self.routing.core_of(node, one.group) == core
        };
        let lost = self.all.iter().filter(|(_, one)| is_lost(one));
        let lost: Vec<u64> = lost.map(|(id, _)| *id).collect();
        self.lose(&lost, now);
    }

    /// Records a node's number of cores, and resends any sub-request that went to the wrong core of that node.
    pub(super) fn set_cores(&mut self, node: usize, cores: u16, now: Time) {
        let before = self.routing.cores_of(node);
        if before == cores {
            return;
        }
        self.routing.cores.insert(node, cores);
        let has_moved = |one: &SubRequest| {
            matches!(one.state, SubRequestState::Sent(at, _) if at == node)
                && self.routing.core_of(node, one.group)
                    != net::placement::core_of(one.group, before)
        };
        let moved = self.all.iter().filter(|(_, one)| has_moved(one));
        let moved = Vec::from_iter(moved.map(|(id, _)| *id));
        self.lose(&moved, now);
    }

    pub(super) fn unreachable(&mut self, id: u64, now: Time) {
        for member in self.joining.take(id).unwrap_or_default() {
            self.unreachable(member, now);
        }
        if let Some(sub_request) = self.all.get(&id)
            && let SubRequestState::Sent(node, _) = sub_request.state
        {
            let group = sub_request.group;
            if self.routing.leaders.of(group) == Some(node) {
                self.routing.leaders.forget(group);
            }
            self.lose(&[id], now);
        }
    }

    /// Schedules a retry of sub-requests whose last try was lost. A poll for the leader is not retried.
    pub(super) fn lose(&mut self, lost: &[u64], now: Time) {
        for &id in lost {
            match self.all[&id].in_flight {
                0 => self.end_poll(id),
                _ => self.retry_later(id, now),
            }
        }
    }

    /// Returns the sub-requests that have timed out. `confirmed_at` gives the time at which a core
    /// last confirmed progress, which restarts the timeout.
    pub(super) fn late(&self, confirmed_at: impl Fn(u64) -> Time, now: Time) -> Vec<u64> {
        let is_late = |id: u64, sub_request: &SubRequest| match sub_request.state {
            SubRequestState::Sent(_, at) => {
                let remote = self.routing.remote.as_ref();
                let ports = remote.map_or(0, |remote| remote.port_count(sub_request.group));
                let timeout = match (sub_request.tries as usize) < ports {
                    true => limits::NEXT_PORT_NS,
                    false if sub_request.in_flight == CALL && ports == 0 => limits::PATIENCE_NS / 2,
                    false => limits::PATIENCE_NS,
                };
                now.since(at.max(confirmed_at(id))) >= timeout
            }
            SubRequestState::Waits(_) => false,
        };
        let late = self.all.iter().filter(|(id, one)| is_late(**id, one));
        late.map(|(id, _)| *id).collect()
    }

    /// Returns the sub-requests to regions that have not answered for too long, or that are not in the
    /// map of regions.
    pub(super) fn silent(&self, now: Time) -> Vec<u64> {
        let timeout_ns = self
            .routing
            .remote
            .as_ref()
            .map_or(0, RemoteRegions::timeout_ns);
        let is_silent = |one: &SubRequest| {
            now.since(one.began_at) > timeout_ns
                || matches!(one.state, SubRequestState::Sent(NO_ROUTE, _))
        };
        let all = self.all.iter();
        let silent = all.filter(|(_, one)| one.is_remote() && is_silent(one));
        silent.map(|(id, _)| *id).collect()
    }

    /// Sends a dummy transaction to a decision cluster that is new or unresponsive.
    ///
    /// A decision cluster records whether payments between regions commit. If it answers, it becomes eligible again,
    /// and no real payment was risked to find that out.
    pub(super) fn probe_deciders(&mut self, now: Time, out: &mut Vec<Effect>) {
        let remote = self.routing.remote.as_mut();
        let Some(group) = remote.and_then(|remote| remote.take_probe(now)) else {
            return;
        };
        let probe = Resolve {
            number: number(self.routing.layout.cluster, 0, 0, 1).into(),
            posts: TELL.into(),
            ..Resolve::default()
        };
        let planned = PlannedRequest {
            group,
            operation: operation::RESOLVE,
            body: Bytes::copy_from_slice(probe.as_bytes()),
        };
        self.send_unawaited(planned, (0, 0), false, now, out);
    }
}
