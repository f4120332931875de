//! What an index above tier 0 leaves to the chapters of rows, from [`crate::limits::SPARSE_LEVEL`] on.
//!
//! Repeating every entry in both upper tiers takes two fifths of the disk, and comes in bursts that requests wait behind.
//!
//! - A key with more than a few rows in a chapter has one entry for all, at the chapter's first place: ask that chapter.
//! - Ids that rise with time have none: the footers tell which few chapters to ask. They must rise through all such chapters of
//!   a group, so that no choice of ids makes a search longer.

use zerocopy::little_endian::U32;

use crate::chapter::Chapter;

/// Rows of one key and chapter that keep their entries: asking the chapter reads about as many pages as they do.
const FEW: usize = 3;

/// Ids rise if each is above all that came this many chapters earlier, or more. Clients' clocks differ, and requests overtake.
const LAG: usize = 8;

/// Whether an entry of a sparse index at this place stands for all rows of its key in that chapter.
pub(crate) const fn is_for_chapter(place: u32, row_bits: u32) -> bool {
    place & ((1 << row_bits) - 1) == 0
}

/// Hands on what a sparse index keeps of sorted entries.
#[inline(always)]
pub(crate) fn thin_out(entries: &[U32], row_bits: u32, mut keep: impl FnMut(u32)) {
    for rows in entries.chunk_by(|one, next| one.get() >> row_bits == next.get() >> row_bits) {
        let first = rows[0].get();
        if rows.len() > FEW || is_for_chapter(first, row_bits) {
            keep(first >> row_bits << row_bits);
        } else {
            rows.iter().for_each(|entry| keep(entry.get()));
        }
    }
}

/// The chapters of tier 0 whose ids no upper index has.
pub(crate) struct RisingIds {
    /// In their order: the largest id up to and in the chapter, and its ordinal.
    chapters: Vec<(u128, u64)>,
}

impl RisingIds {
    pub(crate) const fn new() -> Self {
        Self {
            chapters: Vec::new(),
        }
    }

    /// Do the ids of these chapters rise, after those that are here?
    pub(crate) fn would_rise(&self, next: &[Chapter]) -> bool {
        let last = self.chapters.len().saturating_sub(LAG);
        let mut recent = Self {
            chapters: self.chapters[last..].to_vec(),
        };
        next.iter().all(|chapter| {
            let earlier = recent.chapters.iter().nth_back(LAG - 1);
            let rises = earlier.is_none_or(|(id, _)| *id < chapter.footer().id_min.get());
            recent.add(chapter);
            rises
        })
    }

    pub(crate) fn add(&mut self, chapter: &Chapter) {
        let before = self.chapters.last().map_or(0, |(largest, _)| *largest);
        let largest = before.max(chapter.footer().id_max.get());
        self.chapters.push((largest, chapter.name().ordinal));
    }

    /// The ordinals of the chapters that may have an id.
    pub(crate) fn candidates(&self, id: u128) -> impl Iterator<Item = u64> {
        let first = self.chapters.partition_point(|(largest, _)| *largest < id);
        let near = self.chapters[first..].iter().take(LAG);
        near.map(|(_, ordinal)| *ordinal)
    }

    /// Bytes of it.
    pub(crate) const fn bytes(&self) -> usize {
        self.chapters.capacity() * size_of::<(u128, u64)>()
    }
}
