//! Searches old history for an id, a field's value or a time, by descending through its index volumes.
//!
//! A reader never waits. If a page is not cached, the reader requests it, notes the miss in [`Missed`]
//! and goes on as if the page were empty, which reveals further pages that can be loaded in parallel.
//! The caller must discard everything that it has learnt since the first miss.
//!
//! Once an operator has accepted the loss of rows, searches by id skip them, and [`Reader::may_have_lost`] says whether
//! they may have had an id. Any other read that could need them is refused, because its answer might be wrong without
//! them.

use core::cell::{Cell, RefCell};
use core::ops::{ControlFlow, Range};
use std::sync::Arc;

use foundation::executor::Shared;
use machine::old_history::Wait;

use crate::chapter::key::{Key, each};
use crate::mutants::{Mutant, is_planted};
use crate::volumes::cache::PageCache;
use crate::volumes::head::{Head, Summary};
use crate::volumes::id_filter::IdFilter;
use crate::volumes::loader::{Loader, Missed, Wanted};
use crate::volumes::losses::Losses;
use crate::volumes::names::{CHILDREN, Table, Volume};
use crate::volumes::old_chapter::{LastBlock, OldChapter};
use crate::volumes::pages::{Check, Page};
use crate::volumes::table::{self, SLOTS};

/// The maximum number of page ranges that are requested in one read attempt.
const MISSES_MAX: usize = 256;

/// The cache size required for each page range that one attempt requests. With a smaller cache, the later ranges could
/// evict the earlier ones in every attempt.
const CACHE_BYTES_PER_MISS: usize = 1 << 20;

/// A group's reader of old history, which searches its index volumes through the page cache.
pub struct Reader {
    pub(super) cache: PageCache,
    /// The number that identifies this group's files in the shared page cache.
    pub(super) owner: u64,
    pub(super) row_bits: u32,
    pub(super) roots: Vec<Arc<Head>>,
    pub(super) filter: Option<Shared<IdFilter>>,
    pub(super) losses: Arc<Losses>,
    /// The number of times that a search has come upon lost rows. `skips_losses` says whether the
    /// search may then continue.
    losses_met: Cell<u64>,
    skips_losses: Cell<bool>,
    /// The number of chapters whose index volumes are verified to match this replica's history.
    pub(super) trusted: u64,
    pub(super) now: u64,
    /// The first clock reading that the reader has received. Waiting times are measured from this time
    /// at the earliest.
    pub(super) began: Option<u64>,
    pub(super) loader: RefCell<Loader>,
    missed: RefCell<Missed>,
    misses_max: usize,
    /// The number of missed page ranges at which an attempt stops. It is at most `misses_max`.
    misses_enough: Cell<usize>,
    /// The numbers of cache misses and of cache hits.
    misses: Cell<u64>,
    pub(super) hits: Cell<u64>,
    /// The copy of a block that the row format keeps between two reads.
    pub block: RefCell<LastBlock>,
}

impl Reader {
    /// Creates the reader of a group whose chapters have 2^`row_bits` rows.
    pub fn new(cache: PageCache, row_bits: u32) -> Self {
        let owner = cache.lock().new_owner();
        let misses_max = (cache.lock().bytes_max / CACHE_BYTES_PER_MISS).clamp(1, MISSES_MAX);
        Self {
            misses_max,
            misses_enough: Cell::new(misses_max),
            cache,
            owner,
            row_bits,
            roots: Vec::new(),
            filter: None,
            losses: Arc::default(),
            losses_met: Cell::new(0),
            skips_losses: Cell::new(false),
            trusted: 0,
            now: 0,
            began: None,
            loader: RefCell::default(),
            missed: RefCell::default(),
            misses: Cell::new(0),
            hits: Cell::new(0),
            block: RefCell::default(),
        }
    }

    /// Returns the base-2 logarithm of the number of rows in a chapter.
    pub const fn row_bits(&self) -> u32 {
        self.row_bits
    }

