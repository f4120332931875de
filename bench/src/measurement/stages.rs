//! The latency histograms of a run: the client's own, and those that the servers keep for each
//! stage.
//!
//! - Values are nanoseconds. Histograms with the same name are merged over cores and nodes.
//! - On the leader, a request passes through seven stages: its arrival, and the six stages of the event loop. Their
//!   times must add up to `server.e2e`. Any other histogram is shown but is not part of that sum.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use engine::monitor::histograms::{self, Histograms, LATENCY_MAX_NS};
use hdrhistogram::Histogram;
use std::collections::BTreeMap;

/// The consecutive stages through which a request passes on its leader.
pub(crate) const CHAIN: [&str; 7] = [
    "arrive",
    "receive",
    "decide",
    "persist",
    "replicate",
    "apply",
    "reply",
];
/// The name of the histogram of the time from the arrival of a request to the last byte of its reply,
/// on the leader.
pub(crate) const SERVER_E2E: &str = "server.e2e";
/// The name of the histogram of the time from the scheduled start of a request to its reply, at the client.
pub(crate) const CLIENT_E2E: &str = "client.e2e";
/// The name of the histogram of the client's lag: the time from when it could have sent a request to when it did.
pub(crate) const CLIENT_LAG: &str = "client.lag";
/// The name of the histogram of the time that a request's round trip spends outside the server.
pub(crate) const CLIENT_OUTSIDE: &str = "client.outside";
/// The name of the histogram of the time from the scheduled start of a cross-group chain to its end.
pub(crate) const CLIENT_CHAIN: &str = "client.chain";
/// The name of the histogram of the time that one iteration (turn) of a core's event loop takes.
pub(crate) const TURN: &str = "turn";
/// The name of the histogram of the machine's jitter: how late a timer fires that is set for every millisecond.
pub(crate) const HICCUP: &str = "hiccup";

/// Returns an empty histogram for latencies of up to an hour, with three significant digits.
pub(crate) fn latencies() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_MAX_NS, 3).expect("the bounds are valid")
}

/// Returns a histogram in HdrHistogram's compressed V2 encoding, as base64.
pub(crate) fn encode(histogram: &Histogram<u64>) -> String {
    STANDARD.encode(histograms::compress(histogram))
}

/// Encodes each histogram with [`encode`], and returns the results by name.
pub(crate) fn encode_all(all: &Histograms) -> BTreeMap<String, String> {
    BTreeMap::from_iter(all.iter().map(|(name, one)| (name.to_owned(), encode(one))))
}

/// Decodes a histogram of a report, or returns `None` if it is damaged.
pub(crate) fn decode(text: &str) -> Option<Histogram<u64>> {
    histograms::decode(&STANDARD.decode(text).ok()?)
}

/// Adds up the histograms of several runs or reports, by name.
pub(crate) fn sum_encoded<'a>(
    all: impl IntoIterator<Item = &'a BTreeMap<String, String>>,
) -> Histograms {
    let mut sums = Histograms::default();
    for (name, text) in all.into_iter().flatten() {
        decode(text).iter().for_each(|one| sums.add(name, one));
    }
    sums
}

/// Returns whether `count` samples are enough to report a quantile such as 0.99. At least five
/// samples must lie above the quantile.
pub(crate) fn are_enough(count: u64, quantile: f64) -> bool {
    count as f64 >= (5.0 / (1.0 - quantile)).round()
}

/// Returns the percentage of `server.e2e` that no stage of `CHAIN` accounts for, which is
/// negative if stages overlap. Returns `None` if `server.e2e` or all stages are missing.
pub(crate) fn unaccounted_pct(stages: &Histograms) -> Option<f64> {
    let total = sum(stages.get(SERVER_E2E)?);
    let parts = Vec::from_iter(CHAIN.iter().filter_map(|name| stages.get(name)).map(sum));
    (total > 0.0 && !parts.is_empty()).then(|| (1.0 - parts.iter().sum::<f64>() / total) * 100.0)
}

/// Returns the sum of all values in a histogram, as exactly as its buckets allow.
pub fn sum(histogram: &Histogram<u64>) -> f64 {
    histogram.mean() * histogram.len() as f64
}

#[test]
fn what_no_stage_explains_is_told() {
    let mut stages = Histograms::default();
    assert_eq!(unaccounted_pct(&stages), None);
    for (name, nanos) in [
        ("persist", 600),
        ("apply", 300),
        (SERVER_E2E, 1000),
        (TURN, 99),
    ] {
        let mut one = latencies();
        one.saturating_record(nanos);
        stages.add(name, &one);
    }
    assert_eq!(unaccounted_pct(&stages).map(f64::round), Some(10.0));
}
