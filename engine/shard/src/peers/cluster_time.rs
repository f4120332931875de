//! Estimates the time on which a majority of the nodes' clocks agree. A leader uses that time if its own clock is
//! wrong.
//!
//! Each node regularly requests the wall-clock time of its peers. Suppose that a request is sent at
//! the monotonic time 10 and its reply, with the reading W, arrives at 14. The peer's wall clock is
//! then between W - 14 and W - 10 ahead of this node's monotonic clock.
//!
//! - Wall clocks are compared with this node's monotonic clock, so a jump of any wall clock is
//!   noticed at once.
//! - Each reply gives an interval that is as wide as its round trip, and that widens with age. Marzullo's algorithm
//!   finds the range that a majority of the intervals share. Clocks that differ by less than a second count as
//!   agreeing, and each node then uses its own clock.
//! - The clocks of more than half of all nodes must be known, including this one, and a majority of
//!   those must agree. One clock never overrules two. With too few known clocks, a node uses its
//!   own.
//! - After its start, a node timestamps none of a group's entries until its time is confirmed by the clocks of a
//!   majority of the group's voters.
//! - If enough clocks are known but they disagree, the earliest clock is used, because a step forward
//!   can never be undone. Clocks are ignored if they are behind the groups' latest timestamp or behind
//!   the time on which a majority last agreed.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use machine::ids::{NodeId, Time};

use crate::clock::Clock;
use crate::group::replica::Replica;
use crate::mutants::{Mutant, is_planted};

/// The assumed error of each clock, in nanoseconds. Two clocks agree if they differ by less than
/// twice this value.
const TOLERANCE_NS: i128 = 500_000_000;
/// The interval at which the peers' clocks are requested, in nanoseconds.
const REQUEST_INTERVAL_NS: u64 = 1_000_000_000;
/// The time after which a request for a peer's clock counts as lost, in nanoseconds.
const ANSWERED_WITHIN_NS: u64 = 10 * REQUEST_INTERVAL_NS;
/// The assumed maximum drift between two monotonic clocks, as one part in this many.
const DRIFT: i128 = 1_000;
/// The time for which a reading of a peer's clock stays valid, in nanoseconds. It bridges periods
/// in which the peer is unreachable.
const KNOWN_NS: u64 = 600_000_000_000;
/// The number of consecutive checks after which this node's clock is reported as wrong, or as right
/// again. The delay is needed because all clocks may have been set at once while the readings of
/// the peers are still old.
const LOOKS: u32 = 16;
/// The nanoseconds by which the groups' latest timestamp may be ahead of the agreed time before a
/// problem is reported. This is twice the amount by which a leader's clock can be ahead of this node's
/// and still count as agreeing.
const LEAD_NS: u64 = 2_000_000_000;

/// One measurement of a peer's wall clock, which is between `low` and `high` nanoseconds ahead of
/// this node's monotonic clock.
#[derive(Clone, Copy, Debug)]
struct Sample {
    low: i128,
    high: i128,
    at: Time,
}

impl Sample {
    /// Returns the measured interval, widened by the drift that is possible since the measurement.
    fn range(&self, now: Time) -> (i128, i128) {
        let drift = i128::from(now.since(self.at)) / DRIFT;
        (self.low - drift, self.high + drift)
    }
}

#[derive(Clone, Copy, Debug)]
struct PeerClock {
    node: NodeId,
    /// The id of the outstanding request, and the time at which it was sent.
    request: Option<(u64, Time)>,
    sample: Option<Sample>,
}

