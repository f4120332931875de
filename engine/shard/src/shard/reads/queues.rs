//! Runs the reads of a core in time slices, after each turn of the event loop has sent its other
//! replies.
//!
//! A read arrives here once its replica is fresh enough for it, so it needs no leader from then on. The reads of one
//! connection form four *queues*: lookups and scans, each with small and with large replies. The senders are served
//! round-robin, and so are the running reads within a queue.
//!
//! - A read begins only when its largest possible reply fits into two memory limits: that of its queue, and that of all
//!   queues of the same kind. That memory is free again once the transport has sent the reply.
//! - Other clients must not hold up the reads that payments depend on. So the lookup of a session is
//!   never queued, and the memory limits for a kind of queue apply neither to reads from nodes nor to a
//!   connection's first small lookup.
//! - A read ends at once when its connection closes, and at its next slice when it is cancelled.
//! - Read-only roles, such as auditors, have four further kinds of queues, whose memory limits and
//!   pauses are separate from those of ordinary clients.
//! - A *check* is a read that is a step of a write. Checks have two further kinds of queues, which run first and are
//!   not throttled. A read from a read-only role never counts as a check.
//! - A read that waits for old history (past transfers that are not kept in memory) takes no slices. It
//!   is refused if that history is unavailable.
//! - A linearizable read is *held* until the open transactions that it concerns have ended.
//! - A read is refused if its replica's state is replaced by a snapshot.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use machine::ids::{Index, NodeId, Time};
use machine::old_history::Wait;
use machine::ownership::is_misrouted;
use machine::state_machine::{QueryCost, QueryProgress, QuerySlice};
use net::request::{Consistency, RequestHead, Status};
use net::tls::name::Holder;
use net::transport::ConnectionId;

use crate::clock::Clock;
use crate::context::NextRun;
use crate::group::replica::{Replica, Request, Stamps};
use crate::limits;
use crate::metrics::slow::Slice;
use crate::operations::SESSION_OF;
use crate::shard::reads::claims::Claims;
use crate::shard::reads::meter::{Meter, Share};
use crate::shard::reads::senders::Senders;
use crate::turn::prefetch;
use crate::turn::reply::{Position, Replies};

/// The number of kinds of queues.
pub(super) const KINDS: usize = 10;
/// The bits of a queue's kind: for large replies, for scans, for read-only roles, and for checks. The last
/// combines only with the first.
const LARGE: usize = 1;
const SCANS: usize = 2;
const READERS: usize = 4;
const CHECKS: usize = 8;
/// The largest body of a request that counts as small, in bytes.
const SMALL_REQUEST_BYTES: usize = 8 * 1024;
/// The largest reply that counts as small, in bytes.
const SMALL_BYTES: usize = 64 * 1024;
/// The minimum number of bytes charged for a reply, which also limits the number of replies.
const REPLY_BYTES_MIN: usize = 8 * 1024;
/// Once this many bytes of a queue's replies wait in the transport, further replies are held back. The
/// transport would otherwise disconnect a client that merely reads slowly.
const UNSENT_BYTES_MAX: usize = 1024 * 1024;
/// The bytes that a read takes besides its request's body and its reply.
const OVERHEAD_BYTES: usize = 512;

const _: () = assert!(size_of::<Read>() <= OVERHEAD_BYTES);

/// A connection, and the kind of one of its queues.
pub(super) type QueueId = (ConnectionId, usize);
/// The connection, the `id` and the `sent_at` of a request, by which its client names a read.
pub(crate) type ReadId = (ConnectionId, u64, u64);

struct Read {
    request: Request,
    slot: u32,
    /// The value of `Replica::restores` when the read arrived, to detect a replaced state.
    restores: u64,
    cost: QueryCost,
    /// The open transactions for which the read waits. If the read begins before they have ended, it is refused.
    awaited: Vec<u128>,
    /// The read's progress and reply. It is `Some` once memory is reserved for the reply.
    work: Option<Work>,
}

#[derive(Default)]
struct Work {
    progress: QueryProgress,
    reply: Vec<u8>,
    /// The index of the state that the reply shows, once the reply is complete.
    index: Option<Index>,
}

impl Read {
    const fn id(&self) -> ReadId {
        let RequestHead { id, sent_at, .. } = self.request.head;
        (self.request.connection, id, sent_at)
    }

    fn request_bytes(&self) -> usize {
        OVERHEAD_BYTES + self.request.payload.len()
    }

