//! Renders the report as text for a terminal.

use crate::basics::text::{bytes, duration, grouped, short};
use crate::generator::snapshot::STALL_NS;
use crate::measurement::report::{Prepared, Report, StageSummary, Summary};
use crate::measurement::stages::{CHAIN, CLIENT_E2E, CLIENT_OUTSIDE, SERVER_E2E, are_enough};
use crate::throughput::details::Details;
use engine::monitor::front_ends::RequestKind;
use std::fmt::{self, Display, Write};

impl Report {
    /// Returns the entire report as text.
    pub fn to_text(&self) -> String {
        let mut text = String::new();
        self.write_text(&mut text, &Details::default())
            .expect("writing to a string");
        text
    }

    pub(crate) fn write_text(&self, out: &mut String, details: &Details) -> fmt::Result {
        writeln!(out, "{}", self.headline)?;
        for warning in &self.warnings {
            writeln!(out, "  ! {}", warning.sentence())?;
        }
        self.write_throughput(out)?;
        self.write_latency(out, details)?;
        self.write_across(out)?;
        self.write_cpu(out)?;
        details.write_threads(out)?;
        self.write_stalls(out)?;
        self.write_durability(out)?;
        self.write_correctness(out)?;
        self.write_honesty(out)?;
        self.write_env(out)
    }

    fn write_throughput(&self, out: &mut String) -> fmt::Result {
        let throughput = &self.claim;
        heading(out, "Throughput")?;
        let rate = grouped(throughput.tx_per_s as u64);
        row(
            out,
            "transfers/s",
            format!("{rate} (a transfer is one debit and one credit)"),
        )?;
        if let Some(trend) = &throughput.trend {
            let [first, last] =
                [trend.first_tx_per_s, trend.last_tx_per_s].map(|rate| grouped(rate as u64));
            let change = match trend.falls_pct.round() {
                fallen if fallen > 0.0 => format!("{fallen} % less"),
                fallen => format!("{} % more", fallen.abs()),
            };
            let seconds = trend.seconds;
            row(
                out,
                "over time",
                format!("{first} in the first {seconds} s, {last} in the last: {change}"),
            )?;
        }
        let batches = format!(
            "{:.1} of {} transfers each",
            throughput.batches_per_s,
            grouped(throughput.batch.into())
        );
        row(out, "requests/s", batches)?;
        if let Some(offered) = throughput.offered_tx_per_s {
            row(out, "offered/s", grouped(offered as u64))?;
        }
        let counts = format!(
            "{} accepted, {} refused",
            grouped(throughput.accepted),
            grouped(throughput.rejected)
        );
        row(out, "transfers", counts)?;
        for (code, count) in &throughput.rejected_by_code {
            row(out, "  refused", format!("{} {code}", grouped(*count)))?;
        }
        if self.repeats.n > 1 {
            let repeats = &self.repeats;
            let (median, worst) = (short(repeats.median), short(repeats.worst));
            row(
                out,
                "repeats",
                format!("{} runs: median {median}, worst {worst}", repeats.n),
            )?;
        }
        Ok(())
    }

    fn write_latency(&self, out: &mut String, details: &Details) -> fmt::Result {
        let latency = &self.latency;
        heading(out, "Latency per request, by stage")?;
        if let Some(why) = &latency.why_not {
            writeln!(out, "  client.e2e: {why}")?;
        }
        percentiles_heading(out)?;
        percentiles(out, CLIENT_E2E, &latency.client_e2e, None)?;
        percentiles(out, CLIENT_OUTSIDE, &latency.outside, None)?;
        for (name, summary) in &details.reads {
            percentiles(out, name, summary, None)?;
        }
        let front_ends = RequestKind::ALL.map(RequestKind::name);
        for (name, stage) in front_ends
            .iter()
            .filter_map(|name| latency.stages.get_key_value(*name))
        {
            percentiles(out, name, &stage.summary, None)?;
        }
        if let Some(server) = &latency.server_e2e {
            percentiles(out, SERVER_E2E, server, Some(100.0))?;
        }
        for name in CHAIN {
            if let Some(stage) = latency.stages.get(name) {
                percentiles(out, &format!("  {name}"), &stage.summary, stage.share_pct)?;
            }
        }
        match self.closure.unaccounted_pct {
            Some(pct) => writeln!(out, "  {:<68}{pct:>7.2}%", "  unaccounted")?,
            None => writeln!(out, "  the servers gave no stages to add up")?,
        }
        let others = |(name, _): &(&String, &StageSummary)| {
            ![&front_ends[..], &[SERVER_E2E], &CHAIN]
                .concat()
                .contains(&name.as_str())
        };
        for (name, stage) in latency.stages.iter().filter(others) {
            percentiles(out, name, &stage.summary, None)?;
        }
        if !are_enough(latency.client_e2e.count, 0.999) {
            writeln!(
                out,
                "  A dash stands for a percentile with fewer than five samples beyond it."
            )?;
        }
        Ok(())
    }