    /// Returns the number of accesses that the cache has served.
    pub fn hits(&self) -> u64 {
        self.hits.get()
    }

    /// Returns the number of rows that verified index volumes cover.
    pub const fn trusted_rows(&self) -> usize {
        (self.trusted as usize) << self.row_bits
    }

    /// Returns a number that changes with every miss.
    #[inline]
    pub fn misses(&self) -> u64 {
        self.misses.get()
    }

    /// Returns the ordinal of the chapter with this row.
    pub const fn chapter_of(&self, row: usize) -> u64 {
        (row >> self.row_bits) as u64
    }

    /// Returns the first row of the chapter with this ordinal.
    pub const fn first_row_of(&self, chapter: u64) -> usize {
        (chapter as usize) << self.row_bits
    }

    /// Returns a number that changes whenever a search comes upon lost rows.
    #[inline]
    pub fn losses_met(&self) -> u64 {
        self.losses_met.get()
    }

    /// Runs `search` so that it skips lost rows, instead of being refused because of them.
    pub fn skipping_losses<T>(&self, search: impl FnOnce() -> T) -> T {
        let did_skip = self.skips_losses.replace(true);
        let found = search();
        self.skips_losses.set(did_skip);
        found
    }

    /// Counts a cache miss for a search that ends early because the attempt has reached its limit of page requests.
    pub(crate) fn give_up(&self) {
        self.misses.update(|misses| misses + 1);
    }

    fn meet_loss(&self) {
        self.losses_met.update(|met| met + 1);
        if !self.skips_losses.get() {
            self.misses.update(|misses| misses + 1);
            // Lost rows fail the read only if it had no cache miss before. After a miss, a search
            // may visit rows that it does not need.
            let missed = &mut *self.missed.borrow_mut();
            missed.is_lost |= missed.is_empty();
        }
    }

    /// Returns whether this attempt to read has had so many cache misses that it should stop.
    #[inline]
    pub fn is_saturated(&self) -> bool {
        let missed = self.missed.borrow();
        missed.parts.len() >= self.misses_enough.get()
            || missed.chapters.is_some()
            || missed.is_lost
    }

    /// Makes attempts stop once they have missed this many page ranges, because the search needs few
    /// rows. `None` lifts the limit.
    #[inline]
    pub fn limit_misses(&self, ranges: Option<usize>) {
        let ranges = ranges.unwrap_or(usize::MAX);
        self.misses_enough.set(ranges.clamp(1, self.misses_max));
    }

    /// Begins a read attempt that [`Self::afresh`] may repeat.
    ///
    /// It drops the reader's copy of the last block, because that block's pages may have left the cache. The repetition
    /// can then find every row that the first attempt found.
    pub fn begin_repeatable(&self) {
        self.block.borrow_mut().bytes.clear();
    }

    /// Ends an attempt to read, and returns its cache misses.
    pub fn take_missed(&self) -> Missed {
        Missed {
            since: self.now,
            ..self.missed.take()
        }
    }

    /// Ends a write's attempt to read old rows, and returns its cache misses. They are loaded
    /// before those of queries.
    pub fn take_missed_by_write(&self) -> Missed {
        let missed = self.take_missed();
        if !missed.parts.is_empty() {
            self.loader.borrow_mut().hurry(&missed);
        }
        missed
    }

    /// Runs a function as if there had been no cache miss yet. The function itself must not cause a miss.
    pub fn afresh<T>(&self, run: impl FnOnce() -> T) -> T {
        let missed = self.missed.take();
        let result = run();
        let again = self.missed.replace(missed);
        debug_assert!(again.is_empty(), "{again:?}");
        result
    }

    /// Returns whether an attempt with these misses must still wait before it is repeated.
    pub fn wait_of(&self, missed: &Missed) -> Wait {
        let waited = self
            .now
            .saturating_sub(missed.since.max(self.began.unwrap_or(0)));
        (self.loader.borrow()).wait_of(missed, self.trusted, waited)
    }

