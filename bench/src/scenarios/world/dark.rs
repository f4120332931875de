//! The run in which each site fails ("goes dark") in turn, and its report of the latency over time.
//!
//! The processes of a dark site are paused, so they neither answer nor close their connections.

use crate::scenarios::world::load::Payment;
use crate::scenarios::world::page::WorldReport;
use serde::Serialize;
use std::fmt;

/// The value of `--cut` that selects this run.
pub(crate) const ALL_SITES: &str = "sites";
/// The number of sites over which the nodes of each region are spread.
pub(crate) const SITES: usize = 3;

const SECOND: u64 = 1_000_000_000;

/// The latencies of some payments, counted from their scheduled time.
#[derive(Clone, Copy, Debug, Default, Serialize)]
struct Latency {
    p50_ms: f64,
    max_ms: f64,
}

impl Latency {
    fn of<'a>(payments: impl Iterator<Item = &'a Payment>) -> Self {
        let mut all = Vec::from_iter(payments.map(|payment| payment.latency_ns));
        all.sort_unstable();
        let in_ms = |nanos: Option<&u64>| nanos.map_or(0.0, |nanos| *nanos as f64 / 1e6);
        Self {
            p50_ms: in_ms(all.get(all.len() / 2)),
            max_ms: in_ms(all.last()),
        }
    }
}

/// The payments of all regions that were scheduled in one second.
#[derive(Clone, Debug, Serialize)]
struct Second {
    from_s: u64,
    at_home: Latency,
    abroad: Latency,
    refused: usize,
}

/// The report of a run in which each site fails in turn.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct DarkReport {
    /// The report that every run has.
    #[serde(flatten)]
    pub world: WorldReport,
    seconds: Vec<Second>,
}

impl DarkReport {
    pub(crate) fn new(world: WorldReport, mut payments: Vec<Payment>) -> Self {
        payments.sort_unstable_by_key(|payment| payment.due_ns);
        let second = |all: &[Payment]| Second {
            from_s: all[0].due_ns / SECOND,
            at_home: Latency::of(all.iter().filter(|one| one.from == one.to)),
            abroad: Latency::of(all.iter().filter(|one| one.from != one.to)),
            refused: all.iter().filter(|one| !one.is_created).count(),
        };
        let seconds = payments.chunk_by(|one, next| one.due_ns / SECOND == next.due_ns / SECOND);
        Self {
            world,
            seconds: seconds.map(second).collect(),
        }
    }
}

impl fmt::Display for DarkReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "second  local p50  local max  remote p50  remote max  refused  (ms)"
        )?;
        for Second {
            from_s,
            at_home: local,
            abroad: remote,
            refused,
        } in &self.seconds
        {
            let middle = *from_s as f64 + 0.5;
            let outage = self
                .world
                .outages
                .iter()
                .find(|one| (one.from_s..one.to_s).contains(&middle));
            let line = format!(
                "{from_s:>6} {:>10.1} {:>10.1} {:>11.1} {:>11.1} {refused:>8}  {}",
                local.p50_ms,
                local.max_ms,
                remote.p50_ms,
                remote.max_ms,
                outage.map_or("", |one| &one.what)
            );
            writeln!(f, "{}", line.trim_end())?;
        }
        write!(f, "\n{}", self.world)
    }
}