    fn write_stalls(&self, out: &mut String) -> fmt::Result {
        let Some(stalls) = &self.stalls else {
            return Ok(());
        };
        heading(
            out,
            &format!("Stalls: turns of {} or more", duration(STALL_NS)),
        )?;
        if stalls.is_empty() {
            writeln!(out, "  none")?;
        }
        stalls
            .iter()
            .try_for_each(|stall| writeln!(out, "  {stall}"))
    }

    fn write_across(&self, out: &mut String) -> fmt::Result {
        let Some(across) = &self.across else {
            return Ok(());
        };
        heading(out, "Chains over two groups")?;
        let counts = format!(
            "{} accepted, {} refused, {} of a thousand requests",
            grouped(across.accepted),
            grouped(across.refused),
            across.per_thousand
        );
        row(out, "chains", counts)?;
        let (chains, plain) = (&across.latency, &self.latency.client_e2e);
        let ratios = [
            ("p50", 0.5, chains.p50_ns, plain.p50_ns, across.p50_ratio),
            ("p99", 0.99, chains.p99_ns, plain.p99_ns, across.p99_ratio),
        ];
        let count = chains.count.min(plain.count);
        for (name, quantile, chains, plain, ratio) in ratios {
            if !are_enough(count, quantile) {
                row(out, name, "too few samples")?;
                continue;
            }
            let times = decimal(ratio, 1, " times");
            let (chains, plain) = (duration(chains), duration(plain));
            row(
                out,
                name,
                format!("{chains}, {times} the {plain} of other requests"),
            )?;
        }
        let halves = match across.halves {
            0 => "none".to_owned(),
            halves => grouped(halves),
        };
        row(out, "halves found", halves)
    }

    fn write_cpu(&self, out: &mut String) -> fmt::Result {
        heading(out, "Processor time")?;
        for process in &self.cpu.processes {
            let name = match process.node {
                Some(node) => format!("{} (node {node})", process.role),
                None => process.role.to_owned(),
            };
            let each = decimal(process.ns_per_transfer, 0, " ns per transfer");
            let busy = decimal(process.busy_pct, 0, " % of a processor");
            let memory = known(process.resident_bytes.map(bytes));
            row(out, &name, format!("{each}, {busy}, {memory} resident"))?;
        }
        row(
            out,
            "all together",
            decimal(self.cpu.total_ns_per_transfer, 0, " ns per transfer"),
        )
    }

    fn write_durability(&self, out: &mut String) -> fmt::Result {
        let durability = &self.durability;
        heading(out, "Durability")?;
        row(out, "mode", &durability.mode)?;
        let issued = known(durability.fsyncs_issued.map(grouped));
        let completed = known(durability.fsyncs.map(grouped));
        let rate = decimal(durability.fsync_per_s, 0, "/s");
        row(
            out,
            "durable writes",
            format!("{issued} begun, {completed} completed ({rate}, all replicas)"),
        )?;
        row(out, "bytes written", known(durability.bytes.map(bytes)))?;
        row(
            out,
            "transfers each",
            decimal(durability.entries_per_fsync, 1, ""),
        )?;
        let flushes = known(durability.device_flushes_seen.map(grouped));
        let cache = match durability.volatile_cache {
            Some(true) => "its cache is volatile",
            Some(false) => "its cache is not volatile",
            None => "its cache is unknown",
        };
        row(out, "device flushes", format!("{flushes} ({cache})"))
    }

