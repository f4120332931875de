//! Renders the node's metrics in the Prometheus text format, version 0.0.4, from one table.
//!
//! No label names a group, an account or a client. A node therefore has at most 1,500 series, even with
//! 256 cores in a cluster of 128 nodes, and three more for each other cluster in its map of regions.
//! An application has no such map, and adds up to 64 counters.

use std::fmt::{Display, Write};
use std::fs;

use node::monitor::front_ends::RequestKind;
use node::monitor::{BUCKET_BOUNDS_NS, STAGES, Stage, chapter_memory_bytes};
use node::telemetry::bank::{Bank, RegionView};
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

use crate::events;
use crate::kinds::{self, Finder, KINDS};
use crate::reading::{Core, Peer, Table};
use crate::watch::Watch;

/// A metric's name, label names, help text, and the function that writes its samples. The name of a
/// counter ends with `_total`.
type Metric = (
    &'static str,
    &'static str,
    &'static str,
    fn(&Watch, &mut Samples<'_>),
);

const HISTOGRAM: &str = "quorate_stage_seconds";

/// The name prefixes of the metrics that only the built-in ledger has.
const OF_LEDGER: [&str; 5] = [
    "quorate_transfers",
    "quorate_ledger",
    "quorate_region",
    "quorate_open_payment",
    "quorate_gateway",
];

#[rustfmt::skip]
const METRICS: &[Metric] = &[
    ("quorate_build_info", "version,cluster_id,node,location", "Always 1; the labels identify the node", build_info),
    ("quorate_ready", "", "1 if /ready answers 200, otherwise 0", |w, s| s.one(u8::from(w.unready().is_none()))),
    ("quorate_troubles", "what", "Severity of each kind of trouble: 0 if absent, 1 for a warning, 2 for a failure", troubles),
    ("quorate_nodes", "", "Number of nodes in the cluster", |w, s| s.one(w.reading.nodes().1)),
    ("quorate_failures_tolerated", "", "Number of further nodes that may fail before a group stops", |w, s| s.maybe(w.failures_tolerated())),
    ("quorate_groups", "state", "Replicas on this node, by role", groups),
    ("quorate_groups_damaged", "", "Replicas on this node that have lost data", |w, s| s.one(w.reading.groups.damaged)),
    ("quorate_groups_fetching", "", "Replicas on this node that are fetching a snapshot", |w, s| s.one(w.reading.groups.fetching)),
    ("quorate_leader_changes_total", "", "Changes of leader that this node has seen", |w, s| s.one(w.reading.counters.leader_changes)),
    ("quorate_entries_behind", "", "Committed entries that this node has not applied yet", |w, s| s.one(w.reading.groups.entries_behind)),
    ("quorate_requests_total", "outcome", "Requests answered, by outcome; other includes redirects", requests),
    ("quorate_requests_waiting", "", "Requests that wait to be appended to the log", |w, s| s.one(w.reading.counters.requests_waiting)),
    // The sample is omitted during startup, when the count rises from 0 to all past transfers.
    ("quorate_transfers_total", "", "Rows in the table of transfers, which also has expiries and spent ids; every node reports the total of the cluster", |w, s| s.maybe(w.has_caught_up.then(|| w.reading.transfers()))),
    ("quorate_application_total", "application,counter", "Counters of an application other than the built-in ledger, on this node", application),
    ("quorate_ledger_ahead_seconds", "", "Time by which the ledger's latest timestamp is ahead of the clocks", |w, s| s.one(seconds(w.reading.counters.ledger_ahead_ns))),
    (HISTOGRAM, "stage,le", "Latency histogram of each stage; server_e2e covers a write in a core, and gateway_* and http_* cover whole requests", stages),
    ("quorate_core_busy_seconds_total", "core", "Time that each core has spent working", |w, s| s.cores(w, |core| core.busy_ns)),
    ("quorate_report_age_seconds", "core", "Time since each core last reported; it grows while the core is stuck", |w, s| s.cores(w, |core| core.silent_ns)),
    ("quorate_table_rows", "table", "Rows in each table, summed over all groups", |w, s| s.tables(w, |table| table.rows as f64)),
    ("quorate_table_used_ratio", "table", "Used fraction of each table's limit in the fullest group", |w, s| s.tables(w, |table| table.used_ratio)),
    ("quorate_log_used_bytes", "", "Size of the largest log of any core", |w, s| s.one(w.reading.log.used_bytes)),
    ("quorate_log_limit_bytes", "", "Size limit of each core's log", |w, s| s.one(w.reading.log.size_bytes)),
    ("quorate_log_writes_total", "", "Durable writes to the log", |w, s| s.one(w.reading.counters.log_writes)),
    ("quorate_log_written_bytes_total", "", "Bytes written to the log", |w, s| s.one(w.reading.counters.log_written_bytes)),
    ("quorate_disk_free_bytes", "", "Free space on the disk that holds the log", |w, s| s.one(w.reading.disk.free_bytes())),
    ("quorate_disk_size_bytes", "", "Used plus free space on the disk that holds the log", |w, s| s.one(w.reading.disk.size_bytes)),
    ("quorate_snapshots_total", "", "Snapshots taken", |w, s| s.one(w.reading.counters.snapshots)),
    ("quorate_installs_total", "", "Snapshots installed from peers", |w, s| s.one(w.reading.counters.installs)),
    ("quorate_repairs_total", "", "Damaged entries and chapters that were repaired", |w, s| s.one(w.reading.counters.repairs)),
    ("quorate_peer_up", "peer", "1 if every core receives heartbeats from the peer", |w, s| s.peers(w, |peer| Some(peer.is_up().into()))),
    ("quorate_peer_round_trip_seconds", "peer", "Shortest recent round-trip time to the peer", |w, s| s.peers(w, |peer| peer.round_trip_ns.map(seconds))),
    ("quorate_peer_clock_offset_seconds", "peer", "Offset of the peer's clock; positive if it is ahead of this node's", |w, s| s.peers(w, |peer| Some(peer.clock_ahead_ns? as f64 / 1e9))),
    ("quorate_peer_waiting_bytes", "peer", "Bytes queued for sending to the peer", |w, s| s.peers(w, |peer| Some(peer.waiting_bytes as f64))),
    ("quorate_region_up", "region", "1 if the other region or decision cluster answers and can write", |w, s| s.regions(w, |_, _, other| Some((!other.health.is_down()).into()))),
    ("quorate_region_round_trip_seconds", "region", "Shortest recent round-trip time to the other region", |w, s| s.regions(w, |bank, own, other| bank.round_trip_ns(own, other).map(seconds))),
    ("quorate_region_incoming_payments_per_second", "region", "Payments from the other region in the last ten seconds; every node reports its region's total", |w, s| s.regions(w, |bank, own, other| Some(bank.payments_per_second(other, own)))),
    ("quorate_open_payments", "", "Open payments between regions in this node's groups", |w, s| s.maybe(open_payments(w).map(|open| open.0))),
    ("quorate_open_payment_age_seconds", "", "Age of the oldest open payment between regions", |w, s| s.maybe(open_payments(w).map(|open| seconds(open.1)))),
    ("quorate_connections", "", "Open connections to the cores", |w, s| s.one(w.reading.counters.connections)),
    ("quorate_connections_refused_total", "", "Connections that the cores have refused", |w, s| s.one(w.reading.counters.connections_refused)),
    ("quorate_gateway_connections", "", "Open connections of TigerBeetle clients", |w, s| s.maybe(w.reading.gateway["connections"].as_u64())),
    ("quorate_gateway_evictions_total", "", "Sessions of TigerBeetle clients that were evicted", |w, s| s.maybe(w.reading.gateway["evictions"].as_u64())),
    ("quorate_backup_age_seconds", "", "Period of changes that a restore could lose; every node with an object store reports it", |w, s| s.maybe(w.reading.backup.as_ref().map(|backup| seconds(backup.age_ns)))),
    ("quorate_history_rows_on_disk", "", "Rows of the history in chapters on this node's disk", |w, s| s.one(w.reading.counters.rows_on_disk)),
    ("quorate_history_rows_stored", "", "Rows of the history whose chapters are in the object store", |w, s| s.one(w.reading.counters.rows_stored)),
    ("quorate_history_disk_bytes", "", "Bytes of old history on the disk, which --cold-disk limits", |w, s| s.one(w.reading.counters.history_disk_bytes)),
    ("quorate_history_cache_hits_total", "", "Accesses to old history that its cache served", |w, s| s.one(w.reading.counters.history_cache_hits)),
    ("quorate_history_cache_misses_total", "", "Reads of old history from the disk, a store or a peer", |w, s| s.one(w.reading.counters.history_cache_misses)),
    ("quorate_chapter_memory_bytes", "", "Memory that holds verified copies of chapters, which is at most an eighth of all", |_, s| s.one(chapter_memory_bytes())),
    ("quorate_store_requests_total", "", "Requests sent to the object store", |w, s| s.one(w.reading.counters.store_requests)),
    ("quorate_store_jobs_failed_total", "", "Object store jobs that failed and will be retried", |w, s| s.one(w.reading.counters.store_jobs_failed)),
    ("quorate_store_sent_bytes_total", "", "Bytes uploaded to the object store", |w, s| s.one(w.reading.counters.store_sent_bytes)),
    ("quorate_store_received_bytes_total", "", "Bytes downloaded from the object store", |w, s| s.one(w.reading.counters.store_received_bytes)),
    ("quorate_lines_dropped_total", "", "Log lines dropped because standard error was not being read", |_, s| s.one(events::dropped())),
    ("process_start_time_seconds", "", "Start time of the process, since the Unix epoch", |w, s| s.one(seconds(w.started_wall))),
    ("process_cpu_seconds_total", "", "Processor time of the process, in user and system mode", |_, s| s.one(seconds(cpu_ns(ClockId::ProcessCPUTime)))),
    ("process_resident_memory_bytes", "", "Resident memory of the process, including mapped files", |_, s| s.maybe(resident_bytes())),
    ("process_open_fds", "", "Open file descriptors", |_, s| s.maybe(open_files())),
    ("process_max_fds", "", "Limit of open file descriptors", |_, s| s.maybe(getrlimit(Resource::Nofile).current)),
];

/// Returns the name, the label names and the help text of every metric.
pub fn catalogue() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    METRICS.iter().map(|metric| (metric.0, metric.1, metric.2))
}