    fn reply_bytes(&self) -> usize {
        (self.cost.reply_bytes_max).clamp(REPLY_BYTES_MIN, limits::READ_QUEUE_BYTES_MAX)
    }

    fn wait(&self, replica: &Replica) -> Wait {
        let work = self.work.as_ref();
        work.map_or(Wait::None, |work| {
            prefetch::wait_of(&replica.machine, &work.progress)
        })
    }

    /// Runs the read for one time slice, unless its reply is complete. Once the reply is complete,
    /// returns the log index of the state that it reflects.
    fn advance(
        &mut self,
        replica: &mut Replica,
        spend: &mut dyn FnMut(usize) -> bool,
    ) -> Option<Index> {
        let work = self.work.as_mut().expect("it has begun");
        if work.index.is_none() {
            let request = (self.request.head.operation, &self.request.payload[..]);
            let (progress, reply) = (&mut work.progress, &mut work.reply);
            let slice = QuerySlice::new(replica.applied, request, progress, reply, spend);
            work.index = replica.machine.query_slice(slice);
        }
        work.index
    }
}

/// The reads of one kind on one connection.
#[derive(Default)]
struct Queue {
    /// The reads that wait for open transactions, each with the time at which it gives up.
    held: VecDeque<(Time, Read)>,
    waiting: VecDeque<Read>,
    running: VecDeque<Read>,
    /// The reads that wait for pages of old history.
    blocked: VecDeque<Read>,
    /// The reads whose replies are complete, but are held back.
    finished: VecDeque<Read>,
    /// The token and the counted bytes of each reply that the transport has not sent yet.
    leaving: VecDeque<(u64, usize)>,
    /// The time at which the transport last sent one of this queue's replies, or received one while it had none
    /// pending.
    moved_at: Time,
    request_bytes: usize,
    /// The bytes that are reserved for replies, including `unsent_bytes`.
    reply_bytes: usize,
    unsent_bytes: usize,
    /// True if the last slice went to a new read. New and running reads alternate.
    has_begun: bool,
    /// The holder of the connection's certificate, if it has one.
    holder: Option<Holder>,
}

impl Queue {
    fn is_empty(&self) -> bool {
        self.request_bytes == 0 && self.leaving.is_empty()
    }

    /// Returns true if the client has left its replies unread for too long.
    fn is_deaf(&self, now: Time) -> bool {
        !self.leaving.is_empty() && now.since(self.moved_at) > limits::READ_DEAF_NS
    }

    /// Records a reply of this size that was given to the transport.
    fn track_reply(&mut self, token: u64, bytes: usize, now: Time) {
        if self.leaving.is_empty() {
            self.moved_at = now;
        }
        self.leaving.push_back((token, bytes));
        self.unsent_bytes += bytes;
        self.reply_bytes += bytes;
    }

    const fn is_of_node(&self) -> bool {
        matches!(self.holder, Some(Holder::Node(_)))
    }
}

/// The timers that all queues of one kind share.
#[derive(Clone, Copy, Default)]
struct KindTimers {
    /// The time until which memory counts as scarce, because a read could not reserve any.
    short_until: Time,
    paused_until: Time,
}

impl KindTimers {
    fn ran_short(&mut self, now: Time) {
        self.short_until = now.plus(limits::READ_DEAF_NS / 4);
    }
}

/// The parts of the shard that reads borrow while they run at the end of a turn.
pub(crate) struct Serving<'a> {
    pub(crate) replicas: &'a mut [Replica],
    pub(crate) replies: &'a mut Replies,
    /// Receives the connections that must be closed, because their unread replies keep other reads
    /// from beginning.
    pub(crate) deaf: &'a mut Vec<ConnectionId>,
    /// Receives the groups in which a read has begun to wait for old history.
    pub(crate) missing: &'a mut BTreeSet<u32>,
}

/// All reads of one core that wait for memory, run, or wait for the transport.
#[derive(Default)]
pub(crate) struct Reads {
    queues: BTreeMap<QueueId, Queue>,
    kinds: [KindTimers; KINDS],
    senders: Senders,
    /// The queues of checks, in the order of their next steps.
    checks: VecDeque<QueueId>,
    /// The number of unanswered reads under each id.
    open: BTreeMap<ReadId, u32>,
    /// The ids that were cancelled. Such a read may still be waiting for its read index.
    cancelled: BTreeSet<ReadId>,
    /// The number of consecutive queues that had nothing to do. Once it reaches the number of
    /// queues, no read runs until an event or `wake_at`.
    stuck: usize,
    wake_at: Option<Time>,
    /// True if some queue may have held reads.
    has_held: bool,
    share: Share,
    pub(super) leases: Claims,
    /// The long time slices that reads have used since the caller of `serve` last took this list.
    pub(crate) slices: Vec<Slice>,
}

