//! Tracks the groups' leaders. For each attempt of a request, it chooses the node and the pause before the next
//! attempt. All clients use this module, and so does the built-in ledger's coordinator.
//!
//! - A request goes to the last known leader of its group, or else to the nodes in the group's
//!   order of preferred leaders. Nodes that have failed to answer come last.
//! - A refused request backs off exponentially. The clients of this crate follow a redirect at once.

use std::collections::BTreeMap;
use std::time::Duration;

use machine::ids::{GroupId, NodeId, Time};
use net::request::{ReplyHead, Status};
use rustc_hash::FxHashMap;

use crate::client::is_passing;
use crate::config::Layout;
use crate::config::clock::SystemClock;

/// The shortest pause before a request is repeated.
pub const PAUSE_NS_MIN: u64 = 2_000_000;
/// The longest pause before a request is repeated.
pub const PAUSE_NS_MAX: u64 = 100_000_000;
/// The node that has failed last is skipped for this many attempts, which take about a second.
/// The reason is that a restarting node accepts connections but does not answer.
const TRIES_ELSEWHERE: u32 = 24;
/// After this time, the node that failed last is no longer skipped, because it may be the only node that a client can
/// reach.
const SKIPPED_NS: u64 = 10_000_000_000;
/// The number of redirects that a request follows in a row. It then pauses and tries the next node,
/// because an election is in progress or outdated nodes name each other as the leader.
const REDIRECTS_MAX: u32 = 2;

/// Returns the pause before the next attempt of a request that has had `tries` attempts and has waited `waited_ns`.
#[must_use]
pub fn pause_ns(tries: u32, waited_ns: u64) -> u64 {
    let doubled = PAUSE_NS_MIN << tries.min(10);
    // An election may end within a tenth of a second, so cap the pause at about a quarter of the time waited so far.
    doubled.min(PAUSE_NS_MIN + waited_ns / 4).min(PAUSE_NS_MAX)
}

/// One client's knowledge of the groups' leaders. `N` identifies a node.
#[derive(Debug)]
pub struct Leaders<N = NodeId> {
    known: FxHashMap<u64, N>,
    /// The time at which each node last failed to answer.
    failures: BTreeMap<N, Time>,
}

impl<N> Default for Leaders<N> {
    fn default() -> Self {
        Self {
            known: FxHashMap::default(),
            failures: BTreeMap::new(),
        }
    }
}

impl<N: Copy + Ord> Leaders<N> {
    /// Returns the last known leader of a group.
    #[must_use]
    pub fn of(&self, group: u64) -> Option<N> {
        self.known.get(&group).copied()
    }

    /// Records that a reply has named the leader of a group.
    pub fn note(&mut self, group: u64, leader: N) {
        self.known.insert(group, leader);
    }

    /// Forgets the leader of a group.
    pub fn forget(&mut self, group: u64) {
        self.known.remove(&group);
    }

    /// Forgets the leaders of all groups.
    pub fn forget_all(&mut self) {
        self.known.clear();
    }

    /// Records that a node has not answered, and forgets it as the leader of any group.
    pub fn note_failure(&mut self, node: N, now: Time) {
        self.known.retain(|_, leader| *leader != node);
        self.failures.insert(node, now);
    }

    /// Returns the node to ask while a group's leader is unknown.
    ///
    /// `ranked` lists the nodes in the group's order of preferred leaders. `turn` selects the next node from that list.
    /// `tries` is the number of attempts so far.
    ///
    /// # Panics
    /// If `ranked` is empty.
    pub fn candidate(
        &self,
        ranked: impl Iterator<Item = N>,
        turn: u32,
        tries: u32,
        now: Time,
    ) -> N {
        let mut nodes = Vec::from_iter(ranked);
        nodes.sort_by_key(|node| self.failures.get(node));
        let failed_at = nodes.last().and_then(|last| self.failures.get(last));
        let skips_last = nodes.len() > 1
            && tries < TRIES_ELSEWHERE
            && failed_at.is_some_and(|at| now.since(*at) < SKIPPED_NS);
        nodes[turn as usize % (nodes.len() - usize::from(skips_last))]
    }
}

/// The progress of one request's search for the leader.
#[derive(Default)]
pub(super) struct Attempts {
    /// The position of the next node to try while the leader is unknown. `was_guess` is true if the
    /// last attempt's node was chosen in this way.
    candidate: u32,
    was_guess: bool,
    redirects: u32,
    /// The number of pauses so far, and the time at which the first began.
    pauses: u32,
    paused_since: Option<Time>,
}

