//! Reconciliation: computes the next step by which a leader moves its group to the target
//! configuration.
//!
//! ```text
//! add joining nodes as learners -> transfer leadership if the leader must leave
//!   -> wait until the learners have caught up -> exchange the voters in one change
//!   -> adjust the quorum sizes
//! ```
//!
//! - Each step follows only from the configuration and the members' progress. Nothing is remembered
//!   between steps, so a new leader can continue at any point.
//! - No step leads to a configuration whose quorums the healthy, caught-up members could not form.

use crate::change::{Change, Transition};
use crate::effects::Role;
use crate::membership::Membership;
use crate::progress::Flow;
use crate::quorum::Quorum;
use crate::raft::Raft;
use crate::requests::{MembershipChange, ReconfigureError};
use crate::target::Target;
use machine::ids::{Index, NodeId};

/// A member counts as caught up if fewer than this many entries remain to be sent to it.
const LAG_MAX: u64 = 64;

/// The next action that a leader must take to reach its group's target configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// No action is needed: the target is reached, there is no target, or this replica does not
    /// lead.
    Nothing,
    /// The previous step is still in progress.
    Pending,
    /// The next step must wait until this node responds and has caught up.
    WaitFor(NodeId),
    /// Call [`Raft::change_membership`] with this change.
    Change(MembershipChange),
    /// Call [`Raft::change_quorum`] with these sizes.
    Resize(Quorum),
    /// Call [`Raft::leave_joint`].
    LeaveJoint,
    /// Call [`Raft::transfer`] with one of these nodes.
    HandOver(Vec<NodeId>),
}

impl Raft {
    /// Proposes a configuration that records `target` as the group's target configuration. Only the
    /// leader accepts the call.
    ///
    /// # Panics
    /// Panics unless the current configuration [accepts](Membership::accepts) the target.
    pub fn set_target(&mut self, target: &Target) -> Result<Index, ReconfigureError> {
        assert_eq!(self.membership().accepts(target), Ok(()));
        self.reconfigure(|newest| {
            let mut next = newest.clone();
            next.generation += 1;
            next.target = Some(Box::new(target.clone()));
            Ok(next)
        })
    }

    /// Returns whether, in this leader's view, `node` is alive, undamaged and caught up with
    /// replication. A learner must also store the current configuration.
    #[must_use]
    pub fn keeps_up(&self, node: NodeId) -> bool {
        let found = self.peers().find(|peer| peer.node == node);
        found.is_some_and(|peer| {
            node == self.id()
                || peer.live
                    && !peer.damaged
                    && peer.flow == Flow::Replicate
                    && (self.membership().is_voter(node) || peer.matched >= self.membership_index())
                    && peer.next.0 + LAG_MAX > self.last_index().0
        })
    }

    /// Returns the next step towards the group's target.
    ///
    /// `is_fit` reports whether a node is healthy. It should combine [`Raft::keeps_up`] with the
    /// caller's own checks. `is_steady` is true if all nodes have been healthy for a while.
    #[must_use]
    pub fn next_step(&self, is_fit: impl Fn(NodeId) -> bool, is_steady: bool) -> Step {
        let membership = self.membership();
        let Some(target) = membership.target().filter(|_| self.role() == Role::Leader) else {
            return Step::Nothing;
        };
        if !self.may_change_configuration() || self.transferring_to().is_some() {
            return Step::Pending;
        }
        step(membership, target, self.id(), &is_fit, is_steady)
    }

    /// Changes the election timeout.
    pub fn set_election_timeout(&mut self, timeout: u64) {
        self.config.election_timeout = timeout.max(1);
    }
}

fn step(
    membership: &Membership,
    target: &Target,
    leader: NodeId,
    is_fit: &dyn Fn(NodeId) -> bool,
    is_steady: bool,
) -> Step {
    if membership.is_joint() {
        return Step::LeaveJoint;
    }
    let wanted = || target.voters.iter().copied();
    let members = || membership.members().iter().map(|member| member.node);
    let unwanted = || members().filter(|node| !target.voters.contains(node));
    let remove = |node| Change::Remove { node };
    let change = |changes, quorum| {
        Step::Change(MembershipChange {
            changes,
            quorum,
            transition: Transition::Auto,
        })
    };
    let missing = wanted().filter(|node| membership.member(*node).is_none());
    let called_off = unwanted().filter(|node| !membership.is_voter(*node));
    let learners: Vec<Change> = missing
        .map(Change::learner)
        .chain(called_off.map(remove))
        .collect();
    if !learners.is_empty() {
        return change(learners, None);
    }
    if !target.lets_lead(leader) {
        let successors = wanted()
            .filter(|&node| target.lets_lead(node) && membership.is_voter(node) && is_fit(node));
        let successors: Vec<NodeId> = successors.collect();
        if !successors.is_empty() {
            return Step::HandOver(successors);
        }
    }
    let newcomers = || wanted().filter(|node| !membership.is_voter(*node));
    if let Some(node) = newcomers().find(|node| !is_fit(*node)) {
        return Step::WaitFor(node);
    }
    let changes: Vec<Change> = newcomers()
        .map(Change::voter)
        .chain(unwanted().map(remove))
        .collect();
    let unfit = wanted().find(|node| !is_fit(*node));
    let present = membership.quorum();
    let is_steady = is_steady && changes.is_empty() && unfit.is_none();
    let mut next = target.quorum(is_steady).expect("a target is checked");
    if changes.is_empty() {
        if next == present {
            return Step::Nothing;
        }
        next = towards(present, next);
    }
    let fit = wanted().filter(|node| is_fit(*node)).count();
    match unfit {
        Some(node) if fit < next.election().max(next.commit()) => Step::WaitFor(node),
        _ if changes.is_empty() => Step::Resize(next),
        _ => change(changes, Some(next)),
    }
}

