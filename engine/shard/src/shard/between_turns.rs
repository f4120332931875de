//! The methods with which the driver inspects a shard between two turns of its event loop.

use machine::ids::{GroupId, Index, NodeId, Time};
use machine::state_machine::StateMachine;
use net::transport::Transport;
use wal::record::RECORD_HEADER_BYTES;
use wal::{Device, Stats};

use crate::group::entry::HEAD_BYTES;
use crate::group::fault::Fault;
use crate::group::replica::Replica;
use crate::group::sealed_segments::{SealCounts, SealedSegments};
use crate::log_archive::HistoryCounts;
use crate::metrics::counts::MaintenanceCounts;
use crate::metrics::incident::Incident;
use crate::metrics::notice::Notice;
use crate::metrics::report::CoreReport;
use crate::metrics::slow::SlowRequest;
use crate::shard::status::{ShardView, inspect};
use crate::shard::{Counts, LostState, Shard};
use crate::turn::reply::ReplyCounts;

impl<D: Device, T> Shard<D, T> {
    /// Sets how many of the slowest recent writes, and how many reads, the core keeps. Also brings the caller's `copy`
    /// of them up to date. With 0, which is the default, the core records nothing.
    pub fn slow_requests(&mut self, most: usize, copy: &mut Vec<SlowRequest>, now: Time) {
        self.shared.metrics.slow.keep(most);
        self.shared.metrics.slow.refresh(copy, now);
    }

    /// Returns all latency histograms since the start, in the format of [`crate::metrics::histograms`].
    #[must_use]
    pub fn histograms(&self) -> Vec<u8> {
        let metrics = &self.shared.metrics;
        let mut all = metrics.histograms(0);
        metrics.watch.encode_labelled(0, usize::MAX, &mut all);
        all
    }

    /// Returns the part of the state that was lost, if the shard has stopped for that reason.
    pub fn lost_state(&mut self) -> Option<LostState> {
        let damaged = self.shared.turn.replies.damaged.map(LostState::Memory);
        damaged.or_else(|| self.io.archive.has_lost().then_some(LostState::File))
    }

    /// Returns the group's leader, as far as this node knows.
    #[must_use]
    pub fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        self.shared.groups.replica(group)?.known_leader()
    }

    /// Returns the group's state machine, if this core has the group.
    #[must_use]
    pub fn machine_of(&self, group: GroupId) -> Option<&dyn StateMachine> {
        Some(&*self.shared.groups.replica(group)?.machine)
    }

    /// Returns the group's applied index and the digest of its state.
    #[must_use]
    pub fn digest_of(&self, group: GroupId) -> Option<(Index, u128)> {
        let replica = self.shared.groups.replica(group)?;
        Some((replica.applied, replica.machine.digest()))
    }

    /// Returns the replicas of all groups of the core, sorted by group id. It is meant for
    /// invariant checks in tests.
    #[must_use]
    pub fn replicas(&self) -> &[Replica] {
        &self.shared.groups.replicas
    }

    /// Appends to `touched` the indexes in [`Shard::replicas`] of the replicas that received input
    /// since the last call. All others are unchanged, so invariant checks that run after every turn
    /// can skip them.
    pub fn take_touched(&mut self, touched: &mut Vec<u32>) {
        for slot in &self.shared.turn.touched {
            self.shared.groups[*slot].is_touched = false;
        }
        touched.append(&mut self.shared.turn.touched);
    }

    /// Plants a deliberate bug in the Raft instance of every group of the core.
    #[cfg(feature = "testing")]
    pub fn plant(&mut self, mutant: raft::mutants::Mutant) {
        for replica in &mut self.shared.groups.replicas {
            replica.raft.plant(mutant);
        }
    }

    /// Returns the counters of turns, requests and messages since the start.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.shared.metrics.counts
    }

    /// Returns the counters of answered and refused requests since the start.
    #[must_use]
    pub fn reply_counts(&self) -> ReplyCounts {
        self.shared.turn.replies.counts
    }

    /// Returns the counters of snapshots, chapters, truncations and repairs since the start.
    #[must_use]
    pub fn maintenance_counts(&self) -> MaintenanceCounts {
        self.shared.metrics.maintenance
    }

    /// Returns the counters of segments that were sealed, uploaded and deleted since the start.
    #[must_use]
    pub fn seal_counts(&self) -> SealCounts {
        self.background.archived_log.sealing.counts
    }

    /// Returns the counters of reads of the archived log since the start.
    #[must_use]
    pub fn history_counts(&self) -> HistoryCounts {
        self.background.archived_log.reads.counts
    }

    /// Returns the sealed segments of a group.
    #[must_use]
    pub fn sealed_of(&self, group: GroupId) -> Option<&SealedSegments> {
        Some(&self.shared.groups.replica(group)?.files.sealed)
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
        &self.shared.metrics.faults
    }

    /// Returns the number of groups that are fetching a snapshot, and the number of snapshots that
    /// are kept for fetching peers.
    #[must_use]
    pub fn transfers_open(&self) -> (usize, usize) {
        let snapshots = &self.background.snapshots;
        (snapshots.fetches.len(), snapshots.serves.pins())
    }

    /// Returns how many times damage was found in the log, at startup and since.
    #[must_use]
    pub const fn damage_found(&self) -> u64 {
        self.shared.metrics.condition.damaged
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
        self.shared.turn.notices.take(&mut taken);
    }

    /// Calls `taken` with the incidents since the last call, in order.
    pub fn take_incidents(&mut self, taken: impl FnMut(Incident)) {
        if !self.shared.metrics.incidents.is_empty() {
            self.shared.metrics.incidents.drain(..).for_each(taken);
        }
    }

    /// Returns the network transport, for use by the driver.
    pub fn transport(&mut self) -> &mut T {
        &mut self.io.transport
    }
}

