//! The failure detector's table, which records when each other node was last heard from.
//!
//! Each shard has one table, and all of its groups share it.
//!
//! - Liveness is tracked per node, not per group, so an idle group sends no heartbeats and sets no
//!   timer.
//! - Times are on this node's clock. A node that was never heard from has no entry.
//! - The entries are sorted by node id and are never removed.

use crate::ids::{NodeId, Time};

/// The nanoseconds for which a node may stay silent beyond the election timeout.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Grace {
    /// The extra time for a silent follower, before its leader steps down for lack of a quorum.
    pub as_follower: u64,
    /// The extra time for a silent leader, before its followers vote for another. A value up to a fifth
    /// of the election timeout delays no campaign, because campaigns are staggered by rank, and rank 1
    /// already adds a longer delay.
    pub as_leader: u64,
}

/// The liveness and clock information about one other node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct NodeLiveness {
    node: NodeId,
    at: Time,
    incarnation: u64,
    grace: Grace,
    acknowledged: Option<Time>,
    /// A reading of our clock and a reading of the other node's clock. Ours was not taken later
    /// than theirs.
    clocks: Option<(Time, Time)>,
}

/// The latest heartbeat of every other node. Each shard has one table for all of its groups.
#[derive(Clone, Debug, Default)]
pub struct Liveness {
    nodes: Vec<NodeLiveness>,
}

impl Liveness {
    /// Returns an empty table.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Records that a message arrived from `node`. `incarnation` identifies one start of the node's
    /// process. Returns true if the node has restarted, in which case the shard must call
    /// `Raft::peer_reset` on its groups.
    pub fn heard(&mut self, node: NodeId, incarnation: u64, now: Time) -> bool {
        match self.find(node) {
            Ok(at) => {
                let entry = &mut self.nodes[at];
                entry.at = entry.at.max(now);
                let changed = entry.incarnation != incarnation;
                if changed {
                    entry.incarnation = incarnation;
                    entry.acknowledged = None;
                    entry.clocks = None;
                }
                changed
            }
            Err(at) => {
                let entry = NodeLiveness {
                    node,
                    at: now,
                    incarnation,
                    grace: Grace::default(),
                    acknowledged: None,
                    clocks: None,
                };
                self.nodes.insert(at, entry);
                false
            }
        }
    }

    /// Records that `node` has received the heartbeat that this node sent at time `sent` on its own
    /// clock.
    pub fn acknowledged(&mut self, node: NodeId, sent: Time) {
        if let Ok(at) = self.find(node) {
            let known = &mut self.nodes[at].acknowledged;
            *known = (*known).max(Some(sent));
        }
    }

    /// Records a clock reading for bounded-staleness reads.
    ///
    /// The clock of `node` showed `theirs` when it acknowledged the heartbeat that this node sent
    /// at `sent`, so the reading was not taken before `sent`. The reading belongs to the node's
    /// last known incarnation.
    pub fn clock(&mut self, node: NodeId, sent: Time, theirs: Time) {
        if let Ok(at) = self.find(node) {
            let known = &mut self.nodes[at].clocks;
            if known.is_none_or(|(_, before)| before <= theirs) {
                *known = Some((sent, theirs));
            }
        }
    }

    /// Converts the time `theirs` on the clock of `node` to this node's clock, rounding towards the
    /// past.
    ///
    /// The two clocks are assumed to drift apart by at most `drift` nanoseconds in every `per`
    /// nanoseconds. Returns `None` if there is no reading of that node's clock.
    #[must_use]
    pub fn own_clock_at(&self, node: NodeId, theirs: Time, drift: u64, per: u64) -> Option<Time> {
        let (sent, known) = self.nodes[self.find(node).ok()?].clocks?;
        let apart = known.0.abs_diff(theirs.0);
        let drifted = (u128::from(apart) * u128::from(drift)).div_ceil(u128::from(per.max(1)));
        let drifted = u64::try_from(drifted).unwrap_or(u64::MAX);
        let at = if theirs <= known {
            sent.0.saturating_sub(apart).saturating_sub(drifted)
        } else {
            sent.0.saturating_add(apart.saturating_sub(drifted))
        };
        Some(Time(at))
    }

