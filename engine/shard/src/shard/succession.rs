//! Ranks the followers of a group as its leader's successors, which decides who campaigns first.
//!
//! Each follower computes the order from facts that all of them share, so no message is needed. If their
//! views differ, two may campaign together, which costs time but never safety.

use net::transport::Transport;
use raft::ids::{NodeId, Time};
use raft::state_machine::StateMachine;
use wal::Device;

use crate::metrics::health::lacks_links;
use crate::shard::Shard;
use crate::turn::decide;

impl<D: Device, T: Transport, M: StateMachine> Shard<D, T, M> {
    /// Starts the short election timers of the groups whose leader's connection has closed.
    pub(super) fn lose_leader(&mut self, node: NodeId, now: Time) {
        for slot in 0..self.groups.replicas.len() {
            if self.groups.replicas[slot].raft.leader() == Some(node) {
                self.rank_as_successor(slot);
                let replica = &mut self.groups.replicas[slot];
                replica.raft.peer_closed(node, now);
                decide::carry(replica, slot as u32, &mut self.turn, now);
            }
        }
    }

    /// Sets this node's rank in a group that another node leads. Call it before the group's election timer
    /// is set.
    ///
    /// The followers exchange their places in the order of preference. Those that are fit to lead come first,
    /// and among them those at another site than the leader's, which may be failing as a whole.
    pub(super) fn rank_as_successor(&mut self, slot: usize) {
        let (own, replica) = (self.setup.node, &self.groups.replicas[slot]);
        let Some(leader) = replica.raft.leader().filter(|leader| *leader != own) else {
            return;
        };
        let (peers, placements) = (&self.cluster.peers, &self.cluster.placements);
        let others = peers.iter().count();
        let is_fit = |node: NodeId| match peers.get(node) {
            None => {
                !self.is_outside(replica) && !lacks_links(self.metrics.health.fitness(), others)
            }
            Some(peer) => {
                peer.is_up()
                    && self.cluster.permits_peer(&replica.machine, node)
                    && !lacks_links(peer.fitness, others)
            }
        };
        let site = |node| placements.named_site_of(own, node);
        let is_beside_leader = |node| site(node).is_some() && site(node) == site(leader);
        let preferred = (0..).zip(self.setup.by_rank(replica.group).take(self.setup.founders));
        let (ranks, mut followers): (Vec<u32>, Vec<NodeId>) =
            preferred.filter(|(_, node)| *node != leader).unzip();
        followers.sort_by_key(|node| (!is_fit(*node), is_beside_leader(*node)));
        if let Some(place) = followers.iter().position(|node| *node == own) {
            // Rank 0 would campaign while the others still give the leader its grace.
            let has_grace = self.cluster.liveness.grace(leader).as_leader > 0
                && peers
                    .get(leader)
                    .is_some_and(|peer| peer.connection.is_some());
            let rank = if has_grace {
                place as u32 + 1
            } else {
                ranks[place]
            };
            self.groups.replicas[slot].raft.set_rank(rank);
        }
    }
}