    /// Returns whether verified index volumes cover the rows before `end`. If not, it records a cache
    /// miss.
    #[inline]
    pub fn covers(&self, end: usize) -> bool {
        if end > self.trusted_rows() {
            self.misses.update(|misses| misses + 1);
            self.missed.borrow_mut().chapters = Some(end.div_ceil(1 << self.row_bits) as u64);
        }
        end <= self.trusted_rows()
    }

    pub(super) fn miss(&self, volume: Volume, part: (u64, u64), wanted: Wanted) {
        self.misses.update(|misses| misses + 1);
        let parts = &mut self.missed.borrow_mut().parts;
        if parts.len() < self.misses_max && !parts.contains(&part) {
            parts.push(part);
            (self.loader.borrow_mut()).want(part, volume, wanted, self.now);
        }
    }

    #[inline]
    pub(super) fn rows_of(&self, volume: Volume) -> Range<usize> {
        let chapters = volume.chapters();
        (chapters.start as usize) << self.row_bits..(chapters.end as usize) << self.row_bits
    }

    fn child_head(&self, parent: &Head, child: usize) -> Option<Arc<Head>> {
        let volume = parent.volume.child(child);
        let key = (self.owner, volume.head_file());
        let head = self
            .cache
            .lock()
            .get(key)
            .and_then(|file| file.head.clone());
        match head {
            Some(_) => self.hits.update(|hits| hits + 1),
            None => {
                let wanted = Wanted::Head(parent.children[child].seal.get());
                self.miss(volume, (key.1, 0), wanted);
            }
        }
        head
    }

    /// Passes a page of a table to `look`, or records a cache miss.
    fn table_page<T>(
        &self,
        volume: Volume,
        seal: u128,
        file: u64,
        number: usize,
        look: impl FnOnce(&Page) -> T,
    ) -> Option<T> {
        let cache = self.cache.lock();
        let page = cache
            .get((self.owner, file))
            .and_then(|file| file.page(number));
        match page {
            Some(_) => self.hits.update(|hits| hits + 1),
            None => self.miss(
                volume,
                (file, number as u64),
                Wanted::Pages(1, Check::Table(seal)),
            ),
        }
        page.map(look)
    }

    /// Returns a bitmap of the children of a volume that have this key in one of its tables.
    pub(super) fn probe(&self, volume: Volume, summary: &Summary, table: Table, key: u64) -> u8 {
        let layout = summary.layout(table);
        if layout.entries == 0 {
            return 0;
        }
        let (piece, slot) = layout.locate(key);
        let (seal, file) = (summary.seal.get(), volume.piece_file(table, piece));
        let look = |number, slot| {
            let search = |page: &Page| (table::search(page, slot, key), table::page_count(page));
            self.table_page(volume, seal, file, number, search)
        };
        let mut low = slot / SLOTS;
        let mut high = match look(low, slot % SLOTS) {
            Some((None, pages)) => pages as usize - 1,
            found => return found.and_then(|found| found.0).unwrap_or(0),
        };
        // The key is nearly always on the next page. Keys that crowd together need more steps.
        let (mut step, mut children) = (1, None);
        while low < high && (low + 1 < high || children.is_none()) {
            let page = low + step.min((high - low).div_ceil(2));
            match look(page, 0) {
                None => return 0,
                Some((None, _)) => (low, step) = (page, 2 * step),
                Some((found, _)) => (high, children) = (page, found),
            }
        }
        children.unwrap_or(0)
    }

