//! Polls one region for its report. Each probe has its own thread, so that an unresponsive region does not delay the
//! other probes.
//!
//! The request is a `resolve` without transactions.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;
use std::{io, thread};

use ledger::instruction::operation;
use machine::ids::Time;
use net::client::ClientConnection;
use net::request::RequestHead;
use transaction::regions;
use transaction::regions::peering::Peering;

use crate::service::region::Region;
use crate::service::region::foreign::{connect, exchange};
use crate::service::region::report::RegionReport;
use node::config::clock::SystemClock;
use node::telemetry::bank::Health;

const PAUSE: Duration = Duration::from_millis(1_500);
/// A region counts as silent after this time without an answer. The time allows for the pause between requests, one
/// timeout, and a new connection to the other side of the earth.
const SILENT_NS: u64 = 6_500_000_000;
/// After an answer, the next answer is expected within this time. It allows for the pause between requests and a long
/// round trip.
const RECENT_NS: u64 = 2_500_000_000;
/// While a port other than the region's first one is answering, all ports are tried again after this
/// many requests. Gateways prefer the first port, so its round trip is the one that counts.
const REQUESTS_ELSEWHERE: u64 = 40;
/// The estimated round trip is the minimum of this many recent measurements. The estimate is trusted after `TRIPS_MIN`
/// measurements.
const TRIPS: usize = 8;
const TRIPS_MIN: usize = 3;
/// The size above which a report is ignored.
const REPORT_BYTES_MAX: usize = 128 << 10;

/// A snapshot of what a probe has received.
#[derive(Clone, Default)]
pub(super) struct ProbeResult {
    /// The last report, however old it is.
    pub(super) report: Option<Arc<RegionReport>>,
    /// The last error, if the region is silent.
    pub(super) silence: Option<String>,
    pub(super) round_trip_ns: Option<u64>,
    /// True if the last request was answered, and the next one is not overdue.
    pub(super) is_recent: bool,
    trips: usize,
}

impl ProbeResult {
    pub(super) fn of_own(report: RegionReport) -> Self {
        Self {
            report: Some(Arc::new(report)),
            ..Self::default()
        }
    }

    pub(super) fn health(&self) -> Health {
        match self.silence {
            Some(_) => Health::Silent,
            None => self.report.as_deref().map_or(Health::Unknown, health_of),
        }
    }

    /// Returns the round trip once it has been measured a few times.
    pub(super) fn settled_round_trip_ns(&self) -> Option<u64> {
        self.round_trip_ns.filter(|_| self.trips >= TRIPS_MIN)
    }
}

/// Returns the health that the answering node reports, or "degraded" if that node is healthy but another has found a
/// failure.
fn health_of(report: &RegionReport) -> Health {
    let mut verdicts = report.nodes.iter().map(|node| node.health);
    match verdicts.next().unwrap_or_default() {
        Health::Healthy if verdicts.any(|one| one == Health::Degraded || one.is_down()) => {
            Health::Degraded
        }
        Health::Silent => Health::Unknown,
        first => first,
    }
}

struct Record {
    /// The time of the last answer, or of the probe's start.
    at: Time,
    report: Option<Arc<RegionReport>>,
    trips: VecDeque<u64>,
    /// The last error. `has_failed` says whether the most recent request failed.
    error: String,
    has_failed: bool,
}

/// The handle of a probe's thread, which ends soon after the handle is dropped.
pub(super) struct Probe {
    target: Target,
    record: Arc<Mutex<Record>>,
}

#[derive(Clone)]
struct Target {
    own: Region,
    region: regions::Region,
    /// The ports to query. An answer from any of them is enough.
    ports: Vec<Peering>,
}

/// A port's answer, and the connection on which it came.
struct PortAnswer {
    connection: ClientConnection,
    report: Option<RegionReport>,
    round_trip_ns: u64,
}

impl PortAnswer {
    fn is_unavailable(&self) -> bool {
        self.report
            .as_ref()
            .is_some_and(|report| health_of(report).is_down())
    }
}

impl Probe {
    pub(super) fn start(
        own: Region,
        region: regions::Region,
        ports: Vec<Peering>,
    ) -> io::Result<Self> {
        let target = Target { own, region, ports };
        let record = Arc::new(Mutex::new(Record {
            at: SystemClock.now(),
            report: None,
            trips: VecDeque::new(),
            error: "no port has answered in time".to_owned(),
            has_failed: false,
        }));
        let (probed, weak) = (target.clone(), Arc::downgrade(&record));
        let thread = thread::Builder::new().name("region-probe".to_owned());
        thread.spawn(move || probed.run(&weak))?;
        Ok(Self { target, record })
    }

