//! Chooses the node for each attempt of a client's request, and the pause before the next attempt.
//!
//! - A request goes to the last known leader of its group, or else to the nodes in the group's
//!   order of preferred leaders. Nodes that have failed to answer come last.
//! - A redirect is followed at once. After anything else the request backs off exponentially.

use std::collections::BTreeMap;
use std::time::Duration;

use machine::ids::{GroupId, NodeId, Time};
use net::request::{ReplyHead, Status};

use crate::client::is_passing;
use crate::config::Layout;
use crate::config::clock::SystemClock;

const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// The number of redirects that a request follows in a row. It then pauses and tries the next node,
/// because an election is in progress or outdated nodes name each other as the leader.
const REDIRECTS_MAX: u32 = 2;

/// One client's knowledge of the groups' leaders.
#[derive(Debug, Default)]
pub(super) struct Leaders {
    known: BTreeMap<GroupId, NodeId>,
    /// The time at which each node last failed to answer, unless it has answered since.
    failures: BTreeMap<NodeId, Time>,
}

/// The progress of one request's search for the leader.
#[derive(Default)]
pub(super) struct Attempts {
    /// The position of the next node to try while the leader is unknown. `was_guess` is true if the
    /// last attempt's node was chosen in this way.
    candidate: usize,
    was_guess: bool,
    redirects: u32,
    backoff: Duration,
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
        let known = self.known.get(&group).copied();
        attempts.was_guess = known.is_none();
        known.unwrap_or_else(|| {
            let mut nodes = Vec::from_iter(layout.ranks_of(group));
            nodes.sort_by_key(|node| self.failures.get(node));
            nodes[attempts.candidate % nodes.len()]
        })
    }

    /// Records that a node has answered as the group's leader.
    pub(super) fn set_leader(&mut self, group: GroupId, node: NodeId) {
        self.failures.remove(&node);
        self.known.insert(group, node);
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
                self.known.insert(group, node);
                return Duration::ZERO;
            }
            Outcome::Refused => return Duration::ZERO,
            Outcome::Elsewhere(leader) => {
                attempts.candidate += usize::from(attempts.was_guess);
                if let Some(leader) = leader.filter(|_| attempts.redirects < REDIRECTS_MAX) {
                    self.known.insert(group, leader);
                    attempts.redirects += 1;
                    return Duration::ZERO;
                }
                attempts.redirects = 0;
            }
            Outcome::Failed(now) => {
                self.failures.insert(node, now);
                // The failed node has moved to the end of the candidates, so start again from the
                // first.
                if attempts.was_guess {
                    attempts.candidate = 0;
                }
            }
        }
        self.known.remove(&group);
        attempts.backoff = (2 * attempts.backoff).clamp(PAUSE_MIN, PAUSE_MAX);
        attempts.backoff
    }
}
