//! A simulated operator that adds, removes and replaces nodes under new ids, and moves entire
//! groups.
//!
//! - A *roster*, or *target*, is the configuration that a group should reach. The operator only submits it
//!   (`Shard::order`), and the production code carries out the membership change. A joining node knows only the
//!   founders, and no other node knows the joining node until a target lists its address.
//! - Without a [pool](pools), a node never returns to a group that it has left. The node's machine
//!   stops when the node has left all groups, and restarts with its old disk.
//! - Unfinished membership changes must complete after all faults have ended.

pub(crate) mod pools;

use std::collections::{BTreeMap, BTreeSet};

use machine::ids::{GroupId, NodeId, Time};
use machine::levels::LEVEL_MAX;
use raft::membership::{Kind::Voter, Membership, Place};
use raft::pool::Assignment;
use raft::target::{Sizes, Target};

use crate::coverage::sometimes;
use crate::damage::survives;
use crate::faults::Kind;
use crate::node::Ending;
use crate::transport;
use crate::verdict::Scope;
use crate::world::World;

/// The minimum number of voters in a group.
const VOTERS_MIN: usize = 3;

/// The membership changes that the operator has requested. There is one per world.
#[derive(Debug, Default)]
pub(crate) struct Rosters {
    /// The latest target of each group.
    targets: BTreeMap<Scope, Target>,
    /// The latest assignment of groups to nodes, for each cluster that has a pool.
    assignments: BTreeMap<usize, Assignment>,
    /// The groups whose membership change is unfinished, with the configurations that they may pass
    /// through.
    open: BTreeMap<Scope, Vec<Membership>>,
    /// The nodes that left a group, or are about to.
    left: BTreeMap<Scope, BTreeSet<NodeId>>,
    /// The nodes that are or were in some target configuration.
    named: BTreeSet<usize>,
    /// The nodes that are shut down as soon as they have left all groups.
    leaving: BTreeSet<usize>,
    changes_requested: u64,
    /// The number of completed membership changes.
    done: u64,
    /// The time at which the last membership change completed.
    pub(crate) done_at: u64,
}

impl Rosters {
    /// Returns the configurations that a cluster's groups may pass through without further
    /// commands.
    pub(crate) fn goals(&self, cluster: usize) -> impl Iterator<Item = &Membership> {
        let open = self
            .open
            .iter()
            .filter(move |(scope, _)| scope.cluster == cluster);
        open.flat_map(|(_, goals)| goals)
    }
}

impl World {
    /// Requests different voters for one group, or all groups, of this node's cluster. Returns
    /// whether any change was requested.
    pub(crate) fn redraw(&mut self, kind: Kind, node: usize) -> bool {
        if self.plan.asked.has_pools() {
            return self.change_pool(kind, node);
        }
        let cluster = self.nodes[node].cluster;
        let scopes: Vec<Scope> = (0..self.nodes[node].groups)
            .map(|group| Scope { cluster, group })
            .collect();
        if kind == Kind::MoveGroup {
            let scope = self.random.pick(&scopes);
            return self.move_group(scope);
        }
        let newcomer = self.newcomer(cluster);
        let joins = match (kind, newcomer) {
            (Kind::RemoveNode, _) => None,
            (_, Some(newcomer)) => Some(newcomer),
            (_, None) => return false,
        };
        let leaves = (kind != Kind::AddNode).then_some(node);
        let mut is_any = false;
        for scope in scopes {
            is_any |= self.redraw_one(scope, joins, leaves);
        }
        if let (true, Some(joins)) = (is_any, joins) {
            self.rosters.named.insert(joins);
        }
        if let (true, Some(leaves)) = (is_any, leaves) {
            self.rosters.leaving.insert(leaves);
        }
        is_any
    }

    /// Returns a spare node of the cluster that has never been in a target.
    fn newcomer(&mut self, cluster: usize) -> Option<usize> {
        let nodes = self.nodes_of(cluster).into_iter();
        let mut spare = nodes.filter(|node| node.id.0 as usize > node.founders);
        let left = &self.rosters.left;
        let is_spent = |id: &NodeId| {
            let left = left.iter().filter(|(scope, _)| scope.cluster == cluster);
            left.into_iter().any(|(_, left)| left.contains(id))
        };
        let named = &self.rosters.named;
        let spare = spare.find(|node| !named.contains(&node.number) && !is_spent(&node.id));
        spare.map(|node| node.number)
    }

    /// Returns the voters of the group's latest target, or its founders if it has none.
    fn roster(&self, scope: Scope) -> BTreeSet<NodeId> {
        if let Some(target) = self.rosters.targets.get(&scope) {
            return target.voters.iter().copied().collect();
        }
        let founders = self.plan.asked.topology.clusters[scope.cluster].founders();
        (1..=founders as u32).map(NodeId).collect()
    }

