//! Writes histograms as an HdrHistogram interval log, a text format that its tools read.
//!
//! - Each line holds one interval of one stage, and its tag is the name of the stage. The column of
//!   maxima is in milliseconds.
//! - Every stage has one interval for each second of the measured window in which it occurred.

use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::measurement::seconds::Seconds;
use crate::measurement::tally::{SECOND_NS, Timeline};
use hdrhistogram::Histogram;
use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::{
    IntervalLogWriterBuilder, IntervalLogWriterError, Tag,
};
use std::fs::File;
use std::io::{self, BufWriter};
use std::path::Path;
use std::time::{Duration, SystemTime};

/// One line of the log.
#[derive(Clone, Debug)]
pub struct Interval {
    /// The name of the stage.
    pub stage: String,
    /// The time from the start of the log to the start of the interval.
    pub start: Duration,
    /// The length of the interval.
    pub length: Duration,
    /// The latencies in the interval, in nanoseconds.
    pub histogram: Histogram<u64>,
}

/// Writes an interval log whose times count from `started`.
pub fn write(
    out: &mut impl io::Write,
    started: SystemTime,
    intervals: &[Interval],
) -> io::Result<()> {
    write_each(out, started, intervals.iter().cloned())
}

/// Writes the seconds of a run's measured window to a file.
pub(crate) fn save(
    path: &Path,
    clock: Clock,
    timeline: Timeline,
    seconds: &Seconds,
) -> Result<(), BenchError> {
    let interval = |(second, name, histogram): (usize, &str, _)| {
        let start = timeline.open + second as u64 * SECOND_NS;
        Interval {
            stage: name.to_owned(),
            start: Duration::from_nanos(start),
            length: Duration::from_nanos(SECOND_NS.min(timeline.close - start)),
            histogram,
        }
    };
    let failed = |doing| BenchError::file(doing, path);
    let mut out = BufWriter::new(File::create(path).map_err(failed("making"))?);
    write_each(
        &mut out,
        clock.started(),
        seconds.histograms().map(interval),
    )
    .map_err(failed("writing"))?;
    out.into_inner()
        .map_err(|error| failed("writing")(error.into_error()))?
        .sync_all()
        .map_err(failed("writing"))
}

fn write_each(
    out: &mut impl io::Write,
    started: SystemTime,
    intervals: impl Iterator<Item = Interval>,
) -> io::Result<()> {
    let mut serializer = V2DeflateSerializer::new();
    let mut builder = IntervalLogWriterBuilder::new();
    builder.add_comment("quorate bench: nanoseconds; the column of maxima is in milliseconds");
    builder
        .with_start_time(started)
        .with_base_time(started)
        .with_max_value_divisor(1e6);
    let mut log = builder.begin_log_with(out, &mut serializer)?;
    for interval in intervals {
        // A tag must have no commas or spaces, and no stage name has any.
        let tag = Tag::new(&interval.stage);
        let written =
            log.write_histogram(&interval.histogram, interval.start, interval.length, tag);
        written.map_err(|error| match error {
            IntervalLogWriterError::IoError(error) => error,
            IntervalLogWriterError::SerializeError(error) => io::Error::other(error),
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measurement::stages::latencies;
    use hdrhistogram::serialization::Deserializer;
    use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};

    #[test]
    fn what_is_written_is_read() {
        let mut histogram = latencies();
        histogram.record_n(1_500_000, 1000).expect("in bounds");
        let interval = |stage: &str, second| Interval {
            stage: stage.to_owned(),
            start: Duration::from_secs(second),
            length: Duration::from_secs(1),
            histogram: histogram.clone(),
        };
        let mut bytes = Vec::new();
        let intervals = [
            interval("client.e2e", 0),
            interval("client.e2e", 1),
            interval("persist", 0),
        ];
        write(&mut bytes, Clock::start().started(), &intervals).expect("to memory");
        let text = str::from_utf8(&bytes).expect("a text");
        assert!(
            text.lines()
                .any(|line| line.starts_with("Tag=persist,0.000,1.000,1.5")),
            "{text}"
        );
        let mut tags = Vec::new();
        for entry in IntervalLogIterator::new(&bytes) {
            if let LogEntry::Interval(line) = entry.expect("well-formed") {
                tags.push(line.tag().expect("each has one").as_str().to_owned());
                let encoded = base64(line.encoded_histogram());
                let read: Histogram<u64> = Deserializer::new()
                    .deserialize(&mut encoded.as_slice())
                    .expect("a histogram");
                assert_eq!(read.len(), 1000);
            }
        }
        assert_eq!(tags, ["client.e2e", "client.e2e", "persist"]);
    }

    fn base64(text: &str) -> Vec<u8> {
        let value = |byte: u8| match byte {
            b'A'..=b'Z' => Some(byte - b'A'),
            b'a'..=b'z' => Some(byte - b'a' + 26),
            b'0'..=b'9' => Some(byte - b'0' + 52),
            b'+' => Some(62),
            b'/' => Some(63),
            _ => None,
        };
        let sixes: Vec<u8> = text.bytes().filter_map(value).collect();
        let mut bytes = Vec::new();
        for four in sixes.chunks(4) {
            let word = four
                .iter()
                .fold(0u32, |word, &six| (word << 6) | u32::from(six))
                << (6 * (4 - four.len()));
            bytes.extend_from_slice(&word.to_be_bytes()[1..four.len()]);
        }
        bytes
    }
}
