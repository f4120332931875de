//! Ranks a group's followers as successors to its leader. The rank decides which follower campaigns first.
//!
//! Each follower computes the order from facts that all of them share, so no message is needed. If their
//! views differ, two may campaign together, which costs time but never safety.

use machine::ids::{NodeId, Time};
use net::placement::NodeCore;

use crate::metrics::health::lacks_links;
use crate::shard::shared_state::SharedState;
use crate::shard::sites::residency;
use crate::turn::decide;

/// Starts the short election timers of the groups whose leader's connection has closed.
pub(crate) fn lose_leader(
    shared: &mut SharedState,
    node: NodeId,
    core: Option<NodeCore>,
    now: Time,
) {
    for slot in 0..shared.groups.replicas.len() {
        let replica = &shared.groups.replicas[slot];
        if replica.raft.leader() == Some(node) && core.is_none_or(|core| core.runs(replica.group.0))
        {
            rank_as_successor(shared, slot);
            let replica = &mut shared.groups.replicas[slot];
            replica.raft.peer_closed(node, now);
            decide::carry(replica, slot as u32, &mut shared.turn, now);
        }
    }
}

/// Sets this node's rank in a group that another node leads. Call it before the group's election timer
/// is set.
///
/// The followers' ranks from the group's order of preference are redistributed among them. Those that are fit to lead
/// come first. Among these, nodes outside the leader's site come first, because that entire site may be failing.
pub(crate) fn rank_as_successor(shared: &mut SharedState, slot: usize) {
    let (own, replica) = (shared.setup.node, &shared.groups.replicas[slot]);
    let Some(leader) = replica.raft.leader().filter(|leader| *leader != own) else {
        return;
    };
    let (peers, placements) = (&shared.cluster.peers, &shared.cluster.placements);
    let others = peers.nodes().count();
    let is_fit = |node: NodeId| match peers.of_group(replica.group, node) {
        None => {
            !residency::is_forbidden(shared, replica)
                && !lacks_links(shared.metrics.health.fitness(), others)
        }
        Some(peer) => {
            peer.is_up()
                && shared.cluster.permits_peer(&replica.machine, node)
                && !lacks_links(peer.fitness, others)
        }
    };
    let site = |node| placements.named_site_of(own, node);
    let is_beside_leader = |node| site(node).is_some() && site(node) == site(leader);
    let setup = &shared.setup;
    let preferred = (0..).zip(replica.preferred_leaders(setup));
    let (ranks, mut followers): (Vec<u32>, Vec<NodeId>) =
        preferred.filter(|(_, node)| *node != leader).unzip();
    followers.sort_by_key(|node| (!is_fit(*node), is_beside_leader(*node)));
    if let Some(position) = followers.iter().position(|node| *node == own) {
        // Skip rank 0 while the leader has a grace period because its link often stalls. A node of rank 0 would
        // campaign while the others still wait for the leader.
        let has_grace = (peers.of_group(replica.group, leader))
            .is_some_and(|peer| peer.grace.as_leader > 0 && peer.connection.is_some());
        let rank = if has_grace {
            position as u32 + 1
        } else {
            ranks[position]
        };
        shared.groups.replicas[slot].raft.set_rank(rank);
    }
}
