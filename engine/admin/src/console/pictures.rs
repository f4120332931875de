//! Small SVG charts for the console, which are hidden from screen readers.

use maud::{Html, html};
use node::monitor::Buckets;

use crate::troubles::CROWDED;
use crate::words::ratio;

/// Draws a horizontal bar that is filled to the fraction `share`.
pub(super) fn bar(share: f64, tone: &str) -> Html {
    html! {
        svg class={ "bar " (tone) } aria-hidden="true" { rect width=(format!("{:.1}%", 100.0 * share.clamp(0.0, 1.0))) height="100%" {} }
    }
}

/// Draws a bar of used capacity, whose colour changes when little is left.
pub(super) fn gauge(share: f64) -> Html {
    let tone = match share {
        0.99.. => "bad",
        CROWDED.. => "warn",
        _ => "plain",
    };
    bar(share, tone)
}

/// Draws a series of values over time, scaled from 0 to the highest value.
pub(super) fn sparkline(values: &[u64]) -> Html {
    let (highest, last) = (
        values.iter().copied().max().unwrap_or(0),
        values.len().max(2) - 1,
    );
    let point =
        |(at, value): (usize, &u64)| format!("{at},{:.0} ", 96.0 - 90.0 * ratio(*value, highest));
    let points: String = values.iter().enumerate().map(point).collect();
    html! {
        svg.picture viewBox={ "0 0 " (last) " 100" } preserveAspectRatio="none" aria-hidden="true" {
            polygon points={ "0,100 " (points) (last) ",100" } {}
            polyline points=(points) {}
        }
    }
}

/// Draws a histogram with one column per bucket. A bucket with a single request stays visible.
pub(super) fn columns(buckets: &Buckets) -> Html {
    let highest = buckets.counts.into_iter().max().unwrap_or(0);
    html! {
        svg.picture viewBox="0 0 200 100" preserveAspectRatio="none" aria-hidden="true" {
            @for (at, count) in buckets.counts.into_iter().enumerate() {
                @let height = 4 + (96.0 * ratio(count, highest)) as u32;
                rect.track[count == 0] x=(10 * at + 1) width="8" y=(100 - height) height=(height) {}
            }
        }
    }
}
