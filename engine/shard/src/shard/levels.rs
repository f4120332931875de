//! Levels: which formats and operations the groups may use.
//!
//! - A group rises by an order (`orders.rs`). Without one it rises only once, at its founding, to
//!   the level of the oldest program that formatted a node. So a new cluster has everything, and an
//!   old one can go back to its program until it is ordered.
//! - A new disk in an old cluster is formatted by a newer program too. Therefore the rise needs a
//!   founder: a node that still has the disk with which the cluster began.
//! - Entries carry the level, so all replicas change at the same one. It never falls.
//! - Once a group of this core has a level, nodes whose programs do not know it are refused.

use bytes::Bytes;
use net::transport::{PeerChange, Transport};
use raft::config::Damage;
use raft::effects::Role;
use raft::ids::{Index, NodeId, Time};
use raft::state_machine::StateMachine;
use wal::Device;

use crate::group::entry::{Entry, EntryHead, EntryKind, LEVEL};
use crate::group::replica::Replica;
use crate::mutants::{Mutant, is_planted};
use crate::peers::Peer;
use crate::shard::Shard;
use crate::turn::decide;

/// Among the flags of a position: all that programs of level 1 say, and hear. They allow it unasked.
const READS_PACKED: u8 = 4;

impl<D: Device, T: Transport, M: StateMachine> Shard<D, T, M> {
    /// Groups rise no higher than this without an order. Call it before the first turn.
    pub fn hold_level(&mut self, level: u8) {
        self.members.level_unasked = level.min(LEVEL);
    }

    /// What this node says of levels in the flags of its position.
    pub(super) fn own_levels(&self) -> u64 {
        let (allowed, is_founder) = (self.members.level_unasked, self.members.is_founder);
        u32::from_le_bytes([READS_PACKED, LEVEL, allowed, is_founder.into()]).into()
    }

    pub(super) fn peer_told_levels(&mut self, node: NodeId, flags: u64) {
        let told = match flags.to_le_bytes() {
            [flags, 0, ..] if flags & READS_PACKED > 0 => (1, 1, false),
            [_, level, allowed, founder, ..] => (level, allowed, founder & 1 > 0),
        };
        if let Some(peer) = self.cluster.peers.get_mut(node)
            && (peer.level, peer.level_unasked, peer.is_founder) != told
        {
            (peer.level, peer.level_unasked, peer.is_founder) = told;
            self.look_at_levels();
        }
    }

    /// Sets the level of each group's next entries.
    pub(super) fn look_at_levels(&mut self) {
        let is_founder = self.has_founding_disk();
        self.members.is_founder = is_founder;
        let peers = &self.cluster.peers;
        let has_founder = is_founder || peers.iter().any(|peer| peer.is_founder);
        let allowed = peers.iter().map(|peer| peer.level_unasked);
        let allowed = allowed.fold(self.members.level_unasked, u8::min);
        let is_old = |peer: &Peer| peer.level > 0 && peer.level_unasked == 0;
        let may_be_new = self.members.level_unasked > 0
            && !peers.iter().any(is_old)
            && (has_founder || peers.iter().any(|peer| !peer.is_up()));
        let mut highest = 0;
        for replica in &mut self.groups.replicas {
            if let Some(target) = replica.committed_membership().target() {
                replica.reach(target.level);
            } else if has_founder && has_never_risen(replica, is_founder)
                || is_planted(Mutant::NewDisksRaiseLevel)
            {
                replica.reach(allowed);
            }
            replica.may_be_new = may_be_new;
            highest = highest.max(replica.writes);
        }
        if highest > self.members.level_required {
            self.members.level_required = highest;
            self.io.transport.change_peers(PeerChange::Require(highest));
        }
    }

    /// Returns true once it is certain that this node's disk has not replaced another one.
    fn has_founding_disk(&mut self) -> bool {
        let is_certain = |replica: &Replica<M>| {
            !replica.raft.is_unconfirmed() && replica.raft.damage() != Damage::Votes
        };
        !self.note_youth() && self.groups.replicas.iter().all(is_certain)
    }

    /// Proposes an empty entry in each idle group whose state machine is below its level.
    ///
    /// A machine learns the level from an entry, and refuses the operations of that level until
    /// then. Without this entry a client could not write the first one.
    pub(super) fn announce_levels(&mut self, now: Time) {
        for (slot, replica) in (0..).zip(&mut self.groups.replicas) {
            // Programs of level 1 look for a level in commands only.
            let is_due = replica.writes > replica.level.max(1)
                && replica.raft.role() == Role::Leader
                && replica.applied == replica.raft.last_index()
                && !is_planted(Mutant::LateNodeHoldsLevel);
            if is_due && let Ok(range) = replica.raft.propose(1, 0) {
                let head = EntryHead::made(replica.raft.commit(), 0, EntryKind::Empty);
                self.turn.stash.push_back(Entry {
                    index: *range.start(),
                    term: replica.raft.term(),
                    head: head.at_level(replica.writes),
                    payload: Bytes::new(),
                    payload_crc: crc32fast::hash(&[]),
                });
                decide::carry(replica, slot, &mut self.turn, now);
            }
        }
    }
}

/// Returns true if this replica knows that its group has no level yet. Only a founder with an
/// empty log can know that, or a leader that has applied all entries of earlier terms.
fn has_never_risen<M>(replica: &Replica<M>, is_founder: bool) -> bool {
    let raft = &replica.raft;
    let next = replica.applied.next().min(raft.last_index());
    let is_current = raft.role() == Role::Leader && raft.term_at(next) == Some(raft.term());
    let is_empty = is_founder && raft.last_index() == Index(0);
    replica.writes == 0 && !replica.is_void && (is_current || is_empty)
}
