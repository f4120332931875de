//! Tracks which rare events a run reached, and under which faults, to reveal blind spots of the
//! simulator.
//!
//! - The macro `sometimes!` records that a coverage point was reached. All points are declared in
//!   one list, so that the report can show those that were never reached.
//! - A fault counts as active while it lasts, and for at least a second after it was injected.

use std::collections::{BTreeMap, BTreeSet};

use crate::faults::{Kind, named_enum};

/// The minimum time for which a fault counts as active.
const ECHO_NS: u64 = 1_000_000_000;

named_enum! {
    /// A coverage point: a rare event that runs should reach.
    Point;
    /// An election was won.
    Elected "elected",
    /// A leader stepped down.
    Deposed "deposed",
    /// Entries were truncated from the end of a log.
    Cut "log-cut",
    /// A replica commits entries of an earlier term.
    OldTerm "commits-old-terms",
    /// A process started with a torn write at the end of its log.
    TornTail "torn-tail",
    /// A process started with uncommitted entries.
    OpenTail "open-tail",
    /// A process could not start because the disk was full.
    TooFull "too-full-to-start",
    /// A process stopped because its disk failed.
    DiskFailed "disk-failed",
    /// Entries were read back from the log for a lagging follower.
    ReadBack "read-back",
    /// A corrupt block in the log of a running node was repaired in place.
    CorruptionRepaired "corruption-repaired",
    /// Corrupt entries in the log of a running node were superseded by a snapshot.
    CorruptionCovered "corruption-covered",
    /// A log began another segment.
    Rotated "rotated",
    /// The log was too busy to accept an append.
    LogBusy "log-busy",
    /// A write was refused because the disk was full.
    StorageFull "storage-full",
    /// A request was answered "busy".
    Busy "busy",
    /// A peer was disconnected because it did not read.
    DeafPeer "deaf-peer",
    /// Leadership was handed over on purpose.
    Transferred "transferred",
    /// A configuration was changed.
    Reconfigured "reconfigured",
    /// A replica is in a joint configuration.
    Joint "joint",
    /// The outcome of a request was unknown, and it was repeated.
    AskedAgain "asked-again",
    /// A request timed out with an unknown outcome.
    Unknown "unknown-outcome",
    /// A client repeated a request that had already been acknowledged.
    Repeated "repeated",
    /// A part of a log was sealed.
    Sealed "sealed",
    /// A sealed segment replaced earlier sealed segments.
    SealedAnew "sealed-anew",
    /// A receipt in the log confirmed that a file is in the object store.
    Stored "stored",
    /// An upload to the object store failed.
    StoreFailed "store-failed",
    /// Files in the object store were merged.
    StoreJoined "store-joined",
    /// A client read old entries from sealed segments.
    ToldFromFiles "told-from-files",
    /// A client read old entries from the object store.
    ToldFromStore "told-from-store",
    /// A group has the voters that an operator requested, including nodes with new ids.
    Redrawn "voters-redrawn",
    /// A group is moving to a set of voters that is disjoint from its previous one.
    Moved "group-moved",
    /// A quorum answered a read while its group had no leader.
    ReadWithoutLeader "read-without-leader",
}

/// The coverage of one run, or of several merged runs.
#[derive(Clone, Debug, Default)]
pub struct Coverage {
    /// The time until which each kind of fault counts as active.
    until: BTreeMap<Kind, u64>,
    reached: BTreeMap<Point, u64>,
    pairs: BTreeSet<(Point, Kind)>,
}

impl Coverage {
    /// Records that a fault was injected at `now` and lasts for `lasts_ns`.
    pub(crate) fn struck(&mut self, kind: Kind, now: u64, lasts_ns: u64) {
        let until = self.until.entry(kind).or_default();
        *until = (*until).max(now + lasts_ns.max(ECHO_NS));
    }

    /// Returns the time until which faults of this kind count as active.
    #[must_use]
    pub(crate) fn counts_until(&self, kind: Kind) -> Option<u64> {
        self.until.get(&kind).copied()
    }

    /// Records that a point was reached, together with the faults that are active.
    pub(crate) fn reached(&mut self, point: Point, now: u64) {
        *self.reached.entry(point).or_default() += 1;
        let active = self.until.iter().filter(|(_, until)| **until >= now);
        self.pairs.extend(active.map(|(kind, _)| (point, *kind)));
    }

    /// Merges the coverage of another run into this one.
    pub(crate) fn join(&mut self, other: &Self) {
        for (point, count) in &other.reached {
            *self.reached.entry(*point).or_default() += count;
        }
        self.pairs.extend(&other.pairs);
    }

    /// Returns how often a point was reached.
    #[must_use]
    pub(crate) fn count(&self, point: Point) -> u64 {
        self.reached.get(&point).copied().unwrap_or(0)
    }

    /// Returns how often each point was reached, by name.
    #[must_use]
    pub fn counts(&self) -> BTreeMap<&'static str, u64> {
        let count = |point: &Point| self.count(*point);
        Point::ALL
            .iter()
            .map(|point| (point.name(), count(point)))
            .collect()
    }

    /// Returns the pairs of a point and one of these fault kinds that never occurred together.
    #[must_use]
    pub(crate) fn never(&self, kinds: &[Kind]) -> Vec<(Point, Kind)> {
        let all = Point::ALL
            .iter()
            .flat_map(|point| kinds.iter().map(move |kind| (*point, *kind)));
        all.filter(|pair| !self.pairs.contains(pair)).collect()
    }
}

/// Records that a coverage point was reached. The form is `sometimes!(coverage, Point, now)`,
/// optionally preceded by a condition and `=>`.
macro_rules! sometimes {
    ($coverage:expr, $point:ident, $now:expr) => {
        $coverage.reached($crate::coverage::Point::$point, $now)
    };
    ($coverage:expr, $condition:expr => $point:ident, $now:expr) => {
        if $condition {
            sometimes!($coverage, $point, $now);
        }
    };
}
pub(crate) use sometimes;
