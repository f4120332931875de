//! Condition: what is wrong with a core at the moment, and since when.
//!
//! - A change is reported once, as a notice; lasting problems are in the status.

use raft::ids::Time;
use raft::state_machine::{StateMachine, TableFill};
use wal::{Damage, Lsn};

use crate::group::replica::Replica;
use crate::limits;
use crate::metrics::notice::Notice;

/// Whether the log has space for writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SpaceLeft {
    /// They do.
    #[default]
    Enough,
    /// The log has used all that it may, or the disk is full.
    Full,
    /// What is left is kept for receipts of the object store, which takes no sealed segments.
    HeldUp,
}

/// One per shard.
#[derive(Debug, Default)]
pub(crate) struct Condition {
    /// When the core began to read its log.
    pub(crate) opened_at: Time,
    pub(crate) room: SpaceLeft,
    /// Since when it is as it is.
    pub(crate) room_since: Time,
    /// The durable position when it last advanced, and the time.
    durable: Lsn,
    durable_at: Time,
    /// The disk is slow, and was called so.
    pub(crate) stalls_since: Option<Time>,
    pub(crate) store: StoreHealth,
    /// The slot of the next replica that is checked for a stall.
    pub(crate) stall_cursor: usize,
    /// What was found wrong with the log, the first things only.
    pub(crate) damage: Vec<Damage>,
    /// How many things were found wrong with it.
    pub(crate) damaged: u64,
}

/// What the object store did when it was last looked at.
#[derive(Debug, Default)]
pub(crate) struct StoreHealth {
    pub(crate) looked_at: Time,
    /// The second of the last error, and the number of successes by then.
    error_at: u64,
    achieved: u64,
    /// The time of the first error since the last success.
    pub(crate) fails_since: Option<Time>,
}

impl StoreHealth {
    pub(crate) fn look(&mut self, error_at: u64, achieved: u64, now: Time) -> Option<Notice> {
        self.looked_at = now;
        let is_new_error = std::mem::replace(&mut self.error_at, error_at) < error_at;
        let has_achieved = std::mem::replace(&mut self.achieved, achieved) < achieved;
        if has_achieved {
            return self.fails_since.take().map(|_| Notice::StoreTakes);
        }
        if is_new_error && self.fails_since.is_none() {
            self.fails_since = Some(now);
            return Some(Notice::StoreFails);
        }
        None
    }
}

impl<M: StateMachine> Replica<M> {
    /// Reports a table that is nearly full, and one that is full.
    pub(crate) fn look_at_tables(&mut self, now: Time) -> Option<Notice> {
        let (mut nth, mut fullest) = (0, None::<TableFill>);
        self.machine.tables(&mut |table| {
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
    /// Judges the disk by the log's progress.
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
        assert_eq!(store.fails_since, Some(Time(2)));
        assert_eq!(store.look(8, 5, Time(4)), Some(Notice::StoreTakes));
    }
}
