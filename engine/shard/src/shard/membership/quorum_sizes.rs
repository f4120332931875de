//! Decides whether a group with automatic quorums should commit with fewer copies than a majority.
//!
//! A smaller commit quorum needs a larger election quorum, so the group then survives fewer failures. The smaller
//! commit quorum is used only if it is measurably faster, and if the group still survives the loss of any one site.

use machine::ids::NodeId;
use raft::effects::Role;
use raft::target::Sizes;

use crate::group::replica::Replica;
use crate::peers::cluster::Cluster;
use crate::peers::distances::{SITE_NS, margin_ns};
use crate::setup::Setup;

/// Returns whether a group that this node leads is better off with its smaller automatic commit quorum.
pub(super) fn gains_by_smaller_commit(setup: &Setup, cluster: &Cluster, replica: &Replica) -> bool {
    let membership = replica.raft.membership();
    let target = membership
        .target()
        .filter(|target| target.sizes == Sizes::Auto);
    let Some(target) = target.filter(|_| replica.raft.role() == Role::Leader) else {
        return false;
    };
    let (Ok(smaller), Ok(usual)) = (target.quorum(true), target.quorum(false)) else {
        return false;
    };
    let copies = target
        .voters
        .iter()
        .map(|node| copy_ns(setup, cluster, replica, *node));
    let Some(mut copies) = copies.collect::<Option<Vec<u64>>>() else {
        return false;
    };
    copies.sort_unstable();
    let [faster, slower] = [smaller, usual].map(|quorum| copies[quorum.commit() - 1]);
    // A quorum that is already smaller needs only half the gain (hysteresis).
    let margin = margin_ns(slower) >> u8::from(membership.quorum() == smaller);
    slower - faster >= margin
        && largest_site(setup, cluster, replica, &target.voters) < smaller.commit()
}

/// Returns the measured time in which a voter acknowledges an entry, or `None` if that is unknown
/// or the residency rules forbid the voter to hold the group's data.
fn copy_ns(setup: &Setup, cluster: &Cluster, replica: &Replica, node: NodeId) -> Option<u64> {
    if node == setup.node {
        return Some(0);
    }
    let peer = cluster.peers.of_group(replica.group, node)?;
    let trip = peer
        .round_trip()
        .filter(|_| cluster.permits_peer(&replica.machine, node))?;
    Some(trip + u64::from(peer.fitness.delay_ms) * 1_000_000)
}

/// Returns the largest number of voters at one site. A node without a named site counts as sharing another node's site
/// if the round trip between them is short.
///
/// If the group has residency rules, such a node always counts as sharing a site, because the rules count only named
/// sites.
fn largest_site(setup: &Setup, cluster: &Cluster, replica: &Replica, voters: &[NodeId]) -> usize {
    let (own, trips) = (setup.node, &cluster.balance.distances.trips);
    let site = |node| cluster.placements.named_site_of(own, node);
    let trip = |one: NodeId, other: NodeId| match one == own {
        true => cluster.peers.of_group(replica.group, other)?.round_trip(),
        false => trips.get(&one)?.get(&other).copied(),
    };
    let share = |one: NodeId, other: NodeId| match site(one).zip(site(other)) {
        Some((one, other)) => one == other,
        None if one == other || replica.machine.hooks().placement.residency().is_some() => true,
        None => trip(one, other).is_some_and(|trip| trip < SITE_NS),
    };
    let size = |one: &NodeId| voters.iter().filter(|other| share(*one, **other)).count();
    voters.iter().map(size).max().unwrap_or(0)
}
