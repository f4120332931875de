//! Runs a query that reads a journal. If the query has cache misses, it runs again once those pages are loaded.
//!
//! - If an attempt has a cache miss or an error, its result is discarded, even if the query has ignored the failure. So
//!   no answer mistakes an unreadable record for an absent one.
//! - A read goes on after a miss, to find further pages that can be loaded in parallel.
//! - An index only names candidates, so every record's own keys are compared.

use core::cell::Cell;
use core::ops::{Bound, ControlFlow, Range, RangeBounds};

use machine::old_history::Wait;
use machine::state_machine::QueryProgress;
use thiserror::Error;

use crate::chapter::ChapterFile;
use crate::chapter::key::each;
use crate::journal::Journal;
use crate::limits::READ_BYTES_MAX;
use crate::records::chapter_format::{ENTRIES, Entries, STARTS, positions_in};
use crate::records::draft::Draft;
use crate::records::entry::{Record, index_key};
use crate::records::loaded::{Loaded, OVERHEAD_BYTES, Step};
use crate::volumes::loader::Missed;
use crate::volumes::reader::Reader;

/// The number of rows in one step of a read by position.
const STEP_ROWS: usize = 256;

/// The order in which a read returns records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// By ascending position.
    OldestFirst,
    /// By descending position.
    NewestFirst,
}

/// A read cannot be finished in this attempt. The query should end, because its answer will not be used.
///
/// The query runs again once the records are loaded. If the records cannot be loaded, the query's client gets an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the records cannot be read in this attempt")]
#[non_exhaustive]
pub struct Unavailable;

/// The reason why a query has no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The query needs records whose loss an operator has accepted.
    #[error("the query needs records that are lost: read the positions before or after them")]
    Lost,
    /// A record is malformed.
    #[error(
        "a record of the journal is damaged: repeat the query, and check the disks if it fails again"
    )]
    Damaged,
    /// The query reads more than [`READ_BYTES_MAX`].
    #[error("the query reads more than {READ_BYTES_MAX} bytes of records: read them in pages")]
    TooMuch,
}

/// The state of a query that waits for pages of old records to be loaded.
pub(super) struct Paused {
    pub(super) missed: Missed,
    loaded: Loaded,
}

impl Journal {
    /// Makes one attempt at a query, within `StateMachine::query_slice`. Returns `None` if the query must
    /// wait for pages, and then the caller calls again with the same `progress`.
    pub fn read<T>(
        &self,
        progress: &mut QueryProgress,
        query: impl FnOnce(&Reading<'_>) -> T,
    ) -> Option<Result<T, ReadError>> {
        let reader = &self.tiering.reader;
        let paused = progress
            .take()
            .and_then(|any| any.downcast::<Paused>().ok());
        if (paused.as_ref()).is_some_and(|paused| reader.wait_of(&paused.missed) != Wait::None) {
            *progress = paused.map(|paused| paused as _);
            return None;
        }
        // A query may read other records in each attempt, because the state changes in between.
        let paused = paused.filter(|paused| paused.loaded.bytes() <= 4 * READ_BYTES_MAX);
        let loaded = paused.map(|paused| paused.loaded).unwrap_or_default();
        // An earlier query that has panicked may have left its cache misses behind.
        reader.take_missed();
        let reading = Reading {
            journal: self,
            loaded: &loaded,
            spent: Cell::new(0),
            error: Cell::new(None),
        };
        let (answer, error) = (query(&reading), reading.error.get());
        let missed = reader.take_missed();
        if missed.is_lost() {
            return Some(Err(ReadError::Lost));
        } else if missed.is_empty() {
            return Some(error.map_or(Ok(answer), Err));
        }
        *progress = Some(Box::new(Paused { missed, loaded }));
        None
    }
}

/// The handle through which a query reads a journal. Each attempt at the query gets a new one.
pub struct Reading<'a> {
    journal: &'a Journal,
    loaded: &'a Loaded,
    /// The bytes that count against [`READ_BYTES_MAX`].
    spent: Cell<usize>,
    error: Cell<Option<ReadError>>,
}

