//! A batched id filter that checks all ids of a command against the chapter indexes at once, in
//! hash order.
//!
//! An out-of-order id must be looked up in dozens of indexes, and is nearly always in none. If ids
//! are looked up one at a time, every probe hits a different page of a different file. In hash
//! order, neighbouring probes share pages, and many memory reads overlap.
//!
//! - Chapters do not change during a command.
//! - The filter only skips searches that would find nothing, so no result depends on it.

use crate::chapter::chapter_set::ChapterSet;
use crate::chapter::find_blocks::{Field, Key};
use crate::records::limits::EVENTS_MAX;
use crate::records::transfer::Transfer;

/// The smallest number of events for which the batched filter pays off.
const EVENTS_MIN: usize = 32;

/// The number of keys whose index groups are prefetched together.
const TOGETHER: usize = 64;

#[cfg(test)]
thread_local! {
    /// The number of times that this thread's filters have looked for an id in a chapter's index.
    pub(crate) static PROBES: core::cell::Cell<usize> = const { core::cell::Cell::new(0) };
}

/// The filter's result for one event: its id is certainly in no chapter, or it may be in one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sifted {
    No,
    Maybe,
}

/// A bitmap with one bit for each event of a command. A set bit means that no chapter contains the
/// event's id.
pub(crate) struct Sieve([u64; EVENTS_MAX.div_ceil(64)]);

impl Sieve {
    pub(crate) const UNSIFTED: Self = Self([0; _]);

    #[inline(always)]
    pub(crate) fn of(&self, position: usize) -> Sifted {
        match self.0.get(position / 64) {
            Some(word) if word >> (position % 64) & 1 == 1 => Sifted::No,
            _ => Sifted::Maybe,
        }
    }

    /// Checks the events' ids against the chapters that hold the rows before `end`. It does nothing
    /// for a small batch, or if the first and last ids are both greater than every id in the
    /// chapters.
    #[inline]
    pub(crate) fn sift(&mut self, chapters: &ChapterSet, end: usize, events: &[Transfer]) {
        if end <= chapters.first_row() {
            return self.pass(events.len());
        }
        if !(EVENTS_MIN..=EVENTS_MAX).contains(&events.len()) {
            return;
        }
        let ends = [&events[0], &events[events.len() - 1]];
        if ends.iter().any(|event| event.id.get() <= chapters.id_max()) {
            self.sift_all(chapters, end, events.iter().map(|event| event.id.get()));
        }
    }

    /// Checks a list of ids against the chapters, as `sift` does for events. Ids beyond the maximum
    /// size of a batch stay unchecked.
    pub(crate) fn sift_ids(&mut self, chapters: &ChapterSet, end: usize, ids: &[u128]) {
        if end <= chapters.first_row() || ids.iter().all(|id| *id > chapters.id_max()) {
            self.pass(ids.len());
        } else if ids.len() >= EVENTS_MIN {
            self.sift_all(chapters, end, ids.iter().copied().take(EVENTS_MAX));
        }
    }

    /// Marks the first `events` ids as being in no chapter, without a search. The caller must have
    /// checked them.
    pub(crate) fn pass(&mut self, events: usize) {
        let words = self.0.iter_mut().take(events.div_ceil(64));
        words.for_each(|word| *word = u64::MAX);
    }

    #[inline(never)]
    fn sift_all(
        &mut self,
        chapters: &ChapterSet,
        end: usize,
        ids: impl ExactSizeIterator<Item = u128>,
    ) {
        let mut keys = [(Key::default(), 0_u32); EVENTS_MAX];
        let keys = &mut keys[..ids.len()];
        let (mut least, mut most) = (u128::MAX, 0);
        for ((id, position), key) in ids.zip(0..).zip(&mut *keys) {
            (least, most) = (least.min(id), most.max(id));
            *key = (Key::new(Field::Id, id), position);
            if chapters.rising_around(id, end).next().is_none() {
                self.0[position as usize / 64] |= 1 << (position % 64);
            }
        }
        keys.sort_unstable_by_key(|(key, _)| key.hash());
        for part in keys.chunk_by(|one, next| chapters.part_of(one.0) == chapters.part_of(next.0)) {
            // One random id brings all later increasing ids here, but they lie above the range of most chapters.
            let indexing = chapters.indexing(part[0].0, end);
            for chapter in indexing.filter(|chapter| chapter.overlaps(least, most)) {
                #[cfg(test)]
                PROBES.set(PROBES.get() + part.len());
                let index = chapter.ids();
                for keys in part.chunks(TOGETHER) {
                    keys.iter().for_each(|(key, _)| index.prefetch_group(*key));
                    keys.iter()
                        .for_each(|(key, _)| index.prefetch_entries(*key));
                    for (_, position) in keys.iter().filter(|(key, _)| index.has(*key)) {
                        self.0[*position as usize / 64] &= !(1 << (position % 64));
                    }
                }
            }
        }
    }
}
