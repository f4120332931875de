//! The secondary index that finds in-memory transfers by account or by user data.
//!
//! Rows are numbered in time order, and every 4,096 rows form a [`Block`] with its own index. That
//! index has an entry for each account and each user-data value of each transfer or expiry.
//!
//! A search checks every block in its time range, and reads two or three cache lines for a block
//! without a match. The entries of the newest rows, which do not fill a block yet, are kept unsorted
//! and scanned.
//!
//! - A block's index never changes. Rows are indexed only while no chain is open, so a rollback never
//!   affects one.
//! - While clients search, new rows are indexed right away, while they are still in the processor's cache. Otherwise a
//!   block's index is built at its first search, because most rows move to a chapter file without ever being searched.
//! - The writer of a chapter takes the keys from the blocks, if all of them are built.
//! - Hashes can collide, so the caller compares the row.
//! - The index takes about 20 bytes for a transfer that has all three user-data fields.

use core::cell::{Cell, OnceCell, RefCell};
use core::ops::{ControlFlow, Range};
use std::sync::Arc;

use journal::chapter::block_index::{BLOCK, Block, positions};
use journal::chapter::hash_index::joined;
pub(crate) use journal::chapter::key::Key;
use journal::chapter::key::{KeyField, each};

use crate::chapter::event_row::{EventRow, RowKind, RowRef};
use crate::memory::id_index;
use crate::memory::prefetch::prefetch;

/// After a search, the rows of this many further blocks are indexed as soon as they are written.
const BLOCKS_FOLLOWED: usize = 16;

/// The prefetch distance, in rows.
const ROWS_AHEAD: usize = 16;

/// The prefetch distance of a search, in blocks.
const BLOCKS_AHEAD: isize = 2;

/// The fields by which transfers are indexed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Field {
    /// The id of the debit account or of the credit account.
    Account,
    UserData128,
    UserData64,
    UserData32,
    /// The id of a transfer, or a spent id. Only chapters index this field.
    Id,
    /// The ledger. Like `Code` and `AmountSize`, it is indexed only in chapters and only per block;
    /// see [`crate::tables::common_values`].
    Ledger,
    Code,
    /// The number of significant bits in the amount.
    AmountSize,
}

impl KeyField for Field {
    #[inline(always)]
    fn hash(self, value: u128) -> u64 {
        const SALTS: [u64; 8] = [
            0x9E37_79B9_7F4A_7C15,
            0xC2B2_AE3D_27D4_EB4F,
            0x1656_67B1_9E37_79F9,
            0x27D4_EB2F_1656_67C5,
            0x8546_6DC3_94AA_21A3,
            0xA076_1D64_78BD_642F,
            0xE703_7ED1_A0B4_28DB,
            0x8EBC_6AF0_9C88_C6E3,
        ];
        #[expect(clippy::cast_possible_truncation, reason = "the two halves")]
        let (low, high) = (value as u64, (value >> 64) as u64);
        id_index::fold(low ^ SALTS[self as usize], high ^ 0xD6E8_FEB8_6659_FD93)
    }
}

/// The search keys of consecutive rows of one block, in row order. Each key is [`joined`] with its row's position.
#[derive(Default)]
struct Unsorted {
    rows: Range<usize>,
    keys: Vec<u64>,
}

impl Unsorted {
    /// Returns the search keys of these rows, which lie in one block, and possibly of other rows. It reads only the
    /// rows whose keys are not cached yet.
    fn of<'a>(&mut self, rows: Range<usize>, row: &impl Fn(usize) -> RowRef<'a>) -> &[u64] {
        for number in self.missing(rows.clone()) {
            // These rows have usually left the processor's cache since they were written.
            if number + ROWS_AHEAD < rows.end
                && let RowRef::InMemory(later) = row(number + ROWS_AHEAD)
            {
                prefetch(later);
            }
            self.push(&row(number));
        }
        &self.keys
    }

    /// Returns the rows whose keys must still be added to the cache before it covers `rows`, which lie in one block.
    fn missing(&mut self, rows: Range<usize>) -> Range<usize> {
        let is_same_block = self.rows.start / BLOCK == rows.start / BLOCK;
        if !(is_same_block && (self.rows.start..=self.rows.end).contains(&rows.start)) {
            self.rows = rows.start..rows.start;
            self.keys.clear();
        }
        self.rows.end.min(rows.end)..rows.end
    }

    #[inline(always)]
    fn push(&mut self, row: &EventRow) {
        let position = (self.rows.end % BLOCK) as u32;
        keys(row, |key| self.keys.push(joined(key.hash(), position)));
        self.rows.end += 1;
    }
}

