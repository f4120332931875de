//! Keeps a core's peers in line with the configurations of its groups, by dialling joining nodes
//! and refusing removed ones.
//!
//! - The list of peers is not persisted. After a restart it is derived from the configurations
//!   again.
//! - Until a group has a target configuration, the peers are the nodes of the layout, and any
//!   unlisted nodes while they are connected.
//! - A removed node stays a peer until it has had time to learn of its removal, and while this node
//!   may still need history from it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};

use net::transport::{PeerChange, Transport};
use raft::ids::{NodeId, Time};
use raft::membership::Membership;
use raft::state_machine::StateMachine;
use raft::target::Target;
use wal::Device;

use crate::group::entry::LEVEL;
use crate::group::replica::Replica;
use crate::mutants::{Mutant, is_planted};
use crate::peers::Peer;
use crate::peers::round_trip::election_timeout;
use crate::setup::Setup;
use crate::shard::Shard;
use crate::turn::decide;

/// The maximum number of peers of one core.
const PEERS_MAX: usize = 256;
/// The number of groups above which a core checks their configurations only every [`PAUSE_NS`],
/// unless a change is in progress.
const GROUPS_FEW: usize = 64;
const PAUSE_NS: u64 = 1_000_000_000;

/// One shard's state for following membership changes and format levels.
#[derive(Debug)]
pub(crate) struct Members {
    /// The nodes that the shard was opened with.
    pub(super) listed: Vec<NodeId>,
    /// The layout with which the cluster was founded, which is passed on to joining nodes.
    pub(super) founding: String,
    /// The nodes that are dialled because a configuration names them, with their addresses.
    met: BTreeMap<NodeId, SocketAddr>,
    /// The peers that no group needs, each with the time since which that has been so.
    needless: BTreeMap<NodeId, Time>,
    /// The removed nodes that `refuse_retired` has named to the transport.
    refused: BTreeSet<NodeId>,
    pub(super) level_unasked: u8,
    pub(super) level_required: u8,
    /// True if this node still has the disk with which the cluster was founded.
    pub(super) is_founder: bool,
    /// The configured election timeout in nanoseconds, before it is adapted to the round-trip
    /// times.
    timeout: u64,
    /// The time at which a group last returned to a larger commit quorum.
    pub(super) unsteady_at: Time,
    pub(super) look_at: Time,
}

impl Members {
    pub(crate) fn new(setup: &Setup) -> Self {
        Self {
            listed: setup.nodes.clone(),
            founding: String::new(),
            met: BTreeMap::new(),
            needless: BTreeMap::new(),
            refused: BTreeSet::new(),
            level_unasked: LEVEL,
            level_required: 0,
            is_founder: false,
            timeout: setup.election_timeout,
            unsteady_at: Time(0),
            look_at: Time(0),
        }
    }
}

/// Returns the newest target configuration that any of these groups has committed.
pub(super) fn newest_target<M>(replicas: &[Replica<M>]) -> Option<&Target> {
    let targets = replicas
        .iter()
        .filter_map(|replica| replica.committed_membership().target());
    targets.max_by_key(|target| target.number)
}

/// Returns the configurations whose nodes these groups may need as peers.
fn configurations<M>(replicas: &[Replica<M>]) -> impl Iterator<Item = &Membership> {
    replicas.iter().flat_map(|replica| {
        let behind_loss = replica.behind_loss.as_deref();
        [replica.committed_membership(), replica.raft.membership()]
            .into_iter()
            .chain(behind_loss.filter(|_| replica.raft.knows_lost_end()))
    })
}

/// Returns whether all of these groups have removed the node permanently.
fn is_removed<M>(replicas: &[Replica<M>], node: NodeId) -> bool {
    let has_removed = |replica: &Replica<M>| {
        let membership = replica.committed_membership();
        membership.target().is_some() && membership.retired().contains(&node)
    };
    if is_planted(Mutant::RefusedTooEarly) {
        return replicas.iter().any(has_removed);
    }
    !replicas.is_empty() && replicas.iter().all(has_removed)
}

impl<D: Device, T: Transport, M: StateMachine> Shard<D, T, M> {
    /// Sets the layout with which the cluster was founded, which is passed on to joining nodes.
    pub fn set_founding(&mut self, layout: String) {
        self.members.founding = layout;
    }

