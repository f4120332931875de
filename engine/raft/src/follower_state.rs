//! A follower's knowledge of its leader's log, and whether it must send an acknowledgement.
//!
//! - `verified` is the end of the log prefix that is known to match the leader's. It is valid for
//!   one term.
//! - The follower acknowledges only entries that are both verified and durable.
//! - The follower remembers the leader's commit index even if its own log does not reach that far
//!   yet.

use machine::ids::{Index, Time};

/// A follower's replication state for one leader in one term.
#[derive(Clone, Debug, Default)]
#[repr(C)]
pub(crate) struct FollowerState {
    pub(crate) verified: Index,
    pub(crate) leader_commit: Index,
    acknowledged: Index,
    pub(crate) round: u64,
    /// The time of the leader's last message in this group, not counting the heartbeats of its
    /// node.
    pub(crate) last_message_at: Time,
    /// True if the follower must reply even if it has no new entries to acknowledge.
    pub(crate) owes: bool,
    /// True if the connection to the leader has closed and the leader has sent nothing in this
    /// group since. The leader may have restarted, so its node's heartbeats do not prove that it
    /// still leads.
    pub(crate) unconfirmed: bool,
}

impl FollowerState {
    /// Resets the state for a new leader. Every committed entry is known to be in that leader's log
    /// (leader completeness, Raft paper, section 5.4).
    pub(crate) fn begin(&mut self, commit: Index, now: Time) {
        *self = Self {
            verified: commit,
            acknowledged: commit,
            last_message_at: now,
            ..Self::default()
        };
    }

    pub(crate) fn hear(&mut self, now: Time) {
        self.last_message_at = now;
        self.unconfirmed = false;
    }

    /// Returns the index to acknowledge, or `None` if no reply is due.
    pub(crate) fn due(&self, durable: Index) -> Option<Index> {
        let matched = self.verified.min(durable);
        (self.owes || matched > self.acknowledged).then_some(matched)
    }

    pub(crate) fn answered(&mut self, matched: Index) {
        self.owes = false;
        self.acknowledged = self.acknowledged.max(matched);
    }
}
