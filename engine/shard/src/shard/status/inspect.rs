//! Answers an operator's inspection requests with a shard's status as JSON, or with its latency
//! histograms.
//!
//! - An inspection changes nothing.
//! - Groups are listed in pages, so that the size of a reply is bounded.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::Bytes;
use hdrhistogram::serialization::{Serializer, V2Serializer};
use net::frame::Kind;
use net::inspect::{InspectHead, ReportHead, Topic};
use net::request;
use net::transport::Outgoing;
use raft::effects::Role;
use raft::ids::Time;
use raft::state_machine::StateMachine;
use serde::Serialize;
use wal::Damage;

use crate::group::chapter_list::ChapterList;
use crate::group::replica::Replica;
use crate::group::sealed_segments::SealCounts;
use crate::metrics::counts::{Counts, HistoryCounts, MaintenanceCounts};
use crate::metrics::places::Places;
use crate::metrics::report::Trouble;
use crate::metrics::stopwatch::STAGES;
use crate::setup::Setup;
use crate::shard::status::{ShardView, renamed, stored, troubles};
use crate::turn::persist::Persisted;
use crate::turn::reply::ReplyCounts;

/// The maximum number of groups in one page of a status.
const PAGE: usize = 2048;

/// The JSON document that describes a core's state.
#[derive(Debug, Serialize)]
struct Status {
    schema_version: u32,
    /// The version of the running binary.
    version: &'static str,
    /// The node's wall-clock time at the reply, in nanoseconds since the Unix epoch.
    wall_ns: u64,
    /// The time since the core started, in nanoseconds.
    running_ns: u64,
    node: u32,
    core: u16,
    cores: u16,
    groups_total: u64,
    /// The method by which a record is made durable before it is acknowledged.
    durability: &'static str,
    storage: &'static str,
    waiting_requests: usize,
    counters: Counters,
    network: Network,
    /// The node's object store counters and errors. They are absent if no store is configured.
    #[serde(skip_serializing_if = "Option::is_none")]
    store: Option<stored::Store>,
    /// The totals of this core's sealed segments and of the entries that are confirmed to be in the
    /// object store.
    sealed: stored::Sealed,
    /// The places of the history of this core's groups, and the work of its readers.
    history: Places,
    peers: Vec<PeerStatus>,
    /// The current problems, up to `TROUBLES_MAX` of them. `troubles_total` counts all of them.
    troubles: Vec<Trouble>,
    troubles_total: u64,
    /// The first findings of damage in the log.
    log_damage: Vec<DamageStatus>,
    /// The snapshots, chapters, manifests and sealed segments that were found damaged.
    file_damage: Vec<String>,
    /// The number of groups that are fetching a snapshot from a peer.
    fetching: usize,
    /// The number of snapshots that are kept for fetching peers.
    pinned: usize,
    groups: Vec<GroupStatus>,
    /// The group with which the next page begins. It is null on the last page.
    next: Option<u64>,
    /// The status that components outside the core report about themselves.
    #[serde(skip_serializing_if = "Option::is_none")]
    beside: Option<serde_json::Value>,
}

/// All counters of the core since it started.
#[derive(Debug, Serialize)]
struct Counters {
    #[serde(flatten)]
    shard: Counts,
    #[serde(flatten)]
    replies: ReplyCounts,
    #[serde(flatten)]
    maintenance: MaintenanceCounts,
    #[serde(flatten)]
    renamed: renamed::Renamed,
    #[serde(flatten)]
    sealing: SealCounts,
    #[serde(flatten)]
    histories: HistoryCounts,
    /// The number of durable log writes that were submitted, each with its own flush.
    fsyncs_issued: u64,
    /// The number of durable log writes that have completed.
    fsyncs: u64,
    log_bytes: u64,
    log_records: u64,
    log_record_bytes: u64,
    log_busy: u64,
    /// The number of findings of damage in the log, at startup and since.
    log_damaged: u64,
    log_segments_free: u64,
    log_segments_used: u64,
}

