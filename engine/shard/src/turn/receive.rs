//! The receive stage, which turns frames into validated requests and immediately refuses those that
//! cannot be accepted.
//!
//! - A request is validated in its receive buffer. Only small bodies are copied, so that they do
//!   not pin large buffers.
//! - An invalid request costs no log entry, because its body is checked before it is proposed.
//! - The queue of waiting writes is bounded, and further requests are answered with "busy"
//!   (backpressure).

use std::collections::VecDeque;

use machine::batch::Batch;
use machine::hooks;
use machine::ids::Time;
use machine::levels::Features;
use machine::sessions::{WANTS_SESSION, session_number};
use machine::state_machine::{Admission, Asker, Refusal};
use net::request::{Consistency, RequestHead};
use net::transport::{ConnectionId, Frame};
use raft::effects::Role;

use crate::group::entry::keep;
use crate::group::packing;
use crate::group::replica::{Replica, Request, Stamps};
use crate::limits;
use crate::mutants::{Mutant, is_planted};
use crate::turn::prepare::Preparation;
use crate::turn::reply::{Replies, Status};
use crate::turn::{Turn, prefetch};

/// The totals of the write requests that wait to be proposed on this core.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Waiting {
    /// The number of waiting requests.
    pub requests: usize,
    /// The bytes of the waiting requests' bodies.
    pub bytes: usize,
    /// True if this core writes chapters, which move state from memory to the disk. Requests to a state
    /// machine whose memory is full then wait until a chapter is written, instead of being refused.
    pub for_chapters: bool,
}

impl Waiting {
    /// Subtracts these requests from the totals, because they no longer wait.
    pub(crate) fn forget(&mut self, requests: &VecDeque<Request>) {
        self.requests -= requests.len();
        self.bytes -= requests
            .iter()
            .map(|request| request.payload.len())
            .sum::<usize>();
    }
}

/// The outcome of receiving a request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Received {
    /// The request was answered or refused.
    Done,
    /// The request is a write that waits in its replica to be proposed.
    Waits,
    /// The request is a linearizable read that needs a read index before it is answered.
    Confirm,
}

/// Parses the head of a request. Returns `None` if it is malformed.
#[must_use]
pub(crate) fn parse(frame: &Frame) -> Option<RequestHead> {
    RequestHead::decode(RequestHead::split_name(&frame.head).0).ok()
}

/// Removes and returns the request that was just accepted, if it is a local read. Such a read needs
/// no read index.
#[inline]
pub(crate) fn take_local(replica: &mut Replica) -> Option<Request> {
    let is_local = |read: &mut Request| read.head.consistency == Consistency::Local;
    replica.waiting_reads.pop_if(is_local)
}

/// Validates one request for `replica`, and then refuses or queues it. The caller must call
/// `take_local` next.
pub(crate) fn accept(
    replica: &mut Replica,
    turn: &mut Turn,
    connection: ConnectionId,
    head: RequestHead,
    frame: Frame,
    now: Time,
) -> Received {
    let (replies, waiting) = (&mut turn.replies, &mut turn.waiting);
    if replica.is_outside() {
        redirect(replica, replies, connection, &head);
        return Received::Done;
    }
    let leader = replica.raft.leader();
    if replica.is_void {
        replies.refuse(connection, &head, Status::Unavailable, leader);
        return Received::Done;
    }
    let mut is_full = false;
    let admission = match admit(replica, &head, &frame.bulk, now) {
        Ok(admission) => admission,
        Err(Refusal::Busy) if waiting.for_chapters && awaits_chapter(replica) => Admission::Write,
        // A write whose ids already exist is accepted even if a table of the state machine is full.
        // Only a prefetch can tell whether the ids exist in old history, so do not refuse the write
        // yet.
        Err(Refusal::Full) if has_horizon(replica) => {
            is_full = true;
            Admission::Write
        }
        Err(refusal) => {
            replies.refuse(connection, &head, refused(replica, &head, refusal), leader);
            return Received::Done;
        }
    };
    let stamps = Stamps {
        began: Time(frame.began_at),
        arrived: Time(frame.arrived_at),
        received: now,
        ..Stamps::default()
    };
    let request = Request {
        connection,
        head,
        payload: keep(frame.bulk),
        payload_crc: frame.bulk_crc,
        is_packed: false,
        stamps,
    };
    if admission == Admission::Read {
        if head.consistency == Consistency::Local && !replica.is_sound() {
            replies.refuse(connection, &head, Status::Unavailable, leader);
            return Received::Done;
        }
        replica.waiting_reads.push(request);
        return Received::Confirm;
    }
    if head.id & WANTS_SESSION != 0 && offer_session(replica, replies, connection, &head) {
        return Received::Done;
    }
    if let Err(status) = queue(replica, waiting, &mut turn.preparation, request, is_full) {
        replies.refuse(connection, &head, status, leader);
        return Received::Done;
    }
    Received::Waits
}

/// Refuses a request for a group that lives on other nodes, and names the group's leader. A local read
/// gets a final refusal, because such a read is meant for this node alone.
#[cold]
pub(crate) fn redirect(
    replica: &Replica,
    replies: &mut Replies,
    connection: ConnectionId,
    head: &RequestHead,
) {
    let status = match head.consistency == Consistency::Local {
        true => Status::UnknownGroup,
        false => Status::NotLeader,
    };
    replies.refuse(connection, head, status, replica.known_leader());
}

