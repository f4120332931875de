//! Levels: which formats and operations the groups may use.
//!
//! - A group rises by an order (`orders.rs`), or by itself to the level that all nodes allow unasked: that of the program
//!   that formatted them. So a new cluster has everything, and an old one can go back to its program until it is ordered.
//! - Entries carry the level, so all replicas change at the same one. It never falls.
//! - Once a group of this core has a level, nodes whose programs do not know it are refused.

use net::transport::{PeerChange, Transport};
use raft::ids::NodeId;
use raft::state_machine::StateMachine;
use wal::Device;

use crate::group::entry::LEVEL;
use crate::shard::Shard;

/// Among the flags of a position: all that programs of level 1 say, and hear. They allow it unasked.
const READS_PACKED: u8 = 4;

impl<D: Device, T: Transport, M: StateMachine> Shard<D, T, M> {
    /// Groups rise no higher than this without an order. Call it before the first turn.
    pub fn hold_level(&mut self, level: u8) {
        self.members.level_unasked = level.min(LEVEL);
    }

    /// What this node says of levels in the flags of its position.
    pub(super) fn own_levels(&self) -> u64 {
        u32::from_le_bytes([READS_PACKED, LEVEL, self.members.level_unasked, 0]).into()
    }

    pub(super) fn peer_told_levels(&mut self, node: NodeId, flags: u64) {
        let told = match flags.to_le_bytes() {
            [flags, 0, ..] if flags & READS_PACKED > 0 => (1, 1),
            [_, level, unasked, ..] => (level, unasked),
        };
        if let Some(peer) = self.cluster.peers.get_mut(node)
            && (peer.level, peer.level_unasked) != told
        {
            (peer.level, peer.level_unasked) = told;
            self.look_at_levels();
        }
    }

    pub(super) fn look_at_levels(&mut self) {
        let peers = self.cluster.peers.iter().map(|peer| peer.level_unasked);
        let unasked = peers.fold(self.members.level_unasked, u8::min);
        let mut highest = 0;
        for replica in &mut self.groups.replicas {
            let target = replica.committed_membership().target();
            replica.reach(target.map_or(unasked, |target| target.level));
            highest = highest.max(replica.writes);
        }
        if highest > self.members.level_required {
            self.members.level_required = highest;
            self.io.transport.change_peers(PeerChange::Require(highest));
        }
    }
}
