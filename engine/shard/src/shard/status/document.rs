//! The status document of a core, as the shard writes it and as `quorate status` reads it.
//!
//! The documents of older versions must stay readable. So every field that older versions lack is optional or has a
//! default, and fields that the reader does not need are not parsed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use wal::Damage;

use crate::group::sealed_segments::SealCounts;
use crate::metrics::counts::{Counts, HistoryCounts, MaintenanceCounts};
use crate::metrics::places::Places;
use crate::shard::status::renamed;
use crate::turn::reply::ReplyCounts;

/// One page of a core's status. It is generic because the shard and `quorate status` use different
/// types for a reported problem and for the object store's counters.
#[derive(Debug, Default, Deserialize, Serialize)]
pub struct StatusDocument<Trouble, Store> {
    /// The version of this format. A field is never removed within a version.
    #[serde(skip_deserializing)]
    pub schema_version: u32,
    /// The version of the running binary.
    #[serde(skip_deserializing)]
    pub version: &'static str,
    /// The node's wall-clock time at the reply, in nanoseconds since the Unix epoch.
    #[serde(default)]
    pub wall_ns: u64,
    /// The time since the core started, in nanoseconds.
    pub running_ns: Option<u64>,
    /// The id of the node.
    pub node: u32,
    /// The core that wrote the page.
    #[serde(skip_deserializing)]
    pub core: u16,
    /// The number of cores of the node.
    pub cores: u16,
    /// The number of groups of the cluster.
    pub groups_total: u64,
    /// The method by which a record is made durable before it is acknowledged.
    #[serde(skip_deserializing)]
    pub durability: &'static str,
    /// The state of the core's log, such as whether it is full.
    pub storage: String,
    /// The number of writes that wait to be proposed.
    #[serde(skip_deserializing)]
    pub waiting_requests: usize,
    /// The counters of the core since it started.
    #[serde(skip_deserializing)]
    pub counters: Counters,
    /// The counters of the core's connections.
    #[serde(skip_deserializing)]
    pub network: Network,
    /// The node's object store counters and errors. They are absent if no store is configured.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub store: Option<Store>,
    /// The totals of this core's sealed segments and of the entries that are confirmed to be in the
    /// object store.
    #[serde(default)]
    pub sealed: SealedTotals,
    /// Statistics on where the past transfers of this core's groups are stored, and on reads of them.
    #[serde(default)]
    pub history: Places,
    /// The connections to the other nodes.
    pub peers: Vec<PeerStatus>,
    /// The current problems, up to `TROUBLES_MAX` of them. `troubles_total` counts all of them.
    #[serde(default)]
    pub troubles: Vec<Trouble>,
    /// The number of current problems, including those that are not listed.
    #[serde(default)]
    pub troubles_total: u64,
    /// The first reports of damage in the log.
    #[serde(skip_deserializing)]
    pub log_damage: Vec<DamageStatus>,
    /// The snapshots, chapters, manifests and sealed segments that were found damaged.
    #[serde(skip_deserializing)]
    pub file_damage: Vec<String>,
    /// The number of groups that are fetching a snapshot from a peer.
    #[serde(skip_deserializing)]
    pub fetching: usize,
    /// The number of snapshots that are kept for fetching peers.
    #[serde(skip_deserializing)]
    pub pinned: usize,
    /// The replicas on this page, in the order of their groups.
    pub groups: Vec<ReplicaStatus>,
    /// The group with which the next page begins. It is null on the last page.
    pub next: Option<u64>,
    /// The status that components outside the core report about themselves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub beside: Option<serde_json::Value>,
}

/// All counters of the core since it started.
#[derive(Debug, Default, Serialize)]
pub struct Counters {
    #[serde(flatten)]
    pub(super) shard: Counts,
    #[serde(flatten)]
    pub(super) replies: ReplyCounts,
    #[serde(flatten)]
    pub(super) maintenance: MaintenanceCounts,
    #[serde(flatten)]
    pub(super) renamed: renamed::Renamed,
    #[serde(flatten)]
    pub(super) sealing: SealCounts,
    #[serde(flatten)]
    pub(super) histories: HistoryCounts,
    /// The number of durable log writes that were submitted, each with its own flush.
    pub(super) fsyncs_issued: u64,
    /// The number of durable log writes that have completed.
    pub(super) fsyncs: u64,
    pub(super) log_bytes: u64,
    pub(super) log_records: u64,
    pub(super) log_record_bytes: u64,
    pub(super) log_busy: u64,
    /// The number of times that damage was found in the log, at startup and since.
    pub(super) log_damaged: u64,
    pub(super) log_segments_free: u64,
    pub(super) log_segments_used: u64,
}

/// The network counters since the start. The maps omit causes that never occurred.
#[derive(Debug, Default, Serialize)]
pub struct Network {
    accepted: u64,
    dialled: u64,
    peers_opened: u64,
    clients_opened: u64,
    closed: u64,
    /// The numbers of connections that this core refused or closed, by cause.
    refused: BTreeMap<&'static str, u64>,
    /// The numbers of connections that the other side refused or closed with a stated reason, by
    /// that reason.
    refused_by_others: BTreeMap<&'static str, u64>,
    /// The numbers of connections that were closed because of an invalid frame, by the kind of
    /// error.
    damaged: BTreeMap<&'static str, u64>,
    frames_received: u64,
    frames_queued: u64,
    bytes_received: u64,
    bytes_written: u64,
    /// The number of frames that were not accepted for sending because a connection's queue was
    /// full.
    busy: u64,
    /// The number of socket reads that were postponed because all receive buffers were in use.
    starved: u64,
}

