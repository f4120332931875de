//! Handles requests about the cluster itself, which list its nodes or change its membership.
//!
//! These requests are addressed to the pseudo-group [`CORE`], and are answered immediately with
//! JSON. A membership change ([`ORDER`]) gives the groups a numbered target configuration.
//!
//! | operation | body | reply |
//! |---|---|---|
//! | [`NODES`] | none | [`Nodes`] |
//! | [`ORDER`] | none, a dry run, or a u64 and a target or an assignment for the groups below that number | [`Progress`] |
//!
//! A membership change reaches only the groups that this core leads, and may be lost if their
//! leader changes. So the client repeats it until [`Progress`] shows that it has taken effect.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use machine::ids::{GroupId, NodeId, Time};
use machine::levels::{LEVEL_MAX, LEVEL_MIN};
pub use net::request::CORE;
use raft::config::Damage;
use raft::effects::Role;
use raft::pool::Assignment;
use raft::steering::Step;
use raft::target::{Target, TargetError};
use serde::{Deserialize, Serialize};

use crate::group::replica::Replica;
use crate::io::DynWal;
use crate::log_archive::ArchivedLogs;
pub use crate::operations::{NODES, ORDER};
use crate::peers::placement::{Placement, count_sites};
use crate::shard::disk_loss::peer_positions::PeerPositions;
pub use crate::shard::membership::assignments::{GroupVoters, assignment_body};
use crate::shard::membership::assignments::{MARKER, group_voters};
pub use crate::shard::membership::dry_run::DryRun;
use crate::shard::membership::{Members, cluster_target, newest_pool, newest_target};
use crate::shard::shared_state::SharedState;
use crate::shard::sites::residency;

/// The nodes of a cluster, as one core knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Nodes {
    /// The number of the newest target configuration, or 0 while the initial layout applies.
    pub order: u64,
    /// The voters of that target configuration, in the order in which it lists them, followed by the other members.
    pub nodes: Vec<Node>,
    /// The number of nodes at the front of `nodes` that are voters of the target configuration.
    pub wanted: usize,
}

/// The whole reply to [`NODES`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Listing {
    /// The nodes of the cluster.
    #[serde(flatten)]
    pub nodes: Nodes,
    /// The number of nodes that have each group, unless all of them do.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copies: Option<u8>,
}

/// A node of the cluster and its address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The id of the node.
    pub id: u32,
    /// The host and port of the node's core 0 as they were configured, or an empty string if they
    /// are unknown.
    pub place: String,
    /// The socket address to which `place` resolves, if it is known.
    pub address: Option<SocketAddr>,
}

/// The progress of one core's groups towards their target configuration, as this node's replicas
/// know it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Progress {
    /// The nodes of the cluster.
    pub nodes: Nodes,
    /// The newest committed target configuration in encoded form. It is empty if there is none.
    pub target: Vec<u8>,
    /// The layout with which the cluster was founded.
    pub founding: String,
    /// The ids of the removed nodes, which cannot be used again.
    pub removed: Vec<u32>,
    /// The highest format level that this node's version supports.
    pub program_level: u8,
    /// The lowest format level of the core's groups.
    pub level: u8,
    /// The number of groups on this core.
    pub groups: u64,
    /// The number of groups that have reached the target configuration.
    pub reached: u64,
    /// The number of groups in which this node is an undamaged voter.
    pub votes: u64,
    /// The number of groups that this node leads.
    pub leads: u64,
    /// The voters of the core's first group.
    pub voters: Vec<u32>,
    /// The sizes of the election quorum and the commit quorum of the core's first group.
    pub quorum: (usize, usize),
    /// The nodes that must catch up before the groups that this core leads can take their next
    /// step, each with the number of entries that it lacks.
    pub waits_for: Vec<(u32, u64)>,
    /// True while the core is still backfilling the archived log from its peers.
    pub lacks_history: bool,
    /// The reason why the target configuration was refused, if it was.
    pub refused: Option<String>,
}

