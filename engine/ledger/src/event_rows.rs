//! The rows of transfers, expiries and spent ids in order of time, with the balances after each.
//!
//! Older rows are in chapters, newer ones in memory; where the border is shows in no answer.
//!
//! - A row never changes once its command is over; a broken chain takes back the rows it added.
//! - Timestamps rise from row to row; that of a spent id is the one before.

use core::ops::Range;
use std::sync::Arc;

use raft::state_machine::RestoreError;
use rows::Row;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use crate::account::AccountFlags;
use crate::account_state::AccountState;
use crate::balances::{BalanceLines, Both};
use crate::chapter::Chapter;
use crate::chapter_set::ChapterSet;
use crate::event_row::{EventRow, RowRef};
use crate::filter::Period;
use crate::pages::{ChunkSource, Pages};
use crate::prefetch::prefetch;
use crate::transfer::TransferFlags;
use crate::transfer_table::TransferRow;

/// A row on two whole cache lines.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C, align(64))]
struct Aligned(EventRow);

/// All rows of a group.
pub(crate) struct EventRows {
    chapter_set: ChapterSet,
    /// Rows that are in chapters: all before this one.
    attached: usize,
    /// Chapters that begin at this row or later have packed rows.
    packed_from: Option<usize>,
    /// Chapters of tier 1 with this ordinal or a higher one are sparse.
    sparse_from: Option<u64>,
    rows: Pages<Aligned>,
    balances: BalanceLines,
}

impl EventRows {
    pub(crate) const fn new(row_bits: Option<u32>) -> Self {
        Self {
            chapter_set: ChapterSet::new(row_bits),
            attached: 0,
            packed_from: None,
            sparse_from: None,
            rows: Pages::new(),
            balances: BalanceLines::new(),
        }
    }

    /// Begins with row `attached`. Earlier rows are in chapters that [`Self::fill`] adds, and are not accessed until then.
    pub(crate) fn start_at(&mut self, attached: usize) {
        self.attached = attached;
        self.rows.start_at(attached);
        self.balances.start_at(attached);
    }

    /// Brings the chapters of the rows before the first.
    pub(crate) fn fill(&mut self, chapter_set: ChapterSet) {
        assert_eq!(chapter_set.rows(), self.attached, "the snapshot said so");
        self.chapter_set = chapter_set;
    }

    /// Rows, whatever they are; the number of the next one.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    /// See [`Self::is_packed`].
    pub(crate) const fn packed_from(&self) -> Option<usize> {
        self.packed_from
    }

    /// Chapters that begin at `row` or later have packed rows.
    pub(crate) const fn pack_from(&mut self, row: Option<usize>) {
        self.packed_from = row;
    }

    /// The ordinal of the first sparse chapter of tier 1.
    pub(crate) const fn sparse_from(&self) -> Option<u64> {
        self.sparse_from
    }

    /// Sets [`Self::sparse_from`].
    pub(crate) const fn thin_out_from(&mut self, ordinal: u64) {
        self.sparse_from = Some(ordinal);
    }

    /// See [`crate::chapter_order::Shape::whole`].
    pub(crate) const fn split_after(&mut self, whole: u64) {
        self.chapter_set.split_after(Some(whole));
    }

    /// Are the rows packed in a chapter that begins at this one?
    pub(crate) fn is_packed(&self, row: usize) -> bool {
        self.packed_from.is_some_and(|first| row >= first)
    }

    /// Rows that are in chapters: all before this number.
    pub(crate) const fn attached(&self) -> usize {
        self.attached
    }

    pub(crate) const fn chapter_set(&self) -> &ChapterSet {
        &self.chapter_set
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

    /// Takes over a chapter that is here already, in another place of memory.
    pub(crate) fn replace_chapter(&mut self, chapter: Chapter) -> Result<(), RestoreError> {
        self.chapter_set.replace(chapter)
    }

    #[inline]
    pub(crate) fn get(&self, row: TransferRow) -> RowRef<'_> {
        let row = row.0 as usize;
        if row < self.attached {
            return RowRef::Read(self.chapter_set.row(row));
        }
        RowRef::InMemory(&self.rows.get(row).0)
    }

