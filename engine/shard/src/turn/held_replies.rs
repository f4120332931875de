//! Holds back the replies to writes for which a client or a rule demands more copies than a commit
//! needs.
//!
//! - Only the reply waits. The entry is applied as usual, and other clients can see its effect.
//! - If the copies are not made in time, the client learns that the outcome is unknown, and repeats
//!   its request.

use machine::ids::Time;
use machine::residency::Residency;
use net::request::RequestHead;
use raft::effects::Role;

use crate::group::Groups;
use crate::group::replica::{Asked, Replica, Stamps};
use crate::mutants::{Mutant, is_planted};
use crate::peers::placement::Placements;
use crate::turn::reply::{Replies, Status};

/// The maximum number of replies that one core holds back. `HELD_BYTES_MAX` limits their bytes.
const HELD_MAX: usize = 4096;
const HELD_BYTES_MAX: usize = 64 << 20;

/// Returns whether a leader should defer a write, because its reply would wait for more sites than are alive. The
/// write would otherwise block its session, which other calls share.
#[inline]
pub(crate) fn lacks_sites(
    replica: &Replica,
    placements: &Placements,
    head: &RequestHead,
    payload: &[u8],
) -> bool {
    let (raft, machine) = (&replica.raft, &replica.machine);
    let most = machine
        .hooks()
        .placement
        .residency()
        .map_or(0, Residency::sites_max);
    if most == 0 || raft.role() != Role::Leader {
        return false;
    }
    let alive = live_sites(replica, placements);
    alive < most.into()
        && alive
            < machine
                .hooks()
                .admitting
                .expected_sites(head.operation, payload)
                .into()
}

/// Returns the number of sites to which a leader can currently replicate an entry.
pub(crate) fn live_sites(leader: &Replica, placements: &Placements) -> usize {
    let live = leader
        .raft
        .peers()
        .filter(|peer| peer.live && !peer.damaged);
    placements.count_sites(leader.raft.id(), live.map(|peer| peer.node))
}

/// Sends the held replies whose entries have enough copies.
///
/// Answers "unavailable" instead if a reply has waited `timeout` nanoseconds, if it exceeds the limits, or if this node
/// no longer leads its group.
pub(crate) fn release(
    replies: &mut Replies,
    groups: &Groups,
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
            // The wait for further copies counts as a part of the stage `replicate`.
            let held_ns = now.since(stamps.applied);
            let stamps = Stamps {
                committed: stamps.committed.plus(held_ns),
                applied: stamps.applied.plus(held_ns),
                ..stamps
            };
            replies.answer(connection, &head, held.position, held.body, stamps);
        } else if raft.role() == Role::Leader && now.since(stamps.applied) < timeout && has_room {
            bytes += held.body.len();
            replies.held.push(held);
        } else {
            replies.refuse(connection, &head, Status::Unavailable, raft.leader());
        }
    }
}
