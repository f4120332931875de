//! Incidents: rare events that result from an operator's repairs or settings. They are written to the node's log
//! output.

use std::fmt;

use machine::ids::{GroupId, Index, NodeId};

/// An event that the driver takes with [`crate::Shard::take_incidents`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Incident {
    /// The replica has accepted a loss of data, and the group continues from the most up-to-date
    /// surviving log.
    LossAccepted {
        /// The group.
        group: GroupId,
        /// The node with the most up-to-date log, from which the group continues.
        survivor: NodeId,
        /// The index of the last entry in the surviving log.
        last: Index,
    },
    /// The replica has committed entries that the group no longer has, because an operator accepted their loss while
    /// the replica was offline.
    Diverged {
        /// The group.
        group: GroupId,
        /// The last entry that the replica knows to be committed.
        commit: Index,
    },
    /// The node's data folder may be a copy that does not belong to the running cluster, so the
    /// node must not forward client requests.
    Withheld,
    /// The node has seen a leader, which shows that it belongs to the cluster, and may forward
    /// client requests again.
    Admitted,
    /// This node stores data unencrypted, although a peer encrypts the same data.
    NotEncrypted {
        /// The peer that encrypts.
        peer: NodeId,
    },
    /// This node's key provider cannot unwrap a key that a peer's provider has wrapped, so the two
    /// nodes have different keys.
    KeysDiffer {
        /// The peer with the other keys.
        peer: NodeId,
    },
    /// This node was formatted again and began a new cluster alone, but a node of the earlier
    /// cluster still treats it as a member.
    Refounded,
    /// A majority of the group's voters had a state digest that differed from this replica's.
    Outvoted {
        /// The group.
        group: GroupId,
        /// The index of the entry after which the digests differed.
        index: Index,
    },
}

impl fmt::Display for Incident {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LossAccepted {
                group,
                survivor,
                last,
            } => write!(
                f,
                "group {group}: the loss is accepted, and the group continues after entry {last} of node {survivor}"
            ),
            Self::Diverged { group, commit } => write!(
                f,
                "group {group}: this replica has entries up to {commit}, but the group discarded some of them in an \
                 accepted loss; the replica stays out of the group and keeps its files"
            ),
            Self::Refounded => f.write_str(
                "this node was formatted as a new cluster of one node, but it is a member of a cluster that exists; \
                 it serves no more, and that cluster lacks whatever this node has acknowledged",
            ),
            Self::Outvoted { group, index } => write!(
                f,
                "group {group}: after entry {index}, this replica's state differs from the majority's; its files are \
                 set aside, and it is rebuilt from its peers"
            ),
            Self::Withheld => f.write_str(
                "the data folder may be a copy, so this node serves no clients until the cluster has admitted it",
            ),
            Self::Admitted => f.write_str("the cluster has admitted this node"),
            Self::NotEncrypted { peer } => write!(
                f,
                "this node has no keys, and stores data in clear that node {peer} encrypts"
            ),
            Self::KeysDiffer { peer } => write!(
                f,
                "this node lacks the newest key of node {peer}, and cannot read the objects that that node stores"
            ),
        }
    }
}
