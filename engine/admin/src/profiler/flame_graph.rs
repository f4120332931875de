//! Draws folded stacks as a flame graph, in one SVG file without scripts.

use std::collections::BTreeMap;

use maud::html;

use crate::words::{printable, ratio};

const WIDTH: f64 = 1_600.0;
const ROW: usize = 17;
/// The width of a letter, and that of the narrowest box that is drawn.
const LETTER: f64 = 7.0;
const WIDTH_MIN: f64 = 0.5;
/// The deepest stack that is drawn.
const DEPTH_MAX: usize = 512;

/// A function, with the number of samples that were taken in the function and in its callees.
#[derive(Default)]
struct Call<'a> {
    samples: u64,
    callees: BTreeMap<&'a str, Call<'a>>,
}

/// A box of the graph. `start` is the number of samples to its left.
struct Flame<'a> {
    name: &'a str,
    depth: usize,
    start: u64,
    samples: u64,
}

/// Returns the flame graph of folded stacks, or `None` if the text is not in that format.
#[must_use]
pub fn flame_graph(folded: &str) -> Option<String> {
    let mut all = Call::default();
    for (stack, samples) in super::stacks(folded)? {
        all.samples = all.samples.checked_add(samples)?;
        let mut call = &mut all;
        for name in stack.split(';').take(DEPTH_MAX) {
            call = call.callees.entry(name).or_default();
            call.samples += samples;
        }
    }
    let across = |samples| WIDTH * ratio(samples, all.samples);
    let (mut flames, mut open) = (Vec::new(), vec![("all", &all, 0, 0)]);
    while let Some((name, call, depth, start)) = open.pop() {
        flames.push(Flame {
            name,
            depth,
            start,
            samples: call.samples,
        });
        let mut next = start;
        for (name, callee) in &call.callees {
            if across(callee.samples) >= WIDTH_MIN {
                open.push((name, callee, depth + 1, next));
            }
            next += callee.samples;
        }
    }
    let height = ROW * (flames.iter().map(|flame| flame.depth).max()? + 1);
    let svg = html! {
        svg xmlns="http://www.w3.org/2000/svg" viewBox={ "0 0 " (WIDTH) " " (height) } font-family="monospace" font-size="11.5" {
            @for flame in &flames {
                @let (x, y, width) = (across(flame.start), height - ROW * (flame.depth + 1), across(flame.samples));
                @let name = printable(flame.name);
                g {
                    title { (name) (format!(": {} samples, {:.1} %", flame.samples, 100.0 * width / WIDTH)) }
                    rect x=(format!("{x:.1}")) y=(y) width=(format!("{width:.1}")) height=(ROW) fill=(colour(&name)) stroke="white" stroke-width="0.5" {}
                    text x=(format!("{:.1}", x + 3.0)) y=(y + 12) { (label(&name, width)) }
                }
            }
        }
    };
    Some(svg.into_string() + "\n")
}

/// Returns a warm colour that is the same for all functions of one crate.
fn colour(name: &str) -> String {
    let package = name
        .trim_start_matches('<')
        .split(':')
        .next()
        .unwrap_or(name);
    format!(
        "hsl({},85%,72%)",
        blake3::hash(package.as_bytes()).as_bytes()[0] % 56
    )
}

/// Shortens a name to fit a box. It keeps the end, which is the most specific part.
fn label(name: &str, width: f64) -> String {
    let (room, letters) = (((width - 4.0) / LETTER) as usize, name.chars().count());
    match room {
        0..4 => String::new(),
        _ if letters <= room => name.to_owned(),
        _ => "…"
            .chars()
            .chain(name.chars().skip(letters + 1 - room))
            .collect(),
    }
}

#[test]
fn boxes_are_as_wide_as_their_samples_and_names_stay_text() {
    let svg = flame_graph("core;Vec<T> as \"x\";pack 3\ncore;apply 1\n").unwrap();
    assert!(
        svg.contains("Vec&lt;T&gt; as &quot;x&quot;: 3 samples, 75.0 %"),
        "{svg}"
    );
    assert!(
        svg.contains("<rect x=\"1200.0\" y=\"17\" width=\"400.0\""),
        "{svg}"
    );
    assert!(flame_graph("").is_some());
    for wrong in ["<html>", "core -1", "a 18446744073709551615\nb 1"] {
        assert_eq!(flame_graph(wrong), None, "{wrong}");
    }
}