/// The network counters since the start. The maps omit causes that never occurred.
#[derive(Debug, Serialize)]
struct Network {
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

#[derive(Debug, Serialize)]
struct PeerStatus {
    node: u32,
    connected: bool,
    alive: bool,
    /// The time since the connection to the peer was closed, in nanoseconds. It is absent if the
    /// peer is connected or never was.
    #[serde(skip_serializing_if = "Option::is_none")]
    disconnected_ns: Option<u64>,
}

#[derive(Debug, Serialize)]
struct GroupStatus {
    group: u64,
    role: &'static str,
    term: u64,
    leader: u32,
    /// The time for which no leader has been known, in nanoseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    leaderless_ns: Option<u64>,
    last: u64,
    /// The term of the last entry.
    last_term: u64,
    commit: u64,
    applied: u64,
    digest: String,
    /// The index of the latest snapshot, or 0 if there is none.
    snapshot: u64,
    /// The value of `snapshot` under its former name.
    image: u64,
    /// The index of the first entry in the log.
    log_first: u64,
    /// The bytes of the group's records in the log.
    log_bytes: u64,
    /// The number of the group's chapters.
    chapters: u64,
    /// The number of a file of the old history that no node and no store has.
    #[serde(skip_serializing_if = "Option::is_none")]
    lost_file: Option<u64>,
    /// The kind of data that this replica has lost and not yet recovered: `none`, `entries` or
    /// `votes`.
    damage: &'static str,
    /// True while the replica does not vote because its peers have not yet confirmed that its log
    /// is complete.
    unconfirmed: bool,
    /// The level of formats and operations that the group uses.
    level: u8,
    voters: Vec<u32>,
    /// The number of voters that are needed both to elect a leader and to commit.
    needs: usize,
}

/// One finding of damage in the log, as the status shows it.
#[derive(Debug, Serialize)]
struct DamageStatus {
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

/// Answers an inspection request for the status, the histograms, the layout or the digests.
pub(crate) fn answer<M: StateMachine>(
    shard: &ShardView<'_, M>,
    head: &InspectHead,
    now: Time,
    wall: u64,
) -> Outgoing {
    let body = match head.topic {
        Topic::Status => match &shard.metrics.status_annex {
            Some(annex) if head.argument == crate::metrics::ANNEX => annex(),
            _ => status(shard, head.argument, now, wall),
        },
        Topic::Histograms => histograms(shard),
        Topic::Layout if shard.disk_loss.admission.is_withheld => layout(shard.setup, &[]),
        Topic::Layout => named_layout(shard),
        Topic::Digests => digests(shard, head.argument),
    };
    let report = ReportHead {
        id: head.id,
        status: request::Status::Ok,
    };
    let bulk_crc = crc32fast::hash(&body);
    let bulk = if body.is_empty() {
        Vec::new()
    } else {
        vec![Bytes::from(body)]
    };
    Outgoing {
        kind: Kind::REPORT,
        head: report.encode().to_vec(),
        bulk,
        bulk_crc,
        token: 0,
    }
}

/// Returns the status document, with the groups from `from` on.
pub(crate) fn status<M: StateMachine>(
    shard: &ShardView<'_, M>,
    from: u64,
    now: Time,
    wall: u64,
) -> Vec<u8> {
    let (troubles, troubles_total) = troubles::troubles(shard, &shard.groups.replicas, now, wall);
    let mut page: Vec<GroupStatus> = Vec::new();
    let mut next = None;
    let replicas = shard.groups.replicas.iter();
    for replica in replicas.filter(|replica| replica.group.0 >= from) {
        if page.len() == PAGE {
            next = Some(replica.group.0);
            break;
        }
        page.push(group_status(shard, replica, now));
    }
    let (metrics, snapshots) = (shard.metrics, shard.snapshots);
    let damage = metrics.condition.damage.iter();
    let status = Status {
        schema_version: 1,
        version: env!("CARGO_PKG_VERSION"),
        wall_ns: wall,
        running_ns: now.since(metrics.condition.opened_at),
        node: shard.setup.node.0,
        core: shard.setup.core,
        cores: shard.setup.cores,
        groups_total: shard.setup.groups,
        durability: "dsync",
        storage: storage_name(shard.turn.storage, shard.is_cut_off),
        waiting_requests: shard.turn.waiting.requests,
        counters: counters(shard),
        network: shard.transport.counters().into(),
        store: stored::store(shard),
        sealed: stored::sealed(shard),
        history: Places::of(&shard.groups.replicas),
        peers: shard
            .cluster
            .peers
            .iter()
            // Omit the unconnected peers of a core without groups, which needs no peers and does
            // not learn of membership changes.
            .filter(|peer| peer.connection.is_some() || !shard.groups.replicas.is_empty())
            .map(|peer| PeerStatus {
                node: peer.node.0,
                connected: peer.connection.is_some(),
                alive: peer.alive,
                disconnected_ns: (peer.closed_at.filter(|_| peer.connection.is_none()))
                    .map(|at| now.since(at)),
            })
            .collect(),
        troubles,
        troubles_total,
        log_damage: damage.map(DamageStatus::from).collect(),
        file_damage: metrics.faults.iter().map(ToString::to_string).collect(),
        fetching: snapshots.fetches.len(),
        pinned: snapshots.serves.pins(),
        groups: page,
        next,
        beside: shard
            .metrics
            .status_extension
            .as_ref()
            .map(|status_extension| status_extension()),
    };
    serde_json::to_vec(&status).expect("numbers and strings always serialize")
}

fn counters<M>(shard: &ShardView<'_, M>) -> Counters {
    let log = shard.log_stats;
    Counters {
        shard: shard.metrics.counts,
        replies: shard.turn.replies.counts,
        maintenance: shard.metrics.maintenance,
        renamed: (&shard.metrics.maintenance).into(),
        sealing: shard.history.sealing.counts,
        histories: shard.history.reads.counts,
        fsyncs_issued: log.writes,
        fsyncs: log.syncs,
        log_bytes: log.written_bytes,
        log_records: log.records,
        log_record_bytes: log.record_bytes,
        log_busy: log.busy,
        log_damaged: shard.metrics.condition.damaged,
        log_segments_free: log.segments_free as u64,
        log_segments_used: log.segments_used as u64,
    }
}

fn group_status<M: StateMachine>(
    shard: &ShardView<'_, M>,
    replica: &Replica<M>,
    now: Time,
) -> GroupStatus {
    let membership = replica.raft.membership();
    let voters = membership
        .members()
        .iter()
        .filter(|member| member.votes_incoming());
    let quorum = membership.quorum();
    GroupStatus {
        group: replica.group.0,
        role: role_name(replica.raft.role()),
        term: replica.raft.term().0,
        leader: replica.raft.leader().map_or(0, |node| node.0),
        leaderless_ns: (replica.raft.leader().is_none()).then(|| now.since(replica.led_since)),
        last: replica.raft.last_index().0,
        last_term: replica.raft.last_id().term.0,
        commit: replica.commit.0,
        applied: replica.applied.0,
        digest: format!("{:032x}", replica.machine.digest()),
        snapshot: replica.files.snapshot_index().0,
        image: replica.files.snapshot_index().0,
        log_first: replica.raft.first_index().0,
        log_bytes: shard.wal.group_bytes(replica.group.0),
        chapters: replica.files.chapters.end(),
        lost_file: (replica.machine.old_history()).and_then(|old| old.report().lost_file),
        damage: damage_name(replica.raft.damage()),
        unconfirmed: replica.raft.is_unconfirmed(),
        level: replica.writes,
        voters: voters.map(|member| member.node.0).collect(),
        needs: quorum.election().max(quorum.commit()),
    }
}

const fn storage_name(storage: Persisted, is_cut_off: bool) -> &'static str {
    match storage {
        Persisted::All | Persisted::Waiting if is_cut_off => "full",
        Persisted::All => "ok",
        Persisted::Waiting => "busy",
        Persisted::Full => "full",
        Persisted::Failed => "failed",
    }
}

fn damage_name(damage: raft::config::Damage) -> &'static str {
    match damage {
        raft::config::Damage::None => "none",
        raft::config::Damage::Entries => "entries",
        raft::config::Damage::Votes => "votes",
    }
}