    /// Lets a node that has been heard from stay silent beyond the election timeout, because its link
    /// often stalls. A leader whose connection has closed gets no grace period. Grace periods must not
    /// be used with leader leases.
    pub fn set_grace(&mut self, node: NodeId, grace: Grace) {
        if let Ok(at) = self.find(node) {
            self.nodes[at].grace = grace;
        }
    }

    /// Replaces the time at which a node was last heard from, and its grace period. A shard may hear
    /// from several cores of that node. Before the shard passes this table to a group, it therefore
    /// sets the values for the remote core that runs that group.
    #[doc(hidden)]
    pub fn replace(&mut self, node: NodeId, heard_at: Time, grace: Grace) {
        if let Ok(at) = self.find(node) {
            (self.nodes[at].at, self.nodes[at].grace) = (heard_at, grace);
        }
    }

    /// Returns the grace period that was last set for a node.
    #[must_use]
    pub fn grace(&self, node: NodeId) -> Grace {
        self.find(node)
            .map_or(Grace::default(), |at| self.nodes[at].grace)
    }

    /// Returns when the node was last heard from.
    #[must_use]
    pub fn last_heard(&self, node: NodeId) -> Option<Time> {
        self.find(node).ok().map(|at| self.nodes[at].at)
    }

    /// Deprecated: nothing uses it.
    ///
    /// Returns when, on this node's clock, the latest heartbeat that `node` has acknowledged was
    /// sent.
    #[must_use]
    #[deprecated(since = "0.1.0", note = "nothing uses it")]
    pub fn last_acknowledged(&self, node: NodeId) -> Option<Time> {
        self.find(node)
            .ok()
            .and_then(|at| self.nodes[at].acknowledged)
    }

    /// Returns the node's last known incarnation.
    #[must_use]
    pub fn incarnation(&self, node: NodeId) -> Option<u64> {
        self.find(node).ok().map(|at| self.nodes[at].incarnation)
    }

    /// Returns whether the node has not been heard from in the last `timeout` nanoseconds.
    #[must_use]
    pub fn is_silent(&self, node: NodeId, now: Time, timeout: u64) -> bool {
        self.last_heard(node)
            .is_none_or(|at| now.since(at) >= timeout)
    }

    fn find(&self, node: NodeId) -> Result<usize, usize> {
        self.nodes.binary_search_by_key(&node, |entry| entry.node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_is_relative_to_the_last_sign() {
        let mut liveness = Liveness::new();
        assert!(liveness.is_silent(NodeId(2), Time(5), 100));
        assert!(
            !liveness.heard(NodeId(2), 1, Time(5)),
            "a newcomer is not a restart"
        );
        assert!(!liveness.is_silent(NodeId(2), Time(104), 100));
        assert!(liveness.is_silent(NodeId(2), Time(105), 100));
        liveness.acknowledged(NodeId(2), Time(3));
        assert!(liveness.heard(NodeId(2), 2, Time(200)));
        assert_eq!(
            liveness.last_acknowledged(NodeId(2)),
            None,
            "promises end with the process"
        );
        assert_eq!(liveness.incarnation(NodeId(2)), Some(2));
    }

    #[test]
    fn the_other_clock_is_read_to_the_earlier_side() {
        let mut liveness = Liveness::new();
        liveness.heard(NodeId(2), 1, Time(0));
        let at =
            |liveness: &Liveness, theirs| liveness.own_clock_at(NodeId(2), Time(theirs), 10, 100);
        assert_eq!(at(&liveness, 5_000), None);
        liveness.clock(NodeId(2), Time(1_000), Time(5_000));
        assert_eq!(at(&liveness, 5_000), Some(Time(1_000)));
        assert_eq!(at(&liveness, 4_900), Some(Time(1_000 - 110)));
        assert_eq!(at(&liveness, 5_100), Some(Time(1_000 + 90)));
        assert_eq!(at(&liveness, 0), Some(Time(0)));
        liveness.clock(NodeId(2), Time(900), Time(4_000));
        assert_eq!(at(&liveness, 5_000), Some(Time(1_000)), "an older pair");
        liveness.heard(NodeId(2), 2, Time(2_000));
        assert_eq!(at(&liveness, 5_000), None, "another process, another clock");
    }
}
