//! Keeps a core's peers in line with the configurations of its groups, by dialling joining nodes
//! and refusing removed ones.
//!
//! - The list of peers is not persisted. After a restart it is derived from the configurations
//!   again.
//! - Until a group has a target configuration, the peers are the nodes of the layout, and any
//!   unlisted nodes while they are connected.
//! - A removed node stays a peer until the groups of all cores have removed it, and it has had time to learn of its
//!   removal. It also stays a peer while this node may still need to backfill from it.

pub(crate) mod assignments;
mod dry_run;
mod levels;
pub mod orders;
mod quorum_sizes;
pub(crate) mod removals;
mod steering;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use machine::ids::{NodeId, Time};
use machine::levels::LEVEL_MIN;
use net::transport::{PeerChange, Transport};
use raft::membership::Membership;
use raft::pool::Pool;
use raft::target::Target;

use crate::group::Groups;
use crate::group::replica::Replica;
use crate::io::DynIo;
use crate::log_archive::ArchivedLogs;
use crate::mutants::{Mutant, is_planted};
use crate::peers::Peer;
use crate::peers::cluster::Cluster;
use crate::peers::round_trip::election_timeout;
use crate::setup::Setup;
use crate::shard::disk_loss::admission;
use crate::shard::disk_loss::peer_positions::PeerPositions;
use crate::shard::membership::removals::{NodeRemovals, Removals};
use crate::shard::shared_state::SharedState;
use crate::turn::decide;

/// The maximum number of nodes on which one core has peers.
const PEERS_MAX: usize = 256;
/// The number of groups above which a core checks their configurations only every [`PAUSE_NS`],
/// unless a change is in progress.
const GROUPS_FEW: usize = 64;
const PAUSE_NS: u64 = 1_000_000_000;
/// The time in which a new group's leader usually announces its configuration.
const ANNOUNCED_NS: u64 = 3 * PAUSE_NS;

/// One shard's state for following membership changes and format levels.
#[derive(Debug)]
pub(crate) struct Members {
    /// The nodes that the shard was opened with.
    listed: Vec<NodeId>,
    /// The layout with which the cluster was founded, which is passed on to joining nodes.
    pub(super) founding: String,
    /// The nodes that are dialled because a configuration names them, with their addresses.
    met: BTreeMap<NodeId, SocketAddr>,
    /// The peers that no group needs, each with the time at which it was first found to be unneeded.
    needless: BTreeMap<NodeId, Time>,
    /// The nodes that the transport refuses, each with the last time at which all groups were known to
    /// have removed it.
    refused: BTreeMap<NodeId, Time>,
    pub(super) removals: Removals,
    /// The format level that the transport demands of peers.
    level_required: u8,
    /// The configured election timeout in nanoseconds, before it is adapted to the round-trip
    /// times.
    timeout: u64,
    /// The time at which a group last returned to a larger commit quorum.
    unsteady_at: Time,
    look_at: Time,
}

impl Members {
    pub(crate) fn new(setup: &Setup) -> Self {
        Self {
            listed: setup.nodes.clone(),
            founding: String::new(),
            met: BTreeMap::new(),
            needless: BTreeMap::new(),
            refused: BTreeMap::new(),
            removals: NodeRemovals::default().join(),
            level_required: LEVEL_MIN,
            timeout: setup.election_timeout,
            unsteady_at: Time(0),
            look_at: Time(0),
        }
    }

