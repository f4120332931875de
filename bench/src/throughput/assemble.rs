//! Creates the report of a run from its measurements.

use crate::basics::clock::Clock;
use crate::basics::host::{self, Disk};
use crate::basics::options::Options;
use crate::basics::schedule::exponential_probability;
use crate::basics::text::duration;
use crate::generator::snapshot::{NodeSnapshot, grown};
use crate::generator::supervisor::Loaded;
use crate::measurement::across::{Across, Atomicity};
use crate::measurement::honesty::{judge_latency, warnings, with_repeats};
use crate::measurement::report::{
    Claim, Closure, Cpu, Durability, Env, Generator, Hiccup, Latency, ProcessCpu, Repeats,
    Replication, Report, Run, SCHEMA_VERSION, Summary, summarise,
};
use crate::measurement::stages::{SERVER_E2E, unaccounted_pct};
use crate::measurement::trend::Trend;
use crate::measurement::verdict::Correctness;
use crate::measurement::warning::Warning;
use crate::nodes::target::Target;
use crate::throughput::backup_age::BackupAge;
use engine::monitor::histograms::Histograms;
use ledger::status::CreateTransferStatus;
use std::collections::BTreeMap;

/// The raw measurements of one run.
pub(crate) struct Measured {
    pub(crate) loaded: Loaded,
    pub(crate) correctness: Correctness,
    pub(crate) chains: Atomicity,
    pub(crate) clock: Clock,
    pub(crate) disk: Option<Disk>,
    pub(crate) target: Target,
    /// True if all connections used TLS.
    pub(crate) is_secured: bool,
    /// True if the cluster was already running, so that the benchmark does not know its settings.
    pub(crate) is_existing: bool,
    /// True if the cluster has several groups, and the load's ids were not checked against all of them.
    pub(crate) skips_id_check: bool,
    /// True if a client library sent the load. Such a library does not report its connections and retries.
    pub(crate) uses_clients: bool,
    pub(crate) run_id: u64,
    /// The age of the backup, if the replicas had an object store.
    pub(crate) backup: Option<BackupAge>,
}

impl Measured {
    /// Returns the seconds between the readings of the counters at the start and at the end of the
    /// measured window.
    pub(crate) fn between_s(&self) -> f64 {
        (self.loaded.closed.at - self.loaded.opened.at) as f64 / 1e9
    }

    /// Returns the number of transfers that were acknowledged between the two readings of the counters.
    pub(crate) fn between(&self) -> u64 {
        self.loaded.closed.acknowledged - self.loaded.opened.acknowledged
    }

    fn window_s(&self) -> f64 {
        (self.loaded.timeline.close - self.loaded.timeline.open) as f64 / 1e9
    }

    /// Returns the increase of a counter during the measured window, summed over all nodes.
    fn grown(&self, counter: impl Fn(&NodeSnapshot) -> Option<u64>) -> Option<u64> {
        let nodes = self.loaded.nodes_before_and_after();
        nodes
            .map(|(before, after)| grown(counter(before), counter(after)))
            .sum()
    }

    /// Returns a sentence for each core that stalled in the measured window, or `None` if no core
    /// reports how long the turns of its event loop take.
    fn stalls(&self) -> Option<Vec<String>> {
        let (mut stalls, both) = (None, self.loaded.nodes_before_and_after());
        for ((before, after), node) in both.zip(&self.target.nodes) {
            for (core, turns) in before.long_turns.iter().zip(&after.long_turns).enumerate() {
                let (before, Some(after)) = turns else {
                    continue;
                };
                let earlier = |nanos| before.as_ref().and_then(|all| all.get(nanos)).unwrap_or(&0);
                let new = after
                    .iter()
                    .map(|(nanos, count)| (*nanos, count.saturating_sub(*earlier(nanos))));
                let new = Vec::from_iter(new.filter(|(_, count)| *count > 0));
                stalls
                    .get_or_insert_with(Vec::new)
                    .extend(new.last().map(|(longest, _)| {
                        let count: u64 = new.iter().map(|(_, count)| count).sum();
                        format!(
                            "node {}, core {core}: {count}, of up to {}",
                            node.id,
                            duration(*longest)
                        )
                    }));
            }
        }
        stalls
    }
}

pub(crate) fn assemble(options: &Options, measured: &Measured) -> Report {
    let stages = (measured.loaded.closed).stages_since(&measured.loaded.opened);
    let mut report = Report {
        schema_version: SCHEMA_VERSION,
        headline: String::new(),
        passed: measured.correctness.is_right() && measured.loaded.tally.accepted > 0,
        warnings: Vec::new(),
        run: run(options, measured),
        claim: throughput(options, measured),
        durability: durability(measured),
        replication: replication(measured),
        prepared: None,
        latency: latency(options, measured, &stages),
        across: (options.across > 0).then(|| across(options, measured)),
        generator: generator(options, measured),
        closure: Closure {
            unaccounted_pct: unaccounted_pct(&stages),
        },
        cpu: cpu(measured),
        stalls: measured.stalls(),
        hiccup: Hiccup::of(&measured.loaded.hiccup),
        correctness: measured.correctness.clone(),
        env: env(options, measured),
        repeats: Repeats::default(),
        files: Vec::new(),
    };
    judge_latency(&mut report);
    let in_memory = measured.disk.as_ref().is_some_and(Disk::in_memory);
    report.warnings = warnings(&report, in_memory);
    (report.warnings).extend(measured.skips_id_check.then_some(Warning::IdsUnchecked));
    let rate = report.claim.tx_per_s;
    with_repeats(report, vec![rate])
}