/// Refuses a write whose client has no [session](machine::sessions) yet, and offers that client a session in the
/// refusal. Returns false if the state machine needs no such sessions.
fn offer_session(
    replica: &Replica,
    replies: &mut Replies,
    connection: ConnectionId,
    head: &RequestHead,
) -> bool {
    let Some(session) = replica.machine.hooks().admitting.next_session(head.client) else {
        return false;
    };
    let leader = replica.raft.leader();
    if replica.raft.role() != Role::Leader {
        replies.refuse(connection, head, Status::NotLeader, leader);
    } else {
        // Only a caught-up leader offers a session. A lagging one might offer a session that this client identity
        // already had.
        let offer = replica.is_caught_up().then_some(session_number(session, 0));
        replies.refuse_as_busy(connection, head, leader, offer.unwrap_or(0));
    }
    true
}

/// Queues a write for its proposal or for its prefetch, or returns the status of its refusal.
fn queue(
    replica: &mut Replica,
    waiting: &mut Waiting,
    preparation: &mut Preparation,
    request: Request,
    is_full: bool,
) -> Result<(), Status> {
    if replica.raft.role() != Role::Leader {
        return Err(Status::NotLeader);
    }
    if replica.awaits_split(request.head.operation, &request.payload) {
        return Err(Status::Unavailable);
    }
    if waiting.requests >= limits::WAITING_REQUESTS_MAX
        || waiting.bytes >= limits::WAITING_BYTES_MAX
    {
        return Err(Status::Busy);
    }
    if let Some(request) = prefetch::begin(replica, request, is_full)? {
        let request = for_log(replica, request, preparation).ok_or(Status::Busy)?;
        waiting.requests += 1;
        waiting.bytes += request.payload.len();
        replica.waiting.push_back(request);
    }
    Ok(())
}

/// Returns whether the state machine's backlog of unwritten state is at its limit.
///
/// A write can be queued if the state machine is busy for this reason, but not if it is busy for any other reason.
fn awaits_chapter(replica: &Replica) -> bool {
    let (backlog, limit) = replica.machine.backlog();
    limit > 0 && backlog >= limit
}

fn has_horizon(replica: &Replica) -> bool {
    (replica.machine.old_history()).is_some_and(|old| old.report().horizon > 0)
}

/// Lets the state machine validate a request, and records a refusal for a full table so that the
/// status can report it.
fn admit(
    replica: &mut Replica,
    head: &RequestHead,
    body: &[u8],
    now: Time,
) -> Result<Admission, Refusal> {
    let requester = Asker {
        client: head.client,
        number: head.number,
    };
    let admitted = hooks::admit_for(&*replica.machine, requester, head.operation, body);
    if admitted == Err(Refusal::Full) {
        replica.filling.refuses(now);
    }
    admitted
}

/// Lets the state machine encrypt the request's payload, and packs it if that makes it sufficiently smaller.
/// Returns `None` if the leader [cannot encrypt it yet](crate::group::encryption).
pub(crate) fn for_log(
    replica: &Replica,
    mut request: Request,
    preparation: &mut Preparation,
) -> Option<Request> {
    if Features::of(replica.writes).encrypted_attachments
        && let Some(encrypted) = replica
            .machine
            .hooks()
            .secrets
            .encrypt(request.head.operation, &request.payload)
    {
        let encrypted = replica.accept_encrypted(&request.head, encrypted)?;
        request.payload_crc = crc32fast::hash(&encrypted);
        request.payload = encrypted.into();
    }
    let is_batch = Batch::of(request.head.operation, &request.payload).is_some();
    let packed = match is_batch && Features::of(replica.writes).sessions_for_all {
        true => packing::compress(&request.payload, request.payload_crc),
        false => packing::pack(&request.payload, request.payload_crc),
    };
    if let Some(packed) = packed {
        request.payload_crc = crc32fast::hash(&packed);
        let plain = std::mem::replace(&mut request.payload, packed);
        preparation.keep(&request.payload, plain, request.stamps.received);
        request.is_packed = true;
    }
    Some(request)
}

/// Converts a state machine's refusal into the status for the client.
///
/// The operations that a state machine knows depend on its state, and clients treat "unknown operation"
/// as final. So only a leader that has applied all entries of earlier terms may return that status,
/// unless the client explicitly addressed this replica. A group whose format level is about to rise
/// returns neither that status nor "full", because a duplicate of the request could succeed a moment later.
fn refused(replica: &Replica, head: &RequestHead, refusal: Refusal) -> Status {
    let raft = &replica.raft;
    let needs_leader =
        head.consistency != Consistency::Local && !is_planted(Mutant::AnyReplicaRefuses);
    let is_caught_up = replica.is_caught_up();
    let is_rising = replica.is_rising();
    match refusal {
        Refusal::UnknownOperation if needs_leader && raft.role() != Role::Leader => {
            Status::NotLeader
        }
        Refusal::UnknownOperation if needs_leader && (!is_caught_up || is_rising) => {
            Status::Unavailable
        }
        Refusal::UnknownOperation => Status::UnknownOperation,
        Refusal::MalformedBody => Status::Malformed,
        Refusal::Full if is_rising && replica.machine.hooks().health.level() < replica.writes => {
            Status::Busy
        }
        Refusal::Full => Status::StateFull,
        Refusal::Busy => Status::Busy,
    }
}
