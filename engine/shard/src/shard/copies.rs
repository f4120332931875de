//! Tracks the groups that live on other nodes, and deletes this node's copies of them. It is idle
//! unless the cluster keeps each group on only some nodes of a [pool](raft::pool).

pub(crate) mod announcements;
pub(crate) mod vacating;

use machine::ids::GroupId;
use machine::state_machine::StateMachine;

use self::announcements::Announcer;
use self::vacating::Vacating;

/// Makes the empty state machine of a group.
pub(crate) type MakeMachine = Box<dyn FnMut(GroupId) -> Box<dyn StateMachine>>;

/// One shard's state for a cluster in which only some of the nodes store each group.
#[derive(Default)]
pub(crate) struct Copies {
    pub(super) announcer: Announcer,
    pub(super) vacating: Vacating,
    /// Creates the empty state machine for a replica whose group has moved to other nodes. If it is
    /// `None`, such a replica keeps its data.
    pub(super) make_machine: Option<MakeMachine>,
}