/// One shard's estimate of the time on which the nodes agree.
#[derive(Debug)]
pub(crate) struct ClusterTime {
    peers: Vec<PeerClock>,
    next_at: Time,
    /// The agreed range of the offset between the wall-clock time and this node's monotonic clock,
    /// in nanoseconds.
    agreed: Option<(i128, i128)>,
    /// The peers whose clocks agree with the time that this node uses. `own_agrees` says whether this node's own clock
    /// agrees with that time.
    agreeing: Vec<NodeId>,
    own_agrees: bool,
    /// True if a clock has become known since the last comparison.
    pub(crate) has_news: bool,
    /// The lower end of the range on which a majority last agreed. It is used to detect a clock
    /// that is behind, since the timestamps of an idle group are too old for that.
    floor: i128,
    /// The number of consecutive checks whose result contradicted `away_since`.
    contradicted: u32,
    /// The time since which this node's clock has differed from the majority's.
    away_since: Option<Time>,
    /// The nanoseconds by which this node's clock is ahead of the majority's. The value is negative
    /// if it is behind.
    away_by: i64,
    /// The latest timestamp that is known from any group of the cluster. All cores of a node share
    /// this value.
    pub(crate) newest: Arc<AtomicU64>,
    /// The nanoseconds by which the latest timestamp was ahead of the agreed time at the last
    /// check.
    pub(crate) lead: u64,
    /// The time since which `lead` has been large enough to be reported as a problem.
    pub(crate) leads_since: Option<Time>,
}

impl ClusterTime {
    pub(crate) fn new(others: impl Iterator<Item = NodeId>) -> Self {
        let peers = others.map(|node| PeerClock {
            node,
            request: None,
            sample: None,
        });
        Self {
            peers: peers.collect(),
            next_at: Time(0),
            agreed: None,
            agreeing: Vec::new(),
            own_agrees: false,
            has_news: true,
            floor: i128::MIN,
            contradicted: 0,
            away_since: None,
            away_by: 0,
            newest: Arc::default(),
            lead: 0,
            leads_since: None,
        }
    }

    /// Records that some group has reached `time`, and returns the latest time that is known from
    /// any group.
    pub(crate) fn observe(&self, time: u64) -> u64 {
        self.newest.fetch_max(time, Ordering::Relaxed).max(time)
    }

    /// Measures how far `newest`, the latest timestamp of any group, is ahead of the agreed time.
    /// `wall` is the reading of this node's own clock.
    pub(crate) fn measure_lead(&mut self, newest: u64, now: Time, wall: u64) {
        let agreed = self.bounds(now);
        let wall = agreed.map_or(wall, |(low, high)| wall.clamp(low, high));
        self.lead = newest.saturating_sub(wall);
        self.leads_since = (self.lead > LEAD_NS).then(|| self.leads_since.unwrap_or(now));
    }

    /// Returns the nanoseconds by which the fastest clock of a peer may be ahead of `wall`.
    pub(crate) fn fastest_peer(&self, now: Time, wall: u64) -> u64 {
        let own = i128::from(wall) - i128::from(now.0);
        let known = self.peers.iter().filter_map(|peer| peer.sample);
        let known = known.filter(|sample| now.since(sample.at) < KNOWN_NS);
        let ahead = known.map(|sample| sample.range(now).1 - own).max();
        ahead.unwrap_or(0).clamp(0, 2 * TOLERANCE_NS) as u64
    }

    /// Adds a node whose clock is included in the comparison from now on.
    pub(crate) fn add(&mut self, node: NodeId) {
        self.peers.append(&mut Self::new([node].into_iter()).peers);
    }

    pub(crate) fn remove(&mut self, node: NodeId) {
        self.peers.retain(|peer| peer.node != node);
    }

    /// Returns whether the peers' clocks should be requested again, and if so schedules the next
    /// round.
    pub(crate) fn is_due(&mut self, now: Time) -> bool {
        let is_due = now >= self.next_at;
        if is_due {
            self.next_at = now.plus(REQUEST_INTERVAL_NS);
        }
        is_due
    }

    /// Returns whether a new request may be sent to this peer, because none is outstanding or the
    /// last one has timed out.
    pub(crate) fn may_request(&self, node: NodeId, now: Time) -> bool {
        let mut peers = self.peers.iter();
        peers.any(|peer| {
            peer.node == node
                && peer
                    .request
                    .is_none_or(|(_, requested_at)| now.since(requested_at) >= ANSWERED_WITHIN_NS)
        })
    }

    /// Records that a request with the id `number` was sent to a peer.
    pub(crate) fn requested(&mut self, node: NodeId, number: u64, now: Time) {
        if let Some(peer) = self.peers.iter_mut().find(|peer| peer.node == node) {
            peer.request = Some((number, now));
        }
    }