impl Reads {
    /// Queues a read that its replica may answer now, or refuses it if too many reads wait.
    /// `holder` is the holder of the connection's certificate.
    pub(crate) fn push(
        &mut self,
        replica: &mut Replica,
        slot: u32,
        request: Request,
        holder: Option<Holder>,
        replies: &mut Replies,
        now: Time,
    ) {
        let (connection, head) = (request.connection, request.head);
        if !replies.open.contains_key(&connection) {
            return;
        }
        if head.operation == SESSION_OF {
            return answer_at_once(replica, &request, replies, now);
        }
        let cost = replica.machine.query_cost(head.operation, &request.payload);
        let kind = kind_of(cost, holder);
        let is_linearizable = head.consistency == Consistency::Linearizable;
        let held = is_linearizable.then(|| replica.machine.hooks().waiting);
        let mut read = Read {
            awaited: held.map_or_default(|it| it.awaited_by(head.operation, &request.payload)),
            request,
            slot,
            restores: replica.restores,
            cost,
            work: None,
        };
        let bytes = read.request_bytes();
        let queue = self.queues.entry((connection, kind)).or_insert_with(|| {
            self.senders.add(holder, (connection, kind));
            (self.checks).extend((kind & CHECKS != 0).then_some((connection, kind)));
            Queue {
                holder,
                ..Queue::default()
            }
        });
        // A connection's first small read is always accepted, whatever the other connections do.
        let payload = &mut read.request.payload;
        let is_first = queue.request_bytes == 0 && payload.len() <= SMALL_REQUEST_BYTES;
        let is_short = !is_first
            && !queue.is_of_node()
            && self.senders.denied(holder, kind).requests + bytes > limits::READ_REQUEST_BYTES_MAX;
        self.stuck = 0;
        if is_short {
            self.kinds[kind].ran_short(now);
        }
        if is_short || queue.request_bytes + bytes > limits::READ_QUEUE_BYTES_MAX {
            return replies.refuse(connection, &head, Status::Busy, replica.raft.leader());
        }
        // Otherwise the body would pin a larger receive buffer, for as long as the client chose to delay the read.
        if payload.len() > limits::PAYLOAD_COPY_MAX && !queue.is_of_node() {
            *payload = Bytes::copy_from_slice(payload);
        }
        queue.request_bytes += bytes;
        self.senders
            .count(queue.holder, kind, |held| held.requests += bytes);
        *self.open.entry(read.id()).or_default() += 1;
        match read.awaited.is_empty() {
            true => queue.waiting.push_back(read),
            false => (queue.held).push_back((now.plus(limits::READ_HELD_NS), read)),
        }
        self.has_held |= !queue.held.is_empty();
    }

    /// Releases the held reads whose transactions have ended, and the held reads that must be refused.
    fn release(&mut self, replicas: &mut [Replica], now: Time) {
        let mut next = None;
        for queue in self.queues.values_mut() {
            for _ in 0..queue.held.len() {
                let (until, mut read) = queue.held.pop_front().expect("it was counted");
                let waiting = replicas[read.slot as usize].machine.hooks().waiting;
                while read
                    .awaited
                    .pop_if(|number| !waiting.is_open(*number))
                    .is_some()
                {}
                if read.awaited.is_empty() || until <= now || self.cancelled.contains(&read.id()) {
                    queue.waiting.push_back(read);
                    self.stuck = 0;
                } else {
                    next = Some(until.min(next.unwrap_or(until)));
                    queue.held.push_back((until, read));
                }
            }
        }
        self.has_held = next.is_some();
        next.into_iter().for_each(|at| self.wake(at));
    }

    /// Returns whether a read with this id is here, and has not been answered.
    pub(crate) fn is_open(&self, id: ReadId) -> bool {
        self.open.contains_key(&id)
    }

    /// Makes the read with this id end with "unavailable".
    pub(crate) fn cancel(&mut self, id: ReadId) {
        // Prune the cancellations that match no open read. Most of them came after the reply, and would
        // otherwise stay for ever.
        if self.cancelled.len() > 2 * self.open.len() + limits::CONNECTION_REQUESTS_MAX as usize {
            self.cancelled.retain(|id| self.open.contains_key(id));
        }
        self.cancelled.insert(id);
        self.stuck = 0;
    }

