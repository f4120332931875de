//! What a request may demand besides its operation: how fresh a read is, and how widely a write is stored.
//!
//! A demand stands in the upper bits of the request's `group`, which the reply repeats:
//!
//! ```text
//! bits  0..24  the group
//!      24..56  the value
//!      56..64  the kind: 1 quorum, 2 not older than (ms), 3 copies, 4 a copy on (node)
//! ```
//!
//! - A node that does not know a demand answers `UnknownGroup`, and has done nothing.

const VALUE_SHIFT: u32 = 24;
const KIND_SHIFT: u32 = 56;

/// How fresh a read must be, if it need not ask the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Freshness {
    /// It sees every write that was answered before; a quorum of voters confirms that.
    Quorum,
    /// It sees every write that was answered this many milliseconds before.
    WithinMs(u32),
}

/// Where a write must be durable before it is answered, besides on a commit quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Durability {
    /// On this many nodes, learners included.
    Copies(u32),
    /// On the node with this id, for example one abroad.
    CopyOn(u32),
}

impl Durability {
    /// Whether copies on these nodes are enough.
    pub fn is_met_by(self, mut nodes: impl Iterator<Item = u32>) -> bool {
        match self {
            Self::Copies(count) => nodes.count() >= count as usize,
            Self::CopyOn(id) => nodes.any(|node| node == id),
        }
    }
}

/// The demand of one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    /// Of a read; a write ignores it.
    Fresh(Freshness),
    /// Of a write; a read ignores it.
    Durable(Durability),
}

impl Demand {
    /// The field `group` of a request to this group.
    pub fn encode(self, group: u64) -> u64 {
        let (kind, value) = match self {
            Self::Fresh(Freshness::Quorum) => (1, 0),
            Self::Fresh(Freshness::WithinMs(age)) => (2, age),
            Self::Durable(Durability::Copies(count)) => (3, count),
            Self::Durable(Durability::CopyOn(node)) => (4, node),
        };
        kind << KIND_SHIFT | u64::from(value) << VALUE_SHIFT | group
    }

    /// The demand and the group in that field; `None` if it has no demand that is known.
    #[inline]
    pub fn decode(field: u64) -> Option<(Self, u64)> {
        let demand = match (field >> KIND_SHIFT, (field >> VALUE_SHIFT) as u32) {
            (1, 0) => Self::Fresh(Freshness::Quorum),
            (2, age) => Self::Fresh(Freshness::WithinMs(age)),
            (3, count) => Self::Durable(Durability::Copies(count)),
            (4, node) => Self::Durable(Durability::CopyOn(node)),
            _ => return None,
        };
        Some((demand, field % (1 << VALUE_SHIFT)))
    }
}

#[test]
fn what_is_accepted_encodes_to_the_same_field() {
    let rests = [0, (1 << 20) - 1, 1 << VALUE_SHIFT, (1 << KIND_SHIFT) - 1];
    let fields = (0..256).flat_map(|kind: u64| rests.map(|rest| kind << KIND_SHIFT | rest));
    let mut accepted = 0;
    for field in fields {
        if let Some((demand, group)) = Demand::decode(field) {
            assert_eq!(demand.encode(group), field);
            accepted += 1;
        }
    }
    assert_eq!(accepted, 2 + 3 * rests.len());
}
