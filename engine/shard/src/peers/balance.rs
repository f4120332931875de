//! The leadership balancer. It moves each group's leadership to the group's preferred node, and away from a node that
//! is full, unhealthy or stopping.
//!
//! - The balancer only requests Raft leadership transfers, and only to nodes that are nearly up to
//!   date. Raft decides whether a transfer succeeds.
//! - The new leader must have space in its log and must have been alive for a while, so that a
//!   flapping node receives nothing. If this node is unhealthy, any much healthier node is
//!   accepted.
//! - In a cluster with high-latency links, the order of preference only chooses among the nodes
//!   that would commit fastest.
//! - Only a fraction of the core's groups moves at once, so a returning node gets its leaderships
//!   back soon but not all together. After an attempt a group is left alone for a while, and for a
//!   shorter time if the transfer failed.

use machine::ids::{GroupId, NodeId, Time};
use net::envelope::Fitness;
use raft::effects::Role;
use raft::membership::Member;
use raft::progress::{Flow, PeerStatus};

use crate::group::replica::Replica;
use crate::metrics::health::{is_unwell_beside, may_be_offered};
use crate::peers::distances::{Distances, REST_NS, Tenure};
use crate::peers::{Peer, Peers};
use crate::setup::Setup;

/// The time for which a node must have been alive before it receives a leadership, in nanoseconds.
const STEADY_NS: u64 = 1_000_000_000;
/// The interval between two checks while no transfer is in progress, in nanoseconds. Otherwise the
/// balancer checks at every heartbeat.
const PAUSE_NS: u64 = 1_000_000_000;
/// The maximum number of entries that a node may lack when a transfer to it is requested.
const LAG_MAX: u64 = 64;
/// The divisor for the number of a core's groups that may change their leader at once. The result is at least
/// `MOVES_MIN`.
const SHARE: usize = 100;
/// The divisor that replaces `SHARE` while this node is full or unhealthy.
const SHARE_FULL: usize = 10;
const MOVES_MIN: usize = 4;
/// The pause before a group is moved again after a transfer that failed, in nanoseconds.
const RETRY_NS: u64 = 10_000_000_000;
/// The longest pause between attempts while this node is full or unhealthy, in nanoseconds.
const RETRY_GIVING_UP_NS: u64 = 2_000_000_000;

/// The facts about this node that decide whether it should lead.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Standing {
    /// True if this node can take no writes.
    pub is_full: bool,
    /// True if some peer is so much healthier that it should lead instead.
    pub is_unwell: bool,
    /// This node's measured health.
    pub fitness: Fitness,
}

impl Standing {
    /// Returns whether this node should hand over every group that another node could lead.
    const fn is_to_give_up(&self) -> bool {
        self.is_full || self.is_unwell
    }
}

/// A leadership transfer that was requested and has not finished yet.
#[derive(Debug)]
struct Move {
    slot: u32,
    requested_at: Time,
    /// True if the transfer moves the leadership to a preferred node, and false if it relieves a
    /// full or unhealthy node.
    is_to_preferred: bool,
}

/// The state of one shard's leadership balancer.
#[derive(Debug, Default)]
pub(crate) struct Balance {
    /// The requested transfers whose outcome is not known yet.
    moving: Vec<Move>,
    /// For each slot, the earliest time at which the group may be moved again.
    resting: Vec<Time>,
    /// For each slot, how long this node has led the group. It is used only in clusters with
    /// high-latency links.
    tenures: Vec<Tenure>,
    pub(crate) distances: Distances,
    next: Time,
    cursor: usize,
}

impl Balance {
    /// Returns the leadership transfers to request, each as the group's slot and the new leader.
    /// Call it at every heartbeat.
    pub(crate) fn wanted(
        &mut self,
        replicas: &[Replica],
        peers: &Peers,
        setup: &Setup,
        standing: Standing,
        now: Time,
    ) -> Vec<(u32, NodeId)> {
        self.resting.resize(replicas.len(), Time(0));
        self.settle(replicas, setup, now);
        let gives_up = standing.is_to_give_up();
        if now < self.next && !gives_up {
            return Vec::new();
        }
        let share = replicas.len() / if gives_up { SHARE_FULL } else { SHARE };
        let most = share.max(MOVES_MIN).saturating_sub(self.moving.len());
        let is_meant_to_lead = setup.nodes[..setup.founders].contains(&setup.node);
        let by_distance = !gives_up && is_meant_to_lead && self.distances.is_wide(now);
        let mut wanted = Vec::new();
        let first = self.cursor;
        for step in 0..replicas.len() {
            if wanted.len() == most {
                break;
            }
            let slot = (first + step) % replicas.len();
            let replica = &replicas[slot];
            if gives_up {
                // The long pause after a balancing transfer must not keep a group on a failing node.
                self.resting[slot] = self.resting[slot].min(now.plus(RETRY_GIVING_UP_NS));
            }
            if replica.raft.role() != Role::Leader || now < self.resting[slot] {
                continue;
            }
            let target = if by_distance {
                self.tenures.resize(replicas.len(), Tenure::default());
                self.nearer(slot, replica, peers, setup, standing, now)
            } else {
                target(replica, peers, setup, standing, now)
            };
            if let Some(target) = target {
                let slot_number = slot as u32;
                wanted.push((slot_number, target));
                self.moving.push(Move {
                    slot: slot_number,
                    requested_at: now,
                    is_to_preferred: !gives_up,
                });
                // If the transfer has no effect, wait before trying again.
                self.resting[slot] = now.plus(RETRY_NS);
                self.cursor = slot + 1;
            }
        }
        if self.moving.is_empty() {
            self.next = now.plus(PAUSE_NS);
        }
        wanted
    }

