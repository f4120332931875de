//! The console's latency views: a comparison of the stages of a write, and a histogram of each
//! stage.

use engine::monitor::{BUCKET_BOUNDS_NS, Buckets, STAGES, Stage};
use maud::{Markup, html};

use crate::console::{View, pictures, table, time};
use crate::histogram::{mean, quantile, total};
use crate::words::{ratio, thousands};

/// The stages whose durations add up to the latency of a write.
const WAY: &[Stage] = STAGES.split_at(Stage::Server as usize).0;

const fn meaning(stage: Stage) -> &'static str {
    match stage {
        Stage::Arrive => "Arriving from the network",
        Stage::Receive => "Validating",
        Stage::Decide => "Waiting for the log",
        Stage::Persist => "Leader's disk",
        Stage::Replicate => "Waiting for a quorum",
        Stage::Apply => "Applying to the ledger",
        Stage::Reply => "Answering",
        Stage::Server => "A whole write",
        Stage::FollowerPersist => "Follower's disk",
        Stage::LogWrite => "One disk write",
        Stage::Read => "A read",
        Stage::Turn => "One turn of a core",
    }
}

/// Renders the table of the stages of a write. The bars show means, because means add up to the
/// total and percentiles do not.
pub(super) fn way(view: &View<'_>) -> Markup {
    let Some(whole) = mean(&view.stages[Stage::Server as usize]) else {
        return html! { p.soft { "No writes in the last minute." } };
    };
    let rows = html! {
        @for stage in WAY {
            @let buckets = &view.stages[*stage as usize];
            tr {
                th scope="row" { (meaning(*stage)) }
                td.wide { (pictures::bar(ratio(mean(buckets).unwrap_or(0), whole), "plain")) }
                td { (time(mean(buckets))) }
                td { (time(quantile(buckets, 0.99))) }
            }
        }
    };
    table(
        "Stages of a write",
        &["Stage", "Share", "Mean", "p99"],
        &rows,
    )
}

pub(super) fn page(view: &View<'_>) -> Markup {
    let others = STAGES.into_iter().filter(|stage| *stage != Stage::Server);
    html! {
        p.soft { "Latency histograms of the last minute, summed over all nodes that answer. Slower requests are further right." }
        div.charts {
            @for stage in [Stage::Server].into_iter().chain(others) { (chart(stage, &view.stages[stage as usize])) }
        }
    }
}

fn chart(stage: Stage, buckets: &Buckets) -> Markup {
    html! {
        section.card {
            h2 { (meaning(stage)) " " small { (stage.name()) } }
            p.soft {
                @if total(buckets) == 0 { "none" } @else {
                    "median " (time(quantile(buckets, 0.5))) ", p99 " (time(quantile(buckets, 0.99)))
                }
            }
            (pictures::columns(buckets))
            svg.axis aria-hidden="true" {
                @for (at, bound) in BUCKET_BOUNDS_NS.into_iter().enumerate().step_by(6) {
                    text x={ (5 * at + 5) "%" } y="11" { (time(Some(bound))) }
                }
            }
            ul.unseen {
                @for (at, count) in buckets.counts.into_iter().enumerate().filter(|(_, count)| *count > 0) {
                    li { (thousands(count)) @if let Some(bound) = BUCKET_BOUNDS_NS.get(at) { " up to " (time(Some(*bound))) } @else { " longer" } }
                }
            }
        }
    }
}
