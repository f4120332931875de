//! The console's page of the whole bank: a world map with each region's health and links, and a table.
//!
//! The map shows the links of only one region, because the 190 links of twenty regions would cover it.
//! That region is this node's, unless the query selects another.

use maud::{Html, html};
use node::telemetry::bank::{Bank, Health, RegionView};

use crate::bank::{cause, headline, of_nodes, open_payments, rate};
use crate::console::map::Projection;
use crate::console::{View, badge, card, or_dash, table, time};
use crate::labels::{self, Point};

const FRAME: Point = (960.0, 440.0);
/// The height of a label, and the room for each of its letters.
const LABEL_HEIGHT: f64 = 20.0;
const LETTER_WIDTH: f64 = 7.2;

pub(super) fn page(view: &View<'_>) -> Html {
    let Some(bank) = &view.watch.reading.bank else {
        return html! { section.card { p { "This node is in no region, or is still starting. " code { "--map" } " makes it part of a bank." } } };
    };
    let selected = view
        .request
        .parameter("from")
        .and_then(|name| bank.region(name));
    let Some(from) = selected.or_else(|| bank.region(&bank.seen_from)) else {
        return html! {};
    };
    let aside = html! { small { "with the links of " (from.name) } };
    let map = html! {
        p { (headline(bank)) "." }
        (map(bank, from))
        @for region in &bank.regions {
            @if let Some(cause) = cause(bank, region) { p.cause { b { (region.name) ": " } (cause) } }
        }
    };
    html! {
        (card("The bank", &aside, &map))
        (card("Regions", &html! { small { "A name shows that region's links" } }, &regions(bank, from)))
    }
}

const fn state(health: Health) -> (&'static str, &'static str) {
    let tone = match health {
        Health::Healthy => "good",
        Health::Degraded => "warn",
        _ if health.is_down() => "bad",
        _ => "plain",
    };
    (tone, health.name())
}

/// Returns a region's label: its name, followed by its round-trip time if the region is healthy and by its state if
/// not.
fn label(bank: &Bank, from: &RegionView, region: &RegionView) -> String {
    match (region.health, bank.round_trip_ns(from, region)) {
        (Health::Healthy, Some(trip)) => format!("{} {}", region.name, time(Some(trip))),
        (Health::Healthy, None) => region.name.clone(),
        (health, _) => format!("{} {}", region.name, health.name()),
    }
}

fn map(bank: &Bank, from: &RegionView) -> Html {
    let is_on_earth = |(north, east): &Point| north.abs() <= 90.0 && east.abs() <= 180.0;
    let located = bank
        .regions
        .iter()
        .filter_map(|region| Some((region, region.coordinates.filter(is_on_earth)?)));
    let mut located = Vec::from_iter(located);
    // Labels are placed in this order, so those that matter most lie nearest to their regions.
    located.sort_by_key(|(region, _)| (region.health == Health::Healthy, region.name != from.name));
    if located.is_empty() {
        return html! { p.soft { "Give the map " code { "[[site]]" } " sections with coordinates, or set " code { "coordinates" } " on the nodes, to see a map." } };
    }
    let projection = Projection::around(&Vec::from_iter(located.iter().map(|one| one.1)), FRAME);
    let texts = Vec::from_iter(located.iter().map(|(region, _)| label(bank, from, region)));
    let size = |text: &String| {
        (
            text.chars().count() as f64 * LETTER_WIDTH + 12.0,
            LABEL_HEIGHT,
        )
    };
    let points = located
        .iter()
        .map(|(_, location)| projection.point(location.0, location.1))
        .map(|(x, y)| (x.round(), y.round()));
    let boxes = Vec::from_iter(points.zip(texts.iter().map(size)));
    let centres = labels::place(&boxes, FRAME);
    let all = || located.iter().map(|one| one.0).zip(&boxes);
    let traffic =
        |to: &RegionView| bank.payments_per_second(from, to) + bank.payments_per_second(to, from);
    let busiest = bank.regions.iter().map(traffic).fold(1.0, f64::max);
    let origin = all()
        .find(|(region, _)| region.name == from.name)
        .map(|(_, (point, _))| *point);
    let missing = bank.regions.len() - centres.iter().flatten().count();
    html! {
        div.scroll tabindex="0" role="group" aria-label="Map of the bank" data-middle=[origin.map(|(x, _)| format!("{:.3}", x / FRAME.0))] {
            svg.map.bank viewBox={ "0 0 " (FRAME.0) " " (FRAME.1) } aria-hidden="true" {
                (projection.land())
                @if let Some((x1, y1)) = origin {
                    @for (region, ((x2, y2), _)) in all() {
                        @let width = format!("{:.1}", 0.7 + 2.8 * traffic(region) / busiest);
                        line.link.bad[region.health.is_down()] x1=(x1) y1=(y1) x2=(x2) y2=(y2) stroke-width=(width) {}
                    }
                }
                @for ((region, ((x, y), _)), centre) in all().zip(&centres) {
                    g class=(state(region.health).0) {
                        @if let Some((x2, y2)) = centre { line.pointer x1=(x) y1=(y) x2=(x2) y2=(y2) {} }
                        @if region.decides { rect.spot x=(x - 4.0) y=(y - 4.0) width="8" height="8" {} }
                        @else { circle.spot cx=(x) cy=(y) r="4" {} }
                    }
                }
                @for (((region, (_, (width, height))), centre), text) in all().zip(&centres).zip(&texts) {
                    @if let Some((x, y)) = centre {
                        g class=(state(region.health).0) {
                            rect.label x=(format!("{:.1}", x - width / 2.0)) y=(y - height / 2.0) width=(format!("{width:.1}")) height=(height) rx=(if region.decides { 2 } else { 10 }) {}
                            text x=(x) y=(y) { (text) }
                        }
                    }
                }
            }
        }
        p.soft {
            "A wider line carries more payments, and a square is a decision cluster."
            @if missing > 0 { " " (missing) " not labelled on the map: see the table." }
        }
    }
}

fn regions(bank: &Bank, from: &RegionView) -> Html {
    let mut regions = Vec::from_iter(&bank.regions);
    regions.sort_by_key(|region| region.health == Health::Healthy);
    let rows = html! {
        @for region in regions {
            @let is_linked = region.name != from.name;
            tr {
                th scope="row" {
                    a href={ "bank?from=" (region.name) } { (region.name) }
                    small { @if region.decides { "decides; " } (of_nodes(region, |node| &node.site)) }
                }
                @let (tone, word) = state(region.health);
                td { (badge(tone, word)) }
                td { (time(bank.round_trip_ns(from, region))) }
                @for (one, other) in [(from, region), (region, from)] {
                    td { (or_dash(is_linked.then(|| rate(bank.payments_per_second(one, other))))) }
                }
                td { (or_dash(open_payments(region))) }
                td { (or_dash(region.decider.clone())) }
                td { (of_nodes(region, |node| &node.version)) }
            }
        }
    };
    let [sent, received] = ["from", "to"].map(|word| format!("Per second {word} {}", from.name));
    let columns = [
        "Region",
        "State",
        "Round trip",
        &sent,
        &received,
        "Open payments",
        "Decider",
        "Version",
    ];
    table("Regions", &columns, &rows)
}
