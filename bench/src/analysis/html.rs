//! Renders reports as one HTML page, which has no scripts and loads no other file.

use maud::{DOCTYPE, Html, html};

use super::SavedReport;
use super::plot::{Axis, PlotLine, bars, lines};
use crate::basics::text::{duration, short};
use crate::measurement::stages::{CHAIN, are_enough};
use crate::throughput::sweep::{Step, Sweep};

const LATENCY: Axis = Axis {
    title: "Latency",
    is_log: true,
    label: |nanos| duration(nanos as u64),
};
const OFFERED: Axis = Axis {
    title: "Transfers offered per second",
    is_log: false,
    label: short,
};
const RATE: Axis = Axis {
    title: "Transfers per second",
    is_log: false,
    label: short,
};
const SECOND: Axis = Axis {
    title: "Second of the measured window",
    is_log: false,
    label: |second| format!("{second}"),
};
/// The axis of percentiles. Its coordinate n stands for the percentile that one in n requests exceeds.
const PERCENTILE: Axis = Axis {
    title: "Percentile",
    is_log: true,
    label: |one_in| format!("{} %", (1e8 - 1e8 / one_in).round() / 1e6),
};

/// Returns the page for these named reports, and for the sweep (series of runs) that they come from, if
/// any. The page ends with `text`, and takes its title from the first line of `text`.
pub fn html(text: &str, reports: &[(String, SavedReport)], sweep: Option<&Sweep>) -> String {
    let title = text.lines().next().unwrap_or_default();
    let prefixed = |name: &str, what: &str| {
        if reports.len() > 1 {
            format!("{name}: {what}")
        } else {
            what.to_owned()
        }
    };
    let rates = Vec::from_iter(
        reports
            .iter()
            .map(|(name, report)| (name.clone(), rates(report))),
    );
    let curves = reports.iter().flat_map(|(name, report)| {
        curves(report).map(move |(what, points)| (prefixed(name, &what), points))
    });
    let plots = html! {
        @if let Some(sweep) = sweep { (against_load(sweep)) }
        @for (name, report) in reports.iter().filter(|(_, report)| report.headline != title) {
            p { (name) ": " (report.headline) }
        }
        (lines("Throughput over time", &SECOND, &RATE, &rates))
        (lines("Latency by percentile, as far as the samples reach", &PERCENTILE, &LATENCY, &Vec::from_iter(curves)))
        @for (name, report) in reports {
            @if let Some(why) = &report.latency.why_not { p { (prefixed(name, "These latencies are not valid")) " (" (why) ")." } }
        }
        @for (name, report) in reports {
            (bars(&prefixed(name, "Mean time of each stage on the leader"), &stages(report)))
            (bars(&prefixed(name, "Processor time by thread, on the busiest node"), &threads(report)))
        }
    };
    page(text, &plots)
}

/// Returns a page that plots, for each second of a run, the number of transfers and the longest
/// latency, which is given in milliseconds.
pub(crate) fn over_time(text: &str, transfers: &[u64], worst_ms: &[u64]) -> String {
    let line = |name: &str, values: &[u64], unit: f64| {
        let points = (0..)
            .zip(values)
            .map(|(second, value)| (f64::from(second), *value as f64 * unit));
        [(name.to_owned(), points.collect())]
    };
    let plots = html! {
        (lines("Throughput over time", &SECOND, &RATE, &line("confirmed", transfers, 1.0)))
        (lines("Latency over time", &SECOND, &LATENCY, &line("longest", worst_ms, 1e6)))
    };
    page(text, &plots)
}

fn page(text: &str, plots: &Html) -> String {
    let title = text.lines().next().unwrap_or_default();
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) }
                style { (Html::from_already_escaped_const(include_str!("report.css"))) }
            }
            body {
                h1 { (title) }
                (plots)
                h2 { "All figures" }
                pre { (text) }
            }
        }
    };
    page.into_string() + "\n"
}

fn against_load(sweep: &Sweep) -> Html {
    let line = |name: &str, latency: &dyn Fn(&Step) -> Option<u64>| {
        let point = |step: &Step| Some((step.offered_tx_per_s, latency(step)? as f64));
        (
            name.to_owned(),
            sweep.steps.iter().filter_map(point).collect(),
        )
    };
    let all = [
        line("p99", &|step| step.figures.p99_ns),
        line("p50", &|step| step.figures.p50_ns),
        line("goal", &|_| Some(sweep.p99_goal_ns)),
    ];
    lines("Latency against load", &OFFERED, &LATENCY, &all)
}

/// Returns the transfers of each whole second.
fn rates(report: &SavedReport) -> Vec<(f64, f64)> {
    let counts = report
        .claim
        .tx_by_second
        .iter()
        .take(report.run.duration_s as usize);
    (1..)
        .zip(counts)
        .map(|(second, count)| (f64::from(second), *count as f64))
        .collect()
}

fn curves(report: &SavedReport) -> impl Iterator<Item = PlotLine> {
    report.histograms().map(|(name, histogram)| {
        let steps =
            (0..=6).flat_map(|power| [2.0, 5.0, 10.0].map(|times| times * 10_f64.powi(power)));
        let reached = steps.take_while(|one_in| are_enough(histogram.len(), 1.0 - 1.0 / one_in));
        let point = |one_in: f64| {
            (
                one_in,
                histogram.value_at_quantile(1.0 - 1.0 / one_in) as f64,
            )
        };
        (name.to_owned(), reached.map(point).collect())
    })
}

fn stages(report: &SavedReport) -> Vec<(String, f64, String)> {
    let row = |name: &str| {
        let mean = report.latency.stages.get(name)?.mean_ns;
        Some((name.to_owned(), mean, duration(mean as u64)))
    };
    CHAIN.into_iter().filter_map(row).collect()
}

fn threads(report: &SavedReport) -> Vec<(String, f64, String)> {
    let all = &report.details.threads;
    let own = all.iter().filter(|thread| thread.node == all[0].node);
    own.map(|thread| {
        (
            thread.name.clone(),
            thread.share_pct,
            format!("{:.1} % of the node", thread.share_pct),
        )
    })
    .collect()
}
