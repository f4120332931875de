//! Merges the reports of several runs into one.
//!
//! The merged rate is the number of all transfers divided by the time during which at least one run was
//! measuring. So the rates of concurrent runs add up, and those of consecutive runs are averaged. Only
//! the clients' figures are merged, because runs on one cluster report the same servers.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::{Latency, SECONDS_MAX, SavedReport, SavedRun, SavedThroughput};
use crate::basics::text::{grouped, short};
use crate::measurement::report::Summary;
use crate::measurement::stages::{CLIENT_E2E, encode_all, sum_encoded};
use crate::throughput::details::{Details, RunFigures};
use crate::throughput::render::{percentiles, percentiles_heading};
use crate::throughput::settings::SHARES;

/// Merges reports. Each report is passed with the name of its file.
///
/// # Errors
/// Returns the reason why the reports do not belong together.
pub fn merge(reports: &[(String, SavedReport)]) -> Result<SavedReport, String> {
    let (first, ids) = (
        check(reports)?,
        reports.iter().map(|(_, report)| &*report.run.id),
    );
    if reports.len() == 1 {
        return Ok(first.clone());
    }
    let mut all = Vec::from_iter(reports.iter().map(|(_, report)| report));
    all.sort_by_key(|report| report.details.window_unix_ms);
    let (seconds, tx_by_second) = timeline(&all)?;
    let histograms = sum_encoded(all.iter().map(|report| &report.details.histograms));
    let throughput = merge_throughputs(&all, seconds, tx_by_second);
    let at_once = all.iter().map(|report| report.run.duration_s).sum::<f64>() / seconds;
    let are_consecutive = at_once < 1.001;
    let latency = Latency {
        valid: all.iter().all(|report| report.latency.valid),
        why_not: all.iter().find_map(|report| report.latency.why_not.clone()),
        client_e2e: (histograms.get(CLIENT_E2E).map(Summary::of)).unwrap_or_default(),
        stages: BTreeMap::new(),
    };
    let reads = histograms.iter().filter(|(name, _)| *name != CLIENT_E2E);
    let mut details = Details {
        settings: merge_settings(reports, are_consecutive)?,
        window_unix_ms: all[0].details.window_unix_ms,
        reads: (reads.map(|(name, times)| (name.to_owned(), Summary::of(times)))).collect(),
        histograms: encode_all(&histograms),
        threads: Vec::new(),
        projected_tx_per_s: None,
        ..first.details.clone()
    };
    if are_consecutive {
        let each = || all.iter().map(|report| &report.details);
        details.runs = each().flat_map(|one| one.runs.clone()).collect();
        details.run_histograms = each().flat_map(|one| one.run_histograms.clone()).collect();
    } else {
        let valid = latency.valid.then_some(&latency.client_e2e);
        details.runs = vec![RunFigures::new(throughput.tx_per_s, None, valid)];
        details.run_histograms = vec![details.histograms.clone()];
    }
    let passed = all.iter().all(|report| report.passed);
    let (prefix, count) = (if passed { "" } else { "FAILED: " }, all.len());
    Ok(SavedReport {
        headline: format!(
            "{prefix}{} tx/s ({count} reports merged, {at_once:.1} at a time, over {seconds:.1} s)",
            short(throughput.tx_per_s)
        ),
        passed,
        warnings: all.iter().flat_map(|one| one.warnings.clone()).collect(),
        run: SavedRun {
            id: Vec::from_iter(ids).join(","),
            duration_s: seconds,
        },
        claim: throughput,
        latency,
        details,
        ..first.clone()
    })
}