    /// Updates the format levels, the election timeout and the peers, and advances membership
    /// changes. Call it at every heartbeat.
    pub(super) fn tend(
        &mut self,
        shared: &mut SharedState,
        positions: &mut PeerPositions,
        archived_log: &ArchivedLogs,
        io: &mut DynIo<'_>,
        is_leaving: bool,
        now: Time,
    ) {
        if now < self.look_at {
            return;
        }
        self.follow_levels(&mut shared.groups, io.transport);
        levels::announce_levels(&mut shared.groups, &mut shared.turn, now);
        self.follow_round_trips(shared, io.transport, now);
        self.removals
            .publish(removed_nodes(&shared.groups.replicas));
        let has_target = configurations(&shared.groups.replicas).any(|one| one.target().is_some());
        if has_target || shared.setup.nodes != self.listed {
            self.follow_configurations(shared, positions, archived_log, io, now);
        }
        let replicas = &shared.groups.replicas;
        let held = || replicas.iter().filter(|one| !one.is_vacant()).count() as u64;
        let has_pool =
            |one: &Replica| one.announced.is_some() || one.raft.membership().pool().is_some();
        shared.cluster.groups_held = replicas.iter().any(has_pool).then(held);
        let is_changing = has_target && !is_leaving && self.steer(shared, positions, now);
        if !is_changing && shared.groups.replicas.len() > GROUPS_FEW {
            self.look_at = now.plus(PAUSE_NS);
        }
    }

    /// Makes the next heartbeat check the configurations, because one has changed.
    pub(super) const fn look_soon(&mut self) {
        self.look_at = Time(0);
    }

    /// Makes the node a peer, unless it already is one or the limit of peers is reached.
    pub(super) fn add_peer(
        &mut self,
        shared: &mut SharedState,
        positions: &mut PeerPositions,
        node: NodeId,
    ) {
        if shared.setup.nodes.contains(&node) || shared.setup.nodes.len() > PEERS_MAX {
            return;
        }
        shared.setup.nodes.push(node);
        shared.cluster.peers.add(node);
        shared.cluster.time.add(node);
        positions.add(node, shared.setup.node_core(), |other| {
            let is_kept = self.listed.contains(&other) || shared.setup.nodes.contains(&other);
            !is_kept && is_removed(&shared.groups.replicas, other)
        });
        shared.cluster.directory.has_news = true;
        self.look_at = Time(0);
        shared.cluster.list_addresses(&shared.setup);
    }

    fn follow_round_trips(
        &mut self,
        shared: &mut SharedState,
        transport: &mut dyn Transport,
        now: Time,
    ) {
        let nodes = shared.setup.nodes.iter();
        let peers = nodes.flat_map(|node| shared.cluster.peers.on(*node));
        let timeout = election_timeout(self.timeout, peers.filter_map(Peer::round_trip));
        if timeout == shared.setup.election_timeout {
            return;
        }
        shared.setup.election_timeout = timeout;
        admission::keep_incumbents(&shared.setup, transport);
        for (slot, replica) in (0..).zip(&mut shared.groups.replicas) {
            replica.raft.set_election_timeout(timeout);
            replica
                .raft
                .tick(now, shared.cluster.liveness_of(replica.group));
            decide::carry(replica, slot, &mut shared.turn, now);
        }
    }

    fn follow_configurations(
        &mut self,
        shared: &mut SharedState,
        positions: &mut PeerPositions,
        archived_log: &ArchivedLogs,
        io: &mut DynIo<'_>,
        now: Time,
    ) {
        let own = shared.setup.node;
        let needed = needed_nodes(&shared.groups, &mut shared.cluster);
        let is_out = is_removed(&shared.groups.replicas, own);
        // A node that is replaying configurations from before it joined does not dial their
        // members.
        if needed.contains(&own) && !is_out {
            for &node in needed.iter().filter(|node| **node != own) {
                self.meet(shared, positions, io.transport, node);
            }
        }
        for node in shared.setup.nodes.clone() {
            let is_removed = self.has_left(&shared.groups.replicas, node);
            let is_known = needed.contains(&node) || self.listed.contains(&node);
            if is_known && !is_removed && !is_out {
                self.needless.remove(&node);
            } else {
                self.remove_peer(shared, archived_log, io, node, is_removed, now);
            }
        }
        self.refuse_retired(shared, io.transport, now);
        self.readmit(&shared.groups.replicas, io.transport, now);
        rank_nodes(&mut shared.setup, &mut shared.groups);
        shared.cluster.list_addresses(&shared.setup);
    }

    /// Returns whether the groups of this core and of all other cores have removed the node.
    fn has_left(&self, replicas: &[Replica], node: NodeId) -> bool {
        is_removed(replicas, node)
            && (self.removals.is_unanimous(node) || is_planted(Mutant::RefusedTooEarly))
    }

