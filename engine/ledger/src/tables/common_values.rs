//! A block-level index that finds transfers by ledger, code and the magnitude of the amount.
//!
//! These fields have few distinct values. Half of all transfers may share one code, so an index entry
//! per transfer would cost more than it saves. The index of a chapter (an immutable file of history)
//! therefore has one entry per value and block, which points to the block's first row. A search reads
//! the blocks that have an entry for each of its conditions.
//!
//! - A matching block only contains candidates, so the caller compares the rows.
//! - Older chapters have no such entries and are scanned completely.

use core::ops::{ControlFlow, Range, RangeInclusive};

use journal::chapter::key::each;

use crate::chapter::Chapter;
use crate::chapter::chapter_set::ChapterSet;
use crate::chapter::event_row::{EventRow, RowKind};
use crate::chapter::find_blocks::{Field, Key};
use crate::chapter::packed_rows::block_rows;

/// The number of blocks that a search evaluates with one bitmap.
const WINDOW: usize = 4_096;

/// A bitmap with one bit for each block of a search window.
type Blocks = [u64; WINDOW / 64];

/// The size of the cache that suppresses duplicate ledgers and codes within a block. A value that
/// was evicted gets another index entry when it occurs again.
const RECENT: usize = 64;

/// Passes the keys for the ledgers, codes and amount magnitudes in a packed block to `add`. A key
/// may be passed more than once.
#[inline(always)]
pub(crate) fn keys(is_packed: bool, block: &[EventRow], mut add: impl FnMut(Key)) {
    if !is_packed {
        return;
    }
    let (mut ledgers, mut codes, mut sizes) = ([0; RECENT], [0; RECENT], [false; 128]);
    for event in block.iter().filter(|row| row.kind() == RowKind::Transfer) {
        let fields = event.fields();
        let (ledger, code) = (fields.ledger.get(), fields.code.get());
        // A stored transfer never has ledger 0 or code 0, so 0 can mark an empty cache slot.
        let known = &mut ledgers[ledger as usize % RECENT];
        if *known != ledger {
            *known = ledger;
            add(Key::new(Field::Ledger, ledger.into()));
        }
        let known = &mut codes[usize::from(code) % RECENT];
        if *known != code {
            *known = code;
            add(Key::new(Field::Code, code.into()));
        }
        let size = size_of_amount(fields.amount.get());
        if !sizes[size as usize] {
            sizes[size as usize] = true;
            add(Key::new(Field::AmountSize, size.into()));
        }
    }
}

/// Returns the magnitude of an amount: its number of significant bits, capped at 127.
const fn size_of_amount(amount: u128) -> u32 {
    let bits = u128::BITS - amount.leading_zeros();
    if bits < 127 { bits } else { 127 }
}

/// The conditions of a search. Each condition is a list of keys, and a block must contain at least
/// one key of every list.
#[derive(Clone)]
pub(crate) struct Wanted(pub(crate) Vec<Vec<Key>>);

impl Wanted {
    /// Builds the conditions for a query. A ledger or code of 0 adds no condition, and neither does
    /// the full range of amounts.
    pub(crate) fn new(ledger: u32, code: u16, amounts: &RangeInclusive<u128>) -> Self {
        let mut conditions = Vec::new();
        if ledger != 0 {
            conditions.push(vec![Key::new(Field::Ledger, ledger.into())]);
        }
        if code != 0 {
            conditions.push(vec![Key::new(Field::Code, code.into())]);
        }
        if *amounts != (0..=u128::MAX) {
            let sizes = size_of_amount(*amounts.start())..=size_of_amount(*amounts.end());
            let keys = sizes.map(|size| Key::new(Field::AmountSize, size.into()));
            conditions.push(keys.collect());
        }
        Self(conditions)
    }

