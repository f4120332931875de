//! The chapters (immutable files of transfer history) that a group has attached, and the searches over
//! them. Tier 0 holds the rows, and the upper tiers hold only indexes.
//!
//! A search uses the highest-tier index that covers a row. It consults a lower tier only if an entry of
//! a sparse index points there. Once the oldest chapters are unmapped from memory, the set has only the
//! few recent tier-0 chapters that are not yet old history.

use core::ops::{ControlFlow, Range};

use journal::chapter::chapter_order::Shape;
use journal::chapter::hash_index;
use journal::chapter::index_slice::is_for_chapter;
use journal::chapter::key::each;
use journal::chapter::{Attached, ChapterFile, Name, position_bits};
use journal::limits::{FANOUT_BITS, PART, PARTS};
use machine::state_machine::RestoreError;

use crate::chapter::Chapter;
use crate::chapter::balances::Both;
use crate::chapter::event_row::EventRow;
use crate::chapter::find_blocks::{Field, Key};
use crate::chapter::sparse_index::RisingIds;
use crate::records::mutants::{Mutant, is_planted};

/// The two steps in which a lookup in a chapter's hash index is prefetched.
#[derive(Clone, Copy)]
pub(crate) enum Fetch {
    /// The first step prefetches the offset at which the key's hash group starts.
    Group,
    /// The second step prefetches the entries of that hash group.
    Entries,
}

pub(crate) struct ChapterSet {
    tiers: [Vec<Chapter>; PART + 1],
    /// The number of oldest tier-0 chapters that have been unmapped. Once any is unmapped, the set
    /// has no chapters of the upper tiers.
    unmapped: usize,
    shape: Shape,
    row_bits: Option<u32>,
    /// The checksum of the newest chapter's footer.
    chain: u128,
    id_max: u128,
    rising: RisingIds,
}

impl Attached for ChapterSet {
    fn shape(&self) -> &Shape {
        &self.shape
    }

    fn mapped(&self, ordinal: u64) -> Option<&ChapterFile> {
        let position = (ordinal as usize).checked_sub(self.unmapped)?;
        self.tiers[0].get(position).map(|chapter| &**chapter)
    }
}

impl ChapterSet {
    pub(crate) const fn new(row_bits: Option<u32>) -> Self {
        Self {
            tiers: [const { Vec::new() }; PART + 1],
            unmapped: 0,
            shape: Shape::empty(None),
            row_bits,
            chain: 0,
            id_max: 0,
            rising: RisingIds::new(),
        }
    }

    pub(crate) const fn row_bits(&self) -> Option<u32> {
        self.row_bits
    }

    pub(crate) const fn shape(&self) -> &Shape {
        &self.shape
    }

    /// Sets how many top-tier indexes are written as one file instead of being split into parts; see [`Shape::whole`].
    pub(crate) const fn split_after(&mut self, whole: Option<u64>) {
        self.shape.whole = whole;
    }

    /// Sets the number of tier-0 chapters after which no upper-tier index is written; see
    /// [`Shape::indexed`].
    pub(crate) const fn end_indexes_after(&mut self, chapters: u64) {
        self.shape.indexed = chapters;
    }

    /// Returns whether all upper-tier indexes that the group will ever write have been added to the set.
    pub(crate) fn has_all_indexes(&self) -> bool {
        let indexed = self.shape.indexed;
        indexed != u64::MAX && self.shape.count() >= self.shape.after(indexed).count()
    }

    /// Returns the number of the tier-0 chapter that begins with this row.
    pub(crate) fn number_at(&self, row: usize) -> u64 {
        self.shape.finished(row, self.row_bits).count()
    }

    /// Returns the first row of the oldest chapter that is still mapped.
    #[inline]
    pub(crate) fn first_row(&self) -> usize {
        self.unmapped << self.row_bits.unwrap_or(0)
    }

    pub(crate) fn mapped_count(&self) -> usize {
        self.tiers.iter().map(Vec::len).sum()
    }

    /// Unmaps the tier-0 chapters before this row, and all indexes.
    pub(crate) fn unmap_before(&mut self, row: usize) {
        let count = (row >> self.row_bits.unwrap_or(0)) - self.unmapped;
        self.tiers = [
            self.tiers[0].split_off(count),
            Vec::new(),
            Vec::new(),
            Vec::new(),
        ];
        (self.unmapped, self.rising) = (self.unmapped + count, RisingIds::new());
    }

