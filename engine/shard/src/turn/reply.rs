//! The reply stage, which sends results to the clients and keeps each request's timestamps until its reply has been
//! sent.
//!
//! - A client that does not read its replies is disconnected when its send queue is full.
//! - A request counts against its connection's limit until its reply is handed to the transport.

use bytes::Bytes;
use machine::ids::{GroupId, Index, NodeId, Term, Time};
use net::demand::Durability;
use net::frame::Kind;
pub use net::request::Status;
use net::request::{ReplyHead, RequestHead};
use net::transport::{ConnectionId, Outgoing, SendError, Transport};
use rustc_hash::FxHashMap;

use crate::group::replica::{Asked, Replica, Stamps};
use crate::metrics::origins::Origins;
use crate::metrics::slow::Answered;
use crate::turn::unsent::Unsent;

/// One shard's replies that have not been sent yet.
#[derive(Debug, Default)]
pub(crate) struct Replies {
    queue: Vec<(ConnectionId, Outgoing)>,
    pub(crate) held: Vec<HeldReply>,
    /// The number of unanswered requests on each connection.
    pub open: FxHashMap<ConnectionId, u32>,
    /// The timestamps of the requests whose reply the transport has not yet handed to the kernel.
    leaving: Vec<Option<(ConnectionId, Answered)>>,
    leaving_free: Vec<u32>,
    pub(crate) unsent: Unsent,
    pub(crate) origins: Origins,
    /// The number of this core, which every reply names in its head.
    core: u16,
    /// The counters of answered and refused requests.
    pub counts: ReplyCounts,
    /// A group whose state in memory is damaged. No reply is sent from then on, and the core stops.
    pub(crate) damaged: Option<GroupId>,
}

/// A reply that is held back until its entry has enough copies. The client may demand a number of copies, and the state
/// machine may demand a number of sites.
#[derive(Debug)]
pub(crate) struct HeldReply {
    pub(crate) group: GroupId,
    pub(crate) durability: Option<Durability>,
    pub(crate) sites: u8,
    pub(crate) request: Asked,
    pub(crate) position: Position,
    pub(crate) body: Vec<u8>,
}

/// Counters of a core's replies, by outcome.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct ReplyCounts {
    /// The number of requests that were answered successfully.
    pub answered: u64,
    /// The number of requests that were refused as busy.
    pub busy: u64,
    /// The number of requests that were refused for another reason.
    pub refused: u64,
    /// The number of connections that were closed because the client did not read its replies.
    pub deaf: u64,
}

/// The point in a group's log at which a reply was produced.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    /// The index of the entry for a write, or the applied index for a read.
    pub index: Index,
    /// The replica's term.
    pub term: Term,
    /// The leader, as far as the replica knows.
    pub leader: Option<NodeId>,
}

impl Position {
    /// Returns the position of the replica's last applied entry.
    pub(crate) fn applied(replica: &Replica) -> Self {
        Self {
            index: replica.applied,
            term: replica.raft.term(),
            leader: replica.raft.leader(),
        }
    }
}

impl Replies {
    /// Returns whether this replica's state machine has found damage or has failed. If so, all replies are withheld
    /// from now on.
    #[inline]
    pub(crate) fn look_for_damage(&mut self, replica: &Replica) -> bool {
        let health = replica.machine.hooks().health;
        let is_damaged = health.is_damaged() || health.failure().is_some();
        if is_damaged {
            self.damaged = Some(replica.group);
        }
        is_damaged
    }

    /// Creates an empty reply queue for the core with this number.
    #[must_use]
    pub(crate) fn of_core(core: u16) -> Self {
        Self {
            core,
            ..Self::default()
        }
    }

    /// Queues a successful reply to a request.
    pub(crate) fn answer(
        &mut self,
        connection: ConnectionId,
        head: &RequestHead,
        position: Position,
        body: Vec<u8>,
        stamps: Stamps,
    ) {
        self.answer_with_token(connection, head, position, body, stamps);
    }

    /// Queues a successful reply to a request that concerns no group.
    pub(crate) fn answer_without_group(
        &mut self,
        connection: ConnectionId,
        head: &RequestHead,
        body: Vec<u8>,
        now: Time,
    ) {
        let position = Position {
            index: Index(0),
            term: Term(0),
            leader: None,
        };
        let stamps = Stamps::without_entry(now, now);
        self.answer(connection, head, position, body, stamps);
    }

    /// Queues a successful reply, and returns the token with which the transport will report that
    /// it was sent.
    pub(crate) fn answer_with_token(
        &mut self,
        connection: ConnectionId,
        head: &RequestHead,
        position: Position,
        body: Vec<u8>,
        stamps: Stamps,
    ) -> u64 {
        self.counts.answered += 1;
        let token = self.track(connection, Answered::new(head, position.index, stamps));
        let mut reply = self.head(head, Status::Ok);
        reply.index = position.index.0;
        reply.term = position.term.0;
        reply.leader = position.leader.map_or(0, |node| node.0);
        reply.arrived_at = stamps.began.0;
        reply.replied_at = stamps.applied.0;
        let bulk_crc = crc32fast::hash(&body);
        let bulk = if body.is_empty() {
            Vec::new()
        } else {
            vec![Bytes::from(body)]
        };
        let outgoing = Outgoing {
            kind: Kind::REPLY,
            head: reply.encode().to_vec(),
            bulk,
            bulk_crc,
            token,
        };
        self.queue.push((connection, outgoing));
        token
    }

