//! Derives the parts of a report that keep it from misleading: validity flags, warnings and the
//! headline.

use crate::basics::text::{duration, short};
use crate::measurement::report::{Repeats, Report};
use crate::measurement::stages::are_enough;
use crate::measurement::warning::Warning;

/// The number of durable writes per core that may be in flight while the counters are read.
const FSYNCS_IN_FLIGHT: u64 = 64;
/// Latencies are invalid if at least this percentage of the requests was sent late.
const LATE_PCT_MAX: f64 = 1.0;
/// A report with fewer runs than this gets a warning, because the machine's speed may have drifted.
const REPEATS_MIN: u32 = 5;
/// The headline mentions a falling rate if it falls by at least this percentage during the run.
const FALL_PCT_REPORTED: f64 = 10.0;

/// Adds the rates of all runs and their statistics to the report, and writes its headline.
pub(crate) fn with_repeats(mut report: Report, rates: Vec<f64>) -> Report {
    let mut sorted = rates.clone();
    sorted.sort_by(f64::total_cmp);
    let n = u32::try_from(sorted.len()).unwrap_or(u32::MAX);
    let (worst, median) = (sorted[0], sorted[(sorted.len() - 1) / 2]);
    report.repeats = Repeats {
        n,
        tx_per_s: rates,
        median,
        worst,
        ci95: median_bounds(&sorted),
    };
    report
        .warnings
        .retain(|warning| *warning != Warning::FewRepeats);
    if n < REPEATS_MIN {
        report.warnings.push(Warning::FewRepeats);
    }
    report.headline = headline(&report);
    report
}

/// Returns a 95 % confidence interval for the median of a sorted sample, or `None` if the sample is
/// too small.
fn median_bounds(sorted: &[f64]) -> Option<[f64; 2]> {
    let n = sorted.len();
    // The probability that the true median lies outside the values of ranks k and n-1-k is twice
    // the probability of at most k heads in n coin tosses.
    let (mut tail, mut term) = (0.0, 0.5f64.powi(i32::try_from(n).ok()?));
    let mut best = None;
    for k in 0..n / 2 {
        tail += term;
        term *= (n - k) as f64 / (k + 1) as f64;
        if 2.0 * tail > 0.05 {
            break;
        }
        best = Some([sorted[k], sorted[n - 1 - k]]);
    }
    best
}

/// Marks the latencies as valid or invalid. They are valid only in an open loop that kept its schedule.
pub(crate) fn judge_latency(report: &mut Report) {
    let late = report.generator.late_pct.unwrap_or(0.0);
    let why_not = if !report.generator.open_loop {
        Some(
            "closed loop, not valid as a latency: a slow reply delays the requests after it"
                .to_owned(),
        )
    } else if report.latency.client_e2e.count == 0 {
        Some("nothing was answered".to_owned())
    } else if late >= LATE_PCT_MAX {
        Some(format!(
            "the generator was late for {late:.2} % of requests, 1 % is allowed"
        ))
    } else if report.generator.dropped != Some(0) {
        Some(
            "some scheduled requests were never sent: the rate is more than the cluster can serve"
                .to_owned(),
        )
    } else if !are_enough(report.latency.client_e2e.count, 0.99) {
        Some(format!(
            "a p99 needs 500 requests, and there were {}; lower --batch, or lengthen --duration",
            report.latency.client_e2e.count
        ))
    } else {
        None
    };
    report.latency.valid = why_not.is_none();
    report.latency.why_not = why_not;
}