/// The block indexes for the in-memory rows of a transfer table.
#[derive(Default)]
pub(crate) struct FindBlocks {
    blocks: Vec<OnceCell<Arc<Block>>>,
    /// The number of blocks that have been freed at the front.
    given_up: usize,
    /// The keys of the newest rows that have been indexed.
    newest: RefCell<Unsorted>,
    /// New rows in this block or a later one are indexed only on demand. Each search advances this block number.
    followed_until: Cell<usize>,
}

impl FindBlocks {
    /// Returns the number of the first block that is not full.
    const fn end(&self) -> usize {
        self.given_up + self.blocks.len()
    }

    /// Adds the blocks that have become full. If `stay` is true, the rows never move to chapters,
    /// and the blocks' indexes are built immediately.
    pub(crate) fn extend<'a>(
        &mut self,
        transfers: usize,
        stay: bool,
        row: impl Fn(usize) -> RowRef<'a>,
    ) {
        while (self.end() + 1) * BLOCK <= transfers {
            self.blocks.push(OnceCell::new());
            if stay {
                self.built(self.end() - 1, &row);
            }
        }
    }

    /// Indexes the newest rows, if there was a recent search. All rows in `in_memory` must be final. `slice` returns
    /// the rows of a range that lies within one block.
    #[inline(always)]
    pub(crate) fn follow<'a>(
        &mut self,
        in_memory: Range<usize>,
        slice: impl Fn(Range<usize>) -> &'a [EventRow],
    ) {
        while self.end() < self.followed_until.get() && self.end() * BLOCK >= in_memory.start {
            let (first, newest) = (self.end() * BLOCK, self.newest.get_mut());
            let end = in_memory.end.min(first + BLOCK);
            for row in slice(newest.missing(first..end)) {
                newest.push(row);
            }
            if end < first + BLOCK {
                return;
            }
            self.blocks.push(Arc::new(Block::deal(&newest.keys)).into());
        }
    }

    /// Returns the blocks that hold these rows. It returns no blocks if any of their indexes is not built yet.
    pub(crate) fn lend(&self, rows: Range<usize>) -> Vec<Arc<Block>> {
        let built = |block: usize| self.blocks.get(block.checked_sub(self.given_up)?)?.get();
        let is_whole = rows.start.is_multiple_of(BLOCK) && rows.end.is_multiple_of(BLOCK);
        let blocks = (rows.start / BLOCK..rows.end / BLOCK).map(|block| built(block).cloned());
        let blocks = is_whole.then(|| blocks.collect::<Option<Vec<_>>>());
        blocks.flatten().unwrap_or_default()
    }

    fn built<'a>(&self, block: usize, row: &impl Fn(usize) -> RowRef<'a>) -> &Block {
        self.blocks[block - self.given_up].get_or_init(|| {
            let (mut newest, rows) = (self.newest.borrow_mut(), block * BLOCK..(block + 1) * BLOCK);
            Arc::new(match newest.rows.start == rows.start {
                true => Block::deal(newest.of(rows, row)),
                false => Block::deal(Unsorted::default().of(rows, row)),
            })
        })
    }

    /// Prefetches what a search will read in the following blocks. The search needs a hash group's offset to find that
    /// group's entries, so offsets are prefetched twice as far ahead as entries.
    fn prefetch_beyond(&self, block: usize, key: Key, reversed: bool) {
        let step = if reversed {
            -BLOCKS_AHEAD
        } else {
            BLOCKS_AHEAD
        };
        let ahead = |distance| {
            let position = (block - self.given_up).checked_add_signed(distance)?;
            self.blocks.get(position)?.get()
        };
        if let Some(far) = ahead(2 * step) {
            far.prefetch_group(key);
        }
        if let Some(near) = ahead(step) {
            near.prefetch_entries(key);
        }
    }

    /// Discards all blocks and restarts at the block that contains `row`.
    pub(crate) fn start_at(&mut self, row: usize) {
        *self = Self {
            given_up: row / BLOCK,
            ..Self::default()
        };
    }

    /// Frees the blocks that lie entirely before `row`.
    pub(crate) fn release_before(&mut self, row: usize) {
        let blocks = (row / BLOCK).saturating_sub(self.given_up);
        self.blocks.drain(..blocks.min(self.blocks.len()));
        self.given_up += blocks;
    }

    /// Calls `visit` for each row in `range` that may match the key, forwards or backwards, until
    /// `visit` breaks. The same row may be visited twice in succession. The range must not start in
    /// a block that was freed.
    pub(crate) fn visit<'a>(
        &self,
        range: Range<usize>,
        key: Key,
        reversed: bool,
        row: impl Fn(usize) -> RowRef<'a>,
        visit: impl FnMut(usize) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        if range.is_empty() {
            return ControlFlow::Continue(());
        }
        let end = self.end();
        self.followed_until.set(end + BLOCKS_FOLLOWED);
        let blocks_end = (end * BLOCK).clamp(range.start, range.end);
        let blocks = range.start / BLOCK..blocks_end.div_ceil(BLOCK).min(end);
        let (mut newest, first) = (Vec::new(), end * BLOCK);
        // Rows beyond the first incomplete block have no index entries, so all of them are visited.
        // Such rows exist only while a snapshot is being restored.
        let newest_end = (first + BLOCK).clamp(blocks_end, range.end);
        if blocks_end < newest_end {
            let mut unsorted = self.newest.borrow_mut();
            let keys = unsorted.of(blocks_end..newest_end, &row);
            let rows = positions(keys.iter().copied(), key).map(|position| first + position);
            newest.extend(rows.filter(|row| range.contains(row)));
        }
        newest.extend(newest_end..range.end);
        let in_blocks = blocks.flat_map(|block| {
            self.prefetch_beyond(block, key, reversed);
            let found = self.built(block, &row).find(key);
            let rows = found.map(move |position| block * BLOCK + position);
            rows.filter(|row| range.contains(row))
        });
        each(in_blocks.chain(newest), reversed, visit)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.blocks
            .iter()
            .filter_map(OnceCell::get)
            .map(|block| block.bytes())
            .sum::<usize>()
            + self.newest.borrow().keys.capacity() * size_of::<u64>()
    }
}