fn run(options: &Options, measured: &Measured) -> Run {
    Run {
        id: format!("{:016x}", measured.run_id),
        seed: options.seed,
        started_unix_ms: measured.clock.started_unix_ms(),
        duration_s: measured.window_s(),
        warmup_s: options.warmup.as_secs_f64(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        commit: options.commit.clone(),
        profile: if cfg!(debug_assertions) {
            "debug"
        } else {
            "release"
        }
        .to_owned(),
        argv: options.argv.clone(),
    }
}

fn throughput(options: &Options, measured: &Measured) -> Claim {
    let tally = &measured.loaded.tally;
    let mut rejected_by_code: BTreeMap<String, u64> = BTreeMap::new();
    for (status, count) in &tally.refused {
        rejected_by_code.insert(status_name(*status), *count);
    }
    for (status, count) in &tally.refused_requests {
        let name = net::request::Status::try_from(*status).map(|status| format!("{status:?}"));
        let name = name.unwrap_or_else(|unknown| unknown.0.to_string());
        rejected_by_code.insert(format!("request:{name}"), *count);
    }
    Claim {
        tx_per_s: tally.accepted as f64 / measured.window_s(),
        unit: "transfer",
        batches_per_s: tally.requests as f64 / measured.window_s(),
        batch: options.batch,
        offered_tx_per_s: options.rate,
        accepted: tally.accepted,
        rejected: rejected_by_code.values().sum(),
        rejected_by_code,
        tx_by_second: tally.by_second.clone(),
        trend: Trend::of(whole_seconds(options, &tally.by_second)),
        acked_before_durable: stated_mode(measured).map(|mode| mode == "none"),
    }
}

/// Returns the counts per second. The last count is dropped if the measured window covers only a part of that second.
fn whole_seconds<'a>(options: &Options, by_second: &'a [u64]) -> &'a [u64] {
    let seconds = usize::try_from(options.duration.as_secs()).unwrap_or(usize::MAX);
    &by_second[..by_second.len().min(seconds)]
}

/// Returns the name of a transfer status, or its number if the status is unknown.
fn status_name(status: u32) -> String {
    let known = CreateTransferStatus::from_number(status).map(|status| status.name().to_owned());
    known.unwrap_or_else(|| status.to_string())
}

/// Returns the servers' durability mode, such as `dsync`, if all servers that have answered report the same mode.
fn stated_mode(measured: &Measured) -> Option<String> {
    let mut modes = measured
        .loaded
        .closed
        .nodes
        .iter()
        .filter(|node| node.stages.is_some())
        .map(|node| node.durability.clone());
    let first = modes.next()??;
    modes
        .all(|mode| mode.as_ref() == Some(&first))
        .then_some(first)
}

fn durability(measured: &Measured) -> Durability {
    let fsyncs = measured.grown(|node| node.fsyncs);
    let replicas = measured.target.nodes.len() as f64;
    Durability {
        mode: stated_mode(measured).unwrap_or_else(|| "unstated".to_owned()),
        fsyncs,
        fsyncs_issued: measured.grown(|node| node.fsyncs_issued),
        bytes: measured.grown(|node| node.bytes),
        fsync_per_s: fsyncs.map(|count| count as f64 / measured.between_s()),
        entries_per_fsync: fsyncs
            .filter(|count| *count > 0)
            .map(|count| measured.between() as f64 / (count as f64 / replicas)),
        device_flushes_seen: grown(
            measured.loaded.opened.flushes,
            measured.loaded.closed.flushes,
        ),
        volatile_cache: measured.disk.as_ref().and_then(|disk| disk.volatile_cache),
    }
}

fn replication(measured: &Measured) -> Replication {
    let target = &measured.target;
    let mut hosts: Vec<_> = target.nodes.iter().map(|node| node.base.ip()).collect();
    hosts.sort();
    hosts.dedup();
    let loopback = hosts.iter().all(|host| host.is_loopback());
    let hosts = if loopback {
        1
    } else {
        u32::try_from(hosts.len()).unwrap_or(u32::MAX)
    };
    let (opened, closed) = (&measured.loaded.opened, &measured.loaded.closed);
    let told = |number: u32| (number > 0).then_some(number);
    let replicas = target.nodes.len() as u32;
    Replication {
        replicas,
        replicas_seen: closed.stages_by_node(opened).count() as u32,
        quorum: (!measured.is_existing).then_some(replicas / 2 + 1),
        groups: told(target.groups),
        cores: told(target.cores),
        hosts,
        processes: replicas,
        same_host: hosts == 1,
        wan: if loopback { "none" } else { "real" },
        tls: measured.is_secured,
        elections: closed.elections_since(opened, target.groups),
    }
}