/// Returns all warnings that apply to a report. `in_memory` is true if the data folder is on a file
/// system in memory.
pub(crate) fn warnings(report: &Report, in_memory: bool) -> Vec<Warning> {
    let (durability, replication) = (&report.durability, &report.replication);
    let cores = replication.replicas * replication.cores.unwrap_or(0);
    let allowed = FSYNCS_IN_FLIGHT * u64::from(cores);
    let is_incomplete = (1..replication.replicas).contains(&replication.replicas_seen);
    let uncompleted = durability
        .fsyncs_issued
        .zip(durability.fsyncs)
        .is_some_and(|(issued, completed)| issued > completed + allowed);
    let silent = durability.volatile_cache == Some(true)
        && durability.mode != "fua"
        && durability.device_flushes_seen == Some(0);
    let half = report.latency.client_e2e.p999_ns / 2;
    let rules = [
        (Warning::NotDurable, durability.mode == "none"),
        (Warning::InMemory, in_memory),
        (Warning::DurabilityUnstated, durability.mode == "unstated"),
        (Warning::FsyncsUncompleted, uncompleted),
        (Warning::NoDeviceFlush, silent),
        (
            Warning::HostLimited,
            are_enough(report.latency.client_e2e.count, 0.999)
                && report.hiccup.p999_ns > Some(half),
        ),
        (
            Warning::GeneratorLate,
            report
                .generator
                .late_pct
                .is_some_and(|pct| pct >= LATE_PCT_MAX),
        ),
        (
            Warning::LoadDropped,
            report.generator.dropped.is_some_and(|count| count > 0),
        ),
        (
            Warning::HostBusy,
            report.cpu.steal_pct.is_some_and(|pct| pct > 1.0),
        ),
        (Warning::DebugBuild, report.run.profile == "debug"),
        (Warning::Rejections, report.claim.rejected > 0),
        (
            Warning::NotClosed,
            report
                .closure
                .unaccounted_pct
                .is_some_and(|pct| pct.abs() > 1.0),
        ),
        (Warning::NoStages, report.closure.unaccounted_pct.is_none()),
        (Warning::ServersMissing, is_incomplete),
        (Warning::Elections, replication.elections > Some(0)),
    ];
    rules
        .into_iter()
        .filter_map(|(warning, holds)| holds.then_some(warning))
        .collect()
}

/// Returns the result in one line: the rate, and the conditions on which it depends.
fn headline(report: &Report) -> String {
    let mut remarks = String::new();
    if !report.passed {
        remarks.push_str("FAILED: ");
    }
    if report.warnings.contains(&Warning::NotDurable)
        || report.warnings.contains(&Warning::InMemory)
    {
        remarks.push_str("NOT DURABLE: ");
    }
    let replication = &report.replication;
    let wan = match replication.wan {
        "none" => "no WAN".to_owned(),
        wan => format!("{wan} WAN"),
    };
    let plural = |count: u32| if count == 1 { "" } else { "s" };
    let mut parts = vec![
        format!(
            "{} replica{}",
            replication.replicas,
            plural(replication.replicas)
        ),
        format!("{} host{}", replication.hosts, plural(replication.hosts)),
        wan,
        report.durability.mode.clone(),
        format!("batch {}", report.claim.batch),
        if report.generator.open_loop {
            "open loop"
        } else {
            "closed loop"
        }
        .to_owned(),
    ];
    if replication.tls {
        parts.insert(3, "TLS".to_owned());
    }
    if report.latency.valid {
        parts.push(format!(
            "p99 {}",
            duration(report.latency.client_e2e.p99_ns)
        ));
    }
    if report.repeats.n > 1 {
        parts.push(format!("median of {} runs", report.repeats.n));
    }
    if let Some(trend) = &report.claim.trend
        && trend.falls_pct >= FALL_PCT_REPORTED
    {
        let last = short(trend.last_tx_per_s);
        parts.insert(0, format!("falling, {last} at the end"));
    }
    format!(
        "{remarks}{} tx/s ({})",
        short(report.claim.tx_per_s),
        parts.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_is_bounded_from_six_runs_on() {
        let sample = |n: u32| (0..n).map(f64::from).collect::<Vec<f64>>();
        assert_eq!(median_bounds(&sample(5)), None);
        assert_eq!(median_bounds(&sample(6)), Some([0.0, 5.0]));
        assert_eq!(median_bounds(&sample(8)), Some([0.0, 7.0]));
        assert_eq!(median_bounds(&sample(9)), Some([1.0, 7.0]));
        assert_eq!(median_bounds(&sample(20)), Some([5.0, 14.0]));
    }
}
