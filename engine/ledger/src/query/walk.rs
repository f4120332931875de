//! Searches through the history that can stop after any step and continue later.
//!
//! A search remembers only row numbers. They stay valid when rows move from memory into a chapter file
//! and when indexes are merged, so each step uses whichever index covers its rows by then.

use core::ops::{ControlFlow, Range};
use std::collections::VecDeque;

use journal::chapter::key::each;
use journal::volumes::old_chapter::OldChapter;

use crate::chapter::event_row::EventRow;
use crate::chapter::find_blocks::Key;
use crate::query::{ROW, SEARCH};
use crate::records::limits::RESULTS_MAX;
use crate::records::row::TransferRow;
use crate::tables::books::Books;
use crate::tables::common_values::Wanted;
use crate::tables::cursors::Slice;
use crate::volumes::old_chapter::OldEvents;

/// The number of adjacent rows that one step of a scan reads.
pub(super) const STEP_ROWS: usize = 128;

/// The number of results that a search may still return. The initial value is never 0.
#[derive(Clone)]
pub(super) struct Left {
    results: usize,
    /// The number of rows that the search has read and that did not match.
    rejected: usize,
}

impl Left {
    pub(super) fn of(limit: u32) -> Self {
        Self {
            results: RESULTS_MAX.min(limit as usize),
            rejected: 0,
        }
    }

    /// Counts a row that was read, and breaks if it was the last result.
    pub(super) const fn count(&mut self, is_result: bool) -> ControlFlow<()> {
        match is_result {
            true => self.results -= 1,
            false => self.rejected += 1,
        }
        match self.results {
            0 => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        }
    }

    /// Returns the number of rows that are worth loading at once. If the search rejects most rows, the
    /// number doubles with each load, so that it waits for few loads.
    const fn worth_loading(&self) -> usize {
        self.results + self.rejected
    }
}

/// The rows that a search has not passed yet, and its direction.
#[derive(Clone)]
pub(super) struct Walk {
    pub(super) rows: Range<usize>,
    pub(super) reversed: bool,
}

impl Walk {
    /// Returns the row that comes next. There must be one.
    pub(super) const fn next(&self) -> usize {
        match self.reversed {
            true => self.rows.end - 1,
            false => self.rows.start,
        }
    }

    /// Returns the part of `span` that has not been passed.
    fn within(&self, span: Range<usize>) -> Range<usize> {
        span.start.max(self.rows.start)..span.end.min(self.rows.end)
    }

    /// Moves past these rows, and past all that come before them.
    const fn pass(&mut self, rows: &Range<usize>) {
        match self.reversed {
            true => self.rows.end = rows.start,
            false => self.rows.start = rows.end,
        }
    }

    /// If the next row is in old history, returns the next old chapter that may contain a match, and that chapter's
    /// range of rows. If no chapter can match, the range covers all remaining old rows.
    fn next_old<'a>(
        &self,
        books: &'a Books,
        conditions: &[Vec<Key>],
        are_common: bool,
    ) -> Option<(Range<usize>, Option<OldChapter<'a>>)> {
        let table = books.transfers.rows();
        let unmapped = table.chapter_set().first_row();
        let rows = (self.next() < unmapped).then(|| self.within(0..unmapped))?;
        let chapter =
            (table.old().reader).first_with(rows.clone(), self.reversed, conditions, are_common);
        Some((
            chapter
                .as_ref()
                .map_or(rows, |chapter| self.within(chapter.rows())),
            chapter,
        ))
    }

    /// Moves past the rows of one step of a scan, and returns them. There must be a row left.
    pub(super) fn step(&mut self) -> Range<usize> {
        self.step_of(STEP_ROWS)
    }

    /// Acts as [`Self::step`], for steps that end at the multiples of `size`.
    pub(super) fn step_of(&mut self, size: usize) -> Range<usize> {
        let first = self.next() / size * size;
        let rows = self.within(first..first + size);
        self.pass(&rows);
        rows
    }

    /// Acts as [`Self::by_key`], but ends once `take` has returned true for as many rows as are `left`.
    ///
    /// A search goes on after a cache miss, to find further pages that can be loaded in parallel. A missed row is not a
    /// result yet, so misses have their own limit. Otherwise the search would load the key's whole history to return a
    /// few rows.
    pub(super) fn first_by_key(
        &mut self,
        slice: &mut Slice<'_>,
        key: Key,
        left: &mut Left,
        mut take: impl FnMut(TransferRow, &mut Vec<u8>) -> bool,
    ) -> bool {
        let reader = &slice.books.transfers.rows().old().reader;
        let misses = reader.misses();
        reader.limit_misses(Some(left.worth_loading()));
        let is_done = self.by_key(slice, key, |row, reply| {
            let is_result = take(row, reply);
            // After a cache miss, a row that seems not to match may just have been unreadable.
            if is_result || reader.misses() == misses {
                left.count(is_result)?;
                reader.limit_misses(Some(left.worth_loading()));
            }
            ControlFlow::Continue(())
        });
        reader.limit_misses(None);
        is_done
    }

    /// Passes each row that may match the key to `visit` once, together with the reply. Returns
    /// true if no row is left or `visit` broke, and false if the slice is over.
    pub(super) fn by_key(
        &mut self,
        slice: &mut Slice<'_>,
        key: Key,
        mut visit: impl FnMut(TransferRow, &mut Vec<u8>) -> ControlFlow<()>,
    ) -> bool {
        let books = slice.books;
        let attached = books.transfers.rows().attached();
        while !self.rows.is_empty() {
            let (mut is_done, reversed) = (false, self.reversed);
            let (rows, old) = match self.next_old(books, &[vec![key]], false) {
                Some((mut rows, chapter)) => {
                    let listed = chapter.and_then(|it| it.next_rows_with(key, &mut rows, reversed));
                    (rows, Some(listed.unwrap_or_default()))
                }
                None => (
                    self.within(books.indexed_with(self.next(), Some(key))),
                    None,
                ),
            };
            let step = |row| {
                // An index may name a row twice in succession.
                if !self.rows.contains(&row) {
                    return ControlFlow::Continue(());
                }
                self.pass(&(row..row + 1));
                is_done = visit(TransferRow::new(row), slice.reply).is_break();
                match !is_done && (slice.spend)(if row < attached { ROW } else { 1 }) {
                    true => ControlFlow::Continue(()),
                    false => ControlFlow::Break(()),
                }
            };
            let flow = match old {
                Some(listed) => each(listed.into_iter(), reversed, step),
                None => books.visit(rows.clone(), key, reversed, step),
            };
            if flow.is_break() {
                return is_done;
            }
            self.pass(&rows);
            if !(slice.spend)(SEARCH) {
                break;
            }
        }
        self.rows.is_empty()
    }
}

