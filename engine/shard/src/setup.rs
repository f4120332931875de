//! A shard's configuration: its node and core, its groups, and its limits.

use net::placement;
use raft::ids::{GroupId, NodeId};
use raft::membership::{Membership, MembershipError};

use crate::limits;

/// How much of the log is kept, when snapshots are taken, and how fast they are transferred. All of it per core.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionOptions {
    /// Bytes by which a group's log grows before the next snapshot, which limits what a restart has to read and apply. 0
    /// turns snapshots and chapters off: the log is never truncated.
    pub snapshot_bytes: u64,
    /// Bytes of log that are kept for followers that lag; beyond, entries covered by snapshots are truncated.
    pub log_bytes: u64,
    /// Bytes per second that may be fetched from peers; 0 is without bound.
    pub fetch_bytes_per_second: u64,
    /// Bytes per second that may be read for peers; 0 is without bound.
    pub serve_bytes_per_second: u64,
}

impl Default for RetentionOptions {
    fn default() -> Self {
        Self {
            snapshot_bytes: 1 << 30,
            log_bytes: 4 << 30,
            fetch_bytes_per_second: 128 << 20,
            serve_bytes_per_second: 128 << 20,
        }
    }
}

/// Losses that an operator accepts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Accepted {
    /// None.
    #[default]
    Nothing,
    /// Those of all groups.
    Everything,
    /// Those of these groups.
    Groups(Vec<GroupId>),
}

impl Accepted {
    /// Whether the losses of this group are accepted.
    #[must_use]
    pub fn covers(&self, group: GroupId) -> bool {
        match self {
            Self::Nothing => false,
            Self::Everything => true,
            Self::Groups(groups) => groups.contains(&group),
        }
    }
}

/// Given once, at start.
#[derive(Clone, Debug)]
pub struct Setup {
    /// This node.
    pub node: NodeId,
    /// This core's number.
    pub core: u16,
    /// Cores of every node of the cluster.
    pub cores: u16,
    /// The cluster's nodes, in the order of its layout: this node's peers. When members change, a running shard
    /// keeps its own copy up to date: then `founders` counts the nodes that are meant to lead.
    pub nodes: Vec<NodeId>,
    /// So many of them, from the first on, vote in every group when it begins; the others are spare until a group's
    /// configuration names them.
    pub founders: usize,
    /// Groups of the cluster; group `g` is on core `g % cores` of every node.
    pub groups: u64,
    /// A follower that has received nothing from its leader's node for this long starts an election; nanoseconds.
    pub election_timeout: u64,
    /// A node sends at least one heartbeat in this time; nanoseconds.
    pub heartbeat_interval: u64,
    /// Whether stages are timed.
    pub stopwatch: bool,
    /// Bytes of applied entries that each group keeps in memory.
    pub window_bytes: usize,
    /// The disk is known to be new, or to have an older state than the node has promised since: no replica votes here
    /// until its group has committed something without it. A node usually notices this by itself.
    pub is_rejoining: bool,
    /// What is kept beside the log.
    pub retention: RetentionOptions,
    /// Seed of this core's dice.
    pub seed: u64,
}

/// A setup, and the losses that an operator accepts. If too few replicas of such a group are
/// complete, it continues from the most up-to-date log that can be reached.
#[derive(Clone, Debug)]
pub struct Accepting {
    /// The setup.
    pub setup: Setup,
    /// The losses.
    pub accepted: Accepted,
}

impl From<Setup> for Accepting {
    fn from(setup: Setup) -> Self {
        setup.accepting(Accepted::Nothing)
    }
}

impl Setup {
    /// With losses that are accepted.
    #[must_use]
    pub const fn accepting(self, accepted: Accepted) -> Accepting {
        Accepting {
            setup: self,
            accepted,
        }
    }

    /// The shard's groups.
    pub fn own_groups(&self) -> impl Iterator<Item = GroupId> + use<> {
        placement::groups_of(self.core, self.cores, self.groups).map(GroupId)
    }

    /// The core that holds a group.
    #[must_use]
    pub fn core_of(&self, group: GroupId) -> u16 {
        placement::core_of(group.0, self.cores)
    }

    /// How long to wait for a peer's answer before asking another one; nanoseconds.
    #[must_use]
    pub fn patience(&self) -> u64 {
        (2 * self.election_timeout).max(1_000_000_000)
    }

    /// Where this node is in the group's order of preference for leadership; 0 leads when it can.
    /// The order of the founders rotates from group to group, so that leaders spread over the nodes; spare ones follow.
    #[must_use]
    pub fn rank(&self, group: GroupId) -> u32 {
        self.rank_of(group, self.node)
    }

    /// The node that should lead the group when it can.
    #[must_use]
    pub fn preferred(&self, group: GroupId) -> NodeId {
        self.by_rank(group).next().expect("a cluster has founders")
    }

    /// The nodes in the group's order of preference for leadership.
    pub fn by_rank(&self, group: GroupId) -> impl Iterator<Item = NodeId> + '_ {
        let founders = placement::ranks_of(group.0, self.founders);
        let spare = self.founders..self.nodes.len();
        founders.chain(spare).map(move |place| self.nodes[place])
    }

    fn rank_of(&self, group: GroupId, node: NodeId) -> u32 {
        let rank = self.by_rank(group).position(|id| id == node).unwrap_or(0);
        u32::try_from(rank).expect("fewer nodes than u32")
    }

    /// The members with which every group begins: the founders, all of which vote.
    pub fn membership(&self) -> Result<Membership, MembershipError> {
        Membership::of_voters(&self.nodes[..self.founders])
    }

    /// What each group may keep of a core's window.
    #[must_use]
    pub fn window_share(groups_on_core: usize) -> usize {
        limits::WINDOW_BYTES_MAX / groups_on_core.max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_and_leaders_are_spread() {
        let setup = |node, core| Setup {
            node: NodeId(node),
            core,
            cores: 2,
            nodes: vec![NodeId(1), NodeId(2), NodeId(3), NodeId(9)],
            founders: 3,
            groups: 7,
            election_timeout: 1,
            heartbeat_interval: 1,
            stopwatch: true,
            window_bytes: 1,
            is_rejoining: false,
            retention: RetentionOptions::default(),
            seed: 0,
        };
        let groups: Vec<u64> = setup(1, 1).own_groups().map(|group| group.0).collect();
        assert_eq!(groups, [1, 3, 5]);
        for group in 0..7 {
            let group = GroupId(group);
            let ranks: Vec<u32> = (1..=3).map(|node| setup(node, 0).rank(group)).collect();
            let mut sorted = ranks.clone();
            sorted.sort_unstable();
            assert_eq!(sorted, [0, 1, 2], "each node has its own rank");
            let first = ranks
                .iter()
                .position(|rank| *rank == 0)
                .expect("one of them is first");
            assert_eq!(setup(1, 0).preferred(group), NodeId(first as u32 + 1));
            assert_eq!(setup(9, 0).rank(group), 3, "a spare node comes last");
            assert_eq!(u64::from(setup(1, 0).core_of(group)), group.0 % 2);
        }
    }
}