    fn redraw_one(&mut self, scope: Scope, joins: Option<usize>, leaves: Option<usize>) -> bool {
        let mut roster = self.roster(scope);
        let [joins, leaves] = [joins, leaves].map(|node| node.map(|node| self.nodes[node].id));
        if leaves.is_some_and(|leaves| !roster.remove(&leaves)) {
            return false;
        }
        roster.extend(joins);
        if roster.len() < VOTERS_MIN {
            return false;
        }
        self.request_voters(scope, roster, leaves.into_iter().collect())
    }

    /// Replaces as many of a group's voters as possible by nodes that have never left the group.
    fn move_group(&mut self, scope: Scope) -> bool {
        let roster = self.roster(scope);
        let none = BTreeSet::new();
        let left = self.rosters.left.get(&scope).unwrap_or(&none);
        let members = self.nodes_of(scope.cluster).into_iter();
        let others: Vec<(usize, NodeId)> = members
            .filter(|node| !roster.contains(&node.id) && !left.contains(&node.id))
            .map(|node| (node.number, node.id))
            .take(roster.len())
            .collect();
        if others.is_empty() {
            return false;
        }
        let leave: Vec<NodeId> = roster.iter().copied().take(others.len()).collect();
        let stay = roster.iter().copied().skip(others.len());
        let next: BTreeSet<NodeId> = stay.chain(others.iter().map(|(_, id)| *id)).collect();
        // A node learns the identity of its object store from group 0, so at least one of the new
        // voters must be in group 0.
        let is_without_store = self.plan.has_store
            && scope.group != 0
            && next.is_disjoint(&self.roster(Scope { group: 0, ..scope }));
        if is_without_store || !self.request_voters(scope, next, leave) {
            return false;
        }
        self.rosters
            .named
            .extend(others.iter().map(|(node, _)| *node));

        true
    }

    /// Submits each unfinished target to the leader of its group again, and shuts down the nodes that
    /// have left all groups.
    pub(crate) fn tend_rosters(&mut self) {
        self.count_groups();
        let open: Vec<Scope> = self.rosters.open.keys().copied().collect();
        for scope in open {
            self.tend_roster(scope);
        }
        let leaving: Vec<usize> = self.rosters.leaving.iter().copied().collect();
        for node in leaving {
            if self.has_left(node) {
                self.rosters.leaving.remove(&node);
                if !self.is_calm {
                    self.end(node, Ending::PowerLoss, "was removed");
                }
            }
        }
    }

    /// Gives a group that was created by a split the configuration that was last requested for its parent.
    pub(crate) fn inherit_roster(&mut self, scope: Scope) {
        let (parent, rosters) = (
            self.plan.lineage(scope).nth(1).unwrap_or(scope),
            &mut self.rosters,
        );
        if let Some(Assignment { voters, .. }) = rosters.assignments.get_mut(&scope.cluster) {
            voters.push(voters[parent.group as usize].clone());
        }
        self.granted
            .extend(self.granted.get(&parent).cloned().map(|all| (scope, all)));
        rosters
            .left
            .extend(rosters.left.get(&parent).cloned().map(|all| (scope, all)));
        rosters
            .open
            .extend(rosters.open.get(&parent).cloned().map(|all| (scope, all)));
        if let Some(target) = rosters.targets.get(&parent).cloned() {
            self.open_change(scope, target);
        }
    }

    fn tend_roster(&mut self, scope: Scope) {
        let Some((leader, membership)) = self.leader_of(scope) else {
            return;
        };
        let (target, node) = (&self.rosters.targets[&scope], &mut self.nodes[leader]);
        let wanted: BTreeSet<NodeId> = target.voters.iter().copied().collect();
        let is_committed = node
            .replica(scope)
            .is_some_and(|replica| replica.raft.membership_index() <= replica.commit);
        let is_there = membership.target() == Some(target)
            && !membership.is_joint()
            && membership.members().len() == wanted.len()
            && voters(&membership) == wanted
            && goal(target).is_some_and(|goal| goal.quorum() == membership.quorum())
            && !target.resting.contains(&node.id);
        if is_there && is_committed {
            let goals = self.rosters.open.remove(&scope).unwrap_or_default();
            let has_moved = goals
                .first()
                .is_some_and(|first| voters(first).is_disjoint(&wanted));
            goals.into_iter().for_each(|goal| self.grant(scope, goal));
            self.rosters.done += 1;
            self.rosters.done_at = self.now;
            sometimes!(self.coverage, true => Redrawn, self.now);
            sometimes!(self.coverage, has_moved => Moved, self.now);
            return;
        }
        let now = Time(node.clock.local(self.now));
        let core = node.core_of(scope.group);
        let shard = &mut node.cores[core].shard;
        let submitted = match self.rosters.assignments.get(&scope.cluster) {
            Some(assignment) => shard.assign(GroupId(scope.group), assignment, now),
            None => shard.order(GroupId(scope.group), target, now),
        };
        submitted.expect("the only operator orders what can be reached");
        self.nudge(leader);
    }

