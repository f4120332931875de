//! The configuration of a shard: its node and core, its groups, and its limits.

use std::fmt;
use std::sync::Arc;

use machine::ids::{GroupId, NodeId};
use net::placement::{self, NodeCore};
use raft::membership::{Membership, MembershipError};

use crate::founding::NodeFounding;
use crate::limits;

/// The options that control how much of the log is kept, when snapshots are taken, and how fast
/// they are transferred. They apply to each core separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetentionOptions {
    /// The bytes by which a group's log grows between two snapshots, which limits what a restart
    /// has to replay. The value 0 turns off snapshots and chapters, and the log is then never
    /// truncated.
    pub snapshot_bytes: u64,
    /// The bytes of log that are kept for lagging followers. Beyond that size, entries that
    /// snapshots cover are truncated.
    pub log_bytes: u64,
    /// The maximum bytes per second that are fetched from peers, or 0 for no limit.
    pub fetch_bytes_per_second: u64,
    /// The maximum bytes per second that are served to fetching peers, or 0 for no limit.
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

/// The groups for which an operator accepts the loss of data.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Accepted {
    /// No loss is accepted.
    #[default]
    Nothing,
    /// The losses of all groups are accepted.
    Everything,
    /// The losses of the listed groups are accepted.
    Groups(Vec<GroupId>),
}

impl Accepted {
    /// Returns whether the losses of this group are accepted.
    #[must_use]
    pub(crate) fn covers(&self, group: GroupId) -> bool {
        match self {
            Self::Nothing => false,
            Self::Everything => true,
            Self::Groups(groups) => groups.contains(&group),
        }
    }
}

/// The configuration with which a shard is opened.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The id of this node.
    pub node: NodeId,
    /// This core's number.
    pub core: u16,
    /// The number of cores of this node.
    pub cores: u16,
    /// The cluster's nodes, including this one, in the order of the cluster's layout.
    ///
    /// When the membership changes, a running shard updates this list in its own `Setup`, and `founders` then counts
    /// the nodes that may lead.
    pub nodes: Vec<NodeId>,
    /// The number of nodes at the front of `nodes` that are the initial voters of every group. The
    /// others are spares until a group's configuration names them.
    pub founders: usize,
    /// The number of groups in the cluster. Group `g` runs on core `g % cores` of this node. A running
    /// shard raises the number in its own `Setup` when a split adds a group to the shard.
    pub groups: u64,
    /// The time in nanoseconds without a message from the leader's node after which a follower
    /// starts an election.
    pub election_timeout: u64,
    /// The interval between a node's heartbeats, in nanoseconds.
    pub heartbeat_interval: u64,
    /// True if the latency of each stage is recorded in histograms.
    pub stopwatch: bool,
    /// The bytes of applied entries that each group keeps in memory for lagging followers.
    pub window_bytes: usize,
    /// True if the disk is known to be new, or older than the node's last votes and acknowledgements.
    /// Each replica on this node then votes only after the rest of its group has committed a new entry.
    /// A node usually detects this situation by itself.
    pub is_rejoining: bool,
    /// The options for snapshots and the truncation of the log.
    pub retention: RetentionOptions,
    /// The seed of this core's random number generators. It must differ between clusters, because the
    /// founding id is drawn from it.
    pub seed: u64,
}

/// A callback that a shard calls once, when none of its groups still needs the operator's acceptance of a loss
/// (`--accept-loss`).
#[derive(Clone)]
pub struct AcceptanceEnd(pub Arc<dyn Fn() + Send + Sync>);

impl fmt::Debug for AcceptanceEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AcceptanceEnd")
    }
}

/// A setup together with the losses that an operator accepts. If a group with an accepted loss has too few undamaged
/// replicas, it continues from the most up-to-date log that can be reached.
#[derive(Clone, Debug)]
pub struct Accepting {
    /// The configuration of the shard.
    pub setup: Setup,
    /// The groups whose losses are accepted.
    pub accepted: Accepted,
    /// The callback to call when no group needs the operator's acceptance of a loss any more.
    pub acceptance_end: Option<AcceptanceEnd>,
    /// What the node knows of its cluster's founding. All cores of a node get clones of one value.
    pub node_founding: NodeFounding,
}

impl From<Setup> for Accepting {
    fn from(setup: Setup) -> Self {
        setup.accepting(Accepted::Nothing, NodeFounding::default())
    }
}

impl Setup {
    /// Combines the setup with the losses that an operator accepts, and with what the node knows of
    /// its cluster's founding.
    #[must_use]
    pub const fn accepting(self, accepted: Accepted, node_founding: NodeFounding) -> Accepting {
        Accepting {
            setup: self,
            accepted,
            acceptance_end: None,
            node_founding,
        }
    }

    /// Returns the groups that run on this core.
    pub(crate) fn own_groups(&self) -> impl Iterator<Item = GroupId> + use<> {
        placement::groups_of(self.core, self.cores, self.groups).map(GroupId)
    }

    /// Raises the number of groups so that it includes this one.
    pub(crate) fn include(&mut self, group: GroupId) {
        self.groups = self.groups.max(group.0 + 1);
    }

    pub(crate) const fn node_core(&self) -> NodeCore {
        let (core, cores) = (self.core, self.cores);
        NodeCore { core, cores }
    }

    /// Returns the number of the core that runs a group.
    #[must_use]
    pub(crate) fn core_of(&self, group: GroupId) -> u16 {
        placement::core_of(group.0, self.cores)
    }

    /// Returns the timeout in nanoseconds after which an unanswered request is sent to a different peer.
    #[must_use]
    pub(crate) fn patience(&self) -> u64 {
        (2 * self.election_timeout).max(1_000_000_000)
    }

    /// Returns this node's rank in the group's order of preference for leadership. Rank 0 is the preferred leader.
    ///
    /// The order of the founding nodes rotates from group to group, so that leaders are spread over the nodes. Spare
    /// nodes come last.
    #[must_use]
    pub(crate) fn rank(&self, group: GroupId) -> u32 {
        self.rank_of(group, self.node)
    }

    /// Returns the nodes in the group's order of preference for leadership.
    pub(crate) fn by_rank(&self, group: GroupId) -> impl Iterator<Item = NodeId> + '_ {
        let founders = placement::ranks_of(group.0, self.founders);
        let spare = self.founders..self.nodes.len();
        founders
            .chain(spare)
            .map(move |position| self.nodes[position])
    }

    fn rank_of(&self, group: GroupId, node: NodeId) -> u32 {
        let rank = self.by_rank(group).position(|id| id == node).unwrap_or(0);
        u32::try_from(rank).expect("fewer nodes than u32")
    }

    /// Returns the initial membership of every group, in which all founding nodes are voters.
    pub(crate) fn membership(&self) -> Result<Membership, MembershipError> {
        Membership::of_voters(&self.nodes[..self.founders])
    }

    /// Returns the bytes of applied entries that each group may keep in memory on a core with this
    /// many groups.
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
            assert_eq!(first as u64, group.0 % 3);
            assert_eq!(setup(9, 0).rank(group), 3, "a spare node comes last");
            assert_eq!(u64::from(setup(1, 0).core_of(group)), group.0 % 2);
        }
    }
}
