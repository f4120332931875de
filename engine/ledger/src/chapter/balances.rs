//! The in-memory history of both accounts' balances after each transfer and each expiry.
//!
//! - Each row of the transfer table has one *line*: eight 64-bit balances, which fill one cache
//!   line.
//! - A row with a balance of 2^64 or more is *wide*. Its balances are kept at full width in a
//!   separate map, and its line has only their lower halves.
//! - Lines never change, but when a chain of linked transfers fails, the lines of its rows are removed.

use core::ops::Range;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::memory::account_state::AccountState;
use crate::memory::pages::{ChunkSource, Loan, Pages};
use crate::records::account::AccountBalance;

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
    wide: Wide,
}

impl BalanceLines {
    pub(crate) const fn new() -> Self {
        Self {
            lines: Pages::new(),
            wide: Wide(BTreeMap::new()),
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
        self.wide.push(row, both);
    }

    /// Returns the balances after a row that is in memory. `wide` is the value that `push` returned
    /// for that row.
    pub(crate) fn get(&self, row: u64, wide: bool) -> Both {
        if wide {
            return self.wide.get(row).expect("`push` has stored it");
        }
        Both(self.lines.get(row as usize).map(u128::from))
    }

    /// Returns the lines of rows that lie in one chunk of memory.
    pub(crate) fn lines(&self, rows: Range<usize>) -> &[[u64; 8]] {
        self.lines.slice(rows)
    }

    /// Returns the balances of the wide rows among these, in the order of the rows.
    pub(crate) fn wide(&self, rows: Range<usize>) -> impl Iterator<Item = &Both> {
        let rows = rows.start as u64..rows.end as u64;
        let all = (self.wide.blocks(rows.clone())).flat_map(|(_, block)| block.iter());
        all.filter_map(move |(row, both)| rows.contains(row).then_some(both))
    }

    /// Shares the balances of a chapter's rows with the thread that writes the chapter; see [`Pages::lend`].
    pub(crate) fn lend(&mut self, rows: Range<usize>) -> LentBalances {
        let first = rows.start as u64;
        let blocks = self.wide.blocks(first..rows.end as u64);
        let blocks = blocks.map(|(number, block)| (*number, Arc::clone(block)));
        LentBalances {
            first,
            wide: Wide(blocks.collect()),
            lines: self.lines.lend(rows),
        }
    }

    /// Removes the balances of the newest row, to roll back a failed chain.
    pub(crate) fn pop(&mut self) {
        self.lines.pop();
        let row = self.lines.len() as u64;
        self.wide.pop(row);
    }

    /// Empties the table and makes `row` its next row. The balances of earlier rows are in
    /// chapters.
    pub(crate) fn start_at(&mut self, row: usize) {
        self.lines.start_at(row);
        self.wide.0.clear();
    }

    /// Frees the balances of the rows before `row`.
    pub(crate) fn release_before(&mut self, row: u64) {
        self.lines.release_before(row as usize);
        self.wide.0 = self.wide.0.split_off(&(row / Wide::BLOCK_ROWS));
    }

    /// Prefaults the memory for the balances of the first `rows` rows.
    pub(crate) fn reserve(&mut self, rows: usize) {
        self.lines.reserve(rows);
    }

    pub(crate) fn draw_on(&mut self, prefaulted: ChunkSource) {
        self.lines.draw_on(prefaulted);
    }

    pub(crate) fn bytes(&self) -> usize {
        let wide: usize = self.wide.0.values().map(|block| block.len()).sum();
        self.lines.bytes() + wide * size_of::<(u64, Both)>()
    }
}

/// The balances of one chapter's rows, which any thread may read. Positions count from its first row.
pub(crate) struct LentBalances {
    first: u64,
    lines: Loan<[u64; 8]>,
    wide: Wide,
}

impl LentBalances {
    /// Returns the 64-bit balances at these positions, or `None` if one of the rows may need more bits.
    pub(crate) fn narrow(&self, positions: Range<usize>) -> Option<&[[u64; 8]]> {
        let rows = self.first + positions.start as u64..self.first + positions.end as u64;
        let is_narrow = self.wide.blocks(rows).next().is_none();
        is_narrow.then(|| &(*self.lines).as_ref()[positions])
    }

    pub(crate) fn get(&self, position: usize) -> Both {
        let wide = self.wide.get(self.first + position as u64);
        wide.unwrap_or_else(|| Both((*self.lines).as_ref()[position].map(u128::from)))
    }
}

/// The row numbers and full balances of one block's wide rows (rows with a balance above 64 bits), in row order.
type WideBlock = Arc<Vec<(u64, Both)>>;

/// The rows whose balances need more than 64 bits, keyed by the number of their block. Other threads share whole
/// blocks, so handing them over is quick even if every row is in this map.
struct Wide(BTreeMap<u64, WideBlock>);

impl Wide {
    const BLOCK_ROWS: u64 = 512;

    fn push(&mut self, row: u64, both: Both) {
        let block = self.0.entry(row / Self::BLOCK_ROWS).or_default();
        Arc::make_mut(block).push((row, both));
    }

    /// Removes the balances of the table's newest row, if that row is in this map.
    fn pop(&mut self, row: u64) {
        if let Some(mut block) = self.0.last_entry() {
            Arc::make_mut(block.get_mut()).pop_if(|last| last.0 == row);
            if block.get().is_empty() {
                block.remove();
            }
        }
    }

    fn get(&self, row: u64) -> Option<Both> {
        let block = self.0.get(&(row / Self::BLOCK_ROWS))?;
        let at = block.binary_search_by_key(&row, |one| one.0).ok()?;
        Some(block[at].1)
    }

    /// Returns the blocks that overlap these rows.
    fn blocks(&self, rows: Range<u64>) -> impl Iterator<Item = (&u64, &WideBlock)> {
        (self.0).range(rows.start / Self::BLOCK_ROWS..rows.end.div_ceil(Self::BLOCK_ROWS))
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

    #[test]
    fn a_loan_has_the_wide_balances_of_its_rows() {
        let both = |row: usize| Both([(row as u128) << (64 * usize::from(row % 1_500 == 7)); 8]);
        let mut lines = BalanceLines::new();
        (0..3_008).for_each(|row| _ = lines.push(&both(row)));
        lines.pop();
        lines.push(&both(1));
        let loan = lines.lend(1_024..3_008);
        lines.release_before(3_008);
        assert!((1_024..3_007).all(|row| loan.get(row - 1_024) == both(row)));
        assert_eq!(loan.get(3_007 - 1_024), both(1));
        assert!(loan.narrow(483..484).is_none());
        assert_eq!(loan.narrow(512..1_984).unwrap()[0], [1_536; 8]);
    }
}
