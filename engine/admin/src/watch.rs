//! The *watch* takes a reading of the node every second, keeps the recent values, and derives the node's health from
//! them.
//!
//! - The watch reads no clock. The caller passes the time, so tests can simulate it.
//! - A node counts as live unless a core is stuck, because a restart helps neither against lost
//!   peers nor against a full disk.

use std::collections::{BTreeMap, VecDeque};

use node::monitor::Stage;
use node::monitor::Trouble;
use node::telemetry::bank::{Health, NodeReport};
use serde::Serialize;

use crate::histogram::{self, Stages};
use crate::reading::{Counters, NodeReading};
use crate::service::Profile;
use crate::summary::Summary;
use crate::words::{count, ratio};
use crate::{SECOND, kinds, troubles};

/// The time without progress after which a core or a disk counts as stuck. If a core is stuck for
/// `DEAD_NS`, `/live` fails.
pub(crate) const STUCK_NS: u64 = 5 * SECOND;
const DEAD_NS: u64 = 60 * SECOND;
/// The time for which a ready node stays ready after it has lost contact with the majority.
const ALONE_NS: u64 = 5 * SECOND;
/// The time for which a starting node waits for leaderless groups before it reports ready anyway.
const ELECTION_NS: u64 = 10 * SECOND;
/// The number of readings over which rates and histograms are computed. `POINTS_MAX` is the number of
/// points that are kept for the charts.
const WINDOW: usize = 60;
const POINTS_MAX: usize = 900;
const HOUR: u64 = 3_600 * SECOND;

/// The counters of one reading, kept for a minute to compute rates.
#[derive(Debug)]
struct CounterSample {
    at: u64,
    stages: Stages,
    counters: Counters,
    transfers: Option<u64>,
    busy_ns: Vec<u64>,
}

/// The values of one reading that are kept for 15 minutes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Point {
    pub(crate) transfers_per_second: u64,
    /// The requests that this node has answered. A batch of commands is one request.
    pub(crate) requests_per_second: u64,
    pub(crate) leader_changes: u64,
}

/// The overall health, as this node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Verdict {
    Starting,
    Healthy,
    Degraded,
    /// At least one group cannot accept writes.
    Unavailable,
}

#[derive(Debug, Default)]
pub(crate) struct Watch {
    pub(crate) profile: Profile,
    pub(crate) started_wall: u64,
    pub(crate) wall: u64,
    pub(crate) reading: NodeReading,
    /// The latency histograms of the last minute.
    pub(crate) recent: Stages,
    /// The numbers of requests in the last minute that were answered and that were refused as busy.
    pub(crate) recent_requests: (u64, u64),
    pub(crate) points: VecDeque<Point>,
    /// The increase per second of each of the application's counters since the previous reading.
    pub(crate) application_rates: BTreeMap<String, u64>,
    pub(crate) troubles: Vec<Trouble>,
    /// The problem with its tokens or its certificate that the HTTP API reports.
    pub(crate) api_trouble: Option<Trouble>,
    pub(crate) is_stopping: bool,
    /// True once the node has reached a majority and caught up after its start.
    pub(crate) has_caught_up: bool,
    samples: VecDeque<CounterSample>,
    /// The time and the used bytes of the disk for each hour of the last week, newest first.
    disk_hours: VecDeque<(u64, u64)>,
    /// The time at which each current kind of trouble was first detected.
    since: BTreeMap<String, u64>,
    /// True if the node reaches a majority, and the nanoseconds since that last changed.
    majority: (bool, u64),
}

impl Watch {
    pub(crate) fn new(profile: Profile, started_wall: u64) -> Self {
        Self {
            profile,
            started_wall,
            wall: started_wall,
            ..Self::default()
        }
    }

    pub(crate) fn take(&mut self, mut reading: NodeReading, now: u64, wall: u64) {
        // Count at most two seconds, so that cores do not appear stuck after the whole process was
        // paused.
        let passed = self
            .samples
            .back()
            .map_or(0, |sample| now.saturating_sub(sample.at).min(2 * SECOND));
        for (core, before) in reading.cores.iter_mut().zip(&self.reading.cores) {
            if core.heartbeats > 0 && core.heartbeats == before.heartbeats {
                core.silent_ns = before.silent_ns + passed;
            }
        }
        let (up, nodes) = reading.nodes();
        let has_majority =
            reading.is_serving() && (2 * up > nodes || reading.groups.spare_voters >= Some(0));
        self.majority = (
            has_majority,
            if has_majority == self.majority.0 {
                self.majority.1 + passed
            } else {
                0
            },
        );
        self.application_rates = self.rates_until(&reading, now);
        (self.reading, self.wall) = (reading, wall);
        self.has_caught_up |= self.absent().is_none();
        self.remember(now);
        let found = troubles::find(self);
        self.since
            .retain(|what, _| found.iter().any(|(trouble, _)| trouble.what == *what));
        self.troubles.clear();
        for (mut trouble, after_seconds) in found {
            let lasted = now.saturating_sub(*self.since.entry(trouble.what.clone()).or_insert(now));
            trouble.since_ns.get_or_insert(wall.saturating_sub(lasted));
            if lasted >= after_seconds * SECOND {
                self.troubles.push(trouble);
            }
        }
        self.troubles.sort_by_key(crate::summary::urgency);
    }

