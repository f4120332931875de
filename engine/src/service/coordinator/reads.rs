//! Limits the reads in flight, and tracks each read until it is answered or cancelled.
//!
//! - A request reserves memory for its answers before any group is queried, and has only a *window*
//!   of its sub-requests in flight. Reads therefore never fill the connection to a core, which they
//!   share with writes.
//! - A read never waits if its connection has no other read, but its window may be only one
//!   sub-request.
//! - The coordinator *probes* a slow sub-request, which means that it asks the core whether the read is still running.
//!   While it is running, the sub-request is not resent, even if the leader changes.
//! - A sub-request that is given up or sent elsewhere is cancelled.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use machine::ids::Time;
use net::checksum::crc;
use net::request::{ReplyHead, Status};
use rustc_hash::FxHashMap;
use shard::shard::reads::{self, CANCEL, IN_PROGRESS, PROBE};

use crate::service::coordinator::client_request::ClientRequest;
use crate::service::coordinator::sub_requests::{SubRequest, SubRequestState, SubRequests};
use crate::service::coordinator::{ClientConnectionId, Effect};
use crate::service::gateway::limits;
use crate::service::gateway::origins::Origin;

/// The bits that turn the id of a sub-request into the id of its probe or of its cancellation.
const PROBE_BIT: u64 = 1 << 61;
const CANCEL_BIT: u64 = 1 << 60;
/// After this many bytes of new answers, a request drops the rows that cannot be part of its reply.
const TRIM_BYTES: usize = 2 << 20;
/// The maximum bytes of answers that a request keeps: the rows of its reply, and the answers since the last trim.
const KEPT_BYTES: usize = TRIM_BYTES + (1 << 20);

/// One client request whose groups are being read.
#[derive(Debug)]
struct Read {
    connection: ClientConnectionId,
    /// The sub-requests that wait for a slot in the window, each with its id.
    unsent: VecDeque<(u64, SubRequest)>,
    /// The bytes of the request's body and of its sub-requests.
    request_bytes: usize,
    /// The maximum bytes of one sub-request's answer, and of all answers together.
    answer_bytes: (usize, usize),
    /// The number of sub-requests that may be in flight, or 0 if the request has not begun.
    window: usize,
    /// The bytes of the answers since they were last trimmed.
    new_bytes: usize,
}

impl Read {
    /// Returns the bytes to reserve for a window of this size.
    fn bytes(&self, window: usize) -> usize {
        let (largest, all) = self.answer_bytes;
        all.min(window * largest + KEPT_BYTES)
    }
}

/// The times at which a slow sub-request was last probed, and last known to be in progress.
#[derive(Clone, Copy, Debug, Default)]
struct Probed {
    probed_at: Time,
    confirmed_at: Time,
}

/// The reads of one coordinator.
#[derive(Debug, Default)]
pub(super) struct Reads {
    /// The reads by the ids of their client requests.
    all: FxHashMap<u64, Read>,
    /// The ids of the reads that have not begun, in order of arrival.
    waiting: VecDeque<u64>,
    /// The number of reads that have begun on each connection.
    running: FxHashMap<ClientConnectionId, usize>,
    /// The total number of sub-requests that reads may have in flight, and their reserved bytes.
    windows: usize,
    bytes: usize,
    /// The sum of `request_bytes` over all reads. `request_bytes_of` has that sum for each client identity.
    request_bytes: usize,
    request_bytes_of: FxHashMap<Origin, usize>,
    /// True if a read has ended since the queue of waiting reads was last checked.
    pub(super) has_ended: bool,
    probed: BTreeMap<u64, Probed>,
}

impl Reads {
    /// Returns the time at which a core last confirmed that this sub-request is in progress.
    pub(super) fn confirmed_at(&self, id: u64) -> Time {
        self.probed.get(&id).map_or(Time(0), |one| one.confirmed_at)
    }

    /// Reserves a window and memory for a read. Returns false if it has to wait.
    fn reserve(&mut self, id: u64, is_next: bool) -> bool {
        let read = self.all.get_mut(&id).expect("it waits");
        let by_bytes = limits::READ_WINDOW_BYTES / read.answer_bytes.0.max(1);
        let wanted = read.unsent.len().min(by_bytes).min(limits::READ_WINDOW);
        let fits = self.windows + wanted <= limits::READ_WINDOWS_MAX
            && self.bytes + read.bytes(wanted) <= limits::READ_BYTES_MAX;
        read.window = match fits && is_next {
            true => wanted,
            false if self.running.contains_key(&read.connection) => return false,
            false => 1,
        };
        self.windows += read.window;
        self.bytes += read.bytes(read.window);
        *self.running.entry(read.connection).or_default() += 1;
        true
    }