    /// Makes an empty set begin with the chapter that has this row. `chain` is the checksum of the previous chapter's
    /// footer.
    pub(crate) fn start_at(&mut self, row: usize, chain: u128) {
        self.shape = self.shape.finished(row, self.row_bits);
        (self.unmapped, self.chain) = (row >> self.row_bits.unwrap_or(0), chain);
    }

    /// Returns the checksum of the newest footer. Footers form a hash chain, so it covers all
    /// chapters.
    pub(crate) const fn chain(&self) -> u128 {
        self.chain
    }

    pub(crate) const fn id_max(&self) -> u128 {
        self.id_max
    }

    pub(crate) const fn rising(&self) -> &RisingIds {
        &self.rising
    }

    /// Returns the number of rows in chapters. Every row with a lower number is in a chapter.
    pub(crate) fn rows(&self) -> usize {
        self.shape.rows(self.row_bits)
    }

    /// Attaches the next chapter.
    ///
    /// # Errors
    /// Fails if the chapter is not the expected one, or does not continue the chain of footer
    /// checksums.
    pub(crate) fn add(&mut self, chapter: Chapter) -> Result<(), RestoreError> {
        let footer = chapter.footer();
        let fits = chapter.name() == self.shape.next()
            && Some(footer.row_bits.get()) == self.row_bits
            && footer.previous.get() == self.chain;
        if !fits {
            return Err(RestoreError::Malformed(0));
        }
        self.chain = footer.checksum.get();
        self.id_max = self.id_max.max(footer.id_max.get());
        self.shape.add(chapter.name());
        if chapter.name().tier > 0 && self.unmapped > 0 {
            return Ok(());
        }
        if chapter.name().tier == 1 && chapter.omits_ids() {
            let lower = &self.tiers[0][self.tiers[1].len() << FANOUT_BITS..];
            lower.iter().for_each(|lower| self.rising.add(lower));
        }
        self.tiers[chapter.name().tier].push(chapter);
        Ok(())
    }

    /// Replaces an attached chapter with another copy of the same chapter.
    ///
    /// # Errors
    /// Fails if no attached chapter has the same footer.
    pub(crate) fn replace(&mut self, chapter: Chapter) -> Result<(), RestoreError> {
        let name = chapter.name();
        if self.unmapped > 0 && (name.tier > 0 || name.ordinal < self.unmapped as u64) {
            return Ok(());
        }
        let first = self.shape.first_ordinal(name.tier) + self.unmapped as u64;
        let position = name.ordinal.checked_sub(first);
        let position =
            position.and_then(|position| self.tiers[name.tier].get_mut(position as usize));
        let position = position.filter(|one| one.footer() == chapter.footer());
        *position.ok_or(RestoreError::Malformed(0))? = chapter;
        Ok(())
    }

    pub(crate) fn chapter(&self, name: Name) -> &Chapter {
        &self.tiers[name.tier][(name.ordinal - self.shape.first_ordinal(name.tier)) as usize]
    }

    /// Returns the tier-0 chapter that holds a row, and the row's index within that chapter.
    #[inline]
    pub(crate) fn locate_row(&self, row: usize) -> (&Chapter, usize) {
        let row_bits = self.row_bits.unwrap_or(0);
        (
            &self.tiers[0][(row >> row_bits) - self.unmapped],
            row & ((1 << row_bits) - 1),
        )
    }

    #[inline]
    pub(crate) fn row(&self, row: usize) -> EventRow {
        let (chapter, position) = self.locate_row(row);
        chapter.row(position)
    }

    pub(crate) fn id(&self, row: usize) -> u128 {
        let mut id = [0];
        self.read_ids(row, &mut id);
        id[0]
    }

    /// Fills `ids` with the ids of consecutive rows, starting at `row`. All of these rows must be
    /// in chapters.
    pub(crate) fn read_ids(&self, mut row: usize, mut ids: &mut [u128]) {
        while !ids.is_empty() {
            let (chapter, position) = self.locate_row(row);
            let (these, rest) = ids.split_at_mut(ids.len().min(chapter.rows().end - row));
            chapter.read_ids(position, these);
            (row, ids) = (row + these.len(), rest);
        }
    }

