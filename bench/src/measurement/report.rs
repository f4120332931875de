//! The report of a run, whose types define every field of the JSON output.
//!
//! - `docs/reference/report.md` is generated from the comments of these fields. Run this crate's tests with
//!   `QUORATE_REWRITE=1` after changing one.
//! - A value that was not measured is null, never zero. The fields `valid`, `why_not` and
//!   `warnings` mark numbers that could mislead.
#![expect(
    missing_docs,
    reason = "a field without a comment is what its name says"
)]

use crate::measurement::across::Across;
use crate::measurement::stages::{CHAIN, SERVER_E2E, sum};
use crate::measurement::trend::Trend;
use crate::measurement::verdict::Correctness;
use crate::measurement::warning::Warning;
use engine::monitor::histograms::Histograms;
use hdrhistogram::Histogram;
use serde::Serialize;
use std::collections::BTreeMap;

/// The version of the JSON format. It increases when a field is removed or changes its meaning.
pub(crate) const SCHEMA_VERSION: u32 = 1;

/// The report of a run.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    pub schema_version: u32,
    /// The result in one line, with its conditions.
    pub headline: String,
    /// True if transfers were acknowledged and the verification found no error.
    pub passed: bool,
    pub warnings: Vec<Warning>,
    pub run: Run,
    pub claim: Claim,
    pub durability: Durability,
    pub replication: Replication,
    /// It is null if the replicas were already running.
    pub prepared: Option<Prepared>,
    pub latency: Latency,
    /// It is null without `--across`.
    pub across: Option<Across>,
    pub generator: Generator,
    pub closure: Closure,
    pub cpu: Cpu,
    /// A line for each core whose event loop had iterations of 10 ms or more.
    pub stalls: Option<Vec<String>>,
    /// How late the machine woke a thread that sleeps until each millisecond.
    pub hiccup: Hiccup,
    pub correctness: Correctness,
    pub env: Env,
    pub repeats: Repeats,
    /// Further files that the run has written.
    pub files: Vec<String>,
}

/// The identity and the parameters of a run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Run {
    /// The upper half of the transfers' ids, in hexadecimal.
    pub id: String,
    pub seed: u64,
    pub started_unix_ms: u64,
    pub duration_s: f64,
    pub warmup_s: f64,
    pub version: String,
    pub commit: Option<String>,
    /// `release` or `debug`.
    pub profile: String,
    pub argv: Vec<String>,
}

/// The throughput of a run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Claim {
    /// The acknowledged transfers per second.
    pub tx_per_s: f64,
    /// Always `transfer`.
    pub unit: &'static str,
    pub batches_per_s: f64,
    /// The transfers in a request.
    pub batch: u32,
    /// It is null in a closed loop.
    pub offered_tx_per_s: Option<f64>,
    pub accepted: u64,
    pub rejected: u64,
    /// The refused transfers by status. A wholly refused request counts under `request:<status>`.
    pub rejected_by_code: BTreeMap<String, u64>,
    pub tx_by_second: Vec<u64>,
    pub trend: Option<Trend>,
    pub acked_before_durable: Option<bool>,
}

/// The evidence that acknowledged transfers were durable.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Durability {
    /// How the servers make writes durable, such as `dsync`, or else `none` or `unstated`.
    pub mode: String,
    /// The durable writes that all replicas completed.
    pub fsyncs: Option<u64>,
    /// The durable writes that they started.
    pub fsyncs_issued: Option<u64>,
    /// The bytes that they wrote to their logs.
    pub bytes: Option<u64>,
    pub fsync_per_s: Option<f64>,
    /// The transfers per durable write of one replica.
    pub entries_per_fsync: Option<f64>,
    /// The flushes that the disk completed, for any process.
    pub device_flushes_seen: Option<u64>,
    /// True if the disk has a volatile write cache.
    pub volatile_cache: Option<bool>,
}

