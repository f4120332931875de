//! A direct-mapped cache that maps the row numbers of one table to those of another, to save a lookup in a hash index.
//!
//! An entry is only a *hint*: it may be missing or wrong, so the caller must verify it.

use memmap2::{Advice, MmapMut};

use crate::memory::prefetch::prefetch;

const SLOT_BYTES: usize = size_of::<u32>();

/// The number of rows at which a hash index becomes too large for the processor's cache.
const ROWS_MIN: usize = if cfg!(debug_assertions) { 4 } else { 1 << 12 };

/// The hints. Each slot has a row number plus one, or 0 if it is empty.
#[derive(Default)]
pub(crate) struct Hints(Option<MmapMut>);

impl Hints {
    fn slots(&self) -> &[[u8; SLOT_BYTES]] {
        self.0.as_deref().unwrap_or_default().as_chunks().0
    }

    #[inline(always)]
    fn slot(&self, from: u32) -> Option<&[u8; SLOT_BYTES]> {
        let slots = self.slots();
        slots.get(from as usize & slots.len().wrapping_sub(1))
    }

    #[inline(always)]
    pub(crate) fn prefetch(&self, from: u32) {
        self.slot(from).inspect(|slot| prefetch(*slot));
    }

    #[inline(always)]
    pub(crate) fn get(&self, from: u32) -> Option<u32> {
        u32::from_ne_bytes(*self.slot(from)?).checked_sub(1)
    }

    #[inline(always)]
    pub(crate) fn set(&mut self, from: u32, to: u32) {
        let slots = self.0.as_deref_mut().unwrap_or_default().as_chunks_mut().0;
        if let Some(slot) = slots.get_mut(from as usize & slots.len().wrapping_sub(1)) {
            *slot = (to + 1).to_ne_bytes();
        }
    }

    /// Resizes the cache to between two and eight slots per row. Growing discards all hints.
    #[inline]
    pub(crate) fn fit(&mut self, rows: usize) {
        if rows >= ROWS_MIN && 2 * rows > self.slots().len() {
            self.0 = MmapMut::map_anon(4 * rows.next_power_of_two() * SLOT_BYTES).ok();
            _ = self.0.as_ref().map(|slots| slots.advise(Advice::HugePage));
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        size_of_val(self.slots())
    }
}