    /// Calls `visit` for each range of a chapter's rows that may meet all conditions, forwards or backwards, until
    /// `visit` breaks.
    ///
    /// Each range lies within one block or, for a sparse index, within one of the tier-0 chapters that the index
    /// covers.
    pub(crate) fn visit(
        &self,
        set: &ChapterSet,
        chapter: &Chapter,
        positions: Range<usize>,
        reversed: bool,
        mut visit: impl FnMut(Range<usize>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let rows = match chapter.footer().row_bits.get() {
            row_bits if chapter.is_sparse() => 1 << row_bits,
            row_bits => block_rows(row_bits),
        };
        let window_rows = rows * WINDOW;
        let windows = positions.start / window_rows..positions.end.div_ceil(window_rows);
        each(windows, reversed, |window| {
            let start = window * window_rows;
            let blocks = self.blocks(set, chapter, start, rows);
            let count = WINDOW.min((positions.end - start).div_ceil(rows));
            each(0..count, reversed, |block| {
                let first = (start + block * rows).max(positions.start);
                let end = (start + (block + 1) * rows).min(positions.end);
                if blocks[block / 64] >> (block % 64) & 1 == 0 || first >= end {
                    return ControlFlow::Continue(());
                }
                visit(first..end)
            })
        })
    }

    /// Returns a bitmap of the blocks in one search window that contain a key of every condition.
    fn blocks(&self, set: &ChapterSet, chapter: &Chapter, start: usize, rows: usize) -> Blocks {
        let mut all = [u64::MAX; WINDOW / 64];
        if !chapter.has_common_values() {
            return all;
        }
        let positions = start as u32..(start + rows * WINDOW) as u32;
        for keys in &self.0 {
            let mut having = [0; WINDOW / 64];
            for key in keys {
                let index = set.having(chapter, *key).fields();
                for entry in index.find(*key, positions.clone()) {
                    // A corrupt entry may point outside the window, so it is bounds-checked.
                    let position = (index.position(entry.get()) as usize).checked_sub(start);
                    let block = position.map_or(WINDOW, |position| position / rows);
                    if let Some(having) = having.get_mut(block / 64) {
                        *having |= 1_u64 << (block % 64);
                    }
                }
            }
            all.iter_mut()
                .zip(having)
                .for_each(|(all, having)| *all &= having);
        }
        all
    }
}

impl ChapterSet {
    /// Finds the first tier-0 chapter in `range`, searching forwards or backwards, that may have a block which meets
    /// all conditions. Returns one of that chapter's rows.
    pub(crate) fn first_wanted(
        &self,
        range: Range<usize>,
        wanted: &Wanted,
        reversed: bool,
    ) -> Option<usize> {
        let mut found = None;
        _ = self.each_within(range, None, reversed, |chapter, positions| {
            wanted.visit(self, chapter, positions, reversed, |positions| {
                found = Some(chapter.rows().start + positions.start);
                ControlFlow::Break(())
            })
        });
        found
    }

    /// Passes the rows of each block in `range` that may meet all conditions to `take`, forwards or
    /// backwards. The range must lie within one tier-0 chapter.
    pub(crate) fn wanted_blocks(
        &self,
        range: Range<usize>,
        wanted: &Wanted,
        reversed: bool,
        mut take: impl FnMut(Range<usize>),
    ) {
        let (holder, position) = self.locate_row(range.start);
        let (first, positions) = (holder.rows().start, position..position + range.len());
        _ = wanted.visit(self, holder, positions, reversed, |positions| {
            take(first + positions.start..first + positions.end);
            ControlFlow::Continue(())
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use machine::state_machine::StateMachine;
    use zerocopy::IntoBytes;

    use super::*;
    use crate::commands::{apply, attach_next};
    use crate::instruction::operation::{CREATE_ACCOUNTS, CREATE_TRANSFERS};
    use crate::ledger::Ledger;
    use crate::records::limits::{Limits, PACKING_LEVEL};
    use crate::records::{account::Account, transfer::Transfer};

    const ROW_BITS: u32 = 12;

    /// Builds a chapter of eight blocks. One transfer in the third block has a unique ledger, code
    /// and amount.
    fn chapter() -> Chapter {
        let limits = Limits {
            chapter_rows: 1 << ROW_BITS,
            ..Limits::default()
        };
        let mut ledger = Ledger::new(limits).expect("valid limits");
        ledger.raise(PACKING_LEVEL);
        let accounts = [2, 3, 4, 5].map(|id: u32| Account::new(id.into(), id / 2, 1));
        let transfers = (1..=5_000_u128).map(|id| {
            let kind = if id == 1_100 { 2 } else { 1 };
            Transfer::new(id, kind as u32, kind as u16)
                .between(2 * kind, 2 * kind + 1)
                .with_amount(kind)
        });
        let transfers: Vec<Transfer> = transfers.collect();
        apply(&mut ledger, 1, CREATE_ACCOUNTS, accounts.as_bytes());
        apply(&mut ledger, 1, CREATE_TRANSFERS, transfers.as_bytes());
        assert_eq!(ledger.due_chapter(), Some(0));
        let bytes = attach_next(&mut ledger, 1 << 20).expect("it is due");
        Chapter::open(Arc::new(bytes)).expect("its own chapter")
    }

    #[test]
    fn a_search_for_a_rare_ledger_code_or_amount_reads_one_block() {
        let mut set = ChapterSet::new(Some(ROW_BITS));
        set.add(chapter()).expect("the first one");
        let rows_read = |ledger, code, amounts| {
            let (wanted, mut rows) = (Wanted::new(ledger, code, &amounts), 0);
            set.wanted_blocks(0..1 << ROW_BITS, &wanted, false, |block| {
                rows += block.len()
            });
            rows
        };
        assert_eq!(rows_read(1, 1, 1..=1), 1 << ROW_BITS);
        assert_eq!(rows_read(2, 0, 0..=u128::MAX), 512);
        assert_eq!(rows_read(0, 2, 0..=u128::MAX), 512);
        assert_eq!(rows_read(0, 0, 2..=3), 512);
    }
}