/// The number and the placement of the replicas.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Replication {
    /// With `--addresses`, the number of nodes or gateways.
    pub replicas: u32,
    /// Those whose counters were read before and after the window.
    pub replicas_seen: u32,
    /// The durable copies that an acknowledgement needs.
    pub quorum: Option<u32>,
    pub groups: Option<u32>,
    /// The cores per replica.
    pub cores: Option<u32>,
    pub hosts: u32,
    pub processes: u32,
    pub same_host: bool,
    /// `none` (loopback), `real`, `delay-line` or `virtual-time`.
    pub wan: &'static str,
    pub tls: bool,
    /// The new Raft terms in all groups. It is null if a leader did not answer.
    pub elections: Option<u64>,
}

/// The latencies of a run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Latency {
    /// True for an open loop of at least 500 requests that kept its schedule.
    pub valid: bool,
    pub why_not: Option<String>,
    /// The time from the scheduled start of a request to its reply.
    pub client_e2e: Summary,
    /// The part of that time outside the server. Only the protocol `direct` measures it.
    pub outside: Summary,
    /// The time from the arrival of a request at the leader to its reply.
    pub server_e2e: Option<Summary>,
    /// The time from the scheduled to the actual start of a request.
    pub lag: Summary,
    pub stages: BTreeMap<String, StageSummary>,
}

/// The count, the mean and the percentiles of a latency histogram, in nanoseconds.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(into = "SummaryJson")]
pub struct Summary {
    pub count: u64,
    pub mean_ns: f64,
    pub p50_ns: u64,
    pub p90_ns: u64,
    pub p99_ns: u64,
    pub p999_ns: u64,
    pub p9999_ns: u64,
    pub max_ns: u64,
}

/// A [`Summary`] in the JSON output.
#[derive(Serialize)]
struct SummaryJson {
    /// The number of samples. If it is 0, the other fields are null.
    count: u64,
    mean_ns: Option<f64>,
    p50_ns: Option<u64>,
    p90_ns: Option<u64>,
    p99_ns: Option<u64>,
    p999_ns: Option<u64>,
    p9999_ns: Option<u64>,
    max_ns: Option<u64>,
}

impl From<Summary> for SummaryJson {
    fn from(summary: Summary) -> Self {
        let measured = |nanos: u64| (summary.count > 0).then_some(nanos);
        Self {
            count: summary.count,
            mean_ns: (summary.count > 0).then_some(summary.mean_ns),
            p50_ns: measured(summary.p50_ns),
            p90_ns: measured(summary.p90_ns),
            p99_ns: measured(summary.p99_ns),
            p999_ns: measured(summary.p999_ns),
            p9999_ns: measured(summary.p9999_ns),
            max_ns: measured(summary.max_ns),
        }
    }
}

/// The latency of one stage in the servers.
#[derive(Clone, Debug, Serialize)]
pub struct StageSummary {
    #[serde(flatten)]
    pub summary: Summary,
    /// The stage's share of `server_e2e`, if it is a part of that.
    pub share_pct: Option<f64>,
    /// The stage's tag in the interval log.
    pub hlog_ref: Option<String>,
}

/// The configuration and the behaviour of the load generator.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Generator {
    pub open_loop: bool,
    /// `poisson`, `uniform` or `closed`.
    pub arrival: &'static str,
    pub clients: u32,
    pub connections: Option<u32>,
    /// The most requests in flight per client.
    pub window: u32,
    pub threads: u32,
    /// The requests that were sent over a millisecond late.
    pub late_pct: Option<f64>,
    /// The requests that waited because every client's window was full.
    pub held_pct: Option<f64>,
    /// The scheduled requests that were never sent.
    pub dropped: Option<u64>,
    /// The Kolmogorov-Smirnov p-value for exponential gaps between requests.
    pub ks_p: Option<f64>,
    /// The retries because a server was busy.
    pub busy: Option<u64>,
    /// The retries because a server was not the leader.
    pub not_leader: Option<u64>,
    pub reconnects: Option<u64>,
}

/// A check that the latencies of the stages add up to the end-to-end latency.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Closure {
    /// The share of `server_e2e` that no stage accounts for.
    pub unaccounted_pct: Option<f64>,
}

/// The CPU usage in the measured window.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Cpu {
    /// First the client, then the nodes.
    pub processes: Vec<ProcessCpu>,
    /// The sum over these processes.
    pub total_ns_per_transfer: Option<f64>,
    pub host_busy_pct: Option<f64>,
    /// The time that the hypervisor gave to other virtual machines.
    pub steal_pct: Option<f64>,
}

