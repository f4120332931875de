//! Times requests where they enter a node, which is in the gateway or in the HTTP API (the *front ends*).
//!
//! - These times include everything that the cores do not see, such as decoding, the search for a leader,
//!   and all rounds of a cross-group transaction.
//! - Far more slow requests are kept than are listed, so that a caller can find its own request by the trace id.
//! - No recorded request holds an account, an amount or the name of a client.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use machine::ids::Time;
use net::demand::Durability;
use shard::metrics::slow::{KEPT_NS, Span};
use shard::metrics::stopwatch::{Buckets, Durations};

/// For each slow request that is listed, this many requests of the same kind are kept.
const KEPT_PER_LISTED: usize = 32;
/// The maximum number of stages of one request. The time of any further stage is added to the last one.
const STAGES_MAX: usize = 7;
/// The interval at which old requests make room for new ones, in nanoseconds.
const PURGE_NS: u64 = 1_000_000_000;

/// A front end and a kind of request, which together have one histogram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RequestKind {
    /// A write in TigerBeetle's protocol.
    GatewayWrite,
    /// A read in TigerBeetle's protocol.
    GatewayRead,
    /// A write over HTTP.
    HttpWrite,
    /// A read over HTTP.
    HttpRead,
}

impl RequestKind {
    /// All kinds, in the order of their histograms.
    pub const ALL: [Self; 4] = [
        Self::GatewayWrite,
        Self::GatewayRead,
        Self::HttpWrite,
        Self::HttpRead,
    ];

    /// Returns the name under which the metrics and the console show the kind.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::GatewayWrite => "gateway.write",
            Self::GatewayRead => "gateway.read",
            Self::HttpWrite => "http.write",
            Self::HttpRead => "http.read",
        }
    }
}

/// The starts of the stages of a request in progress.
#[derive(Clone, Copy, Debug)]
pub struct Stages {
    starts: [(&'static str, Time); STAGES_MAX],
    count: usize,
    calls: u16,
}

impl Stages {
    /// Begins a request with its first stage.
    #[must_use]
    pub const fn new(first: &'static str, now: Time) -> Self {
        Self {
            starts: [(first, now); STAGES_MAX],
            count: 1,
            calls: 1,
        }
    }

    /// Adds the time that a new request has waited in its socket as its first stage, and records how
    /// many calls the request combines.
    #[must_use]
    pub fn after_arrival(self, arrived: Time, calls: u16) -> Self {
        let (mut stages, (first, now)) = (Self::new("arrive", arrived), self.starts[0]);
        stages.begin(first, now.max(arrived));
        Self { calls, ..stages }
    }

    /// Returns the start of the first stage.
    pub const fn began(&self) -> Time {
        self.starts[0].1
    }

    /// Returns the number of client calls that the request combines.
    pub const fn calls(&self) -> u16 {
        self.calls
    }

    /// Begins the next stage, unless the request is in that stage already.
    pub fn begin(&mut self, stage: &'static str, now: Time) {
        if self.count < STAGES_MAX && self.starts[self.count - 1].0 != stage {
            self.starts[self.count] = (stage, now);
            self.count += 1;
        }
    }
}

/// A request that a front end has answered.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct TimedRequest {
    /// The front end, and whether the request was a write.
    pub kind: RequestKind,
    /// The number of the ledger's operation.
    pub operation: u8,
    /// The trace id that the caller has given.
    pub trace: Option<u128>,
    /// The time at which the reply was ready to be sent.
    pub ended: Time,
    stages: Stages,
}

impl TimedRequest {
    /// Describes a request without a trace id.
    #[must_use]
    pub const fn new(kind: RequestKind, operation: u8, stages: Stages, ended: Time) -> Self {
        Self {
            kind,
            operation,
            trace: None,
            ended,
            stages,
        }
    }

    /// Returns the time at which the request arrived in the front end's socket.
    #[must_use]
    pub const fn began(&self) -> Time {
        self.stages.began()
    }

    /// Returns the request's duration in nanoseconds.
    #[must_use]
    pub fn took(&self) -> u64 {
        self.ended.since(self.began())
    }

    /// Returns the consecutive stages.
    pub fn stages(&self) -> impl Iterator<Item = Span<&'static str>> {
        let starts = &self.stages.starts[..self.stages.count];
        let ends = starts[1..].iter().map(|next| next.1).chain([self.ended]);
        (starts.iter().zip(ends)).map(|((name, from), to)| (*name, *from, to))
    }
}