    /// Calls `visit` for the chapters that overlap `rows`, forwards or backwards, until it breaks.
    /// `select` returns a bitmap of the children of a volume that must be entered.
    fn descend<T>(
        &self,
        rows: &Range<usize>,
        reversed: bool,
        select: &impl Fn(&Head) -> u8,
        visit: &mut impl FnMut(OldChapter<'_>) -> Option<T>,
    ) -> Option<T> {
        if rows.is_empty() || !self.covers(rows.end) {
            return None;
        }
        let (mut found, mut passed) = (
            None,
            self.chapter_of(rows.start)..self.chapter_of(rows.end - 1) + 1,
        );
        let skipped = usize::from(is_planted(Mutant::RootSkipped) && self.roots.len() > 1);
        _ = each(skipped..self.roots.len(), reversed, |root| {
            let root = &self.roots[root];
            found = self.enter(root, rows, reversed, select, visit);
            match (&found, reversed) {
                (None, _) => {}
                (Some(_), false) => passed.end = root.volume.chapters().start,
                (Some(_), true) => passed.start = root.volume.chapters().end,
            }
            stop_if(found.is_some())
        });
        if self.losses.has_gap(&passed) {
            self.meet_loss();
        }
        found
    }

    fn enter<T>(
        &self,
        head: &Arc<Head>,
        rows: &Range<usize>,
        reversed: bool,
        select: &impl Fn(&Head) -> u8,
        visit: &mut impl FnMut(OldChapter<'_>) -> Option<T>,
    ) -> Option<T> {
        let overlaps = |volume| {
            let own = self.rows_of(volume);
            own.start < rows.end && rows.start < own.end
        };
        if !overlaps(head.volume) {
            return None;
        }
        if self.is_saturated() {
            self.give_up();
            return None;
        }
        let (selected, mut found) = (select(head), None);
        let is_entered = |at: &usize| selected >> at & 1 == 1 && overlaps(head.volume.child(*at));
        _ = each((0..CHILDREN).filter(is_entered), reversed, |child| {
            found = match head.volume.height {
                1 if self
                    .losses
                    .end_around(head.volume.child(child).ordinal)
                    .is_some() =>
                {
                    self.meet_loss();
                    None
                }
                1 => visit(OldChapter::new(self, Arc::clone(head), child)),
                _ => (self.child_head(head, child))
                    .and_then(|child| self.enter(&child, rows, reversed, select, visit)),
            };
            stop_if(found.is_some())
        });
        found
    }

    fn chapter_at(&self, ordinal: usize) -> Option<OldChapter<'_>> {
        let first = ordinal << self.row_bits;
        let visit = &mut |chapter: OldChapter<'_>| Some((chapter.head, chapter.child));
        let (head, child) = self.descend(&(first..first + 1), false, &|_| u8::MAX, visit)?;
        Some(OldChapter::new(self, head, child))
    }

    /// Returns the chapter with this row.
    pub fn chapter_of_row(&self, row: usize) -> Option<OldChapter<'_>> {
        self.chapter_at(row >> self.row_bits)
    }

