//! Exports a core's latency histograms: encodes them in a reply, adds and subtracts them, and writes HdrHistogram's
//! interval log.
//!
//! Values are nanoseconds. A core's reply is a sequence of entries, whose integers are little-endian:
//!
//! ```text
//! bytes  field
//!     2  u16 the length of the tag
//!     n  the tag, such as `persist` or `persist/operation=147/group=3`
//!     4  u32 the length of the histogram
//!     m  the histogram, in HdrHistogram's V2 encoding
//! ```

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::time::{Duration, UNIX_EPOCH};

use flate2::read::ZlibDecoder;
pub use hdrhistogram::Histogram;
use hdrhistogram::serialization::interval_log::{
    IntervalLogWriterBuilder, IntervalLogWriterError, Tag,
};
use hdrhistogram::serialization::{Deserializer, Serializer, V2DeflateSerializer, V2Serializer};

/// The longest latency that any histogram holds, in nanoseconds.
pub const LATENCY_MAX_NS: u64 = 3_600_000_000_000;
/// The first bytes of the V2 encoding, and of its compressed form.
const COOKIE: [u8; 4] = [0x1c, 0x84, 0x93, 0x13];
const COMPRESSED_COOKIE: [u8; 4] = [0x1c, 0x84, 0x93, 0x14];
/// An upper bound on the size in bytes of the V2 encoding of any accepted histogram.
const ENCODED_BYTES_MAX: u64 = 1 << 20;
/// The maximum total number of buckets in the histograms of one reply. It bounds their memory.
const BUCKETS_MAX: usize = 1 << 25;

/// Appends a histogram and its tag to a reply.
pub(crate) fn encode(tag: &str, histogram: &Histogram<u64>, out: &mut Vec<u8>) {
    out.extend_from_slice(&(tag.len() as u16).to_le_bytes());
    out.extend_from_slice(tag.as_bytes());
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    let bytes = (V2Serializer::new().serialize(histogram, out)).expect("it is written to memory");
    out[start..start + 4].copy_from_slice(&(bytes as u32).to_le_bytes());
}

/// Returns a histogram in the compressed V2 encoding, which HdrHistogram's libraries read in all languages.
#[must_use]
pub fn compress(histogram: &Histogram<u64>) -> Vec<u8> {
    let mut bytes = Vec::new();
    (V2DeflateSerializer::new().serialize(histogram, &mut bytes)).expect("it is written to memory");
    bytes
}

/// Decodes a histogram of latencies in the V2 encoding, compressed or not. Returns `None` if it is damaged.
#[must_use]
pub fn decode(bytes: &[u8]) -> Option<Histogram<u64>> {
    let (mut inflated, mut bytes) = (Vec::new(), bytes);
    if let Some(rest) = bytes.strip_prefix(&COMPRESSED_COOKIE) {
        let mut decoder = ZlibDecoder::new(rest.get(4..)?).take(ENCODED_BYTES_MAX);
        io::copy(&mut decoder, &mut inflated).ok()?;
        bytes = &inflated;
    }
    // The library allocates as much memory as the header demands, so check the header's fields first.
    let (head, payload) = bytes.split_first_chunk::<40>()?;
    let field = |at: usize, length: usize| {
        (head[at..at + length].iter()).fold(0, |value, byte| value << 8 | u64::from(*byte))
    };
    let (length, digits, lowest, highest) = (field(4, 4), field(12, 4), field(16, 8), field(24, 8));
    let is_bounded = digits <= 3 && lowest <= 1 << 20 && highest <= 2 * LATENCY_MAX_NS;
    (head.starts_with(&COOKIE) && length == payload.len() as u64 && is_bounded).then_some(())?;
    let histogram: Histogram<u64> = Deserializer::new().deserialize(&mut bytes).ok()?;
    // Sums of larger counts could overflow.
    (histogram.len() < 1 << 48).then_some(histogram)
}

/// Histograms of latencies in nanoseconds, by tag. None of them is empty.
#[derive(Clone, Debug, Default)]
pub struct Histograms(BTreeMap<String, Histogram<u64>>);

