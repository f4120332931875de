//! The latency histograms of a core, with one histogram for each stage of a request.
//!
//! Each stage begins where the previous one ended. So the stages add up to the request's total time on this
//! server, and no time between them goes unmeasured. A client's batch of events counts once. If a gateway or
//! a client library has merged several calls into one request, each call counts.
//!
//! Further histograms have *labels*: the operation and the group of requests, or the acknowledging peer. These
//! histograms are less precise, are resized as larger values arrive, and are limited in number.

use hdrhistogram::Histogram;
use machine::ids::NodeId;
use rustc_hash::FxHashMap;

use crate::metrics::histograms::encode;

/// A measured interval, which is usually one stage of a request on the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The time from a request's arrival until the core has read and verified its frame. It includes the waits in
    /// sockets, and in the gateway, the HTTP API or the ledger client that forwarded the request.
    Arrive,
    /// The time from the complete frame until the event loop has validated the request.
    Receive,
    /// The time from validation until the request is proposed to Raft.
    Decide,
    /// The time from the proposal until the entry is durable on the leader, or committed if that
    /// comes first.
    Persist,
    /// The time for which an entry that is durable on the leader waits for a quorum, and for any further replicas that
    /// must have it before the reply is sent.
    Replicate,
    /// The time from the commit until the entry is applied.
    Apply,
    /// The time from applying the entry until the reply's last byte is handed to the kernel.
    Reply,
    /// The total time from the request's arrival until the reply's last byte is handed to the
    /// kernel.
    Server,
    /// The time that a follower takes from appending an entry until it is durable.
    FollowerPersist,
    /// The duration of one durable write to the log, from submission to completion.
    LogWrite,
    /// The total time of a request that needs no log entry, such as a read, from its arrival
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
    /// Counts a duration this many times.
    #[inline]
    fn record(&mut self, nanos: u64, times: u64) {
        self.counts[BUCKET_BOUNDS_NS.partition_point(|bound| *bound < nanos)] += times;
        self.sum_ns = self.sum_ns.wrapping_add(nanos.wrapping_mul(times));
    }
}

fn empty_histogram(longest: u64, digits: u8) -> Histogram<u64> {
    Histogram::new_with_bounds(1, longest, digits).expect("constant bounds that the type accepts")
}

/// The coarse and the precise histogram of an interval that is measured outside the cores.
#[derive(Clone, Debug, Default)]
pub struct Durations {
    /// The coarse histogram, which the metrics show.
    pub buckets: Buckets,
    precise: Option<Histogram<u64>>,
}

