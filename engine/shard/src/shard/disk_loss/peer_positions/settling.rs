//! Decides when a node's log counts as complete, so that the watermarks beside the log can record
//! that.
//!
//! No leader repairs the replica of a group that this node has not joined. Such a replica is marked
//! as having lost its votes. Otherwise it would stay unconfirmed, and the node's other replicas
//! would need the peers' confirmation again at every start.

use machine::ids::Time;
use raft::config::Damage;
use raft::raft::Raft;

use crate::group::Groups;
use crate::shard::disk_loss::peer_positions::PeerPositions;
use crate::turn::{Turn, decide};

fn is_sure(raft: &Raft) -> bool {
    !raft.is_unconfirmed() && raft.damage() != Damage::Votes && !raft.is_below_floor()
}

fn is_member(raft: &Raft) -> bool {
    raft.membership().member(raft.id()).is_some()
}

impl PeerPositions {
    /// Returns whether every replica is known to be complete or has recorded its loss, so that none
    /// needs the peers' confirmation any more.
    pub(super) fn settle_replicas(
        &mut self,
        groups: &mut Groups,
        turn: &mut Turn,
        now: Time,
    ) -> bool {
        let replicas = &mut groups.replicas;
        let has_joined = (replicas.iter()).any(|one| is_member(&one.raft) && is_sure(&one.raft));
        let lacks_witnesses = self.peers.iter().any(|peer| peer.abstains);
        let mut is_settled = true;
        for (slot, replica) in (0..).zip(replicas) {
            let is_outside = has_joined && !is_member(&replica.raft) || replica.is_outside();
            if is_outside && lacks_witnesses && replica.raft.is_unconfirmed() {
                replica.raft.lose_votes(now);
                decide::carry(replica, slot, turn, now);
            }
            let raft = &replica.raft;
            is_settled &=
                is_sure(raft) || is_outside && !raft.is_unconfirmed() && raft.keeps_term_and_vote();
        }
        is_settled
    }
}