/// Returns the settings of the merged report.
///
/// A setting must be equal in all reports, unless it describes a simultaneous run's share of the load,
/// such as its rate. For such a setting, the result lists all values.
fn merge_settings(
    reports: &[(String, SavedReport)],
    are_consecutive: bool,
) -> Result<BTreeMap<String, String>, String> {
    let is_share = |setting: &str| !are_consecutive && SHARES.contains(&setting);
    let (first_name, first) = &reports[0];
    let mut settings = first.details.settings.clone();
    for (name, report) in reports {
        if let Some([what, one, other]) = first.differences(report).find(|one| !is_share(one[0])) {
            return Err(format!(
                "{first_name} has {what} {one}, but {name} has {other}"
            ));
        }
        settings.retain(|setting, _| report.details.settings.contains_key(setting));
    }
    for (setting, value) in settings.iter_mut().filter(|(setting, _)| is_share(setting)) {
        let each = reports
            .iter()
            .map(|(_, one)| &one.details.settings[setting]);
        let mut shares = Vec::from_iter(each.flat_map(|value| value.split(" + ")));
        shares.sort_unstable();
        *value = shares.join(" + ");
    }
    Ok(settings)
}

/// Returns the combined throughput of reports that together cover `seconds`. Each report's rate is
/// weighted by its duration divided by `seconds`.
fn merge_throughputs(
    reports: &[&SavedReport],
    seconds: f64,
    tx_by_second: Vec<u64>,
) -> SavedThroughput {
    let over_time = |rate: fn(&SavedThroughput) -> Option<f64>| {
        let parts = reports
            .iter()
            .map(|report| Some(rate(&report.claim)? * report.run.duration_s / seconds));
        parts.sum::<Option<f64>>()
    };
    let accepted = reports.iter().map(|report| report.claim.accepted);
    SavedThroughput {
        tx_per_s: over_time(|throughput| Some(throughput.tx_per_s)).unwrap_or(0.0),
        offered_tx_per_s: over_time(|throughput| throughput.offered_tx_per_s),
        accepted: accepted.fold(0, u64::saturating_add),
        tx_by_second,
        batch: reports[0].claim.batch,
    }
}

/// Checks that the reports can be merged, and returns the first. All must have histograms, and
/// no run may appear in two of them.
fn check(reports: &[(String, SavedReport)]) -> Result<&SavedReport, String> {
    let (_, first) = reports.first().ok_or("there is no report")?;
    let mut ids = BTreeSet::new();
    for (name, report) in reports {
        if report.details.histograms.is_empty() {
            return Err(format!(
                "{name} has no histograms, because an earlier release wrote it"
            ));
        }
        if let Some(id) = report.run.id.split(',').find(|id| !ids.insert(*id)) {
            return Err(format!("{name} has the run {id}, which would count twice"));
        }
    }
    Ok(first)
}

/// Returns the number of seconds during which at least one run was measuring, and the transfers in each
/// of those seconds. The reports must be sorted by start time.
fn timeline(reports: &[&SavedReport]) -> Result<(f64, Vec<u64>), String> {
    let (mut covered, mut end, mut by_second) = (0.0, 0.0, Vec::<u64>::new());
    for report in reports {
        let start =
            (report.details.window_unix_ms - reports[0].details.window_unix_ms) as f64 / 1e3;
        // Pauses between the runs are left out.
        let offset = covered - f64::max(end - start, 0.0);
        covered = covered.max(offset + report.run.duration_s);
        end = f64::max(end, start + report.run.duration_s);
        if covered > SECONDS_MAX {
            return Err("the runs together are longer than a month".to_owned());
        }
        let (first, counts) = (offset.round() as usize, &report.claim.tx_by_second);
        by_second.resize(by_second.len().max(first + counts.len()), 0);
        for (sum, count) in by_second[first..].iter_mut().zip(counts) {
            *sum = sum.saturating_add(*count);
        }
    }
    Ok((covered, by_second))
}

impl fmt::Display for SavedReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{}\n  {} transfers accepted\n",
            self.headline,
            grouped(self.claim.accepted)
        )?;
        self.latency
            .why_not
            .iter()
            .try_for_each(|why| writeln!(f, "  {CLIENT_E2E}: {why}"))?;
        let mut table = String::new();
        percentiles_heading(&mut table)?;
        percentiles(&mut table, CLIENT_E2E, &self.latency.client_e2e, None)?;
        for (name, summary) in &self.details.reads {
            percentiles(&mut table, name, summary, None)?;
        }
        f.write_str(&table)
    }
}
