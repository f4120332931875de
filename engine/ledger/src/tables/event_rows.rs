//! The history of a group: its transfers, expiries and spent ids in time order, each with the
//! balances after it.
//!
//! The newest rows are in memory, and older ones are in memory-mapped *chapters* (immutable files). The
//! oldest chapters are not mapped, and are found through index volumes. No reply depends on where these
//! boundaries are.
//!
//! - A row never changes after its command has finished. A failed chain removes the rows that it
//!   added.
//! - Timestamps increase from row to row, except that a spent id repeats the timestamp of the
//!   previous row.

use core::ops::Range;
use std::sync::Arc;

use journal::limits::CHAPTER_ROW_BITS;
use machine::state_machine::RestoreError;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use crate::chapter::Chapter;
use crate::chapter::balances::{BalanceLines, Both, LentBalances};
use crate::chapter::chapter_set::ChapterSet;
use crate::chapter::event_row::{EventRow, RowRef};
use crate::memory::account_state::AccountState;
use crate::memory::pages::{CHUNK_BYTES, ChunkSource, Loan, Pages};
use crate::memory::prefetch::prefetch;
use crate::records::account::AccountFlags;
use crate::records::filter::Period;
use crate::records::row::TransferRow;
use crate::records::transfer::TransferFlags;
use crate::tables::horizon::OldRows;
use crate::volumes::old_chapter::OldEvents;
use crate::volumes::searches::OldSearches;

/// A chapter is not padded if less than this fraction of it is filled (1/64), because its rows then take little memory.
const PADDED_FROM: usize = 64;

/// A row that is aligned so that it occupies exactly two cache lines.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C, align(64))]
struct Aligned(EventRow);

// A chapter's rows lie in one chunk, so that they can be lent as one slice.
const _: () = assert!(CHUNK_BYTES.is_multiple_of(size_of::<Aligned>() << *CHAPTER_ROW_BITS.end()));

/// The rows of one chapter and the balances after them, which any thread may read.
pub(crate) struct LentRows {
    rows: Loan<Aligned>,
    pub(crate) balances: LentBalances,
}

impl LentRows {
    pub(crate) fn rows(&self) -> &[EventRow] {
        <[EventRow]>::ref_from_bytes((*self.rows).as_ref().as_bytes()).expect("whole rows")
    }
}

/// The balances after consecutive rows; see [`EventRows::balances_in_order`].
#[derive(Default)]
pub(crate) struct BalancesAhead {
    first: usize,
    balances: Vec<Both>,
}

pub(crate) struct EventRows {
    chapter_set: ChapterSet,
    old: OldRows,
    /// The number of rows in attached chapters, which is also the number of the first row in
    /// memory.
    attached: usize,
    /// Chapters that begin at this row or later have packed rows.
    packed_from: Option<usize>,
    /// Chapters of tier 1 with this ordinal or a higher one are sparse.
    sparse_from: Option<u64>,
    rows: Pages<Aligned>,
    balances: BalanceLines,
}

impl EventRows {
    pub(crate) fn new(row_bits: Option<u32>) -> Self {
        Self {
            old: OldRows::new(row_bits),
            chapter_set: ChapterSet::new(row_bits),
            attached: 0,
            packed_from: None,
            sparse_from: None,
            rows: Pages::new(),
            balances: BalanceLines::new(),
        }
    }

    /// Makes `attached` the number of the first row in memory, during a restore. Earlier rows must
    /// not be accessed until [`Self::fill`] has supplied their chapters.
    pub(crate) fn start_at(&mut self, attached: usize) {
        self.attached = attached;
        self.old.has_never_promised = false;
        self.rows.start_at(attached);
        self.balances.start_at(attached);
    }

    /// Supplies the chapters that hold the rows before the first row in memory, at the end of a
    /// restore.
    pub(crate) fn fill(&mut self, chapter_set: ChapterSet) {
        assert_eq!(chapter_set.rows(), self.attached, "the snapshot said so");
        self.chapter_set = chapter_set;
    }

