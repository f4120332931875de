//! Lists the groups of a core that have unfinished cross-group transactions. The node's resolver uses
//! the list to finish those whose coordinator has disappeared.
//!
//! The request has the operation [`UNFINISHED`] and no body, and may be addressed to any group of the core. The reply
//! has two u64 values for each listed group, which are its number and its current time. That is the time that the group
//! uses for its timestamps, and it may differ from this node's clock. For a group that lives on other nodes, the values
//! come from its leader's last announcement.

use machine::ids::Time;
use net::request::RequestHead;
use net::transport::ConnectionId;

use crate::group::Groups;
use crate::group::replica::Stamps;
pub use crate::operations::UNFINISHED;
use crate::turn::Turn;
use crate::turn::reply::Position;

pub(crate) fn answer(
    groups: &mut Groups,
    turn: &mut Turn,
    connection: ConnectionId,
    head: &RequestHead,
    slot: u32,
    now: Time,
    wall: u64,
) {
    let replicas = &mut groups.replicas;
    let body = replicas
        .iter_mut()
        .filter(|one| match one.announcement() {
            Some(announced) => announced.is_unfinished,
            None => one.machine.hooks().waiting.is_unfinished(),
        })
        .flat_map(|one| [one.group.0, one.entry_time(now, wall)])
        .flat_map(u64::to_le_bytes)
        .collect();
    let addressed = &replicas[slot as usize];
    let position = Position::applied(addressed);
    let stamps = Stamps::without_entry(now, now);
    (turn.replies).answer(connection, head, position, body, stamps);
    turn.replies.count_last();
}