impl Histograms {
    /// Parses a core's reply. Returns `None` if it is damaged.
    #[must_use]
    pub fn parse(mut bytes: &[u8]) -> Option<Self> {
        let (mut all, mut buckets) = (Self::default(), 0);
        while !bytes.is_empty() {
            let (length, rest) = bytes.split_first_chunk()?;
            let (tag, rest) = rest.split_at_checked(u16::from_le_bytes(*length).into())?;
            let (length, rest) = rest.split_first_chunk()?;
            let (encoded, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            let (tag, histogram) = (str::from_utf8(tag).ok()?, decode(encoded)?);
            buckets += histogram.distinct_values();
            let is_tag = tag.bytes().all(|it| it.is_ascii_graphic() && it != b',');
            (is_tag && buckets <= BUCKETS_MAX).then_some(())?;
            all.add(tag, &histogram);
            bytes = rest;
        }
        Some(all)
    }

    /// Adds the values of a histogram to the one with this tag.
    pub fn add(&mut self, tag: &str, histogram: &Histogram<u64>) {
        if histogram.is_empty() {
            return;
        }
        let sum = self.0.entry(tag.to_owned()).or_insert_with(|| {
            let mut empty = Histogram::new_from(histogram);
            empty.auto(true);
            empty
        });
        sum.add(histogram).expect("it resizes as needed");
    }

    /// Adds every histogram of `other` to the one with the same tag.
    pub fn merge(&mut self, other: &Self) {
        (other.iter()).for_each(|(tag, histogram)| self.add(tag, histogram));
    }

    /// Returns the values that were recorded since an earlier reading of the same cores, or `None` if some of
    /// the earlier values are missing, as after a restart.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Option<Self> {
        let mut rest = self.clone();
        for (tag, before) in earlier.iter() {
            rest.0.get_mut(tag)?.subtract(before).ok()?;
        }
        rest.0.retain(|_, histogram| !histogram.is_empty());
        Some(rest)
    }

    /// Returns the histogram with this tag.
    #[must_use]
    pub fn get(&self, tag: &str) -> Option<&Histogram<u64>> {
        self.0.get(tag)
    }

    /// Iterates over the histograms in the order of their tags.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Histogram<u64>)> {
        (self.0.iter()).map(|(tag, histogram)| (tag.as_str(), histogram))
    }

    /// Returns the lines of an interval log for the interval from `start` to `end`, in nanoseconds since the
    /// start of the log.
    pub fn into_intervals(self, start: u64, end: u64) -> impl Iterator<Item = Interval> {
        self.0.into_iter().map(move |(tag, histogram)| Interval {
            tag,
            start: Duration::from_nanos(start),
            length: Duration::from_nanos(end.saturating_sub(start)),
            histogram,
        })
    }
}

/// One line of an interval log.
#[derive(Clone, Debug)]
pub struct Interval {
    /// The tag, which has no comma and no space.
    pub tag: String,
    /// The time from the start of the log to the start of the interval.
    pub start: Duration,
    /// The length of the interval.
    pub length: Duration,
    /// The latencies in the interval, in nanoseconds.
    pub histogram: Histogram<u64>,
}

/// Writes HdrHistogram's interval log, each line as soon as the iterator yields it. `started_ns` is the start of the
/// log, in nanoseconds since the Unix epoch.
///
/// # Errors
/// Fails if `out` does.
pub fn write_log(
    out: &mut impl io::Write,
    started_ns: u64,
    intervals: impl Iterator<Item = Interval>,
) -> io::Result<()> {
    let started = UNIX_EPOCH + Duration::from_nanos(started_ns);
    let (mut serializer, mut builder) =
        (V2DeflateSerializer::new(), IntervalLogWriterBuilder::new());
    builder
        .add_comment("Quorate: latencies in nanoseconds; the column of maxima is in milliseconds")
        .with_start_time(started)
        .with_base_time(started)
        .with_max_value_divisor(1e6);
    let mut log = builder.begin_log_with(out, &mut serializer)?;
    for Interval {
        tag,
        start,
        length,
        histogram,
    } in intervals
    {
        // Some readers of interval logs add all intervals of a tag into one histogram, which has the range of the first
        // interval.
        let (lowest, digits) = (histogram.low(), histogram.sigfig());
        let mut wide = Histogram::<u64>::new_with_bounds(lowest, LATENCY_MAX_NS, digits)
            .map_err(io::Error::other)?;
        wide.auto(true);
        wide.add(histogram).map_err(io::Error::other)?;
        let written = log.write_histogram(&wide, start, length, Tag::new(&tag));
        written.map_err(|error| match error {
            IntervalLogWriterError::IoError(error) => error,
            IntervalLogWriterError::SerializeError(error) => io::Error::other(error),
        })?;
    }
    Ok(())
}

