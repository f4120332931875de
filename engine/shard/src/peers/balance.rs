//! Balances leadership: moves it to the nodes that the layout prefers, and away from one that is full, unhealthy or
//! stopping.
//!
//! - It only requests graceful transfers, to nodes that lack little of the group's log; consensus decides whether they
//!   succeed.
//! - The target must have been alive for a while, so that an unstable node gets nothing, and its log must have room. If
//!   this node is unhealthy (`health.rs`), any healthy node is accepted.
//! - Over long links the layout chooses only among the nodes that commit soonest (`distances.rs`).
//! - Only a share of the core's groups moves at once, so that a returning node gets its leaderships soon but not all
//!   together. After an attempt a group stays where it is for a while, shorter if the transfer failed.

use net::envelope::Fitness;
use raft::effects::Role;
use raft::ids::{NodeId, Time};
use raft::membership::Member;
use raft::progress::{Flow, PeerStatus};

use crate::group::replica::Replica;
use crate::metrics::health::{is_unwell_beside, may_be_offered};
use crate::peers::distances::{Distances, REST_NS, Tenure};
use crate::peers::{Peer, Peers};
use crate::setup::Setup;

/// How long the node that is to lead must have been alive.
const STEADY_NS: u64 = 1_000_000_000;
/// Between two looks while nothing is to be moved; otherwise every heartbeat brings one.
const PAUSE_NS: u64 = 1_000_000_000;
/// Entries that the next leader may lack at the time of the request.
const LAG_MAX: u64 = 64;
/// One in this many of a core's groups moves at once, and a few in any case.
const SHARE: usize = 100;
/// The same where this node cannot serve them at all.
const SHARE_FULL: usize = 10;
const MOVES_MIN: usize = 4;
/// When a group that did not move, or moved away from this node, may be moved again.
const RETRY_NS: u64 = 10_000_000_000;
/// The same if this node is unhealthy, which delays all its clients.
const RETRY_UNWELL_NS: u64 = 2_000_000_000;

/// The state of this node, as far as it matters for leadership.
#[derive(Clone, Copy, Debug)]
pub struct Standing {
    /// Its log has no room.
    pub is_full: bool,
    /// Some peer is so much better off that it should lead instead.
    pub is_unwell: bool,
    /// How it does, as measured.
    pub fitness: Fitness,
}

impl Standing {
    /// It should lead no group that another node could lead.
    const fn is_to_give_up(&self) -> bool {
        self.is_full || self.is_unwell
    }
}

/// A group with a requested transfer.
#[derive(Debug)]
struct Move {
    slot: u32,
    asked_at: Time,
    /// Moves a leadership to its preferred node, rather than away from this one.
    is_home: bool,
}

/// One per shard.
#[derive(Debug, Default)]
pub struct Balance {
    /// Requested transfers with an unknown outcome.
    moving: Vec<Move>,
    /// By group: not to be moved before.
    resting: Vec<Time>,
    /// By group, in a cluster with long links.
    tenures: Vec<Tenure>,
    pub(crate) distances: Distances,
    next: Time,
    cursor: usize,
}

