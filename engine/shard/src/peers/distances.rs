//! Tracks the round-trip times between all nodes of a geographically spread cluster, to find the
//! leader that would commit fastest.
//!
//! - A link counts as *long* only if its round trip has never been short, so load alone cannot make a link count as
//!   long. Without a long link, the nodes exchange no measurements.
//! - A node hands over a group for lower latency only after it has led the group for five minutes,
//!   so noisy measurements cannot make the leadership flap.

use std::collections::BTreeMap;

use machine::ids::{NodeId, Term, Time};
use raft::membership::Membership;

const SECOND: u64 = 1_000_000_000;
/// The round-trip time from which a link counts as long, in nanoseconds.
const LONG_NS: u64 = 2_000_000;
/// The round-trip time below which two nodes count as being at the same site, in nanoseconds.
pub(crate) const SITE_NS: u64 = 1_000_000;
/// The interval at which the peers' round-trip times are requested, in nanoseconds.
const REQUEST_INTERVAL_NS: u64 = 5 * SECOND;
/// The time for which a leadership stays on the node to which it was moved, in nanoseconds.
pub(crate) const REST_NS: u64 = 300 * SECOND;
/// The time for which another node must have been the better leader before the group moves, in
/// nanoseconds.
const BETTER_NS: u64 = 30 * SECOND;
/// The smallest [margin](margin_ns), in nanoseconds.
const EQUAL_NS: u64 = 500_000;

/// Returns the margin within which another commit latency counts as equal to `latency_ns`.
pub(crate) fn margin_ns(latency_ns: u64) -> u64 {
    (latency_ns / 10).max(EQUAL_NS)
}

/// One node's round-trip times to its live peers, in nanoseconds.
pub(crate) type Trips = BTreeMap<NodeId, u64>;

/// Encodes round-trip times as pairs of little-endian u32, each with a peer's id and the time in
/// microseconds.
pub(crate) fn encode(trips: &Trips) -> Vec<u8> {
    let words = trips
        .iter()
        .flat_map(|(node, trip)| [node.0, u32::try_from(trip / 1_000).unwrap_or(u32::MAX)]);
    words.flat_map(u32::to_le_bytes).collect()
}

pub(crate) fn decode(bytes: &[u8]) -> Trips {
    let pairs = bytes.as_chunks::<4>().0.as_chunks::<2>().0.iter();
    let pairs = pairs.map(|pair| pair.map(u32::from_le_bytes));
    pairs
        .map(|[node, micros]| (NodeId(node), u64::from(micros) * 1_000))
        .collect()
}

/// The round-trip times between the nodes, as one shard knows them.
#[derive(Debug, Default)]
pub(crate) struct Distances {
    /// The round-trip times that this node has measured and that its peers have reported, by
    /// measuring node.
    pub(crate) trips: BTreeMap<NodeId, Trips>,
    /// The shortest round-trip time ever measured to each peer.
    shortest: Trips,
    /// For each peer that shares a distant site with other nodes: the node that relays entries to that site.
    pub(crate) relays: BTreeMap<NodeId, NodeId>,
    /// The time of the last request from a peer that has a long link of its own.
    pub(crate) requested_at: Option<Time>,
    /// The id of this node's last request for the peers' round-trip times.
    pub(crate) request_id: Option<u64>,
    next: Time,
}

impl Distances {
    /// Records a round-trip time to a peer, and returns whether the link to it counts as long.
    pub(crate) fn measured(&mut self, peer: NodeId, trip: u64) -> bool {
        let shortest = self.shortest.entry(peer).or_insert(trip);
        *shortest = trip.min(*shortest);
        *shortest >= LONG_NS
    }

    pub(crate) fn has_long_link(&self) -> bool {
        self.shortest.values().any(|trip| *trip >= LONG_NS)
    }

    /// Returns whether this node or a peer has a long link, so that latency should guide the choice
    /// of leaders.
    pub(crate) fn is_wide(&self, now: Time) -> bool {
        self.has_long_link()
            || self
                .requested_at
                .is_some_and(|at| now.since(at) < 3 * REQUEST_INTERVAL_NS)
    }

    /// Returns whether the peers' round-trip times should be requested now, and if so schedules the
    /// next round.
    pub(crate) fn is_due(&mut self, now: Time) -> bool {
        let is_due = now >= self.next && self.is_wide(now);
        if is_due {
            self.next = now.plus(REQUEST_INTERVAL_NS);
        }
        is_due
    }

