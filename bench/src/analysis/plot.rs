//! Draws line charts and bar charts as SVG.

use maud::{Html, html};

const WIDTH: f64 = 760.0;
const HEIGHT: f64 = 300.0;
/// The edges of the area inside the axes.
const LEFT: f64 = 70.0;
const RIGHT: f64 = WIDTH - 30.0;
const TOP: f64 = 12.0;
const BOTTOM: f64 = HEIGHT - 46.0;
/// If a line has at most this many points, each point is drawn as a dot.
const DOTS_MAX: usize = 40;

/// An axis with its title, and the function that labels its ticks.
pub(super) struct Axis {
    pub(super) title: &'static str,
    /// True if the axis is logarithmic. Otherwise it begins at 0.
    pub(super) is_log: bool,
    pub(super) label: fn(f64) -> String,
}

impl Axis {
    /// Returns round values for the ticks. The first and the last tick enclose all of `values`.
    fn ticks(&self, values: impl Iterator<Item = f64> + Clone) -> Vec<f64> {
        let (low, high) = (
            values.clone().fold(f64::MAX, f64::min),
            values.fold(1.0, f64::max),
        );
        if self.is_log {
            let first = low.clamp(1.0, high).log10().floor() as i32;
            return (first..=(first + 1).max(high.log10().ceil() as i32))
                .map(|power| 10_f64.powi(power))
                .collect();
        }
        let unit = 10_f64.powf((high / 6.0).log10().floor()).max(1.0);
        let step = [1.0, 2.0, 5.0]
            .map(|times| times * unit)
            .into_iter()
            .find(|step| high / step <= 6.0)
            .unwrap_or(10.0 * unit);
        (0..=(high / step).ceil().min(10.0) as u32)
            .map(|nth| f64::from(nth) * step)
            .collect()
    }

    /// Maps a value to a drawing coordinate. The axis has these ticks, and runs between the two given coordinates.
    fn coordinate(&self, value: f64, ticks: &[f64], from: f64, to: f64) -> f64 {
        let scaled = |value: f64| {
            if self.is_log {
                value.max(1.0).log10()
            } else {
                value
            }
        };
        let (first, last) = (scaled(ticks[0]), scaled(ticks[ticks.len() - 1]));
        (10.0 * (from + (to - from) * (scaled(value) - first) / (last - first))).round() / 10.0
    }
}

/// The name of a line, and its points.
pub(super) type PlotLine = (String, Vec<(f64, f64)>);

/// Draws a line chart with a legend, or nothing if there are no points. The lines differ in colour and dash pattern.
pub(super) fn lines(title: &str, across: &Axis, up: &Axis, lines: &[PlotLine]) -> Html {
    let points = lines.iter().flat_map(|(_, points)| points);
    if points.clone().next().is_none() {
        return html! {};
    }
    let (columns, rows) = (
        across.ticks(points.clone().map(|point| point.0)),
        up.ticks(points.map(|point| point.1)),
    );
    let x = |value| across.coordinate(value, &columns, LEFT, RIGHT);
    let y = |value| up.coordinate(value, &rows, BOTTOM, TOP);
    html! {
        h2 { (title) }
        svg viewBox={ "0 0 " (WIDTH) " " (HEIGHT) } role="img" aria-label=(title) {
            @for value in &rows {
                line.grid x1=(LEFT) x2=(RIGHT) y1=(y(*value)) y2=(y(*value)) {}
                text x=(LEFT - 8.0) y=(y(*value) + 4.0) text-anchor="end" { ((up.label)(*value)) }
            }
            @for value in &columns {
                line.grid x1=(x(*value)) x2=(x(*value)) y1=(TOP) y2=(BOTTOM) {}
                text x=(x(*value)) y=(BOTTOM + 18.0) text-anchor="middle" { ((across.label)(*value)) }
            }
            text x=((LEFT + RIGHT) / 2.0) y=(HEIGHT - 6.0) text-anchor="middle" { (across.title) }
            @for (nth, (name, points)) in lines.iter().enumerate() {
                g class={ "s" (nth % 6) } {
                    polyline points=(String::from_iter(points.iter().map(|point| format!("{},{} ", x(point.0), y(point.1))))) {}
                    @for point in points.iter().filter(|_| points.len() <= DOTS_MAX) {
                        circle cx=(x(point.0)) cy=(y(point.1)) r="3" {
                            title { (name) ", " ((across.label)(point.0)) ": " ((up.label)(point.1)) }
                        }
                    }
                }
            }
        }
        p.legend {
            (up.title) ":"
            @for (nth, (name, _)) in lines.iter().enumerate() {
                span { svg class={ "s" (nth % 6) } viewBox="0 0 30 10" aria-hidden="true" { polyline points="0,5 30,5" {} } (name) }
            }
        }
    }
}

/// Draws a bar chart. Each row has a name, a value, and the text that shows the value.
pub(super) fn bars(title: &str, rows: &[(String, f64, String)]) -> Html {
    let highest = rows
        .iter()
        .map(|row| row.1)
        .fold(f64::MIN_POSITIVE, f64::max);
    html! {
        @if !rows.is_empty() {
            h2 { (title) }
            table {
                @for (name, value, text) in rows {
                    tr {
                        th scope="row" { (name) }
                        td.bar { div style=(format!("width:{:.1}%", 100.0 * value / highest)) {} }
                        td { (text) }
                    }
                }
            }
        }
    }
}
