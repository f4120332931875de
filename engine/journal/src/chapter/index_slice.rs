//! Builds one slice of a chapter's hash index: it collects the entries, sorts them by hash and
//! writes them.
//!
//! - A counting sort distributes the entries into small bins (`heaps` in the code) by the leading
//!   bits of their hashes. That leaves only one or two entries per bin to sort.
//! - Entries with equal hashes are in row order, or keep the order that they had in the tier below.
//! - The indexes of blocks and of the tier below are merged without reading any row, because their
//!   entries contain the hash and the row position.

use core::hint::select_unpredictable;
use std::sync::Arc;

use zerocopy::little_endian::U32;

use crate::chapter::block_index::{BLOCK, Block, GROUPS};
use crate::chapter::hash_index::{HashIndex, Shape};
use crate::limits::FANOUT_BITS;

/// The number of hash bits, beyond those of the group, that select a bin of the counting sort.
const DEAL_BITS: u32 = 3;

/// The average number of moves per entry after which the insertion sort gives up.
const MOVES_MAX: usize = 8;

/// The entries of one index slice. Each value has the bin number in its upper half and the stored
/// entry in its lower half. The buffers are reused for every slice.
#[derive(Default)]
pub struct IndexSlice {
    gathered: Vec<u64>,
    sorted: Vec<u64>,
    /// The number of entries in each bin. After sorting, it holds the end offset of each bin.
    heaps: Vec<u32>,
}

impl IndexSlice {
    /// Loads the entries of a tier-0 slice from `entries` and from `blocks`. Each of `entries` combines a hash and a
    /// row position. `blocks` covers either all rows or none.
    #[inline(always)]
    pub fn gather(&mut self, shape: Shape, slice: usize, entries: &[u64], blocks: &[Arc<Block>]) {
        self.begin(shape);
        self.add(shape, slice, entries.iter().copied());
        let groups = GROUPS / shape.slices();
        for (block, first) in blocks.iter().zip((0..).step_by(BLOCK)) {
            for group in slice * groups..(slice + 1) * groups {
                self.add(shape, slice, block.group(group, first));
            }
        }
    }

    #[inline(always)]
    fn add(&mut self, shape: Shape, slice: usize, entries: impl Iterator<Item = u64>) {
        let shift = shape.rest_bits() - DEAL_BITS;
        let first = (slice * shape.slice_groups()) << DEAL_BITS;
        self.gathered.extend(entries.map(|joined| {
            let (hash, position) = ((joined >> 32) as u32, joined as u32);
            let heap = (hash >> shift) as usize - first;
            (heap as u64) << 32 | u64::from(hash << shape.position_bits | position)
        }));
    }

