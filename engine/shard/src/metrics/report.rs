//! The report of a core: a copy of its metrics for other threads to read. It is refreshed at each heartbeat.

use std::net::SocketAddr;

use machine::state_machine::TableFill;

pub(crate) use crate::limits::TABLES_MAX;
use crate::metrics::counts::{Counts, MaintenanceCounts};
use crate::metrics::load::{CoreLoad, LoadMeter};
use crate::metrics::stopwatch::{Buckets, STAGES};
use crate::metrics::trouble::Trouble;

/// A copy of one core's metrics and current problems.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct CoreReport {
    /// The number of times that the report was refreshed. It is 0 while the core is still reading
    /// its log at startup.
    pub heartbeats: u64,
    /// The interval between two heartbeats, in nanoseconds.
    pub heartbeat_ns: u64,
    /// The total time spent on refreshing the report, in nanoseconds, as the driver measured it.
    pub reporting_ns: u64,
    /// The counters of event-loop turns, requests and messages.
    pub counts: Counts,
    /// The counters of snapshots, installations and repairs.
    pub maintenance: MaintenanceCounts,
    /// The numbers of requests that were answered, refused as busy, and refused for another reason.
    pub replies: [u64; 3],
    /// The number of write requests that wait to be proposed.
    pub waiting: u64,
    /// The latency histogram of each stage, in the order of [`STAGES`].
    pub stages: [Buckets; STAGES.len()],
    /// The log's counters.
    pub log: wal::Stats,
    /// The size of the log and its maximum size, in bytes.
    pub log_bytes: (u64, u64),
    /// The number of open connections to clients and peers.
    pub connections: u64,
    /// The number of connections that were refused.
    pub connections_refused: u64,
    /// The node's object store counters: requests, failed jobs, bytes uploaded and bytes
    /// downloaded.
    pub store: [u64; 4],
    /// Statistics on where the past transfers of the core's groups are stored.
    pub history: crate::metrics::places::Places,
    /// True if the last snapshot, chapter or sealed segment could not be written.
    pub files_fail: bool,
    /// The number of groups that are fetching a snapshot from a peer.
    pub fetching: u64,
    /// The number of times that a group was seen with a leader in a new term, not counting its
    /// first leader.
    pub leader_changes: u64,
    /// The nanoseconds by which the latest timestamp of any group is ahead of the nodes' clocks.
    pub ahead_ns: u64,
    /// The reports on the other nodes.
    pub peers: Vec<PeerReport>,
    /// The reports on the core's groups, sorted by id. Each heartbeat refreshes only some of them,
    /// so the list may need several heartbeats to grow to `groups_total`.
    pub groups: Vec<GroupReport>,
    /// The number of groups on this core.
    pub groups_total: usize,
    /// The core's current problems, up to `TROUBLES_MAX` of them.
    pub troubles: Vec<Trouble>,
    /// The core's load, which is `None` until the first interval has been measured.
    pub load: Option<CoreLoad>,
    pub(crate) load_meter: LoadMeter,
    /// The slot of the next group whose report is refreshed.
    pub(crate) cursor: usize,
}

/// The state of another node as one core sees it.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct PeerReport {
    /// The id of the node.
    pub node: u32,
    /// The address at which the node's core 0 listens.
    pub address: Option<SocketAddr>,
    /// True if the node is connected and has sent something within an election timeout.
    pub is_up: bool,
    /// The round-trip time to the node, and how far its clock is ahead of this node's, both in
    /// nanoseconds.
    pub distance: Option<(u64, i64)>,
    /// The bytes that wait to be sent to the node.
    pub waiting_bytes: u64,
}

/// The state of a group's replica on this node.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct GroupReport {
    /// The group.
    pub group: u64,
    /// The group's leader, if one is known and reachable.
    pub leader: Option<u32>,
    /// The last term in which a leader was known, or 0 before the first leader.
    pub term: u64,
    /// The highest index that is known to be committed.
    pub commit: u64,
    /// The last applied index.
    pub applied: u64,
    /// The number of voters that can accept writes, minus the number that a quorum needs.
    pub spare_voters: i32,
    /// True if the replica has lost entries that it had acknowledged, or its votes.
    pub is_damaged: bool,
    /// True if the group's voters are on other nodes. The report then repeats what its leader has announced.
    pub is_elsewhere: bool,
    /// True if one of two things has lasted for some seconds: the group has had no leader that can write, or the
    /// replica has applied nothing although entries or requests were waiting.
    pub is_stalled: bool,
    /// True if the replica has caught up with its leader's commit index at least once since the
    /// start.
    pub has_caught_up: bool,
    /// The bytes of the group's records in the log.
    pub log_bytes: u64,
    /// The number of the group's chapters and sealed segments, each of which is mapped into memory.
    pub files: u64,
    /// The size and capacity of each table of the group's state.
    pub tables: [Option<TableFill>; TABLES_MAX],
}
