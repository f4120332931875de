//! The rules and optimizations that depend on where the nodes are located (their *sites*).

pub(super) mod relay;
pub(super) mod residency;
pub(super) mod succession;

use std::collections::{BTreeMap, BTreeSet};

use machine::ids::{NodeId, Time};
use net::placement::NodeCore;

/// One shard's state for enforcing the data residency rules of its groups.
#[derive(Default)]
pub(crate) struct Sites {
    /// The peers to which this node's site was sent on their present connection.
    informed: BTreeSet<(NodeId, Option<NodeCore>)>,
    /// The pairs of a peer and a group for which entries are withheld, each with the time at which the withholding
    /// began.
    withheld: BTreeMap<(NodeId, u32), Time>,
    /// The groups whose data residency rules forbid this node itself to hold their data.
    outside: BTreeSet<u32>,
}