impl<D: Device, T: Transport> Shard<D, T> {
    /// Returns the JSON document that answers a status request, with the groups from `from` on.
    #[must_use]
    pub fn status_page(&self, from: u64, now: Time, wall: u64) -> Vec<u8> {
        inspect::status(&ShardView::of(self), from, now, wall)
    }

    /// Returns the time at which the next heartbeat is due. It changes with each heartbeat, so a
    /// driver can notice heartbeats without reading a clock.
    #[must_use]
    pub const fn next_heartbeat(&self) -> Time {
        self.shared.turn.next_heartbeat
    }

    /// Refreshes a report that this shard has filled before, or fills an empty one.
    pub fn report(&self, report: &mut CoreReport, now: Time, wall: u64) {
        ShardView::of(self).refresh(report, now, wall);
    }

    /// Returns whether the node may be a copy that does not belong to the cluster. It must then not
    /// forward client requests.
    #[must_use]
    pub const fn is_withheld(&self) -> bool {
        self.disk_loss.admission.is_withheld
    }

    /// Returns whether this node knows that its log is complete, and has recorded that fact durably.
    #[must_use]
    pub fn remembers_all(&self) -> bool {
        self.disk_loss.positions.is_sure()
    }

    /// Returns the nodes with their hosts and ports, if they have changed since the last call.
    pub fn take_nodes(&mut self) -> Option<Vec<(NodeId, String)>> {
        let directory = &mut self.shared.cluster.directory;
        std::mem::take(&mut directory.has_news).then(|| {
            let nodes = self.shared.setup.nodes.iter();
            nodes
                .map(|node| (*node, directory.text(*node).to_owned()))
                .collect()
        })
    }

    /// Returns the number of nodes that store each group, if that is fewer than all. It changes only
    /// when [`Shard::take_nodes`] reports a change.
    #[must_use]
    pub const fn copies(&self) -> Option<u8> {
        self.shared.cluster.copies
    }

    /// Returns the number of reads that have their read index and are not answered yet, and the
    /// bytes that are reserved for replies to reads.
    #[must_use]
    pub fn reads_open(&self) -> (usize, usize) {
        (self.clients.reads.len(), self.clients.reads.bytes().1)
    }

    /// Returns the nanoseconds by which this node's clock is ahead of the majority's, which is
    /// negative if it is behind. Returns `None` if the clocks agree.
    #[must_use]
    pub fn clock_error(&self) -> Option<i64> {
        self.shared.cluster.time.away().map(|(_, by)| by)
    }

    /// Returns a peer that encrypts its data, if this node connected to such a peer while it had neither keys nor data
    /// of its own. The driver must then stop the node.
    #[must_use]
    pub const fn lacks_keys_of(&self) -> Option<NodeId> {
        self.shared.cluster.encryption.refused_by
    }
}
