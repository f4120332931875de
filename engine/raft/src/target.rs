//! The target of a group: the voters, quorum sizes and level that an operator has ordered.
//!
//! - It is part of the configuration, so it is replicated where it is carried out, and every leader goes on with it.
//! - Targets are numbered; a group takes only one with a higher number than its own.
//! - A target changes no quorum by itself: [`crate::steering`] does, step by step.

use crate::ids::NodeId;
use crate::membership::{MEMBERS_MAX, Membership};
use crate::quorum::{Quorum, QuorumError};

/// Longest address: a host name and a port.
pub const ADDRESS_BYTES_MAX: usize = 260;

/// What a group is to become.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Target {
    /// Counts the orders to a cluster, from 1.
    pub number: u64,
    /// The level of formats and operations that the group may use.
    pub level: u8,
    /// The voters, in the order in which leaders are spread over them.
    pub voters: Vec<NodeId>,
    /// Voters that lead only if no other can.
    pub resting: Vec<NodeId>,
    /// The quorum sizes.
    pub sizes: Sizes,
    /// Where nodes are found, as far as the list of founders does not say it. Only text to this crate.
    pub addresses: Vec<(NodeId, String)>,
}

/// How quorum sizes are chosen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Sizes {
    /// More than half of the voters for everything.
    #[default]
    Majority,
    /// While all voters keep up, a commit needs one less than a majority, but at least two. Otherwise majorities.
    Auto,
    /// These.
    Fixed {
        /// Votes that win an election.
        election: u8,
        /// Durable copies that commit an entry.
        commit: u8,
    },
}

/// Why a target cannot be reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TargetError {
    /// A list has node 0, a node twice, or is too long; an address is too long; a node rests that is no voter.
    #[error("its lists of nodes are malformed")]
    Malformed,
    /// Nobody would be left to lead.
    #[error("every node would rest, and none lead")]
    AllRest,
    /// The voters and sizes make no quorums.
    #[error(transparent)]
    Quorum(#[from] QuorumError),
    /// The number of a removed node is spent.
    #[error("node {0} was removed, and its number cannot be used again")]
    Retired(NodeId),
    /// The group has another target of this number, or a later one.
    #[error("another order was given meanwhile")]
    Superseded,
}

impl Target {
    /// The quorums of its voters; `is_steady`: all of them have kept up for a while.
    pub fn quorum(&self, is_steady: bool) -> Result<Quorum, QuorumError> {
        let voters = self.voters.len();
        let (election, commit) = match self.sizes {
            Sizes::Fixed { election, commit } => (election.into(), commit.into()),
            Sizes::Auto if is_steady && voters >= 4 => (voters + 1 - voters / 2, voters / 2),
            Sizes::Auto | Sizes::Majority => return Quorum::majority(voters),
        };
        Quorum::new(voters, election, commit, election)
    }

    /// Whether the node is meant to lead groups.
    #[must_use]
    pub fn lets_lead(&self, node: NodeId) -> bool {
        self.voters.contains(&node) && !self.resting.contains(&node)
    }

    /// Where the node is found, if it is said here.
    #[must_use]
    pub fn address_of(&self, node: NodeId) -> Option<&str> {
        let found = self.addresses.iter().find(|(known, _)| *known == node);
        found.map(|(_, address)| address.as_str())
    }

    /// Whether any group could reach it.
    pub fn check(&self) -> Result<(), TargetError> {
        self.quorum(false)?;
        let is_list = |nodes: &[NodeId]| {
            let is_new = |(at, node): (usize, &NodeId)| node.0 > 0 && !nodes[..at].contains(node);
            nodes.len() <= 2 * MEMBERS_MAX && nodes.iter().enumerate().all(is_new)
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
    /// What the group is to become; `None` until an operator has ordered something.
    #[must_use]
    pub fn target(&self) -> Option<&Target> {
        self.target.as_deref()
    }

    /// Whether this target may take the place of the present one.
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
        };
        let spent = target.voters.iter().find(is_spent);
        spent.map_or(Ok(()), |node| Err(TargetError::Retired(*node)))
    }

    /// Whether members and quorums are those of the target; true without one.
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
