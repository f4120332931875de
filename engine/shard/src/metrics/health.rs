//! Measures a core's own health and reports it to the peers, so that an unhealthy core can give up
//! its leaderships.
//!
//! - At every heartbeat the core measures two delays: how late the heartbeat is (a sign of too little processor time),
//!   and how long the log's durable writes took. It uses the median over the last heartbeats, so that a single pause
//!   moves no leader.
//! - A core counts as unhealthy only in comparison with a much healthier one. If all are equally
//!   slow, moving leaders gains nothing.
//! - A core that has handed over its leaderships keeps reporting its poor health for a while, and
//!   for twice as long each time (exponential backoff). Without a leader's load it would otherwise
//!   seem to recover at once, and get the leaderships back.

use machine::ids::Time;
use net::envelope::Fitness;

use crate::metrics::outages::{Links, Outages};

/// The number of recent heartbeats over which the median is taken.
const HEARTBEATS: usize = 16;
/// The delay in milliseconds below which a core never counts as slow.
const DELAY_MS_MIN: u8 = 25;
/// Another node takes over leaderships only if its delay is smaller than this node's by this factor.
const BETTER: u8 = 4;
/// The cap on a single measured delay, in nanoseconds.
const DELAY_NS_MAX: u64 = 1_000_000_000;
/// The minimum time in nanoseconds for which a core keeps reporting its poor health after it handed
/// over leaderships. `REPORTED_NS_MAX` is the maximum.
const REPORTED_NS_MIN: u64 = 300_000_000_000;
const REPORTED_NS_MAX: u64 = 16 * REPORTED_NS_MIN;
const MILLISECOND: u64 = 1_000_000;

/// A ring buffer with the most recent measurements of one delay, in milliseconds.
#[derive(Debug, Default)]
struct Recent {
    all: [u8; HEARTBEATS],
    next: usize,
}

impl Recent {
    fn take(&mut self, nanos: u64) {
        let millis = nanos.min(DELAY_NS_MAX) / MILLISECOND;
        self.all[self.next] = u8::try_from(millis).unwrap_or(u8::MAX);
        self.next = (self.next + 1) % HEARTBEATS;
    }

    fn median(&self) -> u8 {
        let mut sorted = self.all;
        sorted.sort_unstable();
        sorted[HEARTBEATS / 2]
    }
}

/// The health measurements of one shard.
#[derive(Debug, Default)]
pub(crate) struct Health {
    lateness: Recent,
    writes: Recent,
    /// The number of log writes that completed since the last heartbeat, and their total duration
    /// in nanoseconds.
    ended: (u64, u64),
    /// The time since which writes have been in flight without any of them completing.
    waits_since: Option<Time>,
    pub(crate) outages: Outages,
    /// The overall state of this node's links to its peers, and the number of those links. If the state
    /// is bad, the node reports every link as unsteady.
    links: (Links, u8),
    /// The health at the last handover of leaderships, and the time until which it is still
    /// reported. `reported_ns` is the length of that period.
    reported: Option<(Fitness, Time)>,
    reported_ns: u64,
    is_leaving: bool,
    /// True if this core cannot do some part of a leader's work, in which case other nodes should
    /// lead.
    pub(crate) is_impaired: bool,
    /// The number of consecutive heartbeats at which some peer was much healthier.
    worse_for: usize,
}

impl Health {
    /// Records the duration of one durable write to the log.
    pub(crate) fn wrote(&mut self, nanos: u64) {
        self.ended.0 += 1;
        self.ended.1 = self.ended.1.saturating_add(nanos);
        self.waits_since = None;
    }