    /// Refuses the removed nodes that are not peers, such as those that left before this process
    /// started. Their certificates would otherwise still be accepted.
    fn refuse_retired(&mut self, shared: &SharedState, transport: &mut dyn Transport, now: Time) {
        let replicas = &shared.groups.replicas;
        let Some(first) = replicas.first() else {
            return;
        };
        for &node in first.known_membership().retired() {
            let is_new = !self.refused.contains_key(&node);
            let is_stranger = node != shared.setup.node && !shared.setup.nodes.contains(&node);
            if is_new && is_stranger && self.has_left(replicas, node) {
                self.refused.insert(node, now);
                transport.change_peers(PeerChange::Refuse(node.0));
            }
        }
    }

    /// Makes the transport accept refused nodes again if a group may still need them. This happens after a split: this
    /// core may learn of the new group only after all its other groups have removed the node that leads the new group.
    fn readmit(&mut self, replicas: &[Replica], transport: &mut dyn Transport, now: Time) {
        let mut refused = std::mem::take(&mut self.refused);
        refused.retain(|node, confirmed_at| {
            if self.has_left(replicas, *node) {
                *confirmed_at = now;
            }
            let stays_refused = now.since(*confirmed_at) < ANNOUNCED_NS;
            if !stays_refused {
                transport.change_peers(PeerChange::Readmit(node.0));
            }
            stays_refused
        });
        self.refused = refused;
    }

    fn meet(
        &mut self,
        shared: &mut SharedState,
        positions: &mut PeerPositions,
        transport: &mut dyn Transport,
        node: NodeId,
    ) {
        self.add_peer(shared, positions, node);
        if let Some(address) = shared.cluster.directory.address(node, shared.setup.core)
            && self.met.insert(node, address) != Some(address)
        {
            transport.change_peers(PeerChange::Meet(node.0, address));
        }
    }

    fn remove_peer(
        &mut self,
        shared: &mut SharedState,
        archived_log: &ArchivedLogs,
        io: &mut DynIo<'_>,
        node: NodeId,
        is_removed: bool,
        now: Time,
    ) {
        let peers = &shared.cluster.peers;
        if peers.get(node).is_none() {
            return;
        }
        let connections = Vec::from_iter(peers.on(node).filter_map(|peer| peer.connection));
        let is_alive = peers.on(node).any(|peer| peer.alive);
        let since = *self.needless.entry(node).or_insert(now);
        let has_learned = now.since(since) >= shared.setup.election_timeout;
        // Keep a connected node for now. An unknown node may be a leader whose entries, or even first heartbeat, have
        // not arrived yet.
        if !connections.is_empty()
            && (!has_learned
                || is_alive && (!is_removed || archived_log.has_gaps(&shared.groups, io.wal)))
        {
            return;
        }
        io.transport.change_peers(match is_removed {
            true => PeerChange::Refuse(node.0),
            false => PeerChange::Forget(node.0),
        });
        for connection in connections {
            io.transport.close(connection);
        }
        self.refused.extend(is_removed.then_some((node, now)));
        self.met.remove(&node);
        self.needless.remove(&node);
        shared.cluster.peers.remove(node);
        shared.cluster.time.remove(node);
        shared.cluster.directory.has_news = true;
        shared.setup.nodes.retain(|known| *known != node);
        shared.setup.founders = shared.setup.founders.min(shared.setup.nodes.len());
        // The node is no longer monitored, so the replicas that follow it must be informed here
        // that it is gone.
        for (slot, replica) in (0..).zip(&mut shared.groups.replicas) {
            if replica.raft.leader() == Some(node) {
                replica.raft.peer_reset(node, now);
                decide::carry(replica, slot, &mut shared.turn, now);
            }
        }
    }
}