    /// The id in a row.
    #[inline]
    pub(crate) fn id(&self, row: TransferRow) -> u128 {
        let row = row.0 as usize;
        if row < self.attached {
            return self.chapter_set.id(row);
        }
        self.rows.get(row).0.fields().id.get()
    }

    /// Hints that a row and its balances will be read soon, if they are in memory.
    #[inline]
    pub(crate) fn prefetch(&self, row: TransferRow) {
        let number = row.0 as usize;
        if number >= self.attached && number < self.rows.len() {
            prefetch(self.rows.get(number));
            self.balances.prefetch(number);
        }
    }

    /// Hints that a row's id will be read soon, if it is in memory.
    #[inline]
    pub(crate) fn prefetch_id(&self, row: TransferRow) {
        let number = row.0 as usize;
        if number >= self.attached {
            prefetch(&self.rows.get(number).0.fields().id);
        }
    }

    /// These rows and the balances after them, if all are in memory, lie together and have balances below 2^64.
    pub(crate) fn contiguous(&self, rows: Range<usize>) -> Option<(&[Row], &[[u64; 8]])> {
        let lines = self.balances.contiguous(rows.clone())?;
        let rows = self.rows.contiguous(rows)?.as_bytes();
        Some((rows.as_chunks().0, lines))
    }

    /// The balances after a row.
    pub(crate) fn balances(&self, row: TransferRow) -> Both {
        if (row.0 as usize) < self.attached {
            return self.chapter_set.balances(row.0 as usize);
        }
        self.balances
            .get(row.0, self.get(row).has(TransferFlags::WIDE))
    }

    /// Reads rows in their order, each with the balances after it.
    pub(crate) fn read_whole(&self, rows: Range<usize>, mut take: impl FnMut(&EventRow, Both)) {
        let (mut next, border) = (rows.start, self.attached.min(rows.end));
        while next < border {
            let (chapter, place) = self.chapter_set.home(next);
            let count = border.min(chapter.rows().end) - next;
            chapter.read_whole(place..place + count, &mut take);
            next += count;
        }
        for row in (next..rows.end).map(TransferRow::new) {
            take(&self.get(row), self.balances(row));
        }
    }

    /// Adds a row. Its balances follow with [`Self::settle`].
    #[inline(always)]
    pub(crate) fn push(&mut self, row: EventRow) -> TransferRow {
        let number = TransferRow::new(self.rows.len());
        self.rows.push(Aligned(row));
        number
    }

    /// The accounts of the newest row, as they are after it.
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
            self.rows.get_mut(self.rows.len() - 1).0.mark(flags);
        }
    }

    /// The newest row moved nothing.
    pub(crate) fn settle_nothing(&mut self) {
        self.balances.push(&Both::default());
    }

    /// Adds a row with its balances, as a snapshot has them.
    pub(crate) fn restore(&mut self, row: &EventRow, both: &Both) -> TransferRow {
        let number = self.push(*row);
        self.balances.push(both);
        number
    }

    /// Takes back the newest row and its balances.
    pub(crate) fn pop(&mut self) -> EventRow {
        let Aligned(row) = self
            .rows
            .pop()
            .expect("a chain takes back only what it added");
        self.balances.pop();
        row
    }

    /// The numbers of the rows within a period, both ends included.
    pub(crate) fn range_within(&self, period: Period) -> Range<usize> {
        self.first_since(period.first)..self.first_since(period.last + 1)
    }

    /// The first row whose timestamp is not before `moment`.
    fn first_since(&self, moment: u64) -> usize {
        let in_chapters = self.chapter_set.first_since(moment);
        if in_chapters < self.attached {
            return in_chapters;
        }
        let before = |row: &Aligned| row.0.fields().timestamp.get() < moment;
        self.rows.partition_point(self.attached, before)
    }

    /// Touches the memory of the first `rows` rows.
    pub(crate) fn reserve(&mut self, rows: usize) {
        self.rows.reserve(rows);
        self.balances.reserve(rows);
    }

    /// See [`Pages::draw_on`].
    pub(crate) fn draw_on(&mut self, prefaulted: ChunkSource) {
        self.rows.draw_on(Arc::clone(&prefaulted));
        self.balances.draw_on(prefaulted);
    }

    /// Bytes in memory for rows and balances.
    pub(crate) fn bytes(&self) -> usize {
        self.rows.bytes() + self.balances.bytes() + self.chapter_set.bytes()
    }
}
