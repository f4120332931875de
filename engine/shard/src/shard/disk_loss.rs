//! Protects the groups from a node whose disk was lost, rolled back or copied.

pub(super) mod admission;
pub(super) mod comparison;
pub(crate) mod peer_positions;

use raft::ids::Time;
use raft::state_machine::StateMachine;

use crate::group::Groups;
use crate::io::DynIo;
use crate::shard::disk_loss::admission::Admission;
use crate::shard::disk_loss::comparison::Comparisons;
use crate::shard::disk_loss::peer_positions::PeerPositions;
use crate::shard::shared_state::SharedState;

/// One shard's state for detecting a loss of data, and for continuing after it.
pub(crate) struct DiskLoss {
    pub(crate) positions: PeerPositions,
    pub(crate) comparisons: Comparisons,
    pub(super) admission: Admission,
}

impl DiskLoss {
    pub(crate) fn new(positions: PeerPositions) -> Self {
        Self {
            positions,
            comparisons: Comparisons::default(),
            admission: Admission::default(),
        }
    }

    /// Returns whether the operator has declared this node to be a survivor of a loss, and no peer takes it for a
    /// duplicate. It must then name the members even if it may be a copy, because the new disks are formatted from it.
    pub(super) fn is_of_survivor<M>(&self, groups: &Groups<M>) -> bool {
        let mut slots = 0..groups.replicas.len() as u32;
        self.admission.was_refused.is_none()
            && slots.any(|slot| self.comparisons.is_accepting(slot))
    }

    /// Begins the checks of this node's disk, once all replicas have started.
    pub(crate) fn begin(
        &mut self,
        shared: &mut SharedState<impl StateMachine>,
        io: &mut DynIo<'_>,
        now: Time,
    ) {
        self.admission.begin(shared, &self.positions, io.transport);
        self.positions
            .confirm_replicas(shared, &mut self.comparisons, now);
        self.positions.store_positions(&shared.setup, io.wal);
    }
}