    /// Takes the measurements of one heartbeat, which came `late_ns` after it was due. `is_writing`
    /// says whether the log has writes in flight.
    pub(crate) fn heartbeat(
        &mut self,
        late_ns: u64,
        is_writing: bool,
        links: Links,
        peers: usize,
        now: Time,
    ) {
        self.lateness.take(late_ns);
        let (count, nanos) = std::mem::take(&mut self.ended);
        if let Some(mean) = nanos.checked_div(count) {
            self.writes.take(mean);
        } else if is_writing {
            // A hung disk never completes a slow write, so the time spent waiting counts as the
            // measurement.
            let since = *self.waits_since.get_or_insert(now);
            self.writes.take(now.since(since));
        } else {
            self.waits_since = None;
        }
        // Stay below the value that is reserved for a node which is shutting down.
        let most = usize::from(Fitness::LEAVING - 1);
        self.links = (links, peers.min(most) as u8);
        self.reported = self.reported.filter(|&(_, until)| now < until);
    }

    /// Returns the health as currently measured.
    pub(crate) fn measured(&self) -> Fitness {
        let delay_ms = match self.is_impaired {
            true => u8::MAX,
            false => self.lateness.median().max(self.writes.median()),
        };
        Fitness {
            delay_ms,
            unsteady_links: self.links_from(Links::Lacking),
        }
    }

    /// Returns the number of links to report as unsteady: all of this node's links if their overall
    /// state is `bad` or worse, and otherwise 0.
    fn links_from(&self, bad: Links) -> u8 {
        if self.links.0 >= bad { self.links.1 } else { 0 }
    }

    /// Returns the health to send with the next heartbeats. After a recent outage or handover, and during shutdown, the
    /// reported health is worse than the measured health.
    pub(crate) fn fitness(&self) -> Fitness {
        let measured = self.measured();
        if self.is_leaving {
            let unsteady_links = Fitness::LEAVING;
            return Fitness {
                unsteady_links,
                ..measured
            };
        }
        let reported = self
            .reported
            .map_or(Fitness::default(), |(reported, _)| reported);
        Fitness {
            delay_ms: measured.delay_ms.max(reported.delay_ms),
            unsteady_links: self
                .links_from(Links::Doubtful)
                .max(reported.unsteady_links),
        }
    }

    /// Returns whether this core should hand over its leaderships. Call it at every heartbeat.
    /// `is_worse` says whether some peer is much healthier, and is `None` if no peer is reachable.
    ///
    /// The difference has to last for several heartbeats, because the peers' values are a heartbeat
    /// old and a common cause may affect the nodes one after the other. A flapping node cannot wait as
    /// long, because its links work only briefly.
    pub(crate) fn is_unwell(&mut self, is_worse: Option<bool>) -> bool {
        self.worse_for = match is_worse {
            Some(true) => self.worse_for + 1,
            Some(false) => 0,
            None => self.worse_for,
        };
        let needed = if self.links.0 == Links::Flapping {
            2
        } else {
            HEARTBEATS / 2
        };
        self.worse_for >= needed
    }

    /// Records that the node is shutting down, so that peers transfer no leadership to it.
    pub(crate) fn leaves(&mut self) {
        self.is_leaving = true;
    }

    /// Records that this core hands over its leaderships because of poor health. The core keeps reporting that health,
    /// `fitness`, for a while.
    pub(crate) fn gave_up(&mut self, fitness: Fitness, now: Time) {
        if self.reported.is_none() {
            self.reported_ns = (2 * self.reported_ns).clamp(REPORTED_NS_MIN, REPORTED_NS_MAX);
        }
        let before = self
            .reported
            .map_or(Fitness::default(), |(reported, _)| reported);
        let reported = Fitness {
            delay_ms: fitness.delay_ms.max(before.delay_ms),
            unsteady_links: fitness.unsteady_links.max(before.unsteady_links),
        };
        self.reported = Some((reported, now.plus(self.reported_ns)));
    }
}

/// Returns whether a node has unstable links to more than half of its `peers`, which makes it unfit
/// to lead.
pub(crate) const fn lacks_links(of: Fitness, peers: usize) -> bool {
    2 * of.unsteady_links as usize > peers
}

/// Returns whether a node with the health `to` may receive a leadership from a node with the health `by`, when the
/// transfer serves only to balance the load.
pub(crate) fn may_be_offered(to: Fitness, by: Fitness, peers: usize) -> bool {
    let is_quick = to.delay_ms < DELAY_MS_MIN || to.delay_ms <= by.delay_ms;
    is_quick && !lacks_links(to, peers)
}

