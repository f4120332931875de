//! The *pool*, which is the set of all nodes in a cluster that keeps each group on only some of its nodes.
//!
//! - Every group's configuration stores the pool beside the group's own *target* (the voters and quorum
//!   sizes that an operator has requested). No group records which nodes hold the other groups, so no
//!   group depends on another.
//! - A node that leaves a group but stays in the pool may join that group again.
//! - Once a group has a pool, it refuses any target that comes without a pool.

mod spread;

use std::sync::Arc;

pub use self::spread::{Candidate, spread};
use crate::membership::Membership;
use crate::raft::Raft;
use crate::requests::ReconfigureError;
use crate::target::{Target, TargetError};
use machine::ids::{Index, NodeId};

/// The most nodes in a pool.
pub const NODES_MAX: usize = 128;
/// The most addresses in a pool, which include those of the nodes that are being removed. The limit keeps a
/// configuration small enough for one message.
pub const ADDRESSES_MAX: usize = 192;
/// The most groups in an [`Assignment`]. The limit keeps an assignment small enough for one request.
pub const GROUPS_MAX: usize = 65_536;

/// The nodes over which a cluster's groups are spread.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Pool {
    /// The target of the whole cluster. Its voters are all nodes, and its quorum sizes apply to each
    /// group.
    pub cluster: Target,
    /// The number of voters in each group.
    pub copies: u8,
}

impl Pool {
    /// Checks that the pool is internally consistent.
    pub fn check(&self) -> Result<(), TargetError> {
        let nodes = &self.cluster.voters;
        let some = nodes.get(..self.copies.into());
        let some = some.filter(|_| nodes.len() <= NODES_MAX);
        self.cluster.check_lists(ADDRESSES_MAX)?;
        self.target_with(some.ok_or(TargetError::Malformed)?)
            .check()
    }

    /// Returns whether the node is in the pool.
    #[must_use]
    pub fn has(&self, node: NodeId) -> bool {
        self.cluster.voters.contains(&node)
    }

    /// Returns the target configuration of a group with these voters. If all of them are barred from leading
    /// (`resting`), the bar is lifted for this group.
    #[must_use]
    pub fn target_with(&self, voters: &[NodeId]) -> Target {
        let mut resting = voters.to_vec();
        resting.retain(|node| self.cluster.resting.contains(node));
        if resting.len() == voters.len() {
            resting.clear();
        }
        Target {
            voters: voters.to_vec(),
            resting,
            addresses: Vec::new(),
            ..self.cluster
        }
    }
}

/// An operator's choice of the nodes that hold each group, in a cluster that keeps each group on
/// only some of its nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The new pool.
    pub pool: Arc<Pool>,
    /// The nodes that this change or an earlier one removes. Earlier removals are repeated because a
    /// group may have missed them.
    pub removed: Vec<NodeId>,
    /// The voters of each group, with its preferred leader first.
    pub voters: Vec<Vec<NodeId>>,
}

impl Assignment {
    /// Checks that each group has the required number of voters, and that they are distinct nodes of the pool.
    pub fn check(&self) -> Result<(), TargetError> {
        self.pool.check()?;
        if let Some(node) = self.removed.iter().find(|node| self.pool.has(**node)) {
            return Err(TargetError::Retired(*node));
        }
        for voters in &self.voters {
            let is_in_pool = voters.iter().all(|node| self.pool.has(*node));
            if !is_in_pool || voters.len() != usize::from(self.pool.copies) {
                return Err(TargetError::Malformed);
            }
            self.pool.target_with(voters).check()?;
        }
        Ok(())
    }
}

impl Membership {
    /// Returns the cluster's pool, or `None` if every node has every group.
    #[must_use]
    pub fn pool(&self) -> Option<&Pool> {
        self.pool.as_deref()
    }

    /// Returns the next configuration, which has this target and the assignment's pool.
    fn assigned(&self, target: &Target, assignment: &Assignment) -> Self {
        let mut next = self.clone();
        next.generation += 1;
        next.target = Some(Box::new(target.clone()));
        next.pool = Some(Arc::clone(&assignment.pool));
        // A removed node that is still a member is recorded as retired only later, when it leaves the
        // group.
        for &node in &assignment.removed {
            if self.member(node).is_none() && !next.retired.contains(&node) {
                next.retire(node);
            }
        }
        next
    }
}

impl Raft {
    /// Acts as [`Raft::set_target`] for this group's part of an assignment.
    pub fn assign(
        &mut self,
        target: &Target,
        assignment: &Assignment,
    ) -> Result<Index, ReconfigureError> {
        assert_eq!(self.membership().accepts(target), Ok(()));
        self.reconfigure(|newest| Ok(newest.assigned(target, assignment)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::Change;

    fn assignment(nodes: &[u32], removed: &[u32]) -> Assignment {
        let ids = |nodes: &[u32]| Vec::from_iter(nodes.iter().copied().map(NodeId));
        let cluster = Target {
            number: 1,
            voters: ids(nodes),
            addresses: vec![(NodeId(4), "db4:4000".to_owned())],
            ..Target::default()
        };
        Assignment {
            pool: Arc::new(Pool { cluster, copies: 2 }),
            removed: ids(removed),
            voters: nodes.windows(2).map(ids).collect(),
        }
    }

    fn assigned(assignment: &Assignment) -> Membership {
        let founded = Membership::of_voters(&[1, 2, 3].map(NodeId)).expect("three voters");
        founded.assigned(
            &assignment.pool.target_with(&assignment.voters[0]),
            assignment,
        )
    }

    #[test]
    fn only_a_node_that_stays_in_the_pool_may_return_to_a_group() {
        let node = NodeId(3);
        for (assignment, may_return) in [
            (assignment(&[1, 2, 3, 4], &[9]), true),
            (assignment(&[1, 2, 4], &[9, 3]), false),
        ] {
            let before = assigned(&assignment);
            assert_eq!(before.retired(), [NodeId(9)]);
            let left = before
                .simple(&[Change::Remove { node }], None)
                .expect("one voter changes");
            assert_eq!(
                left.simple(&[Change::learner(node)], None).is_ok(),
                may_return
            );
        }
    }

    /// Checks that every truncated encoding is refused, and that an encoding with one changed byte is
    /// either refused or survives a round trip unchanged.
    fn check_codec<T: PartialEq + std::fmt::Debug>(
        value: &T,
        encode: fn(&T, &mut Vec<u8>),
        decode: fn(&[u8]) -> Result<T, crate::wire::WireError>,
    ) {
        let mut whole = Vec::new();
        encode(value, &mut whole);
        assert_eq!(decode(&whole).as_ref(), Ok(value));
        for at in 0..whole.len() {
            assert!(decode(&whole[..at]).is_err());
            for byte in 0..=u8::MAX {
                let (mut bytes, mut again) = (whole.clone(), Vec::new());
                bytes[at] = byte;
                if let Ok(read) = decode(&bytes) {
                    encode(&read, &mut again);
                    assert_eq!(again, bytes);
                }
            }
        }
    }

    #[test]
    fn assignments_and_configurations_with_pools_have_one_encoding() {
        let assignment = assignment(&[1, 2, 3, 4], &[9]);
        check_codec(&assignment, Assignment::encode, Assignment::decode);
        check_codec(
            &assigned(&assignment),
            Membership::encode,
            Membership::decode,
        );
    }
}
