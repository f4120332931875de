//! Holds back the replies to writes for which a client or a rule demands more copies than a commit
//! needs.
//!
//! - Only the reply waits. The entry is applied as usual, and other clients can see its effect.
//! - If the copies are not made in time, the client learns that the outcome is unknown, and repeats
//!   its request.

use raft::effects::Role;
use raft::ids::Time;

use crate::group::Groups;
use crate::group::replica::Asked;
use crate::mutants::{Mutant, is_planted};
use crate::peers::placement::Placements;
use crate::turn::reply::{Replies, Status};

/// The maximum number of replies that one core holds back. `HELD_BYTES_MAX` limits their bytes.
const HELD_MAX: usize = 4096;
const HELD_BYTES_MAX: usize = 64 << 20;

/// Sends the held replies whose entries have enough copies. Answers "unavailable" for those that
/// have waited `timeout` nanoseconds, exceed the limits, or whose group this node no longer leads.
pub(crate) fn release<M>(
    replies: &mut Replies,
    groups: &Groups<M>,
    placements: &Placements,
    timeout: u64,
    now: Time,
) {
    let mut bytes = 0;
    for held in std::mem::take(&mut replies.held) {
        let Asked {
            index,
            connection,
            head,
            stamps,
        } = held.request;
        let raft = &groups.replicas[groups.slots[&held.group] as usize].raft;
        let holders = || {
            raft.peers()
                .filter(|peer| !peer.damaged && peer.matched >= index)
                .map(|peer| peer.node)
        };
        let has_copies = held
            .durability
            .is_none_or(|one| one.is_met_by(holders().map(|node| node.0)));
        let has_sites =
            || held.sites == 0 || placements.count_sites(raft.id(), holders()) >= held.sites.into();
        let has_room = replies.held.len() < HELD_MAX && bytes < HELD_BYTES_MAX;
        if has_copies && (has_sites() || is_planted(Mutant::SitesNotAwaited))
            || is_planted(Mutant::CopiesNotAwaited)
        {
            replies.answer(connection, &head, held.position, held.body, stamps);
        } else if raft.role() == Role::Leader && now.since(stamps.applied) < timeout && has_room {
            bytes += held.body.len();
            replies.held.push(held);
        } else {
            replies.refuse(connection, &head, Status::Unavailable, raft.leader());
        }
    }
}
