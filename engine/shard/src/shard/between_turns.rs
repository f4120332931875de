//! Calls for the driver between two turns.

use crate::group::entry::HEAD_BYTES;
use crate::group::fault::Fault;
use crate::group::replica::Replica;
use crate::group::sealed_segments::{History, SealCounts, SealedSegments};
use crate::history::HistoryCounts;
use crate::history::offload::StoreClient;
use crate::metrics::counts::MaintenanceCounts;
use crate::metrics::incident::Incident;
use crate::metrics::notice::Notice;
use crate::shard::{Counts, Shard, StatusExtension};
use crate::turn::reply::ReplyCounts;
use raft::ids::{GroupId, Index, NodeId, Time};
use raft::state_machine::StateMachine;
use std::net::SocketAddr;
use wal::archive::ArchiveError;
use wal::record::RECORD_HEADER_BYTES;
use wal::{Device, Stats};

impl<D: Device, T, M: StateMachine> Shard<D, T, M> {
    /// Adds the status of what runs beside this core to its own, as `beside`.
    pub fn set_status_extension(&mut self, status_extension: StatusExtension) {
        self.metrics.status_extension = Some(status_extension);
    }

    /// Sets the address of core 0 of each node, in the order of the layout, for clients that know only one node.
    pub fn set_addresses(&mut self, addresses: Vec<SocketAddr>) {
        for (node, address) in self.setup.nodes.iter().zip(&addresses) {
            self.cluster
                .directory
                .set(*node, &address.to_string(), false);
        }
        self.cluster.addresses = addresses;
    }

    pub(super) fn replica(&self, group: GroupId) -> Option<&Replica<M>> {
        self.groups
            .slots
            .get(&group)
            .map(|slot| &self.groups.replicas[*slot as usize])
    }

    /// Keeps truncated entries from here on, in sealed segments. Call it before the first turn; existing segments are
    /// opened.
    ///
    /// This carries on without the segments that cannot be opened. Prefer [`Shard::open_history`].
    pub fn keep_history(&mut self, history: History) {
        let _ = self.open_history(history);
    }

    /// Does the same as [`Shard::keep_history`], and reports a shortage.
    ///
    /// # Errors
    /// When the segments cannot be listed, or one cannot be opened for a shortage. The shard must
    /// not run then, because it would write over segments that it does not know.
    pub fn open_history(&mut self, history: History) -> Result<(), ArchiveError> {
        let (archive, faults) = (&mut *self.io.archive, &mut self.metrics.faults);
        self.history
            .keep(history, archive, &mut self.groups, faults)?;
        let shortage = faults.iter().find_map(|fault| fault.why.shortage());
        shortage.map_or(Ok(()), |lack| Err(ArchiveError::Io(lack.errno())))
    }

    /// What is sealed here goes into this store when this node leads its group.
    pub fn set_store_client(&mut self, store_client: Box<dyn StoreClient>) {
        self.history.set_store_client(store_client);
    }