    /// Sets the host and port of a node's core 0, overriding the layout and the groups'
    /// configurations.
    pub fn pin_address(&mut self, node: NodeId, place: &str) {
        self.cluster.directory.set(node, place, true);
        self.list_addresses();
    }

    /// Records that a node's host name was resolved, and that its core 0 is at `address`.
    pub fn name_found(&mut self, node: NodeId, address: SocketAddr) {
        if self.cluster.directory.found(node, address)
            && let Some(address) = self.cluster.directory.address(node, self.setup.core)
        {
            self.io.transport.moved(node.0, address);
            self.list_addresses();
        }
    }

    /// Returns the nodes with their hosts and ports, if they have changed since the last call.
    pub fn take_nodes(&mut self) -> Option<Vec<(NodeId, String)>> {
        let directory = &mut self.cluster.directory;
        std::mem::take(&mut directory.has_news).then(|| {
            let nodes = self.setup.nodes.iter();
            nodes
                .map(|node| (*node, directory.text(*node).to_owned()))
                .collect()
        })
    }

    /// Returns whether this core has gaps in its history that it has yet to backfill from its
    /// peers.
    pub(super) fn lacks_history(&mut self) -> bool {
        let (context, _, history, _) = self.lend();
        (0..context.groups.replicas.len() as u32).any(|slot| history.gap(&context, slot).is_some())
    }

    /// Updates the format levels, the election timeout and the peers, and advances membership
    /// changes. Call it at every heartbeat.
    pub(super) fn tend_members(&mut self, now: Time) {
        if now < self.members.look_at {
            return;
        }
        self.look_at_levels();
        self.announce_levels(now);
        self.follow_round_trips(now);
        let has_target = configurations(&self.groups.replicas).any(|one| one.target().is_some());
        if has_target || self.setup.nodes != self.members.listed {
            self.follow_configurations(now);
        }
        let is_changing = has_target && self.leaving.is_none() && self.steer(now);
        if !is_changing && self.groups.replicas.len() > GROUPS_FEW {
            self.members.look_at = now.plus(PAUSE_NS);
        }
    }

    /// Makes the node a peer, unless it already is one or the limit of peers is reached.
    pub(super) fn add_peer(&mut self, node: NodeId) {
        if self.setup.nodes.contains(&node) || self.setup.nodes.len() > PEERS_MAX {
            return;
        }
        self.setup.nodes.push(node);
        self.cluster.peers.add(node);
        self.cluster.time.add(node);
        self.peer_positions.add(node, |other| {
            let is_kept = self.members.listed.contains(&other) || self.setup.nodes.contains(&other);
            !is_kept && is_removed(&self.groups.replicas, other)
        });
        self.cluster.directory.has_news = true;
        self.members.look_at = Time(0);
        self.list_addresses();
    }

    fn follow_round_trips(&mut self, now: Time) {
        let peers = self
            .setup
            .nodes
            .iter()
            .filter_map(|node| self.cluster.peers.get(*node));
        let timeout = election_timeout(self.members.timeout, peers.filter_map(Peer::round_trip));
        if timeout == self.setup.election_timeout {
            return;
        }
        self.setup.election_timeout = timeout;
        self.keep_incumbents();
        for (slot, replica) in (0..).zip(&mut self.groups.replicas) {
            replica.raft.set_election_timeout(timeout);
            replica.raft.tick(now, &self.cluster.liveness);
            decide::carry(replica, slot, &mut self.turn, now);
        }
    }

    fn follow_configurations(&mut self, now: Time) {
        let (own, needed) = (self.setup.node, self.needed_nodes());
        let is_out = is_removed(&self.groups.replicas, own);
        // A node that is replaying configurations from before it joined does not dial their
        // members.
        if needed.contains(&own) && !is_out {
            for &node in needed.iter().filter(|node| **node != own) {
                self.meet(node);
            }
        }
        for node in self.setup.nodes.clone() {
            let is_removed = is_removed(&self.groups.replicas, node);
            let is_known = needed.contains(&node) || self.members.listed.contains(&node);
            if is_known && !is_removed && !is_out {
                self.members.needless.remove(&node);
            } else {
                self.part(node, is_removed, now);
            }
        }
        self.refuse_retired();
        self.rank_nodes();
        self.list_addresses();
    }

