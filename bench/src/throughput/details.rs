//! The details that `quorate bench` adds to a [`Report`]: the processor time of threads, and what is
//! needed to merge and compare reports.
//!
//! `docs/reference/report.md` is generated from the comments of these fields too.

use std::collections::BTreeMap;
use std::fmt::{self, Write};

use serde::{Deserialize, Serialize};

use crate::basics::text::grouped;
use crate::generator::snapshot::grown;
use crate::measurement::report::{Report, Summary};
use crate::measurement::stages::{CLIENT_E2E, are_enough, encode};
use crate::throughput::assemble::Measured;
use crate::throughput::backup_age::BackupAge;
use crate::throughput::render::{heading, row};

/// Threads with a lower percentage of their node's processor time are left out.
const SHARE_PCT_MIN: f64 = 0.5;

/// A report with its details.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct DetailedReport {
    /// The report itself.
    #[serde(flatten)]
    pub report: Report,
    /// The details.
    pub details: Details,
    /// The age of the backup in the measured window, if the replicas had a store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupAge>,
}

/// The field `details` of a report.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Details {
    /// `plain` or `bank`.
    pub workload: String,
    /// `direct` (to the groups' leaders), `native`, `tigerbeetle` or `http`.
    pub protocol: String,
    /// Some of `TLS`, `keys`, `rules`, `backup`, `random ids` and `attachments`.
    #[serde(default)]
    pub features: Vec<String>,
    /// The settings that `compare` and `merge` check.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    /// The start of the measured window.
    pub window_unix_ms: u64,
    /// The latency of each kind of read.
    #[serde(skip_deserializing)]
    pub reads: BTreeMap<String, Summary>,
    /// The clients' latencies in nanoseconds over all runs, in HdrHistogram's compressed V2 encoding and
    /// base64.
    pub histograms: BTreeMap<String, String>,
    /// The same for each run.
    #[serde(default)]
    pub run_histograms: Vec<BTreeMap<String, String>>,
    /// The threads with at least 0.5 % of their node's processor time, the busiest first.
    pub threads: Vec<ThreadCpu>,
    /// The rate at which the busiest thread would need a whole processor. It is not measured, and ignores
    /// disks and networks.
    pub projected_tx_per_s: Option<f64>,
    /// One entry for each run of `--repeats`.
    pub runs: Vec<RunFigures>,
}

/// The processor time of one thread in the measured window.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ThreadCpu {
    /// The node's id.
    pub node: u32,
    /// It ends with the number of the thread's core.
    pub name: String,
    /// The usage of one processor.
    pub busy_pct: f64,
    /// The share of the node's processor time.
    pub share_pct: f64,
}

/// The figures by which runs are compared.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RunFigures {
    /// The acknowledged transfers per second.
    pub tx_per_s: f64,
    /// The processor time of all processes.
    pub ns_per_transfer: Option<f64>,
    /// The clients' median latency, if it is valid.
    pub p50_ns: Option<u64>,
    /// Their 99th percentile, likewise.
    pub p99_ns: Option<u64>,
}

impl RunFigures {
    pub(crate) fn new(
        tx_per_s: f64,
        ns_per_transfer: Option<f64>,
        open_loop: Option<&Summary>,
    ) -> Self {
        let enough = |quantile| open_loop.filter(|latency| are_enough(latency.count, quantile));
        Self {
            tx_per_s,
            ns_per_transfer,
            p50_ns: enough(0.5).map(|latency| latency.p50_ns),
            p99_ns: enough(0.99).map(|latency| latency.p99_ns),
        }
    }
}

impl Details {
    /// Returns the details of one run. `way` has the names of its workload and its protocol.
    pub(crate) fn of(measured: &Measured, report: &Report, way: (&str, &str)) -> Self {
        let (tally, threads) = (&measured.loaded.tally, threads(measured));
        let reads = || tally.reads.iter().map(|(name, times)| (*name, times));
        let all = reads().chain([(CLIENT_E2E, &tally.e2e)]);
        let rate = measured.between() as f64 / measured.between_s();
        let valid = (report.latency.valid).then_some(&report.latency.client_e2e);
        Self {
            workload: way.0.to_owned(),
            protocol: way.1.to_owned(),
            features: Vec::new(),
            settings: BTreeMap::new(),
            run_histograms: Vec::new(),
            window_unix_ms: measured.clock.unix_ns(measured.loaded.timeline.open) / 1_000_000,
            reads: reads()
                .map(|(name, times)| (name.to_owned(), Summary::of(times)))
                .collect(),
            histograms: all
                .map(|(name, times)| (name.to_owned(), encode(times)))
                .collect(),
            projected_tx_per_s: threads
                .first()
                .map(|busiest| rate * 100.0 / busiest.busy_pct),
            threads,
            runs: vec![RunFigures::new(
                report.claim.tx_per_s,
                report.cpu.total_ns_per_transfer,
                valid,
            )],
        }
    }

    /// Writes the threads of the node that has the busiest one.
    pub(crate) fn write_threads(&self, out: &mut String) -> fmt::Result {
        let Some((busiest, projected)) = self.threads.first().zip(self.projected_tx_per_s) else {
            return Ok(());
        };
        heading(
            out,
            &format!("Processor time by thread, on node {}", busiest.node),
        )?;
        for thread in self
            .threads
            .iter()
            .filter(|thread| thread.node == busiest.node)
        {
            let (share, busy) = (thread.share_pct, thread.busy_pct);
            row(
                out,
                &thread.name,
                format!("{share:4.1} % of the node, {busy:3.0} % of a processor"),
            )?;
        }
        let (rate, name) = (grouped(projected as u64), &busiest.name);
        row(
            out,
            "projection",
            format!("{rate} transfers/s if {name} had a processor to itself; not measured"),
        )
    }
}

fn threads(measured: &Measured) -> Vec<ThreadCpu> {
    let nodes = measured.loaded.nodes_before_and_after();
    let mut all = Vec::new();
    for ((before, after), node) in nodes.zip(&measured.target.nodes) {
        let earlier = |id| before.threads.get(id).map_or(0, |(_, nanos)| *nanos);
        let used = || {
            (after.threads.iter())
                .map(|(id, (name, nanos))| (name, nanos.saturating_sub(earlier(id))))
        };
        // Take the larger of two lower bounds: the process's CPU time counts only whole kernel ticks,
        // and the sum over its threads lacks the threads that have ended.
        let whole = grown(before.cpu_ns, after.cpu_ns)
            .unwrap_or(0)
            .max(used().map(|one| one.1).sum());
        all.extend(used().map(|(name, nanos)| ThreadCpu {
            node: node.id,
            name: name.clone(),
            busy_pct: nanos as f64 / 1e7 / measured.between_s(),
            share_pct: 100.0 * nanos as f64 / whole.max(1) as f64,
        }));
    }
    all.retain(|thread| thread.share_pct >= SHARE_PCT_MIN);
    all.sort_by(|one, other| other.busy_pct.total_cmp(&one.busy_pct));
    all
}

impl fmt::Display for DetailedReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = String::new();
        self.report.write_text(&mut text, &self.details)?;
        if let Some(backup) = &self.backup {
            writeln!(text, "\nBackup\n  {backup}")?;
        }
        f.write_str(&text)
    }
}
