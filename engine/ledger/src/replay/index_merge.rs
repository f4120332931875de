//! Merges the indexes of 32 chapters (immutable files of history) into one chapter of the next tier.
//! Tier 0 holds the rows, and higher tiers hold only indexes.

use journal::chapter::Name;
use journal::chapter::hash_index::Shape;
use journal::chapter::index_slice::IndexSlice;
use journal::limits::FANOUT_BITS;

use crate::chapter::Chapter;
use crate::replay::collisions::{Collisions, RowChapters};
use crate::tables::event_rows::EventRows;

/// The input of a chapter above tier 0. It is empty for a tier-0 chapter.
#[derive(Default)]
pub(crate) struct IndexMerge {
    /// The chapters whose indexes are merged.
    pub(crate) lower: Vec<Chapter>,
    /// The tier-0 chapters that hold the rows. A part of a split index reads no rows, and has none.
    row_chapters: Vec<Chapter>,
    row_bits: u32,
    /// True if the merged index is sparse, as [`Chapter::is_sparse`] defines it.
    pub(crate) is_sparse: bool,
    /// True if the merged index leaves out transfer ids; see [`Chapter::omits_ids`].
    pub(crate) omits_ids: bool,
    collisions: Collisions,
}

impl IndexMerge {
    /// Collects the lower-tier chapters for the named chapter, and decides whether its index is sparse.
    pub(crate) fn of(rows: &EventRows, name: Name) -> Self {
        let (chapters, whole) = (rows.chapter_set(), name.whole());
        let covered = |tier: usize| {
            let bits = FANOUT_BITS * (whole.tier - tier) as u32;
            let ordinals = whole.ordinal << bits..(whole.ordinal + 1) << bits;
            Vec::from_iter(ordinals.map(|ordinal| chapters.chapter(Name { tier, ordinal }).clone()))
        };
        let lower = covered(whole.tier - 1);
        let is_sparse = match name.tier {
            1 => rows
                .sparse_from()
                .is_some_and(|first| name.ordinal >= first),
            _ => lower.iter().any(Chapter::is_sparse),
        };
        Self {
            row_chapters: name.part().map_or_else(|| covered(0), |_| Vec::new()),
            row_bits: chapters.row_bits().unwrap_or(0),
            is_sparse,
            omits_ids: match name.tier {
                1 => is_sparse && chapters.rising().would_rise(&lower),
                _ => lower.iter().all(Chapter::omits_ids),
            },
            lower,
            collisions: Collisions::default(),
        }
    }

    /// Returns whether ids increase from chapter to chapter, so that hardly any id must be read from a row.
    pub(crate) fn ids_rise(&self, shape: Shape) -> bool {
        RowChapters::new(&self.row_chapters, self.row_bits, shape).rise()
    }

    /// Performs one step of reading ahead the ids of colliding entries. Returns false if no step was left. The first
    /// steps find the collisions, one index slice each.
    ///
    /// The later steps read the ids, one tier-0 chapter each.
    pub(crate) fn read_ids(&mut self, shape: Shape, step: usize, entries: &mut IndexSlice) -> bool {
        let row_chapters = RowChapters::new(&self.row_chapters, self.row_bits, shape);
        match step.checked_sub(shape.slices()) {
            Some(chapter) if chapter == self.row_chapters.len() => return false,
            Some(chapter) => self.collisions.read(row_chapters, chapter),
            None => {
                entries.join(shape, step, self.lower.iter().map(|one| one.ids()), None);
                entries.sort(shape);
                entries.each_collision(shape, |same| self.collisions.want(row_chapters, same));
            }
        }
        true
    }

    /// Fills `entries` with one slice of the merged index of ids or of fields, which is not sorted yet.
    #[inline(always)]
    pub(crate) fn join(
        &self,
        shape: Shape,
        slice: usize,
        is_of_ids: bool,
        entries: &mut IndexSlice,
    ) {
        let lower = self.lower.iter().map(|chapter| match is_of_ids {
            true => chapter.ids(),
            false => chapter.fields(),
        });
        let is_thinned = !is_of_ids && self.is_sparse;
        entries.join(shape, slice, lower, is_thinned.then_some(self.row_bits));
    }

    /// Sorts entries that have the same hash by their ids.
    pub(crate) fn sort_collision(&mut self, shape: Shape, same: &mut [u64]) {
        let row_chapters = RowChapters::new(&self.row_chapters, self.row_bits, shape);
        self.collisions.sort(row_chapters, same);
    }
}