/// Passes a row's search keys to `add`: both accounts and each non-zero user-data field. A row that changes an
/// attachment has only its account as a key. Any other row that moves no money has no keys.
#[inline(always)]
pub(crate) fn keys(row: &EventRow, mut add: impl FnMut(Key)) {
    let fields = row.fields();
    if row.kind() == RowKind::Spent {
        if row.is_attachment_change() {
            add(Key::new(Field::Account, fields.debit_account_id.get()));
        }
        return;
    }
    add(Key::new(Field::Account, fields.debit_account_id.get()));
    add(Key::new(Field::Account, fields.credit_account_id.get()));
    for (field, value) in [
        (Field::UserData128, fields.user_data_128.get()),
        (Field::UserData64, fields.user_data_64.get().into()),
        (Field::UserData32, fields.user_data_32.get().into()),
    ] {
        if value != 0 {
            add(Key::new(field, value));
        }
    }
}

#[cfg(test)]
mod tests {
    use core::ops::ControlFlow;

    use super::{BLOCK, BLOCKS_FOLLOWED, Field, FindBlocks, Key};
    use crate::chapter::event_row::{EventRow, RowRef};
    use crate::records::transfer::Transfer;

    fn transfers(count: u64) -> Vec<Transfer> {
        let transfer = |n: u64| Transfer {
            debit_account_id: u128::from(n % 7).into(),
            credit_account_id: u128::from(n % 500).into(),
            user_data_128: u128::from(n / 3).into(),
            user_data_64: (n % 2 * 9).into(),
            user_data_32: 0.into(),
            ..Transfer::default()
        };
        (0..count).map(transfer).collect()
    }