pub(crate) fn render(watch: &Watch) -> String {
    let mut text = String::with_capacity(32 << 10);
    for &(name, labels, help, write) in METRICS {
        if !watch.reading.has_ledger() && OF_LEDGER.iter().any(|start| name.starts_with(start)) {
            continue;
        }
        let kind = match name {
            HISTOGRAM => "histogram",
            _ if name.ends_with("_total") => "counter",
            _ => "gauge",
        };
        text.extend([
            "# HELP ",
            name,
            " ",
            help,
            "\n# TYPE ",
            name,
            " ",
            kind,
            "\n",
        ]);
        write(
            watch,
            &mut Samples {
                text: &mut text,
                name,
                labels,
            },
        );
    }
    text
}

/// A writer for the samples of one metric.
struct Samples<'a> {
    text: &'a mut String,
    name: &'static str,
    labels: &'static str,
}

impl Samples<'_> {
    /// Writes one sample. `labels` holds the label values, and may omit trailing labels.
    fn put(&mut self, suffix: &str, labels: &[&str], value: impl Display) {
        self.text.extend([self.name, suffix]);
        for (at, (name, label)) in self.labels.split(',').zip(labels).enumerate() {
            self.text
                .extend([if at == 0 { "{" } else { "," }, name, "=\""]);
            for letter in label.chars() {
                match letter {
                    '\\' | '"' | '\n' => self.text.extend(letter.escape_default()),
                    _ => self.text.push(letter),
                }
            }
            self.text
                .push_str(if at + 1 == labels.len() { "\"}" } else { "\"" });
        }
        writeln!(self.text, " {value}").expect("memory takes every line");
    }

    fn one(&mut self, value: impl Display) {
        self.put("", &[], value);
    }

    fn maybe(&mut self, value: Option<impl Display>) {
        value.into_iter().for_each(|value| self.one(value));
    }

    fn cores(&mut self, watch: &Watch, nanos: fn(&Core) -> u64) {
        for (number, core) in watch.reading.cores.iter().enumerate() {
            self.put("", &[&number.to_string()], seconds(nanos(core)));
        }
    }

    fn peers(&mut self, watch: &Watch, value: fn(&Peer) -> Option<f64>) {
        for (node, peer) in &watch.reading.peers {
            if let Some(value) = value(peer) {
                self.put("", &[&node.to_string()], value);
            }
        }
    }

    /// Writes a sample for each other cluster in the region map. `value` receives this node's
    /// region and then the other cluster.
    fn regions(
        &mut self,
        watch: &Watch,
        value: fn(&Bank, &RegionView, &RegionView) -> Option<f64>,
    ) {
        let Some((bank, own)) = own_region(watch) else {
            return;
        };
        for other in bank.regions.iter().filter(|other| other.name != own.name) {
            if let Some(value) = value(bank, own, other) {
                self.put("", &[&other.name], value);
            }
        }
    }

    fn tables(&mut self, watch: &Watch, value: fn(&Table) -> f64) {
        for (name, table) in &watch.reading.tables {
            self.put("", &[&name.replace(' ', "_")], value(table));
        }
    }
}