/// Returns the members and the target voters of all groups. Also copies their addresses from
/// the target configurations into the directory.
fn needed_nodes(groups: &Groups, cluster: &mut Cluster) -> BTreeSet<NodeId> {
    let mut all: Vec<&Membership> = configurations(&groups.replicas).collect();
    all.dedup();
    all.sort_by_key(|membership| membership.target().map(|target| target.number));
    let (mut needed, mut addresses) = (BTreeSet::new(), BTreeMap::new());
    for membership in all {
        needed.extend(membership.members().iter().map(|member| member.node));
        if let Some(target) = membership.target() {
            needed.extend(&target.voters);
            addresses.extend(target.addresses.iter().map(|(node, text)| (*node, text)));
        }
    }
    if let Some(Pool {
        cluster: target,
        copies,
    }) = newest_pool(&groups.replicas)
    {
        let copies = Some(*copies).filter(|copies| usize::from(*copies) < target.voters.len());
        cluster.directory.has_news |= std::mem::replace(&mut cluster.copies, copies) != copies;
        needed.extend(&target.voters);
        addresses.extend(target.addresses.iter().map(|(node, text)| (*node, text)));
    }
    for (node, text) in addresses {
        cluster.directory.set(node, text, false);
    }
    needed
}

/// Recomputes the order of preference for leadership, so that leaders are spread over the nodes
/// that the target configuration allows to lead.
fn rank_nodes(setup: &mut Setup, groups: &mut Groups) {
    let Some(target) = cluster_target(&groups.replicas) else {
        return;
    };
    let rank = |node: &NodeId| {
        let position = target.voters.iter().position(|voter| voter == node);
        position.unwrap_or(usize::MAX)
    };
    let nodes = &mut setup.nodes;
    nodes.sort_by_key(|node| (!target.lets_lead(*node), rank(node)));
    setup.founders = nodes.partition_point(|node| target.lets_lead(*node)).max(1);
    for replica in &mut groups.replicas {
        let rank = replica.by_rank(setup).position(|node| node == setup.node);
        replica.raft.set_rank(rank.unwrap_or(0) as u32);
    }
}

/// Returns the newest target configuration that any of these groups has committed.
fn newest_target(replicas: &[Replica]) -> Option<&Target> {
    let targets = replicas
        .iter()
        .filter_map(|replica| replica.known_membership().target());
    targets.max_by_key(|target| target.number)
}

/// Returns the newest pool (the nodes over which the groups are spread) that any of these groups has
/// committed.
fn newest_pool(replicas: &[Replica]) -> Option<&Pool> {
    let pools = replicas.iter().flat_map(|replica| {
        let announced = replica
            .announced
            .as_ref()
            .and_then(|one| one.membership.pool());
        replica
            .committed_membership()
            .pool()
            .into_iter()
            .chain(announced)
    });
    pools.max_by_key(|pool| pool.cluster.number)
}

/// Returns the newest target configuration that lists all nodes of the cluster.
fn cluster_target(replicas: &[Replica]) -> Option<&Target> {
    let of_pool = newest_pool(replicas).map(|pool| &pool.cluster);
    of_pool.or_else(|| newest_target(replicas))
}

/// Returns the configurations whose nodes these groups may need as peers.
fn configurations(replicas: &[Replica]) -> impl Iterator<Item = &Membership> {
    replicas.iter().flat_map(|replica| {
        let behind_loss = replica.behind_loss.as_deref();
        let logged = std::iter::once(replica.raft.membership())
            .chain(behind_loss.filter(|_| replica.raft.knows_lost_end()));
        std::iter::once(replica.known_membership()).chain(logged.filter(|_| !replica.is_absent()))
    })
}

/// Returns the nodes that all of these groups have removed, or `None` if there are no groups.
fn removed_nodes(replicas: &[Replica]) -> Option<Vec<NodeId>> {
    let retired = replicas
        .first()?
        .known_membership()
        .retired()
        .iter()
        .copied();
    Some(retired.filter(|node| is_removed(replicas, *node)).collect())
}

/// Returns whether all of these groups have removed the node permanently.
fn is_removed(replicas: &[Replica], node: NodeId) -> bool {
    let has_removed = |replica: &Replica| {
        let membership = replica.known_membership();
        membership.target().is_some() && membership.retired().contains(&node)
    };
    if is_planted(Mutant::RefusedTooEarly) {
        return replicas.iter().any(has_removed);
    }
    !replicas.is_empty() && replicas.iter().all(has_removed)
}