    /// Calls `visit` for the chapters in `rows` that may have this id, newest first, until it returns
    /// something. It skips lost rows.
    pub fn search_id<T>(
        &self,
        id: u128,
        rows: &Range<usize>,
        mut visit: impl FnMut(OldChapter<'_>) -> Option<T>,
    ) -> Option<T> {
        let select = |head: &Head| self.children_with(head, id);
        self.skipping_losses(|| self.descend(rows, true, &select, &mut visit))
    }

    /// Returns a bitmap of the children of a volume that may have this id.
    fn children_with(&self, head: &Head, id: u128) -> u8 {
        let (volume, summary) = (head.volume, &head.summary);
        let key = table::id_key(id, summary.seed.get());
        let listed = summary.listed.contains(id);
        let listed = listed.then(|| self.probe(volume, summary, Table::Ids, key));
        head.bands_around(id) | listed.unwrap_or(0)
    }

    /// Returns whether a lost row before `end` may have had this id. The index of a lost chapter still lists its ids,
    /// unless the whole volume is lost. In that case only the range of the increasing ids is known.
    pub fn may_have_lost(&self, id: u128, end: usize) -> bool {
        if self.losses.is_empty() {
            return false;
        } else if self.losses.has_gap_around(id) {
            return true;
        }
        let is_found = Cell::new(false);
        let select = |head: &Head| {
            let children = self.children_with(head, id);
            if head.volume.height > 1 {
                return children;
            }
            for child in (0..CHILDREN).filter(|child| children >> child & 1 == 1) {
                let chapter = head.volume.child(child).ordinal;
                is_found.set(is_found.get() || self.losses.end_around(chapter).is_some());
            }
            0
        };
        let visit = &mut |_: OldChapter<'_>| None::<()>;
        self.skipping_losses(|| self.descend(&(0..end), true, &select, visit));
        is_found.get()
    }

    /// Returns the first chapter in `rows`, forwards or backwards, that may contain at least one key from each list of
    /// keys.
    ///
    /// `are_common` says that the keys are values that many rows share. Not every chapter indexes such values.
    pub fn first_with(
        &self,
        rows: Range<usize>,
        reversed: bool,
        conditions: &[Vec<Key>],
        are_common: bool,
    ) -> Option<OldChapter<'_>> {
        let select = |head: &Head| {
            let (volume, summary) = (head.volume, &head.summary);
            if are_common && summary.has_common_values == 0 {
                return u8::MAX;
            }
            let probe =
                |key: &Key| self.probe(volume, summary, Table::Fields, table::field_key(*key));
            let any = |keys: &Vec<Key>| keys.iter().fold(0, |any, key| any | probe(key));
            conditions.iter().fold(u8::MAX, |all, keys| all & any(keys))
        };
        let visit = &mut |chapter: OldChapter<'_>| Some((chapter.head, chapter.child));
        let (head, child) = self.descend(&rows, reversed, &select, visit)?;
        Some(OldChapter::new(self, head, child))
    }

    /// Returns the number of the first row before `end` whose timestamp is at least `timestamp`.
    /// `within` finds that row in its chapter.
    pub fn search_time(
        &self,
        timestamp: u64,
        end: usize,
        within: impl Fn(&OldChapter<'_>) -> usize,
    ) -> Option<usize> {
        if timestamp <= 1 {
            return Some(0);
        }
        let select = |head: &Head| {
            let child = (0..CHILDREN).find(|child| head.timestamp_last(*child) >= timestamp);
            child.map_or(0, |child| 1 << child)
        };
        let visit = &mut |chapter: OldChapter<'_>| Some(within(&chapter));
        let mut gaps = self.losses.gaps().iter();
        let earlier = gaps.rfind(|gap| gap.timestamp_last < timestamp);
        let start = earlier.map_or(0, |gap| (gap.end.get() as usize) << self.row_bits);
        // If a lost range begins at or after `timestamp`, its first row is known without reading
        // it, and bounds the search.
        let later = self
            .losses
            .all()
            .filter(|lost| lost.timestamp_first >= timestamp);
        let lost = later
            .map(|lost| (lost.first.get() as usize) << self.row_bits)
            .min()
            .filter(|row| *row < end);
        self.descend(&(start..lost.unwrap_or(end)), false, &select, visit)
            .or(lost)
    }

    /// Calls `visit` for the chapters in `rows` that may have this key, forwards or backwards, until `visit` returns
    /// something. The row format must have listed the key.
    pub fn search_key<T>(
        &self,
        key: &[u8],
        rows: &Range<usize>,
        reversed: bool,
        mut visit: impl FnMut(OldChapter<'_>) -> Option<T>,
    ) -> Option<T> {
        let select = |head: &Head| {
            let key = table::bytes_key(key, head.summary.seed.get());
            self.probe(head.volume, &head.summary, Table::Fields, key)
        };
        self.descend(rows, reversed, &select, &mut visit)
    }
}

const fn stop_if(is_done: bool) -> ControlFlow<()> {
    match is_done {
        true => ControlFlow::Break(()),
        false => ControlFlow::Continue(()),
    }
}