/// The CPU usage of one process in the measured window.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ProcessCpu {
    /// `client`, `leader`, `follower`, `mixed` or `unknown`.
    pub role: &'static str,
    pub node: Option<u32>,
    pub ns_per_transfer: Option<f64>,
    /// The usage of one processor.
    pub busy_pct: Option<f64>,
    pub resident_bytes: Option<u64>,
}

/// The percentiles of the delay with which the machine woke a sleeping thread, in nanoseconds.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Hiccup {
    pub p50_ns: Option<u64>,
    pub p99_ns: Option<u64>,
    pub p999_ns: Option<u64>,
    pub max_ns: Option<u64>,
}

/// The machine on which the benchmark ran.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Env {
    pub cpu: Option<String>,
    pub cores: usize,
    pub kernel: Option<String>,
    pub memory_bytes: Option<u64>,
    /// The disk of the data folder.
    pub disk: Option<String>,
    /// Its file system.
    pub fs: Option<String>,
    pub mitigations: Option<String>,
    pub governor: Option<String>,
    /// True in a virtual machine.
    pub virt: Option<bool>,
    pub container: bool,
    pub clocksource: Option<String>,
    pub loadavg_start: Option<f64>,
    pub loadavg_end: Option<f64>,
    /// The servers' I/O driver: `glommio`, `threads` or `unknown`.
    pub io: &'static str,
}

/// The memory and log space that each replica prepared before the load, and the rate without them.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Prepared {
    /// The transfers per group whose memory was prefaulted.
    pub reserve_transfers: u64,
    /// The log that was preallocated per core.
    pub preallocate_bytes: u64,
    /// The rate of the run that `--unprepared-too` adds.
    pub tx_per_s_without: Option<f64>,
}

/// The rates of all repetitions of a run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Repeats {
    pub n: u32,
    /// The rate of each run.
    pub tx_per_s: Vec<f64>,
    pub median: f64,
    pub worst: f64,
    /// A 95 % confidence interval for the median, from six runs on.
    pub ci95: Option<[f64; 2]>,
}

impl Report {
    /// Returns the report as pretty-printed JSON, with a final newline.
    pub fn to_json(&self) -> String {
        let mut json = serde_json::to_string_pretty(self).expect("numbers, texts and maps of them");
        json.push('\n');
        json
    }

    /// Returns whether some transfers were acknowledged and the final verification found no error.
    pub fn passed(&self) -> bool {
        self.passed
    }
}

impl Summary {
    /// Summarises a latency histogram.
    pub(crate) fn of(histogram: &Histogram<u64>) -> Self {
        let at = |quantile| histogram.value_at_quantile(quantile);
        Self {
            count: histogram.len(),
            mean_ns: histogram.mean(),
            p50_ns: at(0.5),
            p90_ns: at(0.9),
            p99_ns: at(0.99),
            p999_ns: at(0.999),
            p9999_ns: at(0.9999),
            max_ns: histogram.max(),
        }
    }
}

impl Hiccup {
    /// Summarises the histogram of the hiccup probe.
    pub(crate) fn of(histogram: &Histogram<u64>) -> Self {
        let at = |quantile| (!histogram.is_empty()).then(|| histogram.value_at_quantile(quantile));
        Self {
            p50_ns: at(0.5),
            p99_ns: at(0.99),
            p999_ns: at(0.999),
            max_ns: at(1.0),
        }
    }
}

/// Summarises the histogram of each stage. If `hlog` is true, each summary names its tag in the
/// interval log.
pub(crate) fn summarise(stages: &Histograms, hlog: bool) -> BTreeMap<String, StageSummary> {
    let total = stages.get(SERVER_E2E).map(sum);
    let summarised = stages.iter().map(|(name, histogram)| {
        let share = total.filter(|&total| CHAIN.contains(&name) && total > 0.0);
        let share_pct = share.map(|total| sum(histogram) / total * 100.0);
        let hlog_ref = hlog.then(|| name.to_owned());
        (
            name.to_owned(),
            StageSummary {
                summary: Summary::of(histogram),
                share_pct,
                hlog_ref,
            },
        )
    });
    summarised.collect()
}
