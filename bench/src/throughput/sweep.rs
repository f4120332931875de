//! Searches for the highest rate at which the 99th percentile of the latency stays within a goal.
//!
//! A closed loop first finds the capacity. Open loops then offer rising fractions of it until two
//! runs in a row miss the goal, because a single miss may be due to a stall. Three more runs bisect
//! the range above the highest rate that met the goal.

use std::fmt;
use std::time::Duration;

use serde::Serialize;

use crate::basics::clock::nanos;
use crate::basics::error::BenchError;
use crate::basics::options::{Options, batch_for};
use crate::basics::progress::Progress;
use crate::basics::text::{duration, grouped};
use crate::measurement::report::{Report, SCHEMA_VERSION};
use crate::throughput::details::{DetailedReport, RunFigures};
use crate::throughput::run::{Extras, run_in_detail};

/// The fractions of the capacity that are offered.
const PARTS: [f64; 6] = [0.1, 0.25, 0.5, 0.7, 0.85, 1.0];
const HALVINGS: usize = 3;
/// A rate counts as served if at least this fraction of the offered transfers is acknowledged within
/// the measured window.
const SERVED_MIN: f64 = 0.9;

/// One rate that was offered.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Step {
    /// The transfers per second that were offered.
    pub offered_tx_per_s: f64,
    /// The number of transfers in a request.
    pub batch: u32,
    /// The results. Latencies include any lateness of the generator, so they are never too low.
    #[serde(flatten)]
    pub figures: RunFigures,
    /// The reason why the step has missed the goal, or `None` if it has met it.
    pub missed: Option<&'static str>,
}

/// The result of a sweep.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Sweep {
    /// The version of the JSON format.
    pub schema_version: u32,
    /// True if every run has passed its verification.
    pub passed: bool,
    /// The goal for the 99th percentile, in nanoseconds.
    pub p99_goal_ns: u64,
    /// The highest offered rate that has met the goal, if any has.
    pub best_tx_per_s: Option<f64>,
    /// The first line of the closed loop's report, which has the capacity and the conditions.
    pub capacity: String,
    /// The steps, by rising rate.
    pub steps: Vec<Step>,
    /// The report of a run that has failed its verification. If all runs have passed, it is the report
    /// of the best rate, or of the closed loop if no rate has met the goal.
    pub report: DetailedReport,
}

/// Runs the sweep. If `fits_batches` is true, each step's batch size is chosen for its rate, up to
/// `options.batch`.
///
/// # Errors
/// Fails if one of its runs could not be completed.
pub fn run(
    options: &Options,
    extras: Extras,
    (goal, fits_batches): (Duration, bool),
    progress: &mut dyn Progress,
) -> Result<Sweep, BenchError> {
    let mut shown = run_in_detail(
        &Options {
            rate: None,
            ..options.clone()
        },
        extras,
        progress,
    )?;
    let (capacity, headline) = (shown.report.claim.tx_per_s, shown.report.headline.clone());
    let mut steps = Vec::new();
    let best = search(capacity, |rate| {
        if !shown.report.passed {
            return Ok(false);
        }
        let batch = if fits_batches {
            batch_for(rate).min(options.batch)
        } else {
            options.batch
        };
        let run = run_in_detail(
            &Options {
                rate: Some(rate),
                batch,
                ..options.clone()
            },
            extras,
            progress,
        )?;
        let open_loop = Some(&run.report.latency.client_e2e);
        let figures = RunFigures::new(
            run.report.claim.tx_per_s,
            run.report.cpu.total_ns_per_transfer,
            open_loop,
        );
        let missed = missed(
            &run.report,
            rate,
            figures.p99_ns.map(|p99| p99 <= nanos(goal)),
        );
        steps.push(Step {
            offered_tx_per_s: rate,
            batch,
            figures,
            missed,
        });
        if missed.is_none() || !run.report.passed {
            shown = run;
        }
        Ok(missed.is_none())
    })?;
    steps.sort_by(|one, other| one.offered_tx_per_s.total_cmp(&other.offered_tx_per_s));
    Ok(Sweep {
        schema_version: SCHEMA_VERSION,
        passed: shown.report.passed,
        p99_goal_ns: nanos(goal),
        best_tx_per_s: best,
        capacity: headline,
        steps,
        report: shown,
    })
}