/// Checks that arbitrary bytes are either refused or yield histograms that can be added, subtracted and written.
///
/// # Panics
/// Panics if the check fails.
#[cfg(any(test, feature = "testing"))]
pub fn check(bytes: &[u8]) {
    if let Some(once) = Histograms::parse(bytes) {
        let mut twice = once.clone();
        twice.merge(&once);
        let rest = twice.since(&once).expect("they were added");
        write_log(&mut io::sink(), 0, rest.into_intervals(0, 1)).expect("it takes everything");
    }
}

#[cfg(test)]
mod tests {
    use foundation::split_mix::SplitMix64;
    use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};

    use super::*;

    fn histogram(values: &[u64]) -> Histogram<u64> {
        let mut histogram = Histogram::new_with_bounds(1, 60_000_000_000, 2).expect("valid");
        (values.iter()).for_each(|value| histogram.record(*value).expect("in bounds"));
        histogram
    }

    fn reply(all: &[(&str, &[u64])]) -> Vec<u8> {
        let mut bytes = Vec::new();
        (all.iter()).for_each(|(tag, values)| encode(tag, &histogram(values), &mut bytes));
        bytes
    }

    fn parsed(all: &[(&str, &[u64])]) -> Histograms {
        Histograms::parse(&reply(all)).expect("valid")
    }

    #[test]
    fn cores_add_up_and_a_difference_needs_all_earlier_values() {
        let early = parsed(&[("persist", &[100]), ("read", &[7])]);
        let mut late = parsed(&[("persist", &[100, 200]), ("apply", &[50]), ("reply", &[])]);
        assert!(late.since(&early).is_none());
        late.merge(&parsed(&[("persist", &[300]), ("read", &[7])]));
        let rest = late.since(&early).expect("nothing is missing");
        let counts = Vec::from_iter(rest.iter().map(|(tag, values)| (tag, values.len())));
        assert_eq!(counts, [("apply", 1), ("persist", 2)]);
    }

    #[test]
    fn the_log_has_a_line_for_each_tag_and_interval() {
        let second = |nth: u64| {
            let all = parsed(&[("persist", &[1_500_000]), ("read/group=3", &[9])]);
            all.into_intervals(nth * 1_000_000_000, (nth + 1) * 1_000_000_000)
        };
        let mut log = Vec::new();
        write_log(&mut log, 5_000_000_000, (0..2).flat_map(second)).expect("to memory");
        let text = String::from_utf8_lossy(&log);
        assert!(
            text.contains("#[StartTime: 5.000 ") && text.contains("\nTag=persist,1.000,1.000,1.5")
        );
        let lines = IntervalLogIterator::new(&log).filter_map(|entry| match entry {
            Ok(LogEntry::Interval(line)) => Some(line.tag()?.as_str()),
            other => other.map(|_| None).expect("well-formed"),
        });
        assert_eq!(Vec::from_iter(lines), ["persist", "read/group=3"].repeat(2));
    }

    #[test]
    fn a_compressed_histogram_decodes_to_the_same_values() {
        let values = histogram(&[11_000_000, 24_000_000]);
        assert!(decode(&compress(&values)) == Some(values));
    }

    #[test]
    fn a_damaged_reply_is_refused_or_harmless() {
        let (whole, mut random) = (reply(&[("persist", &[100, 200])]), SplitMix64::new(5));
        assert!((1..whole.len()).all(|length| Histograms::parse(&whole[..length]).is_none()));
        for _ in 0..500 {
            let mut damaged = whole.clone();
            damaged[random.below(whole.len() as u64) as usize] ^= 1 << random.below(8);
            check(&damaged);
        }
    }
}