/// Returns the trace id in a `traceparent` header of W3C Trace Context, or `None` if the header is invalid.
#[must_use]
pub fn trace_id(traceparent: &str) -> Option<u128> {
    let mut fields = traceparent.split('-');
    let mut next = |digits: usize| {
        let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        let is_number = |field: &&str| field.len() == digits && field.bytes().all(is_digit);
        u128::from_str_radix(fields.next().filter(is_number)?, 16).ok()
    };
    let (version, trace, parent, _flags) = (next(2)?, next(32)?, next(16)?, next(2)?);
    // Later versions may add fields.
    let is_complete = version > 0 || fields.next().is_none();
    (is_complete && version != 0xff && trace != 0 && parent != 0).then_some(trace)
}

/// The request latencies of a node's front ends, and the cluster's members as the cores report them. Clones share both.
#[derive(Clone, Debug, Default)]
pub struct FrontEnds {
    recorded: Arc<[Mutex<Recorded>; RequestKind::ALL.len()]>,
    members: Arc<Mutex<Members>>,
    busy: Arc<AtomicU64>,
}

/// The cluster's members. A front end uses them to check whether the cluster can store as many copies as a write
/// demands.
#[derive(Clone, Debug, Default)]
pub(crate) struct Members {
    /// The ids of the nodes that this node knows, or none before the first report.
    pub(crate) nodes: Vec<u32>,
    /// The number of replicas of each group, or `None` if every node has every group.
    pub(crate) copies: Option<u8>,
}

/// The latencies of one kind of request.
#[derive(Debug, Default)]
struct Recorded {
    durations: Durations,
    /// The slowest recent requests, slowest first.
    slowest: Vec<TimedRequest>,
    /// The number of the slowest requests that are shown. The others are kept only for lookups by
    /// trace id.
    listed: usize,
    purged_at: Time,
}