    /// Sealed segments cannot leave, so the log cannot be truncated, and little space is left.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.history.is_cut_off(&self.io, &self.setup)
    }

    /// A full log is about to get space, from this node's files or from the store.
    pub(crate) fn expects_space(&self, now: Time) -> bool {
        self.history.expects_space(&self.metrics.space, now)
    }

    /// Whether a chapter that is read in place has failed. When the shard is opened again, it reports the chapter, and its
    /// groups recover from their peers.
    pub fn has_lost_file(&mut self) -> bool {
        self.io.archive.has_lost()
    }

    /// The group's leader, as far as this replica knows.
    #[must_use]
    pub fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        self.replica(group)?.raft.leader()
    }

    /// The group's state machine.
    #[must_use]
    pub fn machine_of(&self, group: GroupId) -> Option<&M> {
        Some(&self.replica(group)?.machine)
    }

    /// The group's applied index and state hash.
    #[must_use]
    pub fn digest_of(&self, group: GroupId) -> Option<(Index, u128)> {
        let replica = self.replica(group)?;
        Some((replica.applied, replica.machine.digest()))
    }

    /// All groups of the core, in the order of their ids; for checkers.
    #[must_use]
    pub fn replicas(&self) -> &[Replica<M>] {
        &self.groups.replicas
    }

    /// Moves to `touched` the places among [`Shard::replicas`] of those with new input since the last call; all others are
    /// unchanged. For checkers that run after every turn.
    pub fn take_touched(&mut self, touched: &mut Vec<u32>) {
        for slot in &self.turn.touched {
            self.groups.replicas[*slot as usize].is_touched = false;
        }
        touched.append(&mut self.turn.touched);
    }

    /// Plants this fault into every group of the core.
    #[cfg(feature = "mutants")]
    pub fn plant(&mut self, mutant: raft::mutants::Mutant) {
        self.groups
            .replicas
            .iter_mut()
            .for_each(|replica| replica.raft.plant(mutant));
    }

    /// What happened since the start.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.metrics.counts
    }

    /// What became of requests since the start.
    #[must_use]
    pub fn reply_counts(&self) -> ReplyCounts {
        self.turn.replies.counts
    }

    /// Counts of files made, removed and fetched since the start.
    #[must_use]
    pub fn maintenance_counts(&self) -> MaintenanceCounts {
        self.metrics.maintenance
    }

    /// Counts of segments sealed, stored and removed since the start.
    #[must_use]
    pub fn seal_counts(&self) -> SealCounts {
        self.history.sealing.counts
    }

    /// What was read of histories since the start.
    #[must_use]
    pub fn history_counts(&self) -> HistoryCounts {
        self.history.reads.counts
    }

    /// The sealed segments of a group.
    #[must_use]
    pub fn sealed_of(&self, group: GroupId) -> Option<&SealedSegments> {
        Some(&self.replica(group)?.files.sealed)
    }

    /// The first and the last entry of the group that the log holds.
    #[must_use]
    pub fn log_of(&self, group: GroupId) -> Option<(Index, Index)> {
        let (first, count) = self.io.wal.entries(group.0)?;
        Some((Index(first), Index(first + count - 1)))
    }

    /// The place of an entry's payload on the disk: file, offset, bytes. For tests that damage it.
    #[must_use]
    pub fn place_of(&self, group: GroupId, index: Index) -> Option<(u32, u64, u64)> {
        let head = (RECORD_HEADER_BYTES + HEAD_BYTES) as u64;
        let (slot, offset, bytes) = self.io.wal.place_of(group.0, index.0)?;
        (bytes > head).then(|| (slot, offset + head, bytes - head))
    }

    /// Files that were found wrong when the shard was opened, and chapters that were corrupted since and were not put right.
    #[must_use]
    pub fn faults(&self) -> &[Fault] {
        &self.metrics.faults
    }

    /// Groups whose state is fetched from peers, and states kept for peers that fetch them.
    #[must_use]
    pub fn transfers_open(&self) -> (usize, usize) {
        (self.snapshots.fetches.len(), self.snapshots.serves.pins())
    }

    /// Things found wrong with the log, at the start and since.
    #[must_use]
    pub const fn damage_found(&self) -> u64 {
        self.metrics.condition.damaged
    }

    /// Bytes of segments that the log uses.
    #[must_use]
    pub fn log_bytes(&self) -> u64 {
        self.io.wal.segments().0 as u64 * self.io.wal.segment_bytes()
    }

    /// The log's counters.
    #[must_use]
    pub fn log_stats(&self) -> Stats {
        self.io.wal.stats()
    }

    /// Calls `taken` with the notices since the last call, in order.
    pub fn take_notices(&mut self, mut taken: impl FnMut(Notice)) {
        self.turn.notices.take(&mut taken);
    }

    /// Calls `taken` with the incidents since the last call, in order.
    pub fn take_incidents(&mut self, taken: impl FnMut(Incident)) {
        if !self.metrics.incidents.is_empty() {
            self.metrics.incidents.drain(..).for_each(taken);
        }
    }

    /// The network interface, for the driver.
    pub fn transport(&mut self) -> &mut T {
        &mut self.io.transport
    }
}