/// The result of one attempt.
pub(super) enum Outcome {
    Served,
    Refused,
    /// The node could not serve the request, and may have named another node as the leader.
    Elsewhere(Option<NodeId>),
    /// The node had not answered by this time.
    Failed(Time),
}

impl Outcome {
    /// Returns what a node's reply, or the lack of one, says about the leader. `knows` returns whether the client
    /// has a node's address.
    pub(super) fn of(
        node: NodeId,
        reply: Option<&ReplyHead>,
        knows: impl FnOnce(NodeId) -> bool,
    ) -> Self {
        match reply.map(|head| (head.status, NodeId(head.leader))) {
            // The client has meanwhile learned the node's number of cores from the handshake, so it
            // tries the same node again.
            Some((Status::WrongCore, _)) => Self::Elsewhere(Some(node)),
            None => Self::Failed(SystemClock.now()),
            Some((Status::Ok, _)) => Self::Served,
            Some((status, leader)) if is_passing(status) => {
                let is_redirect = leader.0 != 0 && leader != node && knows(leader);
                Self::Elsewhere(is_redirect.then_some(leader))
            }
            Some(_) => Self::Refused,
        }
    }
}

impl Leaders {
    /// Returns the node for a request's next attempt.
    pub(super) fn next_node(
        &self,
        group: GroupId,
        layout: &Layout,
        attempts: &mut Attempts,
    ) -> NodeId {
        let known = self.of(group.0);
        attempts.was_guess = known.is_none();
        known.unwrap_or_else(|| {
            let (turn, tries) = (attempts.candidate, attempts.pauses);
            self.candidate(layout.ranks_of(group), turn, tries, SystemClock.now())
        })
    }

    /// Records that a node has answered as the group's leader.
    pub(super) fn set_leader(&mut self, group: GroupId, node: NodeId) {
        self.failures.remove(&node);
        self.note(group.0, node);
    }

    /// Records the outcome of an attempt, and returns the pause before the next one.
    pub(super) fn record(
        &mut self,
        group: GroupId,
        node: NodeId,
        outcome: Outcome,
        attempts: &mut Attempts,
    ) -> Duration {
        self.failures.remove(&node);
        match outcome {
            Outcome::Served => {
                self.note(group.0, node);
                return Duration::ZERO;
            }
            Outcome::Refused => return Duration::ZERO,
            Outcome::Elsewhere(leader) => {
                attempts.candidate += u32::from(attempts.was_guess);
                if let Some(leader) = leader.filter(|_| attempts.redirects < REDIRECTS_MAX) {
                    self.note(group.0, leader);
                    attempts.redirects += 1;
                    return Duration::ZERO;
                }
                attempts.redirects = 0;
            }
            Outcome::Failed(now) => {
                self.note_failure(node, now);
                // The failed node has moved to the end of the candidates, so start again from the
                // first.
                if attempts.was_guess {
                    attempts.candidate = 0;
                }
            }
        }
        self.forget(group.0);
        let now = SystemClock.now();
        attempts.pauses = attempts.pauses.saturating_add(1);
        let waited_ns = now.since(*attempts.paused_since.get_or_insert(now));
        Duration::from_nanos(pause_ns(attempts.pauses, waited_ns))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_nodes_come_last_and_the_latest_is_left_out_at_first() {
        let mut leaders = Leaders::<u8>::default();
        leaders.note(7, 0);
        leaders.note_failure(0, Time(0));
        assert_eq!(leaders.of(7), None);
        let at =
            |leaders: &Leaders<u8>, tries, now| leaders.candidate(0..3, tries, tries, Time(now));
        assert_eq!(
            [0, 1, 2, 23, 26].map(|tries| at(&leaders, tries, 1)),
            [1, 2, 1, 2, 0]
        );
        assert_eq!(at(&leaders, 2, SKIPPED_NS), 0, "and not for ever");
        leaders.note_failure(1, Time(1));
        assert_eq!([0, 1, 2].map(|tries| at(&leaders, tries, 2)), [2, 0, 2]);
        assert_eq!(leaders.candidate(1..2, 0, 0, Time(2)), 1);
    }

    #[test]
    fn a_pause_doubles_but_adds_little_to_the_time_waited() {
        let pauses = [(1, 0), (1, 1_000), (9, 40), (u32::MAX, 1_000)];
        let millis = pauses.map(|(tries, waited)| pause_ns(tries, waited * 1_000_000) / 1_000_000);
        assert_eq!(millis, [2, 4, 12, 100]);
    }
}