impl FrontEnds {
    fn of(&self, kind: RequestKind) -> MutexGuard<'_, Recorded> {
        (self.recorded[kind as usize].lock()).unwrap_or_else(PoisonError::into_inner)
    }

    fn members(&self) -> MutexGuard<'_, Members> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_members(&self, members: &Members) {
        self.members().clone_from(members);
    }

    /// Returns the number of replicas of each group, or `None` if every node has every group.
    #[must_use]
    pub fn copies(&self) -> Option<u8> {
        self.members().copies
    }

    /// Returns true if the known nodes cannot store the copies that `durability` demands. This is checked only if every
    /// node has every group.
    #[must_use]
    pub fn lacks_nodes_for(&self, durability: Durability) -> bool {
        let Members { nodes, copies } = &*self.members();
        copies.is_none() && !nodes.is_empty() && !durability.is_met_by(nodes.iter().copied())
    }

    /// Counts a request that a front end has refused because too many were waiting.
    pub fn count_busy(&self) {
        self.busy.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of requests that the front ends have refused as busy.
    #[must_use]
    pub fn busy(&self) -> u64 {
        self.busy.load(Ordering::Relaxed)
    }

    /// Sets how many slow requests of each kind are listed. With 0, none is kept.
    pub(crate) fn list(&self, listed: usize) {
        for mut recorded in RequestKind::ALL.into_iter().map(|kind| self.of(kind)) {
            recorded.listed = listed;
            recorded.slowest.truncate(listed * KEPT_PER_LISTED);
        }
    }

    /// Adds a request to its histogram, once for each call that it combines. Keeps the request if it is among the
    /// slowest.
    pub fn record(&self, request: TimedRequest) {
        let (recorded, took) = (&mut *self.of(request.kind), request.took());
        recorded.durations.record(took, request.stages.calls.into());
        if request.ended.since(recorded.purged_at) >= PURGE_NS {
            recorded.purged_at = request.ended;
            (recorded.slowest).retain(|old| request.ended.since(old.ended) <= KEPT_NS);
        }
        let kept = recorded.listed * KEPT_PER_LISTED;
        let rank = (recorded.slowest).partition_point(|old| old.took() >= took);
        if rank < kept {
            recorded.slowest.truncate(kept - 1);
            recorded.slowest.insert(rank, request);
        }
    }

    /// Returns the histogram of each of [`RequestKind::ALL`].
    #[must_use]
    pub fn buckets(&self) -> [Buckets; RequestKind::ALL.len()] {
        RequestKind::ALL.map(|kind| self.of(kind).durations.buckets)
    }

    /// Returns the precise histograms, encoded as those of a core are.
    pub(crate) fn histograms(&self) -> Vec<u8> {
        let mut encoded = Vec::new();
        for kind in RequestKind::ALL {
            let durations = self.of(kind).durations.clone();
            durations.encode(kind.name(), &mut encoded);
        }
        encoded
    }

    /// Returns the slowest recent requests of each kind, or all kept ones that have this trace id.
    #[must_use]
    pub fn slowest(&self, trace: Option<u128>, now: Time) -> Vec<TimedRequest> {
        let mut all = Vec::new();
        for recorded in RequestKind::ALL.into_iter().map(|kind| self.of(kind)) {
            let recent = (recorded.slowest.iter()).filter(|one| now.since(one.ended) <= KEPT_NS);
            match trace {
                Some(_) => all.extend(recent.filter(|one| one.trace == trace)),
                None => all.extend(recent.take(recorded.listed)),
            }
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use foundation::split_mix::SplitMix64;

    use super::*;

    const HEADER: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    const TRACE: u128 = 0x0af7_6519_16cd_43dd_8448_eb21_1c80_319c;

    fn request(took: u64, ended: u64) -> TimedRequest {
        let stages = Stages::new("first", Time(ended - took));
        TimedRequest {
            trace: Some(took.into()),
            ..TimedRequest::new(RequestKind::HttpWrite, 1, stages, Time(ended))
        }
    }

    #[test]
    fn more_requests_can_be_found_than_are_listed_until_they_are_old() {
        let front_ends = FrontEnds::default();
        front_ends.list(2);
        (1..=100).for_each(|took| front_ends.record(request(took * 37 % 101, 1_000)));
        let found = |trace, now| {
            let found = front_ends.slowest(trace, Time(now));
            Vec::from_iter(found.iter().map(TimedRequest::took))
        };
        assert_eq!(found(None, 1_000), [100, 99]);
        assert_eq!(found(Some(37), 1_000), [37]);
        assert!(found(Some(36), 1_000).is_empty() && found(None, 2 * KEPT_NS).is_empty());
        front_ends.record(request(5, 2 * KEPT_NS));
        assert_eq!(found(None, 2 * KEPT_NS), [5]);
        front_ends.list(0);
        front_ends.record(request(500, 2 * KEPT_NS));
        assert!(found(Some(500), 2 * KEPT_NS).is_empty());
        assert_eq!(front_ends.buckets().map(|it| it.counts[0]), [0, 0, 102, 0]);
    }

    #[test]
    fn the_stages_cover_the_request_however_many_begin() {
        let mut stages = Stages::new("a", Time(10));
        (11..30).for_each(|now| stages.begin(["a", "a", "b"][now % 3], Time(now as u64)));
        let request = TimedRequest::new(RequestKind::HttpRead, 1, stages, Time(50));
        let times = Vec::from_iter(request.stages().map(|(_, from, to)| to.since(from)));
        assert_eq!(times, [1, 1, 2, 1, 2, 1, 32]);
    }

    #[test]
    fn a_header_is_valid_as_the_standard_says() {
        assert_eq!(trace_id(HEADER), Some(TRACE));
        assert_eq!(trace_id(&format!("01{}-more", &HEADER[2..])), Some(TRACE));
        for invalid in [
            format!("{HEADER}-more"),
            format!("ff{}", &HEADER[2..]),
            HEADER.to_uppercase(),
            HEADER.replace(&HEADER[3..35], &"0".repeat(32)),
            HEADER.replace(&HEADER[36..52], &"0".repeat(16)),
            HEADER[..52].to_owned(),
        ] {
            assert_eq!(trace_id(&invalid), None, "{invalid}");
        }
    }

    #[test]
    fn a_changed_header_yields_its_own_digits_or_nothing() {
        let mut random = SplitMix64::new(7);
        for _ in 0..10_000 {
            let (mut text, at) = (HEADER.to_owned(), random.next_u64() as usize % HEADER.len());
            let new = ["", "-", "+", "f", "0", "F", "é", "ff"][random.next_u64() as usize % 8];
            text.replace_range(at..=at, new);
            assert!(trace_id(&text).is_none_or(|id| format!("{id:032x}") == text[3..35]));
        }
    }
}
