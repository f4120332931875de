//! Detects that a table of the state machine is nearly full, or will soon be full at its present
//! growth rate.

use machine::ids::Time;
use machine::state_machine::TableFill;

use crate::limits::{self, TABLES_MAX};

/// Tracks how fast each table of a state machine has grown since this node first measured it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Filling {
    first: [Option<(TableFill, Time)>; TABLES_MAX],
    /// The times of the first and the last recent request that was refused because a table was
    /// full.
    refused: Option<(Time, Time)>,
}

impl Filling {
    /// Records that a request was refused because a table was full.
    pub(crate) fn refuses(&mut self, now: Time) {
        self.refused = Some((self.refuses_since(now).unwrap_or(now), now));
    }

    /// Returns the time since which a full table has caused requests to be refused. The row count alone does not show
    /// this, because a large request is refused before the last row is used.
    pub(crate) fn refuses_since(&self, now: Time) -> Option<Time> {
        let (first, last) = self.refused?;
        (now.since(last) < limits::TABLE_REFUSAL_NS).then_some(first)
    }

    /// Returns whether the state machine's `nth` table is nearly full, or will soon be full at its
    /// present growth rate.
    pub(crate) fn is_crowded(&mut self, nth: usize, table: &TableFill, now: Time) -> bool {
        let known = &mut self.first[nth.min(TABLES_MAX - 1)];
        let is_same = |first: &TableFill| first.name == table.name && first.rows <= table.rows;
        let mut first = known.filter(|(first, _)| is_same(first));
        if first.is_some_and(|(first, _)| first.rows_max != table.rows_max) {
            (first, self.refused) = (None, None);
        }
        let (first, since) = *known.insert(first.unwrap_or((*table, now)));
        let (grown, elapsed) = (table.rows - first.rows, now.since(since));
        let left = u128::from(table.rows_max.saturating_sub(table.rows));
        let is_soon = left * u128::from(elapsed)
            <= u128::from(grown) * u128::from(limits::TABLE_FULL_WITHIN_NS);
        table.percent() >= limits::TABLE_CROWDED_PERCENT
            || elapsed >= limits::TABLE_WATCHED_NS && is_soon
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_told_of_a_month_before_it_is_full() {
        const DAY: u64 = 24 * 3_600 * 1_000_000_000;
        let table = |rows| TableFill {
            name: "transfers",
            rows,
            rows_max: 1_000_000,
        };
        let reported_after = |per_day: u64| {
            let mut filling = Filling::default();
            (0..2_000).find(|day| {
                let now = Time(day * DAY);
                // A fuller table that does not grow must not hide the one that does.
                assert!(!filling.is_crowded(1, &table(890_000), now));
                filling.is_crowded(0, &table(day * per_day), now)
            })
        };
        assert_eq!(reported_after(10_000), Some(70), "full after 100 days");
        assert_eq!(reported_after(1_000), Some(900), "nine tenths come first");
        assert_eq!(reported_after(0), None);
        let mut filling = Filling::default();
        assert!(!filling.is_crowded(0, &table(0), Time(0)));
        assert!(
            !filling.is_crowded(0, &table(9_000), Time(1_000)),
            "a burst"
        );
        assert!(
            !filling.is_crowded(0, &table(0), Time(DAY)),
            "another state"
        );
    }
}
