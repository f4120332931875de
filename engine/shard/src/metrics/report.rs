//! The report of a core: a copy of its numbers, renewed at each heartbeat, which other threads read in its place.

use std::net::SocketAddr;

use raft::state_machine::TableFill;
use serde::Serialize;

pub use crate::limits::TABLES_MAX;
use crate::metrics::counts::{Counts, MaintenanceCounts};
use crate::metrics::stopwatch::{Buckets, STAGES};

/// One per core.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct CoreReport {
    /// How often it was renewed; 0 while the core reads its log.
    pub heartbeats: u64,
    /// The time between two heartbeats.
    pub heartbeat_ns: u64,
    /// How long all renewals took, as the driver measured it.
    pub reporting_ns: u64,
    /// Turns, requests, messages.
    pub counts: Counts,
    /// Snapshots, installations, repairs.
    pub maintenance: MaintenanceCounts,
    /// Requests that were answered, refused as busy, and refused otherwise.
    pub replies: [u64; 3],
    /// Requests that are not in the log yet.
    pub waiting: u64,
    /// Times, in the order of [`STAGES`].
    pub stages: [Buckets; STAGES.len()],
    /// The log's counters.
    pub log: wal::Stats,
    /// Bytes of the log, and their limit.
    pub log_bytes: (u64, u64),
    /// Open connections, of clients and peers.
    pub connections: u64,
    /// Connections that were refused.
    pub connections_refused: u64,
    /// What the node did with its object store: requests, failed jobs, bytes sent, bytes received.
    pub store: [u64; 4],
    /// The last snapshot, chapter or sealed segment could not be written.
    pub files_fail: bool,
    /// Groups whose state is being fetched.
    pub fetching: u64,
    /// How often a group was found with a leader in a new term, its first leader aside.
    pub leader_changes: u64,
    /// The other nodes.
    pub peers: Vec<PeerReport>,
    /// The groups, in order. Only some are renewed at each heartbeat, and the list grows to `groups_total` that way.
    pub groups: Vec<GroupReport>,
    /// Groups of the core.
    pub groups_total: usize,
    /// What is wrong, the first things only.
    pub troubles: Vec<Trouble>,
    /// The next group to renew.
    pub(crate) cursor: usize,
}

/// Another node, as a core sees it.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct PeerReport {
    /// Its number.
    pub node: u32,
    /// Where its core 0 listens.
    pub address: Option<SocketAddr>,
    /// It is connected, and was heard within an election timeout.
    pub is_up: bool,
    /// Round trip, and how far its clock is ahead of this node's, in nanoseconds.
    pub distance: Option<(u64, i64)>,
    /// Bytes that wait to be sent to it.
    pub waiting_bytes: u64,
}

/// A group's replica on this node.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct GroupReport {
    /// The group.
    pub group: u64,
    /// Its leader, if one is known and heard.
    pub leader: Option<u32>,
    /// The last term with a leader; 0 before the first.
    pub term: u64,
    /// The highest index that is known to be committed.
    pub commit: u64,
    /// The last applied index.
    pub applied: u64,
    /// Voters that can write, less those that a quorum needs.
    pub spare_voters: i32,
    /// The replica lacks something that it had acknowledged.
    pub is_damaged: bool,
    /// For some seconds the replica has had no leader that can write, or has applied nothing although
    /// entries or requests were waiting.
    pub is_stalled: bool,
    /// Since the start it has once applied all that its leader had committed.
    pub has_caught_up: bool,
    /// Bytes of its records in the log.
    pub log_bytes: u64,
    /// Chapters and sealed segments, each of which is mapped into memory.
    pub files: u64,
    /// The tables of its state.
    pub tables: [Option<TableFill>; TABLES_MAX],
}

/// One thing that is wrong.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Trouble {
    /// A name for programs, which stays.
    pub what: &'static str,
    /// Something does not work; false for a warning.
    pub is_failure: bool,
    /// The group, if it is about one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<u64>,
    /// Since when, nanoseconds since the Unix epoch; absent if that is not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_ns: Option<u64>,
    /// The cause.
    pub text: String,
    /// The remedy.
    pub what_to_do: &'static str,
}
