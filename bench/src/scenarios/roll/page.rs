//! The report of a rolling change, with the steps that were taken and the latencies that the client
//! saw.

use crate::driver::history::Record;
use serde::Serialize;
use std::fmt;

/// A request counts as affected by a failover if it is scheduled within this time after a leader was
/// killed. Such a request waits for the election, or is queued behind requests that waited for it.
const FAILOVER_NS: u64 = 2_000_000_000;

/// One step of the change, such as starting or killing a node.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Event {
    pub(crate) at_ns: u64,
    pub(crate) what: String,
    /// True if the step stopped a leader without a leadership transfer.
    pub(crate) ends_leader: bool,
}

/// The result of a run.
#[derive(Clone, Debug, Serialize)]
pub struct RollReport {
    schema_version: u32,
    /// The sustainable transfers per second in a closed loop. It is not measured if a rate was
    /// given.
    capacity: Option<f64>,
    rate: f64,
    transfers: u64,
    requests: usize,
    failed: usize,
    /// The longest time during which a request was waiting and no reply arrived.
    gap_ms: f64,
    gap_at_ns: u64,
    p99_before_ms: f64,
    p99_during_ms: f64,
    p99_without_failovers_ms: f64,
    /// For each second of the run, the highest latency of the requests that were scheduled in it.
    pub(crate) worst_by_second_ms: Vec<u64>,
    events: Vec<Event>,
    faults: Vec<String>,
}

impl RollReport {
    pub(crate) fn new(
        capacity: Option<f64>,
        rate: f64,
        transfers: u64,
        samples: &[Record],
        events: Vec<Event>,
        faults: Vec<String>,
    ) -> Self {
        let began = events.first().map_or(u64::MAX, |event| event.at_ns);
        let p99 = |counts: &dyn Fn(&Record) -> bool| {
            let mut all: Vec<u64> = samples
                .iter()
                .filter(|one| counts(one))
                .map(|one| one.ended - one.due)
                .collect();
            all.sort_unstable();
            all.get(all.len() * 99 / 100)
                .map_or(0.0, |nanos| *nanos as f64 / 1e6)
        };
        let is_in_failover = |one: &Record| {
            let mut ends = events.iter().filter(|event| event.ends_leader);
            ends.any(|end| one.ended >= end.at_ns && one.due < end.at_ns + FAILOVER_NS)
        };
        let gaps = samples.windows(2).map(|pair| {
            let since = pair[0].ended.max(pair[1].due);
            (pair[1].ended - since, since)
        });
        let (gap, gap_at_ns) = gaps.max().unwrap_or_default();
        Self {
            schema_version: 1,
            capacity,
            rate,
            transfers,
            requests: samples.len(),
            failed: samples
                .iter()
                .filter(|one| !one.outcome.is_created())
                .count(),
            gap_ms: gap as f64 / 1e6,
            gap_at_ns,
            p99_before_ms: p99(&|one| one.ended < began),
            p99_during_ms: p99(&|one| one.ended >= began),
            p99_without_failovers_ms: p99(&|one| one.ended >= began && !is_in_failover(one)),
            worst_by_second_ms: worst_by_second(samples),
            events,
            faults,
        }
    }

    /// Returns whether no request failed and the ledger is correct. Latencies do not count, because
    /// they depend on the machine.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        self.failed == 0 && self.faults.is_empty()
    }
}

fn worst_by_second(samples: &[Record]) -> Vec<u64> {
    let mut worst = Vec::new();
    for one in samples {
        let second = (one.due / 1_000_000_000) as usize;
        worst.resize(worst.len().max(second + 1), 0);
        worst[second] = ((one.ended - one.due) / 1_000_000).max(worst[second]);
    }
    worst
}

impl fmt::Display for RollReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for event in &self.events {
            writeln!(f, "{:>6.1} s  {}", event.at_ns as f64 / 1e9, event.what)?;
        }
        let share = self.capacity.map_or("", |_| ", half of the capacity");
        writeln!(f, "\nload         {:.0} transfers/s{share}", self.rate)?;
        writeln!(
            f,
            "requests     {}, of which {} failed",
            self.requests, self.failed
        )?;
        writeln!(
            f,
            "longest gap  {:.0} ms, at {:.1} s",
            self.gap_ms,
            self.gap_at_ns as f64 / 1e9
        )?;
        writeln!(
            f,
            "p99          {:.1} ms before, {:.1} ms during the changes",
            self.p99_before_ms, self.p99_during_ms
        )?;
        if self.events.iter().any(|event| event.ends_leader) {
            writeln!(
                f,
                "             {:.1} ms without the 2 s after each killed leader",
                self.p99_without_failovers_ms
            )?;
        }
        match self.faults.is_empty() {
            true => writeln!(
                f,
                "proof        passed: {} transfers, all balances, equal replicas",
                self.transfers
            ),
            false => writeln!(f, "proof        FAILED: {}", self.faults.join("; ")),
        }
    }
}

#[test]
fn a_gap_is_time_in_which_somebody_waits() {
    use crate::driver::history::Outcome;
    let sample = |(due, ended): (u64, u64)| Record {
        number: 0,
        due: due * 1_000_000,
        ended: ended * 1_000_000,
        outcome: [Outcome::Refused, Outcome::Created(1)][usize::from(due > 0)],
    };
    let samples = [(0, 2), (5_000, 5_700), (5_100, 5_710), (9_000, 9_003)].map(sample);
    let kill = Event {
        at_ns: 4_999_000_000,
        what: String::new(),
        ends_leader: true,
    };
    let report = RollReport::new(None, 1.0, 4, &samples, vec![kill], Vec::new());
    let figures = [
        report.gap_ms,
        report.p99_before_ms,
        report.p99_during_ms,
        report.p99_without_failovers_ms,
    ];
    assert_eq!(figures.map(|millis| millis as u64), [700, 2, 700, 3]);
    assert_eq!(report.worst_by_second_ms, [2, 0, 0, 0, 0, 700, 0, 0, 0, 3]);
    assert!(!report.is_sound());
}