    /// Makes `target` the group's target, unless damaged replicas would leave it without a quorum.
    /// Returns whether it did.
    fn request_change(&mut self, scope: Scope, mut target: Target) -> bool {
        let damaged = self.damaged_of(scope.cluster);
        let is_safe = goal(&target).is_some_and(|goal| survives(&goal, &damaged));
        if is_safe {
            self.complete_target(scope.cluster, &mut target);
            self.open_change(scope, target);
        }
        is_safe
    }

    /// Gives a target configuration the next sequence number, the cluster's format level and the
    /// addresses of the spare nodes.
    fn complete_target(&mut self, cluster: usize, target: &mut Target) {
        let newcomers = self
            .nodes_of(cluster)
            .into_iter()
            .filter(|node| node.id.0 as usize > node.founders);
        target.addresses = newcomers
            .map(|node| (node.id, transport::address(node.number, 0).to_string()))
            .collect();
        self.rosters.changes_requested += 1;
        (target.number, target.level) = (self.rosters.changes_requested, LEVEL_MAX);
    }

    fn open_change(&mut self, scope: Scope, target: Target) {
        let present = self.leader_of(scope).map(|(_, membership)| membership);
        self.rosters
            .open
            .entry(scope)
            .or_default()
            .extend(present.into_iter().chain(goal(&target)));
        self.rosters.targets.insert(scope, target);
    }

    /// Requests these voters for a group. The nodes in `leave` never return to it.
    fn request_voters(
        &mut self,
        scope: Scope,
        voters: BTreeSet<NodeId>,
        leave: Vec<NodeId>,
    ) -> bool {
        let is_requested = self.request_change(
            scope,
            Target {
                voters: voters.into_iter().collect(),
                ..Target::default()
            },
        );
        if is_requested {
            self.rosters.left.entry(scope).or_default().extend(leave);
        }
        is_requested
    }

    /// Submits an amended target for a group that has one.
    ///
    /// The new target changes the quorum sizes, or drains leadership from some nodes. Returns `None`
    /// for groups without a target and for other kinds of command.
    pub(crate) fn amend_target(&mut self, kind: Kind, scope: Scope) -> Option<bool> {
        let mut target = self.rosters.targets.get(&scope)?.clone();
        match kind {
            Kind::Quorums => {
                let quorum = self.quorum(&goal(&target)?)?;
                target.sizes = Sizes::Fixed {
                    election: quorum.election() as u8,
                    commit: quorum.commit() as u8,
                };
            }
            Kind::Members => {
                let leads = self.random.pick(&target.voters);
                target.resting = target
                    .voters
                    .iter()
                    .copied()
                    .filter(|node| *node != leads && self.random.permille(500))
                    .collect();
            }
            _ => return None,
        }
        Some(self.request_change(scope, target))
    }

    /// Returns whether the node has left all groups according to their leaders, and no membership
    /// change is in progress.
    fn has_left(&self, node: usize) -> bool {
        let (id, cluster) = (self.nodes[node].id, self.nodes[node].cluster);
        (0..self.nodes[node].groups).all(|group| {
            let scope = Scope { cluster, group };
            let is_wanted = self.rosters.open.contains_key(&scope);
            let membership = self.leader_of(scope).map(|(_, membership)| membership);
            !is_wanted && membership.is_some_and(|membership| membership.member(id).is_none())
        })
    }

    /// Returns the number of completed membership changes.
    pub(crate) fn redrawn(&self) -> u64 {
        self.rosters.done
    }

    /// Returns the groups whose membership change has not completed.
    pub(crate) fn open_rosters(&self) -> Vec<Scope> {
        self.rosters.open.keys().copied().collect()
    }

    /// Returns the members of a group according to its leader, or `None` without a leader. In a
    /// cluster without spare nodes, all nodes are members.
    pub(crate) fn members_of(&self, scope: Scope) -> Option<Vec<NodeId>> {
        let cluster = &self.plan.asked.topology.clusters[scope.cluster];
        if cluster.spares == 0 {
            return Some((1..=cluster.sites.len() as u32).map(NodeId).collect());
        }
        let (_, membership) = self.leader_of(scope)?;
        let members = membership.members().iter();
        Some(members.map(|member| member.node).collect())
    }
}

/// Returns the voters that remain after a joint configuration has been left.
fn voters(membership: &Membership) -> BTreeSet<NodeId> {
    let members = membership.members().iter();
    let voters = members.filter(|member| member.votes_incoming());
    voters.map(|member| member.node).collect()
}

/// Returns the configuration that a group has when it has reached a target.
fn goal(target: &Target) -> Option<Membership> {
    let voters = target
        .voters
        .iter()
        .map(|node| (*node, Voter, Place::default()));
    Membership::new(voters, target.quorum(false).ok()).ok()
}
