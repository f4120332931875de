//! Queues the reads of clients, and answers queries about reads in progress.
//!
//! A client that has waited long for a read cannot tell a slow read from a lost one. So it sends a
//! request to [`PROBE`] instead of sending the read again. A gateway whose client has gone ends
//! that client's reads with requests to [`CANCEL`]. When several gateways receive the same read,
//! they agree on which of them executes it with requests to [`CLAIM`].

pub mod claims;
pub(super) mod demands;
mod meter;
pub(crate) mod queues;
mod senders;

use machine::ids::{GroupId, Time};
use net::request::{RequestHead, Status};
use net::transport::{ConnectionId, Transport};

use crate::group::replica::Request;
use crate::shard::membership::orders::CORE;
use crate::shard::reads::queues::Reads;
use crate::shard::shared_state::SharedState;
use crate::turn::Turn;

/// The pseudo-group number of a request that asks whether a read is in progress; see [`about`].
pub const PROBE: u64 = CORE - 1;
/// The pseudo-group number of a request that cancels a read; see [`about`].
pub const CANCEL: u64 = CORE - 2;
/// The pseudo-group number of a gateway's request about a read lease, which is the right to execute a
/// read that several gateways received; see [`claims`].
pub const CLAIM: u64 = CORE - 3;
/// The body of the reply to [`PROBE`] or [`CANCEL`] if the read was in progress. Otherwise it is empty.
pub const IN_PROGRESS: &[u8] = &[1];

/// Returns the head of a request that probes or cancels the request `read` on the same connection.
/// `group` is [`PROBE`] or [`CANCEL`], and `id` is the new request's id. The request has no body.
///
/// The request carries the read's operation code, so its sender needs the same permissions as for the read.
#[must_use]
pub const fn about(read: &RequestHead, group: u64, id: u64) -> RequestHead {
    RequestHead {
        id,
        group,
        number: read.id,
        ..*read
    }
}

impl Reads {
    /// Queues a read that the replica in `slot` is fresh enough to answer.
    pub(super) fn queue(
        &mut self,
        shared: &mut SharedState,
        transport: &impl Transport,
        slot: u32,
        read: Request,
        now: Time,
    ) {
        let holder = transport.holder(read.connection);
        let replica = &mut shared.groups[slot];
        self.push(replica, slot, read, holder, &mut shared.turn.replies, now);
    }

    /// Answers a request to [`PROBE`] or [`CANCEL`].
    pub(super) fn probe_or_cancel(
        &mut self,
        turn: &mut Turn,
        connection: ConnectionId,
        head: &RequestHead,
        now: Time,
    ) {
        let read = (connection, head.number, head.sent_at);
        let body = match self.is_open(read) {
            true => IN_PROGRESS.to_vec(),
            false => Vec::new(),
        };
        if head.group == CANCEL {
            self.cancel(read);
        }
        turn.replies
            .answer_without_group(connection, head, body, now);
    }

    /// Answers a request to [`CLAIM`]. If connections use certificates, only nodes may send such a request.
    pub(super) fn handle_lease_request(
        &mut self,
        shared: &mut SharedState,
        transport: &impl Transport,
        connection: ConnectionId,
        head: &RequestHead,
        body: &[u8],
        now: Time,
    ) {
        let slot = shared.groups.slots.get(&GroupId(0));
        let leader = slot.and_then(|slot| shared.groups[*slot].known_leader());
        let leads = leader == Some(shared.setup.node);
        let answer = match transport.holder(connection) {
            Some(holder) if !holder.is_node() => Err(Status::UnknownGroup),
            _ => self.leases.request(connection, (head, body), leads, now),
        };
        let replies = &mut shared.turn.replies;
        match answer {
            Ok(body) => replies.answer_without_group(connection, head, body.to_vec(), now),
            Err(status) => replies.refuse(connection, head, status, leader),
        }
    }
}
