//! The latency histograms of a run: the client's own, and those that the servers keep for each
//! stage.
//!
//! - Values are nanoseconds. Histograms with the same name are merged over cores and nodes.
//! - On the leader, a request arrives and then passes through the six stages of the event loop, so
//!   these seven times must add up to `server.e2e`. Any other histogram is shown but is not part of
//!   that sum.
//!
//! A server sends its histograms as a sequence of entries. Each has the length of the name (u16),
//! the name, the length of the histogram (u32), and the histogram in HdrHistogram's V2 encoding.
//! Integers are little-endian.

use crate::basics::error::ProtocolFault;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hdrhistogram::Histogram;
use hdrhistogram::serialization::Deserializer;
use hdrhistogram::serialization::{Serializer, V2Serializer};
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
/// The name of the time from the first byte of a request to the last byte of its reply, on the
/// leader.
pub(crate) const SERVER_E2E: &str = "server.e2e";
/// The name of the time from the scheduled start of a request to its reply, at the client.
pub(crate) const CLIENT_E2E: &str = "client.e2e";
/// The name of the time from when the client could have sent a request to when it did.
pub(crate) const CLIENT_LAG: &str = "client.lag";
/// The name of the part of a request's round trip that was spent outside the server.
pub(crate) const CLIENT_OUTSIDE: &str = "client.outside";
/// The name of the time from the scheduled start of a cross-group chain to its end.
pub(crate) const CLIENT_CHAIN: &str = "client.chain";
/// The name of the duration of a turn of a core's event loop.
pub(crate) const TURN: &str = "turn";
/// The name of the delay of a timer that should fire every millisecond.
pub(crate) const HICCUP: &str = "hiccup";

/// The largest number of histograms in one reply.
const NAMES_MAX: usize = 1024;
/// The longest latency that can be recorded. Longer ones are recorded as this value.
const LATENCY_MAX_NS: u64 = 3_600_000_000_000;

/// Returns an empty histogram for latencies of up to an hour, with three significant digits.
pub(crate) fn latencies() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_MAX_NS, 3).expect("the bounds are valid")
}

/// Returns a histogram in HdrHistogram's V2 encoding, as base64.
pub(crate) fn encode(histogram: &Histogram<u64>) -> String {
    let mut bytes = Vec::new();
    V2Serializer::new()
        .serialize(histogram, &mut bytes)
        .expect("writing to memory");
    STANDARD.encode(bytes)
}

/// Returns whether `count` samples are enough to report a quantile such as 0.99. At least five
/// samples must lie above the quantile.
pub(crate) fn are_enough(count: u64, quantile: f64) -> bool {
    count as f64 >= (5.0 / (1.0 - quantile)).round()
}

/// Latency histograms by name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stages {
    by_name: BTreeMap<String, Histogram<u64>>,
}

impl Stages {
    /// Parses a server's reply to a request for its histograms.
    pub(crate) fn parse(mut bytes: &[u8]) -> Result<Self, ProtocolFault> {
        let mut stages = Self::default();
        for _ in 0..NAMES_MAX {
            if bytes.is_empty() {
                return Ok(stages);
            }
            let name_len = u16::from_le_bytes(*take(&mut bytes)?);
            let name = take_slice(&mut bytes, usize::from(name_len))?;
            let name = str::from_utf8(name).map_err(|_| ProtocolFault::Histograms)?;
            let len = u32::from_le_bytes(*take(&mut bytes)?);
            let mut encoded = take_slice(&mut bytes, len as usize)?;
            let histogram = Deserializer::new()
                .deserialize(&mut encoded)
                .map_err(|_| ProtocolFault::Histograms)?;
            stages.add(name, &histogram);
        }
        Err(ProtocolFault::Histograms)
    }

    /// Merges a histogram into the one with this name.
    pub(crate) fn add(&mut self, name: &str, histogram: &Histogram<u64>) {
        let merged = self.by_name.entry(name.to_owned()).or_insert_with(|| {
            let mut empty = Histogram::new_from(histogram);
            empty.auto(true);
            empty
        });
        merged.add(histogram).expect("it resizes as needed");
    }

    /// Merges every histogram of `other` into the one with the same name.
    pub(crate) fn merge(&mut self, other: &Stages) {
        for (name, histogram) in &other.by_name {
            self.add(name, histogram);
        }
    }

    /// Subtracts an earlier reading of the same servers, leaving the values that were recorded
    /// since. If a server has restarted in between, the subtraction can fail, and that histogram
    /// stays unchanged.
    pub(crate) fn since(mut self, earlier: &Stages) -> Stages {
        for (name, histogram) in &mut self.by_name {
            if let Some(before) = earlier.by_name.get(name) {
                let mut rest = histogram.clone();
                if rest.subtract(before).is_ok() {
                    *histogram = rest;
                }
            }
        }
        self.by_name.retain(|_, histogram| !histogram.is_empty());
        self
    }

