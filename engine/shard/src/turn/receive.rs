//! Receive: turns frames into validated requests; refuses at once what cannot be accepted.
//!
//! - Bytes are examined in place; only small bodies are copied, so that they do not pin large buffers.
//! - An invalid request costs no entry: its body is checked before it is proposed.
//! - Every queue is counted and bounded; beyond the limit the answer is "busy".

use std::collections::VecDeque;

use net::request::{Consistency, RequestHead};
use net::transport::{ConnectionId, Frame};
use raft::effects::Role;
use raft::ids::Time;
use raft::state_machine::{Admission, Asker, Refusal, StateMachine};

use crate::group::entry::keep;
use crate::group::packing;
use crate::group::replica::{Replica, Request, Stamps};
use crate::limits;
use crate::mutants::{Mutant, is_planted};
use crate::turn::apply;
use crate::turn::reply::{Replies, Status};

/// What waits to be proposed on this core.
#[derive(Clone, Copy, Debug, Default)]
pub struct Waiting {
    /// Requests.
    pub requests: usize,
    /// Their bytes.
    pub bytes: usize,
    /// Chapters are made: if a machine's memory is full, its requests wait for a chapter, as they wait for space in the
    /// log.
    pub for_chapters: bool,
}

impl Waiting {
    /// These requests do not wait any more.
    pub fn forget(&mut self, requests: &VecDeque<Request>) {
        self.requests -= requests.len();
        self.bytes -= requests
            .iter()
            .map(|request| request.payload.len())
            .sum::<usize>();
    }
}

/// What became of a request.
#[derive(Debug, PartialEq, Eq)]
pub enum Received {
    /// Answered or refused.
    Done,
    /// Waits in its replica to be proposed.
    Waits,
    /// Must be confirmed by the group before it is answered.
    Confirm,
}

/// Reads a request's head; `None` when it is no head.
#[must_use]
pub fn parse(frame: &Frame) -> Option<RequestHead> {
    RequestHead::decode(&frame.head).ok()
}

/// Takes one request for `replica`.
pub fn receive<M: StateMachine>(
    replica: &mut Replica<M>,
    replies: &mut Replies,
    waiting: &mut Waiting,
    connection: ConnectionId,
    head: RequestHead,
    frame: Frame,
    now: Time,
) -> Received {
    let leader = replica.raft.leader();
    if replica.is_void {
        replies.refuse(connection, &head, Status::Unavailable, leader);
        return Received::Done;
    }
    let admission = match admit(replica, &head, &frame.bulk, now) {
        Ok(admission) => admission,
        Err(Refusal::Busy) if waiting.for_chapters => Admission::Write,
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
        if head.consistency == Consistency::Local {
            if !replica.is_sound() {
                replies.refuse(connection, &head, Status::Unavailable, leader);
                return Received::Done;
            }
            apply::read(replica, replies, &request, now);
            return Received::Done;
        }
        replica.waiting_reads.push(request);
        return Received::Confirm;
    }
    if replica.raft.role() != Role::Leader {
        replies.refuse(connection, &head, Status::NotLeader, leader);
        return Received::Done;
    }
    if waiting.requests >= limits::WAITING_REQUESTS_MAX
        || waiting.bytes >= limits::WAITING_BYTES_MAX
    {
        replies.refuse(connection, &head, Status::Busy, leader);
        return Received::Done;
    }
    let request = if replica.packs {
        packed(request)
    } else {
        request
    };
    waiting.requests += 1;
    waiting.bytes += request.payload.len();
    replica.waiting.push_back(request);
    Received::Waits
}

/// Asks the state machine, and notes a full table for the status.
fn admit<M: StateMachine>(
    replica: &mut Replica<M>,
    head: &RequestHead,
    body: &[u8],
    now: Time,
) -> Result<Admission, Refusal> {
    let asker = Asker {
        client: head.client,
        number: head.number,
    };
    let admitted = replica.machine.admit_for(asker, head.operation, body);
    if admitted == Err(Refusal::Full) {
        replica.filling.refuses(now);
    }
    admitted
}

/// The request as it is to enter the log.
fn packed(mut request: Request) -> Request {
    if let Some(packed) = packing::pack(&request.payload, request.payload_crc) {
        request.payload_crc = crc32fast::hash(&packed);
        request.payload = packed;
        request.is_packed = true;
    }
    request
}

/// Returns the status of a refusal. The operations that a machine knows depend on its state, and
/// clients take "unknown operation" as final. So only a leader that has applied everything before
/// its term may say it, unless the client has asked for this very replica. A group that is about to
/// rise does not say it either, because another copy of the request could succeed a moment later.
fn refused<M>(replica: &Replica<M>, head: &RequestHead, refusal: Refusal) -> Status {
    let raft = &replica.raft;
    let needs_leader =
        head.consistency != Consistency::Local && !is_planted(Mutant::AnyReplicaRefuses);
    let is_caught_up = raft.term_at(replica.applied) == Some(raft.term());
    let is_rising =
        replica.may_be_new && replica.writes == 0 || replica.writes > replica.level.max(1);
    match refusal {
        Refusal::UnknownOperation if needs_leader && raft.role() != Role::Leader => {
            Status::NotLeader
        }
        Refusal::UnknownOperation if needs_leader && (!is_caught_up || is_rising) => {
            Status::Unavailable
        }
        Refusal::UnknownOperation => Status::UnknownOperation,
        Refusal::MalformedBody => Status::Malformed,
        Refusal::Full => Status::StateFull,
        Refusal::Busy => Status::Busy,
    }
}
