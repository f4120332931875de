//! The schedule of outages during a run, and the counts of payments that were affected.

use crate::basics::clock::nanos;
use serde::Serialize;
use std::ops::Range;
use std::time::Duration;

/// A payment counts as late if it takes at least this many nanoseconds.
const IN_TIME_NS: u64 = 1_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// All links of the region with this index are cut.
    Cut(usize),
    /// The nodes of one cluster at one site stop answering. The fields are the indexes of the cluster and the site.
    Dark(usize, usize),
    /// A majority of the decision cluster is killed.
    Deciders,
    /// All nodes and disks of the cluster with this index are lost. Its recovery ends the outage.
    Lost(usize),
}

/// An outage with its start and end, in nanoseconds since the load began.
pub(crate) type Planned = (Failure, Range<u64>);

/// Divides a run into equal parts, which alternate between normal operation and a failure.
pub(crate) fn plan(failures: Vec<Failure>, duration: Duration) -> Vec<Planned> {
    let part = nanos(duration) / (2 * failures.len() as u64 + 1);
    let times = (1..).step_by(2).map(|nth| nth * part..(nth + 1) * part);
    failures.into_iter().zip(times).collect()
}

/// The numbers of payments by outcome.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Fates {
    /// The number of payments that were confirmed within a second of their scheduled time.
    pub in_time: usize,
    /// The number of payments that were confirmed later.
    pub late: usize,
    /// The number of payments that were refused or aborted.
    pub refused: usize,
}

impl Fates {
    pub(crate) fn add(&mut self, is_created: bool, latency_ns: u64) {
        match (is_created, latency_ns < IN_TIME_NS) {
            (true, true) => self.in_time += 1,
            (true, false) => self.late += 1,
            (false, _) => self.refused += 1,
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.in_time + self.late + self.refused
    }
}

/// The outcomes of the payments that one region's customers scheduled in some period.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Paid {
    /// The local payments, which stay within the region.
    pub at_home: Fates,
    /// The payments to other regions.
    pub abroad: Fates,
}

/// A failure, and the payments that were scheduled while it lasted.
#[derive(Clone, Debug, Serialize)]
pub struct Outage {
    /// A description of the outage.
    pub what: String,
    /// The start of the outage, in seconds since the load began.
    pub from_s: f64,
    /// The end of the outage, in seconds since the load began.
    pub to_s: f64,
    /// The outcomes of each region's payments, in the order of `--regions`.
    pub paid: Vec<Paid>,
}

#[test]
fn failures_have_calm_before_between_and_after_them() {
    let run = Duration::from_nanos(300);
    assert_eq!(plan(Vec::new(), run), []);
    assert_eq!(
        plan(vec![Failure::Deciders], run),
        [(Failure::Deciders, 100..200)]
    );
    assert_eq!(
        plan(vec![Failure::Cut(1), Failure::Deciders], run),
        [(Failure::Cut(1), 60..120), (Failure::Deciders, 180..240)]
    );
}