    fn remember(&mut self, now: u64) {
        let reading = &mut self.reading;
        if self.has_caught_up
            && self
                .disk_hours
                .front()
                .is_none_or(|(at, _)| now >= at + HOUR)
        {
            self.disk_hours.truncate(7 * 24);
            self.disk_hours.push_front((now, reading.disk.used_bytes));
        }
        if self.samples.len() > WINDOW {
            self.samples.pop_front();
        }
        // Transfers that are recovered from the disk or fetched from peers do not count as load.
        let transfers =
            (self.has_caught_up && reading.groups.fetching == 0).then(|| reading.transfers());
        self.samples.push_back(CounterSample {
            at: now,
            stages: reading.stages,
            counters: reading.counters,
            transfers,
            busy_ns: reading.cores.iter().map(|core| core.busy_ns).collect(),
        });
        let (first, counters) = (&self.samples[0], reading.counters);
        self.recent = reading.stages;
        histogram::combine(&mut self.recent, &first.stages, u64::wrapping_sub);
        self.recent_requests = (
            counters
                .requests_answered
                .saturating_sub(first.counters.requests_answered),
            counters
                .requests_busy
                .saturating_sub(first.counters.requests_busy),
        );
        for (at, core) in reading.cores.iter_mut().enumerate() {
            let busy = core
                .busy_ns
                .saturating_sub(first.busy_ns.get(at).copied().unwrap_or(0));
            core.busy_ratio = ratio(busy, now.saturating_sub(first.at)).min(1.0);
        }
        let counted = self
            .samples
            .iter()
            .rev()
            .take(3)
            .map_while(|sample| Some((sample.at, sample.transfers?)));
        let transfers_per_second = counted.last().map_or(0, |(at, before)| {
            per_second([before, reading.transfers()], now.saturating_sub(at))
        });
        let requests_per_second = self.samples.iter().nth_back(1).map_or(0, |before| {
            let counts = [before.counters, counters].map(|it| it.requests_answered);
            per_second(counts, now.saturating_sub(before.at))
        });
        if self.points.len() == POINTS_MAX {
            self.points.pop_front();
        }
        self.points.push_back(Point {
            transfers_per_second,
            requests_per_second,
            leader_changes: counters.leader_changes,
        });
    }

    /// Returns the rates of the application's counters between the last reading and the next one.
    fn rates_until(&self, next: &NodeReading, now: u64) -> BTreeMap<String, u64> {
        let rate = |(name, value): (&String, &u64)| {
            let before = self.reading.application.as_ref()?.counters.get(name)?;
            let nanos = now.saturating_sub(self.samples.back()?.at);
            Some((name.clone(), per_second([*before, *value], nanos)))
        };
        let counters = next.application.iter().flat_map(|it| &it.counters);
        counters.filter_map(rate).collect()
    }

    /// Estimates the days until the disk is full at its recent rate of growth. Returns `None` with
    /// less than a day of measurements, or if the usage has not grown.
    pub(crate) fn disk_days_left(&self) -> Option<u64> {
        let (last, first) = (self.disk_hours.front()?, self.disk_hours.back()?);
        let (days, grown) = (
            ratio(last.0 - first.0, 24 * HOUR),
            last.1.saturating_sub(first.1),
        );
        (days >= 1.0 && grown > 0)
            .then(|| (days * ratio(self.reading.disk.free_bytes(), grown)) as u64)
    }

    /// Describes the first core that has sent no report for `limit_ns`, if there is one.
    pub(crate) fn silent_core(&self, limit_ns: u64) -> Option<String> {
        let (core, found) = self
            .reading
            .cores
            .iter()
            .enumerate()
            .find(|(_, core)| core.is_silent_for(limit_ns))?;
        Some(format!(
            "core {core} has done nothing for {} s",
            found.silent_ns / SECOND
        ))
    }

    /// Returns the reason why the process should be restarted, or `None` if it is live.
    pub(crate) fn dead(&self) -> Option<String> {
        self.silent_core(DEAD_NS)
    }

    /// Returns the reason why the node should get no requests and a rolling upgrade should wait, or
    /// `None` if the node is ready.
    pub(crate) fn unready(&self) -> Option<String> {
        let stalled = self.reading.groups.stalled;
        let stalls = || format!("writes do not succeed in {}", count(stalled, "group"));
        let refuses_clients = self
            .api_trouble
            .as_ref()
            .is_some_and(|trouble| trouble.is_failure);
        let refuses =
            || "the HTTP API lacks the identity provider's keys or a valid certificate".to_owned();
        self.absent()
            .or_else(|| (stalled > 0).then(stalls))
            .or_else(|| self.hanging_disk())
            .or_else(|| refuses_clients.then(refuses))
    }

