//! Notices that a replica makes no progress although writes are waiting or cannot be accepted.

use raft::ids::{Index, Time};

/// The applied index at the last check, and since when work has been waiting at that index.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stall {
    applied: Index,
    since: Option<Time>,
}

impl Stall {
    /// Records a check. An election alone is no progress, so changing leaders do not hide a stall.
    pub(crate) fn check(&mut self, applied: Index, is_waiting: bool, now: Time) {
        let before = self.since.filter(|_| applied == self.applied);
        self.since = is_waiting.then(|| before.unwrap_or(now));
        self.applied = applied;
    }

    /// Returns the beginning of the stall if it has lasted for `limit_ns` and has not just ended.
    pub(crate) fn since(&self, applied: Index, limit_ns: u64, now: Time) -> Option<Time> {
        (self.since).filter(|since| applied == self.applied && now.since(*since) >= limit_ns)
    }
}
