//! Answers an operator's inspection requests with a shard's status as JSON, or with its latency
//! histograms.
//!
//! - An inspection changes nothing.
//! - Groups are listed in pages, so that the size of a reply is bounded.

use std::net::SocketAddr;

use bytes::Bytes;
use machine::ids::Time;
use net::frame::Kind;
use net::inspect::{InspectHead, ReportHead, Topic};
use net::request;
use net::transport::Outgoing;
use raft::effects::Role;
use serde::Serialize;

use crate::group::chapter_list::ChapterList;
use crate::group::replica::Replica;
use crate::metrics::places::Places;
use crate::peers::encryption::DISK;
use crate::setup::Setup;
use crate::shard::status::document::{
    Counters, DamageStatus, PeerStatus, ReplicaStatus, StatusDocument,
};
use crate::shard::status::{ShardView, stored, troubles};
use crate::turn::persist::Persisted;

/// The maximum number of groups in one page of a status.
const PAGE: usize = 2048;

/// Answers an inspection request on any topic.
pub(crate) fn answer(shard: &ShardView<'_>, head: &InspectHead, now: Time, wall: u64) -> Outgoing {
    let body = match head.topic {
        Topic::Status
            if let Some(page) = head.argument.checked_sub(crate::metrics::REVOCATIONS)
                && let Ok(page) = u32::try_from(page)
                && let Some(pages) = &shard.metrics.revocation_pages =>
        {
            pages(page)
        }
        Topic::Status => match &shard.metrics.status_annex {
            Some(annex) if head.argument == crate::metrics::ANNEX => annex(),
            _ => status(shard, head.argument, now, wall),
        },
        Topic::Histograms => shard.metrics.histograms(head.argument),
        Topic::Busiest => {
            let busiest = (shard.metrics.busiest).report(shard.metrics.condition.opened_at, now);
            serde_json::to_vec(&busiest).expect("numbers and strings always serialize")
        }
        Topic::Layout if shard.disk_loss.admission.is_withheld => layout(shard.setup, &[]),
        Topic::Layout => named_layout(shard),
        Topic::Digests => digests(shard, head.argument),
    };
    let report = ReportHead {
        id: head.id,
        status: request::Status::Ok,
    };
    Outgoing {
        bulk_crc: crc32fast::hash(&body),
        bulk: Vec::from_iter((!body.is_empty()).then(|| Bytes::from(body))),
        ..Outgoing::bare(Kind::REPORT, &report.encode())
    }
}