    /// Returns the histogram with this name.
    pub(crate) fn get(&self, name: &str) -> Option<&Histogram<u64>> {
        self.by_name.get(name)
    }

    /// Iterates over all histograms: first those of `CHAIN` in its order, then the others by name.
    pub(crate) fn ordered(&self) -> impl Iterator<Item = (&str, &Histogram<u64>)> {
        let chain = CHAIN
            .iter()
            .filter_map(|name| Some((*name, self.by_name.get(*name)?)));
        let others = self
            .by_name
            .iter()
            .map(|(name, histogram)| (name.as_str(), histogram));
        chain.chain(others.filter(|(name, _)| !CHAIN.contains(name)))
    }

    /// Returns the percentage of `server.e2e` that no stage of `CHAIN` accounts for, which is
    /// negative if stages overlap. Returns `None` if `server.e2e` or all stages are missing.
    pub(crate) fn unaccounted_pct(&self) -> Option<f64> {
        let total = sum(self.get(SERVER_E2E)?);
        let parts: Vec<f64> = CHAIN
            .iter()
            .filter_map(|name| self.get(name))
            .map(sum)
            .collect();
        (total > 0.0 && !parts.is_empty())
            .then(|| (1.0 - parts.iter().sum::<f64>() / total) * 100.0)
    }
}

/// Returns the sum of all values in a histogram, as exactly as its buckets allow.
pub fn sum(histogram: &Histogram<u64>) -> f64 {
    histogram.mean() * histogram.len() as f64
}

fn take<'a, const N: usize>(bytes: &mut &'a [u8]) -> Result<&'a [u8; N], ProtocolFault> {
    let (head, rest) = bytes.split_first_chunk().ok_or(ProtocolFault::Histograms)?;
    *bytes = rest;
    Ok(head)
}

fn take_slice<'a>(bytes: &mut &'a [u8], len: usize) -> Result<&'a [u8], ProtocolFault> {
    let (head, rest) = bytes
        .split_at_checked(len)
        .ok_or(ProtocolFault::Histograms)?;
    *bytes = rest;
    Ok(head)
}

#[cfg(test)]
mod tests {
    use super::*;
    use hdrhistogram::serialization::{Serializer, V2Serializer};

    fn histogram(values: &[u64]) -> Histogram<u64> {
        let mut histogram = Histogram::new_with_bounds(1, 60_000_000_000, 2).expect("valid");
        for &value in values {
            histogram.record(value).expect("in bounds");
        }
        histogram
    }

    fn answer(stages: &[(&str, &[u64])]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for (name, values) in stages {
            let mut encoded = Vec::new();
            V2Serializer::new()
                .serialize(&histogram(values), &mut encoded)
                .expect("to memory");
            bytes.extend((name.len() as u16).to_le_bytes());
            bytes.extend(name.as_bytes());
            bytes.extend((encoded.len() as u32).to_le_bytes());
            bytes.extend(encoded);
        }
        bytes
    }

    #[test]
    fn cores_merge_and_the_past_is_taken_out() {
        let early = Stages::parse(&answer(&[("persist", &[100])])).expect("valid");
        let mut late =
            Stages::parse(&answer(&[("persist", &[100, 200]), ("apply", &[50])])).expect("valid");
        late.merge(&Stages::parse(&answer(&[("persist", &[300])])).expect("valid"));
        let window = late.since(&early);
        assert_eq!(window.get("persist").map(|h| h.len()), Some(2));
        let names: Vec<&str> = window.ordered().map(|(name, _)| name).collect();
        assert_eq!(names, ["persist", "apply"], "the order of the chain");
    }

    #[test]
    fn what_no_stage_explains_is_told() {
        let stages = answer(&[
            ("persist", &[600]),
            ("apply", &[300]),
            (SERVER_E2E, &[1000]),
            ("wal.queue", &[99]),
        ]);
        let unaccounted = Stages::parse(&stages)
            .expect("valid")
            .unaccounted_pct()
            .expect("both are there");
        assert!((9.0..11.0).contains(&unaccounted), "{unaccounted}");
        assert_eq!(Stages::default().unaccounted_pct(), None);
    }

    #[test]
    fn a_damaged_answer_is_an_error() {
        let whole = answer(&[("persist", &[100, 200])]);
        for len in 1..whole.len() {
            assert!(Stages::parse(&whole[..len]).is_err(), "cut at {len}");
        }
        for at in (0..whole.len()).step_by(5) {
            let mut damaged = whole.clone();
            damaged[at] ^= 0x80;
            // The result does not matter, as long as parsing does not panic.
            let _ = Stages::parse(&damaged);
        }
    }
}