    /// Begins to read the groups for a client request, or queues the request. `unsent` must not be
    /// empty. Returns false if there is no memory for the read.
    pub(super) fn begin(
        &mut self,
        id: u64,
        request: &ClientRequest,
        unsent: VecDeque<(u64, SubRequest)>,
        sub_requests: &mut SubRequests,
        now: Time,
        out: &mut Vec<Effect>,
    ) -> bool {
        let request_bytes = request.body.len() + unsent.len() * size_of::<SubRequest>();
        let origin = request.opened_by.origin;
        let own = self.request_bytes_of.get(&origin).map_or(0, |own| *own);
        if self.request_bytes + own + request_bytes > limits::READ_REQUEST_BYTES_MAX
            && request_bytes > limits::READ_SMALL_BYTES
            && sub_requests.routing.own.is_some()
        {
            // The read can be dropped, because a gateway's client repeats an unanswered request.
            return false;
        }
        self.request_bytes += request_bytes;
        self.request_bytes_of.insert(origin, own + request_bytes);
        let costs = unsent
            .iter()
            .map(|(_, one)| ledger::ledger::query_cost(one.operation, &one.body).reply_bytes_max);
        let read = Read {
            connection: request.opened_by,
            request_bytes,
            answer_bytes: costs.fold((0, 0), |(largest, all), one| (one.max(largest), all + one)),
            unsent,
            window: 0,
            new_bytes: 0,
        };
        self.all.insert(id, read);
        self.start_or_queue(id, sub_requests, now, out);
        true
    }

    fn start_or_queue(
        &mut self,
        id: u64,
        sub_requests: &mut SubRequests,
        now: Time,
        out: &mut Vec<Effect>,
    ) {
        match self.reserve(id, self.waiting.is_empty()) {
            true => self.send_parts(id, self.all[&id].window, sub_requests, now, out),
            false => self.waiting.push_back(id),
        }
    }

    /// Sends up to `count` further sub-requests of a read.
    fn send_parts(
        &mut self,
        id: u64,
        count: usize,
        sub_requests: &mut SubRequests,
        now: Time,
        out: &mut Vec<Effect>,
    ) {
        for _ in 0..count {
            let read = self.all.get_mut(&id);
            let Some((id, mut sub_request)) = read.and_then(|read| read.unsent.pop_front()) else {
                return;
            };
            sub_request.began_at = now;
            sub_requests.begin(id, sub_request, 0, now, out);
        }
    }

    /// Advances a read's window after an answer of this size, when further answers are outstanding. Does nothing if the
    /// request is not a read.
    pub(super) fn part_done(
        &mut self,
        id: u64,
        request: &mut ClientRequest,
        bytes: usize,
        sub_requests: &mut SubRequests,
        now: Time,
        out: &mut Vec<Effect>,
    ) {
        let Some(read) = self.all.get_mut(&id) else {
            return;
        };
        read.new_bytes += bytes;
        if read.new_bytes >= TRIM_BYTES {
            read.new_bytes = 0;
            request.trim();
        }
        self.send_parts(id, 1, sub_requests, now, out);
    }

    /// Frees what a client request has reserved, if it is a read, and cancels those of its
    /// sub-requests that are in flight.
    pub(super) fn end(&mut self, id: u64, parts: &[u64], sub_requests: &mut SubRequests) {
        let Some(read) = self.all.remove(&id) else {
            return;
        };
        self.request_bytes -= read.request_bytes;
        let origin = read.connection.origin;
        match self.request_bytes_of.get_mut(&origin) {
            Some(own) if *own > read.request_bytes => *own -= read.request_bytes,
            _ => _ = self.request_bytes_of.remove(&origin),
        }
        if read.window == 0 {
            return self.waiting.retain(|other| *other != id);
        }
        for &part in parts {
            send_about(part, CANCEL, sub_requests);
        }
        self.windows -= read.window;
        self.bytes -= read.bytes(read.window);
        match self.running.get_mut(&read.connection) {
            Some(count) if *count > 1 => *count -= 1,
            _ => _ = self.running.remove(&read.connection),
        }
        self.has_ended = !self.waiting.is_empty();
    }

