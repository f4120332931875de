//! The methods with which the driver configures and inspects a shard between two turns.

use crate::group::entry::HEAD_BYTES;
use crate::group::fault::Fault;
use crate::group::replica::Replica;
use crate::group::sealed_segments::{History, SealCounts, SealedSegments};
use crate::history::HistoryCounts;
use crate::history::offload::StoreClient;
use crate::metrics::counts::MaintenanceCounts;
use crate::metrics::incident::Incident;
use crate::metrics::notice::Notice;
use crate::metrics::slow::SlowRequest;
use crate::shard::{Counts, Shard, StatusExtension};
use crate::turn::reply::ReplyCounts;
use raft::ids::{GroupId, Index, NodeId, Time};
use raft::state_machine::StateMachine;
use std::net::SocketAddr;
use wal::archive::ArchiveError;
use wal::record::RECORD_HEADER_BYTES;
use wal::{Device, Stats};

impl<D: Device, T, M: StateMachine> Shard<D, T, M> {
    /// Sets the callback whose result appears as the field `beside` in this core's status.
    pub fn set_status_extension(&mut self, status_extension: StatusExtension) {
        self.metrics.status_extension = Some(status_extension);
    }

    /// Sets the callback that answers a request for the status with the argument
    /// [`ANNEX`](crate::metrics::ANNEX).
    pub fn set_status_annex(&mut self, annex: crate::metrics::StatusAnnex) {
        self.metrics.status_annex = Some(annex);
    }

    /// Keeps this many of the slowest recent writes and of the slowest reads from now on, and brings the
    /// caller's `copy` of them up to date. With 0, which is the default, the core records nothing.
    pub fn slow_requests(&mut self, most: usize, copy: &mut Vec<SlowRequest>, now: Time) {
        self.metrics.slow.keep(most);
        self.metrics.slow.refresh(copy, now);
    }

    /// Sets the address of core 0 of each node, in the order of the layout, for clients that know
    /// only one node.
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

    /// Makes the shard keep truncated entries in sealed segments, and opens the existing segments.
    /// Call it before the first turn.
    ///
    /// This method ignores segments that cannot be opened. Prefer [`Shard::open_history`].
    pub fn keep_history(&mut self, history: History) {
        let _ = self.open_history(history);
    }

    /// Does the same as [`Shard::keep_history`], but fails if the process lacks a resource to open
    /// the segments.
    ///
    /// # Errors
    /// If the segments cannot be listed, or one cannot be opened for lack of a resource such as
    /// file descriptors. The shard must not run then, because it would overwrite segments that it
    /// does not know.
    pub fn open_history(&mut self, history: History) -> Result<(), ArchiveError> {
        let (archive, faults) = (&mut *self.io.archive, &mut self.metrics.faults);
        self.history
            .keep(history, archive, &mut self.groups, faults)?;
        let shortage = faults.iter().find_map(|fault| fault.why.shortage());
        shortage.map_or(Ok(()), |lack| Err(ArchiveError::Io(lack.errno())))
    }

    /// Sets the client of the object store to which this node uploads the sealed segments of the
    /// groups that it leads.
    pub fn set_store_client(&mut self, store_client: Box<dyn StoreClient>) {
        self.history.set_store_client(store_client);
    }