/// A search by ledger, code and amount, which scans the blocks that may have such transfers.
#[derive(Clone)]
pub(super) struct BlockWalk {
    walk: Walk,
    wanted: Wanted,
    /// The blocks that the indexes have named and that are not read yet, in the search's order.
    blocks: VecDeque<Walk>,
}

impl BlockWalk {
    pub(super) const fn new(walk: Walk, wanted: Wanted) -> Self {
        Self {
            walk,
            wanted,
            blocks: VecDeque::new(),
        }
    }

    /// Passes each row that may meet the conditions to `take`, together with the reply. Returns
    /// true if no row is left or `take` broke, and false if the slice is over.
    pub(super) fn advance(
        &mut self,
        slice: &mut Slice<'_>,
        mut take: impl FnMut(&EventRow, &mut Vec<u8>) -> ControlFlow<()>,
    ) -> bool {
        let mut events = Vec::new();
        loop {
            let cost = if let Some(block) = self.blocks.front_mut() {
                events.clear();
                read(slice.books, block.step(), &mut events);
                if block.reversed {
                    events.reverse();
                }
                if block.rows.is_empty() {
                    self.blocks.pop_front();
                }
                if events.iter().any(|row| take(row, slice.reply).is_break()) {
                    return true;
                }
                events.len()
            } else if self.walk.rows.is_empty() {
                return true;
            } else {
                self.find_blocks(slice.books);
                SEARCH
            };
            if !(slice.spend)(cost) {
                return false;
            }
        }
    }

    /// Consults the next index, and queues the candidate blocks of the first tier-0 chapter that the index points to.
    fn find_blocks(&mut self, books: &Books) {
        let (walk, table) = (&mut self.walk, books.transfers.rows());
        let (chapters, reversed) = (table.chapter_set(), walk.reversed);
        if let Some((rows, chapter)) = walk.next_old(books, &self.wanted.0, true) {
            let blocks = chapter.map(|chapter| chapter.blocks_with(&self.wanted.0));
            let blocks = blocks.into_iter().flatten().map(|block| walk.within(block));
            let blocks = blocks.filter(|block| !block.is_empty());
            self.blocks
                .extend(blocks.map(|rows| Walk { rows, reversed }));
            if reversed {
                self.blocks.make_contiguous().reverse();
            }
            return walk.pass(&rows);
        }
        let mut rows = walk.within(books.indexed_with(walk.next(), None));
        let mut queue = |rows| self.blocks.push_back(Walk { rows, reversed });
        if rows.start >= table.attached() {
            queue(rows.clone());
        } else if let Some(row) = chapters.first_wanted(rows.clone(), &self.wanted, reversed) {
            rows = walk.within(chapters.locate_row(row).0.rows());
            chapters.wanted_blocks(rows.clone(), &self.wanted, reversed, queue);
        }
        walk.pass(&rows);
    }
}

pub(super) fn read(books: &Books, rows: Range<usize>, events: &mut Vec<EventRow>) {
    let table = books.transfers.rows();
    let border = table.attached().clamp(rows.start, rows.end);
    let chapters = table.chapter_set();
    let mapped = chapters.first_row().clamp(rows.start, rows.end);
    events.extend((rows.start..mapped).map(|row| table.old().row(row)));
    chapters.read(mapped..border, |event| events.push(*event));
    events.extend((border..rows.end).map(|row| *table.get(TransferRow::new(row))));
}