    /// Records a peer's reply with the reading of its wall clock. Returns false if no outstanding
    /// request has the id `number`.
    pub(crate) fn answered(&mut self, number: u64, wall: Option<u64>, now: Time) -> bool {
        let is_it = |peer: &&mut PeerClock| peer.request.is_some_and(|(id, _)| id == number);
        let Some(peer) = self.peers.iter_mut().find(is_it) else {
            return false;
        };
        let (Some((_, requested_at)), Some(wall)) = (peer.request.take(), wall) else {
            return true;
        };
        let sample = Sample {
            low: i128::from(wall) - i128::from(now.0),
            high: i128::from(wall) - i128::from(requested_at.0),
            at: now,
        };
        // Keep an older sample if its interval is narrower, unless the new one shows that the clock
        // was set since.
        let known = peer.sample.map(|known| known.range(now));
        let is_news = known.is_none_or(|(low, high)| {
            sample.high - sample.low <= high - low || sample.high < low || high < sample.low
        });
        self.has_news |= known.is_none();
        if is_news {
            peer.sample = Some(sample);
        }
        true
    }

    /// Returns whether this node may write its time into the entries of a replica's group.
    #[inline]
    pub(crate) fn may_stamp(&self, replica: &Replica) -> bool {
        let agrees = |node| match node == replica.raft.id() {
            true => self.own_agrees,
            false => self.agreeing.contains(&node),
        };
        replica.time.is_checked
            || replica.raft.membership().is_majority(agrees)
            || is_planted(Mutant::ClockUncheckedAtStart)
            || is_planted(Mutant::OwnClockBelieved)
    }

    /// Compares the known clocks and updates the agreed time. Returns the range on which a majority
    /// agrees, if there is one. `newest` returns the latest timestamp of any group.
    pub(crate) fn compare(
        &mut self,
        now: Time,
        wall: u64,
        newest: impl FnOnce() -> u64,
    ) -> Option<(i128, i128)> {
        let own = i128::from(wall) - i128::from(now.0);
        let known = self.peers.iter().filter_map(|peer| {
            let sample = peer.sample.filter(|it| now.since(it.at) < KNOWN_NS)?;
            Some((peer.node, sample.range(now)))
        });
        let ranges = Vec::from_iter(known.clone().map(|(_, range)| range).chain([(own, own)]));
        let are_enough = 2 * ranges.len() > self.peers.len() + 1;
        let majority = agreed(&ranges, own).filter(|_| are_enough);
        self.floor = majority.map_or(self.floor, |(low, _)| low);
        self.agreed = match majority {
            None if are_enough => {
                let written = i128::from(newest()) - i128::from(now.0);
                earliest(&ranges, written.max(self.floor))
            }
            _ => majority,
        };
        let used = self.agreed.map_or(own, |(low, high)| own.clamp(low, high));
        let agrees =
            |low: i128, high: i128| (used - used.clamp(low, high)).abs() <= 2 * TOLERANCE_NS;
        let agreeing = known.filter(|(_, (low, high))| agrees(*low, *high));
        self.agreeing = agreeing.map(|(node, _)| node).collect();
        (self.own_agrees, self.has_news) = (agrees(own, own), false);
        majority
    }

    /// Calls [`Self::compare`], and must itself be called once in each heartbeat. Returns true when
    /// this node's clock has become wrong, or right again.
    pub(crate) fn look(&mut self, now: Time, wall: u64, newest: impl FnOnce() -> u64) -> bool {
        let own = i128::from(wall) - i128::from(now.0);
        let (low, high) = self.compare(now, wall, newest).unwrap_or((own, own));
        let away_by = own - own.clamp(low, high);
        self.away_by = away_by.clamp(i64::MIN.into(), i64::MAX.into()) as i64;
        let is_away = away_by != 0;
        if is_away == self.away_since.is_some() {
            self.contradicted = 0;
            return false;
        }
        self.contradicted += 1;
        let is_change = self.contradicted >= LOOKS;
        if is_change {
            self.contradicted = 0;
            self.away_since = is_away.then_some(now);
        }
        is_change
    }

    /// Returns the time since which this node's clock has differed from the majority's, and by how many nanoseconds it
    /// is ahead.
    pub(crate) fn away(&self) -> Option<(Time, i64)> {
        self.away_since.map(|since| (since, self.away_by))
    }

