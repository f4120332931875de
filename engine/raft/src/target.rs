//! A group's target configuration: the voters, quorum sizes and format level that an operator has
//! requested.
//!
//! - The target is stored in the group's configuration, so it is replicated, and every new leader
//!   continues to work towards it.
//! - Targets are numbered, and a group accepts only a number higher than that of its current
//!   target.
//! - Setting a target changes no quorum. The leader applies it step by step; see
//!   [`crate::steering`].

use crate::membership::{MEMBERS_MAX, Membership};
use crate::quorum::{Quorum, QuorumError};
use machine::ids::NodeId;

/// The maximum length in bytes of a node's address, which is a host name and a port.
pub const ADDRESS_BYTES_MAX: usize = 260;

/// The voters, quorum sizes and format level that a group should reach.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Target {
    /// The sequence number of the operator's change within the cluster, starting at 1.
    pub number: u64,
    /// The format level, which determines the formats and operations that the group may use.
    pub level: u8,
    /// The voters, in the order in which leaders are spread over them.
    pub voters: Vec<NodeId>,
    /// The voters that an operator has excluded from leadership. They lead only if no other voter
    /// can.
    pub resting: Vec<NodeId>,
    /// The policy that chooses the quorum sizes.
    pub sizes: Sizes,
    /// The network addresses that the cluster's initial list of nodes does not provide. This crate
    /// does not interpret them.
    pub addresses: Vec<(NodeId, String)>,
}

/// How quorum sizes are chosen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Sizes {
    /// Every quorum is a majority of the voters.
    #[default]
    Majority,
    /// The leader chooses the sizes. If all voters keep up and the leader expects a benefit, a commit needs
    /// one voter fewer than a majority, but at least two.
    ///
    /// An election then needs correspondingly more voters. At other times every quorum is a majority.
    Auto,
    /// The operator has chosen the sizes.
    Fixed {
        /// The number of votes that win an election.
        election: u8,
        /// The number of durable copies that commit an entry.
        commit: u8,
    },
}

/// The reason why a target is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TargetError {
    /// A list of nodes contains node 0, contains a node twice, or is too long. Alternatively, an
    /// address is too long, or a resting node is not a voter.
    #[error(
        "a list of nodes is invalid: it has node 0, a repeated node, too many nodes, too long an address, or a resting node that is not a voter"
    )]
    Malformed,
    /// Every voter is excluded from leadership (`resting`), so no node would be left to lead.
    #[error("every node would rest, and none lead; keep at least one voter available as a leader")]
    AllRest,
    /// The quorum sizes are invalid for the number of voters.
    #[error(transparent)]
    Quorum(#[from] QuorumError),
    /// A voter has the id of a removed node, which cannot be used again.
    #[error("node {0} was removed, and its number cannot be used again")]
    Retired(NodeId),
    /// The group already has a target with the same or a higher number, or with a higher format level.
    #[error("another change to the cluster was made meanwhile; check the status and try again")]
    Superseded,
}

impl Target {
    /// Returns the quorum sizes for the target's voters. `is_steady` is true if all of them have
    /// kept up for a while, which matters for `Sizes::Auto`.
    pub fn quorum(&self, is_steady: bool) -> Result<Quorum, QuorumError> {
        let voters = self.voters.len();
        let (election, commit) = match self.sizes {
            Sizes::Fixed { election, commit } => (election.into(), commit.into()),
            Sizes::Auto if is_steady && voters >= 4 => (voters + 1 - voters / 2, voters / 2),
            Sizes::Auto | Sizes::Majority => return Quorum::majority(voters),
        };
        Quorum::new(voters, election, commit, election)
    }

    /// Returns whether the node is a voter of the target and is not excluded from leadership.
    #[must_use]
    pub fn lets_lead(&self, node: NodeId) -> bool {
        self.voters.contains(&node) && !self.resting.contains(&node)
    }

    /// Returns the node's network address, if the target lists it.
    #[must_use]
    pub fn address_of(&self, node: NodeId) -> Option<&str> {
        let found = self.addresses.iter().find(|(known, _)| *known == node);
        found.map(|(_, address)| address.as_str())
    }

    /// Checks that the target is internally consistent, regardless of a group's current configuration.
    pub fn check(&self) -> Result<(), TargetError> {
        self.quorum(false)?;
        self.check_lists(2 * MEMBERS_MAX)
    }

    /// Checks the lists of nodes, each of which may have `nodes_max` entries.
    pub(crate) fn check_lists(&self, nodes_max: usize) -> Result<(), TargetError> {
        let is_list = |nodes: &[NodeId]| {
            let mut sorted = nodes.to_vec();
            sorted.sort_unstable();
            nodes.len() <= nodes_max
                && !nodes.contains(&NodeId(0))
                && sorted.is_sorted_by(|one, next| one < next)
        };
        let found: Vec<NodeId> = self.addresses.iter().map(|(node, _)| *node).collect();
        let is_sound = [&self.voters, &self.resting, &found]
            .iter()
            .all(|nodes| is_list(nodes))
            && self.resting.iter().all(|node| self.voters.contains(node))
            && self
                .addresses
                .iter()
                .all(|(_, text)| text.len() <= ADDRESS_BYTES_MAX);
        if !is_sound {
            return Err(TargetError::Malformed);
        }
        if self.resting.len() == self.voters.len() {
            return Err(TargetError::AllRest);
        }
        Ok(())
    }
}

impl Membership {
    /// Returns the group's target, or `None` if no operator has set one.
    #[must_use]
    pub fn target(&self) -> Option<&Target> {
        self.target.as_deref()
    }

    /// Checks that `target` is valid and may replace the current target.
    pub fn accepts(&self, target: &Target) -> Result<(), TargetError> {
        target.check()?;
        let (number, level) = self.target().map_or((0, 0), |own| (own.number, own.level));
        if target.number <= number || target.level < level {
            return Err(TargetError::Superseded);
        }
        let is_spent = |node: &&NodeId| {
            self.retired.contains(node)
                || self
                    .member(**node)
                    .is_some_and(|member| member.incoming.is_none())
                    && self.pool().is_none_or(|pool| !pool.has(**node))
        };
        let spent = target.voters.iter().find(is_spent);
        spent.map_or(Ok(()), |node| Err(TargetError::Retired(*node)))
    }

    /// Returns whether the members and quorum sizes match the target. Returns true if there is no
    /// target.
    #[must_use]
    pub fn is_at_target(&self) -> bool {
        self.target().is_none_or(|target| {
            !self.is_joint()
                && self.members.len() == target.voters.len()
                && target.voters.iter().all(|node| self.is_voter(*node))
                && [false, true]
                    .iter()
                    .any(|&is_steady| target.quorum(is_steady) == Ok(self.quorum))
        })
    }
}