    /// Loads this slice's entries from all indexes of the tier below, in row order. If `row_bits`
    /// is given, it loads only the entries that a sparse index keeps.
    #[inline(always)]
    pub fn join<'a>(
        &mut self,
        shape: Shape,
        slice: usize,
        lower: impl Iterator<Item = HashIndex<'a>>,
        row_bits: Option<u32>,
    ) {
        self.begin(shape);
        // One hash group of a lower index corresponds to 32 groups of the merged index.
        let count = shape.slice_groups() >> FANOUT_BITS;
        let groups = slice * count..(slice + 1) * count;
        for (nth, index) in lower.enumerate() {
            let position_bits = index.shape.position_bits;
            let (mask, offset) = ((1 << position_bits) - 1, (nth as u32) << position_bits);
            for (group, entries) in index.groups(groups.clone()).enumerate() {
                let first = (group as u64) << (FANOUT_BITS + DEAL_BITS);
                let joined = |entry: u32| {
                    let heap = first | u64::from(entry >> (u32::BITS - FANOUT_BITS - DEAL_BITS));
                    let rest = entry >> position_bits << shape.position_bits;
                    heap << 32 | u64::from(rest | offset | entry & mask)
                };
                let gathered = &mut self.gathered;
                match row_bits {
                    Some(bits) => thin_out(entries, bits, |entry| gathered.push(joined(entry))),
                    None => gathered.extend(entries.iter().map(|entry| joined(entry.get()))),
                }
            }
        }
    }

    fn begin(&mut self, shape: Shape) {
        self.gathered.clear();
        self.heaps.clear();
        self.heaps.resize(shape.slice_groups() << DEAL_BITS, 0);
    }

    /// Sorts the entries by their hashes, and keeps the order of those with equal hashes.
    #[inline(always)]
    pub fn sort(&mut self, shape: Shape) {
        self.sort_ignoring(shape.position_bits);
    }

    /// Sorts the entries by their hashes and then by their rows.
    #[inline(always)]
    pub fn sort_with_rows(&mut self) {
        self.sort_ignoring(0);
    }

    /// Runs a stable sort that ignores the lowest `bits` bits of each entry.
    #[inline(always)]
    fn sort_ignoring(&mut self, bits: u32) {
        self.sorted.resize(self.gathered.len(), 0);
        let (heaps, sorted) = (&mut self.heaps[..], &mut self.sorted[..]);
        for entry in &self.gathered {
            heaps[(entry >> 32) as usize] += 1;
        }
        let mut sum = 0;
        for heap in &mut *heaps {
            (*heap, sum) = (sum, sum + *heap);
        }
        for entry in &self.gathered {
            let position = &mut heaps[(entry >> 32) as usize];
            sorted[*position as usize] = *entry;
            *position += 1;
        }
        bubble(&mut self.sorted, bits);
        if !insert(&mut self.sorted, bits) {
            self.sorted.sort_by_key(|entry| entry >> bits);
        }
    }

    /// Calls `reorder` for each set of two or more entries with the same hash, so that the caller can
    /// reorder them.
    #[inline(always)]
    pub fn each_collision(&mut self, shape: Shape, mut reorder: impl FnMut(&mut [u64])) {
        let hash = |entry: u64| entry >> shape.position_bits;
        let mut next = 1;
        while next < self.sorted.len() {
            let first = next - 1;
            while next < self.sorted.len() && hash(self.sorted[next]) == hash(self.sorted[first]) {
                next += 1;
            }
            if next - first > 1 {
                reorder(&mut self.sorted[first..next]);
            }
            next += 1;
        }
    }

    /// Appends the slice to `out`: first the offsets of its groups, then the entries.
    #[inline(always)]
    pub fn write(&self, out: &mut Vec<u8>) {
        let start = out.len();
        let groups = self.heaps.len() >> DEAL_BITS;
        out.resize(
            start + (groups + 1 + self.sorted.len()) * size_of::<u32>(),
            0,
        );
        let (numbers, _) = out[start..].as_chunks_mut::<4>();
        let (starts, entries) = numbers.split_at_mut(groups + 1);
        let ends = self.heaps.iter().skip((1 << DEAL_BITS) - 1);
        for (start, end) in starts[1..].iter_mut().zip(ends.step_by(1 << DEAL_BITS)) {
            *start = end.to_le_bytes();
        }
        for (to, entry) in entries.iter_mut().zip(&self.sorted) {
            *to = (*entry as u32).to_le_bytes();
        }
    }

    /// Returns the bytes of memory that the buffers use.
    pub fn bytes(&self) -> usize {
        let words = self.gathered.capacity() + self.sorted.capacity();
        words * size_of::<u64>() + self.heaps.capacity() * size_of::<u32>()
    }
}

/// A sparse index keeps an entry for each row only if at most this many rows of a tier-0 chapter share the key. Reading
/// that many rows touches about as many pages as searching the chapter's own index.
const FEW: usize = 3;

/// Returns whether a sparse-index entry with this row position refers to a whole tier-0 chapter,
/// and not to one row.
pub const fn is_for_chapter(position: u32, row_bits: u32) -> bool {
    position & ((1 << row_bits) - 1) == 0
}

/// Passes the entries that a sparse index retains to `keep`. `entries` must be sorted.
#[inline(always)]
fn thin_out(entries: &[U32], row_bits: u32, mut keep: impl FnMut(u32)) {
    for rows in entries.chunk_by(|one, next| one.get() >> row_bits == next.get() >> row_bits) {
        let first = rows[0].get();
        if rows.len() > FEW || is_for_chapter(first, row_bits) {
            keep(first >> row_bits << row_bits);
        } else {
            rows.iter().for_each(|entry| keep(entry.get()));
        }
    }
}

/// Runs two branch-free passes of bubble sort in one loop. They sort most bins, which makes the
/// branches in [`insert`] predictable.
#[inline(always)]
fn bubble(entries: &mut [u64], bits: u32) {
    let Some(mut held) = entries.first_chunk::<2>().copied() else {
        return;
    };
    let (position_mask, count) = ((1 << bits) - 1, entries.len());
    for next in 2..count {
        let mut least = entries[next];
        for other in held.iter_mut().rev() {
            let is_before = least | position_mask < *other;
            (least, *other) = (
                select_unpredictable(is_before, least, *other),
                select_unpredictable(is_before, *other, least),
            );
        }
        entries[next - 2] = least;
    }
    entries[count - 2..].copy_from_slice(&held);
}

