//! Keeps a group's data away from the nodes that its data residency rules forbid.
//!
//! - No entry, snapshot or file is sent or relayed to such a node, even if the node is already a member of the group.
//! - Receiving is never refused, so that a node with outdated rules can learn the new ones.
//! - A node that finds itself at a forbidden site hands its groups over, and takes no writes for
//!   them.

use std::net::IpAddr;

use bytes::Bytes;
use machine::ids::{NodeId, Time};
use net::transport::{ConnectionId, Outgoing, Transport};
use raft::effects::Role;
use raft::message::{Body, Message};

use crate::group::Groups;
use crate::group::replica::Replica;
use crate::metrics::kinds;
use crate::metrics::trouble::Trouble;
use crate::peers::cluster::Cluster;
use crate::peers::frames;
use crate::peers::placement::{Placement, SITE_BYTES_MAX};
use crate::peers::request_kinds::SITE;
use crate::setup::Setup;
use crate::shard::shared_state::SharedState;
use crate::shard::sites::Sites;
use crate::turn::{decide, held_replies};

const MOVE_NODE: &str = "start the node at a permitted site with its `location` and keys, replace it with \
    `quorate cluster members`, or put a version of the rules that permits it";
const CHANGE_STORE: &str = "restart the node with a --cold that the rules list under `stores`, or put a \
    version that lists this one";
const ADD_KEYS: &str =
    "restart the node with --keys, or put a version of the rules without `encrypted`";
const ADD_SITES: &str = "bring back the nodes of another site, or add one there with `quorate cluster members`; \
    each node's `location` names its site";

impl Sites {
    /// Forgets what a peer has reported on an earlier connection, because the peer may have moved since.
    pub(crate) fn locate_peer(
        &mut self,
        cluster: &mut Cluster,
        transport: &dyn Transport,
        connection: ConnectionId,
        node: NodeId,
    ) {
        let listed = || Some(cluster.directory.address(node, 0)?.ip());
        let address = transport.remote_address(connection).or_else(listed);
        let known = &mut cluster.placements;
        known.sites.remove(&node);
        let core = cluster
            .peers
            .by_connection(connection)
            .and_then(|peer| peer.core);
        self.informed.remove(&(node, core));
        known.addresses.remove(&node);
        known
            .addresses
            .extend(address.map(|address| (node, address)));
    }

    /// Records the site that a peer has reported. Returns false if the frame is malformed.
    pub(crate) fn receive_site(
        &mut self,
        shared: &mut SharedState,
        node: NodeId,
        site: &[u8],
        now: Time,
    ) -> bool {
        let Some(site) = str::from_utf8(site)
            .ok()
            .filter(|site| site.len() <= SITE_BYTES_MAX)
        else {
            return false;
        };
        let known = &mut shared.cluster.placements;
        known.sites.insert(node, site.to_owned());
        self.resume_permitted(shared, now);
        true
    }

    /// Returns true if a message must not be sent, because it would bring the group's data to a
    /// forbidden node.
    #[inline]
    pub(crate) fn withholds(
        &mut self,
        shared: &SharedState,
        to: NodeId,
        slot: u32,
        message: &Message,
        now: Time,
    ) -> bool {
        let is_withheld = matches!(message.body, Body::Append(_) | Body::Snapshot { .. })
            && !shared
                .cluster
                .permits_peer(&shared.groups[slot].machine, to);
        if is_withheld {
            self.withheld.entry((to, slot)).or_insert(now);
        }
        is_withheld
    }

    /// Restarts the replication to the peers that the residency rules permit again, and stops tracking
    /// the peers that are no longer this node's followers.
    fn resume_permitted(&mut self, shared: &mut SharedState, now: Time) {
        for (node, slot) in Vec::from_iter(self.withheld.keys().copied()) {
            let replica = &mut shared.groups[slot];
            let is_follower = replica.raft.role() == Role::Leader
                && replica.raft.peers().any(|one| one.node == node);
            if !is_follower || shared.cluster.permits_peer(&replica.machine, node) {
                self.withheld.remove(&(node, slot));
                if is_follower {
                    replica.raft.peer_reset(node, now);
                    decide::carry(replica, slot, &mut shared.turn, now);
                }
            }
        }
    }