impl From<net::counters::Counters> for Network {
    fn from(counters: net::counters::Counters) -> Self {
        Self {
            accepted: counters.accepted,
            dialled: counters.dialled,
            peers_opened: counters.peers_opened,
            clients_opened: counters.clients_opened,
            closed: counters.closed,
            refused: counters.refusals().collect(),
            refused_by_others: counters.rebuffs().collect(),
            damaged: counters.damages().collect(),
            frames_received: counters.frames_received,
            frames_queued: counters.frames_queued,
            bytes_received: counters.bytes_received,
            bytes_written: counters.bytes_written,
            busy: counters.busy,
            starved: counters.starved,
        }
    }
}

/// The state of a core's connection to another node.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct PeerStatus {
    /// The id of the other node.
    pub node: u32,
    /// True while a connection is open.
    pub connected: bool,
    /// True if the peer's heartbeats arrive.
    pub alive: bool,
    /// The time since the connection to the peer was closed, in nanoseconds. It is absent if the
    /// peer is connected or never was.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disconnected_ns: Option<u64>,
}

/// The state of one group's replica.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct ReplicaStatus {
    /// The id of the group.
    pub group: u64,
    /// The replica's role in Raft, such as `leader`.
    pub role: String,
    /// The replica's current term.
    pub term: u64,
    /// The leader's node id as far as this core knows, or 0 if it knows none.
    #[serde(default)]
    pub leader: u32,
    /// The time for which no leader has been known, in nanoseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leaderless_ns: Option<u64>,
    /// The index of the last entry in the log.
    #[serde(default)]
    pub last: u64,
    /// The term of the last entry.
    pub last_term: Option<u64>,
    /// The commit index.
    pub commit: u64,
    /// The index of the last applied entry.
    #[serde(skip_deserializing)]
    pub applied: u64,
    /// The digest of the state at `applied`.
    #[serde(skip_deserializing)]
    pub digest: String,
    /// The index of the latest snapshot, or 0 if there is none.
    #[serde(skip_deserializing)]
    pub snapshot: u64,
    /// The value of `snapshot` under its former name.
    #[serde(skip_deserializing)]
    pub image: u64,
    /// The index of the first entry in the log.
    #[serde(skip_deserializing)]
    pub log_first: u64,
    /// The bytes of the group's records in the log.
    #[serde(skip_deserializing)]
    pub log_bytes: u64,
    /// The number of the group's chapters, which are immutable files with finished parts of its state.
    #[serde(skip_deserializing)]
    pub chapters: u64,
    /// The number that identifies a lost file of old transfers, which neither a node nor the object
    /// store has.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub lost_file: Option<u64>,
    /// The kind of data that this replica has lost and not yet recovered: `none`, `entries` or
    /// `votes`.
    pub damage: Option<String>,
    /// True while the replica does not vote because its peers have not yet confirmed that its log
    /// is complete.
    #[serde(default)]
    pub unconfirmed: bool,
    /// The group's format level, which determines the formats and operations that it may use.
    #[serde(skip_deserializing)]
    pub level: u8,
    /// The ids of the group's voters.
    pub voters: Option<Vec<u32>>,
    /// The number of voters that must be available both to elect a leader and to commit. Older versions omit this field
    /// and `voters`; a majority of all nodes is then needed.
    pub needs: Option<u32>,
    /// The number of nodes that should store the group, if that is fewer than all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copies: Option<u8>,
}

impl ReplicaStatus {
    /// Returns whether the replica counts towards quorums: it is undamaged, and its peers have
    /// confirmed that its log is complete.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        !self.unconfirmed && self.damage.as_ref().is_none_or(|lost| lost == "none")
    }
}

/// One report of damage in the log, as the status shows it.
#[derive(Debug, Serialize)]
pub struct DamageStatus {
    kind: String,
    file: Option<u32>,
    offset: u64,
    bytes: u64,
    group: Option<u64>,
    first: Option<u64>,
    last: Option<u64>,
}

impl From<&Damage> for DamageStatus {
    fn from(damage: &Damage) -> Self {
        Self {
            kind: format!("{:?}", damage.kind),
            file: damage.slot,
            offset: damage.offset,
            bytes: damage.bytes,
            group: damage.group,
            first: damage.first,
            last: damage.last,
        }
    }
}

/// The totals of the sealed segments of a core's groups.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct SealedTotals {
    /// The number of sealed segments on the disk.
    pub files: u64,
    /// Their total size.
    pub bytes: u64,
    /// The bytes of the sealed segments with entries that are not yet confirmed to be in the object
    /// store.
    pub local_only_bytes: u64,
    /// The number of entries that the groups' logs confirm to be in the object store.
    pub stored_entries: u64,
}