fn own_region(watch: &Watch) -> Option<(&Bank, &RegionView)> {
    let bank = watch.reading.bank.as_deref()?;
    Some((bank, bank.region(&bank.seen_from)?))
}

fn open_payments(watch: &Watch) -> Option<(u64, u64)> {
    own_region(watch)?.1.open_payments()
}

fn build_info(watch: &Watch, samples: &mut Samples<'_>) {
    let (identity, profile) = (&watch.reading.identity, &watch.profile);
    if !watch.reading.cores.is_empty() {
        samples.put(
            "",
            &[
                profile.version,
                &identity.cluster.to_string(),
                &identity.node.to_string(),
                &profile.location,
            ],
            1,
        );
    }
}

fn application(watch: &Watch, samples: &mut Samples<'_>) {
    let Some(application) = &watch.reading.application else {
        return;
    };
    for (name, value) in &application.counters {
        samples.put("", &[&application.name, name], value);
    }
}

fn troubles(watch: &Watch, samples: &mut Samples<'_>) {
    let known = KINDS.iter().filter(|kind| kind.1 != Finder::Status);
    for what in known.map(|kind| kind.0).chain(["other"]) {
        let found = watch
            .troubles
            .iter()
            .find(|trouble| kinds::rank(&trouble.what) == kinds::rank(what));
        samples.put(
            "",
            &[what],
            found.map_or(0, |trouble| 1 + u8::from(trouble.is_failure)),
        );
    }
}

