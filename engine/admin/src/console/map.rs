//! The console's map, which shows the nodes at their coordinates and the round-trip times between
//! them.
//!
//! - Nodes that would overlap share a marker. If fewer than two markers remain, the nodes are drawn
//!   in a ring without a map.
//! - The map shows coastlines and no national borders.

use std::f64::consts::TAU;

use maud::{Html, html};

use crate::console::{Node, View, time};

const WIDTH: f64 = 560.0;
const HEIGHT: f64 = 280.0;
/// The minimum distance between two markers, in pixels.
const APART: f64 = 44.0;
/// Up to this number of markers, lines connect all pairs of markers. With more markers, only this node's lines are
/// drawn. With more than twice this number, the labels are omitted too.
const MARKERS_FEW: usize = 4;

struct Marker<'a> {
    x: f64,
    y: f64,
    nodes: Vec<&'a Node<'a>>,
}

/// An equirectangular projection that is true to scale at the middle latitude.
pub(super) struct Projection {
    /// The width and the height of the picture.
    frame: (f64, f64),
    /// The latitude and longitude of the centre of the picture.
    middle: (f64, f64),
    /// The pixels per degree of latitude and per degree of longitude.
    scale: (f64, f64),
}

impl Projection {
    pub(super) fn around(locations: &[(f64, f64)], frame: (f64, f64)) -> Self {
        let range = |part: fn(&(f64, f64)) -> f64| {
            let (low, high) = locations
                .iter()
                .map(part)
                .fold((180.0_f64, -180.0_f64), |(low, high), at| {
                    (low.min(at), high.max(at))
                });
            // The map spans at least 8 degrees, because the coastlines are too coarse for more
            // zoom.
            (low.midpoint(high), (high - low).max(8.0))
        };
        let ((latitude, height), (longitude, width)) =
            (range(|location| location.0), range(|location| location.1));
        let narrowing = latitude.to_radians().cos().max(0.3);
        let scale = ((frame.1 - 110.0) / height).min((frame.0 - 170.0) / (width * narrowing));
        Self {
            frame,
            middle: (latitude, longitude),
            scale: (scale, scale * narrowing),
        }
    }

    pub(super) fn point(&self, latitude: f64, longitude: f64) -> (f64, f64) {
        (
            self.frame.0 / 2.0 + (longitude - self.middle.1) * self.scale.1,
            self.frame.1 / 2.0 - (latitude - self.middle.0) * self.scale.0,
        )
    }

    pub(super) fn land(&self) -> Html {
        let (x, y) = self.point(0.0, 0.0);
        let transform = format!(
            "translate({x:.1} {y:.1}) scale({:.4} {:.4})",
            self.scale.1 / 10.0,
            self.scale.0 / 10.0
        );
        html! { path transform=(transform) d=(include_str!("../../assets/land.txt")) {} }
    }
}

fn markers<'a>(located: impl Iterator<Item = (&'a Node<'a>, (f64, f64))>) -> Vec<Marker<'a>> {
    let mut markers: Vec<Marker<'a>> = Vec::new();
    for (node, (x, y)) in located {
        match markers
            .iter_mut()
            .find(|marker| (marker.x - x).hypot(marker.y - y) < APART)
        {
            Some(marker) => marker.nodes.push(node),
            None => markers.push(Marker {
                x: x.round(),
                y: y.round(),
                nodes: vec![node],
            }),
        }
    }
    markers
}

