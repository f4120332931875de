//! Tracks the current problems of a core, and the time at which each began.
//!
//! The beginning and the end of a problem are each reported once, as a notice. While it lasts, the
//! problem appears in the status.

use machine::ids::Time;
use machine::state_machine::TableFill;
use wal::{Damage, Lsn};

use crate::group::replica::Replica;
use crate::limits;
use crate::metrics::notice::Notice;

/// The state of the log's free space.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SpaceLeft {
    /// The log has space for writes.
    #[default]
    Enough,
    /// The log has reached its size limit, or the disk is full.
    Full,
    /// The object store accepts no sealed segments. The log's remaining space is reserved for the
    /// entries that confirm uploads (receipts).
    HeldUp,
}

/// The current problems of one shard.
#[derive(Debug, Default)]
pub(crate) struct Condition {
    /// The time at which the core began to read its log.
    pub(crate) opened_at: Time,
    pub(crate) room: SpaceLeft,
    /// The time at which `room` last changed.
    pub(crate) room_since: Time,
    /// The log's durable position when the disk last made progress or was idle. `durable_at` is the time at which that
    /// was observed.
    durable: Lsn,
    durable_at: Time,
    /// The time since which the disk has completed no write. It is set only once the stall has been reported.
    pub(crate) stalls_since: Option<Time>,
    pub(crate) store: StoreHealth,
    /// The slot of the next replica that is checked for a stall.
    pub(crate) stall_cursor: usize,
    /// True if the last round of stall checks found a replica that could not accept writes although
    /// the log has room. `finds_blocked` is the same for the present round.
    pub(crate) is_blocked: bool,
    pub(crate) finds_blocked: bool,
    /// The first `DAMAGE_TOLD_MAX` reports of damage in the log.
    pub(crate) damage: Vec<Damage>,
    /// The total number of reports of damage in the log.
    pub(crate) damaged: u64,
}

/// The object store stops counting as failing after this time without a further error.
///
/// The timeout is needed because a node that has stopped leading may send the store nothing, and so never see a
/// success.
const STORE_QUIET_NS: u64 = 60_000_000_000;

/// The health of the object store as of the last check.
#[derive(Debug, Default)]
pub(crate) struct StoreHealth {
    pub(crate) looked_at: Time,
    /// The time of the store's last error, in seconds since the Unix epoch. `achieved` is a counter
    /// that grows with each success.
    error_at: u64,
    achieved: u64,
    /// The times of the first and of the latest error since the last success.
    fails_since: Option<Time>,
    failed_at: Time,
}

impl StoreHealth {
    pub(crate) fn look(&mut self, error_at: u64, achieved: u64, now: Time) -> Option<Notice> {
        self.looked_at = now;
        let is_new_error = std::mem::replace(&mut self.error_at, error_at) < error_at;
        let has_achieved = std::mem::replace(&mut self.achieved, achieved) < achieved;
        if has_achieved {
            return self.fails_since.take().map(|_| Notice::StoreTakes);
        }
        if !is_new_error {
            return None;
        }
        self.failed_at = now;
        let is_first = self.fails_since.is_none();
        self.fails_since.get_or_insert(now);
        is_first.then_some(Notice::StoreFails)
    }

    /// Returns the time since which the store has been failing, if it still does.
    pub(crate) fn failing_since(&self) -> Option<Time> {
        (self.fails_since).filter(|_| self.looked_at.since(self.failed_at) < STORE_QUIET_NS)
    }
}

impl Replica {
    /// Checks how full the state machine's tables are. Returns a notice when a table becomes nearly
    /// full, and another when it becomes full.
    pub(crate) fn look_at_tables(&mut self, now: Time) -> Option<Notice> {
        let (mut nth, mut fullest) = (0, None::<TableFill>);
        self.machine.hooks().health.tables(&mut |table| {
            let is_crowded = self.filling.is_crowded(nth, &table, now);
            if is_crowded && fullest.is_none_or(|other| other.percent() < table.percent()) {
                fullest = Some(table);
            }
            nth += 1;
        });
        let Some(table) = fullest else {
            self.crowded = None;
            return None;
        };
        let is_full = |table: &TableFill| table.rows >= table.rows_max;
        let (is_known, since) = match &self.crowded {
            Some((known, since)) if is_full(known) == is_full(&table) => (true, *since),
            _ => (false, now),
        };
        self.crowded = Some((table, since));
        let group = self.group;
        (!is_known).then_some(Notice::TableFills { group, table })
    }
}

impl Condition {
    /// Checks the log's progress. Returns a notice when the disk begins to stall, and another when
    /// it recovers.
    pub(crate) fn disk(&mut self, appended: Lsn, durable: Lsn, now: Time) -> Option<Notice> {
        if durable != self.durable || appended == durable {
            (self.durable, self.durable_at) = (durable, now);
            let since = self.stalls_since.take()?;
            return Some(Notice::DiskMoves(now.since(since)));
        }
        let waits = now.since(self.durable_at);
        if self.stalls_since.is_some() || waits < limits::DISK_STALLS_NS {
            return None;
        }
        self.stalls_since = Some(self.durable_at);
        Some(Notice::DiskStalls(waits))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_slow_when_what_was_written_is_not_durable_in_time() {
        const LATE: u64 = limits::DISK_STALLS_NS;
        let mut condition = Condition::default();
        assert_eq!(condition.disk(Lsn(0), Lsn(0), Time(LATE)), None, "idle");
        assert_eq!(condition.disk(Lsn(9), Lsn(0), Time(LATE + 1)), None);
        let slow = condition.disk(Lsn(9), Lsn(0), Time(2 * LATE));
        assert_eq!(slow, Some(Notice::DiskStalls(LATE)));
        assert_eq!(condition.disk(Lsn(9), Lsn(0), Time(3 * LATE)), None, "once");
        let moves = condition.disk(Lsn(9), Lsn(5), Time(4 * LATE));
        assert_eq!(moves, Some(Notice::DiskMoves(3 * LATE)));
    }

    #[test]
    fn a_store_fails_from_an_error_on_until_something_works() {
        let mut store = StoreHealth::default();
        assert_eq!(store.look(0, 0, Time(1)), None);
        assert_eq!(store.look(7, 0, Time(2)), Some(Notice::StoreFails));
        assert_eq!(store.look(8, 0, Time(3)), None, "told once");
        assert_eq!(store.failing_since(), Some(Time(2)));
        assert_eq!(store.look(8, 5, Time(4)), Some(Notice::StoreTakes));
    }

    #[test]
    fn a_store_that_gets_no_requests_does_not_fail_for_ever() {
        let mut store = StoreHealth::default();
        store.look(7, 0, Time(1));
        store.look(7, 0, Time(STORE_QUIET_NS));
        assert_eq!(store.failing_since(), Some(Time(1)));
        store.look(7, 0, Time(STORE_QUIET_NS + 1));
        assert_eq!(store.failing_since(), None);
        store.look(8, 0, Time(STORE_QUIET_NS + 2));
        assert_eq!(store.failing_since(), Some(Time(1)));
    }
}