    fn write_correctness(&self, out: &mut String) -> fmt::Result {
        let found = &self.correctness;
        heading(out, "Proof")?;
        row(
            out,
            "verdict",
            if self.passed { "PASSED" } else { "FAILED" },
        )?;
        let checked = match found.replicas_checked {
            0 => format!("{} through the client", grouped(found.verified)),
            replicas => format!("{} on each of {replicas} replicas", grouped(found.verified)),
        };
        row(
            out,
            "acknowledged",
            format!("{checked}, looked up one by one"),
        )?;
        row(out, "lost", grouped(found.lost_acks))?;
        row(out, "altered", grouped(found.altered))?;
        row(out, "money conserved", yes(found.conservation))?;
        if found.refused_but_present > 0 {
            row(out, "refused, present", grouped(found.refused_but_present))?;
        }
        let Some((duplicates, are_equal)) = found.duplicates.zip(found.replica_digests_equal)
        else {
            return Ok(());
        };
        row(out, "twice", grouped(duplicates))?;
        row(
            out,
            "state digests",
            if are_equal { "equal" } else { "DIFFERENT" },
        )?;
        let doubt = format!(
            "{}, of which {} took place",
            grouped(found.in_doubt),
            grouped(found.in_doubt_applied)
        );
        row(out, "never answered", doubt)?;
        for finding in &found.findings {
            let json = serde_json::to_string(finding).expect("numbers and strings");
            row(out, "  found", json)?;
        }
        Ok(())
    }

    fn write_honesty(&self, out: &mut String) -> fmt::Result {
        let (replication, generator) = (&self.replication, &self.generator);
        heading(out, "What was measured")?;
        let counted = |count: u32, word: &str| format!("{count} {}", plural(count, word));
        let replicas = match replication.groups.zip(replication.cores) {
            None => format!("{} addresses", replication.replicas),
            Some((groups, cores)) => format!(
                "{} on {}, {} server {}, quorum {}, {}, {} each",
                counted(replication.replicas, "replica"),
                counted(replication.hosts, "host"),
                replication.processes,
                plural(replication.processes, "process"),
                known(replication.quorum),
                counted(groups, "group"),
                counted(cores, "core"),
            ),
        };
        row(out, "replicas", replicas)?;
        row(out, "elections", known(replication.elections))?;
        let arrival = if generator.open_loop {
            let late = decimal(generator.late_pct, 2, " % late");
            let held = decimal(generator.held_pct, 2, " % held back");
            let dropped = known(
                generator
                    .dropped
                    .map(|count| format!("{} dropped", grouped(count))),
            );
            format!(
                "open loop, {}: {late}, {held}, {dropped}",
                generator.arrival
            )
        } else {
            "closed loop: the load waits for the replies".to_owned()
        };
        row(out, "load", arrival)?;
        let connections = generator
            .connections
            .map(|count| counted(count, "connection") + ", ");
        let (sessions, threads) = (generator.clients, counted(generator.threads, "thread"));
        let (window, connections) = (generator.window, connections.unwrap_or_default());
        let clients =
            format!("{sessions} sessions, {window} in flight each, {connections}{threads}");
        row(out, "clients", clients)?;
        if let [Some(busy), Some(not_leader), Some(reconnects)] =
            [generator.busy, generator.not_leader, generator.reconnects]
        {
            let again = format!("{busy} busy, {not_leader} not leader, {reconnects} reconnections");
            row(out, "sent again", again)?;
        }
        let window = format!(
            "{:.2} s after {:.2} s of warm-up, which is not counted",
            self.run.duration_s, self.run.warmup_s
        );
        row(out, "window", window)?;
        if let Some(prepared) = &self.prepared {
            self.write_prepared(out, prepared)?;
        }
        self.write_host(out)
    }

    /// Writes the preallocation and prefaulting before the load, and the rate without them.
    fn write_prepared(&self, out: &mut String, prepared: &Prepared) -> fmt::Result {
        let ready = format!(
            "memory for {} transfers per group prefaulted, {} of log per core preallocated",
            grouped(prepared.reserve_transfers),
            bytes(prepared.preallocate_bytes)
        );
        row(out, "prepared", ready)?;
        let without = match prepared.tx_per_s_without {
            Some(rate) => format!("{} transfers/s, one run", grouped(rate as u64)),
            None if prepared.reserve_transfers == 0 && prepared.preallocate_bytes == 0 => {
                return Ok(());
            }
            None => "not measured; --unprepared-too measures it".to_owned(),
        };
        row(out, "unprepared", without)
    }

