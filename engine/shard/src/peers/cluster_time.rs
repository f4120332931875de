//! The time of the majority's clocks. Leaders write it into entries if their own clock differs from it.
//!
//! ```text
//! asked at 10 .. the peer's wall clock shows W .. answered at 14:  it is W - 14 to W - 10 ahead of this node's monotonic clock
//! ```
//!
//! - Wall clocks are compared with this node's monotonic clock, so that a step of either wall clock shows at once.
//! - Each answer is a range, as wide as the question travelled, and wider as it grows old (Marzullo's algorithm finds what
//!   most ranges share). Clocks that differ by less than a second agree, and each node then uses its own.
//! - More than half of all nodes must be known, this one included, and most of these must agree: one clock never overrules two.
//! - If enough are known and they disagree, the earliest clock counts that is neither behind the groups' own time nor behind
//!   the last majority's: a step forward can never be taken back. With too few, a node uses its own clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use raft::ids::{NodeId, Time};

use crate::clock::Clock;

/// The assumed error of each clock: two that differ by less than twice this agree.
const TOLERANCE_NS: i128 = 500_000_000;
/// How often the others are asked.
const ASKED_EVERY_NS: u64 = 1_000_000_000;
/// An answer that takes longer does not come.
const ANSWERED_WITHIN_NS: u64 = 10 * ASKED_EVERY_NS;
/// The maximum drift between two monotonic clocks: one part in this many.
const DRIFT: i128 = 1_000;
/// An answer counts for so long: until then a node that cannot be reached is known well enough.
const KNOWN_NS: u64 = 600_000_000_000;
/// The clock is reported as wrong, or right again, after this many checks in a row, because all clocks may have been set
/// at once and the others' answers may be old.
const LOOKS: u32 = 16;

/// The result of one request: a peer's wall clock is ahead of this node's monotonic one by `low` to `high`.
#[derive(Clone, Copy, Debug)]
struct Sample {
    low: i128,
    high: i128,
    at: Time,
}

impl Sample {
    /// What it says now.
    fn range(&self, now: Time) -> (i128, i128) {
        let drift = i128::from(now.since(self.at)) / DRIFT;
        (self.low - drift, self.high + drift)
    }
}

#[derive(Clone, Copy, Debug)]
struct PeerClock {
    node: NodeId,
    /// The question under way: its number, and when it was asked.
    asked: Option<(u64, Time)>,
    sample: Option<Sample>,
}

/// One per shard.
#[derive(Debug)]
pub(crate) struct ClusterTime {
    peers: Vec<PeerClock>,
    next_at: Time,
    /// How far the wall clock may be ahead of the monotonic one, according to a majority.
    agreed: Option<(i128, i128)>,
    /// The lower end of what the last majority agreed on. An idle group's own time is too old to expose a late clock.
    floor: i128,
    /// Looks in a row that contradict `away_since`.
    contradicted: u32,
    /// Since when this node's clock differs from the majority's.
    away_since: Option<Time>,
    /// How far, ns: ahead if positive.
    away_by: i64,
    /// The latest time in any group of the cluster, as far as it is known. The cores of a node share it.
    pub(crate) newest: Arc<AtomicU64>,
}

impl ClusterTime {
    /// For a cluster with these other nodes.
    pub(crate) fn new(others: impl Iterator<Item = NodeId>) -> Self {
        let peers = others.map(|node| PeerClock {
            node,
            asked: None,
            sample: None,
        });
        Self {
            peers: peers.collect(),
            next_at: Time(0),
            agreed: None,
            floor: i128::MIN,
            contradicted: 0,
            away_since: None,
            away_by: 0,
            newest: Arc::default(),
        }
    }

    /// Some group has this time. Returns the latest that is known.
    pub(crate) fn heard_of(&self, time: u64) -> u64 {
        self.newest.fetch_max(time, Ordering::Relaxed).max(time)
    }

    /// The node's clock counts from here on.
    pub(crate) fn add(&mut self, node: NodeId) {
        self.peers.append(&mut Self::new([node].into_iter()).peers);
    }

    pub(crate) fn remove(&mut self, node: NodeId) {
        self.peers.retain(|peer| peer.node != node);
    }

    /// Is it time to ask the others again?
    pub(crate) fn is_due(&mut self, now: Time) -> bool {
        let is_due = now >= self.next_at;
        if is_due {
            self.next_at = now.plus(ASKED_EVERY_NS);
        }
        is_due
    }

    /// No question to this peer is under way, or its answer is not to be expected any more.
    pub(crate) fn may_ask(&self, node: NodeId, now: Time) -> bool {
        let mut peers = self.peers.iter();
        peers.any(|peer| {
            peer.node == node
                && peer
                    .asked
                    .is_none_or(|(_, asked_at)| now.since(asked_at) >= ANSWERED_WITHIN_NS)
        })
    }

    /// A peer was asked.
    pub(crate) fn asked(&mut self, node: NodeId, number: u64, now: Time) {
        if let Some(peer) = self.peers.iter_mut().find(|peer| peer.node == node) {
            peer.asked = Some((number, now));
        }
    }

