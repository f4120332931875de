//! The scratch buffers of a chapter writer.

use journal::chapter::hash_index::{Shape, joined};
use journal::chapter::index_slice::IndexSlice;

use crate::chapter::event_row::EventRow;
use crate::chapter::find_blocks::{Field, Key, keys};
use crate::tables::common_values;

/// Scratch buffers that are reused from one chapter to the next.
#[derive(Default)]
pub(crate) struct Room {
    /// Output bytes that the caller has not yet received.
    pub(super) out: Vec<u8>,
    /// The offset table that will follow the current section. It has the offsets of the packed blocks or of the
    /// balances.
    pub(super) starts: Vec<u8>,
    /// For a tier-0 chapter, the entries of the id index and of the field index, grouped by slice.
    pub(super) ids: Vec<Vec<u64>>,
    pub(super) fields: Vec<Vec<u64>>,
    /// The index slice that is being written.
    pub(super) slice: IndexSlice,
    /// The start offset of each slice of the index that is being written.
    pub(super) slices: Vec<u64>,
}

impl Room {
    /// Empties the buffers and prepares entry lists for `slices` index slices.
    pub(super) fn clear(&mut self, slices: usize) {
        self.out.clear();
        self.starts.clear();
        for entries in [&mut self.ids, &mut self.fields] {
            entries.resize_with(slices.max(entries.len()), Vec::new);
            entries.iter_mut().for_each(Vec::clear);
        }
    }

    /// Distributes the index entries of one block of rows to their slices, and returns the block's
    /// smallest and largest id. `first` is the index of the block's first row in the chapter. With
    /// `has_blocks`, it leaves out the keys that the ledger has indexed already.
    #[inline(always)]
    pub(super) fn enter(
        &mut self,
        shape: Shape,
        first: usize,
        events: &[EventRow],
        is_packed: bool,
        has_blocks: bool,
    ) -> (u128, u128) {
        let (ids, fields) = (&mut self.ids[..], &mut self.fields[..]);
        common_values::keys(is_packed, events, |key| deal(fields, shape, key, first));
        let (mut least, mut largest) = (u128::MAX, 0);
        for (position, event) in (first..).zip(events) {
            if !has_blocks {
                keys(
                    event,
                    #[inline(always)]
                    |key| deal(fields, shape, key, position),
                );
            }
            if event.has_id() {
                let id = event.fields().id.get();
                deal(ids, shape, Key::new(Field::Id, id), position);
                (least, largest) = (least.min(id), largest.max(id));
            }
        }
        (least, largest)
    }

    pub(crate) fn bytes(&self) -> usize {
        let entries = [&self.ids, &self.fields].into_iter().flatten();
        let words: usize = entries.chain([&self.slices]).map(Vec::capacity).sum();
        let bytes = self.out.capacity() + self.starts.capacity() + self.slice.bytes();
        words * size_of::<u64>() + bytes
    }
}

#[inline(always)]
fn deal(slices: &mut [Vec<u64>], shape: Shape, key: Key, position: usize) {
    slices[shape.slice_of(key.hash())].push(joined(key.hash(), position as u32));
}