    /// If a read has ended since the last call, begins the waiting reads for which there is now room.
    pub(super) fn resume(
        &mut self,
        sub_requests: &mut SubRequests,
        now: Time,
        out: &mut Vec<Effect>,
    ) {
        if std::mem::take(&mut self.has_ended) {
            for id in std::mem::take(&mut self.waiting) {
                self.start_or_queue(id, sub_requests, now, out);
            }
        }
    }

    /// Returns the time at which a sub-request was last sent, if it is in flight and is a read.
    fn read_sent_at(&self, sub_request: &SubRequest) -> Option<Time> {
        match sub_request.state {
            SubRequestState::Sent(_, at) => {
                self.all.contains_key(&sub_request.in_flight).then_some(at)
            }
            SubRequestState::Waits(_) => None,
        }
    }

    /// Asks the cores whether reads that have not been answered for a while are still in progress.
    pub(super) fn probe(&mut self, sub_requests: &mut SubRequests, now: Time) {
        self.probed
            .retain(|id, _| sub_requests.all.contains_key(id));
        if self.all.is_empty() {
            return;
        }
        let is_silent = |(&id, sub_request): (&u64, &SubRequest)| {
            let probed_at = self.probed.get(&id).map(|one| one.probed_at);
            let since = self
                .read_sent_at(sub_request)?
                .max(probed_at.unwrap_or_default());
            (now.since(since) >= limits::PROBE_NS).then_some(id)
        };
        let silent: Vec<u64> = sub_requests.all.iter().filter_map(is_silent).collect();
        for id in silent {
            self.probed.entry(id).or_default().probed_at = now;
            send_about(id, PROBE, sub_requests);
        }
    }

    /// Cancels a sub-request that will be sent again, if it is a read.
    pub(super) fn cancel(&self, id: u64, sub_requests: &mut SubRequests) {
        if self.read_sent_at(&sub_requests.all[&id]).is_some() {
            send_about(id, CANCEL, sub_requests);
        }
    }

    /// Handles a core's answer to a probe or to a cancellation, or its refusal of an earlier attempt at
    /// a read. These answers say nothing about a group. Returns false for any other answer.
    pub(super) fn take_answer(
        &mut self,
        head: &ReplyHead,
        body: &[u8],
        sub_requests: &SubRequests,
        now: Time,
    ) -> bool {
        if head.status == Status::Ok && !matches!(head.group, PROBE | CANCEL) {
            return false;
        }
        let id = head.id & !(PROBE_BIT | CANCEL_BIT);
        let sub_request = sub_requests.all.get(&id);
        let sent_at = sub_request.and_then(|one| self.read_sent_at(one));
        if head.group == PROBE && sent_at == Some(Time(head.sent_at)) && body == IN_PROGRESS {
            self.probed.entry(id).or_default().confirmed_at = now;
        }
        matches!(head.group, PROBE | CANCEL) || sent_at.is_some_and(|at| head.sent_at < at.0)
    }

    /// Returns whether this client's request is a read that a core has recently confirmed to be in
    /// progress.
    pub(super) fn is_reading_for(
        &self,
        client: u128,
        sub_requests: &SubRequests,
        now: Time,
    ) -> bool {
        let is_confirmed = |(id, probed): (&u64, &Probed)| {
            let sender = sub_requests.all.get(id).map(|one| one.sender.0);
            sender == Some(client) && now < probed.confirmed_at.plus(limits::PATIENCE_NS)
        };
        let confirmed = |(_, probed): &(&u64, &Probed)| probed.confirmed_at > Time(0);
        self.probed.iter().filter(confirmed).any(is_confirmed)
    }
}

/// Queues a probe or a cancellation of a sub-request in flight. `group` is `PROBE` or `CANCEL`.
fn send_about(id: u64, group: u64, sub_requests: &mut SubRequests) {
    let Some(sub_request) = sub_requests.all.get(&id) else {
        return;
    };
    let SubRequestState::Sent(node_index, at) = sub_request.state else {
        return;
    };
    let bit = if group == PROBE {
        PROBE_BIT
    } else {
        CANCEL_BIT
    };
    sub_requests.outbox.push(Effect::Ask {
        place: node_index,
        core: sub_requests.routing.core_of(node_index, sub_request.group),
        head: reads::about(&sub_request.head(id, at), group, id | bit),
        body: Bytes::new(),
        crc: crc(&[]),
    });
}

#[cfg(test)]
mod tests;
