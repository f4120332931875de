//! Encodes whose log each position in the watermarks file belongs to. That file lies beside the log, and records how
//! far this node's and its peers' logs have reached.
//!
//! A watermark's field `node` has two halves. A core is encoded as `cores << 16 | core`.
//!
//! | upper half | lower half | the position is that of |
//! |---|---|---|
//! | 0 | a node's id | the node's core with the same number as this one, of equally many cores |
//! | a core | a node's id | that core of the node |
//! | `0xffff_fffe`, `0xffff_ffff` | a core | a predecessor of this log; the higher value if it was ever known to be complete |

use machine::ids::NodeId;
use net::placement::NodeCore;
use wal::marks::PeerMark;

const PREDECESSOR: u32 = u32::MAX - 1;

/// A log's creation time, and the log sequence number up to which it was durable. A later log of a
/// core has a greater position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) birth: u64,
    pub(crate) lsn: u64,
}

/// The log that a position describes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    Core(NodeId, NodeCore),
    /// An earlier log of this node, which was replaced when the node's number of cores changed.
    Predecessor {
        core: NodeCore,
        was_settled: bool,
    },
}

pub(crate) fn encode_core(core: NodeCore) -> u32 {
    u32::from(core.cores) << 16 | u32::from(core.core)
}

pub(crate) fn decode_core(encoded: u32) -> Option<NodeCore> {
    let (core, cores) = (encoded as u16, (encoded >> 16) as u16);
    (core < cores).then_some(NodeCore { core, cores })
}

/// Encodes a log position and its owner as a watermark, for the core `own` to store.
pub(crate) fn encode(owner: Owner, position: Position, own: NodeCore) -> PeerMark {
    match owner {
        Owner::Core(node, core) if core == own => watermark(node.0, 0, position),
        Owner::Core(node, core) => watermark(node.0, encode_core(core), position),
        Owner::Predecessor { core, was_settled } => watermark(
            encode_core(core),
            PREDECESSOR + u32::from(was_settled),
            position,
        ),
    }
}

fn watermark(lower: u32, upper: u32, position: Position) -> PeerMark {
    PeerMark {
        node: u64::from(upper) << 32 | u64::from(lower),
        birth: position.birth,
        lsn: position.lsn,
    }
}

/// Decodes a watermark that the core `own` has stored. Returns `None` if the encoded core is invalid.
pub(crate) fn decode(watermark: &PeerMark, own: NodeCore) -> Option<(Owner, Position)> {
    let (lower, upper) = (watermark.node as u32, (watermark.node >> 32) as u32);
    let owner = match upper {
        0 => Owner::Core(NodeId(lower), own),
        PREDECESSOR.. => Owner::Predecessor {
            core: decode_core(lower)?,
            was_settled: upper > PREDECESSOR,
        },
        _ => Owner::Core(NodeId(lower), decode_core(upper)?),
    };
    let (birth, lsn) = (watermark.birth, watermark.lsn);
    Some((owner, Position { birth, lsn }))
}

#[test]
fn every_owner_survives_the_round_trip_and_an_equal_core_has_the_released_encoding() {
    let (own, position) = (
        NodeCore { core: 1, cores: 2 },
        Position { birth: 5, lsn: 6 },
    );
    let cores = [(1, 2), (0, 1), (255, 256)].map(|(core, cores)| NodeCore { core, cores });
    let predecessors = [false, true].map(|was_settled| Owner::Predecessor {
        core: own,
        was_settled,
    });
    for owner in (cores.map(|core| Owner::Core(NodeId(u32::MAX), core)))
        .into_iter()
        .chain(predecessors)
    {
        assert_eq!(
            decode(&encode(owner, position, own), own),
            Some((owner, position))
        );
    }
    assert_eq!(encode(Owner::Core(NodeId(7), own), position, own).node, 7);
    assert_eq!(decode(&watermark(7, 3, position), own), None);
}
