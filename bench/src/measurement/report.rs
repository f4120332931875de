//! The report of a run, whose types define every field of the JSON output.
//!
//! - `docs/reference/report.md` is generated from the comments of these fields. Run this crate's tests with
//!   `QUORATE_REWRITE=1` after changing one.
//! - A value that was not measured is null, never zero. The fields `valid`, `why_not` and
//!   `warnings` mark numbers that could mislead.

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
    /// The version of the JSON format.
    pub schema_version: u32,
    /// The result in one line, with the conditions on which it depends.
    pub headline: String,
    /// True if some transfers were acknowledged and the final verification found no error.
    pub passed: bool,
    /// Warnings that affect the meaning of the numbers.
    pub warnings: Vec<Warning>,
    /// The identity and the parameters of the run.
    pub run: Run,
    /// The throughput.
    pub claim: Claim,
    /// The evidence that acknowledged transfers were durable.
    pub durability: Durability,
    /// The number and the placement of the replicas.
    pub replication: Replication,
    /// The preallocation before the load. It is null if the replicas were already running.
    pub prepared: Option<Prepared>,
    /// The latencies at the clients and in the servers.
    pub latency: Latency,
    /// The results for cross-group transactions. It is null unless `--across` was given.
    pub across: Option<Across>,
    /// The configuration and the behaviour of the load generator.
    pub generator: Generator,
    /// A check that the latencies of the stages add up to the end-to-end latency.
    pub closure: Closure,
    /// The CPU usage.
    pub cpu: Cpu,
    /// A line for each core whose event loop had turns of 10 ms or more in the measured window, with their
    /// number and the longest. It is null if the servers report no turns.
    pub stalls: Option<Vec<String>>,
    /// The machine's scheduling jitter: how late it woke a thread that sleeps until each
    /// millisecond.
    pub hiccup: Hiccup,
    /// The results of the final verification.
    pub correctness: Correctness,
    /// The machine on which the benchmark ran.
    pub env: Env,
    /// The rates of all runs, if `--repeats` asked for several.
    pub repeats: Repeats,
    /// The paths of further files that the run has written.
    pub files: Vec<String>,
}

/// The identity and the parameters of a run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Run {
    /// The id of the run in hexadecimal, which is also the upper half of its transfers' ids.
    pub id: String,
    /// The seed of the workload.
    pub seed: u64,
    /// The start time, in milliseconds since the Unix epoch.
    pub started_unix_ms: u64,
    /// The length of the measured window, in seconds.
    pub duration_s: f64,
    /// The length of the warm-up before the measured window, in seconds.
    pub warmup_s: f64,
    /// The version of Quorate.
    pub version: String,
    /// The commit from which the binary was built, if it is known.
    pub commit: Option<String>,
    /// The build profile, `release` or `debug`.
    pub profile: String,
    /// The command line.
    pub argv: Vec<String>,
}

/// The throughput of a run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Claim {
    /// The transfers that were acknowledged per second in the measured window.
    pub tx_per_s: f64,
    /// The unit that "tx" stands for, which is `transfer`.
    pub unit: &'static str,
    /// The requests that were acknowledged per second.
    pub batches_per_s: f64,
    /// The number of transfers in a request.
    pub batch: u32,
    /// The transfers that were offered per second. It is null in a closed loop.
    pub offered_tx_per_s: Option<f64>,
    /// The number of transfers that were acknowledged in the measured window.
    pub accepted: u64,
    /// The number of transfers that were refused in the measured window.
    pub rejected: u64,
    /// The refused transfers by the ledger's status. Those of a request that was refused entirely
    /// count under `request:<status>`.
    pub rejected_by_code: BTreeMap<String, u64>,
    /// The number of transfers that were acknowledged in each second of the measured window.
    pub tx_by_second: Vec<u64>,
    /// The change of the rate during the measured window. It is null if the window was too short.
    pub trend: Option<Trend>,
    /// True if the servers acknowledge transfers that are not durable yet. It is null if they do not tell.
    pub acked_before_durable: Option<bool>,
}

