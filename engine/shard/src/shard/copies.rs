//! Follows the groups that live on other nodes, and gives up this node's copies of them. It is idle
//! unless the cluster has a [pool](raft::pool).

pub(crate) mod announcements;
pub(crate) mod vacating;

use raft::ids::GroupId;

use self::announcements::Announcer;
use self::vacating::Vacating;

/// Makes the empty state machine of a group.
pub(crate) type MakeMachine<M> = Box<dyn FnMut(GroupId) -> M>;

/// One shard's state for groups that live on some of the nodes.
pub(crate) struct Copies<M> {
    pub(super) announcer: Announcer,
    pub(super) vacating: Vacating,
    /// Without this function, a replica keeps its data when its group has left.
    pub(super) make_machine: Option<MakeMachine<M>>,
}

impl<M> Default for Copies<M> {
    fn default() -> Self {
        Self {
            announcer: Announcer::default(),
            vacating: Vacating::default(),
            make_machine: None,
        }
    }
}