/// Returns whether a node with the health `one` is so much worse off than a node with the health
/// `other` that the other should lead.
pub(crate) fn is_unwell_beside(one: Fitness, other: Fitness, peers: usize) -> bool {
    if other.unsteady_links == Fitness::LEAVING {
        return false;
    }
    let is_slow = |one: Fitness, other: Fitness| {
        one.delay_ms >= DELAY_MS_MIN && one.delay_ms / BETTER >= other.delay_ms
    };
    if lacks_links(one, peers) != lacks_links(other, peers) {
        return lacks_links(one, peers) && !is_slow(other, one);
    }
    is_slow(one, other)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEARTBEAT_NS: u64 = 125 * MILLISECOND;

    fn fitness(delay_ms: u8, unsteady_links: u8) -> Fitness {
        Fitness {
            delay_ms,
            unsteady_links,
        }
    }

    /// Simulates `count` heartbeats, each of which is `late_ms` milliseconds late.
    fn heartbeats(health: &mut Health, now: &mut Time, count: u64, late_ms: u64) {
        for _ in 0..count {
            *now = now.plus(HEARTBEAT_NS);
            health.heartbeat(late_ms * MILLISECOND, false, Links::Steady, 2, *now);
        }
    }

    #[test]
    fn a_pause_is_no_illness_and_lasting_lateness_is() {
        let (mut health, mut now) = (Health::default(), Time(0));
        heartbeats(&mut health, &mut now, 20, 0);
        heartbeats(&mut health, &mut now, 1, 900);
        assert_eq!(health.fitness(), fitness(0, 0));
        heartbeats(&mut health, &mut now, 10, 60);
        assert_eq!(health.fitness(), fitness(60, 0));
    }

    #[test]
    fn a_disk_that_answers_nothing_is_as_slow_as_one_that_answers_late() {
        let (mut silent, mut late) = (Health::default(), Health::default());
        for heartbeat in 1..=20 {
            let now = Time(heartbeat * HEARTBEAT_NS);
            late.wrote(200 * MILLISECOND);
            late.heartbeat(0, true, Links::Steady, 2, now);
            silent.heartbeat(0, true, Links::Steady, 2, now);
        }
        assert_eq!(late.fitness(), fitness(200, 0));
        assert_eq!(silent.fitness(), fitness(255, 0));
    }

    #[test]
    fn who_gave_up_says_so_for_a_while_and_longer_the_next_time() {
        let (mut health, mut now) = (Health::default(), Time(0));
        let mut reported_for = |health: &mut Health| {
            let from = now;
            health.gave_up(fitness(60, 0), now);
            while health.fitness().delay_ms == 60 {
                heartbeats(health, &mut now, 1, 0);
            }
            now.since(from) / REPORTED_NS_MIN
        };
        assert_eq!([1, 2, 4].map(|_| reported_for(&mut health)), [1, 2, 4]);
        health.leaves();
        assert_eq!(health.fitness().unsteady_links, Fitness::LEAVING);
    }

    #[test]
    fn only_a_much_better_node_is_to_lead_instead() {
        let check = |one: (u8, u8), other: (u8, u8), expected: bool| {
            let (one, other) = (fitness(one.0, one.1), fitness(other.0, other.1));
            assert_eq!(
                is_unwell_beside(one, other, 2),
                expected,
                "{one:?} {other:?}"
            );
            let both = expected && is_unwell_beside(other, one, 2);
            assert!(!both, "each hands over to the other: {one:?} {other:?}");
        };
        check((60, 0), (5, 0), true);
        check((60, 0), (30, 0), false);
        check((20, 0), (0, 0), false);
        check((0, 2), (0, 1), true);
        check((0, 1), (0, 0), false);
        check((0, 2), (0, 2), false);
        check((0, 2), (90, 1), false);
        check((90, 0), (0, 2), false);
        check((255, 2), (0, Fitness::LEAVING), false);
    }
}
