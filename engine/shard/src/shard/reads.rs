//! The shard's part in reads: it gives them their share of a turn, and answers questions about
//! reads in progress.
//!
//! A client that has waited long for a read cannot tell a slow read from a lost one. So it asks,
//! with a request to [`PROBE`], instead of sending the read again. A gateway whose client has gone
//! ends that client's reads with requests to [`CANCEL`]. Gateways that get copies of one read
//! choose one of them with requests to [`CLAIM`].

pub mod claims;
mod meter;
pub(crate) mod queues;
mod senders;

use net::request::{RequestHead, Status};
use net::transport::{ConnectionId, Transport};
use raft::ids::{GroupId, Index, Term, Time};
use raft::state_machine::StateMachine;
use wal::Device;

use crate::clock::Clock;
use crate::context::Wants;
use crate::group::replica::{Request, Stamps};
use crate::shard::Shard;
use crate::shard::orders::CORE;
use crate::shard::reads::queues::Serving;
use crate::turn::reply::Position;

/// The group number of a request that asks whether a read is in progress; see [`about`].
pub const PROBE: u64 = CORE - 1;
/// The group number of a request that ends a read; see [`about`].
pub const CANCEL: u64 = CORE - 2;
/// The group number of a gateway's request about a claim; see [`claims`].
pub const CLAIM: u64 = CORE - 3;
/// The body of the reply to [`PROBE`] or [`CANCEL`] if the read was in progress. Otherwise it is empty.
pub const IN_PROGRESS: &[u8] = &[1];

/// Returns the head of a request with this id to the group [`PROBE`] or [`CANCEL`], which concerns
/// the request `read` on the same connection. It has no body.
///
/// It repeats the read's operation, so it needs the same rights. Older versions refuse it because
/// they do not know the group.
#[must_use]
pub const fn about(read: &RequestHead, group: u64, id: u64) -> RequestHead {
    RequestHead {
        id,
        group,
        number: read.id,
        ..*read
    }
}

impl<D: Device, T: Transport, M: StateMachine> Shard<D, T, M> {
    /// Returns the number of reads that have their read index and are not answered yet, and the
    /// bytes that are reserved for replies to reads.
    #[must_use]
    pub fn reads_open(&self) -> (usize, usize) {
        (self.reads.len(), self.reads.bytes().1)
    }

    /// Takes a read that the replica in `slot` is fresh enough to answer.
    pub(super) fn queue_read(&mut self, slot: u32, read: Request, now: Time) {
        let holder = self.io.transport.holder(read.connection);
        let (replica, replies) = (&self.groups.replicas[slot as usize], &mut self.turn.replies);
        self.reads
            .push((replica, slot), (read, holder), replies, now);
    }

    /// Gives the reads their share of the turn that started at `began`.
    pub(super) fn read(&mut self, began: Time, clock: &impl Clock) -> Wants {
        let mut deaf = Vec::new();
        let mut serving = Serving {
            replicas: &mut self.groups.replicas,
            replies: &mut self.turn.replies,
            deaf: &mut deaf,
            missing: &mut self.snapshots.old.due,
        };
        let written = self.io.wal.appended().0;
        let wants = self.reads.serve(&mut serving, (began, written), clock);
        if deaf.is_empty() {
            return wants;
        }
        deaf.sort_unstable();
        deaf.dedup();
        for connection in deaf {
            self.close_deaf(connection);
        }
        Wants::Again
    }

    /// Makes room for another report or reply with entries, by disconnecting the clients that have
    /// left theirs unread for longest.
    pub(super) fn limit_unsent(&mut self) {
        while let Some(connection) = self.turn.replies.unsent.oldest_beyond_bound() {
            self.close_deaf(connection);
        }
    }

    fn close_deaf(&mut self, connection: ConnectionId) {
        self.turn.replies.counts.deaf += 1;
        self.io.transport.close(connection);
        self.client_closed(connection);
    }

    /// Drops everything that waits to be sent to a client's connection.
    pub(super) fn client_closed(&mut self, connection: ConnectionId) {
        self.turn.replies.closed(connection);
        self.reads.closed(connection);
        self.reports.closed(connection);
        self.history.reads.closed(connection);
    }

    /// Answers a request to [`PROBE`] or [`CANCEL`].
    pub(super) fn asked_about_read(
        &mut self,
        connection: ConnectionId,
        head: &RequestHead,
        now: Time,
    ) {
        let read = (connection, head.number, head.sent_at);
        let body = match self.reads.is_open(read) {
            true => IN_PROGRESS.to_vec(),
            false => Vec::new(),
        };
        if head.group == CANCEL {
            self.reads.cancel(read);
        }
        self.answer_without_group(connection, head, body, now);
    }

    /// Answers a request to [`CLAIM`]. With certificates, only nodes may send one.
    pub(super) fn asked_about_claim(
        &mut self,
        connection: ConnectionId,
        head: &RequestHead,
        body: &[u8],
        now: Time,
    ) {
        let slot = self.groups.slots.get(&GroupId(0));
        let leader = slot.and_then(|slot| self.groups.replicas[*slot as usize].raft.leader());
        let leads = leader == Some(self.setup.node);
        let answer = match self.io.transport.holder(connection) {
            Some(holder) if !holder.is_node() => Err(Status::UnknownGroup),
            _ => (self.reads.claims).request(connection, (head, body), leads, now),
        };
        match answer {
            Ok(body) => self.answer_without_group(connection, head, body.to_vec(), now),
            Err(status) => self.turn.replies.refuse(connection, head, status, leader),
        }
    }

    fn answer_without_group(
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
        (self.turn.replies).answer(connection, head, position, body, stamps);
    }
}