    /// Sends this node's site to new peers, and acts on changes of the residency rules. Call it at every heartbeat.
    pub(crate) fn tend(
        &mut self,
        shared: &mut SharedState,
        transport: &mut dyn Transport,
        now: Time,
    ) {
        let mut replicas = shared.groups.replicas.iter();
        // Only residency rules need a node's site. A configured site is sent even if no rules are
        // known, because a node with a new disk cannot tell whether there are any.
        if !shared.cluster.placements.own.site.is_empty()
            || replicas.any(|one| one.machine.hooks().placement.residency().is_some())
        {
            self.send_site(&shared.cluster, transport);
        }
        self.resume_permitted(shared, now);
        self.leave_forbidden_groups(shared, now);
    }

    fn send_site(&mut self, cluster: &Cluster, transport: &mut dyn Transport) {
        for peer in cluster.peers.iter() {
            if let Some(connection) = peer.connection
                && !self.informed.contains(&(peer.node, peer.core))
            {
                let site = Bytes::from(cluster.placements.own.site.clone());
                let frame = Outgoing {
                    bulk_crc: crc32fast::hash(&site),
                    bulk: Vec::from_iter((!site.is_empty()).then_some(site)),
                    ..frames::request(SITE, 0, 0)
                };
                if transport.send(connection, frame).is_ok() {
                    self.informed.insert((peer.node, peer.core));
                }
            }
        }
    }

    fn leave_forbidden_groups(&mut self, shared: &mut SharedState, now: Time) {
        self.outside.clear();
        for slot in 0..shared.groups.replicas.len() {
            let replica = &shared.groups.replicas[slot];
            if replica.is_outside() || !is_forbidden(shared, replica) {
                continue;
            }
            self.outside.insert(slot as u32);
            if let Some(successor) = permitted_successor(shared, &shared.groups.replicas[slot]) {
                let replica = &mut shared.groups.replicas[slot];
                // A transfer that Raft refuses is tried again at the next heartbeat.
                let _ = replica.raft.transfer(successor, now);
                decide::carry(replica, slot as u32, &mut shared.turn, now);
            }
        }
    }

    /// Returns a problem report for each node or object store that the residency rules forbid. Adds another report if
    /// replies are waiting for their entries to be copied to more sites.
    pub(crate) fn residency_troubles(
        &self,
        setup: &Setup,
        groups: &Groups,
        cluster: &Cluster,
        now: Time,
    ) -> Vec<Trouble> {
        let (known, replicas) = (&cluster.placements, &groups.replicas);
        let is_lasting = |since: &Time| now.since(*since) > setup.patience();
        let peers = self.withheld.iter().filter(|(_, since)| is_lasting(since));
        let mut nodes = Vec::from_iter(peers.map(|((node, _), _)| *node));
        nodes.dedup();
        nodes.retain(|node| cluster.peers.on(*node).any(|peer| peer.alive));
        nodes.extend(self.outside.first().map(|_| setup.node));
        let mut found = Vec::from_iter(nodes.into_iter().map(|node| {
            let site = known.site_of(setup.node, node).unwrap_or_default();
            let text = format!(
                "node {} receives no data, because the rules forbid its site {site:?} or its address, or demand keys that it lacks",
                node.0
            );
            Trouble::failure(kinds::OUTSIDE_RESIDENCY, text, MOVE_NODE)
        }));
        if replicas
            .iter()
            .any(|one| !cluster.permits_store(&one.machine))
        {
            let text = "the rules do not list this node's object store, so it uploads nothing and makes no backup";
            found.push(Trouble::failure(
                kinds::OUTSIDE_RESIDENCY,
                text.to_owned(),
                CHANGE_STORE,
            ));
        }
        let mut residencies = replicas
            .iter()
            .filter_map(|one| one.machine.hooks().placement.residency());
        let lacks_keys = !cluster.encryption.own.of_disk && self.outside.is_empty();
        if lacks_keys && residencies.any(|one| one.demands_keys()) {
            let text = "the rules demand encrypted disks, and this node has no keys";
            found.push(Trouble::failure(
                kinds::OUTSIDE_RESIDENCY,
                text.to_owned(),
                ADD_KEYS,
            ));
        }
        found.extend(replicas.iter().find_map(|replica| {
            let demanded = replica.machine.hooks().placement.residency()?.sites_max();
            let is_settled = replica.raft.role() == Role::Leader && is_lasting(&replica.led_since);
            let sites = is_settled.then(|| held_replies::live_sites(replica, known))?;
            let text = || format!("a rule demands copies at {demanded} sites and {sites} are alive, so the payments that it matches wait");
            (sites < demanded.into()).then(|| Trouble::failure(kinds::COPIES_WAIT, text(), ADD_SITES))
        }));
        found
    }
}