    #[test]
    fn a_search_visits_all_that_match_in_order_within_its_range() {
        let rows = transfers(20_000);
        let events: Vec<EventRow> = rows.iter().map(EventRow::of).collect();
        let event = |row: usize| RowRef::InMemory(&events[row]);
        let mut blocks = FindBlocks::default();
        for transfers in [1_000, 4_095, 4_096, 13_000, 17_000, 20_000] {
            blocks.extend(transfers, transfers < 5_000, event);
            // Later searches and blocks build on the entries of these newest rows.
            let (key, newest) = (
                Key::new(Field::Account, 3),
                transfers / 4_096 * 4_096..transfers,
            );
            _ = blocks.visit(newest, key, false, event, |_| ControlFlow::Continue(()));
        }
        let by_account =
            |id: u128| move |t: &Transfer| t.debit_account_id == id || t.credit_account_id == id;
        type Matches = Box<dyn Fn(&Transfer) -> bool>;
        let cases: [(Key, Matches); 5] = [
            (Key::new(Field::Account, 3), Box::new(by_account(3))),
            (Key::new(Field::Account, 499), Box::new(by_account(499))),
            (
                Key::new(Field::UserData128, 77),
                Box::new(|t| t.user_data_128 == 77),
            ),
            (
                Key::new(Field::UserData64, 9),
                Box::new(|t| t.user_data_64 == 9),
            ),
            (Key::new(Field::UserData32, 5), Box::new(|_| false)),
        ];
        for range in [
            0..20_000,
            0..1,
            4_000..4_100,
            4_096..8_192,
            9_000..19_999,
            17_000..18_000,
            5..5,
        ] {
            for (key, matches) in &cases {
                let expected: Vec<usize> =
                    range.clone().filter(|row| matches(&rows[*row])).collect();
                for reversed in [false, true] {
                    let mut found = Vec::new();
                    _ = blocks.visit(range.clone(), *key, reversed, event, |row| {
                        if matches(&rows[row]) && found.last() != Some(&row) {
                            found.push(row);
                        }
                        ControlFlow::Continue(())
                    });
                    if reversed {
                        found.reverse();
                    }
                    assert_eq!(found, expected, "{key:?} in {range:?}");
                }
            }
        }
    }

    #[test]
    fn new_rows_are_indexed_at_once_for_a_while_after_a_search() {
        let (followed, end) = ((BLOCKS_FOLLOWED + 1) * BLOCK, (BLOCKS_FOLLOWED + 3) * BLOCK);
        let rows = Vec::from_iter(transfers(end as u64).iter().map(EventRow::of));
        let (mut blocks, key) = (FindBlocks::default(), Key::new(Field::Account, 499));
        let event = |row: usize| RowRef::InMemory(&rows[row]);
        for count in (0..=end).step_by(64) {
            blocks.follow(0..count, |range| &rows[range]);
            blocks.extend(count, false, event);
            if count == BLOCK + 640 {
                _ = blocks.visit(count - 9..count, key, true, event, |_| {
                    ControlFlow::Break(())
                });
            }
        }
        let lent = [
            0..2 * BLOCK,
            BLOCK..followed,
            BLOCK..followed + BLOCK,
            BLOCK..BLOCK + 16,
        ];
        assert_eq!(
            lent.map(|rows| blocks.lend(rows).len()),
            [0, BLOCKS_FOLLOWED, 0, 0]
        );
        let (mut found, unread) = (Vec::new(), |_| panic!("a row is indexed twice"));
        _ = blocks.visit(BLOCK..followed, key, false, unread, |row| {
            found.push(row);
            ControlFlow::Continue(())
        });
        assert_eq!(
            found,
            Vec::from_iter((BLOCK..followed).filter(|row| row % 500 == 499))
        );
    }

    #[test]
    fn a_search_for_what_is_rare_skips_nearly_all() {
        let rows: Vec<EventRow> = transfers(16_384).iter().map(EventRow::of).collect();
        let mut blocks = FindBlocks::default();
        let event = |row: usize| RowRef::InMemory(&rows[row]);
        blocks.extend(rows.len(), false, event);
        let mut visited = 0;
        _ = blocks.visit(
            0..rows.len(),
            Key::new(Field::UserData128, 5_000),
            false,
            event,
            |_| {
                visited += 1;
                ControlFlow::Continue(())
            },
        );
        assert!((3..20).contains(&visited), "{visited} rows for 3 matches");
    }
}
