//! Where the time of a request goes: one histogram per stage, one set per core, recorded per batch.
//!
//! The stages of a request are consecutive: each begins where the one before ended, so their sum is
//! the request's time on this server and nothing is unaccounted between them.

use hdrhistogram::Histogram;

/// A part of a request's way through the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// First byte there -> frame whole and verified.
    Arrive,
    /// Frame whole -> taken by a turn, checked, ready to be proposed.
    Receive,
    /// Ready -> in the group's log: the turn had room for it.
    Decide,
    /// In the log -> durable here, or committed without us.
    Persist,
    /// Durable here -> committed: the wait for the quorum.
    Replicate,
    /// Committed -> applied.
    Apply,
    /// Applied -> last byte of the reply handed to the kernel.
    Reply,
    /// First byte there -> last byte of the reply handed to the kernel.
    Server,
    /// A follower's part: appended -> durable there.
    FollowerPersist,
    /// One durable write of the log: submitted -> completed.
    LogWrite,
    /// A linearizable read: ready -> answered.
    Read,
    /// One turn of the shard that had work.
    Turn,
}

/// Every stage, in the order of a request's way.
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

/// Longest time that is distinguished: longer ones count as this.
const LONGEST_NS: u64 = 60_000_000_000;

/// Upper bounds of [`Buckets`]: 10 microseconds to 10 seconds, in steps of 1, 2.5 and 5.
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
    /// Times up to each of [`BUCKET_BOUNDS_NS`] and above the one before; then those above all.
    pub counts: [u64; BUCKET_BOUNDS_NS.len() + 1],
    /// Their sum, modulo 2^64.
    pub sum_ns: u64,
}

/// One per shard.
#[derive(Debug)]
pub struct Stopwatch {
    stages: Vec<Histogram<u32>>,
    buckets: [Buckets; STAGES.len()],
    on: bool,
}

impl Stage {
    /// The name in reports, documents and file names.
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
    /// Empty histograms: 3 significant digits, 1 ns to 60 s, about 108 KiB each, of which a run touches few
    /// lines; with fewer digits the stages' means do not add up within a percent.
    /// With `on` false nothing is recorded, and the histograms have room for nothing: the measure of what recording costs.
    #[must_use]
    pub fn new(on: bool) -> Self {
        let (longest, digits) = if on { (LONGEST_NS, 3) } else { (2, 0) };
        let empty = || {
            Histogram::new_with_bounds(1, longest, digits)
                .expect("constant bounds that the type accepts")
        };
        Self {
            stages: STAGES.iter().map(|_| empty()).collect(),
            buckets: Default::default(),
            on,
        }
    }

    /// Records one duration.
    pub fn record(&mut self, stage: Stage, nanos: u64) {
        if self.on {
            self.stages[stage as usize].saturating_record(nanos.max(1));
            let buckets = &mut self.buckets[stage as usize];
            buckets.counts[BUCKET_BOUNDS_NS.partition_point(|bound| *bound < nanos)] += 1;
            buckets.sum_ns = buckets.sum_ns.wrapping_add(nanos);
        }
    }

    /// The coarse histograms, in the order of [`STAGES`].
    #[must_use]
    pub const fn buckets(&self) -> &[Buckets; STAGES.len()] {
        &self.buckets
    }

    /// One stage's histogram.
    #[must_use]
    pub fn histogram(&self, stage: Stage) -> &Histogram<u32> {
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