/// Runs a stable insertion sort that ignores the lowest `bits` bits. If the input needs too many
/// moves, it gives up and returns false.
#[inline(always)]
fn insert(entries: &mut [u64], bits: u32) -> bool {
    // With two or three entries per bin, an entry rarely moves more than one position, so only
    // skewed input exhausts this budget.
    let mut left = entries.len() * MOVES_MAX;
    for next in 1..entries.len() {
        let entry = entries[next];
        let mut position = next;
        while position > 0 && entries[position - 1] >> bits > entry >> bits {
            entries[position] = entries[position - 1];
            position -= 1;
        }
        entries[position] = entry;
        left = left.saturating_sub(next - position);
        if left == 0 {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::{BLOCK, Block, IndexSlice, insert};
    use crate::chapter::hash_index::{HashIndex, Shape, joined, write_all};

    /// Returns entries with pseudo-random hashes, of which every ninth is the same.
    fn entries(rows: u32) -> Vec<u64> {
        let hash = |position: u32| position.wrapping_mul(0x9E37_79B9) >> 2;
        let hash = |position: u32| hash(if position % 9 == 4 { 4 } else { position });
        (0..rows)
            .map(|position| joined(hash(position), position))
            .collect()
    }

    #[test]
    fn indexes_joined_are_the_index_of_all_their_entries() {
        for position_bits in [4, 8, 13] {
            let (lower, shape) = (
                Shape { position_bits },
                Shape {
                    position_bits: position_bits + 5,
                },
            );
            let all = entries(32 << position_bits);
            let below: Vec<Vec<u8>> = (all.chunks(1 << position_bits))
                .map(|own| {
                    let own = own.iter().zip(0..);
                    let own = own.map(|(entry, position)| entry >> 32 << 32 | position);
                    write_all(lower, &own.collect::<Vec<u64>>())
                })
                .collect();
            let (mut joined, mut slice) = (Vec::new(), IndexSlice::default());
            for number in 0..shape.slices() {
                let indexes = below.iter();
                let indexes = indexes.map(|bytes| HashIndex {
                    shape: lower,
                    bytes,
                });
                slice.join(shape, number, indexes, None);
                slice.sort(shape);
                slice.write(&mut joined);
            }
            let whole = write_all(shape, &all);
            assert!(whole.starts_with(&joined), "{position_bits}");
            let directory = (shape.slices() + 1) * size_of::<u64>();
            assert_eq!(whole.len(), joined.len() + directory);
        }
    }

    #[test]
    fn blocks_and_other_entries_give_the_index_of_all_although_they_share_hashes() {
        for position_bits in [12, 14] {
            let (shape, all) = (Shape { position_bits }, entries(1 << position_bits));
            let is_loose = |entry: &u64| (*entry as u32).is_multiple_of(100);
            let blocks = Vec::from_iter(all.chunks(BLOCK).map(|own| {
                let own = own.iter().copied().filter(|entry| !is_loose(entry));
                let own = own.map(|entry| entry >> 32 << 32 | (entry % BLOCK as u64));
                Arc::new(Block::deal(&Vec::from_iter(own)))
            }));
            let (mut written, mut slice) = (Vec::new(), IndexSlice::default());
            for number in 0..shape.slices() {
                let is_own = |entry: &u64| shape.slice_of((entry >> 32) as u32) == number;
                let loose = Vec::from_iter(all.iter().copied().filter(is_loose).filter(is_own));
                slice.gather(shape, number, &loose, &blocks);
                slice.sort_with_rows();
                slice.write(&mut written);
            }
            let (whole, directory) = (write_all(shape, &all), shape.slices() + 1);
            assert!(written == whole[..whole.len() - directory * size_of::<u64>()]);
        }
    }

    #[test]
    fn entries_that_fall_and_all_meet_in_one_heap_are_sorted_too() {
        let shape = Shape { position_bits: 16 };
        for count in [2, 20, 8_000] {
            let entries = (0..count).map(|position| joined(8_000 - position, position));
            let entries: Vec<u64> = entries.collect();
            assert_eq!(insert(&mut entries.clone(), 0), count < 20, "{count}");
            let mut slice = IndexSlice::default();
            slice.gather(shape, 0, &entries, &[]);
            slice.sort(shape);
            let mut sorted = slice.gathered.clone();
            sorted.sort_unstable();
            assert!(slice.sorted == sorted, "{count}");
        }
    }
}