/// The whole reply to [`ORDER`]. A client that reads it as [`Progress`] ignores the placement.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Placed {
    /// The progress of the core's groups.
    #[serde(flatten)]
    pub progress: Progress,
    /// The facts about the node that data residency rules depend on.
    pub placement: Placement,
    /// The newest committed pool (the nodes over which the groups are spread) in encoded form. It is
    /// empty if there is none.
    #[serde(default)]
    pub pool: Vec<u8>,
    /// Each distinct set of voters with the groups that have it, for the groups that have a copy on
    /// this core or have no leader.
    #[serde(default)]
    pub group_voters: Vec<(GroupVoters, Vec<u64>)>,
    /// The site that each peer last reported, even if it is down now.
    #[serde(default)]
    pub peer_sites: Vec<(u32, String)>,
    /// True if this core leads group 0, and is therefore the one that checks a dry run.
    #[serde(default)]
    pub checks_dry_runs: bool,
    /// True if the node has a map of regions.
    #[serde(default)]
    pub is_in_region: bool,
}

/// The reason why a target configuration is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OrderError {
    /// The target configuration is invalid, either in general or for this group.
    #[error(transparent)]
    Target(#[from] TargetError),
    /// This version does not support the target's format level.
    #[error("the format level must be between {LEVEL_MIN} and {LEVEL_MAX}, but is {0}")]
    Level(u8),
    /// The rules forbid the site of the node with this id.
    #[error(
        "the rules forbid the site or the address of node {0}, or demand keys that it lacks; check its `location` and `--keys`"
    )]
    OutsideResidency(u32),
    /// The voters would span too few sites. The values are their number of sites, and the number
    /// that a rule demands.
    #[error("the voters would be at {0} sites, but a rule demands copies at {1}")]
    TooFewSites(usize, u8),
    /// One target configuration was given for all groups, but the groups live on different sets of
    /// nodes.
    #[error(
        "the groups live on different nodes, which this command does not know; use the version that the nodes run"
    )]
    HasPool,
}

/// Encodes the body of an [`ORDER`] request that applies `target` to the groups whose numbers are
/// less than `below`.
#[must_use]
pub fn order_body(below: u64, target: &Target) -> Vec<u8> {
    let mut body = below.to_le_bytes().to_vec();
    target.encode(&mut body);
    body
}

impl Members {
    /// Implements [`crate::Shard::order`].
    pub(crate) fn propose_target(
        &mut self,
        shared: &mut SharedState,
        group: GroupId,
        target: &Target,
        assignment: Option<&Assignment>,
        now: Time,
    ) -> Result<(), OrderError> {
        if !(LEVEL_MIN..=LEVEL_MAX).contains(&target.level) {
            return Err(OrderError::Level(target.level));
        }
        let replica = shared.groups.replica(group);
        let Some(replica) = replica.filter(|replica| replica.raft.role() == Role::Leader) else {
            return Ok(());
        };
        let membership = replica.raft.membership();
        if membership.pool().is_some() && assignment.is_none() {
            return Err(OrderError::HasPool);
        }
        if membership.target() == Some(target)
            && membership.pool() == assignment.map(|one| &*one.pool)
        {
            return Ok(());
        }
        membership.accepts(target)?;
        match assignment {
            None => check_residency(shared, replica, &target.voters, &BTreeMap::new())?,
            // Only group 0 checks the assignment, on behalf of all groups, so that a refusal leaves all
            // of them unchanged.
            Some(assignment) if group.0 == 0 => check_assignment(shared, replica, assignment)?,
            Some(_) => {}
        }
        let level_of = |node| {
            shared
                .cluster
                .peers
                .of_group(group, node)
                .map_or(0, |peer| peer.level)
        };
        let knows = |node| node == shared.setup.node || level_of(node) >= target.level;
        if membership.is_election_quorum(knows) && membership.is_commit_quorum(knows) {
            shared.command(group, now, |raft| match assignment {
                Some(assignment) => raft.assign(target, assignment),
                None => raft.set_target(target),
            });
            self.look_at = now;
        }
        Ok(())
    }

    /// Implements [`crate::Shard::assign`].
    pub(crate) fn propose_assignment(
        &mut self,
        shared: &mut SharedState,
        group: GroupId,
        assignment: &Assignment,
        now: Time,
    ) -> Result<(), OrderError> {
        let is_complete = assignment.voters.len() as u64 >= shared.setup.groups;
        let voters = assignment
            .voters
            .get(group.0 as usize)
            .filter(|_| is_complete);
        let target = assignment
            .pool
            .target_with(voters.ok_or(TargetError::Malformed)?);
        self.propose_target(shared, group, &target, Some(assignment), now)
    }

