//! Decides each group's format level, which determines the formats and operations that the group
//! may use.
//!
//! - A group's level is raised by an upgrade command. Without one it rises only once, when the
//!   cluster is founded, to the level of the oldest version that formatted a node. So a new cluster
//!   has all features, and an old cluster can be downgraded until the operator upgrades it.
//! - A replacement disk in an old cluster is formatted by a newer version too. The automatic rise
//!   therefore needs a *founder*, which is a node that still has the disk with which the cluster
//!   began.
//! - Entries carry the level, so all replicas switch at the same entry. The level never decreases.
//! - Once a group of this core has reached a level, nodes whose versions do not support it are
//!   refused.

use bytes::Bytes;
use net::transport::{ConnectionId, PeerChange};
use raft::config::Damage;
use raft::effects::Role;
use raft::ids::{Index, Time};
use raft::raft::Raft;
use raft::state_machine::StateMachine;

use crate::group::Groups;
use crate::group::entry::{Entry, EntryHead, EntryKind, LEVEL};
use crate::group::replica::Replica;
use crate::io::DynIo;
use crate::mutants::{Mutant, is_planted};
use crate::peers::Peer;
use crate::shard::disk_loss::peer_positions::PeerPositions;
use crate::shard::membership::Members;
use crate::shard::shared_state::SharedState;
use crate::turn::{Turn, decide};

/// The flag, in a node's report of its log position, that says that the sender can read packed entries.
/// Versions that support only format level 1 send and understand no other level information. The flag
/// allows groups to reach level 1 without an upgrade command.
const READS_PACKED: u8 = 4;

impl Members {
    /// Returns the flags with which a position report announces this node's highest level, the
    /// level that it allows without an upgrade command, and whether it is a founder.
    pub(crate) fn own_levels(&self) -> u64 {
        let (allowed, is_founder) = (self.automatic_level, self.is_founder);
        u32::from_le_bytes([READS_PACKED, LEVEL, allowed, is_founder.into()]).into()
    }

    pub(crate) fn receive_levels(
        &mut self,
        shared: &mut SharedState<impl StateMachine>,
        positions: &mut PeerPositions,
        io: &mut DynIo<'_>,
        connection: ConnectionId,
        flags: u64,
    ) {
        let reported = match flags.to_le_bytes() {
            [flags, 0, ..] if flags & READS_PACKED > 0 => (1, 1, false),
            [_, level, allowed, founder, ..] => (level, allowed, founder & 1 > 0),
        };
        if let Some(peer) = shared.cluster.peers.by_connection(connection)
            && (peer.level, peer.automatic_level, peer.is_founder) != reported
        {
            (peer.level, peer.automatic_level, peer.is_founder) = reported;
            self.look_at_levels(shared, positions, io);
        }
    }

    /// Sets the level of each group's next entries, and makes the transport refuse peers that do
    /// not support it.
    pub(crate) fn look_at_levels(
        &mut self,
        shared: &mut SharedState<impl StateMachine>,
        positions: &mut PeerPositions,
        io: &mut DynIo<'_>,
    ) {
        let is_certain = |raft: &Raft| !raft.is_unconfirmed() && raft.damage() != Damage::Votes;
        // A node is a founder once it is certain that its disk has not replaced another one.
        let is_founder = !positions.note_newer_disk(shared, io.wal)
            && (shared.groups.replicas.iter()).all(|one| is_certain(&one.raft));
        self.is_founder = is_founder;
        let peers = &shared.cluster.peers;
        let has_founder = is_founder || peers.iter().any(|peer| peer.is_founder);
        let allowed = peers.nodes().map(|peer| peer.automatic_level);
        let allowed = allowed.fold(self.automatic_level, u8::min);
        let is_old = |peer: &Peer| peer.level > 0 && peer.automatic_level == 0;
        let may_be_new = self.automatic_level > 0
            && !peers.iter().any(is_old)
            && (has_founder || peers.nodes().any(|peer| !peer.is_up()));
        let mut highest = 0;
        for replica in &mut shared.groups.replicas {
            if let Some(target) = replica.known_membership().target() {
                replica.reach(target.level);
            } else if has_founder && has_never_risen(replica, is_founder)
                || is_planted(Mutant::NewDisksRaiseLevel)
            {
                replica.reach(allowed);
            }
            replica.may_be_new = may_be_new;
            highest = highest.max(replica.writes);
        }
        if highest > self.level_required {
            self.level_required = highest;
            io.transport.change_peers(PeerChange::Require(highest));
        }
    }
}

/// Proposes an empty entry in each idle group whose state machine has not reached the group's
/// level yet.
///
/// A state machine learns the level from an entry, and refuses the operations of that level
/// until then. Without the empty entry, a client could never send the first such operation.
pub(super) fn announce_levels(groups: &mut Groups<impl StateMachine>, turn: &mut Turn, now: Time) {
    for (slot, replica) in (0..).zip(&mut groups.replicas) {
        // Format level 1 needs no empty entry, because versions that support only that level read
        // the level only from command entries.
        let is_due = replica.writes > replica.level.max(1)
            && replica.raft.role() == Role::Leader
            && replica.applied == replica.raft.last_index()
            && !is_planted(Mutant::LateNodeHoldsLevel);
        if is_due && let Ok(range) = replica.raft.propose(1, 0) {
            let head = EntryHead::made(replica.raft.commit(), 0, EntryKind::Empty);
            turn.stash.push_back(Entry {
                index: *range.start(),
                term: replica.raft.term(),
                head: head.at_level(replica.writes),
                payload: Bytes::new(),
                payload_crc: crc32fast::hash(&[]),
            });
            decide::carry(replica, slot, turn, now);
        }
    }
}

/// Returns true if this replica knows that its group's format level was never raised. Only a
/// founding node with an empty log can know that, or a leader that has applied all entries of
/// earlier terms.
fn has_never_risen<M>(replica: &Replica<M>, is_founder: bool) -> bool {
    let raft = &replica.raft;
    let next = replica.applied.next().min(raft.last_index());
    let is_current = raft.role() == Role::Leader && raft.term_at(next) == Some(raft.term());
    let is_empty = is_founder && raft.last_index() == Index(0);
    replica.writes == 0 && !replica.is_void && (is_current || is_empty)
}