    /// Takes the reading of a peer's wall clock; false if it was not requested under this number.
    pub(crate) fn answered(&mut self, number: u64, wall: Option<u64>, now: Time) -> bool {
        let is_it = |peer: &&mut PeerClock| peer.asked.is_some_and(|(asked, _)| asked == number);
        let Some(peer) = self.peers.iter_mut().find(is_it) else {
            return false;
        };
        let (Some((_, asked_at)), Some(wall)) = (peer.asked.take(), wall) else {
            return true;
        };
        let sample = Sample {
            low: i128::from(wall) - i128::from(now.0),
            high: i128::from(wall) - i128::from(asked_at.0),
            at: now,
        };
        // An older answer that was faster is more exact, unless the clock was set since.
        let known = peer.sample.map(|known| known.range(now));
        let is_news = known.is_none_or(|(low, high)| {
            sample.high - sample.low <= high - low || sample.high < low || high < sample.low
        });
        if is_news {
            peer.sample = Some(sample);
        }
        true
    }

    /// Compares the clocks. Returns true when this node's own becomes wrong, or right again. `newest` gives the latest
    /// time in any group.
    pub(crate) fn look(&mut self, now: Time, wall: u64, newest: impl FnOnce() -> u64) -> bool {
        let own = i128::from(wall) - i128::from(now.0);
        let known = self.peers.iter().filter_map(|peer| peer.sample);
        let known = known.filter(|sample| now.since(sample.at) < KNOWN_NS);
        let peers = known.map(|sample| sample.range(now));
        let ranges: Vec<(i128, i128)> = peers.chain([(own, own)]).collect();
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
        let (low, high) = majority.unwrap_or((own, own));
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

    /// Since when this node's clock differs from the majority's, and by how many nanoseconds; positive if it is ahead.
    pub(crate) fn away(&self) -> Option<(Time, i64)> {
        self.away_since.map(|since| (since, self.away_by))
    }

    /// The round trip of a peer's best recent answer, and how far its clock is ahead of `wall`, in nanoseconds.
    pub(crate) fn distance(&self, node: NodeId, now: Time, wall: u64) -> Option<(u64, i64)> {
        let Sample { low, high, .. } = self.peers.iter().find(|peer| peer.node == node)?.sample?;
        let ahead = low.midpoint(high) - (i128::from(wall) - i128::from(now.0));
        Some((u64::try_from(high - low).ok()?, i64::try_from(ahead).ok()?))
    }

    /// The wall clock of a turn that began at `now`.
    pub(crate) fn clock<'a, C: Clock>(&self, clock: &'a C, now: Time) -> AgreedClock<'a, C> {
        let shown = |ahead: i128| {
            let wall = ahead + i128::from(now.0);
            u64::try_from(wall).unwrap_or(if wall < 0 { 0 } else { u64::MAX })
        };
        let bounds = self.agreed.map(|(low, high)| (shown(low), shown(high)));
        AgreedClock { clock, bounds }
    }
}

/// The earliest of these ranges, with the tolerance around it, that does not end before `floor`.
fn earliest(ranges: &[(i128, i128)], floor: i128) -> Option<(i128, i128)> {
    let widened = |(low, high): &(i128, i128)| (low - TOLERANCE_NS, high + TOLERANCE_NS);
    // Entries may be ahead of a right clock by what another one that agreed with it showed.
    let is_possible = |(_, high): &(i128, i128)| high + 2 * TOLERANCE_NS >= floor;
    ranges.iter().map(widened).filter(is_possible).min()
}

/// What most of these ranges share, each with the tolerance around it: the part that is closest to `own`.
fn agreed(ranges: &[(i128, i128)], own: i128) -> Option<(i128, i128)> {
    let majority = ranges.len() / 2 + 1;
    // Where ranges begin and end, in order; one that begins where another one ends still meets it.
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

/// The clock of a turn. If this node's wall clock differs from the majority's, it shows the majority's.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AgreedClock<'a, C> {
    clock: &'a C,
    /// As the turn began. Turns are short beside the tolerance.
    bounds: Option<(u64, u64)>,
}

impl<C: Clock> AgreedClock<'_, C> {
    /// The reading of this node's own wall clock.
    pub(crate) fn own_wall(&self) -> u64 {
        self.clock.wall()
    }
}

impl<C: Clock> Clock for AgreedClock<'_, C> {
    fn now(&self) -> Time {
        self.clock.now()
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

    /// A node whose peers' clocks are this many seconds ahead of the right time, after some checks; `None` does not
    /// answer. Returns the time that it would write into an entry, in seconds ahead, and whether it considers its clock
    /// wrong.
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
                time.asked(node, number, now);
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
            // This node is wrong, by a day or by years, ahead or behind.
            (86_400, &[Some(0), Some(0)], (0, true)),
            (-900_000_000, &[Some(0), Some(0)], (0, true)),
            // Another one is, or cannot be reached.
            (0, &[Some(86_400), Some(0)], (0, false)),
            (0, &[Some(0), None], (0, false)),
            // No majority agrees: the earliest clock counts, unless it is before the last entry.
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
            time.asked(NodeId(2), number, Time(0));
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
            time.asked(node, u64::from(node.0), Time(0));
            assert!(time.answered(u64::from(node.0), Some(WALL), Time(0)));
        }
        assert!(!time.look(Time(0), WALL, || WALL));
        let ahead = Showing(Time(SECOND), WALL + 3_600 * SECOND);
        let shown = time.clock(&ahead, ahead.0).wall();
        assert!(shown.abs_diff(WALL + SECOND) <= 2 * SECOND, "{shown}");
    }
}
