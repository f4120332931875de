//! Memory for the making of chapters.

use crate::common_values;
use crate::event_row::{EventRow, RowKind};
use crate::find_blocks::{Field, Key, keys};
use crate::hash_index::{Shape, joined};
use crate::index_slice::IndexSlice;

/// Room for the work, used for one chapter after another.
#[derive(Default)]
pub(crate) struct Room {
    /// Made and not handed on yet.
    pub(super) out: Vec<u8>,
    /// Rows of a block, unpacked.
    pub(super) block: Vec<u8>,
    /// Tier 0: entries of each slice.
    pub(super) ids: Vec<Vec<u64>>,
    pub(super) fields: Vec<Vec<u64>>,
    /// The slice that is being written.
    pub(super) slice: IndexSlice,
    /// Where the slices of the index that is being written begin.
    pub(super) slices: Vec<u64>,
}

impl Room {
    /// Empty, with room for so many slices of tier 0.
    pub(super) fn clear(&mut self, slices: usize) {
        self.out.clear();
        for entries in [&mut self.ids, &mut self.fields] {
            entries.resize_with(slices.max(entries.len()), Vec::new);
            entries.iter_mut().for_each(Vec::clear);
        }
    }

    /// Deals the keys of a block, which begins at a place, to their slices; its least id and its largest.
    #[inline(always)]
    pub(super) fn enter(
        &mut self,
        shape: Shape,
        (first, events): (usize, &[EventRow]),
        is_packed: bool,
    ) -> (u128, u128) {
        let (ids, fields) = (&mut self.ids[..], &mut self.fields[..]);
        common_values::keys(is_packed, events, |key| deal(fields, shape, key, first));
        let (mut least, mut largest) = (u128::MAX, 0);
        for (place, event) in (first..).zip(events) {
            keys(
                event,
                #[inline(always)]
                |key| deal(fields, shape, key, place),
            );
            if event.kind() != RowKind::Expiry {
                let id = event.fields().id.get();
                deal(ids, shape, Key::new(Field::Id, id), place);
                (least, largest) = (least.min(id), largest.max(id));
            }
        }
        (least, largest)
    }

    /// Bytes of it.
    pub(crate) fn bytes(&self) -> usize {
        let entries = [&self.ids, &self.fields].into_iter().flatten();
        let words: usize = entries.chain([&self.slices]).map(Vec::capacity).sum();
        let bytes = self.out.capacity() + self.block.capacity() + self.slice.bytes();
        words * size_of::<u64>() + bytes
    }
}

#[inline(always)]
fn deal(slices: &mut [Vec<u64>], shape: Shape, key: Key, place: usize) {
    slices[shape.slice_of(key.hash())].push(joined(key.hash(), place as u32));
}