fn latency(options: &Options, measured: &Measured, stages: &Histograms) -> Latency {
    let tally = &measured.loaded.tally;
    Latency {
        valid: false,
        why_not: None,
        client_e2e: Summary::of(&tally.e2e),
        outside: Summary::of(&tally.outside),
        server_e2e: stages.get(SERVER_E2E).map(Summary::of),
        lag: Summary::of(&tally.lag),
        stages: summarise(stages, options.hlog.is_some()),
    }
}

fn across(options: &Options, measured: &Measured) -> Across {
    let tally = &measured.loaded.tally;
    Across::new(
        options.across,
        tally.chains_accepted,
        tally.chains_refused,
        Summary::of(&tally.chains),
        &Summary::of(&tally.e2e),
        measured.chains,
    )
}

fn generator(options: &Options, measured: &Measured) -> Generator {
    let tally = &measured.loaded.tally;
    let open_loop = options.rate.is_some();
    let share = |count: u64| {
        (open_loop && tally.departed > 0).then(|| count as f64 / tally.departed as f64 * 100.0)
    };
    let is_direct = !measured.uses_clients;
    let poisson = options
        .rate
        .filter(|_| options.arrival == crate::basics::options::Arrival::Poisson);
    let ks_p = poisson.and_then(|rate| {
        let threads = f64::from(measured.loaded.threads);
        let mean_ns = 1e9 * f64::from(options.batch) * threads / rate;
        exponential_probability(&mut tally.gaps.clone(), mean_ns)
    });
    Generator {
        open_loop,
        arrival: if open_loop {
            options.arrival.as_str()
        } else {
            "closed"
        },
        clients: options.clients,
        connections: is_direct.then(|| options.connections_resolved()),
        window: options.window_resolved(),
        threads: measured.loaded.threads,
        late_pct: share(tally.late),
        held_pct: share(tally.held),
        dropped: open_loop.then_some(tally.dropped),
        ks_p,
        busy: is_direct.then_some(tally.busy),
        not_leader: is_direct.then_some(tally.not_leader),
        reconnects: is_direct.then_some(tally.reconnects),
    }
}

fn cpu(measured: &Measured) -> Cpu {
    let (opened, closed) = (&measured.loaded.opened, &measured.loaded.closed);
    let transfers = measured.between();
    let process = |role, node, used: Option<u64>, resident_bytes| ProcessCpu {
        role,
        node,
        ns_per_transfer: used
            .filter(|_| transfers > 0)
            .map(|ns| ns as f64 / transfers as f64),
        busy_pct: used.map(|ns| ns as f64 / 1e7 / measured.between_s()),
        resident_bytes,
    };
    let client = grown(opened.client_cpu_ns, closed.client_cpu_ns);
    let mut processes = vec![process(
        "client",
        None,
        client,
        host::process_resident(std::process::id()),
    )];
    let nodes = opened
        .nodes
        .iter()
        .zip(&closed.nodes)
        .zip(&measured.target.nodes);
    for ((before, after), node) in nodes {
        let role = match after.leads {
            None => "unknown",
            Some(0) => "follower",
            Some(all) if all == measured.target.groups => "leader",
            Some(_) => "mixed",
        };
        processes.push(process(
            role,
            Some(node.id),
            grown(before.cpu_ns, after.cpu_ns),
            after.resident,
        ));
    }
    let ticks = opened.ticks.zip(closed.ticks).map(|(before, after)| {
        let total = (after.total - before.total).max(1) as f64;
        let busy = total - (after.idle - before.idle) as f64;
        let steal = (after.steal - before.steal) as f64;
        (busy / total * 100.0, steal / total * 100.0)
    });
    Cpu {
        total_ns_per_transfer: processes
            .iter()
            .map(|process| process.ns_per_transfer)
            .sum(),
        processes,
        host_busy_pct: ticks.map(|(busy, _)| busy),
        steal_pct: ticks.map(|(_, steal)| steal),
    }
}

fn env(options: &Options, measured: &Measured) -> Env {
    let disk = measured.disk.clone().unwrap_or_default();
    Env {
        cpu: host::processor_model(),
        cores: host::processors(),
        kernel: host::kernel(),
        memory_bytes: host::memory(),
        disk: disk.device,
        fs: disk.file_system,
        mitigations: host::mitigations(),
        governor: host::governor(),
        virt: host::virtual_machine(),
        container: host::container(),
        clocksource: host::clock_source(),
        loadavg_start: measured.loaded.opened.load_average,
        loadavg_end: measured.loaded.closed.load_average,
        io: if measured.is_existing {
            "unknown"
        } else {
            options.io.as_str()
        },
    }
}