/// The state of one read while its records are collected.
struct Search<'a, 'k> {
    key: Option<&'k [u8]>,
    reversed: bool,
    /// The number of further records that are wanted. A record that is not loaded yet counts as found.
    left: usize,
    found: Vec<Record<'a>>,
}

/// A chapter whose records are read without the page cache.
#[derive(Clone, Copy)]
enum Recent<'a> {
    Mapped(&'a ChapterFile),
    Draft(&'a Draft),
}

impl Recent<'_> {
    fn positions(self) -> Range<u64> {
        match self {
            Self::Mapped(file) => positions_in(file.footer()),
            Self::Draft(draft) => draft.first..draft.end(),
        }
    }
}

impl<'a> Reading<'a> {
    /// Returns the number of records.
    #[must_use]
    pub const fn len(&self) -> u64 {
        self.journal.len()
    }

    /// Returns whether no record was ever appended.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the record at a position, or `None` if the journal is not that long.
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub fn get(&self, position: u64) -> Result<Option<Record<'a>>, Unavailable> {
        Ok(self
            .range(position..=position, Order::OldestFirst, 1)?
            .pop())
    }

    /// Returns the first `limit` records at these positions. Fewer records mean that there are no more.
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub fn range(
        &self,
        positions: impl RangeBounds<u64>,
        order: Order,
        limit: usize,
    ) -> Result<Vec<Record<'a>>, Unavailable> {
        self.search(None, self.existing(&positions), order, limit)
    }

    /// Returns the first `limit` records that have this key and lie at these positions. Fewer records mean that there
    /// are no more. The next page lies beyond the position of the last record.
    ///
    /// # Errors
    /// See [`Unavailable`].
    pub fn with_key(
        &self,
        key: &[u8],
        positions: impl RangeBounds<u64>,
        order: Order,
        limit: usize,
    ) -> Result<Vec<Record<'a>>, Unavailable> {
        self.search(Some(key), self.existing(&positions), order, limit)
    }

    /// Makes the query fail with [`ReadError::Damaged`]. Call it if a record cannot be decoded.
    pub fn damaged(&self) -> Unavailable {
        self.fail(ReadError::Damaged);
        Unavailable
    }

    fn fail(&self, error: ReadError) {
        self.error.update(|first| first.or(Some(error)));
    }

    const fn reader(&self) -> &'a Reader {
        &self.journal.tiering.reader
    }

    fn existing(&self, positions: &impl RangeBounds<u64>) -> Range<u64> {
        let start = match positions.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(start) => start.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match positions.end_bound() {
            Bound::Included(end) => end.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        start..end.min(self.len())
    }

    fn search(
        &self,
        key: Option<&[u8]>,
        positions: Range<u64>,
        order: Order,
        limit: usize,
    ) -> Result<Vec<Record<'a>>, Unavailable> {
        let (reversed, misses) = (order == Order::NewestFirst, self.reader().misses());
        let mut search = Search {
            key,
            reversed,
            left: limit,
            found: Vec::new(),
        };
        let border = self.journal.mapped.first_position();
        let old = positions.start..positions.end.min(border);
        for is_old in [!reversed, reversed] {
            match is_old {
                _ if search.left == 0 || self.error.get().is_some() => {}
                true if old.is_empty() => {}
                true => {
                    self.search_old(&mut search, &old);
                    self.reader().limit_misses(None);
                }
                false => self.search_recent(&mut search, &positions),
            }
        }
        let is_whole = self.reader().misses() == misses && self.error.get().is_none();
        is_whole.then_some(search.found).ok_or(Unavailable)
    }

    /// Adds a candidate to the result if it has the key. `None` stands for a record that cannot be read.
    fn take(&self, search: &mut Search<'a, '_>, record: Option<Record<'a>>) -> ControlFlow<()> {
        let is_other = |record: &Record<'_>| {
            let lacks = |wanted: &[u8]| record.keys().all(|key| key != wanted);
            search.key.is_some_and(lacks)
                || (search.found.last()).is_some_and(|last| last.position == record.position)
        };
        if record.as_ref().is_some_and(is_other) {
            return ControlFlow::Continue(());
        }
        let size = record.map_or(0, |record| record.size()) + OVERHEAD_BYTES;
        self.spent.update(|spent| spent + size);
        if self.spent.get() > READ_BYTES_MAX {
            self.fail(ReadError::TooMuch);
        }
        search.found.extend(record);
        search.left -= 1;
        match search.left == 0 || self.error.get().is_some() {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        }
    }

    /// Runs a read, and returns its result only if all its pages were cached. If all pages were cached and the read
    /// still found nothing, the journal is reported as damaged.
    fn needing<T>(&self, read: impl FnOnce() -> Option<T>) -> Option<T> {
        let misses = self.reader().misses();
        let found = read();
        (self.reader().misses() == misses).then_some(())?;
        if found.is_none() {
            self.fail(ReadError::Damaged);
        }
        found
    }

    fn search_recent(&self, search: &mut Search<'a, '_>, positions: &Range<u64>) {
        let (journal, reversed) = (self.journal, search.reversed);
        let drafts = journal
            .closed
            .iter()
            .map(|draft| &**draft)
            .chain([&journal.open]);
        let mut all =
            (journal.mapped.files.iter().map(Recent::Mapped)).chain(drafts.map(Recent::Draft));
        let visit = |chapter: Recent<'a>| {
            let own = chapter.positions();
            let (start, end) = (positions.start.max(own.start), positions.end.min(own.end));
            if start >= end {
                return ControlFlow::Continue(());
            }
            let slots = (start - own.start) as usize..(end - own.start) as usize;
            self.search_chapter(search, chapter, slots)
        };
        _ = match reversed {
            true => all.rev().try_for_each(visit),
            false => all.try_for_each(visit),
        };
    }

    fn search_chapter(
        &self,
        search: &mut Search<'a, '_>,
        chapter: Recent<'a>,
        slots: Range<usize>,
    ) -> ControlFlow<()> {
        let (key, reversed) = (search.key.map(index_key), search.reversed);
        let entries = match chapter {
            Recent::Mapped(file) => Entries::of(file),
            Recent::Draft(draft) => draft.entries(),
        };
        let take = |slot: usize| self.take(search, self.needing(|| entries.record(slot)));
        match (key, chapter) {
            (None, _) => each(slots, reversed, take),
            (Some(key), Recent::Draft(draft)) => draft.visit(key, slots, reversed, take),
            (Some(key), Recent::Mapped(file)) => {
                let index = file.fields();
                let listed = index.find(key, slots.start as u32..slots.end as u32).iter();
                each(
                    listed.map(|one| index.position(one.get()) as usize),
                    reversed,
                    take,
                )
            }
        }
    }

    fn search_old(&self, search: &mut Search<'a, '_>, positions: &Range<u64>) {
        let (reader, reversed) = (self.reader(), search.reversed);
        reader.limit_misses(Some(search.left));
        let Some(mut rows) = self.rows_of(positions) else {
            return;
        };
        while !rows.is_empty() && self.error.get().is_none() {
            let Some(step) = self.step(search.key, &rows, reversed) else {
                return;
            };
            let listed = step.rows.into_iter().filter(|row| rows.contains(row));
            let take = |row: usize| self.take(search, self.old_record(row));
            if each(listed, reversed, take).is_break() {
                return;
            }
            match reversed {
                true => rows.end = step.next,
                false => rows.start = step.next,
            }
            reader.limit_misses(Some(search.left));
            if reader.is_saturated() {
                reader.give_up();
                return;
            }
        }
    }

    /// Returns the row numbers of the records at these positions, which lie in old history.
    fn rows_of(&self, positions: &Range<u64>) -> Option<Range<usize>> {
        let (reader, mapped) = (self.reader(), &self.journal.mapped);
        let border = reader.first_row_of(mapped.first());
        let row_of = |position: u64| {
            self.needing(|| {
                reader.search_time(position + 1, border, |chapter| {
                    let slot = position.saturating_sub(positions_in(chapter.footer()).start);
                    chapter.rows().start + slot as usize
                })
            })
        };
        let start = row_of(positions.start);
        let end = match positions.end == mapped.first_position() {
            true => Some(border),
            false => row_of(positions.end - 1).map(|last| last + 1),
        };
        Some(start?..end?)
    }

    /// Returns the next rows in this range that may have a wanted record, or `None` if the search needs a page
    /// that is not cached.
    fn step(&self, key: Option<&[u8]>, rows: &Range<usize>, reversed: bool) -> Option<Step> {
        let from = if reversed { rows.end } else { rows.start };
        let (cursor, misses) = (
            (key.map(<[u8]>::to_vec), from, reversed),
            self.reader().misses(),
        );
        if let Some(step) = self.loaded.step(&cursor) {
            return Some(step);
        }
        let (listed, searched) = match key {
            Some(key) => self.next_with_key(key, rows, reversed),
            None => self.next_rows(rows, reversed)?,
        };
        let step = Step {
            rows: listed,
            next: if reversed {
                searched.start
            } else {
                searched.end
            },
        };
        if self.reader().misses() == misses && self.error.get().is_none() {
            self.loaded.keep_step(cursor, step.clone());
        }
        Some(step)
    }

    /// Returns the next rows that have records, and the part of `rows` that was searched for them.
    fn next_rows(&self, rows: &Range<usize>, reversed: bool) -> Option<(Vec<usize>, Range<usize>)> {
        let next = if reversed { rows.end - 1 } else { rows.start };
        let chapter = self.needing(|| self.reader().chapter_of_row(next))?;
        let (own, positions) = (chapter.rows(), positions_in(chapter.footer()));
        let count = (positions.end.saturating_sub(positions.start) as usize).min(own.len());
        let mut searched = own.start.max(rows.start)..own.end.min(rows.end);
        let mut used = searched.start..searched.end.min(own.start + count);
        if used.len() > STEP_ROWS {
            match reversed {
                true => (used.start, searched.start) = (used.end - STEP_ROWS, used.end - STEP_ROWS),
                false => {
                    (used.end, searched.end) = (used.start + STEP_ROWS, used.start + STEP_ROWS)
                }
            }
        }
        Some((Vec::from_iter(used), searched))
    }

    /// Returns the next rows that may have a key, and the part of `rows` that was searched for them.
    fn next_with_key(
        &self,
        key: &[u8],
        rows: &Range<usize>,
        reversed: bool,
    ) -> (Vec<usize>, Range<usize>) {
        let found = self.reader().search_key(key, rows, reversed, |chapter| {
            let own = chapter.rows();
            let mut searched = own.start.max(rows.start)..own.end.min(rows.end);
            let listed =
                self.needing(|| chapter.next_rows_with(index_key(key), &mut searched, reversed));
            Some((listed.unwrap_or_default(), searched))
        });
        found.unwrap_or_else(|| (Vec::new(), rows.clone()))
    }

    fn old_record(&self, row: usize) -> Option<Record<'a>> {
        let loaded = self.loaded;
        self.needing(|| {
            let (position, entry) = loaded.entry(row).or_else(|| {
                let chapter = self.reader().chapter_of_row(row)?;
                let slot = row - chapter.rows().start;
                let part = chapter.between(STARTS, 0, slot, chapter.section_bytes(ENTRIES))?;
                let position = positions_in(chapter.footer())
                    .start
                    .checked_add(slot as u64)?;
                Some(loaded.keep_entry(row, (position, chapter.bytes(ENTRIES, part)?)))
            })?;
            Record::parse(*position, entry)
        })
    }
}