    /// Refuses the removed nodes that are not peers, such as those that left before this process
    /// started. Their certificates would otherwise still be accepted.
    fn refuse_retired(&mut self) {
        let replicas = &self.groups.replicas;
        let Some(first) = replicas.first() else {
            return;
        };
        for &node in first.committed_membership().retired() {
            let is_new = !self.members.refused.contains(&node);
            let is_stranger = node != self.setup.node && !self.setup.nodes.contains(&node);
            if is_new && is_stranger && is_removed(replicas, node) {
                self.members.refused.insert(node);
                self.io.transport.change_peers(PeerChange::Refuse(node.0));
            }
        }
    }

    /// Returns the members and the target voters of all groups. Also copies their addresses from
    /// the target configurations into the directory.
    fn needed_nodes(&mut self) -> BTreeSet<NodeId> {
        let mut all: Vec<&Membership> = configurations(&self.groups.replicas).collect();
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
        for (node, text) in addresses {
            self.cluster.directory.set(node, text, false);
        }
        needed
    }

    fn meet(&mut self, node: NodeId) {
        self.add_peer(node);
        if let Some(address) = self.cluster.directory.address(node, self.setup.core)
            && self.members.met.insert(node, address) != Some(address)
        {
            self.io
                .transport
                .change_peers(PeerChange::Meet(node.0, address));
        }
    }

    fn part(&mut self, node: NodeId, is_removed: bool, now: Time) {
        let Some(peer) = self.cluster.peers.get(node) else {
            return;
        };
        let (connection, is_alive) = (peer.connection, peer.alive);
        let since = *self.members.needless.entry(node).or_insert(now);
        let has_learned = now.since(since) >= self.setup.election_timeout;
        // Keep a connected node for now. An unknown one may be a leader whose entries, or even
        // whose first heartbeat, have not arrived yet.
        if connection.is_some()
            && (!has_learned || is_alive && (!is_removed || self.lacks_history()))
        {
            return;
        }
        self.io.transport.change_peers(match is_removed {
            true => PeerChange::Refuse(node.0),
            false => PeerChange::Forget(node.0),
        });
        if let Some(connection) = connection {
            self.io.transport.close(connection);
        }
        self.members.met.remove(&node);
        self.members.needless.remove(&node);
        self.cluster.peers.remove(node);
        self.cluster.time.remove(node);
        self.cluster.directory.has_news = true;
        self.setup.nodes.retain(|known| *known != node);
        self.setup.founders = self.setup.founders.min(self.setup.nodes.len());
        // The node is no longer monitored, so the replicas that follow it must be informed here
        // that it is gone.
        for (slot, replica) in (0..).zip(&mut self.groups.replicas) {
            if replica.raft.leader() == Some(node) {
                replica.raft.peer_reset(node, now);
                decide::carry(replica, slot, &mut self.turn, now);
            }
        }
    }

    /// Recomputes the order of preference for leadership, so that leaders are spread over the nodes
    /// that the target configuration allows to lead.
    fn rank_nodes(&mut self) {
        let Some(target) = newest_target(&self.groups.replicas) else {
            return;
        };
        let rank = |node: &NodeId| {
            target
                .voters
                .iter()
                .position(|voter| voter == node)
                .unwrap_or(usize::MAX)
        };
        let nodes = &mut self.setup.nodes;
        nodes.sort_by_key(|node| (!target.lets_lead(*node), rank(node)));
        self.setup.founders = nodes.partition_point(|node| target.lets_lead(*node)).max(1);
        for replica in &mut self.groups.replicas {
            replica.raft.set_rank(self.setup.rank(replica.group));
        }
    }

    /// Rebuilds the list of addresses that is sent to clients, in the order of `setup.nodes`.
    fn list_addresses(&mut self) {
        let unknown = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let address = |node: &NodeId| self.cluster.directory.address(*node, 0).unwrap_or(unknown);
        self.cluster.addresses = self.setup.nodes.iter().map(address).collect();
    }
}
