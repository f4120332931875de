//! The chapters of a group that are attached, and searches in them.
//!
//! - Searches use the highest tier that covers a row, and skip the tiers below, unless a sparse index sends them there.

use core::ops::{ControlFlow, Range};

use raft::state_machine::RestoreError;

use crate::balances::Both;
use crate::chapter::{Chapter, Name, place_bits};
use crate::chapter_order::Shape;
use crate::event_row::EventRow;
use crate::find_blocks::{Field, Key, each};
use crate::hash_index;
use crate::limits::{FANOUT_BITS, PART, PARTS};
use crate::mutants::{Mutant, is_planted};
use crate::sparse_index::{RisingIds, is_for_chapter};

/// What of an index is fetched.
#[derive(Clone, Copy)]
pub(crate) enum Fetch {
    /// Where a group begins.
    Group,
    /// The group.
    Entries,
}

/// All chapters that were attached.
pub(crate) struct ChapterSet {
    tiers: [Vec<Chapter>; PART + 1],
    shape: Shape,
    row_bits: Option<u32>,
    /// The last footer's checksum.
    chain: u128,
    id_max: u128,
    rising: RisingIds,
}

impl ChapterSet {
    pub(crate) const fn new(row_bits: Option<u32>) -> Self {
        Self {
            tiers: [const { Vec::new() }; PART + 1],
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

    /// See [`Shape::whole`].
    pub(crate) const fn split_after(&mut self, whole: Option<u64>) {
        self.shape.whole = whole;
    }

    /// The last footer's checksum, which covers all chapters.
    pub(crate) const fn chain(&self) -> u128 {
        self.chain
    }

    /// No attached id is above it.
    pub(crate) const fn id_max(&self) -> u128 {
        self.id_max
    }

    pub(crate) const fn rising(&self) -> &RisingIds {
        &self.rising
    }

    /// Rows that are in chapters: all before this number.
    pub(crate) fn rows(&self) -> usize {
        self.shape.rows(self.row_bits)
    }

    /// Takes over the next chapter.
    ///
    /// # Errors
    /// If it is another one, or does not follow the last.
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
        if chapter.name().tier == 1 && chapter.omits_ids() {
            let lower = &self.tiers[0][self.tiers[1].len() << FANOUT_BITS..];
            lower.iter().for_each(|lower| self.rising.add(lower));
        }
        self.shape.add(chapter.name());
        self.tiers[chapter.name().tier].push(chapter);
        Ok(())
    }

    /// Takes over a chapter that is here already.
    ///
    /// # Errors
    /// If it is another one.
    pub(crate) fn replace(&mut self, chapter: Chapter) -> Result<(), RestoreError> {
        let name = chapter.name();
        let place = name
            .ordinal
            .checked_sub(self.shape.first_ordinal(name.tier));
        let place = place.and_then(|place| self.tiers[name.tier].get_mut(place as usize));
        let place = place.filter(|one| one.footer() == chapter.footer());
        *place.ok_or(RestoreError::Malformed(0))? = chapter;
        Ok(())
    }

    /// A chapter of a tier.
    pub(crate) fn chapter(&self, name: Name) -> &Chapter {
        &self.tiers[name.tier][(name.ordinal - self.shape.first_ordinal(name.tier)) as usize]
    }

    /// The chapter of tier 0 that has a row, and the row's place in it.
    #[inline]
    pub(crate) fn home(&self, row: usize) -> (&Chapter, usize) {
        let row_bits = self.row_bits.unwrap_or(0);
        (&self.tiers[0][row >> row_bits], row & ((1 << row_bits) - 1))
    }

    /// A row that is in a chapter.
    #[inline]
    pub(crate) fn row(&self, row: usize) -> EventRow {
        let (chapter, place) = self.home(row);
        chapter.row(place)
    }

    /// The id of a row that is in a chapter.
    pub(crate) fn id(&self, row: usize) -> u128 {
        let mut id = [0];
        self.read_ids(row, &mut id);
        id[0]
    }

    /// Reads the ids of the rows from this one on, which are in chapters.
    pub(crate) fn read_ids(&self, mut row: usize, mut ids: &mut [u128]) {
        while !ids.is_empty() {
            let (chapter, place) = self.home(row);
            let (these, rest) = ids.split_at_mut(ids.len().min(chapter.rows().end - row));
            chapter.read_ids(place, these);
            (row, ids) = (row + these.len(), rest);
        }
    }

    /// Reads rows that are in chapters.
    pub(crate) fn read(&self, rows: Range<usize>, mut take: impl FnMut(&EventRow)) {
        let mut next = rows.start;
        while next < rows.end {
            let (chapter, place) = self.home(next);
            let count = (rows.end - next).min(chapter.rows().end - next);
            chapter.read(place..place + count, &mut take);
            next += count;
        }
    }

    /// The balances after a row that is in a chapter.
    pub(crate) fn balances(&self, row: usize) -> Both {
        let (chapter, place) = self.home(row);
        chapter.balances(place)
    }

    /// The first attached row whose timestamp is not before `moment`.
    pub(crate) fn first_since(&self, moment: u64) -> usize {
        let chapters = &self.tiers[0];
        let chapter =
            chapters.partition_point(|chapter| chapter.footer().timestamp_last.get() < moment);
        let Some(found) = chapters.get(chapter) else {
            return self.rows();
        };
        let range = found.rows();
        let (mut low, mut high) = (range.start, range.end);
        while low < high {
            let middle = usize::midpoint(low, high);
            if self.row(middle).fields().timestamp.get() < moment {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    /// Which part of an index has a key.
    pub(crate) fn part_of(&self, key: Key) -> usize {
        let place_bits = place_bits(self.row_bits.unwrap_or(0), PART);
        let shape = hash_index::Shape { place_bits };
        shape.part_of(shape.slice_of(key.hash()))
    }

    /// The chapter of the same index that has a key.
    pub(crate) fn having<'a>(&'a self, chapter: &'a Chapter, key: Key) -> &'a Chapter {
        let name = chapter.name();
        name.part().map_or(chapter, |part| {
            let ordinal = name.ordinal - part as u64 + self.part_of(key) as u64;
            self.chapter(Name { ordinal, ..name })
        })
    }

    /// The chapters to search for a key, in order of their rows. Without a key, an index in parts counts once it is complete.
    fn asked(&self, key: Option<Key>) -> impl DoubleEndedIterator<Item = &Chapter> {
        let [lowest, middle, whole, parts] = &self.tiers;
        let part = key.map_or(PARTS - 1, |key| self.part_of(key));
        let parts = parts.get(part..).unwrap_or(&[]).iter().step_by(PARTS);
        let lowest = &lowest[middle.len() << FANOUT_BITS..];
        let middle = &middle[(whole.len() + parts.len()) << FANOUT_BITS..];
        whole.iter().chain(parts).chain(middle).chain(lowest)
    }

    /// The row of an id, if a chapter has it among the rows before `end`, and perhaps some after.
    pub(crate) fn find_id(&self, id: u128, end: usize) -> Option<usize> {
        if id > self.id_max || end == 0 || is_planted(Mutant::IdsOfChaptersForgotten) {
            return None;
        }
        self.may_have(id, end)
            .find_map(|chapter| chapter.find_id(id, |row| self.id(row)))
    }

    /// The chapters to search for an id: those with rising ids, then the newest first.
    fn may_have(&self, id: u128, end: usize) -> impl Iterator<Item = &Chapter> {
        let others = self.indexing(Key::new(Field::Id, id), end).rev();
        let others = others.filter(move |chapter| chapter.spans(id));
        self.rising_around(id, end).chain(others)
    }

    /// The chapters that no upper index has the ids of, as far as they begin before row `end` and may have this id.
    pub(crate) fn rising_around(&self, id: u128, end: usize) -> impl Iterator<Item = &Chapter> {
        let rising = self.rising.candidates(id);
        let rising = rising.map(|ordinal| &self.tiers[0][ordinal as usize]);
        rising.filter(move |chapter| chapter.spans(id) && chapter.rows().start < end)
    }

    /// The chapters that index all other ids before row `end`, for keys of the same part as this one.
    pub(crate) fn indexing(
        &self,
        key: Key,
        end: usize,
    ) -> impl DoubleEndedIterator<Item = &Chapter> {
        let asked = self.asked(Some(key));
        asked.filter(move |chapter| chapter.rows().start < end && !chapter.omits_ids())
    }

    /// Hints that an id will be looked for, in two steps: what the first one fetches, the second one reads.
    #[inline]
    pub(crate) fn prefetch_id(&self, id: u128, end: usize, step: Fetch) {
        if id > self.id_max || end == 0 {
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

    /// Rows that a chapter above tier 0 indexes: all before this number.
    pub(crate) fn merged_rows(&self) -> usize {
        self.tiers[1].last().map_or(0, |chapter| chapter.rows().end)
    }

    /// Visits the chapters to search that have rows of a range, each with the places of these rows, in order or in reverse,
    /// until told to stop.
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
            self.asked(key).rev().try_for_each(of_chapter)
        } else {
            self.asked(key).try_for_each(of_chapter)
        }
    }

    /// Visits the rows of a range that may have the key, in order or in reverse, until `visit` ends it. A row may be visited
    /// twice in succession.
    pub(crate) fn visit(
        &self,
        range: Range<usize>,
        key: Key,
        reversed: bool,
        mut visit: impl FnMut(usize) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        self.each_within(range, Some(key), reversed, |chapter, places| {
            if !chapter.is_sparse() {
                return each(rows_of(chapter, key, places), reversed, &mut visit);
            }
            let (first, row_bits) = (chapter.rows().start, chapter.footer().row_bits.get());
            let wanted = first + places.start..first + places.end;
            let from_chapter = places.start >> row_bits << row_bits..places.end;
            each(rows_of(chapter, key, from_chapter), reversed, |row| {
                if is_for_chapter(row as u32, row_bits) {
                    let (home, _) = self.home(row);
                    let end = wanted.end.min(home.rows().end);
                    let places = wanted.start.saturating_sub(row)..end.saturating_sub(row);
                    each(rows_of(home, key, places), reversed, &mut visit)
                } else if row >= wanted.start {
                    visit(row)
                } else {
                    ControlFlow::Continue(())
                }
            })
        })
    }

    /// Bytes in memory for all of it; the chapters' own bytes are in files.
    pub(crate) fn bytes(&self) -> usize {
        let chapters: usize = self.tiers.iter().map(Vec::capacity).sum();
        chapters * size_of::<Chapter>() + self.rising.bytes()
    }
}

/// The rows that a chapter's index names for a key, within some of its places.
fn rows_of(
    chapter: &Chapter,
    key: Key,
    places: Range<usize>,
) -> impl DoubleEndedIterator<Item = usize> {
    let (first, index) = (chapter.rows().start, chapter.fields());
    let entries = index.find(key, places.start as u32..places.end as u32);
    let places = entries.iter().map(move |entry| index.place(entry.get()));
    places.map(move |place| first + place as usize)
}
