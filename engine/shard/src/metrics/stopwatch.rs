//! The latency histograms of a core, with one histogram for each stage of a request.
//!
//! Each stage begins where the previous one ended. So the stages add up to the request's total time
//! on this server, and no time between them goes unmeasured. A batch counts as one request.

use hdrhistogram::Histogram;
use hdrhistogram::serialization::{Serializer, V2Serializer};

/// A measured interval, which is usually one stage of a request on the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The time from the arrival of a request's first byte until its frame is complete and
    /// verified.
    Arrive,
    /// The time from the complete frame until the event loop has validated the request.
    Receive,
    /// The time from validation until the request is proposed to Raft.
    Decide,
    /// The time from the proposal until the entry is durable on the leader, or committed if that
    /// comes first.
    Persist,
    /// The time for which an entry that is durable on the leader waits for a quorum.
    Replicate,
    /// The time from the commit until the entry is applied.
    Apply,
    /// The time from applying the entry until the reply's last byte is handed to the kernel.
    Reply,
    /// The total time from the request's first byte until the reply's last byte is handed to the
    /// kernel.
    Server,
    /// The time that a follower takes from appending an entry until it is durable.
    FollowerPersist,
    /// The duration of one durable write to the log, from submission to completion.
    LogWrite,
    /// The total time of a request that needs no log entry, such as a read, from its first byte
    /// until its reply is handed to the kernel.
    Read,
    /// The duration of one turn of the event loop that had work to do.
    Turn,
}

/// All stages, beginning with those of a write request in the order in which it passes them.
pub const STAGES: [Stage; 12] = [
    Stage::Arrive,
    Stage::Receive,
    Stage::Decide,
    Stage::Persist,
    Stage::Replicate,
    Stage::Apply,
    Stage::Reply,
    Stage::Server,
    Stage::FollowerPersist,
    Stage::LogWrite,
    Stage::Read,
    Stage::Turn,
];

/// The longest duration that the histograms distinguish, in nanoseconds. Longer ones are recorded
/// as this value.
const LONGEST_NS: u64 = 60_000_000_000;

/// The upper bounds of the [`Buckets`] in nanoseconds. They run from 10 microseconds to 10 seconds
/// in steps of 1, 2.5 and 5 per decade.
pub const BUCKET_BOUNDS_NS: [u64; 19] = {
    let (mut bounds, mut at) = ([0; 19], 0);
    while at < bounds.len() {
        bounds[at] = [10_000, 25_000, 50_000][at % 3] * 10_u64.pow(at as u32 / 3);
        at += 1;
    }
    bounds
};

/// A coarse histogram, small enough to be copied at every heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Buckets {
    /// The number of durations in each bucket of [`BUCKET_BOUNDS_NS`], not cumulative. The last
    /// element counts the durations above the highest bound.
    pub counts: [u64; BUCKET_BOUNDS_NS.len() + 1],
    /// The sum of all recorded durations in nanoseconds, modulo 2^64.
    pub sum_ns: u64,
}

impl Buckets {
    /// Counts one duration.
    #[inline]
    fn record(&mut self, nanos: u64) {
        self.counts[BUCKET_BOUNDS_NS.partition_point(|bound| *bound < nanos)] += 1;
        self.sum_ns = self.sum_ns.wrapping_add(nanos);
    }
}

/// Appends a histogram and its name to `out`, the reply to a request for the histograms.
pub(crate) fn encode(name: &str, histogram: &Histogram<u32>, out: &mut Vec<u8>) {
    let mut encoded = Vec::new();
    (V2Serializer::new().serialize(histogram, &mut encoded)).expect("it is written to memory");
    out.extend_from_slice(&(name.len() as u16).to_le_bytes());
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(&(encoded.len() as u32).to_le_bytes());
    out.extend_from_slice(&encoded);
}

fn empty_histogram(longest: u64, digits: u8) -> Histogram<u32> {
    Histogram::new_with_bounds(1, longest, digits).expect("constant bounds that the type accepts")
}

