//! The simulated operator of a cluster with a *pool*. A pool is a set of nodes, and each group has
//! replicas on only some of them.
//!
//! - The production code chooses the voters. The operator also moves single groups to random nodes, so
//!   that a group often returns to a node that it has just left.
//! - A change may begin before the previous one is complete.

use std::sync::Arc;

use machine::ids::{GroupId, NodeId, Time};
use raft::pool::{Assignment, Candidate, Pool, spread};
use raft::target::{Sizes, Target};

use super::{VOTERS_MIN, goal};
use crate::damage::survives;
use crate::faults::Kind;
use crate::node::Node;
use crate::verdict::{Broken, Scope};
use crate::world::World;

impl World {
    /// Requests a change of this kind for the pool of the node's cluster. Returns whether it did.
    pub(crate) fn change_pool(&mut self, kind: Kind, node: usize) -> bool {
        let (cluster, id) = (self.nodes[node].cluster, self.nodes[node].id);
        let mut pool = self.pool_of(cluster);
        let Pool {
            cluster: target,
            copies,
        } = &mut pool;
        if matches!(kind, Kind::AddNode | Kind::ReplaceNode) {
            let is_new = |one: &NodeId| {
                !target.voters.contains(one) && !self.removed_from(cluster).contains(one)
            };
            let newcomer = self.nodes_of(cluster).iter().map(|one| one.id).find(is_new);
            target.voters.extend(newcomer);
        }
        match kind {
            // The pool keeps more nodes than a group has replicas, so that groups can still move.
            Kind::RemoveNode | Kind::ReplaceNode
                if target.voters.len() > usize::from(*copies) + 1 =>
            {
                target.voters.retain(|voter| *voter != id);
            }
            Kind::Quorums => {
                *copies = self
                    .random
                    .between(VOTERS_MIN as u64, target.voters.len().min(5) as u64)
                    as u8;
                let is_flexible = *copies > 3 && self.random.permille(500);
                let flexible = Sizes::Fixed {
                    election: *copies - 1,
                    commit: 2,
                };
                target.sizes = if is_flexible {
                    flexible
                } else {
                    Sizes::Majority
                };
            }
            Kind::Members => target.resting = vec![id],
            _ => {}
        }
        target.resting.retain(|node| target.voters.contains(node));
        let mut voters = self.spread_over(cluster, &pool);
        if kind == Kind::MoveGroup {
            let (group, mut others) =
                (self.random.place(voters.len()), pool.cluster.voters.clone());
            voters[group].fill_with(|| others.swap_remove(self.random.place(others.len())));
        }
        self.request_assignment(cluster, pool, voters)
    }

    /// Returns the cluster's pool. The initial pool has all nodes, but leaves out one spare node if
    /// there are several.
    pub(crate) fn pool_of(&self, cluster: usize) -> Pool {
        if let Some(assignment) = self.rosters.assignments.get(&cluster) {
            return (*assignment.pool).clone();
        }
        let layout = &self.plan.asked.topology.clusters[cluster];
        let nodes = layout.sites.len() - usize::from(layout.spares > 1);
        Pool {
            cluster: Target {
                voters: (1..=nodes as u32).map(NodeId).collect(),
                ..Target::default()
            },
            copies: VOTERS_MIN.min(nodes) as u8,
        }
    }

    fn removed_from(&self, cluster: usize) -> &[NodeId] {
        self.rosters
            .assignments
            .get(&cluster)
            .map_or(&[], |one| &one.removed)
    }

    pub(crate) fn spread_over(&self, cluster: usize, pool: &Pool) -> Vec<Vec<NodeId>> {
        let topology = &self.plan.asked.topology;
        let (layout, nodes) = (&topology.clusters[cluster], self.nodes_of(cluster));
        let candidate = |&node: &NodeId| Candidate {
            node,
            site: &topology.sites[layout.sites[node.0 as usize - 1]],
            is_up: nodes[node.0 as usize - 1].is_up(),
        };
        let candidates = Vec::from_iter(pool.cluster.voters.iter().map(candidate));
        let founded = || {
            vec![
                Vec::from_iter((1..=layout.founders() as u32).map(NodeId));
                nodes[0].groups as usize
            ]
        };
        let present =
            (self.rosters.assignments.get(&cluster)).map_or_else(founded, |one| one.voters.clone());
        spread(&candidates, pool.copies.into(), &present, true)
    }

    /// Requests these voters for the cluster's groups, unless damaged replicas would leave one without
    /// a quorum. Returns whether it did.
    pub(crate) fn request_assignment(
        &mut self,
        cluster: usize,
        mut pool: Pool,
        voters: Vec<Vec<NodeId>>,
    ) -> bool {
        let damaged = self.damaged_of(cluster);
        let is_safe = |voters: &Vec<NodeId>| {
            goal(&pool.target_with(voters)).is_some_and(|goal| survives(&goal, &damaged))
        };
        if !voters.iter().all(is_safe) {
            return false;
        }
        self.complete_target(cluster, &mut pool.cluster);
        for (group, voters) in (0..).zip(&voters) {
            self.open_change(Scope { cluster, group }, pool.target_with(voters));
        }
        let mut removed = self.removed_from(cluster).to_vec();
        for id in self.pool_of(cluster).cluster.voters {
            if !pool.has(id) {
                let number = self.nodes_of(cluster)[id.0 as usize - 1].number;
                self.rosters.leaving.insert(number);
                removed.push(id);
            }
        }
        let pool = Arc::new(pool);
        self.rosters.assignments.insert(
            cluster,
            Assignment {
                pool,
                removed,
                voters,
            },
        );
        true
    }

    /// If the node's cluster has a pool, makes the starting node behave as if it were formatted with `--join`.
    pub(crate) fn join_pool(&mut self, number: usize) {
        let node = &mut self.nodes[number];
        if self.rosters.assignments.contains_key(&node.cluster) && self.rosters.done >= node.groups
        {
            let now = Time(node.clock.local(self.now));
            node.cores
                .iter_mut()
                .for_each(|core| core.shard.await_announcements(now));
        }
    }

    /// Checks that a node of the pool keeps no data for any group that it is not a member of.
    pub(crate) fn judge_vacancy(&self, node: &Node, scope: Scope) -> Option<Broken> {
        let assignment = self.rosters.assignments.get(&scope.cluster)?;
        let (shard, replica) = (node.shard_of(scope.group)?, node.replica(scope)?);
        let store = &node.stores[node.core_of(scope.group)];
        let mut files = store
            .names()
            .into_iter()
            .chain(store.retired().into_iter().map(|one| one.0));
        let left = match files.find(|name| name.group == scope.group) {
            _ if !assignment.pool.has(node.id) => return None,
            _ if !replica.is_vacant() || replica.applied.0 > 0 => "its state".to_owned(),
            _ if shard.log_of(GroupId(scope.group)).is_some() => "its log".to_owned(),
            name => format!("the file {}", name?),
        };
        let (number, replicas) = (node.number, self.describe(scope).join("\n"));
        Some(Broken::Panicked(format!(
            "a group that moves frees its nodes: {scope} has left node {number}, which still has {left}\n{replicas}"
        )))
    }
}