    /// Passes each row of the range to `take`. All of these rows must be in chapters.
    pub(crate) fn read(&self, rows: Range<usize>, mut take: impl FnMut(&EventRow)) {
        let mut next = rows.start;
        while next < rows.end {
            let (chapter, position) = self.locate_row(next);
            let count = (rows.end - next).min(chapter.rows().end - next);
            chapter.read(position..position + count, &mut take);
            next += count;
        }
    }

    pub(crate) fn balances(&self, row: usize) -> Both {
        let (chapter, position) = self.locate_row(row);
        chapter.balances(position)
    }

    /// Returns the number of the first row in mapped chapters whose timestamp is at least `timestamp`,
    /// or the number of rows in chapters if all are older.
    pub(crate) fn first_since(&self, timestamp: u64) -> usize {
        let chapters = &self.tiers[0];
        let chapter =
            chapters.partition_point(|chapter| chapter.footer().timestamp_last.get() < timestamp);
        let Some(found) = chapters.get(chapter) else {
            return self.rows();
        };
        let range = found.rows();
        let (mut low, mut high) = (range.start, range.end);
        while low < high {
            let middle = usize::midpoint(low, high);
            if self.row(middle).fields().timestamp.get() < timestamp {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    /// Returns which part of a split top-tier index holds the entries for a key.
    pub(crate) fn part_of(&self, key: Key) -> usize {
        let position_bits = position_bits(self.row_bits.unwrap_or(0), PART);
        let shape = hash_index::Shape { position_bits };
        shape.part_of(shape.slice_of(key.hash()))
    }

    /// Returns the chapter that holds the key's entries. This is `chapter` itself, unless `chapter`
    /// is a part of a split index, in which case it may be another part.
    pub(crate) fn having<'a>(&'a self, chapter: &'a Chapter, key: Key) -> &'a Chapter {
        let name = chapter.name();
        name.part().map_or(chapter, |part| {
            let ordinal = name.ordinal - part as u64 + self.part_of(key) as u64;
            self.chapter(Name { ordinal, ..name })
        })
    }

    /// Returns the chapters that a search for the key must consult, in the order of their rows. If
    /// no key is given, a split index is used only once all its parts exist.
    fn chapters_to_search(&self, key: Option<Key>) -> impl DoubleEndedIterator<Item = &Chapter> {
        let [lowest, middle, whole, parts] = &self.tiers;
        let part = key.map_or(PARTS - 1, |key| self.part_of(key));
        let parts = parts.get(part..).unwrap_or(&[]).iter().step_by(PARTS);
        let lowest = &lowest[middle.len() << FANOUT_BITS..];
        let middle = &middle[(whole.len() + parts.len()) << FANOUT_BITS..];
        whole.iter().chain(parts).chain(middle).chain(lowest)
    }

    /// Searches the chapters for an id and returns its row. It searches all rows before `end`, and
    /// may also search some later ones.
    pub(crate) fn find_id(&self, id: u128, end: usize) -> Option<usize> {
        if id > self.id_max || end <= self.first_row() || is_planted(Mutant::IdsOfChaptersForgotten)
        {
            return None;
        }
        self.may_have(id, end)
            .find_map(|chapter| chapter.find_id(id, |row| self.id(row)))
    }

    /// Returns the chapters that may contain an id. The tier-0 chapters with increasing ids come
    /// first, and the other indexes follow, newest first.
    fn may_have(&self, id: u128, end: usize) -> impl Iterator<Item = &Chapter> {
        let others = self.indexing(Key::new(Field::Id, id), end).rev();
        let others = others.filter(move |chapter| chapter.spans(id));
        self.rising_around(id, end).chain(others)
    }

    /// Returns the tier-0 chapters that may contain this id. It considers only chapters that start before row `end` and
    /// are left out of the upper id indexes because their ids increase.
    pub(crate) fn rising_around(&self, id: u128, end: usize) -> impl Iterator<Item = &Chapter> {
        let rising = self.rising.candidates(id);
        let rising = rising.map(|ordinal| &self.tiers[0][ordinal as usize]);
        rising.filter(move |chapter| chapter.spans(id) && chapter.rows().start < end)
    }

    /// Returns the chapters that start before row `end` and have an id index. If an index is split into parts, it
    /// returns only the part that is responsible for `key`.
    pub(crate) fn indexing(
        &self,
        key: Key,
        end: usize,
    ) -> impl DoubleEndedIterator<Item = &Chapter> {
        let searched = self.chapters_to_search(Some(key));
        searched.filter(move |chapter| chapter.rows().start < end && !chapter.omits_ids())
    }

    /// Performs one of the two prefetch steps for an id lookup. The second step reads the memory
    /// that the first one prefetched.
    #[inline]
    pub(crate) fn prefetch_id(&self, id: u128, end: usize, step: Fetch) {
        if id > self.id_max || end <= self.first_row() {
            return;
        }
        let key = Key::new(Field::Id, id);
        for chapter in self.may_have(id, end) {
            match step {
                Fetch::Group => chapter.ids().prefetch_group(key),
                Fetch::Entries => chapter.ids().prefetch_entries(key),
            }
        }
    }

    /// Returns the number of rows that chapters above tier 0 index. Every row with a lower number
    /// is covered.
    pub(crate) fn merged_rows(&self) -> usize {
        self.tiers[1].last().map_or(0, |chapter| chapter.rows().end)
    }

    /// Calls `visit` for each chapter that a search of `range` must consult, forwards or backwards,
    /// until `visit` breaks. The second argument is the overlap with `range`, relative to the
    /// chapter's first row.
    pub(crate) fn each_within(
        &self,
        range: Range<usize>,
        key: Option<Key>,
        reversed: bool,
        mut visit: impl FnMut(&Chapter, Range<usize>) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let of_chapter = |chapter: &Chapter| {
            let all = chapter.rows();
            let (start, end) = (range.start.max(all.start), range.end.min(all.end));
            if start >= end {
                return ControlFlow::Continue(());
            }
            visit(chapter, start - all.start..end - all.start)
        };
        if reversed {
            self.chapters_to_search(key).rev().try_for_each(of_chapter)
        } else {
            self.chapters_to_search(key).try_for_each(of_chapter)
        }
    }

    /// Returns the range of rows covered by the index that a search for this key uses for `row`.
    pub(crate) fn indexed_with(&self, row: usize, key: Option<Key>) -> Range<usize> {
        let mut spans = self.chapters_to_search(key).map(|chapter| chapter.rows());
        let span = spans.find(|rows| rows.contains(&row));
        span.expect("the chapters cover every attached row")
    }

    /// Calls `visit` for each row in `range` that may match the key, forwards or backwards, until
    /// `visit` breaks. The same row may be visited twice in succession.
    pub(crate) fn visit(
        &self,
        range: Range<usize>,
        key: Key,
        reversed: bool,
        mut visit: impl FnMut(usize) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        self.each_within(range, Some(key), reversed, |chapter, positions| {
            if !chapter.is_sparse() {
                return each(rows_of(chapter, key, positions), reversed, &mut visit);
            }
            let (first, row_bits) = (chapter.rows().start, chapter.footer().row_bits.get());
            let wanted = first + positions.start..first + positions.end;
            let from_chapter = positions.start >> row_bits << row_bits..positions.end;
            each(rows_of(chapter, key, from_chapter), reversed, |row| {
                if is_for_chapter(row as u32, row_bits) {
                    let (holder, _) = self.locate_row(row);
                    let end = wanted.end.min(holder.rows().end);
                    let positions = wanted.start.saturating_sub(row)..end.saturating_sub(row);
                    each(rows_of(holder, key, positions), reversed, &mut visit)
                } else if row >= wanted.start {
                    visit(row)
                } else {
                    ControlFlow::Continue(())
                }
            })
        })
    }

    /// Returns the bytes of memory that the set uses, without the contents of the chapter files.
    pub(crate) fn bytes(&self) -> usize {
        let chapters: usize = self.tiers.iter().map(Vec::capacity).sum();
        chapters * size_of::<Chapter>() + self.rising.bytes()
    }
}

/// Returns the row numbers that a chapter's field index lists for a key. `positions` limits the
/// search, and is relative to the chapter's first row.
fn rows_of(
    chapter: &Chapter,
    key: Key,
    positions: Range<usize>,
) -> impl DoubleEndedIterator<Item = usize> {
    let (first, index) = (chapter.rows().start, chapter.fields());
    let entries = index.find(key, positions.start as u32..positions.end as u32);
    let positions = entries.iter().map(move |entry| index.position(entry.get()));
    positions.map(move |position| first + position as usize)
}
