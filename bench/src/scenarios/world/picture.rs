//! Draws the report of a run as one SVG page, with the verification's result, a map, a timeline of
//! payments, and the latencies between regions.

use crate::scenarios::world::outage::Fates;
use crate::scenarios::world::page::{Cluster, Link, WorldReport};

/// A world map as text, with a `#` for each cell of two by two degrees that is land. It begins at
/// 76° north and 180° west, and was made from Natural Earth (public domain).
const LAND: &str = include_str!("land.txt");
const NORTH: f64 = 76.0;
const PIXELS_PER_DEGREE: f64 = 3.0;
const LEFT: f64 = 40.0;
const RIGHT: f64 = LEFT + 360.0 * PIXELS_PER_DEGREE;
/// The x coordinate at which tables begin, to the right of their row labels.
const TABLE: f64 = LEFT + 100.0;

/// The largest number of regions for which all links are drawn. With more regions, the links would hide
/// the world map.
const REGIONS_FEW: usize = 6;

const GOOD: &str = "#2a7f9e";
const LATE: &str = "#f0b23e";
const BAD: &str = "#c0392b";
const DECIDES: &str = "#7550a8";
const STYLE: &str = "text{font:14px sans-serif;fill:#1d2733}.title{font-size:24px}.title,.bold{font-weight:bold}\
    .small{font-size:12px}.middle{text-anchor:middle}.light{fill:white}\
    .halo{paint-order:stroke;stroke:white;stroke-width:4px;stroke-linejoin:round}";

type Point = (f64, f64);

/// The SVG elements that have been drawn so far, and the y coordinate at which they end.
struct Page {
    svg: String,
    y: f64,
}

/// Returns a report as a self-contained SVG document.
pub fn draw(report: &WorldReport) -> String {
    let mut page = Page {
        svg: String::new(),
        y: 96.0,
    };
    let created: usize = report.pairs.iter().map(|pair| pair.created).sum();
    let title = format!(
        "{} regions, {created} payments in {:.0} s",
        report.regions().count(),
        report.duration_s
    );
    page.text((LEFT, 44.0), "title", &title);
    page.rectangle(
        (LEFT, 60.0),
        (RIGHT - LEFT, 32.0),
        if report.is_sound() { GOOD } else { BAD },
    );
    page.text((LEFT + 12.0, 81.0), "bold light", &report.verdict());
    page.map(report);
    page.timeline(report);
    page.latencies(report);
    page.y += 16.0;
    for line in report.sites.iter().chain([&report.product()]) {
        page.y += 18.0;
        page.text((LEFT, page.y), "small", line);
    }
    let (width, height, svg) = (RIGHT + LEFT, page.y + 30.0, page.svg);
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {width} {height}' width='{width}' height='{height}'>\n\
         <style>{STYLE}</style>\n<rect width='100%' height='100%' fill='white'/>\n{svg}</svg>\n"
    )
}

impl Page {
    fn text(&mut self, anchor: Point, class: &str, text: &str) {
        let (x, y) = anchor;
        let text = text
            .replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;")
            .replace(char::is_control, " ");
        self.svg += &format!("<text x='{x:.1}' y='{y:.1}' class='{class}'>{text}</text>\n");
    }

    fn rectangle(&mut self, corner: Point, size: Point, fill: &str) {
        let ((x, y), (width, height)) = (corner, size);
        self.svg += &format!(
            "<rect x='{x:.1}' y='{y:.1}' width='{width:.1}' height='{height:.1}' fill='{fill}'/>\n"
        );
    }

    fn heading(&mut self, text: &str, legend: &[(&str, &str)]) {
        self.y += 34.0;
        self.text((LEFT, self.y), "bold", text);
        let mut x = RIGHT;
        for (colour, meaning) in legend.iter().rev() {
            x -= 34.0 + 6.5 * meaning.len() as f64;
            self.rectangle((x, self.y - 11.0), (12.0, 12.0), colour);
            self.text((x + 17.0, self.y), "small", meaning);
        }
        self.y += 14.0;
    }

    /// Draws the continents, and returns the height of the map.
    fn land(&mut self) -> f64 {
        let cell = 2.0 * PIXELS_PER_DEGREE;
        self.svg += "<path stroke='#d3d9e0' stroke-width='4.6' stroke-linecap='round' d='";
        for (row, line) in LAND.lines().enumerate() {
            for (column, _) in line.match_indices('#') {
                let [x, y] = [column, row].map(|at| (at as f64 + 0.5) * cell);
                self.svg += &format!("M{} {}h0", LEFT + x, self.y + y);
            }
        }
        self.svg += "'/>\n";
        LAND.lines().count() as f64 * cell
    }