impl Durations {
    /// Adds a duration to both histograms, this many times.
    pub fn record(&mut self, nanos: u64, times: u64) {
        let precise = (self.precise).get_or_insert_with(|| empty_histogram(LONGEST_NS, 3));
        precise.saturating_record_n(nanos.max(1), times);
        self.buckets.record(nanos, times);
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
    stages: Vec<Histogram<u64>>,
    buckets: [Buckets; STAGES.len()],
    on: bool,
    /// The histograms with labels and their tags, in the order in which they were first needed.
    labelled: Vec<(String, Histogram<u64>)>,
    /// The position in `labelled` of the first histogram with each label.
    positions: FxHashMap<Label, usize>,
}

/// Once this many labelled histograms exist, further groups share the label `group=other`.
const LABELLED_MAX: usize = 2_048;
/// The resolution of a labelled histogram in nanoseconds. It applies to small values, where two significant digits
/// would be finer.
const LABELLED_UNIT_NS: u64 = 1_024;
/// Group numbers from this one up do not address a Raft group, but the core itself or one of its tables.
const PSEUDO_GROUPS: u64 = net::request::CORE - 255;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Label {
    /// The operation and the group of a write. This label has one histogram for each stage.
    Write(u8, Option<u64>),
    Read(u8, Option<u64>),
    Peer(NodeId),
}

impl Label {
    /// Returns the tags of the label's histograms.
    fn tags(self) -> Vec<String> {
        let (stages, operation, group) = match self {
            Self::Peer(node) => return vec![format!("acknowledge/peer={node}")],
            Self::Write(operation, group) => (&STAGES[..=Stage::Server as usize], operation, group),
            Self::Read(operation, group) => (&[Stage::Read][..], operation, group),
        };
        let group = group.map_or_else(|| "other".to_owned(), |group| group.to_string());
        let tag = |stage: &Stage| format!("{}/operation={operation}/group={group}", stage.name());
        stages.iter().map(tag).collect()
    }
}

/// A handle for the histograms of one operation in one group.
#[derive(Clone, Copy, Debug)]
pub struct Row(usize);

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
    /// about 216 KiB, of which a run touches only a few cache lines.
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
            labelled: Vec::new(),
            positions: FxHashMap::default(),
        }
    }

    /// Records one duration.
    pub fn record(&mut self, stage: Stage, nanos: u64) {
        self.record_times(stage, nanos, 1);
    }

    fn record_times(&mut self, stage: Stage, nanos: u64, times: u64) {
        if self.on {
            self.stages[stage as usize].saturating_record_n(nanos.max(1), times);
            self.buckets[stage as usize].record(nanos, times);
        }
    }

    /// Returns the histograms for the writes or the reads of an operation in a group, or `None` if nothing is
    /// recorded.
    pub fn row(&mut self, is_read: bool, operation: u8, group: u64) -> Option<Row> {
        self.on.then_some(())?;
        let label = |group| match is_read {
            true => Label::Read(operation, group),
            false => Label::Write(operation, group),
        };
        let own = label((group < PSEUDO_GROUPS).then_some(group));
        Some(Row(match self.positions.get(&own) {
            Some(position) => *position,
            None if self.labelled.len() < LABELLED_MAX => self.position_of(own),
            None => self.position_of(label(None)),
        }))
    }

    /// Records a stage's duration for this many calls, in the stage's overall histogram and in the
    /// one for their operation and group.
    pub fn record_in(&mut self, row: Row, stage: Stage, nanos: u64, calls: u64) {
        self.record_times(stage, nanos, calls);
        let offset = if stage == Stage::Read {
            0
        } else {
            stage as usize
        };
        self.record_labelled(row.0 + offset, nanos, calls);
    }

    /// Records how long proposals have waited for a peer's acknowledgement.
    pub(crate) fn acknowledged(&mut self, peer: NodeId, waits: &[u64]) {
        if self.on && !waits.is_empty() {
            let position = self.position_of(Label::Peer(peer));
            (waits.iter()).for_each(|nanos| self.record_labelled(position, *nanos, 1));
        }
    }

    fn position_of(&mut self, label: Label) -> usize {
        *self.positions.entry(label).or_insert_with(|| {
            let mut empty = Histogram::new_with_bounds(LABELLED_UNIT_NS, 2 * LABELLED_UNIT_NS, 2)
                .expect("constant bounds that the type accepts");
            empty.auto(true);
            let position = self.labelled.len();
            (self.labelled).extend(label.tags().into_iter().map(|tag| (tag, empty.clone())));
            position
        })
    }

    fn record_labelled(&mut self, position: usize, nanos: u64, times: u64) {
        let histogram = &mut self.labelled[position].1;
        (histogram.record_n(nanos.clamp(1, LONGEST_NS), times)).expect("it resizes as needed");
    }

    /// Appends the histogram of each stage to a reply.
    pub(crate) fn encode_stages(&self, out: &mut Vec<u8>) {
        for (stage, histogram) in STAGES.iter().zip(&self.stages) {
            encode(stage.name(), histogram, out);
        }
    }

    /// Appends the labelled histograms from the position `from` on to a reply, until the reply's size reaches
    /// `bytes_max`.
    pub(crate) fn encode_labelled(&self, from: usize, bytes_max: usize, out: &mut Vec<u8>) {
        for (tag, histogram) in self.labelled.iter().skip(from) {
            if out.len() >= bytes_max {
                break;
            }
            encode(tag, histogram, out);
        }
    }

    /// Returns the coarse histograms, in the order of [`STAGES`].
    #[must_use]
    pub(crate) const fn buckets(&self) -> &[Buckets; STAGES.len()] {
        &self.buckets
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::histograms::Histograms;

    #[test]
    fn the_order_of_stages_is_the_order_of_histograms() {
        for (position, stage) in STAGES.iter().enumerate() {
            assert_eq!(*stage as usize, position);
        }
        let mut watch = Stopwatch::new(true);
        watch.record(Stage::Apply, 1_000_000);
        watch.record(Stage::Apply, 100 * LONGEST_NS);
        assert_eq!(watch.stages[Stage::Apply as usize].len(), 2);
        assert_eq!(watch.stages[Stage::Reply as usize].len(), 0);
        let counts = watch.buckets()[Stage::Apply as usize].counts;
        assert_eq!(
            (BUCKET_BOUNDS_NS[6], counts[6], counts[19]),
            (1_000_000, 1, 1)
        );
        let mut off = Stopwatch::new(false);
        off.record(Stage::Apply, 5);
        assert_eq!(off.stages[Stage::Apply as usize].len(), 0);
    }

    #[test]
    fn the_groups_beyond_the_limit_share_a_label_and_pages_have_every_histogram_once() {
        let mut watch = Stopwatch::new(true);
        for group in 0..LABELLED_MAX as u64 + 5 {
            let row = watch.row(true, 140, group).expect("it is on");
            watch.record_in(row, Stage::Read, 11_000_000, 2);
        }
        let (mut all, mut page) = (Histograms::default(), vec![0]);
        while !page.is_empty() {
            page.clear();
            watch.encode_labelled(all.iter().count(), 10_000, &mut page);
            all.merge(&Histograms::parse(&page).expect("valid"));
        }
        let count = |tag| all.get(tag).map(Histogram::len);
        assert_eq!(all.iter().count(), LABELLED_MAX + 1);
        assert_eq!(count("read/operation=140/group=7"), Some(2));
        assert_eq!(count("read/operation=140/group=other"), Some(10));
    }
}