#[derive(Debug, Serialize)]
struct Layout<'a> {
    schema_version: u32,
    node: u32,
    nodes: Vec<u32>,
    /// The address of each node's core 0, in the order of `nodes`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    addresses: Vec<String>,
    /// The host and port of each node as they were configured, which clients resolve again when a
    /// node has moved.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    places: Vec<&'a str>,
    core: u16,
    cores: u16,
    groups_total: u64,
}

/// Returns the cluster's layout and addresses as JSON, for clients that know only one node.
pub(crate) fn layout(setup: &Setup, addresses: &[SocketAddr]) -> Vec<u8> {
    layout_with(setup, addresses, Vec::new())
}

/// Returns the layout of a running shard, which also knows the nodes' host names.
fn named_layout<M>(shard: &ShardView<'_, M>) -> Vec<u8> {
    let (setup, cluster) = (shard.setup, shard.cluster);
    let places = setup.nodes.iter().map(|node| cluster.directory.text(*node));
    layout_with(setup, &cluster.addresses, places.collect())
}

fn layout_with(setup: &Setup, addresses: &[SocketAddr], places: Vec<&str>) -> Vec<u8> {
    let layout = Layout {
        schema_version: 1,
        node: setup.node.0,
        nodes: setup.nodes.iter().map(|node| node.0).collect(),
        addresses: addresses.iter().map(ToString::to_string).collect(),
        places,
        core: setup.core,
        cores: setup.cores,
        groups_total: setup.groups,
    };
    serde_json::to_vec(&layout).expect("numbers always serialize")
}