    /// Returns the node that should take over this group according to the measured round-trip
    /// times, if there is one.
    fn nearer(
        &mut self,
        slot: usize,
        replica: &Replica,
        peers: &Peers,
        setup: &Setup,
        standing: Standing,
        now: Time,
    ) -> Option<NodeId> {
        let (raft, ranks) = (&replica.raft, replica.preferred_leaders(setup));
        let may_lead = |node: &NodeId| {
            *node == setup.node
                || (raft.membership().member(*node).is_some_and(Member::votes)
                    && is_well(*node, replica.group, peers, standing, now))
        };
        let candidates: Vec<NodeId> = ranks.filter(may_lead).collect();
        let better = self
            .distances
            .better(setup.node, &candidates, raft.membership());
        let target = self.tenures[slot].ends(raft.term(), better, now);
        // A high-latency link always has many entries in flight, so the allowed lag grows with the
        // number of uncommitted entries.
        target.filter(|node| {
            lag(replica, *node) <= LAG_MAX + 4 * (raft.last_index().0 - raft.commit().0)
        })
    }

    /// Forgets the transfers that have succeeded or timed out, and sets a long pause for groups
    /// that reached their preferred node.
    fn settle(&mut self, replicas: &[Replica], setup: &Setup, now: Time) {
        let resting = &mut self.resting;
        self.moving.retain(|transfer| {
            let slot = transfer.slot as usize;
            let has_moved = replicas[slot].raft.role() != Role::Leader;
            if has_moved && transfer.is_to_preferred {
                resting[slot] = now.plus(REST_NS);
            }
            // Raft abandons a transfer after an election timeout.
            !has_moved && now.since(transfer.requested_at) <= 2 * setup.election_timeout
        });
    }
}

/// Returns the node that should take over this group from this node, if there is one.
fn target(
    replica: &Replica,
    peers: &Peers,
    setup: &Setup,
    standing: Standing,
    now: Time,
) -> Option<NodeId> {
    let others = peers.nodes().count();
    let keeps_up = |node: NodeId| may_lead(replica, node) && lag(replica, node) <= LAG_MAX;
    let is_fit = |node: NodeId| peers.is_steady(node, now, STEADY_NS) && keeps_up(node);
    let mut by_rank = replica.by_rank(setup);
    if standing.is_full {
        return by_rank.find(|node| *node != setup.node && is_fit(*node));
    }
    if standing.is_unwell {
        let is_better = |peer: &Peer| {
            peer.is_reachable() && is_unwell_beside(standing.fitness, peer.fitness, others)
        };
        let target = replica.raft.membership().target();
        return by_rank.find(|node| {
            peers.of_group(replica.group, *node).is_some_and(is_better)
                && keeps_up(*node)
                && target.is_none_or(|target| target.lets_lead(*node))
        });
    }
    let preferred = by_rank.next()?;
    (is_well(preferred, replica.group, peers, standing, now) && keeps_up(preferred))
        .then_some(preferred)
}

/// Returns whether a peer is healthy and stable enough to receive a leadership that is moved only
/// for balance.
fn is_well(node: NodeId, group: GroupId, peers: &Peers, standing: Standing, now: Time) -> bool {
    let is_fit =
        |peer: &Peer| may_be_offered(peer.fitness, standing.fitness, peers.nodes().count());
    peers.of_group(group, node).is_some_and(is_fit) && peers.is_steady(node, now, STEADY_NS)
}

/// Returns the node that should lead this group when this node stops: the most up-to-date of the nodes that could take
/// over now.
pub(crate) fn successor(replica: &Replica, peers: &Peers, setup: &Setup) -> Option<NodeId> {
    let could = |node: &NodeId| {
        may_lead(replica, *node)
            && peers
                .of_group(replica.group, *node)
                .is_some_and(Peer::is_reachable)
    };
    let by_rank = replica.by_rank(setup).filter(could);
    by_rank.min_by_key(|node| lag(replica, *node))
}

/// Returns whether Raft would hand the group's leadership to a node. During a membership change or a repair, Raft may
/// refuse even the preferred node.
fn may_lead(replica: &Replica, node: NodeId) -> bool {
    let is_whole =
        |peer: PeerStatus| peer.live && !peer.damaged && !matches!(peer.flow, Flow::Snapshot(_));
    let progress = replica.raft.peers().find(|peer| peer.node == node);
    progress.is_some_and(is_whole) && replica.raft.membership().is_voter(node)
}

/// Returns the number of entries that a node lacks, as far as its leader knows.
fn lag(replica: &Replica, node: NodeId) -> u64 {
    let last = replica.raft.last_index().0;
    let peer = replica.raft.peers().find(|peer| peer.node == node);
    peer.map_or(u64::MAX, |peer| last.saturating_sub(peer.matched.0))
}
