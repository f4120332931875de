//! Decides each group's format level, which determines the formats and operations that the group
//! may use.
//!
//! - Entries carry the level, so all replicas switch at the same entry. The level never decreases.
//! - Every new entry carries at least [`machine::levels::LEVEL_MIN`]. A group with older data thus reaches that level
//!   at the first entry of its leader's term, which precedes every write and every linearizable read. A crash cannot
//!   leave that half done, because the next leader's first entry does the same.
//! - A group rises further only by an upgrade command, which names the level in its target
//!   configuration. Until then, the cluster can return to the previous version.
//! - Once a group of this core has reached a level, nodes whose versions do not support it are
//!   refused.

use bytes::Bytes;
use machine::ids::Time;
use net::transport::{PeerChange, Transport};
use raft::effects::Role;

use crate::group::Groups;
use crate::group::entry::{Entry, EntryHead, EntryKind};
use crate::shard::membership::Members;
use crate::turn::{Turn, decide};

impl Members {
    /// Raises each group to the level of its target configuration, and makes the transport refuse
    /// peers that do not support it.
    pub(super) fn follow_levels(&mut self, groups: &mut Groups, transport: &mut dyn Transport) {
        let mut highest = 0;
        for replica in &mut groups.replicas {
            if let Some(target) = replica.known_membership().target() {
                replica.reach(target.level);
            }
            highest = highest.max(replica.writes);
        }
        if highest > self.level_required {
            self.level_required = highest;
            transport.change_peers(PeerChange::Require(highest));
        }
    }
}

/// Proposes an empty entry in each idle group whose state machine has not reached the group's
/// level yet.
///
/// A state machine learns the level from an entry, and refuses the operations of that level
/// until then. Without the empty entry, a client could never send the first such operation.
pub(super) fn announce_levels(groups: &mut Groups, turn: &mut Turn, now: Time) {
    for (slot, replica) in (0..).zip(&mut groups.replicas) {
        let is_due = replica.is_rising()
            && replica.raft.role() == Role::Leader
            && replica.applied == replica.raft.last_index();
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