/// The evidence that acknowledged transfers were durable.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Durability {
    /// The way in which the servers make writes durable, such as `dsync`. It is `none` if they do
    /// not, and `unstated` if they do not report it.
    pub mode: String,
    /// The number of durable writes that all replicas together completed in the measured window.
    pub fsyncs: Option<u64>,
    /// The number of durable writes that all replicas together started in the measured window.
    pub fsyncs_issued: Option<u64>,
    /// The bytes that all replicas together wrote to their logs in the measured window.
    pub bytes: Option<u64>,
    /// The durable writes per second of all replicas together.
    pub fsync_per_s: Option<f64>,
    /// The average number of acknowledged transfers per durable write of one replica.
    pub entries_per_fsync: Option<f64>,
    /// The number of flushes that the disk completed in the measured window, for any process.
    pub device_flushes_seen: Option<u64>,
    /// True if the disk has a volatile write cache, so that durability depends on flushes.
    pub volatile_cache: Option<bool>,
}

/// The number and the placement of the replicas.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Replication {
    /// The number of replicas of each group. With `--addresses` it is the number of nodes or gateways.
    pub replicas: u32,
    /// The number of those whose counters and latencies were read at both ends of the measured window.
    pub replicas_seen: u32,
    /// The number of replicas on which a transfer must be durable before it is acknowledged. It is
    /// null with `--addresses`.
    pub quorum: Option<u32>,
    /// The number of Raft groups. It is null if the servers do not tell.
    pub groups: Option<u32>,
    /// The number of cores per replica. It is null if the servers do not tell.
    pub cores: Option<u32>,
    /// The number of machines on which the replicas run.
    pub hosts: u32,
    /// The number of server processes.
    pub processes: u32,
    /// True if all replicas run on one machine, so that no network lies between them.
    pub same_host: bool,
    /// The network between the replicas: `none` (loopback), `real`, `delay-line` or `virtual-time`.
    pub wan: &'static str,
    /// True if nodes and clients use TLS.
    pub tls: bool,
    /// The number of new Raft terms during the measured window, summed over all groups. It is null if an
    /// election may have gone unseen, because a leader did not answer.
    pub elections: Option<u64>,
}

/// The latencies of a run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Latency {
    /// True if the clients' percentiles are valid latencies, which needs an open loop that kept its
    /// schedule, and at least 500 requests. Any percentile needs five samples beyond it.
    pub valid: bool,
    /// The reason why `valid` is false.
    pub why_not: Option<String>,
    /// The time from the scheduled start of a request to its reply, measured at the client.
    pub client_e2e: Summary,
    /// The part of a request's round trip that was spent outside the server: in sockets, the
    /// scheduler and the client. Only the protocol `direct` measures it.
    pub outside: Summary,
    /// The time from the arrival of a request to the last byte of its reply, measured on the
    /// leader.
    pub server_e2e: Option<Summary>,
    /// The delay between the scheduled and the actual start of a request.
    pub lag: Summary,
    /// The latencies that the servers measured, by stage.
    pub stages: BTreeMap<String, StageSummary>,
}

/// The count, the mean and the percentiles of a latency histogram, in nanoseconds.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(into = "SummaryJson")]
#[expect(missing_docs, reason = "each field is what its name says")]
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
    /// The count, the mean and the percentiles of the stage's latency.
    #[serde(flatten)]
    pub summary: Summary,
    /// The stage's time as a percentage of `server_e2e`. It is null for a stage that is not one of
    /// the consecutive parts of a request.
    pub share_pct: Option<f64>,
    /// The tag of the stage's lines in the interval log.
    pub hlog_ref: Option<String>,
}

/// The configuration and the behaviour of the load generator.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Generator {
    /// True if requests were sent on a schedule, regardless of the replies.
    pub open_loop: bool,
    /// The arrival process: `poisson`, `uniform` or `closed`.
    pub arrival: &'static str,
    /// The number of client sessions.
    pub clients: u32,
    /// The number of connections that the sessions share. It is null if a client library manages them, as
    /// are `busy`, `not_leader` and `reconnects`.
    pub connections: Option<u32>,
    /// The largest number of requests in flight per session.
    pub window: u32,
    /// The number of load threads.
    pub threads: u32,
    /// The percentage of requests that the generator itself sent more than a millisecond late.
    pub late_pct: Option<f64>,
    /// The percentage of requests that had to wait because all sessions had their limit of requests
    /// in flight.
    pub held_pct: Option<f64>,
    /// The number of scheduled requests that were never sent.
    pub dropped: Option<u64>,
    /// The p-value of a Kolmogorov-Smirnov test that the gaps between requests are exponentially
    /// distributed.
    pub ks_p: Option<f64>,
    /// The number of requests that were sent again because the server was busy.
    pub busy: Option<u64>,
    /// The number of requests that were sent to another node because the server was not the leader.
    pub not_leader: Option<u64>,
    /// The number of times that a connection was opened again.
    pub reconnects: Option<u64>,
}