fn own_address(shared: &SharedState) -> Option<IpAddr> {
    Some(shared.cluster.directory.address(shared.setup.node, 0)?.ip())
}

pub(crate) fn placement(shared: &SharedState) -> Placement {
    Placement {
        has_keys: shared.cluster.encryption.own.of_disk,
        address: own_address(shared),
        withholds_uploads: (shared.groups.replicas.iter())
            .any(|replica| !shared.cluster.may_upload(&replica.machine)),
        ..shared.cluster.placements.own.clone()
    }
}

/// Returns whether a group's residency rules forbid this node itself to hold the group's data.
pub(super) fn is_forbidden(shared: &SharedState, replica: &Replica) -> bool {
    replica
        .machine
        .hooks()
        .placement
        .residency()
        .is_some_and(|residency| {
            let own = &shared.cluster.placements.own;
            let encryption = &shared.cluster.encryption.own;
            !residency.permits_node(&own.site, own_address(shared), encryption.of_disk)
        })
}

/// Returns a live voter at a permitted site, if this node leads the group and there is one.
fn permitted_successor(shared: &SharedState, replica: &Replica) -> Option<NodeId> {
    let (raft, own) = (&replica.raft, shared.setup.node);
    let peers = raft
        .peers()
        .filter(|peer| peer.live && raft.role() == Role::Leader);
    let mut voters = peers
        .map(|peer| peer.node)
        .filter(|node| raft.membership().is_voter(*node));
    voters.find(|node| *node != own && shared.cluster.permits_peer(&replica.machine, *node))
}

/// Returns whether this leader must refuse a group's requests, because the residency rules forbid this node and it is
/// about to hand the group over.
///
/// If all live voters are known to be forbidden too, the leader keeps serving, because the rules could otherwise never
/// be changed.
pub(crate) fn is_handing_over(shared: &SharedState, slot: usize) -> bool {
    let (replica, cluster) = (&shared.groups.replicas[slot], &shared.cluster);
    let may_be_permitted = |node| {
        !cluster.placements.sites.contains_key(&node)
            || cluster.permits_peer(&replica.machine, node)
    };
    let voters = cluster.peers.iter().filter(|peer| peer.alive);
    let mut voters = voters.filter(|peer| replica.raft.membership().is_voter(peer.node));
    replica.raft.role() == Role::Leader
        && is_forbidden(shared, replica)
        && voters.any(|peer| may_be_permitted(peer.node))
}

/// Returns whether this node can reach fewer sites than a residency rule requires copies at. As a leader, the node
/// could then not answer the payments to which the rule applies.
pub(crate) fn lacks_sites(shared: &SharedState) -> bool {
    let (own, known) = (shared.setup.node, &shared.cluster.placements);
    if known.own.site.is_empty() {
        return false;
    }
    let replicas = shared.groups.replicas.iter();
    let rules = replicas.filter_map(|one| one.machine.hooks().placement.residency());
    let reachable = shared.cluster.peers.nodes().filter(|peer| peer.is_up());
    rules
        .map(|rules| rules.sites_max())
        .max()
        .is_some_and(|demanded| {
            known.count_sites(own, reachable.map(|peer| peer.node).chain([own])) < demanded.into()
        })
}
