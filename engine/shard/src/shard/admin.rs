//! Administrative operations on a group's leader, which transfer leadership or change members or
//! quorums.
//!
//! - They are called between two turns, and the resulting messages are sent in the next turn.
//! - Raft validates every request. An unsafe request is refused and changes nothing.

use net::transport::Transport;
use raft::ids::{GroupId, Index, NodeId, Time};
use raft::quorum::Quorum;
use raft::raft::{ProposeError, Raft};
use raft::requests::{MembershipChange, ReconfigureError, TransferError};
use raft::state_machine::StateMachine;
use wal::Device;

use crate::shard::Shard;
use crate::turn::decide;

impl<D: Device, T: Transport, M: StateMachine> Shard<D, T, M> {
    /// Starts a transfer of the group's leadership to another node.
    ///
    /// # Errors
    /// If this replica is not the leader, or the other node cannot become the leader.
    pub fn transfer(&mut self, group: GroupId, to: NodeId, now: Time) -> Result<(), TransferError> {
        self.command(group, now, |raft| raft.transfer(to, now))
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
        self.command(group, now, |raft| raft.change_membership(change))
            .unwrap_or(Err(unknown()))
    }

    /// Leaves a joint configuration (joint consensus) that does not end automatically.
    ///
    /// # Errors
    /// The same as for [`Shard::change_membership`].
    pub fn leave_joint(&mut self, group: GroupId, now: Time) -> Result<Index, ReconfigureError> {
        self.command(group, now, Raft::leave_joint)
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
        self.command(group, now, |raft| raft.change_quorum(quorum))
            .unwrap_or(Err(unknown()))
    }

    /// Calls a method of the group's Raft instance and carries out its effects. Returns `None` if
    /// this core does not have the group.
    pub(super) fn command<R>(
        &mut self,
        group: GroupId,
        now: Time,
        question: impl FnOnce(&mut Raft) -> R,
    ) -> Option<R> {
        let slot = *self.groups.slots.get(&group)?;
        let replica = &mut self.groups.replicas[slot as usize];
        let answer = question(&mut replica.raft);
        decide::carry(replica, slot, &mut self.turn, now);
        Some(answer)
    }
}

/// Returns the error for a group that this core does not have, which is reported as "not the
/// leader".
fn unknown() -> ReconfigureError {
    ReconfigureError::Propose(ProposeError::NotLeader { leader: None })
}
