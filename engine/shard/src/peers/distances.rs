//! Round trips between all nodes of a cluster with long links, and which node would commit soonest.
//!
//! - A link is long if it has never been short: load alone makes none. Without a long link nothing is asked.
//! - A group is moved for its distances only by a node that has led it for five minutes, so no measurements make it flap.

use std::collections::BTreeMap;

use raft::ids::{NodeId, Term, Time};
use raft::membership::Membership;

const SECOND: u64 = 1_000_000_000;
/// The round trip of a long link.
const LONG_NS: u64 = 2_000_000;
/// Nodes with a shorter round trip are at one site.
const SITE_NS: u64 = 1_000_000;
/// Between two questions to the peers.
const ASK_NS: u64 = 5 * SECOND;
/// How long a group stays where it was moved.
pub(crate) const REST_NS: u64 = 300 * SECOND;
/// How long another node must have been better.
const BETTER_NS: u64 = 30 * SECOND;
/// Commit times count as equal within a tenth, or within this.
const EQUAL_NS: u64 = 500_000;

/// A node's round trips to the peers that it hears, in nanoseconds.
pub(crate) type Trips = BTreeMap<NodeId, u64>;

/// For each peer a u32, its id, and a u32 of microseconds.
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

/// One per shard.
#[derive(Debug, Default)]
pub(crate) struct Distances {
    /// Of this node, and of those that have told theirs.
    pub(crate) trips: BTreeMap<NodeId, Trips>,
    /// The shortest ever to each peer.
    shortest: Trips,
    /// The peers at distant sites with several nodes, each with the relay of its site.
    pub(crate) relays: BTreeMap<NodeId, NodeId>,
    /// When a peer last asked because of a long link of its own.
    pub(crate) asked_at: Option<Time>,
    /// The id of this node's last question.
    pub(crate) question: Option<u64>,
    next: Time,
}

impl Distances {
    /// Takes a round trip to a peer; returns whether that link is long.
    pub(crate) fn measured(&mut self, peer: NodeId, trip: u64) -> bool {
        let shortest = self.shortest.entry(peer).or_insert(trip);
        *shortest = trip.min(*shortest);
        *shortest >= LONG_NS
    }

    pub(crate) fn has_long_link(&self) -> bool {
        self.shortest.values().any(|trip| *trip >= LONG_NS)
    }

    /// Whether distances matter in this cluster.
    pub(crate) fn is_wide(&self, now: Time) -> bool {
        self.has_long_link() || self.asked_at.is_some_and(|at| now.since(at) < 3 * ASK_NS)
    }

    /// Whether to ask the peers now.
    pub(crate) fn is_due(&mut self, now: Time) -> bool {
        let is_due = now >= self.next && self.is_wide(now);
        if is_due {
            self.next = now.plus(ASK_NS);
        }
        is_due
    }

    /// Groups those of these peers that are behind long links by site; the first of each is its relay.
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

    /// The round trip in which a commit quorum would answer this leader.
    fn commit_ns(&self, leader: NodeId, members: &Membership) -> Option<u64> {
        let trips = self.trips.get(&leader)?;
        let is_enough = |time: &u64| {
            members.is_commit_quorum(|node| {
                node == leader || trips.get(&node).is_some_and(|trip| trip <= time)
            })
        };
        trips.values().copied().chain([0]).filter(is_enough).min()
    }

    /// Who should lead in place of `leader`, of these candidates in the order of their rank: the first that is as good as
    /// the best. The leader is given twice the margin of the others.
    pub(crate) fn better(
        &self,
        leader: NodeId,
        candidates: &[NodeId],
        members: &Membership,
    ) -> Option<NodeId> {
        let time = |node: &NodeId| self.commit_ns(*node, members);
        // An older program tells no distances, and hands a group to the first rank in any case.
        let first = candidates
            .first()
            .filter(|first| !self.trips.contains_key(first));
        let best = candidates.iter().filter_map(time).min()?;
        let margin = (best / 10).max(EQUAL_NS);
        let is_good = |node: &&NodeId| {
            let margin = if **node == leader { margin } else { margin / 2 };
            time(node).is_some_and(|time| time <= best + margin)
        };
        first
            .or(candidates.iter().find(is_good))
            .copied()
            .filter(|node| *node != leader)
    }
}

/// How long this node has led a group, and for how long another should.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tenure {
    term: Term,
    since: Time,
    good_at: Time,
}

impl Tenure {
    /// Call it now and then while leading, with the node that is better; returns that node once it is time to move.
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

    /// The seconds of four hours at which a group moves, if round trips are drawn anew at this interval, in microseconds from 20
    /// ms to so much more.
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