    /// Returns the round-trip time of the best recent sample of a peer's clock, and how far that
    /// clock is ahead of `wall`, both in nanoseconds.
    pub(crate) fn distance(&self, node: NodeId, now: Time, wall: u64) -> Option<(u64, i64)> {
        let Sample { low, high, .. } = self.peers.iter().find(|peer| peer.node == node)?.sample?;
        let ahead = low.midpoint(high) - (i128::from(wall) - i128::from(now.0));
        Some((u64::try_from(high - low).ok()?, i64::try_from(ahead).ok()?))
    }

    /// Returns the clock for a turn of the event loop that began at `now`. Its wall-clock time is
    /// clamped to the agreed range.
    pub(crate) fn clock<'a, C: Clock>(&self, clock: &'a C, now: Time) -> AgreedClock<'a, C> {
        let bounds = self.bounds(now);
        AgreedClock { clock, bounds }
    }

    /// Returns the agreed range of the wall-clock time at `now`.
    fn bounds(&self, now: Time) -> Option<(u64, u64)> {
        let shown = |ahead: i128| {
            let wall = ahead + i128::from(now.0);
            u64::try_from(wall).unwrap_or(if wall < 0 { 0 } else { u64::MAX })
        };
        self.agreed.map(|(low, high)| (shown(low), shown(high)))
    }
}

/// Widens each range by the tolerance, and returns the earliest one that does not end before
/// `floor`.
fn earliest(ranges: &[(i128, i128)], floor: i128) -> Option<(i128, i128)> {
    let widened = |(low, high): &(i128, i128)| (low - TOLERANCE_NS, high + TOLERANCE_NS);
    // An entry's timestamp may be ahead of a correct clock by as much as two agreeing clocks can
    // differ.
    let is_possible = |(_, high): &(i128, i128)| high + 2 * TOLERANCE_NS >= floor;
    ranges.iter().map(widened).filter(is_possible).min()
}

/// Widens each range by the tolerance, and returns an interval that a majority of them share. If there are several such
/// intervals, returns the one closest to `own`.
fn agreed(ranges: &[(i128, i128)], own: i128) -> Option<(i128, i128)> {
    let majority = ranges.len() / 2 + 1;
    // Sort the edges of the ranges. Beginnings come before ends, so that ranges which only touch
    // still overlap.
    let begins = ranges.iter().map(|(low, _)| (low - TOLERANCE_NS, false));
    let ends = ranges.iter().map(|(_, high)| (high + TOLERANCE_NS, true));
    let mut edges: Vec<(i128, bool)> = begins.chain(ends).collect();
    edges.sort_unstable();
    let (mut open, mut since, mut shared) = (0, 0, Vec::new());
    for (at, is_end) in edges {
        if is_end {
            if open == majority {
                shared.push((since, at));
            }
            open -= 1;
        } else {
            open += 1;
            if open == majority {
                since = at;
            }
        }
    }
    let distance = |(low, high): &(i128, i128)| (own - own.clamp(*low, *high)).abs();
    shared.into_iter().min_by_key(distance)
}

/// The clock for one turn of the event loop. It shows the majority's time if this node's wall clock disagrees with the
/// majority.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AgreedClock<'a, C> {
    clock: &'a C,
    /// The agreed range of the wall-clock time when the turn began. It needs no update, because a
    /// turn is much shorter than the tolerance.
    bounds: Option<(u64, u64)>,
}

impl<C: Clock> AgreedClock<'_, C> {
    /// Returns the uncorrected reading of this node's wall clock.
    pub(crate) fn own_wall(&self) -> u64 {
        self.clock.wall()
    }
}