/// The coarse and the precise histogram of an interval that is measured outside the cores.
#[derive(Clone, Debug, Default)]
pub struct Durations {
    /// The coarse histogram, which the metrics show.
    pub buckets: Buckets,
    precise: Option<Histogram<u32>>,
}

impl Durations {
    /// Adds a duration to both histograms.
    pub fn record(&mut self, nanos: u64) {
        let precise = (self.precise).get_or_insert_with(|| empty_histogram(LONGEST_NS, 3));
        precise.saturating_record(nanos.max(1));
        self.buckets.record(nanos);
    }

    /// Appends the precise histogram and its name to the reply in `out`, unless the histogram is empty.
    pub fn encode(&self, name: &str, out: &mut Vec<u8>) {
        self.precise
            .iter()
            .for_each(|precise| encode(name, precise, out));
    }
}

/// The latency histograms of one shard.
#[derive(Debug)]
pub struct Stopwatch {
    stages: Vec<Histogram<u32>>,
    buckets: [Buckets; STAGES.len()],
    on: bool,
}

impl Stage {
    /// Returns the name of the stage as it appears in reports, documents and file names.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Arrive => "arrive",
            Self::Receive => "receive",
            Self::Decide => "decide",
            Self::Persist => "persist",
            Self::Replicate => "replicate",
            Self::Apply => "apply",
            Self::Reply => "reply",
            Self::Server => "server.e2e",
            Self::FollowerPersist => "follower.persist",
            Self::LogWrite => "log.write",
            Self::Read => "read",
            Self::Turn => "turn",
        }
    }
}

impl Stopwatch {
    /// Creates empty histograms that cover 1 ns to 60 s with three significant digits. With fewer
    /// digits, the means of the stages would not add up to within one percent. Each histogram takes
    /// about 108 KiB, of which a run touches only a few cache lines.
    ///
    /// If `on` is false, nothing is recorded and the histograms have minimal size. That allows
    /// measuring the cost of recording.
    #[must_use]
    pub fn new(on: bool) -> Self {
        let (longest, digits) = if on { (LONGEST_NS, 3) } else { (2, 0) };
        Self {
            stages: STAGES
                .iter()
                .map(|_| empty_histogram(longest, digits))
                .collect(),
            buckets: Default::default(),
            on,
        }
    }

    /// Records one duration.
    pub fn record(&mut self, stage: Stage, nanos: u64) {
        if self.on {
            self.stages[stage as usize].saturating_record(nanos.max(1));
            self.buckets[stage as usize].record(nanos);
        }
    }

    /// Returns the coarse histograms, in the order of [`STAGES`].
    #[must_use]
    pub(crate) const fn buckets(&self) -> &[Buckets; STAGES.len()] {
        &self.buckets
    }

    /// Returns the precise histogram of one stage.
    #[must_use]
    pub(crate) fn histogram(&self, stage: Stage) -> &Histogram<u32> {
        &self.stages[stage as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_of_stages_is_the_order_of_histograms() {
        for (position, stage) in STAGES.iter().enumerate() {
            assert_eq!(*stage as usize, position);
        }
        let mut watch = Stopwatch::new(true);
        watch.record(Stage::Apply, 1_000_000);
        watch.record(Stage::Apply, 100 * LONGEST_NS);
        assert_eq!(watch.histogram(Stage::Apply).len(), 2);
        assert_eq!(watch.histogram(Stage::Reply).len(), 0);
        let counts = watch.buckets()[Stage::Apply as usize].counts;
        assert_eq!(
            (BUCKET_BOUNDS_NS[6], counts[6], counts[19]),
            (1_000_000, 1, 1)
        );
        let mut off = Stopwatch::new(false);
        off.record(Stage::Apply, 5);
        assert_eq!(off.histogram(Stage::Apply).len(), 0);
    }
}
