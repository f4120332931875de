//! The in-memory history of both accounts' balances after each transfer and each expiry.
//!
//! - Each row of the transfer table has one *line*: eight 64-bit balances, which fill one cache
//!   line.
//! - A row with a balance of 2^64 or more is *wide*. Its balances are kept at full width in a
//!   separate map, and its line is ignored.
//! - Lines never change, but when a chain of linked transfers fails, the lines of its rows are removed.

use core::ops::Range;
use std::collections::BTreeMap;

use crate::memory::account_state::AccountState;
use crate::memory::pages::{ChunkSource, Pages};
use crate::memory::prefetch::prefetch;
use crate::records::account::AccountBalance;
use crate::records::row::TransferRow;

/// Selects the debit account or the credit account of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Debit,
    Credit,
}

/// Both accounts' balances: pending debits, posted debits, pending credits, posted credits of the
/// debit account, then of the credit account.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Both(pub(crate) [u128; 8]);

impl Both {
    #[inline(always)]
    pub(crate) fn of(debit: &AccountState, credit: &AccountState) -> Self {
        Self([
            debit.debits_pending,
            debit.debits_posted,
            debit.credits_pending,
            debit.credits_posted,
            credit.debits_pending,
            credit.debits_posted,
            credit.credits_pending,
            credit.credits_posted,
        ])
    }

    /// Returns whether any balance needs more than 64 bits.
    #[inline(always)]
    pub(crate) fn is_wide(&self) -> bool {
        self.0.iter().fold(0_u128, |high, sum| high | sum) >> 64 != 0
    }

    /// Returns one account's pending debits, posted debits, pending credits and posted credits.
    pub(crate) fn side(&self, side: Side) -> [u128; 4] {
        let start = match side {
            Side::Debit => 0,
            Side::Credit => 4,
        };
        [
            self.0[start],
            self.0[start + 1],
            self.0[start + 2],
            self.0[start + 3],
        ]
    }

    /// Returns one account's balances in the wire format.
    pub(crate) fn to_wire(self, side: Side, timestamp: u64) -> AccountBalance {
        let [
            debits_pending,
            debits_posted,
            credits_pending,
            credits_posted,
        ] = self.side(side);
        AccountBalance {
            debits_pending: debits_pending.into(),
            debits_posted: debits_posted.into(),
            credits_pending: credits_pending.into(),
            credits_posted: credits_posted.into(),
            timestamp: timestamp.into(),
            reserved: [0; 56],
        }
    }
}

/// The balances of the rows that are in memory.
pub(crate) struct BalanceLines {
    lines: Pages<[u64; 8]>,
    /// The full balances of rows in which a balance exceeds 64 bits, keyed by row number.
    wide: BTreeMap<u64, Both>,
}

impl BalanceLines {
    pub(crate) const fn new() -> Self {
        Self {
            lines: Pages::new(),
            wide: BTreeMap::new(),
        }
    }

    /// Stores the balances after the next row. Returns true if one of them exceeds 64 bits.
    #[inline(always)]
    pub(crate) fn push(&mut self, both: &Both) -> bool {
        let wide = both.is_wide();
        #[expect(clippy::cast_possible_truncation, reason = "what is wide stands aside")]
        let line = both.0.map(|sum| sum as u64);
        self.lines.push(line);
        if wide {
            self.widen(*both);
        }
        wide
    }

    /// Returns the lines, to which a caller may append balances that fit into 64 bits.
    #[inline(always)]
    pub(crate) const fn narrow_mut(&mut self) -> &mut Pages<[u64; 8]> {
        &mut self.lines
    }

    /// Returns the unused memory that later lines will occupy, for prefetching; see
    /// [`Pages::upcoming`].
    #[inline(always)]
    pub(crate) fn upcoming(&self, skipped: usize) -> &[[u64; 8]] {
        self.lines.upcoming(skipped)
    }

    #[cold]
    fn widen(&mut self, both: Both) {
        let row = self.lines.len() as u64 - 1;
        self.wide.insert(row, both);
    }

    /// Returns the balances after a row that is in memory. `wide` is the value that `push` returned
    /// for that row.
    pub(crate) fn get(&self, row: u64, wide: bool) -> Both {
        if wide {
            return self.wide[&row];
        }
        Both(self.lines.get(row as usize).map(u128::from))
    }

    /// Returns the balances of these rows as one slice, if they are contiguous in memory and all
    /// fit into 64 bits.
    pub(crate) fn contiguous(&self, rows: Range<usize>) -> Option<&[[u64; 8]]> {
        let numbers = TransferRow::new(rows.start).0..TransferRow::new(rows.end).0;
        let is_wide = self.wide.range(numbers).next().is_some();
        self.lines.contiguous(rows).filter(|_| !is_wide)
    }

    /// Prefetches the balances of a row into the CPU cache. Does nothing if the row does not exist
    /// yet.
    #[inline]
    pub(crate) fn prefetch(&self, row: usize) {
        if row < self.lines.len() {
            prefetch(self.lines.get(row));
        }
    }

    /// Removes the balances of the newest row, to roll back a failed chain.
    pub(crate) fn pop(&mut self) {
        self.lines.pop();
        let row = self.lines.len() as u64;
        self.wide.remove(&row);
    }

    /// Empties the table and makes `row` its next row. The balances of earlier rows are in
    /// chapters.
    pub(crate) fn start_at(&mut self, row: usize) {
        self.lines.start_at(row);
        self.wide.clear();
    }

    /// Frees the balances of the rows before `row`.
    pub(crate) fn release_before(&mut self, row: u64) {
        self.lines.release_before(row as usize);
        self.wide = self.wide.split_off(&row);
    }

    /// Prefaults the memory for the balances of the first `rows` rows.
    pub(crate) fn reserve(&mut self, rows: usize) {
        self.lines.reserve(rows);
    }

    pub(crate) fn draw_on(&mut self, prefaulted: ChunkSource) {
        self.lines.draw_on(prefaulted);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.lines.bytes() + self.wide.len() * size_of::<(u64, Both)>()
    }
}

#[cfg(test)]
mod tests {
    use super::{BalanceLines, Both, Side};

    #[test]
    fn wide_and_narrow_balances_come_back() {
        let mut lines = BalanceLines::new();
        let narrow = Both([1, 2, 3, 4, 5, 6, 7, u128::from(u64::MAX)]);
        let wide = Both([0, 1 << 64, 0, 0, 9, 0, 0, u128::MAX]);
        assert!(!lines.push(&narrow));
        assert!(lines.push(&wide));
        assert!(!lines.push(&narrow));
        assert_eq!((lines.get(0, false), lines.get(1, true)), (narrow, wide));
        assert_eq!(wide.side(Side::Credit), [9, 0, 0, u128::MAX]);
        lines.pop();
        lines.pop();
        assert!(!lines.push(&narrow));
        assert_eq!(lines.get(1, false), narrow);
        lines.release_before(1);
        assert_eq!(lines.get(1, false), narrow);
    }
}
