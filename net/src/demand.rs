//! The consistency options of a request: how fresh a read must be, or how widely a write must be
//! stored.
//!
//! The option, called a demand, is encoded in the upper bits of the request's `group` field, which
//! the reply repeats:
//!
//! ```text
//! bits  0..24  the group
//!      24..56  the value
//!      56..64  the kind: 1 quorum, 2 not older than (ms), 3 copies, 4 a copy on (node)
//! ```
//!
//! A node that does not know an option replies `UnknownGroup` and does not execute the request.

const VALUE_SHIFT: u32 = 24;
const KIND_SHIFT: u32 = 56;

/// The freshness that a read requires when a replica other than the leader may serve it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Freshness {
    /// The read sees every write that was acknowledged before it began. A quorum of voters confirms
    /// that.
    Quorum,
    /// The read sees every write that was acknowledged at least this many milliseconds earlier
    /// (bounded staleness).
    WithinMs(u32),
}

/// A requirement on the copies of a write. The write is acknowledged once it is committed and meets this requirement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Durability {
    /// The write must be durable on this many nodes, including learners.
    Copies(u32),
    /// The write must be durable on the node with this id, for example one in a remote region.
    CopyOn(u32),
}

impl Durability {
    /// Returns whether copies on `nodes` satisfy this requirement.
    pub fn is_met_by(self, mut nodes: impl Iterator<Item = u32>) -> bool {
        match self {
            Self::Copies(count) => nodes.count() >= count as usize,
            Self::CopyOn(id) => nodes.any(|node| node == id),
        }
    }
}

/// The consistency option of one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Demand {
    /// The freshness of a read. Writes ignore it.
    Fresh(Freshness),
    /// The durability of a write. Reads ignore it.
    Durable(Durability),
}

impl Demand {
    /// Returns the value of a request's `group` field that combines this option with the number
    /// `group`.
    pub fn encode(self, group: u64) -> u64 {
        let (kind, value) = match self {
            Self::Fresh(Freshness::Quorum) => (1, 0),
            Self::Fresh(Freshness::WithinMs(age)) => (2, age),
            Self::Durable(Durability::Copies(count)) => (3, count),
            Self::Durable(Durability::CopyOn(node)) => (4, node),
        };
        kind << KIND_SHIFT | u64::from(value) << VALUE_SHIFT | group
    }

    /// Splits a request's `group` field into the option and the group's number. Returns `None` if
    /// the field has no option or an unknown one.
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