fn missed(report: &Report, rate: f64, is_in_time: Option<bool>) -> Option<&'static str> {
    let is_served =
        report.generator.dropped == Some(0) && report.claim.tx_per_s >= SERVED_MIN * rate;
    match is_in_time {
        _ if !report.passed => Some("the verification failed"),
        None => Some("too few requests for a p99; lengthen --duration"),
        _ if !is_served => Some("the rate was not served"),
        Some(is_in_time) => (!is_in_time).then_some("too slow"),
    }
}

/// Searches for the highest rate at which `keeps` returns true. Each accepted rate is higher than the
/// previously accepted one.
fn search(
    capacity: f64,
    mut keeps: impl FnMut(f64) -> Result<bool, BenchError>,
) -> Result<Option<f64>, BenchError> {
    let (mut best, whole) = (None, |rate: f64| rate.round().max(1.0));
    let mut lowest_missed = None;
    for rate in PARTS.map(|part| whole(part * capacity)) {
        match (keeps(rate)?, lowest_missed) {
            (true, _) => (best, lowest_missed) = (Some(rate), None),
            (false, None) => lowest_missed = Some(rate),
            (false, Some(_)) => break,
        }
    }
    if let Some(mut missed) = lowest_missed {
        for _ in 0..HALVINGS {
            let rate = whole(f64::midpoint(best.unwrap_or(0.0), missed));
            match keeps(rate)? {
                true => best = Some(rate),
                false => missed = rate,
            }
        }
    }
    Ok(best)
}

impl Sweep {
    /// Returns the result in one sentence.
    pub(crate) fn verdict(&self) -> String {
        let goal = duration(self.p99_goal_ns);
        match self.best_tx_per_s {
            _ if !self.passed => "FAILED: a run did not pass its verification".to_owned(),
            Some(best) => format!("{} transfers/s keep a p99 of {goal}", grouped(best as u64)),
            None => format!("no rate that was tried keeps a p99 of {goal}"),
        }
    }
}

impl fmt::Display for Sweep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}\ncapacity: {}\n", self.verdict(), self.capacity)?;
        writeln!(
            f,
            "{:>11}{:>11}{:>7}{:>10}{:>10}  p99, with four marks for each doubling",
            "offered/s", "served/s", "batch", "p50", "p99"
        )?;
        let lowest = self
            .steps
            .iter()
            .filter_map(|step| step.figures.p99_ns)
            .min()
            .unwrap_or(1);
        for Step {
            offered_tx_per_s,
            batch,
            figures,
            missed,
        } in &self.steps
        {
            let [offered, served] =
                [*offered_tx_per_s, figures.tx_per_s].map(|rate| grouped(rate as u64));
            let [p50, p99] = [figures.p50_ns, figures.p99_ns]
                .map(|nanos| nanos.map_or("-".to_owned(), duration));
            let bar_length = figures.p99_ns.map_or(0, |p99| {
                1 + (4.0 * (p99 as f64 / lowest as f64).log2()) as usize
            });
            let line = format!(
                "{offered:>11}{served:>11}{batch:>7}{p50:>10}{p99:>10}  {} {}",
                "#".repeat(bar_length),
                missed.unwrap_or_default()
            );
            writeln!(f, "{}", line.trim_end())?;
        }
        match self.passed {
            true => Ok(()),
            false => write!(f, "\n{}", self.report),
        }
    }
}

#[test]
fn the_search_ends_just_below_the_highest_rate_that_keeps_the_goal() {
    for (limit, found) in [
        (0.0, None),
        (30.0, Some(25.0)),
        (610.0, Some(600.0)),
        (2_000.0, Some(1_000.0)),
    ] {
        assert_eq!(
            search(1_000.0, |rate| Ok(rate <= limit)).unwrap(),
            found,
            "{limit}"
        );
    }
}

#[test]
fn one_stalled_step_does_not_end_the_search() {
    let keeps = |rate: f64| Ok(rate <= 610.0 && rate > 100.0);
    assert_eq!(search(1_000.0, keeps).unwrap(), Some(600.0));
}
