//! The web console: self-contained pages of HTML and SVG that can be read without JavaScript.
//!
//! - Every page begins with the verdict on the cluster's health.
//! - Text reaches a page only through the template engine, which escapes it.
//! - Colour is never the only signal, and every chart has its numbers beside it.

mod bank;
mod details;
pub(crate) mod groups;
mod load;
mod map;
mod overview;
mod pictures;
mod times;
mod verdict;

use maud::{DOCTYPE, Html, html};
use node::monitor::load::CoreLoad;
use node::monitor::{BUCKET_BOUNDS_NS, Monitor};

use crate::access::Request;
use crate::histogram::{self, Stages};
use crate::peers::Known;
use crate::summary::Summary;
use crate::watch::Watch;
use crate::words::{display_nanos, timestamp};

/// The path of a page, its title, and the function that renders its content.
type Page = (&'static str, &'static str, fn(&View<'_>) -> Html);

pub(crate) const PAGES: [Page; 7] = [
    ("/", "Overview", overview::page),
    ("/bank", "Bank", bank::page),
    ("/groups", "Groups", groups::page),
    ("/load", "Load", load::page),
    ("/latency", "Latency", times::page),
    ("/events", "Events", details::events),
    ("/node", "Node", details::node),
];

/// The maximum number of list rows on one page.
const ROWS: usize = 100;

/// The data from which a page is rendered.
pub(crate) struct View<'a> {
    request: &'a Request<'a>,
    watch: &'a Watch,
    monitor: &'a Monitor,
    /// All nodes of the cluster, including this one, sorted by id.
    nodes: Vec<Node<'a>>,
    /// The latency histograms of the last minute, summed over all nodes that answer.
    stages: Stages,
}

struct Node<'a> {
    id: u32,
    is_own: bool,
    is_up: bool,
    /// The last summary received from the node, however old it is.
    last: Option<&'a Summary>,
    /// The last summary if the node is connected and answered the latest request for it.
    current: Option<&'a Summary>,
    load: &'a [CoreLoad],
}

impl Node<'_> {
    fn location(&self) -> &str {
        self.last.map_or("", |summary| &summary.location)
    }

    /// Returns the CSS class and the label of the node's state.
    fn state(&self) -> (&'static str, &'static str) {
        match verdict::own_troubles(self).next() {
            Some(trouble) if trouble.is_failure => ("bad", "failing"),
            _ if !self.is_up => ("bad", "down"),
            _ if self.current.is_some_and(|summary| !summary.ready) => ("warn", "not ready"),
            Some(_) => ("warn", "warning"),
            None => ("good", "up"),
        }
    }
}

/// Renders the requested page, or returns `None` if the path names no page.
pub(crate) fn page(
    request: &Request<'_>,
    watch: &Watch,
    known: &Known,
    monitor: &Monitor,
) -> Option<String> {
    let (_, name, content) = PAGES.iter().find(|page| page.0 == request.path)?;
    if request.path == "/bank" && !watch.reading.has_ledger() {
        return None;
    }
    let summary = watch.summary();
    let peers = watch.reading.peers.iter().map(|(&id, peer)| Node {
        id,
        is_own: false,
        is_up: peer.is_up(),
        last: known.get(&id).map(|reported| &reported.summary),
        current: known
            .get(&id)
            .filter(|reported| reported.is_current && peer.cores_up > 0)
            .map(|reported| &reported.summary),
        load: known.get(&id).map_or(&[], |reported| &reported.load),
    });
    let own = Node {
        id: summary.node,
        is_own: true,
        is_up: true,
        last: Some(&summary),
        current: Some(&summary),
        load: watch.reading.load(),
    };
    let mut view = View {
        request,
        watch,
        monitor,
        nodes: peers.chain([own]).collect(),
        stages: Stages::default(),
    };
    view.nodes.sort_by_key(|node| node.id);
    for summary in view.nodes.iter().filter_map(|node| node.current) {
        histogram::combine(&mut view.stages, &summary.stages, u64::saturating_add);
    }
    Some(frame(&view, name, &content(&view)).into_string())
}

fn frame(view: &View<'_>, name: &str, content: &Html) -> Html {
    let (identity, path) = (&view.watch.reading.identity, view.request.path);
    let (headline, verdict) = verdict::render(view, path == "/");
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (headline) " · " (name) " · Quorate" }
                // The URLs are relative, so that the console works under any path of a reverse
                // proxy.
                link rel="icon" href="icon.svg";
                link rel="stylesheet" href="console.css";
                script src="console.js" defer {}
                @if path == "/" { noscript { meta http-equiv="refresh" content="10"; } }
            }
            body {
                header {
                    a.skip href="#content" { "Skip to the content" }
                    img src="icon.svg" alt="" width="26" height="26";
                    strong { "Quorate" }
                    span.soft id="who" {
                        @if let Some(application) = &view.watch.reading.application { (application.name) ", " }
                        "cluster " (identity.cluster) ", node " (identity.node)
                    }
                    nav aria-label="Pages" {
                        @for (to, name, _) in PAGES {
                            @if to != "/bank" || view.watch.reading.bank.is_some() { (tab(&format!(".{to}"), name, to == path)) }
                        }
                    }
                    span.soft id="time" { (timestamp(view.watch.wall).get(11..19).unwrap_or_default()) " UTC" }
                    button id="pause" aria-pressed="false" hidden { "Pause" }
                }
                div id="lost" role="alert" {}
                main id="content" { (verdict) (content) }
            }
        }
    }
}

fn tab(to: &str, name: &str, is_current: bool) -> Html {
    html! { a href=(to) aria-current=[is_current.then_some("page")] { (name) } }
}

fn card(title: &str, aside: &Html, content: &Html) -> Html {
    html! { section.card { div.head { h2 { (title) } (aside) } (content) } }
}

/// Renders a table that scrolls sideways on a narrow screen, also by keyboard.
fn table(label: &str, columns: &[&str], rows: &Html) -> Html {
    html! {
        div.scroll tabindex="0" role="group" aria-label=(label) {
            table {
                thead { tr { @for column in columns { th scope="col" { (column) } } } }
                tbody { (rows) }
            }
        }
    }
}

fn badge(tone: &str, word: &str) -> Html {
    html! { span class={ "badge " (tone) } { (word) } }
}

fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "–".to_owned())
}

/// Formats a duration with two significant digits. A duration within the first bucket is shown as
/// an upper bound, because the histograms are no more precise than that.
fn time(nanos: Option<u64>) -> String {
    or_dash(nanos.map(|nanos| {
        if nanos < BUCKET_BOUNDS_NS[0] {
            return format!("<\u{a0}{}", time(Some(BUCKET_BOUNDS_NS[0])));
        }
        let step = 10_u64.pow(nanos.ilog10() - 1);
        let text = display_nanos(nanos.saturating_add(step / 2) / step * step);
        text.replace(".0 ", " ")
            .replace("us", "µs")
            .replace(' ', "\u{a0}")
    }))
}
