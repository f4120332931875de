//! Chooses the node for each attempt of a client's request, and the pause before the next attempt.
//!
//! - A request goes to the last known leader of its group, or else to the nodes in the group's
//!   order of preferred leaders. Nodes that have failed to answer come last.
//! - A redirect is followed at once. After anything else the request backs off exponentially.

use std::collections::BTreeMap;
use std::time::Duration;

use machine::ids::{GroupId, NodeId, Time};

use crate::config::Layout;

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