#[derive(Debug, Serialize)]
struct Digest {
    group: u64,
    applied: u64,
    digest: String,
}

/// Returns the digest of one group as JSON, or the first page of all digests if `group` is
/// `u64::MAX`.
fn digests<M: StateMachine>(shard: &ShardView<'_, M>, group: u64) -> Vec<u8> {
    let asked = |replica: &&Replica<M>| group == u64::MAX || replica.group.0 == group;
    let digests: Vec<Digest> = shard
        .groups
        .replicas
        .iter()
        .filter(asked)
        .take(PAGE)
        .map(|replica| Digest {
            group: replica.group.0,
            applied: replica.applied.0,
            digest: format!("{:032x}", replica.machine.digest()),
        })
        .collect();
    serde_json::to_vec(&digests).expect("numbers and strings always serialize")
}

fn role_name(role: Role) -> &'static str {
    match role {
        Role::Follower => "follower",
        Role::PreCandidate => "pre-candidate",
        Role::Candidate => "candidate",
        Role::Leader => "leader",
    }
}

/// Encodes the histograms of all stages, each as `name_len u16, name, len u32, HdrHistogram V2`.
fn histograms<M>(shard: &ShardView<'_, M>) -> Vec<u8> {
    let mut out = Vec::new();
    let mut serializer = V2Serializer::new();
    for stage in STAGES {
        let mut encoded = Vec::new();
        serializer
            .serialize(shard.metrics.watch.histogram(stage), &mut encoded)
            .expect("a histogram serializes into memory");
        let name = stage.name().as_bytes();
        out.extend_from_slice(&(name.len() as u16).to_le_bytes());
        out.extend_from_slice(name);
        out.extend_from_slice(&(encoded.len() as u32).to_le_bytes());
        out.extend_from_slice(&encoded);
    }
    out
}
