//! The console's latency views: a comparison of the stages of a write, a histogram of each stage, and
//! the slowest requests.

use maud::{Html, html};
use node::config::clock::SystemClock;
use node::monitor::{BUCKET_BOUNDS_NS, STAGES, Stage};

use crate::console::{View, card, or_dash, pictures, table, time};
use crate::histogram::{mean, quantile, total};
use crate::slow_requests;
use crate::words::{ratio, thousands};

/// The stages whose durations add up to the latency of a write.
const WAY: &[Stage] = STAGES.split_at(Stage::Server as usize).0;

/// The page shows this many slow writes and this many slow reads.
const SLOWEST_ROWS: usize = 10;

const fn meaning(view: &View<'_>, stage: Stage) -> &'static str {
    match stage {
        Stage::Arrive => "Waiting to be read",
        Stage::Receive => "Validating",
        Stage::Decide => "Waiting for the log",
        Stage::Persist => "Leader's disk",
        Stage::Replicate => "Waiting for a quorum",
        Stage::Apply if view.watch.reading.has_ledger() => "Applying to the ledger",
        Stage::Apply => "Applying to the state",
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
pub(super) fn way(view: &View<'_>) -> Html {
    let Some(whole) = mean(&view.stages[Stage::Server as usize]) else {
        return html! { p.soft { "No writes in the last minute." } };
    };
    let rows = html! {
        @for stage in WAY {
            @let buckets = &view.stages[*stage as usize];
            tr {
                th scope="row" { (meaning(view, *stage)) }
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

pub(super) fn page(view: &View<'_>) -> Html {
    let others = STAGES.into_iter().filter(|stage| *stage != Stage::Server);
    html! {
        p.soft { "Latency histograms of the last minute, summed over all nodes that answer. Slower requests are further right. "
            a href="histograms" download="quorate.hlog" { "Export this node's histograms" } }
        div.charts {
            @for stage in [Stage::Server].into_iter().chain(others) { (chart(view, stage)) }
        }
        (slowest_at_front_ends(view))
        (slowest(view))
    }
}

/// Lists the durations of a request's parts, the longest first.
fn parts(mut parts: Vec<(&str, u64)>) -> String {
    parts.sort_by_key(|(_, nanos)| std::cmp::Reverse(*nanos));
    let parts = parts
        .iter()
        .map(|(name, nanos)| format!("{name} {}", time(Some(*nanos))));
    parts.collect::<Vec<_>>().join(", ")
}

fn time_of_day(nanos_ago: u64) -> String {
    let timestamp = slow_requests::ago(nanos_ago);
    timestamp.get(11..19).unwrap_or_default().to_owned()
}

/// Renders the slowest requests of this node's gateway and HTTP API, if it has had any.
fn slowest_at_front_ends(view: &View<'_>) -> Html {
    let now = SystemClock.now();
    let all = view.monitor.front_ends().slowest(None, now);
    let kinds = all.chunk_by(|one, next| one.kind == next.kind);
    let rows = html! {
        @for request in kinds.flat_map(|kind| kind.iter().take(SLOWEST_ROWS)) {
            tr {
                th scope="row" { (time(Some(request.took()))) }
                td { (time_of_day(now.since(request.began()))) }
                td { (slow_requests::operation(view.monitor, request.operation)) }
                td { (request.kind.name()) }
                td.prose { (parts(request.stages().map(|(stage, from, to)| (stage, to.since(from))).collect())) }
                td { (or_dash(slow_requests::trace_id(request))) }
            }
        }
    };
    let columns = [
        "Took",
        "Began, UTC",
        "Operation",
        "Kind",
        "Stages",
        "Trace id",
    ];
    let title = "The slowest at this node's gateway and HTTP API";
    html! { @if !all.is_empty() { (card(title, &html! {}, &table(title, &columns, &rows))) } }
}

/// Renders this node's slowest writes, and then its slowest reads.
fn slowest(view: &View<'_>) -> Html {
    let all = view.monitor.slow_requests();
    let kind = |is_read| {
        all.iter()
            .filter(move |(_, one)| one.is_read == is_read)
            .take(SLOWEST_ROWS)
    };
    let rows = html! {
        @for (core, request) in kind(false).chain(kind(true)) {
            tr {
                th scope="row" { (time(Some(request.ended.since(request.began)))) }
                td { (time(request.thread_ns)) }
                td.prose { (slow_requests::cause(view.monitor, request)) }
                td { (time_of_day(SystemClock.now().since(request.began))) }
                td { (slow_requests::operation(view.monitor, request.operation)) }
                td.prose { (request.caller) }
                td { (or_dash(slow_requests::group(request).map(|group| group.to_string()))) }
                td { (core) }
                td.prose { (parts(request.stages.iter().map(|(stage, from, to)| (stage.name(), to.since(*from))).collect())) }
                td.prose { (parts(slow_requests::meanwhile(request))) }
            }
        }
    };
    let columns = [
        "Took",
        "Core ran",
        "Cause",
        "Began, UTC",
        "Operation",
        "Caller",
        "Group",
        "Core",
        "Stages",
        "Its core meanwhile",
    ];
    let content = html! {
        @if all.is_empty() {
            p.soft { "This node has answered none in the last ten minutes, or its setting slow_requests is 0." }
        } @else { (table("Slowest requests", &columns, &rows)) }
    };
    let export =
        html! { a href="trace" download="quorate-trace.json" { "Export as a Chrome trace" } };
    card("This node's slowest requests", &export, &content)
}

fn chart(view: &View<'_>, stage: Stage) -> Html {
    let buckets = &view.stages[stage as usize];
    html! {
        section.card {
            h2 { (meaning(view, stage)) " " small { (stage.name()) } }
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
