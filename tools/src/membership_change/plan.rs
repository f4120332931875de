//! Computes the membership change that is sent to each group. If only some of the nodes store each
//! group, it also chooses each group's voters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use engine::members::{GroupVoters, Target, assignment_body, order_body};
use machine::ids::NodeId;
use raft::membership::RETIRED_MAX;
use raft::pool::{Assignment, Candidate, GROUPS_MAX, Pool, spread};

use crate::membership_change::{Survey, TIMEOUT};

/// A numbered membership change.
pub(crate) enum Plan {
    /// Every node has every group.
    Everywhere(Target),
    Assigned(Assignment),
}

impl Plan {
    /// Returns the target configuration of the whole cluster.
    pub(crate) fn target(&self) -> &Target {
        match self {
            Self::Everywhere(target) => target,
            Self::Assigned(assignment) => &assignment.pool.cluster,
        }
    }

    pub(super) fn copies(&self) -> Option<u8> {
        match self {
            Self::Everywhere(_) => None,
            Self::Assigned(assignment) => Some(assignment.pool.copies),
        }
    }

    /// Returns the voters of the cluster, and each set of voters that some group gets.
    pub(super) fn voter_sets(&self) -> BTreeSet<Vec<u32>> {
        let of_groups = match self {
            Self::Everywhere(_) => &[][..],
            Self::Assigned(assignment) => &assignment.voters,
        };
        let ids = |voters: &Vec<NodeId>| {
            Vec::from_iter(BTreeSet::from_iter(voters.iter().map(|node| node.0)))
        };
        of_groups
            .iter()
            .chain([&self.target().voters])
            .map(ids)
            .collect()
    }

    /// Returns the request that applies the change to the groups whose numbers are less than `below`.
    pub(super) fn body(&self, below: u64) -> Vec<u8> {
        match self {
            Self::Everywhere(target) => order_body(below, target),
            Self::Assigned(assignment) => assignment_body(below, assignment),
        }
    }
}

impl Survey<'_> {
    /// Returns the change that leads to this target configuration, with this many copies of each group, or the reason
    /// why that is impossible.
    ///
    /// The change gets the next serial number if it differs from the current change. If `rebalances` is true, groups
    /// may also move just to even out the nodes' shares.
    pub(crate) fn plan(
        &self,
        mut target: Target,
        copies: Option<u8>,
        rebalances: bool,
    ) -> Result<Plan, String> {
        let mut is_new = target != self.target() || target.number == 0 || copies != self.copies();
        let Some(copies) = copies else {
            target.number += u64::from(is_new);
            return Ok(Plan::Everywhere(target));
        };
        let wanted = self.wanted_voters()?;
        let newcomers = self.sites_of_newcomers(&target)?;
        let candidate = |node: &NodeId| Candidate {
            node: *node,
            site: newcomers
                .get(&node.0)
                .or(self.sites.get(&node.0))
                .map_or("", String::as_str),
            is_up: self.answers.contains_key(&node.0) || newcomers.contains_key(&node.0),
        };
        let candidates = Vec::from_iter(target.voters.iter().map(candidate));
        let voters = spread(&candidates, copies.into(), &wanted, rebalances);
        self.check_sites_are_known(&candidates, &wanted, &voters)?;
        is_new |= voters != wanted;
        target.number += u64::from(is_new);
        let assignment = Assignment {
            removed: self.removed_by(&target),
            pool: Arc::new(Pool {
                cluster: target,
                copies,
            }),
            voters,
        };
        assignment.check().map_err(|error| error.to_string())?;
        Ok(Plan::Assigned(assignment))
    }

    /// Returns the voters in each group's current target configuration, with the group's preferred leader first.
    pub(crate) fn wanted_voters(&self) -> Result<Vec<Vec<NodeId>>, String> {
        let groups = self.groups();
        if groups > GROUPS_MAX as u64 {
            return Err(format!(
                "the cluster has {groups} groups, and --copies supports at most {GROUPS_MAX}"
            ));
        }
        let of_group = |group| {
            let Some(GroupVoters { wanted, .. }) = self.group_voters.get(&group) else {
                return Err(format!(
                    "no node with a copy of group {group} answers; start its nodes"
                ));
            };
            // If every node has every group, all groups share one list of voters, whose order rotates
            // from group to group.
            let first = if self.pool.is_some() { 0 } else { group };
            let ranks = net::placement::ranks_of(first, wanted.len());
            Ok(ranks.map(|rank| NodeId(wanted[rank])).collect())
        };
        (0..groups).map(of_group).collect()
    }

    /// Fails if a group would get a new replica while the site of one of its other replicas is unknown.
    ///
    /// The two replicas might then be at the same site. A node knows a peer's site only if the peer has been up at some
    /// time since the node started.
    fn check_sites_are_known(
        &self,
        candidates: &[Candidate<'_>],
        before: &[Vec<NodeId>],
        after: &[Vec<NodeId>],
    ) -> Result<(), String> {
        let has_sites = candidates.iter().any(|one| !one.site.is_empty());
        let is_unknown =
            |one: &&Candidate<'_>| has_sites && !one.is_up && !self.sites.contains_key(&one.node.0);
        for Candidate { node, .. } in candidates.iter().filter(is_unknown) {
            let moves = |(before, after): (&Vec<_>, &Vec<_>)| {
                after.contains(node) && after.iter().any(|voter| !before.contains(voter))
            };
            if let Some(group) = before.iter().zip(after).position(moves) {
                return Err(format!(
                    "the site of node {node} is unknown, and decides where group {group} may get a copy; start that node, or remove it too"
                ));
            }
        }
        Ok(())
    }

    /// Queries the site of each node that the target configuration adds.
    fn sites_of_newcomers(&self, target: &Target) -> Result<BTreeMap<u32, String>, String> {
        let present = self.target().voters;
        let site_of = |node: &NodeId| {
            let address = target.address_of(*node).and_then(|text| text.parse().ok());
            let site = self
                .sites
                .get(&node.0)
                .filter(|_| self.answers.contains_key(&node.0));
            let site = site
                .cloned()
                .or_else(|| Some(self.placement_at(&address?, TIMEOUT)?.site));
            site.map(|site| (node.0, site)).ok_or_else(|| {
                format!("node {node} does not answer; start it first, because its site decides which groups it gets")
            })
        };
        target
            .voters
            .iter()
            .filter(|node| !present.contains(node))
            .map(site_of)
            .collect()
    }

    /// Returns the most recently removed nodes. The nodes that the target configuration removes come last.
    fn removed_by(&self, target: &Target) -> Vec<NodeId> {
        let earlier = &self.newest.removed;
        let listed = self.newest.nodes.nodes.iter().map(|node| &node.id);
        let all = earlier
            .iter()
            .chain(listed.filter(|node| !earlier.contains(node)));
        let mut removed = Vec::from_iter(
            all.copied()
                .map(NodeId)
                .filter(|node| !target.voters.contains(node)),
        );
        removed.split_off(removed.len().saturating_sub(RETIRED_MAX))
    }
}