    /// Queues the refusal of a request, which names the leader if it is known.
    pub(crate) fn refuse(
        &mut self,
        connection: ConnectionId,
        head: &RequestHead,
        status: Status,
        leader: Option<NodeId>,
    ) {
        let mut reply = self.head(head, status);
        reply.leader = leader.map_or(0, |node| node.0);
        self.queue_refusal(connection, reply, status);
    }

    /// Refuses a write for now, because it needs old history from a store or a peer, or copies at more sites than are
    /// alive; see [`ReplyHead::is_deferred`].
    pub(crate) fn defer(
        &mut self,
        connection: ConnectionId,
        head: &RequestHead,
        leader: Option<NodeId>,
    ) {
        self.refuse_as_busy(connection, head, leader, ReplyHead::DEFERRED);
    }

    /// Refuses a write as "busy", with the `index` that tells the client why.
    pub(crate) fn refuse_as_busy(
        &mut self,
        connection: ConnectionId,
        head: &RequestHead,
        leader: Option<NodeId>,
        index: u64,
    ) {
        let mut reply = self.head(head, Status::Busy);
        (reply.leader, reply.index) = (leader.map_or(0, |node| node.0), index);
        self.queue_refusal(connection, reply, Status::Busy);
    }

    /// Refuses a write whose session the group has forgotten. The group cannot tell whether it has executed that
    /// write before.
    pub(crate) fn refuse_as_forgotten(&mut self, connection: ConnectionId, head: &RequestHead) {
        let mut reply = self.head(head, Status::Unavailable);
        reply.index = machine::sessions::FORGOTTEN;
        self.queue_refusal(connection, reply, Status::Unavailable);
    }

    /// Refuses a request that belongs to another core of this node.
    pub(crate) fn redirect(&mut self, connection: ConnectionId, head: &RequestHead, core: u16) {
        let mut reply = self.head(head, Status::WrongCore);
        reply.core = core;
        self.queue_refusal(connection, reply, Status::WrongCore);
    }

    fn queue_refusal(&mut self, connection: ConnectionId, reply: ReplyHead, status: Status) {
        match status {
            Status::Busy if reply.index == 0 => self.counts.busy += 1,
            _ => self.counts.refused += 1,
        }
        self.origins.take(connection, reply.id);
        let head = reply.encode().to_vec();
        self.queue.push((
            connection,
            Outgoing {
                kind: Kind::REPLY,
                head,
                ..Outgoing::default()
            },
        ));
    }

    /// Queues a frame that is not the reply to a request, such as a status report.
    pub(crate) fn other(&mut self, connection: ConnectionId, outgoing: Outgoing) {
        self.queue.push((connection, outgoing));
    }

    /// Counts the frame that was just queued as [`Unsent`], until it is sent or its connection
    /// closes.
    pub(crate) fn count_last(&mut self) {
        if let Some((connection, mut outgoing)) = self.queue.pop() {
            let answered = self.untrack(outgoing.token);
            let bytes = outgoing.bulk.iter().map(Bytes::len).sum();
            outgoing.token = self.unsent.insert(connection, bytes, answered);
            self.queue.push((connection, outgoing));
        }
    }

    fn head(&self, request: &RequestHead, status: Status) -> ReplyHead {
        ReplyHead {
            core: self.core,
            ..request.reply(status)
        }
    }

    fn track(&mut self, connection: ConnectionId, answered: Answered) -> u64 {
        let way = Some((connection, answered));
        let slot = match self.leaving_free.pop() {
            Some(slot) => {
                self.leaving[slot as usize] = way;
                slot
            }
            None => {
                self.leaving.push(way);
                u32::try_from(self.leaving.len() - 1).expect("bounded by the requests in flight")
            }
        };
        u64::from(slot) + 1
    }

    /// Returns the request whose reply has this token, and forgets it.
    pub(crate) fn untrack(&mut self, token: u64) -> Option<Answered> {
        let Ok(slot) = u32::try_from(token.checked_sub(1)?) else {
            return self.unsent.remove(token);
        };
        let (_, answered) = self.leaving.get_mut(slot as usize)?.take()?;
        self.leaving_free.push(slot);
        Some(answered)
    }

    /// Forgets the unanswered requests and the timestamps of a connection that was closed.
    pub(crate) fn closed(&mut self, connection: ConnectionId) {
        self.open.remove(&connection);
        self.unsent.closed(connection);
        self.origins.closed(connection);
        for (slot, way) in self.leaving.iter_mut().enumerate() {
            if way.is_some_and(|(of, _)| of == connection) {
                *way = None;
                self.leaving_free.push(slot as u32);
            }
        }
    }

    /// Returns whether no reply waits to be handed to the transport.
    #[must_use]
    pub(crate) fn is_clear(&self) -> bool {
        self.queue.is_empty()
    }

    /// Hands all queued replies to the transport, and closes the connections whose send queue is
    /// full.
    pub(crate) fn send<T: Transport>(&mut self, transport: &mut T) {
        if self.damaged.is_some() {
            return;
        }
        let mut queue = std::mem::take(&mut self.queue);
        for (connection, outgoing) in queue.drain(..) {
            if outgoing.kind == Kind::REPLY
                && let Some(open) = self.open.get_mut(&connection)
            {
                *open = open.saturating_sub(1);
            }
            let token = outgoing.token;
            match transport.send(connection, outgoing) {
                Ok(()) => continue,
                Err(SendError::Busy) => {
                    self.counts.deaf += 1;
                    transport.close(connection);
                }
                Err(SendError::Closed) => {}
            }
            self.untrack(token);
        }
        self.queue = queue;
    }
}
