//! Operator commands during a run: leadership transfers, membership changes and quorum changes.
//!
//! - A command goes to the leader. If Raft refuses it, it has no effect.
//! - At least a majority of the nodes remain voters.

use machine::ids::{GroupId, NodeId, Time};
use raft::change::{Change, Transition};
use raft::effects::Role;
use raft::membership::Membership;
use raft::quorum::Quorum;
use raft::requests::MembershipChange;

use crate::damage::survives;
use crate::faults::Kind;
use crate::traits::Trait;
use crate::verdict::Scope;
use crate::world::World;

/// The number of recently requested configurations that are remembered per group, because some replica
/// may still use them.
const REMEMBERED: usize = 6;

impl World {
    /// Issues a command of this kind to a random group of the node's cluster. Returns whether the
    /// leader accepted it.
    pub(crate) fn command(&mut self, kind: Kind, node: usize) -> bool {
        if self.plan.asked.has_pools() && kind != Kind::Transfer {
            return self.change_pool(kind, node);
        }
        let group = self.random.below(self.nodes[node].groups);
        let members = self.nodes[node].members.clone();
        let leads = |world: &Self, member: usize| {
            let shard = world.nodes[member].shard_of(group);
            let replicas = shard.map_or(&[][..], |shard| shard.replicas());
            let replica = replicas.iter().find(|replica| replica.group.0 == group);
            replica
                .filter(|replica| replica.raft.role() == Role::Leader)
                .map(|replica| replica.raft.membership().clone())
        };
        let leader = members
            .iter()
            .find_map(|member| leads(self, *member).map(|membership| (*member, membership)));
        let Some((leader, membership)) = leader else {
            return false;
        };
        let other = NodeId(1 + self.random.below(members.len() as u64) as u32);
        let now = Time(self.nodes[leader].clock.local(self.now));
        let scope = Scope::new(self.nodes[node].cluster, group);
        if let Some(is_ordered) = self.amend_target(kind, scope) {
            return is_ordered;
        }
        if membership.member(other).is_none() {
            return false;
        }
        let mut damaged = self.damaged_of(scope.cluster);
        if self.plan.has(Trait::Regions) && self.scattered.contains(&scope.cluster) {
            // A restored node that is down or has just started may later discover that it has lost its votes.
            let unconfirmed = members.iter().filter(|member| !self.is_whole(**member));
            damaged.extend(unconfirmed.map(|member| self.nodes[*member].id));
            damaged.sort_unstable();
            damaged.dedup();
        }
        let quorum = self.quorum(&membership);
        let change = self.change(&membership, other);
        let next = match kind {
            Kind::Quorums => quorum.and_then(|quorum| membership.with_quorum(quorum).ok()),
            Kind::Members => membership
                .next(&change.changes, change.quorum, change.transition)
                .or_else(|_| membership.leave_joint())
                .ok(),
            _ => None,
        };
        // A change is not requested if the damaged replicas would leave the new configuration
        // without a quorum.
        if let Some(next) = next {
            if !survives(&next, &damaged) {
                return false;
            }
            self.grant(scope, next);
        }
        let core = self.nodes[leader].core_of(group);
        let shard = &mut self.nodes[leader].cores[core].shard;
        let group = GroupId(group);
        let is_granted = match kind {
            Kind::Transfer => shard.transfer(group, other, now).is_ok(),
            Kind::Quorums => {
                quorum.is_some_and(|quorum| shard.change_quorum(group, quorum, now).is_ok())
            }
            _ if membership.is_joint() => shard.leave_joint(group, now).is_ok(),
            _ => shard.change_membership(group, &change, now).is_ok(),
        };
        self.nudge(leader);
        is_granted
    }

    /// Returns the node that leads a group, and that node's configuration of the group.
    pub(crate) fn leader_of(&self, scope: Scope) -> Option<(usize, Membership)> {
        self.nodes_of(scope.cluster).into_iter().find_map(|node| {
            let raft = &node.replica(scope)?.raft;
            (raft.role() == Role::Leader).then(|| (node.number, raft.membership().clone()))
        })
    }

    /// Records a requested configuration, so that later disk faults are limited to what that configuration tolerates.
    pub(crate) fn grant(&mut self, scope: Scope, next: Membership) {
        let granted = self.granted.entry(scope).or_default();
        granted.push_back(next);
        if granted.len() > REMEMBERED {
            granted.pop_front();
        }
    }

    /// Returns random sizes for the election quorum and the commit quorum, such that every election quorum
    /// intersects every commit quorum.
    pub(crate) fn quorum(&mut self, membership: &Membership) -> Option<Quorum> {
        let voters = membership.quorum().voters();
        let election = voters / 2 + 1 + self.random.place(voters - voters / 2);
        let commit = (voters + 1 - election.min(voters)).max(1);
        let commit = commit + self.random.place(voters + 1 - commit);
        Quorum::new(voters, election.min(voters), commit, voters).ok()
    }

    /// Returns a random membership change. It either promotes all learners to voters, or demotes
    /// `other` to a learner if enough voters remain.
    fn change(&mut self, membership: &Membership, other: NodeId) -> MembershipChange {
        let learners: Vec<NodeId> = membership
            .members()
            .iter()
            .filter(|member| !member.votes())
            .map(|member| member.node)
            .collect();
        let spare = (membership.members().len() - 1) / 2;
        let promotes = !learners.is_empty() && self.random.permille(600);
        let changes = if promotes || learners.len() >= spare {
            learners.into_iter().map(Change::voter).collect()
        } else {
            vec![Change::learner(other)]
        };
        let transition = self.random.pick(&[
            Transition::Auto,
            Transition::JointImplicit,
            Transition::JointExplicit,
        ]);
        MembershipChange {
            changes,
            quorum: None,
            transition,
        }
    }
}