/// A check that the latencies of the stages add up to the end-to-end latency.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Closure {
    /// The percentage of the servers' end-to-end time that no stage accounts for.
    pub unaccounted_pct: Option<f64>,
}

/// The CPU usage in the measured window.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Cpu {
    /// One entry per process: first the benchmark's client, then the nodes.
    pub processes: Vec<ProcessCpu>,
    /// The CPU time of all these processes per acknowledged transfer, in nanoseconds.
    pub total_ns_per_transfer: Option<f64>,
    /// The percentage of the time of all processors that was not idle.
    pub host_busy_pct: Option<f64>,
    /// The percentage of the time of all processors that the hypervisor gave to other virtual
    /// machines.
    pub steal_pct: Option<f64>,
}

/// The CPU usage of one process in the measured window.
#[derive(Clone, Debug, Default, Serialize)]
pub struct ProcessCpu {
    /// The role of the process: `client`, `leader`, `follower`, `mixed` if it leads only some
    /// groups, or `unknown`.
    pub role: &'static str,
    /// The id of the node. It is null for the client.
    pub node: Option<u32>,
    /// The CPU time per acknowledged transfer, in nanoseconds.
    pub ns_per_transfer: Option<f64>,
    /// The average CPU usage, as a percentage of one processor.
    pub busy_pct: Option<f64>,
    /// The resident memory at the end of the measured window, in bytes.
    pub resident_bytes: Option<u64>,
}

/// The percentiles of the delay with which the machine woke a sleeping thread, in nanoseconds.
#[derive(Clone, Debug, Default, Serialize)]
#[expect(missing_docs, reason = "each field is what its name says")]
pub struct Hiccup {
    pub p50_ns: Option<u64>,
    pub p99_ns: Option<u64>,
    pub p999_ns: Option<u64>,
    pub max_ns: Option<u64>,
}

/// The machine on which the benchmark ran.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Env {
    /// The model of the processor.
    pub cpu: Option<String>,
    /// The number of processors.
    pub cores: usize,
    /// The release of the kernel.
    pub kernel: Option<String>,
    /// The total memory, in bytes.
    pub memory_bytes: Option<u64>,
    /// The disk that holds the data folder.
    pub disk: Option<String>,
    /// The file system of the data folder.
    pub fs: Option<String>,
    /// The kernel's mitigations of CPU vulnerabilities.
    pub mitigations: Option<String>,
    /// The CPU frequency governor.
    pub governor: Option<String>,
    /// True if the machine is a virtual machine.
    pub virt: Option<bool>,
    /// True if the benchmark ran in a container.
    pub container: bool,
    /// The kernel's clock source.
    pub clocksource: Option<String>,
    /// The load average at the start of the measured window.
    pub loadavg_start: Option<f64>,
    /// The load average at the end of the measured window.
    pub loadavg_end: Option<f64>,
    /// The I/O driver of the servers: `glommio`, `threads`, or `unknown` with `--addresses`.
    pub io: &'static str,
}

/// The memory and log space that each replica prepared before the load, and the rate without them.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Prepared {
    /// The number of transfers per group whose memory was prefaulted.
    pub reserve_transfers: u64,
    /// The bytes of log that were preallocated per core.
    pub preallocate_bytes: u64,
    /// The rate of a further run without preallocation and prefaulting. It is null unless
    /// `--unprepared-too` was given.
    pub tx_per_s_without: Option<f64>,
}

/// The rates of all repetitions of a run.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Repeats {
    /// The number of runs.
    pub n: u32,
    /// The transfers per second of each run, in the order of the runs.
    pub tx_per_s: Vec<f64>,
    /// The median rate.
    pub median: f64,
    /// The lowest rate.
    pub worst: f64,
    /// A 95 % confidence interval for the median rate. It is null for fewer than 6 runs.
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
