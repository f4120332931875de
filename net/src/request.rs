//! The client protocol: the heads (the fixed fields) of REQUEST and REPLY frames, which have 64 bytes each.
//!
//! The records of a request and their results are the frame's bulk (its payload), which this crate
//! passes on unchanged.
//!
//! - This module does not interpret operations.
//! - Decoding never panics, and every accepted head encodes to the same bytes again.
//! - Timestamps of different machines are never compared. The reply repeats the client's timestamp,
//!   so the client can measure latency on its own clock.

use thiserror::Error;
use zerocopy::little_endian::{U16, U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::frame::BadHead;

/// The size in bytes of the head of a request or a reply.
pub const REQUEST_HEAD_BYTES: usize = 64;

/// The group number that addresses the core itself. No real group has such a high number. A request with this group
/// number and no body only queries the state of the cluster.
pub const CORE: u64 = 0xFF_FFFF;

/// The consistency level of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum Consistency {
    /// The read sees every earlier write. The leader serves it after confirming that it still
    /// leads.
    #[default]
    Linearizable = 0,
    /// The replica serves the read from the state that it has applied, which may be stale.
    Local = 1,
}

/// The result of a request as a whole. The results of its individual records are in the reply's bulk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Status {
    /// The request was executed, and the bulk holds the results.
    Ok = 0,
    /// Another node leads the group. The reply's `leader` field names it, if it is known.
    NotLeader = 1,
    /// A queue is full: nothing was done, try again later.
    Busy = 2,
    /// Another core of this node serves the group. The reply's `core` field names it.
    WrongCore = 3,
    /// The node has no such group.
    UnknownGroup = 4,
    /// The bulk is not a sequence of records of this operation.
    Malformed = 5,
    /// The group's state machine has no such operation.
    UnknownOperation = 6,
    /// The state machine's memory is full: nothing was done.
    StateFull = 7,
    /// The disk is full: nothing was done.
    StorageFull = 8,
    /// No leader answered in time, so it is unknown whether the request was executed. Retry with
    /// the same ids, which makes the retry idempotent.
    Unavailable = 9,
    /// The node is shutting down and did not execute the request. Use another node.
    ShuttingDown = 10,
    /// The bulk is longer than the group accepts: nothing was done.
    TooLarge = 11,
}

/// The error for a byte that is not the code of any `Status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("unknown status {0}")]
pub struct UnknownStatus(pub u8);

impl Status {
    /// All statuses, in the order of their codes.
    pub(crate) const ALL: [Status; 12] = [
        Status::Ok,
        Status::NotLeader,
        Status::Busy,
        Status::WrongCore,
        Status::UnknownGroup,
        Status::Malformed,
        Status::UnknownOperation,
        Status::StateFull,
        Status::StorageFull,
        Status::Unavailable,
        Status::ShuttingDown,
        Status::TooLarge,
    ];
}

impl TryFrom<u8> for Status {
    type Error = UnknownStatus;

    fn try_from(byte: u8) -> Result<Status, UnknownStatus> {
        Status::ALL
            .get(usize::from(byte))
            .copied()
            .ok_or(UnknownStatus(byte))
    }
}

/// The head of a REQUEST frame.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestHead {
    /// A request id, which the client chooses and the reply repeats.
    pub id: u64,
    /// The group that the request is for.
    pub group: u64,
    /// The state machine's operation.
    pub operation: u8,
    /// How fresh a read must be.
    pub consistency: Consistency,
    /// A timestamp on the client's clock, which the reply repeats.
    pub sent_at: u64,
    /// The client's identity, the same across connections.
    pub client: u128,
    /// The request's sequence number among the requests of this client.
    pub number: u64,
}