    /// Ends the reads and the read leases of a connection that was closed.
    pub(crate) fn closed(&mut self, connection: ConnectionId) {
        self.leases.closed(connection);
        for kind in 0..KINDS {
            let Some(mut queue) = self.queues.remove(&(connection, kind)) else {
                continue;
            };
            let held = std::mem::take(&mut queue.held).into_iter();
            queue.waiting.extend(held.map(|(_, read)| read));
            let reads = [
                &mut queue.waiting,
                &mut queue.running,
                &mut queue.blocked,
                &mut queue.finished,
            ];
            for read in reads.map(std::mem::take).into_iter().flatten() {
                self.end(&mut queue, kind, read);
            }
            self.senders.count(queue.holder, kind, |held| {
                held.replies -= queue.unsent_bytes
            });
            self.forget(queue.holder, (connection, kind));
            self.stuck = 0;
        }
    }

    /// Resumes the reads that no longer wait for old history. Returns true if there are any.
    pub(crate) fn unblock(&mut self, replicas: &[Replica]) -> bool {
        let mut is_any = false;
        for queue in self.queues.values_mut() {
            for read in std::mem::take(&mut queue.blocked) {
                let replica = &replicas[read.slot as usize];
                let is_lost =
                    replica.restores != read.restores || self.cancelled.contains(&read.id());
                if !is_lost && read.wait(replica).is_for_pages() {
                    queue.blocked.push_back(read);
                } else {
                    queue.running.push_back(read);
                    (is_any, self.stuck) = (true, 0);
                }
            }
        }
        is_any
    }

    /// Frees the memory of the reply with this token, if it is the reply to a read.
    #[inline]
    pub(crate) fn sent(&mut self, connection: ConnectionId, token: u64, at: Time) {
        if self.queues.is_empty() {
            return;
        }
        for (id, queue) in self.queues.range_mut((connection, 0)..(connection, KINDS)) {
            if let Some((_, bytes)) = queue.leaving.pop_front_if(|(own, _)| *own == token) {
                queue.unsent_bytes -= bytes;
                queue.reply_bytes -= bytes;
                queue.moved_at = at;
                self.senders
                    .count(queue.holder, id.1, |held| held.replies -= bytes);
                self.stuck = 0;
            }
        }
    }