impl Balance {
    /// The transfers to request. Call it at every heartbeat.
    pub fn wanted<M>(
        &mut self,
        replicas: &[Replica<M>],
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
            if replica.raft.role() != Role::Leader || now < self.resting[slot] {
                continue;
            }
            let target = if by_distance {
                self.tenures.resize(replicas.len(), Tenure::default());
                self.nearer((slot, replica), peers, setup, standing, now)
            } else {
                target(replica, peers, setup, standing, now)
            };
            if let Some(target) = target {
                let slot_number = slot as u32;
                wanted.push((slot_number, target));
                self.moving.push(Move {
                    slot: slot_number,
                    asked_at: now,
                    is_home: !gives_up,
                });
                // After a request without effect, wait before the next one.
                self.resting[slot] = now.plus(if standing.is_unwell {
                    RETRY_UNWELL_NS
                } else {
                    RETRY_NS
                });
                self.cursor = slot + 1;
            }
        }
        if self.moving.is_empty() {
            self.next = now.plus(PAUSE_NS);
        }
        wanted
    }

    /// The node that should lead this group because of the distances.
    fn nearer<M>(
        &mut self,
        (slot, replica): (usize, &Replica<M>),
        peers: &Peers,
        setup: &Setup,
        standing: Standing,
        now: Time,
    ) -> Option<NodeId> {
        let (raft, ranks) = (
            &replica.raft,
            setup.by_rank(replica.group).take(setup.founders),
        );
        let may_lead = |node: &NodeId| {
            *node == setup.node
                || (raft
                    .membership()
                    .member(*node)
                    .is_some_and(Member::may_lead)
                    && is_well(*node, peers, standing, now))
        };
        let candidates: Vec<NodeId> = ranks.filter(may_lead).collect();
        let better = self
            .distances
            .better(setup.node, &candidates, raft.membership());
        let target = self.tenures[slot].ends(raft.term(), better, now);
        // Over a long link much is always in flight: a node may lack a few commit times of entries.
        target.filter(|node| {
            lag(replica, *node) <= LAG_MAX + 4 * (raft.last_index().0 - raft.commit().0)
        })
    }

    /// Determines the outcome of requested transfers.
    fn settle<M>(&mut self, replicas: &[Replica<M>], setup: &Setup, now: Time) {
        let resting = &mut self.resting;
        self.moving.retain(|asked| {
            let slot = asked.slot as usize;
            let has_moved = replicas[slot].raft.role() != Role::Leader;
            if has_moved && asked.is_home {
                resting[slot] = now.plus(REST_NS);
            }
            // A transfer ends by itself after an election timeout.
            !has_moved && now.since(asked.asked_at) <= 2 * setup.election_timeout
        });
    }
}

/// The node that should lead this group in place of this one.
fn target<M>(
    replica: &Replica<M>,
    peers: &Peers,
    setup: &Setup,
    standing: Standing,
    now: Time,
) -> Option<NodeId> {
    let others = peers.iter().count();
    let keeps_up = |node: NodeId| lag(replica, node) <= LAG_MAX;
    let is_fit = |node: NodeId| peers.is_steady(node, now, STEADY_NS) && keeps_up(node);
    let mut by_rank = setup.by_rank(replica.group);
    if standing.is_full {
        return by_rank.find(|node| *node != setup.node && is_fit(*node));
    }
    if standing.is_unwell {
        let is_better = |peer: &Peer| {
            peer.is_reachable() && is_unwell_beside(standing.fitness, peer.fitness, others)
        };
        return by_rank.find(|node| peers.get(*node).is_some_and(is_better) && keeps_up(*node));
    }
    let preferred = setup.preferred(replica.group);
    (is_well(preferred, peers, standing, now) && keeps_up(preferred)).then_some(preferred)
}

/// Whether a peer may be offered a leadership without need.
fn is_well(node: NodeId, peers: &Peers, standing: Standing, now: Time) -> bool {
    let is_fit = |peer: &Peer| may_be_offered(peer.fitness, standing.fitness, peers.iter().count());
    peers.get(node).is_some_and(is_fit) && peers.is_steady(node, now, STEADY_NS)
}

/// The successor for this group when this node stops: of those that could take over now, the one that lacks the least.
pub(crate) fn successor<M>(replica: &Replica<M>, peers: &Peers, setup: &Setup) -> Option<NodeId> {
    let members = replica.raft.membership();
    let could = |node: &NodeId| {
        let progress = replica.raft.peers().find(|peer| peer.node == *node);
        let is_whole = |peer: &PeerStatus| {
            peer.live && !peer.damaged && !matches!(peer.flow, Flow::Snapshot(_))
        };
        progress.as_ref().is_some_and(is_whole)
            && members.member(*node).is_some_and(Member::may_lead)
            && peers.get(*node).is_some_and(Peer::is_reachable)
    };
    let by_rank = setup.by_rank(replica.group).filter(could);
    by_rank.min_by_key(|node| lag(replica, *node))
}

/// Entries that a node lacks, as far as its leader knows.
fn lag<M>(replica: &Replica<M>, node: NodeId) -> u64 {
    let last = replica.raft.last_index().0;
    let peer = replica.raft.peers().find(|peer| peer.node == node);
    peer.map_or(u64::MAX, |peer| last.saturating_sub(peer.matched.0))
}