/// The head of a REPLY frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyHead {
    /// The `id` of the request that this reply answers.
    pub id: u64,
    /// The group that answered.
    pub group: u64,
    /// The result of the request as a whole.
    pub status: Status,
    /// The `operation` of the request.
    pub operation: u8,
    /// The core that serves the group if the status is `WrongCore`, and otherwise the core that
    /// answered.
    pub core: u16,
    /// The node id of the group's leader, or 0 if it is unknown.
    pub leader: u32,
    /// The log index of the state that the reply reflects.
    pub index: u64,
    /// The Raft term of the answering replica.
    pub term: u64,
    /// The `sent_at` timestamp of the request.
    pub sent_at: u64,
    /// The time at which the request had arrived completely, in nanoseconds on the node's monotonic
    /// clock.
    pub arrived_at: u64,
    /// The time at which the reply was created, in nanoseconds on the node's monotonic clock.
    pub replied_at: u64,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct WireRequest {
    id: U64,
    group: U64,
    operation: u8,
    consistency: u8,
    reserved: [u8; 6],
    sent_at: U64,
    client: U128,
    number: U64,
    reserved_too: [u8; 8],
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct WireReply {
    id: U64,
    group: U64,
    status: u8,
    operation: u8,
    core: U16,
    leader: U32,
    index: U64,
    term: U64,
    sent_at: U64,
    arrived_at: U64,
    replied_at: U64,
}

const _: () = assert!(size_of::<WireRequest>() == REQUEST_HEAD_BYTES);
const _: () = assert!(size_of::<WireReply>() == REQUEST_HEAD_BYTES);

impl RequestHead {
    /// Returns the head's wire encoding.
    pub fn encode(&self) -> [u8; REQUEST_HEAD_BYTES] {
        zerocopy::transmute!(WireRequest {
            id: self.id.into(),
            group: self.group.into(),
            operation: self.operation,
            consistency: self.consistency as u8,
            reserved: [0; 6],
            sent_at: self.sent_at.into(),
            client: self.client.into(),
            number: self.number.into(),
            reserved_too: [0; 8],
        })
    }

    /// Splits the head of a REQUEST frame into the fixed fields, which [`Self::decode`] reads, and a caller's name. The
    /// name is empty unless a node sends the request on a caller's behalf.
    pub fn split_name(head: &[u8]) -> (&[u8], &[u8]) {
        head.split_at(REQUEST_HEAD_BYTES.min(head.len()))
    }

    /// Decodes the head of a REQUEST frame.
    pub fn decode(head: &[u8]) -> Result<RequestHead, BadHead> {
        let wire = WireRequest::read_from_bytes(head).map_err(|_| BadHead)?;
        if wire.reserved != [0; 6] || wire.reserved_too != [0; 8] {
            return Err(BadHead);
        }
        Ok(RequestHead {
            id: wire.id.get(),
            group: wire.group.get(),
            operation: wire.operation,
            consistency: match wire.consistency {
                0 => Consistency::Linearizable,
                1 => Consistency::Local,
                _ => return Err(BadHead),
            },
            sent_at: wire.sent_at.get(),
            client: wire.client.get(),
            number: wire.number.get(),
        })
    }

    /// Returns the head of a reply to this request with `status`. Fields that do not come from the
    /// request are 0.
    pub fn reply(&self, status: Status) -> ReplyHead {
        ReplyHead {
            id: self.id,
            group: self.group,
            status,
            operation: self.operation,
            core: 0,
            leader: 0,
            index: 0,
            term: 0,
            sent_at: self.sent_at,
            arrived_at: 0,
            replied_at: 0,
        }
    }
}

impl ReplyHead {
    /// The value of `index` that marks a "busy" reply as [deferred](Self::is_deferred).
    pub const DEFERRED: u64 = 1;

    /// Returns whether only this write was refused, while others would be accepted. One of its events needs old
    /// transfers that the node does not store, or needs copies at more sites than are alive.
    pub fn is_deferred(&self) -> bool {
        (self.status, self.index) == (Status::Busy, Self::DEFERRED)
    }

    /// The value of `index` that marks a "busy" reply as [impossible](Self::is_impossible).
    pub const IMPOSSIBLE: u64 = 2;

    /// Returns whether a write was refused because it demands more copies than the group could make even with all
    /// members alive. Waiting would not help.
    pub fn is_impossible(&self) -> bool {
        (self.status, self.index) == (Status::Busy, Self::IMPOSSIBLE)
    }

    /// Returns the head's wire encoding.
    pub fn encode(&self) -> [u8; REQUEST_HEAD_BYTES] {
        zerocopy::transmute!(WireReply {
            id: self.id.into(),
            group: self.group.into(),
            status: self.status as u8,
            operation: self.operation,
            core: self.core.into(),
            leader: self.leader.into(),
            index: self.index.into(),
            term: self.term.into(),
            sent_at: self.sent_at.into(),
            arrived_at: self.arrived_at.into(),
            replied_at: self.replied_at.into(),
        })
    }

    /// Decodes the head of a REPLY frame.
    pub fn decode(head: &[u8]) -> Result<ReplyHead, BadHead> {
        let wire = WireReply::read_from_bytes(head).map_err(|_| BadHead)?;
        Ok(ReplyHead {
            id: wire.id.get(),
            group: wire.group.get(),
            status: Status::try_from(wire.status).map_err(|_| BadHead)?,
            operation: wire.operation,
            core: wire.core.get(),
            leader: wire.leader.get(),
            index: wire.index.get(),
            term: wire.term.get(),
            sent_at: wire.sent_at.get(),
            arrived_at: wire.arrived_at.get(),
            replied_at: wire.replied_at.get(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_are_numbered_in_order() {
        for (code, status) in Status::ALL.into_iter().enumerate() {
            assert_eq!(status as usize, code);
            assert_eq!(Status::try_from(status as u8), Ok(status));
        }
        assert_eq!(Status::try_from(12), Err(UnknownStatus(12)));
    }

    #[test]
    fn bytes_out_of_place_are_refused() {
        let request = RequestHead {
            id: 1,
            ..RequestHead::default()
        }
        .encode();
        for at in (17..24).chain(56..64) {
            let mut bytes = request;
            bytes[at] = 2;
            assert_eq!(RequestHead::decode(&bytes), Err(BadHead), "byte {at}");
        }
        assert_eq!(RequestHead::decode(&request[..63]), Err(BadHead));
        let mut reply = RequestHead::default().reply(Status::Ok).encode();
        reply[16] = 200;
        assert_eq!(ReplyHead::decode(&reply), Err(BadHead));
    }
}
