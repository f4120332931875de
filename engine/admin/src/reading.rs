//! A *reading* is the sum of the reports of all cores of a node at one instant.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use node::monitor::Trouble;
use node::monitor::front_ends::RequestKind;
use node::monitor::load::CoreLoad;
use node::monitor::{Buckets, CoreReport, GroupReport, Identity, Monitor, Stage};
use node::network::addresses::place::Place;
use node::telemetry::application::ApplicationStatus;
use node::telemetry::bank::Bank;
use rustix::process::{Resource, getrlimit};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::backup::Backup;
use crate::histogram::{self, Stages};
use crate::metrics::open_files;
use crate::words::ratio;

#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct NodeReading {
    #[serde(skip)]
    pub(crate) identity: Identity,
    pub(crate) cores: Vec<Core>,
    /// The load of each core that has already measured its load.
    #[serde(skip)]
    pub(crate) measured: Vec<CoreLoad>,
    pub(crate) peers: BTreeMap<u32, Peer>,
    pub(crate) groups: Groups,
    pub(crate) tables: BTreeMap<&'static str, Table>,
    /// The space on the log's disk. Space that is reserved for root does not count, as with `df`.
    pub(crate) disk: Space,
    /// The size and the size limit of the fullest log among the cores' logs.
    pub(crate) log: Space,
    /// The number of files that are mapped into memory. `mappings_max` is `vm.max_map_count`.
    pub(crate) mappings: u64,
    pub(crate) mappings_max: Option<u64>,
    /// The number of open file descriptors, and their limit.
    #[serde(skip)]
    pub(crate) descriptors: Option<(u64, u64)>,
    #[serde(skip)]
    pub(crate) files_fail: bool,
    pub(crate) counters: Counters,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) backup: Option<Backup>,
    #[serde(skip)]
    pub(crate) stages: Stages,
    /// The histogram of each of [`RequestKind::ALL`].
    #[serde(skip)]
    pub(crate) front_ends: [Buckets; RequestKind::ALL.len()],
    /// The troubles that the engine has reported.
    #[serde(skip)]
    pub(crate) troubles: Vec<Trouble>,
    #[serde(skip)]
    pub(crate) gateway: Value,
    /// The name and the counters of the application, unless that is the built-in ledger.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) application: Option<ApplicationStatus>,
    #[serde(skip)]
    pub(crate) bank: Option<Arc<Bank>>,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Core {
    pub(crate) heartbeats: u64,
    pub(crate) heartbeat_ns: u64,
    pub(crate) reporting_ns: u64,
    pub(crate) busy_ns: u64,
    /// The time for which the core has sent no new report. The health monitor (`Watch`) fills in this
    /// field.
    pub(crate) silent_ns: u64,
    /// The fraction of the last minute in which the core was busy. `Watch` fills in this field.
    pub(crate) busy_ratio: f64,
}

impl Core {
    /// Returns whether the core has been silent for `limit_ns` and for at least four heartbeat
    /// intervals. With a long election timeout, heartbeats are rare.
    pub(crate) fn is_silent_for(&self, limit_ns: u64) -> bool {
        self.silent_ns >= limit_ns.max(4 * self.heartbeat_ns)
    }
}

/// The state of another node, combined from the worst values that the cores report about it.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Peer {
    pub(crate) address: Option<SocketAddr>,
    pub(crate) cores_up: u32,
    pub(crate) cores_silent: u32,
    pub(crate) round_trip_ns: Option<u64>,
    pub(crate) clock_ahead_ns: Option<i64>,
    pub(crate) waiting_bytes: u64,
}

impl Peer {
    pub(crate) const fn is_up(&self) -> bool {
        self.cores_silent == 0
    }
}