    /// Returns the number of rows of all kinds, which is also the number of the next row.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Returns the row number from which new chapters are packed; see [`Self::is_packed`].
    pub(crate) const fn packed_from(&self) -> Option<usize> {
        self.packed_from
    }

    /// Makes chapters that start at `row` or later store their rows packed.
    pub(crate) const fn pack_from(&mut self, row: Option<usize>) {
        self.packed_from = row;
    }

    /// Returns the ordinal of the first sparse tier-1 chapter.
    pub(crate) const fn sparse_from(&self) -> Option<u64> {
        self.sparse_from
    }

    /// Makes tier-1 chapters sparse from this ordinal on; see [`Self::sparse_from`].
    pub(crate) const fn thin_out_from(&mut self, ordinal: u64) {
        self.sparse_from = Some(ordinal);
    }

    /// Keeps the first `whole` top-tier indexes in one file each, and splits every later one into
    /// parts; see [`journal::chapter::chapter_order::Shape::whole`].
    pub(crate) const fn split_after(&mut self, whole: u64) {
        self.chapter_set.split_after(Some(whole));
    }

    /// Returns whether a chapter that starts at this row stores its rows packed.
    pub(crate) fn is_packed(&self, row: usize) -> bool {
        self.packed_from.is_some_and(|first| row >= first)
    }

    /// Returns the number of rows in attached chapters. Every row with a lower number is in a
    /// chapter.
    pub(crate) const fn attached(&self) -> usize {
        self.attached
    }

    pub(crate) const fn chapter_set(&self) -> &ChapterSet {
        &self.chapter_set
    }

    #[inline]
    pub(crate) const fn old(&self) -> &OldRows {
        &self.old
    }

    pub(crate) const fn old_mut(&mut self) -> &mut OldRows {
        &mut self.old
    }

    pub(crate) const fn chapters_and_old(&mut self) -> (&mut ChapterSet, &mut OldRows) {
        (&mut self.chapter_set, &mut self.old)
    }

    /// Returns the first row of the chapters that a snapshot needs.
    pub(crate) fn first_kept(&self) -> usize {
        if !self.chapter_set.has_all_indexes() {
            return 0;
        }
        self.old.first_kept(self.attached)
    }

    /// Attaches the next chapter, and frees the memory of its rows.
    pub(crate) fn attach_chapter(&mut self, chapter: Chapter) -> Result<(), RestoreError> {
        self.chapter_set.add(chapter)?;
        self.attached = self.chapter_set.rows();
        self.rows.release_before(self.attached);
        self.balances
            .release_before(TransferRow::new(self.attached).0);
        Ok(())
    }

    /// Fills the newest chapter with padding, so that it can be written and its rows can leave the memory.
    /// `timestamp` is that of the newest row.
    pub(crate) fn pad_chapter(&mut self, chapter_rows: usize, timestamp: u64) {
        if self.len() % chapter_rows >= chapter_rows / PADDED_FROM {
            let end = self.len().next_multiple_of(chapter_rows);
            for _ in self.len()..end {
                self.push(EventRow::padding(end, timestamp));
                self.settle_nothing();
            }
        }
    }

    /// Frees all memory except that of the rows which are not in a chapter yet. It does nothing if there are enough
    /// such rows to fill a chapter.
    pub(crate) fn shrink(&mut self) {
        if (self.len() - self.attached) >> self.chapter_set.row_bits().unwrap_or(0) > 0 {
            return;
        }
        let mut kept = Vec::new();
        self.read_whole(self.attached..self.len(), |row, both| {
            kept.push((*row, both))
        });
        self.rows.start_at(self.attached);
        self.balances.start_at(self.attached);
        for (row, both) in &kept {
            self.restore(row, both);
        }
    }

    pub(crate) fn replace_chapter(&mut self, chapter: Chapter) -> Result<(), RestoreError> {
        self.chapter_set.replace(chapter)
    }