    fn map(&mut self, report: &WorldReport) {
        if report
            .clusters
            .iter()
            .any(|cluster| cluster.positions.is_empty())
        {
            return self.heading(
                "No map: the file of sites needs the columns lat and lon",
                &[],
            );
        }
        self.heading(
            match report.regions().count() > REGIONS_FEW {
                true => "Nodes, and the links of the region with the slowest payments",
                false => "Nodes, and links with their round trip and traffic",
            },
            &[
                (GOOD, "region"),
                (BAD, "cut off for a while"),
                (DECIDES, "decides"),
            ],
        );
        let (top, height) = (self.y, self.land());
        let point = |[lat, lon]: [f64; 2]| {
            (
                LEFT + (lon + 180.0) * PIXELS_PER_DEGREE,
                top + ((NORTH - lat) * PIXELS_PER_DEGREE).clamp(0.0, height),
            )
        };
        let colour = |cluster: &Cluster| match cluster.timeline.is_empty() {
            true => DECIDES,
            false if report.cut.as_ref() == Some(&cluster.name) => BAD,
            false => GOOD,
        };
        self.links(report, point, colour);
        for cluster in report.clusters.iter().rev() {
            let fill = colour(cluster);
            for (x, y) in cluster.positions.iter().copied().map(point) {
                self.svg += &format!(
                    "<circle cx='{x:.1}' cy='{y:.1}' r='5' fill='{fill}' stroke='white'/>\n"
                );
            }
        }
        let leader = |region: &Cluster| point(region.positions[0]);
        let label = |region: &Cluster| {
            let ((x, y), width) = (leader(region), 9.0 * region.name.len() as f64 + 6.0);
            ((x - LEFT, y - top), (width, 20.0))
        };
        let centres = admin::labels::place(
            &Vec::from_iter(report.regions().map(label)),
            (RIGHT - LEFT, height),
        );
        for (region, centre) in report.regions().zip(centres) {
            if let Some((x, y)) = centre {
                self.text((LEFT + x, top + y + 5.0), "bold halo middle", &region.name);
            }
        }
        self.y += height;
    }

    fn links(
        &mut self,
        report: &WorldReport,
        point: impl Fn([f64; 2]) -> Point,
        colour: impl Fn(&Cluster) -> &'static str + Copy,
    ) {
        let (mut labels, is_crowded) = (Vec::new(), report.regions().count() > REGIONS_FEW);
        let slowest = report
            .pairs
            .iter()
            .max_by(|one, other| one.p99_ms.total_cmp(&other.p99_ms));
        let is_drawn = |link: &&Link| {
            let ends = link.between.map(|at| &report.clusters[at].name);
            let is_slowest = slowest.is_some_and(|pair| ends.contains(&&pair.from));
            ends[0] != ends[1] && link.bytes > 0 && (!is_crowded || is_slowest)
        };
        for link in report.links.iter().filter(is_drawn) {
            let ends = link.between.map(|at| &report.clusters[at]);
            let stroke = [DECIDES, BAD]
                .into_iter()
                .find(|rare| ends.map(colour).contains(rare))
                .unwrap_or(GOOD);
            let middle = self.arc(ends.map(|end| point(end.positions[0])), stroke);
            let pair = report
                .pairs
                .iter()
                .find(|pair| pair.from == ends[0].name && pair.to == ends[1].name);
            labels.extend(pair.map(|pair| {
                (
                    middle,
                    format!(
                        "{:.0} ms, {} kB",
                        pair.round_trip_ms,
                        link.bytes.div_ceil(1000)
                    ),
                )
            }));
        }
        // More than ten labels would hide the map, so none is drawn then.
        for (at, label) in labels.iter().filter(|_| labels.len() <= 10 && !is_crowded) {
            let width = 7.0 * label.len() as f64;
            self.rectangle((at.0 - width / 2.0, at.1 - 12.0), (width, 16.0), "white");
            self.text(*at, "small middle", label);
        }
    }