pub(super) fn render(view: &View<'_>) -> Html {
    let located = || {
        view.nodes
            .iter()
            .filter_map(|node| Some((node, node.last?.coordinates?)))
    };
    let projection = Projection::around(
        &located().map(|(_, location)| location).collect::<Vec<_>>(),
        (WIDTH, HEIGHT),
    );
    let mut all =
        markers(located().map(|(node, location)| (node, projection.point(location.0, location.1))));
    let (is_map, missing) = (all.len() > 1, view.nodes.len() - located().count());
    if !is_map {
        let size = if view.nodes.len() == 1 { 0.0 } else { 92.0 };
        all = markers(view.nodes.iter().enumerate().map(|(at, node)| {
            let (sin, cos) = (TAU * at as f64 / view.nodes.len() as f64).sin_cos();
            (
                node,
                (WIDTH / 2.0 + 1.8 * size * sin, HEIGHT / 2.0 - size * cos),
            )
        }));
    }
    let has_texts = all.len() <= 2 * MARKERS_FEW;
    let is_own = |marker: &Marker<'_>| marker.nodes.iter().any(|node| node.is_own);
    let pairs = all
        .iter()
        .enumerate()
        .flat_map(|(at, one)| all[..at].iter().map(move |other| (other, one)));
    let pairs: Vec<_> = pairs
        .filter(|(one, other)| all.len() <= MARKERS_FEW || is_own(one) || is_own(other))
        .collect();
    let distances = || {
        pairs
            .iter()
            .filter_map(|(one, other)| Some((one, other, time(Some(one.round_trip(other)?)))))
    };
    html! {
        svg.map viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } aria-hidden="true" {
            @if is_map { (projection.land()) }
            @for (one, other) in &pairs { line.bad[one.is_down() || other.is_down()] x1=(one.x) y1=(one.y) x2=(other.x) y2=(other.y) {} }
            @for (one, other, text) in distances().filter(|_| has_texts) {
                text x=(one.x.midpoint(other.x)) y=(one.y.midpoint(other.y)) { (text) }
            }
            @for marker in &all { (marker.render(has_texts)) }
        }
        ul.unseen { @for (one, other, text) in distances() { li { (one.name()) " to " (other.name()) ": " (text) } } }
        @if is_map && missing > 0 { p.soft { (missing) " without known coordinates: see the table." } }
        @if missing == view.nodes.len() { p.soft { "Set " code { "location" } " and " code { "coordinates" } " on each node to see a map." } }
    }
}

impl Marker<'_> {
    fn is_down(&self) -> bool {
        self.nodes.iter().all(|node| !node.is_up)
    }

    /// Returns the shortest round-trip time between the nodes of two markers. This node's own
    /// measurement is preferred, so that the map agrees with the table of nodes.
    fn round_trip(&self, other: &Self) -> Option<u64> {
        let measured =
            |from: &Node<'_>, to: &Node<'_>| from.current?.round_trips_ns.get(&to.id).copied();
        let pairs = self
            .nodes
            .iter()
            .flat_map(|one| other.nodes.iter().map(move |other| (*one, *other)));
        pairs
            .filter_map(|(one, other)| {
                if other.is_own {
                    measured(other, one)
                } else {
                    measured(one, other).or(measured(other, one))
                }
            })
            .min()
    }

    fn name(&self) -> String {
        match self.nodes[0].location() {
            "" => format!("Node {}", self.nodes[0].id),
            location => location.chars().take(24).collect(),
        }
    }

    fn render(&self, has_text: bool) -> Html {
        let states = || self.nodes.iter().map(|node| node.state());
        let worst = ["bad", "warn"]
            .into_iter()
            .find_map(|tone| states().find(|state| state.0 == tone));
        let working = states().filter(|state| state.0 != "bad").count();
        html! {
            g class=(worst.map_or("good", |state| state.0)) transform={ "translate(" (self.x) " " (self.y) ")" } {
                circle r="17" {}
                text { @if let [node] = self.nodes[..] { (node.id) } @else { (working) "/" (self.nodes.len()) } }
                @if has_text {
                    text y=(if self.y < HEIGHT / 2.0 { -31 } else { 31 }) {
                        (self.name())
                        @if let (Some((_, word)), 1) = (worst, self.nodes.len()) { ": " (word) }
                    }
                }
            }
        }
    }
}