    /// Takes the peers that are reached over long links, groups them by site, and makes the first peer of each site the
    /// relay for that site.
    pub(crate) fn choose_relays(&mut self, peers: impl Iterator<Item = NodeId>) {
        let hears = |one: NodeId, other: NodeId| {
            let trip = self.trips.get(&one).and_then(|trips| trips.get(&other));
            trip.is_some_and(|trip| *trip < SITE_NS)
        };
        self.relays.clear();
        let mut firsts: Vec<NodeId> = Vec::new();
        for peer in peers.filter(|peer| self.shortest.get(peer) >= Some(&LONG_NS)) {
            match firsts
                .iter()
                .find(|first| hears(**first, peer) && hears(peer, **first))
            {
                Some(&relay) => self.relays.extend([(relay, relay), (peer, relay)]),
                None => firsts.push(peer),
            }
        }
    }

    /// Returns the time in which a commit quorum would answer if `leader` led the group, in
    /// nanoseconds.
    fn commit_ns(&self, leader: NodeId, members: &Membership) -> Option<u64> {
        let trips = self.trips.get(&leader)?;
        let is_enough = |time: &u64| {
            members.is_commit_quorum(|node| {
                node == leader || trips.get(&node).is_some_and(|trip| trip <= time)
            })
        };
        trips.values().copied().chain([0]).filter(is_enough).min()
    }

    /// Returns the node that should lead instead of `leader`, if any. That is the first of the
    /// `candidates`, in order of preference, whose commit latency is close to the best. The current
    /// leader gets twice the margin of the others (hysteresis).
    pub(crate) fn better(
        &self,
        leader: NodeId,
        candidates: &[NodeId],
        members: &Membership,
    ) -> Option<NodeId> {
        let time = |node: &NodeId| self.commit_ns(*node, members);
        let best = candidates.iter().filter_map(time).min()?;
        let margin = margin_ns(best);
        let is_good = |node: &&NodeId| {
            let margin = if **node == leader { margin } else { margin / 2 };
            time(node).is_some_and(|time| time <= best + margin)
        };
        candidates
            .iter()
            .find(is_good)
            .copied()
            .filter(|node| *node != leader)
    }
}

/// Tracks how long this node has led a group, and how long another node has been the better choice.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tenure {
    term: Term,
    since: Time,
    good_at: Time,
}

impl Tenure {
    /// Returns `better` once this node has led for [`REST_NS`] and a better leader has existed for [`BETTER_NS`]. Call
    /// it regularly while leading, with the node that would currently be the better leader.
    pub(crate) fn ends(&mut self, term: Term, better: Option<NodeId>, now: Time) -> Option<NodeId> {
        if term != self.term {
            *self = Self {
                term,
                since: now,
                good_at: now,
            };
        }
        if better.is_none() {
            self.good_at = now;
        }
        better.filter(|_| now.since(self.since) >= REST_NS && now.since(self.good_at) >= BETTER_NS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates four hours in which new round-trip times are drawn every `interval` seconds, from a range that starts
    /// at 20 ms and is `spread` microseconds wide.
    ///
    /// Returns the seconds at which the leadership moves.
    fn moves(interval: u64, spread: u64) -> Vec<u64> {
        let nodes = [1, 2, 3, 4, 5].map(NodeId);
        let members = Membership::of_voters(&nodes).expect("five voters");
        let (mut distances, mut tenure) = (Distances::default(), Tenure::default());
        let (mut leader, mut moves, mut state) = (nodes[0], Vec::new(), interval);
        for second in 0..14_400 {
            for node in nodes.into_iter().filter(|_| second % interval == 0) {
                let trips = nodes.map(|peer| {
                    state = state
                        .wrapping_mul(6_364_136_223_846_793_005)
                        .wrapping_add(1);
                    (peer, (20_000 + (state >> 33) % spread) * 1_000)
                });
                assert_eq!(decode(&encode(&trips.into())), trips.into());
                distances.trips.insert(node, trips.into());
            }
            let better = distances.better(leader, &nodes, &members);
            if let Some(next) =
                tenure.ends(Term(1 + moves.len() as u64), better, Time(second * SECOND))
            {
                leader = next;
                moves.push(second);
            }
        }
        moves
    }

    #[test]
    fn random_measurements_move_a_group_at_most_once_in_five_minutes() {
        for interval in [5, 60] {
            let moves = moves(interval, 100_000);
            assert!(moves.len() > 10);
            assert!(moves.windows(2).all(|pair| pair[1] - pair[0] >= 300));
        }
        assert!(
            moves(60, 2_000).is_empty(),
            "noise of a tenth moves nothing"
        );
    }
}
