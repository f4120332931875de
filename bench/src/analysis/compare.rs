//! Decides whether two reports differ beyond noise, by the Mann-Whitney test on their runs.
//!
//! Only separate runs count as samples. The seconds within one run are not independent, because they
//! share the same memory layout and the same load on the host. Used as samples, they would make every
//! difference look significant.

use std::fmt;

use serde::Serialize;

use super::SavedReport;
use crate::basics::text::{duration, grouped};
use crate::measurement::report::SCHEMA_VERSION;
use crate::throughput::details::RunFigures;

/// The fewest runs per report with which a difference can be significant at the 5 % level.
const RUNS_MIN: usize = 4;
/// The number of standard deviations beyond which a difference is significant at the 5 % level.
const DEVIATIONS: f64 = 1.96;

/// A figure to compare: its name, whether a higher value is better, and a function that reads it from a run.
type Figure = (&'static str, bool, fn(&RunFigures) -> Option<f64>);

const FIGURES: [Figure; 4] = [
    ("tx_per_s", true, |run| Some(run.tx_per_s)),
    ("ns_per_transfer", false, |run| run.ns_per_transfer),
    ("p50_ns", false, |run| run.p50_ns.map(|nanos| nanos as f64)),
    ("p99_ns", false, |run| run.p99_ns.map(|nanos| nanos as f64)),
];

/// The result of comparing a second report with a first one.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Comparison {
    /// The version of the JSON format.
    pub schema_version: u32,
    /// True if a figure differs beyond noise. It is `None` if the runs are too few to tell.
    pub differ: Option<bool>,
    /// True if a figure of the second report is worse beyond noise.
    pub worse: bool,
    /// The figures that both reports have and mark as valid. The list is empty if a report has failed its
    /// verification.
    pub figures: Vec<Difference>,
    /// The settings in which the reports differ, and the reasons why figures are not judged.
    pub notes: Vec<String>,
}

/// One figure of both reports.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Difference {
    /// The figure's name in `details.runs` of a report.
    pub figure: &'static str,
    /// The number of runs in each report.
    pub runs: [usize; 2],
    /// The median of each report.
    pub medians: [f64; 2],
    /// The change from the first median to the second, in percent.
    pub change_pct: f64,
    /// The verdict on the second report, which is `better`, `worse`, `within noise` or `too few runs`.
    pub verdict: &'static str,
}

/// Compares the second report with the first.
pub fn compare(reports: [&SavedReport; 2]) -> Comparison {
    let difference = |(figure, is_more_better, value): Figure| {
        let samples = reports.map(|report| {
            let is_valid = report.passed && (report.latency.valid || !figure.ends_with("_ns"));
            let runs = report.details.runs.iter().filter(|_| is_valid);
            let mut values = Vec::from_iter(runs.filter_map(value));
            values.sort_by(f64::total_cmp);
            values
        });
        let runs = samples.each_ref().map(Vec::len);
        let medians = [median(&samples[0])?, median(&samples[1])?];
        let verdict = match deviations(&samples[0], &samples[1]) {
            _ if runs[0].min(runs[1]) < RUNS_MIN => "too few runs",
            z if z.abs() <= DEVIATIONS => "within noise",
            z if (z > 0.0) == is_more_better => "better",
            _ => "worse",
        };
        Some(Difference {
            figure,
            runs,
            medians,
            change_pct: 100.0 * (medians[1] / medians[0] - 1.0),
            verdict,
        })
    };
    let figures = Vec::from_iter(FIGURES.into_iter().filter_map(difference));
    let has = |verdict| figures.iter().any(|figure| figure.verdict == verdict);
    let differ = has("better") || has("worse");
    Comparison {
        schema_version: SCHEMA_VERSION,
        differ: (differ || has("within noise")).then_some(differ),
        worse: has("worse"),
        notes: notes(reports),
        figures,
    }
}

fn notes(reports: [&SavedReport; 2]) -> Vec<String> {
    let differences = reports[0].differences(reports[1]);
    let mut notes = Vec::from_iter(differences.map(|difference| {
        let [name, one, other] = difference;
        format!("the setting {name} differs: {one} and {other}")
    }));
    let settings_max = reports
        .map(|one| one.details.settings.len())
        .into_iter()
        .max();
    for (report, name) in reports.into_iter().zip(["first", "second"]) {
        if Some(report.details.settings.len()) < settings_max {
            notes.push(format!("the {name} report lists only some of its settings"));
        }
        if !report.passed {
            notes.push(format!("the {name} report FAILED its verification"));
        } else if let (Some(why), Some(_)) =
            (&report.latency.why_not, report.claim.offered_tx_per_s)
        {
            notes.push(format!(
                "the latencies of the {name} report are not judged: {why}"
            ));
        }
    }
    notes
}

fn median(sorted: &[f64]) -> Option<f64> {
    Some(f64::midpoint(
        *sorted.get(sorted.len() / 2)?,
        sorted[(sorted.len() - 1) / 2],
    ))
}

/// Returns the z-score of the Mann-Whitney U test, with a continuity correction. It is positive if
/// the values of `second` tend to exceed those of `first`, which must be sorted.
fn deviations(first: &[f64], second: &[f64]) -> f64 {
    let wins = |value: &f64| {
        first.partition_point(|one| one < value) + first.partition_point(|one| one <= value)
    };
    let (n, m) = (first.len() as f64, second.len() as f64);
    let excess = second.iter().map(wins).sum::<usize>() as f64 / 2.0 - n * m / 2.0;
    (excess.abs() - 0.5).max(0.0).copysign(excess) / (n * m * (n + m + 1.0) / 12.0).sqrt()
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.differ {
            Some(true) => "the reports differ beyond noise\n",
            Some(false) => "the reports do not differ beyond noise\n",
            None if self.figures.is_empty() => "the reports have no valid figures in common\n",
            None => "noise cannot be told from a difference with fewer than four runs each; measure with --repeats 5\n",
        })?;
        self.notes
            .iter()
            .try_for_each(|note| writeln!(f, "  ! {note}"))?;
        writeln!(
            f,
            "\n  {:<16}{:>12}{:>12}{:>9}{:>9}  the second is",
            "median of", "first", "second", "change", "runs"
        )?;
        for Difference {
            figure,
            runs,
            medians,
            change_pct,
            verdict,
        } in &self.figures
        {
            let (name, show): (_, fn(u64) -> String) = match *figure {
                "tx_per_s" => ("transfers/s", grouped),
                "ns_per_transfer" => ("CPU/transfer", duration),
                latency => (latency.trim_end_matches("_ns"), duration),
            };
            let ([one, other], runs) = (
                medians.map(|median| show(median as u64)),
                format!("{}, {}", runs[0], runs[1]),
            );
            writeln!(
                f,
                "  {name:<16}{one:>12}{other:>12}{change_pct:>+7.1} %{runs:>9}  {verdict}"
            )?;
        }
        Ok(())
    }
}