    /// Returns true if no read can continue before the next event.
    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.stuck >= self.queues.len() && self.wake_at.is_none() && !self.has_held
    }

    /// Returns the number of unanswered reads.
    pub(crate) fn len(&self) -> usize {
        self.open.values().map(|count| *count as usize).sum()
    }

    /// Returns the bytes of the unanswered requests, and the bytes that are reserved for replies.
    pub(crate) fn bytes(&self) -> (usize, usize) {
        let kinds = self.senders.held.iter();
        kinds.fold((0, 0), |(requests, replies), held| {
            (requests + held.requests, replies + held.replies)
        })
    }

    /// Runs the checks, and then the other reads for their share of a turn that started at `began`. `written` is a
    /// number that changes whenever the core writes to its log.
    pub(crate) fn serve(
        &mut self,
        serving: &mut Serving<'_>,
        began: Time,
        written: u64,
        clock: &impl Clock,
    ) -> NextRun {
        let checks = self.serve_checks(serving, began, clock);
        checks.and(self.serve_share(serving, began, written, clock))
    }

    fn serve_checks(
        &mut self,
        serving: &mut Serving<'_>,
        began: Time,
        clock: &impl Clock,
    ) -> NextRun {
        if self.checks.is_empty() {
            return NextRun::Wait(None);
        }
        let (now, answered) = (clock.now(), serving.replies.counts.answered);
        let (mut meter, mut stuck) = (Meter::of_checks(clock, began, now), 0);
        while stuck < self.checks.len() && meter.has_time() {
            let id = self.checks[0];
            self.checks.rotate_left(1);
            let has_worked = self.step_queue(id, serving, &mut meter, now);
            meter.end_step(has_worked);
            match has_worked || !self.queues.contains_key(&id) {
                true => (stuck, self.stuck) = (0, 0),
                false => stuck += 1,
            }
        }
        match stuck < self.checks.len() || self.awaits_report(serving, answered) {
            true => NextRun::Again,
            false => NextRun::Wait(None),
        }
    }

    fn serve_share(
        &mut self,
        serving: &mut Serving<'_>,
        began: Time,
        written: u64,
        clock: &impl Clock,
    ) -> NextRun {
        let (now, answered) = (clock.now(), serving.replies.counts.answered);
        if let Some(end) = self.share.rest(now) {
            return NextRun::Wait(Some(end));
        }
        if self.wake_at.take_if(|at| *at <= now).is_some() {
            self.stuck = 0;
        }
        if self.has_held {
            self.release(serving.replicas, now);
        }
        let mut meter = self.share.meter(clock, began, now, written);
        while self.stuck < self.queues.len() && meter.has_time() {
            let Some(id) = self.senders.next(self.stuck == 0) else {
                break;
            };
            let has_worked = self.step_queue(id, serving, &mut meter, now);
            self.stuck = match has_worked {
                true => 0,
                false => self.stuck + usize::from(self.queues.contains_key(&id)),
            };
            if let Some(until) = meter.end_step(has_worked).filter(|_| id.1 & CHECKS == 0) {
                self.kinds[id.1].paused_until = until;
            }
        }
        let has_work = self.stuck < self.queues.len();
        match has_work || self.awaits_report(serving, answered) {
            true => self.share.next_turn(clock.now(), has_work),
            false => NextRun::Wait(self.wake_at),
        }
    }

    /// Returns whether reads may be waiting for the memory of replies that were given after the first `answered`. A
    /// transport may report the replies that it has sent only when it is polled again.
    fn awaits_report(&self, serving: &Serving<'_>, answered: u64) -> bool {
        serving.replies.counts.answered > answered && !self.open.is_empty()
    }

    /// Acts as [`Self::step`], and removes the queue if it is then empty.
    fn step_queue(
        &mut self,
        id: QueueId,
        serving: &mut Serving<'_>,
        meter: &mut Meter<'_, impl Clock>,
        now: Time,
    ) -> bool {
        let mut queue = self
            .queues
            .remove(&id)
            .expect("only a queue that exists has a turn");
        let has_worked = self.step(id.0, id.1, &mut queue, serving, meter, now);
        if queue.is_empty() {
            self.forget(queue.holder, id);
        } else {
            self.queues.insert(id, queue);
        }
        has_worked
    }

    /// Ends the turns of a queue that was removed.
    fn forget(&mut self, holder: Option<Holder>, id: QueueId) {
        self.senders.remove(holder, id);
        if id.1 & CHECKS != 0 {
            self.checks.retain(|other| *other != id);
        }
    }

    /// Sends one reply of a queue, or runs one slice. Returns false if the queue has to wait.
    fn step(
        &mut self,
        connection: ConnectionId,
        kind: usize,
        queue: &mut Queue,
        serving: &mut Serving<'_>,
        meter: &mut Meter<'_, impl Clock>,
        now: Time,
    ) -> bool {
        if queue.is_deaf(now) && now < self.kinds[kind].short_until {
            serving.deaf.push(connection);
            return false;
        }
        if queue.request_bytes > 0 && now < self.kinds[kind].paused_until {
            self.wake(self.kinds[kind].paused_until);
            return false;
        }
        let may_send = queue.unsent_bytes < UNSENT_BYTES_MAX;
        let finished = queue.finished.pop_front_if(|_| may_send);
        let Some(mut read) = finished.or_else(|| self.next(queue, kind, now)) else {
            return false;
        };
        let replica = &mut serving.replicas[read.slot as usize];
        let head = read.request.head;
        if let Some((status, leader)) = self.refusal(&read, replica) {
            self.end(queue, kind, read);
            (serving.replies).refuse(connection, &head, status, leader);
            return true;
        }
        let began = meter.now();
        let index = read.advance(replica, &mut |cost| meter.spend(cost));
        serving.replies.look_for_damage(replica);
        let ended = meter.now();
        replica.request_ns += ended.since(began);
        (self.slices).extend(Slice::if_long(connection, &head, began, ended));
        match index {
            None if read.wait(replica).is_for_pages() => {
                serving.missing.insert(read.slot);
                queue.blocked.push_back(read);
            }
            None => queue.running.push_back(read),
            Some(_) if !may_send => queue.finished.push_back(read),
            Some(index) => {
                let mut stamps = read.request.stamps;
                stamps.applied = now;
                let body = self.end(queue, kind, read);
                let bytes = body.len().max(REPLY_BYTES_MIN);
                meter.spend_on_reply(body.len());
                let mut position = Position::applied(replica);
                position.index = index;
                let token =
                    (serving.replies).answer_with_token(connection, &head, position, body, stamps);
                queue.track_reply(token, bytes, now);
                (self.senders).count(queue.holder, kind, |held| held.replies += bytes);
            }
        }
        true
    }

    /// Returns the status with which a read must be refused now, and the leader to name in the refusal.
    fn refusal(&self, read: &Read, replica: &Replica) -> Option<(Status, Option<NodeId>)> {
        let (head, leader) = (read.request.head, replica.raft.leader());
        let is_lost = replica.is_void || replica.restores != read.restores;
        if is_lost || !read.awaited.is_empty() || self.cancelled.contains(&read.id()) {
            return Some((Status::Unavailable, leader));
        }
        if head.operation != SESSION_OF
            && is_misrouted(head.number, replica.machine.hooks().placement.ownership())
        {
            // A client would take this status without a leader to mean that the node lacks the group.
            return Some((Status::UnknownGroup, leader.or(Some(replica.raft.id()))));
        }
        let is_unnamed = machine::caller::is_missing(&replica.machine, head.operation);
        (is_unnamed || read.wait(replica) == Wait::Failed).then_some((Status::Busy, leader))
    }

    /// Takes from a queue the read that gets the next slice, and reserves memory for it if it is new. A read that was
    /// cancelled before it began is returned without memory.
    fn next(&mut self, queue: &mut Queue, kind: usize, now: Time) -> Option<Read> {
        let first = queue.waiting.front();
        if first.is_some_and(|read| self.cancelled.contains(&read.id())) {
            return queue.waiting.pop_front();
        }
        let is_due = !std::mem::take(&mut queue.has_begun) || queue.running.is_empty();
        let fits = |bytes: &usize| queue.reply_bytes + bytes <= limits::READ_QUEUE_BYTES_MAX;
        let Some(bytes) = first
            .map(Read::reply_bytes)
            .filter(|bytes| is_due && fits(bytes))
        else {
            return queue.running.pop_front();
        };
        let is_exempt = queue.is_of_node() || kind & (LARGE | SCANS) == 0 && queue.reply_bytes == 0;
        let denied = self.senders.denied(queue.holder, kind).replies;
        if !is_exempt && denied + bytes > limits::READ_REPLY_BYTES_MAX {
            self.kinds[kind].ran_short(now);
            self.wake(now.plus(limits::READ_DEAF_NS / 8));
            return queue.running.pop_front();
        }
        queue.has_begun = true;
        queue.reply_bytes += bytes;
        self.senders
            .count(queue.holder, kind, |held| held.replies += bytes);
        let mut read = queue.waiting.pop_front()?;
        read.work = Some(Work::default());
        Some(read)
    }

    /// Frees everything that a read holds. Returns its reply.
    fn end(&mut self, queue: &mut Queue, kind: usize, read: Read) -> Vec<u8> {
        queue.request_bytes -= read.request_bytes();
        self.senders.count(queue.holder, kind, |held| {
            held.requests -= read.request_bytes()
        });
        match self.open.get_mut(&read.id()) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                self.open.remove(&read.id());
                self.cancelled.remove(&read.id());
            }
        }
        let bytes = read.reply_bytes();
        let Some(work) = read.work else {
            return Vec::new();
        };
        queue.reply_bytes -= bytes;
        self.senders
            .count(queue.holder, kind, |held| held.replies -= bytes);
        work.reply
    }

    fn wake(&mut self, at: Time) {
        self.wake_at = Some(self.wake_at.map_or(at, |known| known.min(at)));
    }
}

/// Returns the kind of queue for a read with this cost from this holder of a certificate.
fn kind_of(cost: QueryCost, holder: Option<Holder>) -> usize {
    let may_write = matches!(holder, None | Some(Holder::Node(_) | Holder::Client(_)));
    let size = LARGE * usize::from(cost.reply_bytes_max > SMALL_BYTES);
    match cost.is_for_write && may_write {
        true => size + CHECKS,
        false => size + SCANS * usize::from(cost.is_scan) + READERS * usize::from(!may_write),
    }
}

/// Answers a read without queueing it, because answering it costs no more than refusing it.
fn answer_at_once(replica: &Replica, read: &Request, replies: &mut Replies, now: Time) {
    let mut body = Vec::new();
    (replica.machine).query(read.head.operation, &read.payload, &mut body);
    let position = Position::applied(replica);
    let stamps = Stamps {
        applied: now,
        ..read.stamps
    };
    replies.answer(read.connection, &read.head, position, body, stamps);
}