    #[inline]
    pub(crate) fn get(&self, row: TransferRow) -> RowRef<'_> {
        let row = row.0 as usize;
        if row < self.attached {
            return RowRef::Read(match row < self.chapter_set.first_row() {
                true => self.old.row(row),
                false => self.chapter_set.row(row),
            });
        }
        RowRef::InMemory(&self.rows.get(row).0)
    }

    #[inline]
    pub(crate) fn id(&self, row: TransferRow) -> u128 {
        let row = row.0 as usize;
        if row < self.attached {
            return self.chapter_set.id(row);
        }
        self.rows.get(row).0.fields().id.get()
    }

    /// Prefetches a row's id into the CPU cache, unless the row is in a chapter.
    #[inline]
    pub(crate) fn prefetch_id(&self, row: TransferRow) {
        let number = row.0 as usize;
        if number >= self.attached {
            prefetch(&self.rows.get(number).0.fields().id);
        }
    }

    /// Returns rows that lie in one chunk of memory.
    #[inline]
    pub(crate) fn slice(&self, rows: Range<usize>) -> &[EventRow] {
        <[EventRow]>::ref_from_bytes(self.rows.slice(rows).as_bytes()).expect("whole rows")
    }

    pub(crate) const fn balances_in_memory(&self) -> &BalanceLines {
        &self.balances
    }

    /// Shares the rows of a complete chapter with the thread that writes its file.
    pub(crate) fn lend(&mut self, rows: Range<usize>) -> LentRows {
        LentRows {
            rows: self.rows.lend(rows.clone()),
            balances: self.balances.lend(rows),
        }
    }

    /// Returns the balances of both accounts after a row.
    pub(crate) fn balances(&self, row: TransferRow) -> Both {
        if (row.0 as usize) < self.chapter_set.first_row() {
            let chapter = self.old.reader.chapter_of_row(row.0 as usize);
            return chapter
                .and_then(|chapter| chapter.balances(row.0 as usize))
                .unwrap_or_default();
        }
        if (row.0 as usize) < self.attached {
            return self.chapter_set.balances(row.0 as usize);
        }
        self.balances
            .get(row.0, self.get(row).has(TransferFlags::WIDE))
    }

    /// Acts as [`Self::balances`] for a reader that goes through the rows in order. To find one row's balances, a
    /// chapter must decode those of the preceding rows.
    ///
    /// So this function decodes the following rows' balances too, and caches them in `ahead`.
    pub(crate) fn balances_in_order(&self, row: TransferRow, ahead: &mut BalancesAhead) -> Both {
        let number = row.0 as usize;
        if number >= self.attached {
            return self.balances(row);
        }
        if let Some(both) = ahead.balances.get(number.wrapping_sub(ahead.first)) {
            return *both;
        }
        ahead.first = number;
        ahead.balances.clear();
        if number >= self.chapter_set.first_row() {
            let (chapter, position) = self.chapter_set.locate_row(number);
            chapter.balances_from(position, &mut ahead.balances);
        } else if let Some(chapter) = self.old.reader.chapter_of_row(number) {
            chapter.balances_from(number, &mut ahead.balances);
        }
        ahead.balances.first().copied().unwrap_or_default()
    }

    /// Passes each row of the range to `take` in order, together with the balances after it.
    pub(crate) fn read_whole(&self, rows: Range<usize>, mut take: impl FnMut(&EventRow, Both)) {
        let (mut next, border) = (rows.start, self.attached.min(rows.end));
        while next < border {
            let (chapter, index) = self.chapter_set.locate_row(next);
            let count = border.min(chapter.rows().end) - next;
            chapter.read_whole(index..index + count, &mut take);
            next += count;
        }
        for row in (next..rows.end).map(TransferRow::new) {
            take(&self.get(row), self.balances(row));
        }
    }

    /// Appends a row. The caller must then record its balances with [`Self::settle`].
    #[inline(always)]
    pub(crate) fn push(&mut self, row: EventRow) -> TransferRow {
        let number = TransferRow::new(self.rows.len());
        self.rows.push(Aligned(row));
        number
    }

    /// Records both accounts' balances after the newest row, and whether each account is closed.
    #[inline(always)]
    pub(crate) fn settle(&mut self, debit: &AccountState, credit: &AccountState) {
        let mut flags = TransferFlags::NONE;
        if self.balances.push(&Both::of(debit, credit)) {
            flags = flags.with(TransferFlags::WIDE);
        }
        if debit.flags.has(AccountFlags::CLOSED) {
            flags = flags.with(TransferFlags::DEBIT_CLOSED);
        }
        if credit.flags.has(AccountFlags::CLOSED) {
            flags = flags.with(TransferFlags::CREDIT_CLOSED);
        }
        if flags.0 != 0 {
            self.rows.get_mut(self.rows.len() - 1).0.add_flags(flags);
        }
    }

    /// Lets `write` fill unused rows with transfers, and the matching entries with the balances after each. None of the
    /// transfers' accounts may be closed.
    ///
    /// `write` gets space for at least `wanted` rows, unless a chunk of memory ends earlier, and returns how many it
    /// has filled. This function appends them and returns that number.
    #[inline(always)]
    pub(crate) fn append(
        &mut self,
        wanted: usize,
        write: impl FnOnce(&mut [EventRow], &mut [[u64; 8]]) -> usize,
    ) -> usize {
        let (rows, lines) = (self.rows.unused(wanted), self.balances.narrow_mut());
        let rows = <[EventRow]>::mut_from_bytes(rows.as_mut_bytes()).expect("whole rows");
        let count = write(rows, lines.unused(wanted));
        self.rows.extend(count);
        lines.extend(count);
        count
    }

    /// Prefetches the memory for the row that lies `skipped` rows past the end of the table, and for that row's
    /// balances.
    #[inline(always)]
    pub(crate) fn prefetch_upcoming(&self, skipped: usize) {
        let (rows, lines) = (self.rows.upcoming(skipped), self.balances.upcoming(skipped));
        rows.first().into_iter().for_each(prefetch);
        lines.first().into_iter().for_each(prefetch);
    }

    /// Records zero balances for the newest row, which affects no account.
    pub(crate) fn settle_nothing(&mut self) {
        self.balances.push(&Both::default());
    }

    /// Appends a row and its balances from a snapshot.
    pub(crate) fn restore(&mut self, row: &EventRow, both: &Both) -> TransferRow {
        let number = self.push(*row);
        self.balances.push(both);
        number
    }

    /// Removes the newest row and its balances, to roll back a failed chain.
    pub(crate) fn pop(&mut self) -> EventRow {
        let Aligned(row) = self
            .rows
            .pop()
            .expect("a chain takes back only what it added");
        self.balances.pop();
        row
    }

    /// Sets internal flags on the newest row, which the current command must have added.
    #[inline]
    pub(crate) fn flag_newest(&mut self, flags: TransferFlags) {
        self.rows.get_mut(self.len() - 1).0.add_flags(flags);
    }

    /// Returns the numbers of the rows whose timestamps lie within `period`, including both ends.
    pub(crate) fn range_within(&self, period: Period) -> Range<usize> {
        self.first_since(period.first)..self.first_since(period.last + 1)
    }

    /// Returns the number of the first row whose timestamp is at least `timestamp`.
    fn first_since(&self, timestamp: u64) -> usize {
        let unmapped = self.chapter_set.first_row();
        if unmapped > 0
            && timestamp <= self.old.horizon.timestamp_last.get()
            && let Some(row) =
                (self.old.reading()).and_then(|reader| reader.first_since(timestamp, unmapped))
        {
            return row;
        }
        let in_chapters = self.chapter_set.first_since(timestamp);
        if in_chapters < self.attached {
            return in_chapters;
        }
        let before = |row: &Aligned| row.0.fields().timestamp.get() < timestamp;
        self.rows.partition_point(self.attached, before)
    }

    /// Prefaults the memory for the first `rows` rows and their balances.
    pub(crate) fn reserve(&mut self, rows: usize) {
        self.rows.reserve(rows);
        self.balances.reserve(rows);
    }

    pub(crate) fn draw_on(&mut self, prefaulted: ChunkSource) {
        self.rows.draw_on(Arc::clone(&prefaulted));
        self.balances.draw_on(prefaulted);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.rows.bytes() + self.balances.bytes() + self.chapter_set.bytes()
    }
}