    /// Proposes the change in a request's body. Returns `None` if that is malformed.
    fn propose_change(
        &mut self,
        shared: &mut SharedState,
        body: &[u8],
        now: Time,
    ) -> Option<Result<(), OrderError>> {
        if let Some(change) = DryRun::parse(body) {
            return Some(check_dry_run(shared, &change));
        }
        let (below, change) = body.split_first_chunk()?;
        let below = u64::from_le_bytes(*below);
        let mut groups = shared
            .setup
            .own_groups()
            .take_while(|group| group.0 < below);
        if let Some(Ok(assignment)) = change.strip_prefix(&MARKER).map(Assignment::decode) {
            return Some(
                groups
                    .try_for_each(|group| self.propose_assignment(shared, group, &assignment, now)),
            );
        }
        let target = Target::decode(change).ok()?;

        Some(groups.try_for_each(|group| self.propose_target(shared, group, &target, None, now)))
    }

    /// Carries out an [`ORDER`] request, and returns its reply, or `None` if its body is malformed.
    pub(crate) fn handle_change(
        &mut self,
        shared: &mut SharedState,
        positions: &PeerPositions,
        archived_log: &ArchivedLogs,
        wal: &dyn DynWal,
        body: &[u8],
        now: Time,
    ) -> Option<Placed> {
        let refused = match body.is_empty() {
            true => None,
            false => self.propose_change(shared, body, now)?.err(),
        };
        let mut progress = Progress {
            lacks_history: archived_log.has_gaps(&shared.groups, wal),
            nodes: nodes(shared),
            founding: self.founding.clone(),
            program_level: LEVEL_MAX,
            level: LEVEL_MAX,
            refused: refused.map(|error| error.to_string()),
            ..Progress::default()
        };
        if let Some(target) = newest_target(&shared.groups.replicas) {
            target.encode(&mut progress.target);
        }
        if let Some(first) = (shared.groups.replicas.first()).map(Replica::known_membership) {
            let voters = first
                .members()
                .iter()
                .filter(|member| member.votes_incoming());
            progress.voters = voters.map(|member| member.node.0).collect();
            progress.quorum = (first.quorum().election(), first.quorum().commit());
        }
        for replica in &shared.groups.replicas {
            self.count(shared, positions, replica, &mut progress, now);
        }
        let mut pool = Vec::new();
        if let Some(newest) = newest_pool(&shared.groups.replicas) {
            newest.encode(&mut pool);
            progress.voters = newest.cluster.voters.iter().map(|node| node.0).collect();
        }
        let sites = shared.cluster.placements.sites.iter();
        Some(Placed {
            progress,
            pool,
            checks_dry_runs: leader_of_group_0(shared).is_some(),
            // A status annex (an extra status document) exists only on a node that belongs to a region.
            is_in_region: shared.metrics.status_annex.is_some(),
            group_voters: group_voters(&shared.groups.replicas),
            peer_sites: sites.map(|(node, site)| (node.0, site.clone())).collect(),
            placement: residency::placement(shared),
        })
    }

    fn count(
        &self,
        shared: &SharedState,
        positions: &PeerPositions,
        replica: &Replica,
        progress: &mut Progress,
        now: Time,
    ) {
        let (raft, membership) = (&replica.raft, replica.known_membership());
        let target = membership.target();
        let is_led = |leader| target.is_none_or(|target| target.lets_lead(leader));
        let has_reached = target.map_or(0, |target| target.number) == progress.nodes.order
            && membership.is_at_target()
            && replica.known_leader().is_some_and(is_led);
        let is_whole = raft.damage() == Damage::None && !raft.is_unconfirmed();
        progress.groups += 1;
        progress.reached += u64::from(has_reached);
        progress.votes +=
            u64::from(is_whole && !replica.is_absent() && membership.is_voter(raft.id()));
        progress.leads += u64::from(raft.role() == Role::Leader);
        // A vacant replica, whose group lives on other nodes, has no log. Skip it until the leader has
        // announced the group's format level.
        if !replica.is_vacant() || replica.announced.is_some() {
            progress.level = progress.level.min(replica.writes);
        }

        for node in membership.retired() {
            if !progress.removed.contains(&node.0) {
                progress.removed.push(node.0);
            }
        }
        if let Step::WaitFor(node) = self.next_step(shared, positions, replica, now) {
            let peer = raft.peers().find(|peer| peer.node == node);
            let lacks = raft.last_index().0 - peer.map_or(0, |peer| peer.matched.0);
            match progress.waits_for.iter_mut().find(|one| one.0 == node.0) {
                Some(one) => one.1 += lacks,
                None => progress.waits_for.push((node.0, lacks)),
            }
        }
    }
}

