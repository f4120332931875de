//! The console's first page: four key figures, the application's counters, the backup, the nodes and their map, the stages of a
//! write, and the latest events.

use log::Level;
use maud::{Html, html};
use node::monitor::Stage;

use crate::console::{View, badge, card, details, map, or_dash, pictures, table, time, times};
use crate::events;
use crate::histogram::quantile;
use crate::watch::Point;
use crate::words::{count, lasting, percent, thousands};

pub(super) fn page(view: &View<'_>) -> Html {
    let groups = &view.watch.reading.groups;
    let led = html! { a href="groups" { (thousands(groups.leaders.values().sum())) " of " (count(groups.total, "group")) " led" } };
    let events = details::lines(&events::recent(Level::Info, 0, 5));
    html! {
        (tiles(view))
        (counters(view))
        @if let Some(backup) = &view.watch.reading.backup {
            section.card { h2 { "Backup" } p.soft { (backup) } }
        }
        div.pair {
            (card("Locations of the nodes", &html! { small { "with round trips" } }, &map::render(view)))
            (card("Nodes", &led, &nodes(view)))
            (card("Where the time of a write goes", &html! { a href="latency" { "Histograms" } }, &times::way(view)))
            (card("Last events", &html! { a href="events" { "All events" } }, &events))
        }
    }
}

fn tiles(view: &View<'_>) -> Html {
    let tile = |title: &str, figure: String, picture: Html, note: String| {
        html! { section.card { h2 { (title) } p.figure { (figure) } (picture) p.soft { (note) } } }
    };
    let (work, rate): (_, fn(&Point) -> u64) = match view.watch.reading.has_ledger() {
        true => ("Transfers a second", |point| point.transfers_per_second),
        false => ("Requests a second, here", |point| point.requests_per_second),
    };
    let rates = Vec::from_iter(view.watch.points.iter().map(rate));
    let peak = format!(
        "peak {} in {}",
        thousands(rates.iter().copied().max().unwrap_or(0)),
        lasting(rates.len() as u64)
    );
    let writes = &view.stages[Stage::Server as usize];
    let tail = quantile(writes, 0.99).map_or("no writes in the last minute".to_owned(), |p99| {
        format!("99 % within {}", time(Some(p99)))
    });
    let working = view
        .nodes
        .iter()
        .filter(|node| node.state().0 != "bad")
        .count();
    let dots = html! {
        svg.picture viewBox={ "0 0 " (26 * view.nodes.len()) " 32" } preserveAspectRatio="xMinYMid" aria-hidden="true" {
            @for (at, node) in view.nodes.iter().enumerate() { circle class=(node.state().0) cx=(26 * at + 10) cy="16" r="8" {} }
        }
    };
    let spare = match view.watch.failures_tolerated() {
        Some(lack @ ..0) => format!("{} more needed", lack.unsigned_abs()),
        Some(0) => "none may fail".to_owned(),
        spare => or_dash(spare.map(|spare| format!("{spare} may fail"))),
    };
    let (share, what) = fullest(view);
    html! {
        div.tiles {
            (tile("Nodes working", format!("{working} of {}", view.nodes.len()), dots, spare))
            (tile(work, or_dash(rates.last().copied().map(thousands)), pictures::sparkline(&rates), peak))
            (tile("Median write", time(quantile(writes, 0.5)), pictures::columns(writes), tail))
            (tile("Fullest", percent(share), pictures::gauge(share), what))
        }
    }
}

/// Returns the used fraction and the name of the disk or the table that is nearest to its limit.
fn fullest(view: &View<'_>) -> (f64, String) {
    let disks = view.nodes.iter().filter_map(|node| {
        Some((
            node.current?.disk_used_ratio,
            format!("disk of node {}", node.id),
        ))
    });
    let tables = view
        .watch
        .reading
        .tables
        .iter()
        .map(|(name, table)| (table.used_ratio, format!("{name} of a group")));
    disks
        .chain(tables)
        .max_by(|one, other| one.0.total_cmp(&other.0))
        .unwrap_or_default()
}

/// Renders the counters of an application, if it has any.
fn counters(view: &View<'_>) -> Html {
    let application = view.watch.reading.application.as_ref();
    let Some(application) = application.filter(|it| !it.counters.is_empty()) else {
        return html! {};
    };
    let rows = html! {
        @for (name, value) in &application.counters {
            tr {
                th scope="row" { (name) }
                td { (thousands(*value)) }
                td { (or_dash(view.watch.application_rates.get(name).copied().map(thousands))) }
            }
        }
    };
    let title = format!("Counters of {}", application.name);
    let content = table(&title, &["Counter", "Value", "A second"], &rows);
    card(&title, &html! { small { "on this node" } }, &content)
}

fn nodes(view: &View<'_>) -> Html {
    let reading = &view.watch.reading;
    let rows = html! {
        @for node in &view.nodes {
            tr {
                th scope="row" { "Node " (node.id) small { (node.location()) } }
                @let (tone, word) = node.state();
                td { (badge(tone, word)) }
                td { (thousands(reading.led_by(node.id))) }
                td { @if let Some(peer) = reading.peers.get(&node.id) { (time(peer.round_trip_ns)) } @else { "this node" } }
                @for share in [node.current.map(|told| told.busy_ratio), node.current.map(|told| told.disk_used_ratio)] {
                    td { (or_dash(share.map(percent))) @if let Some(share) = share { (pictures::gauge(share)) } }
                }
            }
        }
    };
    table(
        "Nodes",
        &["Node", "State", "Leads", "Round trip", "Busy", "Disk"],
        &rows,
    )
}