    pub(super) const fn cluster(&self) -> u64 {
        self.target.region.cluster
    }

    /// Returns whether the probe queries these ports of this region.
    pub(super) fn is_probing(&self, region: &regions::Region, ports: &[Peering]) -> bool {
        (self.cluster(), &self.target.region.name) == (region.cluster, &region.name)
            && self.target.ports == ports
    }

    pub(super) fn result(&self, now: Time) -> ProbeResult {
        let record = self.record.lock().unwrap_or_else(PoisonError::into_inner);
        let silence = (now.since(record.at) > SILENT_NS).then(|| record.error.clone());
        ProbeResult {
            report: record.report.clone(),
            round_trip_ns: record
                .trips
                .iter()
                .min()
                .copied()
                .filter(|_| silence.is_none()),
            is_recent: !record.has_failed && now.since(record.at) < RECENT_NS,
            trips: record.trips.len(),
            silence,
        }
    }
}

impl Target {
    fn run(&self, record: &Weak<Mutex<Record>>) {
        let change = |change: &mut dyn FnMut(&mut Record)| {
            if let Some(record) = record.upgrade() {
                change(&mut record.lock().unwrap_or_else(PoisonError::into_inner));
            }
        };
        let (mut open, mut requests) = (None, 0_u64);
        while record.strong_count() > 0 {
            requests += 1;
            let is_kept = |(position, _): &(usize, _)| {
                *position == 0 || !requests.is_multiple_of(REQUESTS_ELSEWHERE)
            };
            let again = (open.take().filter(is_kept))
                .and_then(|(position, connection)| Some((position, query_port(connection).ok()?)));
            // A node that is cut off reports its cluster as unavailable, so query the other nodes
            // too.
            let again =
                again.filter(|(_, answer)| !answer.is_unavailable() || self.ports.len() == 1);
            let answers = || change(&mut |record| record.at = SystemClock.now());
            match again.map_or_else(|| self.query_all(&answers), Ok) {
                Ok((position, mut answer)) => {
                    change(&mut |record| {
                        (record.at, record.report) =
                            (SystemClock.now(), answer.report.take().map(Arc::new));
                        record.has_failed = false;
                        record.trips.truncate(TRIPS - 1);
                        record.trips.push_front(answer.round_trip_ns);
                    });
                    open = Some((position, answer.connection));
                }
                Err(error) => {
                    change(&mut |record| (record.error, record.has_failed) = (error.clone(), true))
                }
            }
            thread::park_timeout(PAUSE);
        }
    }

    /// Queries all ports at once, and returns the best answer with the position of its port. It
    /// calls `answers` as soon as any port has answered.
    fn query_all(&self, answers: &(impl Fn() + Sync)) -> Result<(usize, PortAnswer), String> {
        let query_at = |port: &Peering| {
            let answer = connect(&self.own, &self.region, port).and_then(query_port);
            answer
                .inspect(|_| answers())
                .map_err(|error| format!("{port}: {error}"))
        };
        let mut all: Vec<Result<PortAnswer, String>> = thread::scope(|scope| {
            let start = |port| thread::Builder::new().spawn_scoped(scope, move || query_at(port));
            let others = Vec::from_iter(self.ports[1..].iter().map(start));
            let first = query_at(&self.ports[0]);
            let others = others
                .into_iter()
                .filter_map(|thread| thread.ok()?.join().ok());
            [first].into_iter().chain(others).collect()
        });
        let rank = |position: &usize| {
            all[*position]
                .as_ref()
                .map_or(2, |answer| u8::from(answer.is_unavailable()))
        };
        let best = (0..all.len())
            .min_by_key(rank)
            .expect("a region has a port");
        all.swap_remove(best).map(|answer| (best, answer))
    }
}

fn query_port(mut connection: ClientConnection) -> Result<PortAnswer, String> {
    let head = RequestHead {
        operation: operation::RESOLVE,
        ..RequestHead::default()
    };
    let began = SystemClock.now();
    let (_, body) = exchange(&mut connection, &head, &[]).map_err(|error| error.to_string())?;
    let round_trip_ns = SystemClock.now().since(began);
    let body = Some(body).filter(|body| body.len() <= REPORT_BYTES_MAX);
    Ok(PortAnswer {
        connection,
        report: body.and_then(|body| serde_json::from_slice(&body).ok()),
        round_trip_ns,
    })
}