    fn write_host(&self, out: &mut String) -> fmt::Result {
        let load = |load: Option<f64>| decimal(load, 2, "");
        row(
            out,
            "load average",
            format!(
                "{} before, {} after",
                load(self.env.loadavg_start),
                load(self.env.loadavg_end)
            ),
        )?;
        row(out, "steal", decimal(self.cpu.steal_pct, 2, " %"))?;
        let hiccup = &self.hiccup;
        let wakings = (self.run.duration_s * 1e3) as u64;
        let (p99, p999) = (
            known(hiccup.p99_ns.map(|nanos| percentile(wakings, 0.99, nanos))),
            known(
                hiccup
                    .p999_ns
                    .map(|nanos| percentile(wakings, 0.999, nanos)),
            ),
        );
        let max = known(hiccup.max_ns.map(duration));
        row(
            out,
            "host hiccups",
            format!("p99 {p99}, p99.9 {p999}, max {max}"),
        )
    }

    fn write_env(&self, out: &mut String) -> fmt::Result {
        let (env, run) = (&self.env, &self.run);
        heading(out, "Machine and run")?;
        let cpu = env.cpu.as_deref().unwrap_or("unknown");
        let kind = match env.virt {
            Some(true) => ", virtual",
            Some(false) => ", bare",
            None => "",
        };
        row(
            out,
            "processor",
            format!(
                "{cpu}, {} {}{kind}",
                env.cores,
                plural(env.cores as u32, "processor")
            ),
        )?;
        row(out, "memory", known(env.memory_bytes.map(bytes)))?;
        row(out, "kernel", known(env.kernel.as_ref()))?;
        row(
            out,
            "disk",
            format!("{}, {}", known(env.disk.as_ref()), known(env.fs.as_ref())),
        )?;
        row(out, "servers' io", env.io)?;
        row(
            out,
            "program",
            match &run.commit {
                Some(commit) => format!("{} {commit} ({})", run.version, run.profile),
                None => format!("{} ({})", run.version, run.profile),
            },
        )?;
        row(out, "run", format!("{}, seed {}", run.id, run.seed))?;
        if !run.argv.is_empty() {
            row(out, "command", run.argv.join(" "))?;
        }
        for file in &self.files {
            row(out, "file", file)?;
        }
        Ok(())
    }
}

pub(crate) fn heading(out: &mut String, title: &str) -> fmt::Result {
    writeln!(out, "\n{title}")
}

pub(crate) fn row(out: &mut String, name: &str, value: impl Display) -> fmt::Result {
    writeln!(out, "  {name:<18}{value}")
}

/// Formats a percentile, or a dash if the samples are too few for it.
fn percentile(count: u64, quantile: f64, nanos: u64) -> String {
    match are_enough(count, quantile) {
        true => duration(nanos),
        false => "-".to_owned(),
    }
}

pub(crate) fn percentiles_heading(out: &mut String) -> fmt::Result {
    writeln!(
        out,
        "  {:<18}{:>10}{:>10}{:>10}{:>10}{:>10}{:>8}",
        "stage", "p50", "p90", "p99", "p99.9", "max", "share"
    )
}

pub(crate) fn percentiles(
    out: &mut String,
    name: &str,
    summary: &Summary,
    share: Option<f64>,
) -> fmt::Result {
    if summary.count == 0 {
        return Ok(());
    }
    write!(out, "  {name:<18}")?;
    for (quantile, nanos) in [
        (0.5, summary.p50_ns),
        (0.9, summary.p90_ns),
        (0.99, summary.p99_ns),
        (0.999, summary.p999_ns),
    ] {
        write!(out, "{:>10}", percentile(summary.count, quantile, nanos))?;
    }
    write!(out, "{:>10}", duration(summary.max_ns))?;
    match share {
        Some(share) => writeln!(out, "{share:>7.1}%"),
        None => writeln!(out),
    }
}

fn known(value: Option<impl Display>) -> String {
    value.map_or_else(|| "unknown".to_owned(), |value| value.to_string())
}

/// Formats a number with this many decimal places and its unit, if it is known.
fn decimal(value: Option<f64>, decimals: usize, unit: &str) -> String {
    known(value.map(|value| format!("{value:.decimals$}{unit}")))
}

fn plural(count: u32, word: &str) -> String {
    match (count, word) {
        (1, word) => word.to_owned(),
        (_, "process") => "processes".to_owned(),
        (_, word) => format!("{word}s"),
    }
}

fn yes(holds: bool) -> &'static str {
    if holds { "yes" } else { "NO" }
}
