//! Builds the frames of requests that a peer answers immediately from memory, and of their replies.

use bytes::Bytes;
use machine::ids::NodeId;
use net::fetch::{FetchHead, PartHead, PartStatus};
use net::frame::Kind;
use net::transport::Outgoing;

/// Builds a request of the given kind, which concerns no group.
pub(crate) fn request(kind: u8, id: u64, number: u64) -> Outgoing {
    let head = FetchHead {
        id,
        group: u64::MAX,
        number,
        offset: 0,
        bytes: 0,
        kind,
    };
    Outgoing::bare(Kind::FETCH, &head.encode())
}

/// Builds this node's reply, which carries the number and the body in `content`. If `content` is `None`,
/// the reply has the status `Missing`.
pub(crate) fn answer(
    request_head: &FetchHead,
    node: NodeId,
    content: Option<(u64, Vec<u8>)>,
) -> Outgoing {
    let status = if content.is_some() {
        PartStatus::Ok
    } else {
        PartStatus::Missing
    };
    let (total, bulk) = content.unwrap_or_default();
    let head = PartHead {
        id: request_head.id,
        group: request_head.group,
        number: node.0.into(),
        total,
        status,
    };
    Outgoing {
        bulk_crc: crc32fast::hash(&bulk),
        bulk: vec![Bytes::from(bulk)],
        ..Outgoing::bare(Kind::PART, &head.encode())
    }
}
