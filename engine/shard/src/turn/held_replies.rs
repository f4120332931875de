//! Replies to writes that wait for more copies than their commit needs.
//!
//! - Only the reply waits: the entry is applied, and others see it.
//! - If the copies do not come in time, the outcome is unknown to the client, which repeats its request.

use raft::effects::Role;
use raft::ids::Time;

use crate::group::Groups;
use crate::group::replica::Asked;
use crate::mutants::{Mutant, is_planted};
use crate::turn::reply::{Replies, Status};

/// Replies that one core holds, and their bytes.
const HELD_MAX: usize = 4096;
const HELD_BYTES_MAX: usize = 64 << 20;

/// Sends the replies whose entries have their copies, and gives up those that have waited for `patience` nanoseconds.
pub(crate) fn release<M>(replies: &mut Replies, groups: &Groups<M>, patience: u64, now: Time) {
    let mut bytes = 0;
    for held in std::mem::take(&mut replies.held) {
        let Asked {
            index,
            connection,
            head,
            stamps,
        } = held.asked;
        let raft = &groups.replicas[groups.slots[&held.group] as usize].raft;
        let holders = raft
            .peers()
            .filter(|peer| !peer.damaged && peer.matched >= index);
        let has_room = replies.held.len() < HELD_MAX && bytes < HELD_BYTES_MAX;
        if held.durability.is_met_by(holders.map(|peer| peer.node.0))
            || is_planted(Mutant::CopiesNotAwaited)
        {
            replies.answer(connection, &head, held.position, held.body, stamps);
        } else if raft.role() == Role::Leader && now.since(stamps.applied) < patience && has_room {
            bytes += held.body.len();
            replies.held.push(held);
        } else {
            replies.refuse(connection, &head, Status::Unavailable, raft.leader());
        }
    }
}