    /// Draws a link as an arc, and returns the position for its label.
    fn arc(&mut self, [(x1, y1), (x2, y2)]: [Point; 2], stroke: &str) -> Point {
        let (bend, width) = if stroke == DECIDES {
            (-0.2, 1)
        } else {
            (0.2, 2)
        };
        // A short link with a label is drawn with the curvature of a long link, so that the label does
        // not cover the regions' names.
        let span = (x2 - x1)
            .abs()
            .max(if stroke == DECIDES { 0.0 } else { 300.0 });
        let (x, y, bend) = (x1.midpoint(x2), y1.midpoint(y2), bend * span);
        self.svg += &format!(
            "<path d='M{x1:.1} {y1:.1}Q{x:.1} {:.1} {x2:.1} {y2:.1}' fill='none' stroke='{stroke}' stroke-width='{width}'/>\n",
            y + bend
        );
        (x, y + bend / 2.0 + 4.0)
    }

    fn timeline(&mut self, report: &WorldReport) {
        self.heading(
            "Payments, by the time when they were due",
            &[
                (GOOD, "confirmed within 1 s"),
                (LATE, "later"),
                (BAD, "refused"),
            ],
        );
        let x = |second: f64| TABLE + (RIGHT - TABLE) * second / report.duration_s;
        let height = 24.0 + 50.0 * report.regions().count() as f64;
        for outage in &report.outages {
            let (from, to) = (x(outage.from_s), x(outage.to_s));
            self.rectangle((from, self.y), (to - from, height), "#e4e7eb");
            self.text(
                (from.midpoint(to), self.y + 17.0),
                "bold middle",
                &outage.what,
            );
        }
        self.y += 24.0;
        for Cluster { name, timeline, .. } in report.regions() {
            self.strip(
                &format!("{name} local"),
                timeline.iter().map(|paid| paid.at_home),
            );
            self.strip(
                &format!("{name} remote"),
                timeline.iter().map(|paid| paid.abroad),
            );
            self.y += 6.0;
        }
        self.y += 14.0;
        for tick in 0..=5 {
            let second = (report.duration_s * f64::from(tick) * 2.0).round() / 10.0;
            self.text((x(second), self.y), "small middle", &format!("{second} s"));
        }
    }

    /// Draws one row of the timeline, with a stacked bar of the payments' outcomes for each period.
    fn strip(&mut self, name: &str, steps: impl ExactSizeIterator<Item = Fates>) {
        self.text((LEFT, self.y + 15.0), "", name);
        let width = (RIGHT - TABLE) / steps.len() as f64;
        for (step, fates) in steps.enumerate() {
            let mut y = self.y;
            let shares = [
                (fates.refused, BAD),
                (fates.late, LATE),
                (fates.in_time, GOOD),
            ];
            for (count, colour) in shares.into_iter().filter(|(count, _)| *count > 0) {
                let height = 20.0 * count as f64 / fates.count() as f64;
                self.rectangle(
                    (TABLE + step as f64 * width, y),
                    (width - 1.0, height),
                    colour,
                );
                y += height;
            }
        }
        self.y += 22.0;
    }

    fn latencies(&mut self, report: &WorldReport) {
        let heading = match report.outages.is_empty() {
            true => "Latency in ms: p99, and p50 below it",
            false => "Latency in ms, outages included: p99, and p50 below it",
        };
        self.heading(heading, &[(GOOD, "p99 below 1 s"), (LATE, "above")]);
        let width = (RIGHT - TABLE) / report.regions().count() as f64;
        let middle = |column: usize| TABLE + (column as f64 + 0.5) * width;
        for (column, to) in report.regions().enumerate() {
            self.text(
                (middle(column), self.y + 12.0),
                "middle",
                &format!("to {}", to.name),
            );
        }
        self.y += 20.0;
        for from in report.regions() {
            self.text((LEFT, self.y + 24.0), "", &format!("from {}", from.name));
            for (column, to) in report.regions().enumerate() {
                let mut pairs = report.pairs.iter().filter(|pair| pair.created > 0);
                let Some(pair) = pairs.find(|pair| pair.from == from.name && pair.to == to.name)
                else {
                    continue;
                };
                let (fill, class) = if pair.p99_ms < 1000.0 {
                    (GOOD, "middle light")
                } else {
                    (LATE, "middle")
                };
                let x = middle(column);
                self.rectangle((x - width / 2.0, self.y), (width - 2.0, 38.0), fill);
                self.text(
                    (x, self.y + 17.0),
                    &format!("bold {class}"),
                    &format!("{:.0}", pair.p99_ms),
                );
                self.text(
                    (x, self.y + 32.0),
                    &format!("small {class}"),
                    &format!("{:.0}", pair.p50_ms),
                );
            }
            self.y += 40.0;
        }
    }
}