/// Returns the status document, with the groups from `from` on.
pub(crate) fn status(shard: &ShardView<'_>, from: u64, now: Time, wall: u64) -> Vec<u8> {
    let (troubles, troubles_total) = troubles::troubles(shard, &shard.groups.replicas, now, wall);
    let mut page: Vec<ReplicaStatus> = Vec::new();
    let mut next = None;
    let replicas = shard.groups.replicas.iter();
    for replica in replicas.filter(|replica| replica.group.0 >= from && !replica.is_absent()) {
        if page.len() == PAGE {
            next = Some(replica.group.0);
            break;
        }
        page.push(group_status(shard, replica, now));
    }
    let (metrics, snapshots) = (shard.metrics, shard.snapshots);
    let damage = metrics.condition.damage.iter();
    let status = StatusDocument {
        schema_version: 1,
        version: env!("CARGO_PKG_VERSION"),
        wall_ns: wall,
        running_ns: Some(now.since(metrics.condition.opened_at)),
        node: shard.setup.node.0,
        core: shard.setup.core,
        cores: shard.setup.cores,
        groups_total: shard.setup.groups,
        durability: "dsync",
        storage: storage_name(shard.turn.storage, shard.is_cut_off).to_owned(),
        waiting_requests: shard.turn.waiting.requests,
        counters: counters(shard),
        network: shard.transport.counters().into(),
        store: stored::store(shard),
        sealed: stored::sealed(shard),
        history: Places::of(&shard.groups.replicas),
        peers: shard
            .cluster
            .peers
            .nodes()
            // Omit unconnected peers if the core has no groups. Such a core needs no peers, and does not learn of
            // membership changes.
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

fn counters(shard: &ShardView<'_>) -> Counters {
    let log = shard.log_stats;
    Counters {
        shard: shard.metrics.counts,
        replies: shard.turn.replies.counts,
        maintenance: shard.metrics.maintenance,
        renamed: (&shard.metrics.maintenance).into(),
        sealing: shard.archived_log.sealing.counts,
        histories: shard.archived_log.reads.counts,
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

fn group_status(shard: &ShardView<'_>, replica: &Replica, now: Time) -> ReplicaStatus {
    let membership = replica.raft.membership();
    let voters = membership
        .members()
        .iter()
        .filter(|member| member.votes_incoming());
    let quorum = membership.quorum();
    ReplicaStatus {
        group: replica.group.0,
        role: role_name(replica.raft.role()).to_owned(),
        term: replica.raft.term().0,
        leader: replica.raft.leader().map_or(0, |node| node.0),
        leaderless_ns: (replica.raft.leader().is_none()).then(|| now.since(replica.led_since)),
        last: replica.raft.last_index().0,
        last_term: Some(replica.raft.last_id().term.0),
        commit: replica.commit.0,
        applied: replica.applied.0,
        digest: format!("{:032x}", replica.machine.digest()),
        snapshot: replica.files.snapshot_index().0,
        image: replica.files.snapshot_index().0,
        log_first: replica.raft.first_index().0,
        log_bytes: shard.wal.group_bytes(replica.group.0),
        chapters: replica.files.chapters.end(),
        lost_file: (replica.machine.old_history()).and_then(|old| old.report().lost_file),
        damage: Some(damage_name(replica.raft.damage()).to_owned()),
        unconfirmed: replica.raft.is_unconfirmed(),
        level: replica.writes,
        copies: membership.pool().map(|pool| pool.copies),
        voters: Some(voters.map(|member| member.node.0).collect()),
        needs: Some(quorum.election().max(quorum.commit()) as u32),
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
    /// The host and port of each node as they were configured. Clients resolve them again when a node has moved.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    places: Vec<&'a str>,
    core: u16,
    cores: u16,
    groups_total: u64,
    /// The number of nodes that have each group, if that is fewer than all.
    #[serde(skip_serializing_if = "Option::is_none")]
    copies: Option<u8>,
    /// True if this node or a peer encrypts its disk.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    encrypted: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    application: Option<&'a serde_json::Value>,
}

impl Layout<'_> {
    fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("numbers always serialize")
    }
}

/// Returns the cluster's layout and addresses as JSON, for clients that know only one node.
pub(crate) fn layout(setup: &Setup, addresses: &[SocketAddr]) -> Vec<u8> {
    layout_with(setup, setup.groups, addresses, Vec::new(), None, false).to_json()
}

/// Returns the layout of a running shard, which also knows the nodes' host names.
fn named_layout(shard: &ShardView<'_>) -> Vec<u8> {
    let (setup, cluster) = (shard.setup, shard.cluster);
    let hosts = setup.nodes.iter().map(|node| cluster.directory.text(*node));
    let mut layout = layout_with(
        setup,
        shard.cluster.founding_groups,
        &cluster.addresses,
        hosts.collect(),
        cluster.copies,
        cluster.encryption.own.of_disk || cluster.encryption.stricter_peer(DISK).is_some(),
    );
    layout.application = shard.metrics.application.as_ref();
    layout.to_json()
}

fn layout_with<'a>(
    setup: &Setup,
    founding_groups: u64,
    addresses: &[SocketAddr],
    hosts: Vec<&'a str>,
    copies: Option<u8>,
    encrypted: bool,
) -> Layout<'a> {
    Layout {
        schema_version: 1,
        node: setup.node.0,
        nodes: setup.nodes.iter().map(|node| node.0).collect(),
        addresses: addresses.iter().map(ToString::to_string).collect(),
        places: hosts,
        copies,
        encrypted,
        core: setup.core,
        cores: setup.cores,
        groups_total: founding_groups,
        application: None,
    }
}

#[derive(Debug, Serialize)]
struct Digest {
    group: u64,
    applied: u64,
    digest: String,
}

/// Returns the digest of one group as JSON, or the first page of all digests if `group` is
/// `u64::MAX`.
fn digests(shard: &ShardView<'_>, group: u64) -> Vec<u8> {
    let is_requested = |replica: &&Replica| group == u64::MAX || replica.group.0 == group;
    let digests: Vec<Digest> = shard
        .groups
        .replicas
        .iter()
        .filter(is_requested)
        .filter(|replica| !replica.is_outside())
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