fn groups(watch: &Watch, samples: &mut Samples<'_>) {
    let (groups, leads) = (
        &watch.reading.groups,
        watch.reading.led_by(watch.reading.identity.node),
    );
    samples.put("", &["leader"], leads);
    samples.put(
        "",
        &["follower"],
        groups.leaders.values().sum::<u64>() - leads,
    );
    samples.put("", &["leaderless"], groups.leaderless);
}

fn requests(watch: &Watch, samples: &mut Samples<'_>) {
    let counters = &watch.reading.counters;
    samples.put("", &["ok"], counters.requests_answered);
    samples.put("", &["busy"], counters.requests_busy);
    samples.put("", &["other"], counters.requests_refused);
}

fn stages(watch: &Watch, samples: &mut Samples<'_>) {
    let bounds = BUCKET_BOUNDS_NS.map(|bound| seconds(bound).to_string());
    let of_cores = STAGES
        .map(Stage::name)
        .into_iter()
        .zip(&watch.reading.stages);
    let of_front_ends = RequestKind::ALL.map(RequestKind::name).into_iter();
    let of_front_ends = of_front_ends.zip(&watch.reading.front_ends);
    for (stage, buckets) in of_cores.chain(of_front_ends.filter(|_| watch.reading.has_ledger())) {
        let (stage, mut total) = (stage.replace('.', "_"), 0_u64);
        for (count, bound) in buckets
            .counts
            .iter()
            .zip(bounds.iter().map(String::as_str).chain(["+Inf"]))
        {
            total = total.saturating_add(*count);
            samples.put("_bucket", &[&stage, bound], total);
        }
        samples.put("_sum", &[&stage], seconds(buckets.sum_ns));
        samples.put("_count", &[&stage], total);
    }
}

fn seconds(nanos: u64) -> f64 {
    nanos as f64 / 1e9
}

/// Returns the processor time that the process or the thread has used, in nanoseconds.
pub(crate) fn cpu_ns(whose: ClockId) -> u64 {
    let time = clock_gettime(whose);
    time.tv_sec.unsigned_abs() * crate::SECOND + time.tv_nsec.unsigned_abs()
}

fn resident_bytes() -> Option<u64> {
    let pages: u64 = fs::read_to_string("/proc/self/statm")
        .ok()?
        .split(' ')
        .nth(1)?
        .parse()
        .ok()?;
    Some(pages * rustix::param::page_size() as u64)
}

/// Returns the number of open file descriptors. Since Linux 6.2, the size of `/proc/self/fd` gives that number. This
/// avoids listing the folder, which is slow with many connections.
pub(crate) fn open_files() -> Option<u64> {
    match fs::metadata("/proc/self/fd").ok()?.len() {
        0 => match fs::read_dir("/proc/self/fd") {
            Ok(files) => Some(files.count() as u64),
            // Listing the folder needs a descriptor itself. None is left, so the count equals the
            // limit.
            Err(error) if Errno::from_io_error(&error) == Some(Errno::MFILE) => {
                getrlimit(Resource::Nofile).current
            }
            Err(_) => None,
        },
        files => Some(files),
    }
}
