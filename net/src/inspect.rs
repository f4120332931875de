//! The INSPECT and REPORT frames, with which a client requests information about a node itself.
//!
//! This module defines their heads (the fixed fields). The information is the bulk (the payload) of the
//! REPORT frame. Decoding never panics, and every value has exactly one encoding.

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::frame::BadHead;
use crate::request::Status;

/// The size of an INSPECT frame's head in bytes.
pub(crate) const INSPECT_HEAD_BYTES: usize = 32;
/// The size of a REPORT frame's head in bytes.
pub(crate) const REPORT_HEAD_BYTES: usize = 16;

/// The information that an INSPECT frame requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Topic {
    /// The node's groups, leaders, peers, limits and counters.
    Status = 0,
    /// The latency histograms of the stages of the event loop.
    ///
    /// An argument other than 0 selects a page of the histograms that are labelled by operation, group and peer. The
    /// argument is then the number of histograms to skip, plus one.
    Histograms = 1,
    /// The cluster's members, groups and cores.
    Layout = 2,
    /// The digest of each group's state, with the applied index. The argument selects one group, or
    /// all groups if it is `u64::MAX`.
    Digests = 3,
    /// The busiest accounts, clients, ledgers and operations. Only auditors and nodes may request them.
    Busiest = 4,
}

/// The head of an INSPECT frame, which requests information about a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InspectHead {
    /// A request id, which the client chooses and the report repeats.
    pub id: u64,
    /// The requested information.
    pub topic: Topic,
    /// The topic's argument; 0 if it has none.
    pub argument: u64,
}

/// The head of a REPORT frame, which answers an INSPECT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReportHead {
    /// The id of the INSPECT that this frame answers.
    pub id: u64,
    /// The result of the request.
    pub status: Status,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct WireInspect {
    id: U64,
    topic: u8,
    reserved: [u8; 7],
    argument: U64,
    reserved_too: [u8; 8],
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct WireReport {
    id: U64,
    status: u8,
    reserved: [u8; 7],
}

const _: () = assert!(size_of::<WireInspect>() == INSPECT_HEAD_BYTES);
const _: () = assert!(size_of::<WireReport>() == REPORT_HEAD_BYTES);

impl InspectHead {
    /// Returns the head's wire encoding.
    pub fn encode(&self) -> [u8; INSPECT_HEAD_BYTES] {
        zerocopy::transmute!(WireInspect {
            id: self.id.into(),
            topic: self.topic as u8,
            reserved: [0; 7],
            argument: self.argument.into(),
            reserved_too: [0; 8],
        })
    }

    /// Decodes the head of an INSPECT frame.
    pub fn decode(head: &[u8]) -> Result<InspectHead, BadHead> {
        let wire = WireInspect::read_from_bytes(head).map_err(|_| BadHead)?;
        if wire.reserved != [0; 7] || wire.reserved_too != [0; 8] {
            return Err(BadHead);
        }
        let topic = match wire.topic {
            0 => Topic::Status,
            1 => Topic::Histograms,
            2 => Topic::Layout,
            3 => Topic::Digests,
            4 => Topic::Busiest,
            _ => return Err(BadHead),
        };
        Ok(InspectHead {
            id: wire.id.get(),
            topic,
            argument: wire.argument.get(),
        })
    }
}

impl ReportHead {
    /// Returns the head's wire encoding.
    pub fn encode(&self) -> [u8; REPORT_HEAD_BYTES] {
        zerocopy::transmute!(WireReport {
            id: self.id.into(),
            status: self.status as u8,
            reserved: [0; 7]
        })
    }

    /// Decodes the head of a REPORT frame.
    pub fn decode(head: &[u8]) -> Result<ReportHead, BadHead> {
        let wire = WireReport::read_from_bytes(head).map_err(|_| BadHead)?;
        if wire.reserved != [0; 7] {
            return Err(BadHead);
        }
        let status = Status::try_from(wire.status).map_err(|_| BadHead)?;
        Ok(ReportHead {
            id: wire.id.get(),
            status,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heads_round_trip_and_refuse_what_is_out_of_place() {
        for topic in [
            Topic::Status,
            Topic::Histograms,
            Topic::Layout,
            Topic::Digests,
            Topic::Busiest,
        ] {
            let head = InspectHead {
                id: 3,
                topic,
                argument: 9,
            };
            assert_eq!(InspectHead::decode(&head.encode()), Ok(head));
        }
        let mut bytes = InspectHead {
            id: 3,
            topic: Topic::Status,
            argument: 9,
        }
        .encode();
        bytes[8] = 5;
        assert_eq!(InspectHead::decode(&bytes), Err(BadHead));
        let report = ReportHead {
            id: 3,
            status: Status::Unavailable,
        };
        assert_eq!(ReportHead::decode(&report.encode()), Ok(report));
        let mut bytes = report.encode();
        bytes[15] = 1;
        assert_eq!(ReportHead::decode(&bytes), Err(BadHead));
    }
}
