//! The failure detector's table, which records when each other node was last heard from.
//!
//! Each shard has one table, and all of its groups share it.
//!
//! - Liveness is tracked per node, not per group, so an idle group sends no heartbeats and sets no
//!   timer.
//! - Times are on this node's clock. A node that was never heard from has no entry.
//! - The entries are sorted by node id and are never removed.

use machine::ids::{NodeId, Time};

/// The nanoseconds for which a node may stay silent beyond the election timeout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Grace {
    /// The extra time for a silent follower, before its leader steps down for lack of a quorum.
    pub as_follower: u64,
    /// The extra time for a silent leader, before its followers vote for another. A value up to a fifth
    /// of the election timeout delays no campaign, because campaigns are staggered by rank, and rank 1
    /// already adds a longer delay.
    pub as_leader: u64,
}

/// The liveness of one other node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct NodeLiveness {
    node: NodeId,
    at: Time,
    incarnation: u64,
    grace: Grace,
}

/// The latest heartbeat of every other node. Each shard has one table for all of its groups.
#[derive(Clone, Debug, Default)]
pub struct Liveness {
    nodes: Vec<NodeLiveness>,
}

impl Liveness {
    /// Returns an empty table.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Records that a message arrived from `node`. `incarnation` identifies one start of the node's
    /// process. Returns true if the node has restarted, in which case the shard must call
    /// `Raft::peer_reset` on its groups.
    pub fn heard(&mut self, node: NodeId, incarnation: u64, now: Time) -> bool {
        match self.find(node) {
            Ok(at) => {
                let entry = &mut self.nodes[at];
                entry.at = entry.at.max(now);
                let changed = entry.incarnation != incarnation;
                entry.incarnation = incarnation;
                changed
            }
            Err(at) => {
                let entry = NodeLiveness {
                    node,
                    at: now,
                    incarnation,
                    grace: Grace::default(),
                };
                self.nodes.insert(at, entry);
                false
            }
        }
    }

    /// Lets a node that has been heard from stay silent beyond the election timeout, because its link
    /// often stalls. A leader whose connection has closed gets no grace period.
    pub fn set_grace(&mut self, node: NodeId, grace: Grace) {
        if let Ok(at) = self.find(node) {
            self.nodes[at].grace = grace;
        }
    }

    /// Replaces the time at which a node was last heard from, and its grace period.
    ///
    /// A shard may hear from several cores of that node. So before the shard passes this table to a group, it sets the
    /// values of the remote core that runs the group.
    pub fn replace(&mut self, node: NodeId, heard_at: Time, grace: Grace) {
        if let Ok(at) = self.find(node) {
            (self.nodes[at].at, self.nodes[at].grace) = (heard_at, grace);
        }
    }

    /// Returns the grace period that was last set for a node.
    #[must_use]
    pub(crate) fn grace(&self, node: NodeId) -> Grace {
        self.find(node)
            .map_or(Grace::default(), |at| self.nodes[at].grace)
    }

    /// Returns when the node was last heard from.
    #[must_use]
    pub(crate) fn last_heard(&self, node: NodeId) -> Option<Time> {
        self.find(node).ok().map(|at| self.nodes[at].at)
    }

    /// Returns whether the node has not been heard from in the last `timeout` nanoseconds.
    #[must_use]
    pub fn is_silent(&self, node: NodeId, now: Time, timeout: u64) -> bool {
        self.last_heard(node)
            .is_none_or(|at| now.since(at) >= timeout)
    }

    fn find(&self, node: NodeId) -> Result<usize, usize> {
        self.nodes.binary_search_by_key(&node, |entry| entry.node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_is_relative_to_the_last_sign() {
        let mut liveness = Liveness::new();
        assert!(liveness.is_silent(NodeId(2), Time(5), 100));
        assert!(
            !liveness.heard(NodeId(2), 1, Time(5)),
            "a newcomer is not a restart"
        );
        assert!(!liveness.is_silent(NodeId(2), Time(104), 100));
        assert!(liveness.is_silent(NodeId(2), Time(105), 100));
        assert!(liveness.heard(NodeId(2), 2, Time(200)));
        assert!(!liveness.heard(NodeId(2), 2, Time(201)));
    }
}
