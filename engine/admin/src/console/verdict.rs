//! The top of every console page, which says whether payments work, what is wrong, and what to do.

use maud::{Html, html};
use node::monitor::Trouble;

use crate::SECOND;
use crate::console::{Node, View, badge};
use crate::kinds::{self, Finder};
use crate::watch::Verdict;
use crate::words::{count, lasting};

/// A trouble with its node, or with `None` if it concerns the whole cluster.
type Found<'a> = (&'a Trouble, Option<u32>);

/// Returns the troubles of the node itself, without those that it reports about the cluster.
pub(super) fn own_troubles<'a>(node: &Node<'a>) -> impl Iterator<Item = &'a Trouble> + use<'a> {
    let troubles = node
        .current
        .into_iter()
        .flat_map(|summary| &summary.troubles);
    troubles.filter(|trouble| kinds::finder(&trouble.what) != Finder::Everybody)
}

/// Returns the headline and the HTML of the verdict. With `is_whole` the HTML also lists the
/// troubles.
pub(super) fn render(view: &View<'_>, is_whole: bool) -> (String, Html) {
    let of_cluster = view
        .watch
        .troubles
        .iter()
        .filter(|trouble| kinds::finder(&trouble.what) == Finder::Everybody);
    let of_nodes = view
        .nodes
        .iter()
        .flat_map(|node| own_troubles(node).map(|trouble| (trouble, Some(node.id))));
    let mut found: Vec<Found<'_>> = of_cluster
        .map(|trouble| (trouble, None))
        .chain(of_nodes)
        .collect();
    found.sort_by_key(|(trouble, _)| crate::summary::urgency(trouble));
    let kinds: Vec<_> = found
        .chunk_by(|one, other| one.0.what == other.0.what)
        .collect();
    let verdict = match view.watch.verdict() {
        // Consider the troubles of all nodes, because only a group's leader reports that its writes
        // stall.
        _ if found.iter().any(|found| kinds::halts(&found.0.what)) => Verdict::Unavailable,
        Verdict::Healthy if found.iter().any(|found| found.0.is_failure) => Verdict::Degraded,
        verdict => verdict,
    };
    let (tone, sign) = match verdict {
        Verdict::Starting => ("plain", "M12 7v5l3 2"),
        Verdict::Healthy => ("good", "m7 12.5 3.5 3.5 6.5-7"),
        Verdict::Degraded => ("warn", "M12 6.5v6.5m0 4v.1"),
        Verdict::Unavailable => ("bad", "m8 8 8 8m0-8-8 8"),
    };
    let headline = match (verdict, kinds.len()) {
        (Verdict::Healthy, warnings @ 1..) => {
            format!("Healthy, with {}", count(warnings as u64, "warning"))
        }
        _ => format!("{verdict:?}"),
    };
    let section = html! {
        section class={ "verdict " (tone) @if !is_whole { " brief" } } {
            div {
                svg viewBox="0 0 24 24" aria-hidden="true" { circle cx="12" cy="12" r="12" {} path d=(sign) {} }
                div role="status" {
                    h1 { (headline) }
                    p { (meaning(view, verdict)) @if !is_whole && !kinds.is_empty() { " " a href="./" { "What to do" } } }
                }
            }
            @if is_whole && !kinds.is_empty() {
                ul.troubles { @for kind in kinds { (item(kind, view.watch.wall)) } }
            }
        }
    };
    (headline, section)
}

/// Describes the consequences of the verdict for payments, as far as this node can know them.
fn meaning(view: &View<'_>, verdict: Verdict) -> String {
    let (up, nodes) = view.watch.reading.nodes();
    let work = match view.watch.reading.has_ledger() {
        true => "Payments",
        false => "Writes",
    };
    let spare = match view.watch.failures_tolerated() {
        _ if nodes == 1 => "No other node takes over if this one fails.".to_owned(),
        Some(spare @ 1..) => format!(
            "{work} go on if {} should fail.",
            count(spare.unsigned_abs().into(), "node")
        ),
        _ => format!("One more failure stops {}.", work.to_lowercase()),
    };
    match verdict {
        Verdict::Starting => format!(
            "Not ready yet: {}.",
            view.watch.unready().unwrap_or_default()
        ),
        Verdict::Healthy if nodes == 1 => spare,
        Verdict::Healthy => format!("All {nodes} nodes answer. {spare}"),
        Verdict::Degraded
            if view.watch.own_verdict() == Verdict::Healthy && is_bank_failing(view) =>
        {
            "This region works, but not all payments to other regions do.".to_owned()
        }
        Verdict::Degraded if nodes == 1 || view.watch.failures_tolerated() > Some(0) => {
            "Not everything works as it should.".to_owned()
        }
        Verdict::Degraded => spare,
        Verdict::Unavailable if 2 * up <= nodes => format!(
            "{work} have stopped here: this node reaches only {up} of {nodes} nodes, itself included."
        ),
        Verdict::Unavailable => format!("{work} have stopped in at least one group."),
    }
}

fn is_bank_failing(view: &View<'_>) -> bool {
    let mut troubles = view.watch.troubles.iter();
    troubles.any(|trouble| trouble.is_failure && kinds::concerns_other_regions(&trouble.what))
}

/// Renders the first trouble of one kind, and names the other nodes that have a trouble of that kind.
fn item(kind: &[Found<'_>], wall: u64) -> Html {
    let (trouble, node) = kind[0];
    let others: Vec<String> = kind[1..]
        .iter()
        .filter_map(|found| Some(found.1?.to_string()))
        .collect();
    html! {
        li.pair {
            div {
                h2 {
                    (kinds::title(&trouble.what)) " "
                    @if trouble.is_failure { (badge("bad", "failure")) } @else { (badge("warn", "warning")) }
                    @if let Some(since) = trouble.since_ns { " " small { "for " (lasting(wall.saturating_sub(since) / SECOND)) } }
                }
                p {
                    @if let Some(node) = node { "node " (node) ": " }
                    (trouble.text) "."
                    @if !others.is_empty() { " Also on node " (others.join(", ")) "." }
                }
            }
            div {
                h3 { "What to do" }
                p {
                    @for (at, part) in trouble.what_to_do.split('`').enumerate() {
                        @if at % 2 == 1 { code { (part) } } @else { (part) }
                    }
                    "."
                }
            }
        }
    }
}
