//! The console's pages about this node: one for its events, and one for its disk space, cores,
//! history, peers and settings.

use log::Level;
use maud::{Html, html};

use crate::SECOND;
use crate::console::{ROWS, View, badge, card, or_dash, pictures, tab, table, time};
use crate::events::{self, Line};
use crate::reading::{Counters, Space};
use crate::watch::STUCK_NS;
use crate::words::{display_size, lasting, percent, thousands};

pub(super) fn events(view: &View<'_>) -> Html {
    let level = view
        .request
        .parameter("level")
        .and_then(|level| level.parse().ok())
        .unwrap_or(Level::Info);
    let from: usize = view
        .request
        .parameter("from")
        .and_then(|from| from.parse().ok())
        .unwrap_or(0);
    let found = events::recent(level, from, ROWS);
    let choices = html! {
        nav aria-label="Which events" {
            @for (value, name) in [(Level::Info, "All"), (Level::Warn, "Warnings and errors"), (Level::Error, "Errors")] {
                (tab(&format!("?level={value}"), name, value == level))
            }
        }
    };
    let content = html! {
        (lines(&found))
        @if found.len() == ROWS { a href={ "?level=" (level.as_str()) "&from=" (from + ROWS) } { "Older events" } }
    };
    card("Events on this node, newest first", &choices, &content)
}

pub(super) fn lines(lines: &[Line]) -> Html {
    html! {
        @if lines.is_empty() { p.soft { "None." } }
        ol.events {
            @for line in lines {
                li {
                    small { (line.time.get(..19).unwrap_or_default().replace('T', " ")) " UTC · " (line.event) " " }
                    @if line.level == Level::Error { (badge("bad", "error")) }
                    @if line.level == Level::Warn { (badge("warn", "warning")) }
                    p { (line.message) }
                }
            }
        }
    }
}

pub(super) fn node(view: &View<'_>) -> Html {
    let (watch, reading) = (view.watch, &view.watch.reading);
    let row = |name: &str, share: f64, note: String| {
        html! { tr { th scope="row" { (name) } td.wide { (percent(share)) (pictures::gauge(share)) } td { (note) } } }
    };
    let space = |name, space: Space| {
        row(
            name,
            space.ratio(),
            format!(
                "{} of {}",
                display_size(space.used_bytes),
                display_size(space.size_bytes)
            ),
        )
    };
    let levels = html! {
        (space("disk", reading.disk))
        (space("log", reading.log))
        @for (name, table) in &reading.tables { (row(name, table.used_ratio, thousands(table.rows))) }
    };
    let cores = html! {
        @for (number, core) in reading.cores.iter().enumerate() {
            @let state = if core.is_silent_for(STUCK_NS) { "stuck" } else if core.heartbeats == 0 { "reading its log" } else { "running" };
            (row(&number.to_string(), core.busy_ratio, state.to_owned()))
        }
    };
    let peers = html! {
        @for (node, peer) in view.nodes.iter().filter_map(|node| Some((node, reading.peers.get(&node.id)?))) {
            tr {
                th scope="row" { (node.id) }
                td { (or_dash(reading.address_of(node.id).map(|place| place.to_string()))) }
                td { (or_dash(node.last.map(|summary| summary.version.clone()))) }
                td { (time(peer.round_trip_ns)) }
                td { @if peer.clock_ahead_ns.is_some_and(i64::is_negative) { "behind " } (time(peer.clock_ahead_ns.map(i64::unsigned_abs))) }
                td { (display_size(peer.waiting_bytes)) }
            }
        }
    };
    let settings = html! {
        @for [key, value, origin] in &watch.profile.settings { tr { th scope="row" { (key) } td { (value) } td { (origin) } } }
    };
    let up = lasting(watch.wall.saturating_sub(watch.started_wall) / SECOND);
    let links = html! { small { a href="status" { "JSON" } " · " a href="metrics" { "Metrics" } } };
    html! {
        div.pair {
            (card("Space", &html! { small { "bars: the fullest core or group" } }, &table("Space", &["What", "Used", "Amount"], &levels)))
            (card("Cores", &html! { small { "version " (watch.profile.version) ", up for " (up) } }, &table("Cores", &["Core", "Busy", "State"], &cores)))
        }
        (history(&reading.counters))
        @if !reading.peers.is_empty() {
            (card("Peers", &html! {}, &table("Peers", &["Node", "Address", "Version", "Round trip", "Clock ahead", "Unsent"], &peers)))
        }
        (card("Settings", &links, &table("Settings", &["Setting", "Value", "From"], &settings)))
    }
}

/// Returns the cards that say where past transfers are stored, and what reading and storing them has
/// cost.
fn history(counters: &Counters) -> Html {
    let row = |name: &str, value: String| html! { tr { th scope="row" { (name) } td { (value) } } };
    let locations = html! {
        (row("in memory only", thousands(counters.rows_in_memory)))
        (row("on this disk", thousands(counters.rows_on_disk)))
        (row("only elsewhere", thousands(counters.rows_elsewhere)))
        (row("in the object store", thousands(counters.rows_stored)))
    };
    let accesses = counters.history_cache_hits + counters.history_cache_misses;
    let hits =
        (accesses > 0).then(|| percent(counters.history_cache_hits as f64 / accesses as f64));
    let costs = html! {
        (row("old history on the disk", display_size(counters.history_disk_bytes)))
        (row("old history in the cache", display_size(counters.history_cache_bytes)))
        (row("hits of the cache", or_dash(hits)))
        (row("requests to the store", thousands(counters.store_requests)))
        (row("sent to the store", display_size(counters.store_sent_bytes)))
        (row("received from the store", display_size(counters.store_received_bytes)))
    };
    html! {
        div.pair {
            (card("History", &html! {}, &table("History", &["Where", "Rows"], &locations)))
            (card("Cache and store", &html! { small { "since the start" } }, &table("Cache and store", &["What", "Amount"], &costs)))
        }
    }
}