impl<C: Clock> Clock for AgreedClock<'_, C> {
    fn now(&self) -> Time {
        self.clock.now()
    }

    fn thread_ns(&self) -> Option<u64> {
        self.clock.thread_ns()
    }

    fn wall(&self) -> u64 {
        let wall = self.clock.wall();
        match self.bounds {
            Some((low, high)) => wall.clamp(low, high),
            None => wall,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;
    const WALL: u64 = 1_700_000_000 * SECOND;

    #[derive(Clone, Copy)]
    struct Showing(Time, u64);

    impl Clock for Showing {
        fn now(&self) -> Time {
            self.0
        }

        fn wall(&self) -> u64 {
            self.1
        }
    }

    /// Simulates a node and its peers. `own` and `others` say how many seconds their clocks are ahead of the true time.
    /// A peer with `None` does not answer.
    ///
    /// Returns how many seconds ahead the node's timestamps would be, and whether it considers its clock wrong.
    fn judge(own: i64, others: &[Option<i64>]) -> (i64, bool) {
        let nodes = (2..).map(NodeId).take(others.len());
        let mut time = ClusterTime::new(nodes.clone());
        let shows =
            |ahead: i64, at: Time| (WALL + at.0).saturating_add_signed(ahead * SECOND as i64);
        let mut now = Time(5 * SECOND);
        for look in 1..=20 {
            now = now.plus(SECOND);
            for (node, ahead) in nodes.clone().zip(others) {
                let number = look * 100 + u64::from(node.0);
                time.requested(node, number, now);
                let Some(ahead) = ahead else { continue };
                let travelled = Time(now.0 + 40_000_000);
                assert!(time.answered(number, Some(shows(*ahead, now)), travelled));
                assert!(!time.answered(number, Some(0), travelled), "once");
            }
            time.look(
                now.plus(50_000_000),
                shows(own, now.plus(50_000_000)),
                || WALL,
            );
        }
        let now = now.plus(SECOND);
        let clock = Showing(now, shows(own, now));
        let ahead = time.clock(&clock, now).wall() as i64 - (WALL + now.0) as i64;
        (ahead / SECOND as i64, time.away().is_some())
    }

    #[test]
    fn time_is_what_a_majority_shows() {
        for (own, others, expected) in [
            (0, &[Some(0), Some(0)][..], (0, false)),
            // This node's clock is wrong by a day or by years, ahead or behind.
            (86_400, &[Some(0), Some(0)], (0, true)),
            (-900_000_000, &[Some(0), Some(0)], (0, true)),
            // Another node's clock is wrong, or that node is unreachable.
            (0, &[Some(86_400), Some(0)], (0, false)),
            (0, &[Some(0), None], (0, false)),
            // No majority agrees, so the earliest clock is used unless it is behind the last entry.
            (7, &[Some(0), None], (0, false)),
            (7, &[Some(0), Some(3_600)], (0, false)),
            (0, &[Some(86_400), None], (0, false)),
            (0, &[Some(-86_400), None], (0, false)),
            (-86_400, &[Some(0), None], (0, false)),
            (7, &[], (7, false)),
            (7, &[Some(0)], (0, false)),
            (50, &[Some(50), Some(0), Some(0), Some(0)], (0, true)),
            (50, &[Some(50), Some(0), None, Some(0)], (0, false)),
            (50, &[None, Some(0), None, Some(0)], (0, true)),
            (50, &[None, Some(0), None, None], (50, false)),
        ] {
            assert_eq!(judge(own, others), expected, "{own} beside {others:?}");
        }
    }

    #[test]
    fn an_idle_group_does_not_follow_the_only_peer_into_the_past() {
        let mut time = ClusterTime::new([NodeId(2), NodeId(3)].into_iter());
        for (number, shown) in [(1, WALL), (2, WALL - 3_600 * SECOND)] {
            time.requested(NodeId(2), number, Time(0));
            assert!(time.answered(number, Some(shown), Time(0)));
            time.look(Time(0), WALL, || 0);
            assert_eq!(time.clock(&Showing(Time(0), WALL), Time(0)).wall(), WALL);
        }
    }

    #[test]
    fn a_clock_that_is_set_wrong_between_two_looks_is_not_followed() {
        let others = [NodeId(2), NodeId(3)];
        let mut time = ClusterTime::new(others.into_iter());
        for node in others {
            time.requested(node, u64::from(node.0), Time(0));
            assert!(time.answered(u64::from(node.0), Some(WALL), Time(0)));
        }
        assert!(!time.look(Time(0), WALL, || WALL));
        let ahead = Showing(Time(SECOND), WALL + 3_600 * SECOND);
        let shown = time.clock(&ahead, ahead.0).wall();
        assert!(shown.abs_diff(WALL + SECOND) <= 2 * SECOND, "{shown}");
    }
}