/// Returns the reply to a [`NODES`] request.
pub(crate) fn listing(shared: &SharedState) -> Listing {
    Listing {
        nodes: nodes(shared),
        copies: newest_pool(&shared.groups.replicas).map(|pool| pool.copies),
    }
}

fn nodes(shared: &SharedState) -> Nodes {
    let target = cluster_target(&shared.groups.replicas);
    let wanted = target.map_or(&shared.setup.nodes[..shared.setup.founders], |target| {
        &target.voters
    });
    let is_member = |node: NodeId| {
        let mut replicas = shared.groups.replicas.iter();
        replicas.any(|replica| replica.known_membership().member(node).is_some())
    };
    let others =
        (shared.setup.nodes.iter()).filter(|node| !wanted.contains(node) && is_member(**node));
    let directory = &shared.cluster.directory;
    let node = |node: &NodeId| Node {
        id: node.0,
        place: directory.text(*node).to_owned(),
        address: directory.address(*node, 0),
    };
    Nodes {
        order: target.map_or(0, |target| target.number),
        nodes: wanted.iter().chain(others).map(node).collect(),
        wanted: wanted.len(),
    }
}

/// Checks that an assignment of groups to nodes uses no removed node and satisfies the residency rules,
/// as `replica` knows them.
fn check_assignment(
    shared: &SharedState,
    replica: &Replica,
    assignment: &Assignment,
) -> Result<(), OrderError> {
    let mut retired = replica.raft.membership().retired().iter();
    if let Some(node) = retired.find(|node| assignment.pool.has(**node)) {
        return Err(TargetError::Retired(*node).into());
    }
    let mut all = std::iter::once(&assignment.pool.cluster.voters).chain(&assignment.voters);
    all.try_for_each(|voters| check_residency(shared, replica, voters, &BTreeMap::new()))
}

fn leader_of_group_0(shared: &SharedState) -> Option<&Replica> {
    let replica = shared.groups.replica(GroupId(0));
    replica.filter(|replica| replica.raft.role() == Role::Leader)
}

/// Checks a change against the data residency rules, if this core leads group 0.
fn check_dry_run(shared: &SharedState, change: &DryRun) -> Result<(), OrderError> {
    let Some(replica) = leader_of_group_0(shared) else {
        return Ok(());
    };
    change.voters.iter().try_for_each(|voters| {
        let voters = Vec::from_iter(voters.iter().copied().map(NodeId));
        check_residency(shared, replica, &voters, &change.newcomers)
    })
}

/// Checks a target's voters against the data residency rules, as far as their sites are known.
///
/// `stated` has the placements (such as the site) that the new nodes have reported to the operator's command-line tool.
fn check_residency(
    shared: &SharedState,
    replica: &Replica,
    voters: &[NodeId],
    stated: &BTreeMap<u32, Placement>,
) -> Result<(), OrderError> {
    let (Some(residency), known) = (
        replica.machine.hooks().placement.residency(),
        &shared.cluster.placements,
    ) else {
        return Ok(());
    };
    let site_of = |node: &NodeId| match stated.get(&node.0) {
        Some(placement) => Some(placement.site.as_str()),
        None => known.site_of(shared.setup.node, *node),
    };
    let is_forbidden = |node: &NodeId| match stated.get(&node.0) {
        Some(one) => !residency.permits_node(&one.site, one.address, one.has_keys),
        None => site_of(node).is_some() && !shared.cluster.permits_peer(&replica.machine, *node),
    };
    let mut newcomers = voters
        .iter()
        .filter(|node| !replica.raft.membership().is_voter(**node));
    if let Some(node) = newcomers.find(|node| is_forbidden(node)) {
        return Err(OrderError::OutsideResidency(node.0));
    }
    let unknown = voters.iter().filter(|node| site_of(node).is_none()).count();
    let most = count_sites(voters.iter().filter_map(site_of)) + unknown;
    match most < residency.sites_max().into() {
        true => Err(OrderError::TooFewSites(most, residency.sites_max())),
        false => Ok(()),
    }
}