/// Returns the next quorum sizes on the way to `wanted`. All increases come before any decrease, so
/// that the quorums of each step intersect those of the step before.
fn towards(present: Quorum, wanted: Quorum) -> Quorum {
    let larger = |size: fn(Quorum) -> usize| size(present).max(size(wanted));
    let both = Quorum::new(
        present.voters(),
        larger(Quorum::election),
        larger(Quorum::commit),
        larger(Quorum::read),
    );
    let both = both.expect("larger quorums meet as well");
    if both == present { wanted } else { both }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::{Sizes, TargetError};

    fn nodes(set: u32) -> Vec<NodeId> {
        (1..=6)
            .filter(|node| set >> (node - 1) & 1 == 1)
            .map(NodeId)
            .collect()
    }

    fn ordered(from: u32, to: u32, sizes: Sizes) -> Membership {
        let mut membership = Membership::of_voters(&nodes(from)).expect("voters");
        let addresses = vec![(NodeId(6), "db6:4000".to_owned())];
        membership.target = Some(Box::new(Target {
            number: 1,
            voters: nodes(to),
            sizes,
            addresses,
            ..Target::default()
        }));
        membership
    }

    /// Takes steps until none is possible. After each step, the nodes in `fit` must still form an
    /// election quorum and a commit quorum.
    fn walk(mut membership: Membership, fit: &[NodeId], is_steady: bool) -> Membership {
        let target = membership.target().expect("ordered").clone();
        let is_fit = |node| fit.contains(&node);
        for _ in 0..8 {
            let next = match step(&membership, &target, target.voters[0], &is_fit, is_steady) {
                Step::Change(one) => membership.next(&one.changes, one.quorum, one.transition),
                Step::Resize(quorum) => membership.with_quorum(quorum),
                Step::LeaveJoint => membership.leave_joint(),
                _ => return membership,
            };
            membership = next.expect("a step is a safe change");
            assert!(membership.is_election_quorum(is_fit) && membership.is_commit_quorum(is_fit));
            let mut bytes = Vec::new();
            membership.encode(&mut bytes);
            assert_eq!(Membership::decode(&bytes).as_ref(), Ok(&membership));
        }
        panic!("the steps do not end: {membership:?}");
    }

    #[test]
    fn every_target_is_reached_and_no_step_needs_a_node_that_is_away() {
        for (from, to) in [1, 3, 7, 15, 31]
            .into_iter()
            .flat_map(|from| (1..64).map(move |to| (from, to)))
        {
            for fit in (1..64).map(nodes) {
                let start = ordered(from, to, Sizes::Majority);
                if start.is_election_quorum(|node| fit.contains(&node)) {
                    let halted = walk(start, &fit, false);
                    assert!(walk(halted, &nodes(63), false).is_at_target());
                }
            }
        }
    }

    #[test]
    fn automatic_sizes_shrink_the_commit_and_return_when_a_voter_is_away() {
        let sizes = |of: &Membership| (of.quorum().election(), of.quorum().commit());
        let early = walk(ordered(31, 31, Sizes::Auto), &nodes(31), false);
        assert_eq!(sizes(&early), (3, 3));
        let steady = walk(early, &nodes(31), true);
        assert_eq!(sizes(&steady), (4, 2));
        assert_eq!(sizes(&walk(steady, &nodes(15), true)), (3, 3));
        assert_eq!(
            sizes(&walk(ordered(7, 7, Sizes::Auto), &nodes(7), true)),
            (2, 2)
        );
    }

    #[test]
    fn old_orders_and_spent_numbers_are_refused() {
        let reached = walk(ordered(7, 11, Sizes::Majority), &nodes(63), false);
        let target = |number, to| Target {
            number,
            voters: nodes(to),
            ..Target::default()
        };
        assert_eq!(reached.accepts(&target(1, 3)), Err(TargetError::Superseded));
        assert_eq!(
            reached.accepts(&target(2, 7)),
            Err(TargetError::Retired(NodeId(3)))
        );
        assert_eq!(reached.accepts(&target(2, 3)), Ok(()));
    }

    #[test]
    fn a_target_with_any_byte_changed_is_refused_or_written_the_same_way() {
        let mut whole = Vec::new();
        ordered(
            7,
            47,
            Sizes::Fixed {
                election: 4,
                commit: 2,
            },
        )
        .encode(&mut whole);
        for at in 0..whole.len() {
            assert!(Membership::decode(&whole[..at]).is_err());
            for value in 0..=u8::MAX {
                let (mut bytes, mut again) = (whole.clone(), Vec::new());
                bytes[at] = value;
                if let Ok(read) = Membership::decode(&bytes) {
                    read.encode(&mut again);
                    assert_eq!(again, bytes);
                }
            }
        }
    }
}
