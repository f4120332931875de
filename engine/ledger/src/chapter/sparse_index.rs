//! Sparse indexes save disk space by omitting the entries that a lookup can find cheaply in a
//! tier-0 chapter.
//!
//! Indexes above tier 0 are sparse from [`crate::limits::SPARSE_LEVEL`] on. Repeating every entry
//! in both upper tiers would take two fifths of the disk, and those writes come in bursts that
//! delay requests.
//!
//! - If a key has more than a few rows in one tier-0 chapter, a single entry stands for all of
//!   them. It points to the chapter's first row, and the search continues in that chapter's own
//!   index.
//! - Ids that increase over time get no entries, because the id ranges in the footers narrow a search to a few
//!   chapters. A chapter's ids are omitted only if they continue the increasing order of all ids that were omitted
//!   before. So no choice of ids can make a search longer.

use crate::chapter::Chapter;

/// The tolerance, in chapters, for ids to count as increasing. Each id must exceed all ids that are
/// at least this many chapters older. The tolerance allows for clock skew between clients and for
/// reordered requests.
const LAG: usize = 8;

/// The tier-0 chapters whose ids increase over time and are therefore omitted from the upper
/// indexes.
pub(crate) struct RisingIds {
    /// One entry for each of these chapters, in order: the largest id up to and including the chapter, and the
    /// chapter's ordinal.
    chapters: Vec<(u128, u64)>,
}

impl RisingIds {
    pub(crate) const fn new() -> Self {
        Self {
            chapters: Vec::new(),
        }
    }

    /// Returns whether the ids would still count as increasing if these chapters were appended.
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

    /// Returns the ordinals of the few chapters that may contain this id.
    pub(crate) fn candidates(&self, id: u128) -> impl Iterator<Item = u64> {
        let first = self.chapters.partition_point(|(largest, _)| *largest < id);
        let near = self.chapters[first..].iter().take(LAG);
        near.map(|(_, ordinal)| *ordinal)
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.chapters.capacity() * size_of::<(u128, u64)>()
    }
}
