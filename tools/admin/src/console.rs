//! The console: pages of HTML and SVG that need nothing from elsewhere, and no script to be read.
//!
//! - Every page begins with the verdict on the cluster. Text reaches a page only through the template's escaping.
//! - Colour is never the only sign, and the numbers of a picture stand beside it.

mod details;
pub(crate) mod groups;
mod map;
mod overview;
mod pictures;
mod times;
mod verdict;

use engine::monitor::{BUCKET_BOUNDS_NS, Monitor};
use maud::{DOCTYPE, Markup, html};

use crate::access::Request;
use crate::histogram::{self, Stages};
use crate::peers::Known;
use crate::summary::Summary;
use crate::watch::Watch;
use crate::words::{display_nanos, timestamp};

/// Path, name and content.
type Page = (&'static str, &'static str, fn(&View<'_>) -> Markup);

pub(crate) const PAGES: [Page; 5] = [
    ("/", "Overview", overview::page),
    ("/groups", "Groups", groups::page),
    ("/latency", "Latency", times::page),
    ("/events", "Events", details::events),
    ("/node", "Node", details::node),
];

/// Rows of a list on one page.
const ROWS: usize = 100;

/// All that a page is made of.
pub(crate) struct View<'a> {
    request: &'a Request<'a>,
    watch: &'a Watch,
    monitor: &'a Monitor,
    /// In order, this one included.
    nodes: Vec<Node<'a>>,
    /// The last minute of all nodes that answer.
    stages: Stages,
}

struct Node<'a> {
    id: u32,
    is_own: bool,
    is_up: bool,
    /// What it said last, however long ago.
    last: Option<&'a Summary>,
    /// The same if that is current.
    current: Option<&'a Summary>,
}

impl Node<'_> {
    fn location(&self) -> &str {
        self.last.map_or("", |summary| &summary.location)
    }

    /// Its tone and a word for it.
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

/// `None` for a path that is no page.
pub(crate) fn page(
    request: &Request<'_>,
    watch: &Watch,
    known: &Known,
    monitor: &Monitor,
) -> Option<String> {
    let (_, name, content) = PAGES.iter().find(|page| page.0 == request.path)?;
    let summary = watch.summary();
    let peers = watch.reading.peers.iter().map(|(&id, peer)| Node {
        id,
        is_own: false,
        is_up: peer.is_up(),
        last: known.get(&id).map(|told| &told.0),
        current: known
            .get(&id)
            .filter(|told| told.1 && peer.cores_up > 0)
            .map(|told| &told.0),
    });
    let own = Node {
        id: summary.node,
        is_own: true,
        is_up: true,
        last: Some(&summary),
        current: Some(&summary),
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

fn frame(view: &View<'_>, name: &str, content: &Markup) -> Markup {
    let (identity, path) = (&view.watch.reading.identity, view.request.path);
    let (headline, verdict) = verdict::render(view, path == "/");
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (headline) " · " (name) " · Quorate" }
                // Relative addresses work below any path of a proxy.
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
                    span.soft id="who" { "cluster " (identity.cluster) ", node " (identity.node) }
                    nav aria-label="Pages" {
                        @for (to, name, _) in PAGES { (tab(&format!(".{to}"), name, to == path)) }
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

fn tab(to: &str, name: &str, is_current: bool) -> Markup {
    html! { a href=(to) aria-current=[is_current.then_some("page")] { (name) } }
}

fn card(title: &str, aside: &Markup, content: &Markup) -> Markup {
    html! { section.card { div.head { h2 { (title) } (aside) } (content) } }
}

/// On a narrow screen it scrolls, by keyboard too.
fn table(label: &str, columns: &[&str], rows: &Markup) -> Markup {
    html! {
        div.scroll tabindex="0" role="group" aria-label=(label) {
            table {
                thead { tr { @for column in columns { th scope="col" { (column) } } } }
                tbody { (rows) }
            }
        }
    }
}

fn badge((tone, word): (&str, &str)) -> Markup {
    html! { span class={ "badge " (tone) } { (word) } }
}

/// A dash for what is not known.
fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "–".to_owned())
}

/// Two digits, and none below the first bucket: the histograms know no more.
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