    /// Describes a disk that has completed no write for [`STUCK_NS`]. A lagging follower on such a disk gets no
    /// entries, so the follower's own check for a stalled group would not fire.
    fn hanging_disk(&self) -> Option<String> {
        let troubles = self.reading.troubles.iter();
        let slow = troubles.filter(|trouble| trouble.what == kinds::DISK_SLOW);
        let since = slow.filter_map(|trouble| trouble.since_ns).min()?;
        let lasted = self.wall.saturating_sub(since);
        (lasted >= STUCK_NS)
            .then(|| format!("the disk has completed no write for {} s", lasted / SECOND))
    }

    fn unfounded(&self) -> Option<&Trouble> {
        let mut troubles = self.reading.troubles.iter();
        troubles.find(|trouble| trouble.what == kinds::NOT_FOUNDED)
    }

    /// If the node does not take part in the cluster, returns the reason. The state of its groups is not considered.
    fn absent(&self) -> Option<String> {
        let ((has_majority, lasted), (behind, leaderless)) =
            (self.majority, self.reading.groups.catching_up);
        let behind = behind - if lasted >= ELECTION_NS { leaderless } else { 0 };
        if self.is_stopping {
            Some("the node is stopping".to_owned())
        } else if !self.reading.is_serving() {
            Some("the node is reading its log".to_owned())
        } else if !has_majority && (lasted >= ALONE_NS || !self.has_caught_up) {
            let (up, nodes) = self.reading.nodes();
            Some(format!("the node reaches only {up} of {nodes} nodes"))
        } else if let Some(unfounded) = self.unfounded() {
            Some(unfounded.text.clone())
        } else if behind > 0 && !self.has_caught_up {
            Some(format!(
                "the node is catching up in {}",
                count(behind, "group")
            ))
        } else {
            self.silent_core(STUCK_NS)
        }
    }

    /// Returns the number of further nodes that may fail. It is negative if too many have failed.
    pub(crate) fn failures_tolerated(&self) -> Option<i32> {
        // Subtract one if a core is stuck, because its last report still counts this node as a working
        // voter.
        Some(self.reading.groups.spare_voters? - i32::from(self.silent_core(STUCK_NS).is_some()))
    }

    pub(crate) fn verdict(&self) -> Verdict {
        self.verdict_if(self.troubles.iter().any(|trouble| trouble.is_failure))
    }

    /// Returns the verdict without the troubles that concern other regions. Otherwise one region that
    /// is down would make all regions count as degraded.
    pub(crate) fn own_verdict(&self) -> Verdict {
        self.verdict_if(self.own_troubles().any(|trouble| trouble.is_failure))
    }

    fn own_troubles(&self) -> impl Iterator<Item = &Trouble> {
        (self.troubles.iter()).filter(|trouble| !kinds::concerns_other_regions(&trouble.what))
    }

    /// Fills in the node's report for other regions.
    pub(crate) fn describe(&self, report: &mut NodeReport) {
        let summary = self.summary();
        report.health = match self.own_verdict() {
            Verdict::Starting => Health::Unknown,
            Verdict::Healthy => Health::Healthy,
            Verdict::Degraded => Health::Degraded,
            Verdict::Unavailable => Health::Unavailable,
        };
        report.troubles = self
            .own_troubles()
            .map(|trouble| trouble.what.clone())
            .collect();
        report.troubles.dedup();
        report.leads = self.reading.led_by(summary.node);
        (report.version, report.site) = (summary.version, summary.location);
        (report.coordinates, report.round_trips_ns) = (summary.coordinates, summary.round_trips_ns);
    }

    fn verdict_if(&self, has_failure: bool) -> Verdict {
        let is_halted = (self.troubles.iter()).any(|trouble| kinds::halts(&trouble.what));
        match has_failure {
            true if is_halted || self.failures_tolerated().is_some_and(i32::is_negative) => {
                Verdict::Unavailable
            }
            true => Verdict::Degraded,
            false if self.has_caught_up => Verdict::Healthy,
            false => Verdict::Starting,
        }
    }

    pub(crate) fn summary(&self) -> Summary {
        let reading = &self.reading;
        let round_trips = reading
            .peers
            .iter()
            .filter_map(|(node, peer)| Some((*node, peer.round_trip_ns?)));
        Summary {
            node: reading.identity.node,
            version: self.profile.version.to_owned(),
            location: self.profile.location.clone(),
            coordinates: self.profile.coordinates,
            ready: self.unready().is_none(),
            transfers_per_second: self
                .points
                .back()
                .map_or(0, |point| point.transfers_per_second),
            request_p99_ns: histogram::quantile(&self.recent[Stage::Server as usize], 0.99),
            busy_ratio: reading
                .cores
                .iter()
                .map(|core| core.busy_ratio)
                .fold(0.0, f64::max),
            disk_used_ratio: reading.disk.ratio(),
            round_trips_ns: round_trips.collect(),
            troubles: self.troubles.clone(),
            stages: self.recent.to_vec(),
        }
    }
}

/// Returns the rate of a counter, given its values at the start and at the end of an interval of `nanos` nanoseconds.
fn per_second(counts: [u64; 2], nanos: u64) -> u64 {
    (ratio(counts[1].saturating_sub(counts[0]), nanos) * SECOND as f64).round() as u64
}

#[cfg(test)]
mod tests;