    /// Returns whether writes must be refused because sealed segments cannot be uploaded and the
    /// log is almost full.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.history.is_cut_off(&self.io, &self.setup)
    }

    /// Returns whether a full log is likely to get free space soon, because local files or uploads
    /// are making progress.
    pub(crate) fn expects_space(&self, now: Time) -> bool {
        self.history.expects_space(&self.metrics.space, now)
    }

    /// Returns whether a chapter that is read in place has become unreadable. When the shard is
    /// opened again, it reports the chapter, and the affected groups recover from their peers.
    pub fn has_lost_file(&mut self) -> bool {
        self.io.archive.has_lost()
    }

    /// Returns the group's leader, as far as this node knows.
    #[must_use]
    pub fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        self.replica(group)?.raft.leader()
    }

    /// Returns the group's state machine, if this core has the group.
    #[must_use]
    pub fn machine_of(&self, group: GroupId) -> Option<&M> {
        Some(&self.replica(group)?.machine)
    }

    /// Returns the group's applied index and the digest of its state.
    #[must_use]
    pub fn digest_of(&self, group: GroupId) -> Option<(Index, u128)> {
        let replica = self.replica(group)?;
        Some((replica.applied, replica.machine.digest()))
    }

    /// Returns the replicas of all groups of the core, sorted by group id. It is meant for
    /// invariant checks in tests.
    #[must_use]
    pub fn replicas(&self) -> &[Replica<M>] {
        &self.groups.replicas
    }

    /// Appends to `touched` the indexes in [`Shard::replicas`] of the replicas that received input
    /// since the last call. All others are unchanged, so invariant checks that run after every turn
    /// can skip them.
    pub fn take_touched(&mut self, touched: &mut Vec<u32>) {
        for slot in &self.turn.touched {
            self.groups.replicas[*slot as usize].is_touched = false;
        }
        touched.append(&mut self.turn.touched);
    }

    /// Plants a deliberate bug in the Raft instance of every group of the core.
    #[cfg(feature = "mutants")]
    pub fn plant(&mut self, mutant: raft::mutants::Mutant) {
        self.groups
            .replicas
            .iter_mut()
            .for_each(|replica| replica.raft.plant(mutant));
    }

    /// Returns the counters of turns, requests and messages since the start.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.metrics.counts
    }

    /// Returns the counters of answered and refused requests since the start.
    #[must_use]
    pub fn reply_counts(&self) -> ReplyCounts {
        self.turn.replies.counts
    }

    /// Returns the counters of snapshots, chapters, truncations and repairs since the start.
    #[must_use]
    pub fn maintenance_counts(&self) -> MaintenanceCounts {
        self.metrics.maintenance
    }

    /// Returns the counters of segments that were sealed, uploaded and deleted since the start.
    #[must_use]
    pub fn seal_counts(&self) -> SealCounts {
        self.history.sealing.counts
    }

    /// Returns the counters of history reads since the start.
    #[must_use]
    pub fn history_counts(&self) -> HistoryCounts {
        self.history.reads.counts
    }

    /// Returns the sealed segments of a group.
    #[must_use]
    pub fn sealed_of(&self, group: GroupId) -> Option<&SealedSegments> {
        Some(&self.replica(group)?.files.sealed)
    }

    /// Returns the first and the last index of the group's entries in the log.
    #[must_use]
    pub fn log_of(&self, group: GroupId) -> Option<(Index, Index)> {
        let (first, count) = self.io.wal.entries(group.0)?;
        Some((Index(first), Index(first + count - 1)))
    }

    /// Returns the location of an entry's payload on the disk, as the file number, the offset and
    /// the length. It is meant for tests that corrupt the payload.
    #[must_use]
    pub fn place_of(&self, group: GroupId, index: Index) -> Option<(u32, u64, u64)> {
        let head = (RECORD_HEADER_BYTES + HEAD_BYTES) as u64;
        let (slot, offset, bytes) = self.io.wal.place_of(group.0, index.0)?;
        (bytes > head).then(|| (slot, offset + head, bytes - head))
    }

    /// Returns the files that were found damaged when the shard was opened, and the chapters that
    /// became corrupt later and are not repaired yet.
    #[must_use]
    pub fn faults(&self) -> &[Fault] {
        &self.metrics.faults
    }

    /// Returns the number of groups that are fetching a snapshot, and the number of snapshots that
    /// are kept for fetching peers.
    #[must_use]
    pub fn transfers_open(&self) -> (usize, usize) {
        (self.snapshots.fetches.len(), self.snapshots.serves.pins())
    }

    /// Returns the number of findings of damage in the log, at startup and since.
    #[must_use]
    pub const fn damage_found(&self) -> u64 {
        self.metrics.condition.damaged
    }

    /// Returns the total size in bytes of the segments that the log uses.
    #[must_use]
    pub fn log_bytes(&self) -> u64 {
        self.io.wal.segments().0 as u64 * self.io.wal.segment_bytes()
    }

    /// Returns the log's counters.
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

    /// Returns the network transport, for use by the driver.
    pub fn transport(&mut self) -> &mut T {
        &mut self.io.transport
    }
}
