//! Protects the groups from a node whose disk was lost, rolled back or copied, or belongs to another cluster.

pub(super) mod admission;
pub(super) mod comparison;
pub(crate) mod founders;
pub(crate) mod peer_positions;

use machine::ids::Time;
use machine::levels::DIGESTS_LEVEL;
use net::fetch::FetchHead;
use net::transport::{ConnectionId, Transport};
use wal::marks::Trust;

use crate::group::Groups;
use crate::io::DynIo;
use crate::metrics::notice::Notice;
use crate::shard::disk_loss::admission::{Admission, REFUSAL_NS};
use crate::shard::disk_loss::comparison::Comparisons;
use crate::shard::disk_loss::founders::Founders;
use crate::shard::disk_loss::peer_positions::PeerPositions;
use crate::shard::shared_state::SharedState;

/// One shard's state for detecting a loss of data, and for continuing after it.
pub(crate) struct DiskLoss {
    pub(crate) positions: PeerPositions,
    pub(crate) comparisons: Comparisons,
    pub(super) admission: Admission,
    pub(super) founders: Founders,
    /// True while this core's log is known to be a copy, and it is not yet known whether the whole
    /// cluster was copied.
    doubts_cluster: bool,
}

impl DiskLoss {
    pub(crate) fn new(positions: PeerPositions) -> Self {
        Self {
            positions,
            comparisons: Comparisons::default(),
            admission: Admission::default(),
            founders: Founders::default(),
            doubts_cluster: false,
        }
    }

    /// Returns whether the operator has accepted a loss on this node, and no peer has refused the node as a duplicate.
    ///
    /// If so, the node must list the cluster's members even if its folder may be a copy, because the replacement disks
    /// are formatted from that list.
    pub(super) fn is_of_survivor(&self, groups: &Groups) -> bool {
        let mut slots = 0..groups.replicas.len() as u32;
        self.admission.was_refused.is_none()
            && slots.any(|slot| self.comparisons.is_accepting(slot))
    }

    /// Begins the checks of this node's disk, once all replicas have started.
    pub(crate) fn begin(&mut self, shared: &mut SharedState, io: &mut DynIo<'_>, now: Time) {
        self.doubts_cluster = self.positions.trust() == Trust::Copied;
        if self.doubts_cluster {
            shared.cluster.node_founding.doubt(true);
            let mut slots = 0..shared.groups.replicas.len() as u32;
            if slots.any(|slot| self.comparisons.is_accepting(slot)) {
                shared.cluster.node_founding.note_copy(None);
            }
        }
        if (shared.groups.replicas.iter()).any(|one| one.writes >= DIGESTS_LEVEL) {
            shared.cluster.node_founding.expect_record();
        }
        self.positions.note_blank(&shared.groups);
        self.founders.apply(shared, io.transport);
        self.admission.begin(shared, &self.positions, io.transport);
        self.positions
            .confirm_replicas(shared, &mut self.comparisons, now);
        self.positions.store_positions(&shared.setup, io.wal);
    }

    /// Handles a peer's report of its founding id. A peer with another id is disconnected before its
    /// next frame is read.
    pub(crate) fn hear_founding(
        &mut self,
        shared: &mut SharedState,
        transport: &mut dyn Transport,
        connection: ConnectionId,
        head: &FetchHead,
        now: Time,
    ) {
        (self.founders).receive(shared, &self.positions, connection, head);
        self.advance_founding(shared, transport, now);
    }

    fn advance_founding(
        &mut self,
        shared: &mut SharedState,
        transport: &mut dyn Transport,
        now: Time,
    ) {
        (self.founders).advance(shared, &mut self.positions, transport, now);
        if self.positions.is_blank() {
            (self.positions).confirm_replicas(shared, &mut self.comparisons, now);
        }
    }

    /// Examines the connections that have ended, and continues the checks. Call it with every heartbeat.
    pub(crate) fn check(
        &mut self,
        shared: &mut SharedState,
        transport: &mut dyn Transport,
        now: Time,
    ) {
        while let Some(ended) = transport.next_ended() {
            self.admission.connection_ended(&ended, now);
            (self.founders).connection_ended(shared, &mut self.positions, &ended, now);
            shared.turn.notices.tell(Notice::ConnectionEnded(ended));
        }
        (self.founders.strangers).take_if(|(_, last_at)| now.since(*last_at) >= REFUSAL_NS);
        self.admission.check(shared, transport, now);
        self.advance_founding(shared, transport, now);
        let node_founding = &shared.cluster.node_founding;
        node_founding.save();
        if self.positions.is_sure() && std::mem::take(&mut self.doubts_cluster) {
            node_founding.doubt(false);
        }
    }
}
