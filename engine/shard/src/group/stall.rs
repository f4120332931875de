//! Detects that a replica makes no progress although writes are waiting or cannot be accepted.

use machine::ids::{Index, Time};

/// The applied index at the last check, and the time since which work has been waiting at that
/// index.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stall {
    applied: Index,
    since: Option<Time>,
    /// True if the group could not accept a write at the last check.
    is_blocked: bool,
}

impl Stall {
    /// Records the result of a periodic check. An election does not count as progress, so changing
    /// leaders cannot hide a stall.
    pub(crate) fn check(&mut self, applied: Index, has_work: bool, can_write: bool, now: Time) {
        self.is_blocked = !can_write;
        let before = self.since.filter(|_| self.goes_on(applied));
        self.since = (has_work || !can_write).then(|| before.unwrap_or(now));
        self.applied = applied;
    }

    /// Returns the beginning of the stall if it has lasted for `limit_ns` and has not just ended.
    pub(crate) fn since(&self, applied: Index, limit_ns: u64, now: Time) -> Option<Time> {
        (self.since).filter(|since| self.goes_on(applied) && now.since(*since) >= limit_ns)
    }

    /// Returns whether the stall continues. Applied entries do not end it while writes are
    /// impossible, because a replica under repair applies old entries without a leader.
    fn goes_on(&self, applied: Index) -> bool {
        self.is_blocked || applied == self.applied
    }
}

#[test]
fn entries_that_are_applied_while_no_write_is_possible_do_not_end_a_stall() {
    let mut stall = Stall::default();
    for second in 0..5 {
        stall.check(Index(second), true, false, Time(second));
    }
    assert_eq!(stall.since(Index(5), 3, Time(5)), Some(Time(0)));
    stall.check(Index(6), true, true, Time(6));
    assert_eq!(stall.since(Index(6), 3, Time(6)), None);
}
