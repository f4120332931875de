//! Administrative operations, which transfer leadership, change members or quorums, or stop the
//! core.
//!
//! - They are called between two turns of the event loop, and the resulting messages are sent in the
//!   next turn.
//! - Raft validates every request. An unsafe request is refused and changes nothing.

use machine::ids::{GroupId, Index, NodeId, Time};
use net::transport::Transport;
use raft::pool::Assignment;
use raft::quorum::Quorum;
use raft::raft::{ProposeError, Raft};
use raft::requests::{MembershipChange, ReconfigureError, TransferError};
use raft::target::Target;
use wal::Device;

use crate::shard::Shard;
use crate::shard::membership::orders::OrderError;

impl<D: Device, T: Transport> Shard<D, T> {
    /// Starts a transfer of the group's leadership to another node.
    ///
    /// # Errors
    /// If this replica is not the leader, or the other node cannot become the leader.
    pub fn transfer(&mut self, group: GroupId, to: NodeId, now: Time) -> Result<(), TransferError> {
        self.shared
            .command(group, now, |raft| raft.transfer(to, now))
            .unwrap_or(Err(TransferError::NotLeader { leader: None }))
    }

    /// Proposes a change of the group's members, and returns the index of the configuration entry.
    ///
    /// # Errors
    /// If this replica is not the leader, another change is in progress, or the change is invalid.
    pub fn change_membership(
        &mut self,
        group: GroupId,
        change: &MembershipChange,
        now: Time,
    ) -> Result<Index, ReconfigureError> {
        self.shared
            .command(group, now, |raft| raft.change_membership(change))
            .unwrap_or(Err(unknown()))
    }

    /// Leaves a joint configuration (joint consensus) that does not end automatically.
    ///
    /// # Errors
    /// The same as for [`Shard::change_membership`].
    pub fn leave_joint(&mut self, group: GroupId, now: Time) -> Result<Index, ReconfigureError> {
        self.shared
            .command(group, now, Raft::leave_joint)
            .unwrap_or(Err(unknown()))
    }

    /// Changes the group's quorum sizes in a single step. The new quorums must intersect the old
    /// ones.
    ///
    /// # Errors
    /// The same as for [`Shard::change_membership`].
    pub fn change_quorum(
        &mut self,
        group: GroupId,
        quorum: Quorum,
        now: Time,
    ) -> Result<Index, ReconfigureError> {
        self.shared
            .command(group, now, |raft| raft.change_quorum(quorum))
            .unwrap_or(Err(unknown()))
    }

    /// Proposes a target configuration for a group. Does nothing unless this node leads the group, no
    /// other change is in progress, and a quorum of the voters supports the target's format level.
    ///
    /// # Errors
    /// If the target is invalid, so that repeating the call would not help.
    pub fn order(&mut self, group: GroupId, target: &Target, now: Time) -> Result<(), OrderError> {
        self.members
            .propose_target(&mut self.shared, group, target, None, now)
    }

    /// Acts like [`Shard::order`], but takes the group's target configuration from an assignment of groups to nodes.
    ///
    /// # Errors
    /// The same as for [`Shard::order`].
    pub fn assign(
        &mut self,
        group: GroupId,
        assignment: &Assignment,
        now: Time,
    ) -> Result<(), OrderError> {
        self.members
            .propose_assignment(&mut self.shared, group, assignment, now)
    }

    /// Begins or continues a graceful shutdown. Call it before every turn once the node has been told to stop. Returns
    /// `None` when the core may exit, and otherwise the latest time for the next turn.
    pub fn leave(&mut self, now: Time) -> Option<Time> {
        let maintenance = &mut self.background.snapshots.maintenance;
        self.shutdown.leave(&mut self.shared, maintenance, now)
    }

    /// Works like [`Self::leave`] for a core that must keep running for now. Returns the latest time for the next turn.
    /// From now on the core refuses every write that is not one of `operations`.
    pub fn linger(&mut self, now: Time, operations: &'static [u8]) -> Time {
        self.shutdown.linger(&mut self.shared, now, operations)
    }
}

/// Returns the error for a group that this core does not have, which is reported as "not the
/// leader".
fn unknown() -> ReconfigureError {
    ReconfigureError::Propose(ProposeError::NotLeader { leader: None })
}