#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Groups {
    pub(crate) total: u64,
    /// The number of groups that each node leads, by node id.
    pub(crate) leaders: BTreeMap<u32, u64>,
    pub(crate) leaderless: u64,
    pub(crate) damaged: u64,
    #[serde(skip)]
    pub(crate) stalled: u64,
    pub(crate) fetching: u64,
    /// The number of groups that have not caught up since the node started, and how many of those
    /// have no leader.
    #[serde(skip)]
    pub(crate) catching_up: (u64, u64),
    pub(crate) entries_behind: u64,
    /// The lowest number of voters that any group can lose and still have a quorum.
    #[serde(skip)]
    pub(crate) spare_voters: Option<i32>,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Table {
    pub(crate) rows: u64,
    /// The used fraction of this table's limit, in the group where that fraction is highest.
    pub(crate) used_ratio: f64,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Space {
    pub(crate) used_bytes: u64,
    pub(crate) size_bytes: u64,
}

impl Space {
    pub(crate) fn ratio(self) -> f64 {
        ratio(self.used_bytes, self.size_bytes)
    }

    pub(crate) const fn free_bytes(self) -> u64 {
        self.size_bytes.saturating_sub(self.used_bytes)
    }
}

macro_rules! counters {
    ($core:ident: $($name:ident $join:ident $value:expr,)+) => {
        #[derive(Clone, Copy, Debug, Default, Serialize)]
        pub(crate) struct Counters {
            $(pub(crate) $name: u64,)+
        }

        impl Counters {
            fn add(&mut self, $core: &CoreReport) {
                $(self.$name = self.$name.$join($value);)+
            }
        }
    };
}

// Every core reports the object store counters of the whole node, so they are not summed.
counters! { core:
    requests_answered saturating_add core.replies[0],
    requests_busy saturating_add core.replies[1],
    requests_refused saturating_add core.replies[2],
    requests_waiting saturating_add core.waiting,
    leader_changes saturating_add core.leader_changes,
    ledger_ahead_ns max core.ahead_ns,
    log_writes saturating_add core.log.syncs,
    log_written_bytes saturating_add core.log.written_bytes,
    snapshots saturating_add core.maintenance.snapshots,
    installs saturating_add core.maintenance.installs,
    repairs saturating_add core.maintenance.entries_repaired + core.maintenance.chapters_repaired,
    connections saturating_add core.connections,
    connections_refused saturating_add core.connections_refused,
    rows_in_memory saturating_add core.history.rows_in_memory,
    rows_on_disk saturating_add core.history.rows_on_disk,
    rows_elsewhere saturating_add core.history.rows_elsewhere,
    rows_stored saturating_add core.history.rows_stored,
    history_disk_bytes saturating_add core.history.disk_bytes,
    history_cache_bytes saturating_add core.history.cache_bytes,
    history_cache_hits saturating_add core.history.cache_hits,
    history_cache_misses saturating_add core.history.disk_reads + core.history.remote_reads,
    store_requests max core.store[0],
    store_jobs_failed max core.store[1],
    store_sent_bytes max core.store[2],
    store_received_bytes max core.store[3],
}

/// Rewrites a trouble's text so that it names the methods of an application's builder, in place of the flags of
/// `quorate start`.
pub(crate) fn word_for_application(trouble: &mut Trouble) {
    for text in [&mut trouble.text, &mut trouble.what_to_do] {
        *text = node::config::methods::in_place_of_flags(text);
    }
}

impl NodeReading {
    pub(crate) fn take(monitor: &Monitor) -> Self {
        let mut reading = Self::default();
        let Some(identity) = monitor.identity() else {
            return reading;
        };
        reading.identity = identity.clone();
        monitor.read(|core| reading.add(core));
        let network = monitor.network();
        reading
            .troubles
            .extend(Vec::<Trouble>::deserialize(&network["troubles"]).unwrap_or_default());
        reading.backup = Backup::of(&network);
        let of_backup = reading.backup.as_ref().and_then(|it| it.trouble.clone());
        reading.troubles.extend(of_backup);
        reading.bank = monitor.bank();
        reading.application = ApplicationStatus::of(&network);
        if reading.application.is_some() {
            reading.troubles.iter_mut().for_each(word_for_application);
        }
        reading.front_ends = monitor.front_ends().buckets();
        reading.counters.requests_busy += monitor.front_ends().busy();
        reading.gateway = network["tigerbeetle"].clone();
        reading.mappings_max = std::fs::read_to_string("/proc/sys/vm/max_map_count")
            .ok()
            .and_then(|text| text.trim().parse().ok());
        reading.descriptors = open_files().zip(getrlimit(Resource::Nofile).current);
        if let Ok(disk) = rustix::fs::statvfs(&identity.log_dir) {
            let used = disk.f_blocks.saturating_sub(disk.f_bfree);
            reading.disk = Space {
                used_bytes: used.saturating_mul(disk.f_frsize),
                size_bytes: used
                    .saturating_add(disk.f_bavail)
                    .saturating_mul(disk.f_frsize),
            };
        }
        reading
    }

    pub(crate) fn add(&mut self, core: &CoreReport) {
        self.cores.push(Core {
            heartbeats: core.heartbeats,
            heartbeat_ns: core.heartbeat_ns,
            reporting_ns: core.reporting_ns,
            busy_ns: core.stages[Stage::Turn as usize].sum_ns,
            ..Core::default()
        });
        self.measured.extend(core.load.clone());
        self.counters.add(core);
        self.files_fail |= core.files_fail;
        histogram::combine(&mut self.stages, &core.stages, u64::wrapping_add);
        let (used_bytes, size_bytes) = core.log_bytes;
        if used_bytes >= self.log.used_bytes {
            self.log = Space {
                used_bytes,
                size_bytes,
            };
        }
        // Skip a core without groups, which does not learn who the members are.
        for seen in core.peers.iter().filter(|_| core.groups_total > 0) {
            let peer = self.peers.entry(seen.node).or_default();
            let (round_trip, ahead) = seen.distance.filter(|_| seen.is_up).unzip();
            peer.address = peer.address.or(seen.address);
            peer.cores_up += u32::from(seen.is_up);
            peer.cores_silent += u32::from(!seen.is_up);
            peer.round_trip_ns = peer.round_trip_ns.max(round_trip);
            peer.clock_ahead_ns = peer.clock_ahead_ns.or(ahead);
            peer.waiting_bytes = peer.waiting_bytes.max(seen.waiting_bytes);
        }
        self.groups.total += core.groups_total as u64;
        self.groups.fetching += core.fetching;
        self.groups.catching_up.0 += core.groups_total.saturating_sub(core.groups.len()) as u64;
        core.groups.iter().for_each(|group| self.add_group(group));
        self.troubles.extend_from_slice(&core.troubles);
    }

    fn add_group(&mut self, group: &GroupReport) {
        self.mappings += group.files;
        let groups = &mut self.groups;
        match group.leader {
            Some(leader) => *groups.leaders.entry(leader).or_default() += 1,
            None => groups.leaderless += 1,
        }
        if !group.has_caught_up {
            groups.catching_up.0 += 1;
            groups.catching_up.1 += u64::from(group.leader.is_none());
        }
        groups.stalled += u64::from(group.is_stalled);
        groups.damaged += u64::from(group.is_damaged);
        groups.entries_behind += group.commit.saturating_sub(group.applied);
        groups.spare_voters = Some(
            groups
                .spare_voters
                .unwrap_or(i32::MAX)
                .min(group.spare_voters),
        );
        for fill in group.tables.iter().flatten() {
            let table = self.tables.entry(fill.name).or_default();
            table.rows += fill.rows;
            table.used_ratio = table.used_ratio.max(ratio(fill.rows, fill.rows_max));
        }
    }

    /// Returns the load of each core. The list is empty until all cores have measured theirs.
    pub(crate) fn load(&self) -> &[CoreLoad] {
        match self.measured.len() == self.cores.len() {
            true => &self.measured,
            false => &[],
        }
    }

    /// Returns whether every core has finished reading its log.
    pub(crate) fn is_serving(&self) -> bool {
        !self.cores.is_empty() && self.cores.iter().all(|core| core.heartbeats > 0)
    }

    /// Returns the number of reachable nodes, including this one, and the number of all nodes.
    pub(crate) fn nodes(&self) -> (usize, usize) {
        (
            self.peers.values().filter(|peer| peer.is_up()).count() + 1,
            self.peers.len() + 1,
        )
    }

    /// Returns a peer's host name if it has one, because its IP address may change, and otherwise
    /// its IP address.
    pub(crate) fn address_of(&self, node: u32) -> Option<Place> {
        let named = self.identity.names.iter().find(|(named, _)| *named == node);
        named.map(|(_, address)| address.clone()).or(self
            .peers
            .get(&node)?
            .address
            .map(Place::from))
    }

    pub(crate) const fn has_ledger(&self) -> bool {
        self.application.is_none()
    }

    pub(crate) fn transfers(&self) -> u64 {
        self.tables.get("transfers").map_or(0, |table| table.rows)
    }

    pub(crate) fn led_by(&self, node: u32) -> u64 {
        self.groups.leaders.get(&node).copied().unwrap_or(0)
    }
}
