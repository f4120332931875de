//! The immutable hash index inside a chapter, which maps a 30-bit hash to row positions and is read
//! in place.
//!
//! The leading bits of a hash select a *group*, which is a hash bucket. An entry has 32 bits: the
//! rest of the hash, followed by the row's position within the rows that the chapter covers. The
//! entries of a group are adjacent and sorted. Up to 1,024 groups form a *slice*, which starts with
//! a table of their offsets.
//!
//! ```text
//! slice 0 | slice 1 | ...      each: group offsets and their end (u32), then the entries (u32)
//! directory                    the start of each slice and the end (u64)
//! ```
//!
//! - The same entries always produce the same bytes. Slices are written one at a time, in small
//!   steps.
//! - A lookup of an absent key reads the directory and two offsets, and usually no entry.
//! - Corrupt content never causes a read out of bounds. The lookup then finds nothing.

use core::ops::Range;

use rows::prefetch::prefetch;
use zerocopy::FromBytes;
use zerocopy::little_endian::{U32, U64};

use crate::chapter::key::Key;
use crate::limits::PARTS;

/// The number of bits in the hash of a key.
pub const HASH_BITS: u32 = 30;

/// The maximum number of hash groups in a slice.
const SLICE_GROUPS: usize = 1 << 10;

/// The largest hash group that is scanned linearly. Larger groups use binary search.
const SCANNED_MAX: usize = 16;

/// The layout of an index, which follows from the number of bits that a row position needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    /// The base-2 logarithm of the number of rows that the index covers, from 2 to 28.
    pub position_bits: u32,
}

impl Shape {
    /// Returns the number of hash bits in an entry.
    #[inline]
    pub const fn rest_bits(self) -> u32 {
        u32::BITS - self.position_bits
    }

    #[inline]
    const fn groups(self) -> usize {
        1 << (HASH_BITS - self.rest_bits())
    }

    /// Returns the number of hash groups in a slice.
    #[inline]
    pub const fn slice_groups(self) -> usize {
        if self.groups() < SLICE_GROUPS {
            self.groups()
        } else {
            SLICE_GROUPS
        }
    }

    /// Returns the number of slices.
    #[inline]
    pub const fn slices(self) -> usize {
        self.groups() / self.slice_groups()
    }

    #[inline]
    const fn group(self, hash: u32) -> usize {
        (hash >> self.rest_bits()) as usize
    }

    /// Returns the slice that a hash belongs to.
    #[inline]
    pub const fn slice_of(self, hash: u32) -> usize {
        // An index with fewer than `SLICE_GROUPS` groups has a single slice, so the quotient is 0.
        self.group(hash) / SLICE_GROUPS
    }

    /// Returns the slice that a hash belongs to, and its group within that slice.
    #[inline]
    pub const fn locate(self, hash: u32) -> (usize, usize) {
        (self.slice_of(hash), self.group(hash) % SLICE_GROUPS)
    }

    /// Returns whether an entry has this hash. The entry must come from the hash's group (bucket).
    #[inline]
    pub const fn is_entry_of(self, entry: u32, hash: u32) -> bool {
        (entry ^ self.entry(hash, 0)) >> self.position_bits == 0
    }

    /// Returns which part of a split index holds this slice.
    #[inline]
    pub const fn part_of(self, slice: usize) -> usize {
        slice / self.slices().div_ceil(PARTS)
    }

    /// Extracts the row position from the low bits of an entry.
    #[inline]
    pub const fn position(self, entry: u64) -> usize {
        entry as usize & ((1 << self.position_bits) - 1)
    }

    /// Returns the value that an entry with this hash and row position would have. A search of sorted entries uses it
    /// as a bound.
    #[inline]
    pub const fn bound(self, hash: u32, position: usize) -> u64 {
        self.entry(hash, 0) as u64 + position as u64
    }

    #[inline]
    const fn entry(self, hash: u32, position: u32) -> u32 {
        // The shift drops the leading bits of the hash, which the entry's group already implies.
        hash << self.position_bits | position
    }
}

/// Combines a hash and a row position into one number that sorts by hash first and by position
/// second.
#[inline]
pub const fn joined(hash: u32, position: u32) -> u64 {
    (hash as u64) << 32 | position as u64
}

/// Writes the directory of an index, which lists the offsets of its slices.
pub fn write_directory(starts: &[u64], out: &mut Vec<u8>) {
    for start in starts {
        out.extend_from_slice(&start.to_le_bytes());
    }
}

/// A hash index that is read in place.
#[derive(Clone, Copy)]
pub struct HashIndex<'a> {
    /// The numbers of hash groups and slices, which follow from the number of rows.
    pub shape: Shape,
    /// The bytes of the index: its slices, followed by the directory.
    pub bytes: &'a [u8],
}

impl<'a> HashIndex<'a> {
    /// Returns the slice that contains a hash group, as its offset table followed by its entries.
    #[inline]
    fn slice(&self, group: usize) -> Option<&'a [U32]> {
        let shape = self.shape;
        let directory_bytes = (shape.slices() + 1) * size_of::<u64>();
        let slices_bytes = self.bytes.len().checked_sub(directory_bytes)?;
        let (slices, directory) = self.bytes.split_at(slices_bytes);
        let directory = <[U64]>::ref_from_bytes(directory).ok()?;
        let slice = group / SLICE_GROUPS;
        let offset = |slice: usize| usize::try_from(directory.get(slice)?.get()).ok();
        let slice_bytes = slices.get(offset(slice)?..offset(slice + 1)?)?;
        <[U32]>::ref_from_bytes(slice_bytes).ok()
    }

    /// Returns the entries of a hash group, or `None` if the index is corrupt.
    #[inline]
    fn entries(&self, group: usize) -> Option<&'a [U32]> {
        let shape = self.shape;
        let numbers = self.slice(group)?;
        let in_slice = group % SLICE_GROUPS;
        let start = numbers.get(in_slice)?.get() as usize;
        let end = numbers.get(in_slice + 1)?.get() as usize;
        numbers.get(shape.slice_groups() + 1..)?.get(start..end)
    }

    /// Prefetches the offset of the key's hash group, as the first step of a lookup.
    #[inline]
    pub fn prefetch_group(&self, key: Key) {
        let group = self.shape.group(key.hash());
        let numbers = self.slice(group);
        if let Some(start) = numbers.and_then(|all| all.get(group % SLICE_GROUPS)) {
            prefetch(start);
        }
    }

    /// Prefetches the entries of the key's hash group. Call it after `prefetch_group` has had time
    /// to complete.
    #[inline]
    pub fn prefetch_entries(&self, key: Key) {
        let entries = self.entries(self.shape.group(key.hash()));
        if let Some(first) = entries.and_then(<[U32]>::first) {
            prefetch(first);
        }
    }

    /// Returns whether the index has an entry with the key's hash.
    #[inline]
    pub fn has(&self, key: Key) -> bool {
        let (hash, shape) = (key.hash(), self.shape);
        let entries = self.entries(shape.group(hash)).unwrap_or(&[]);
        let is_it = |entry: &U32| shape.is_entry_of(entry.get(), hash);
        // A client can choose ids that all fall into one group, so a large group needs binary
        // search.
        match entries.len() {
            0..=SCANNED_MAX => entries.iter().any(is_it),
            _ => !self.find(key, 0..u32::MAX).is_empty(),
        }
    }

    /// Returns the key's entries whose row positions lie in `positions`, in row order. The entries
    /// of an id index are sorted by id instead, so a search for an id must pass the full range.
    #[inline]
    pub fn find(&self, key: Key, positions: Range<u32>) -> &'a [U32] {
        let hash = key.hash();
        let Some(entries) = self.entries(self.shape.group(hash)) else {
            return &[];
        };
        let whole = (1_u64 << self.shape.position_bits) as u32;
        let bound = |position: u32| self.shape.bound(hash, position.min(whole) as usize);
        let (low, high) = (bound(positions.start), bound(positions.end));
        let start = entries.partition_point(|entry| u64::from(entry.get()) < low);
        let end = entries.partition_point(|entry| u64::from(entry.get()) < high);
        entries.get(start..end).unwrap_or(&[])
    }

    /// Extracts the row position from an entry.
    #[inline]
    pub const fn position(&self, entry: u32) -> u32 {
        entry & ((1 << self.shape.position_bits) - 1)
    }

    /// Passes each hash that has entries to `take`, once and in ascending order.
    pub fn each_hash(&self, mut take: impl FnMut(u32)) {
        let (shape, in_slice) = (self.shape, self.shape.slice_groups());
        for first in (0..shape.groups()).step_by(in_slice) {
            for (group, entries) in (first as u32..).zip(self.groups(first..first + in_slice)) {
                let rest = |entry: &U32| entry.get() >> shape.position_bits;
                let hashes = entries.chunk_by(|one, next| rest(one) == rest(next));
                hashes.for_each(|same| take(group << shape.rest_bits() | rest(&same[0])));
            }
        }
    }

    /// Returns the entries of each hash group in the range. The groups must belong to one slice.
    #[inline]
    pub fn groups(&self, groups: Range<usize>) -> impl Iterator<Item = &'a [U32]> {
        let in_slice = self.shape.slice_groups();
        let numbers = self.slice(groups.start).unwrap_or(&[]);
        let (starts, entries) = numbers.split_at_checked(in_slice + 1).unwrap_or_default();
        let first = groups.start % in_slice;
        let starts = starts.get(first..=first + groups.len()).unwrap_or(&[]);
        starts.windows(2).map(|bounds| {
            let (start, end) = (bounds[0].get() as usize, bounds[1].get() as usize);
            entries.get(start..end).unwrap_or(&[])
        })
    }
}

/// Builds a complete index in one call. Each input is a hash [`joined`] with a row position, and the positions ascend.
pub(crate) fn write_all(shape: Shape, entries: &[u64]) -> Vec<u8> {
    // Hashes spread evenly, so with an eighth to spare most slices never grow.
    let share = entries.len() / shape.slices();
    let slices = (0..shape.slices()).map(|_| Vec::with_capacity(share + share / 8));
    let mut slices: Vec<Vec<u64>> = slices.collect();
    for entry in entries {
        slices[shape.slice_of((entry >> u32::BITS) as u32)].push(*entry);
    }
    let numbers = entries.len() + shape.groups() + shape.slices();
    let bytes = numbers * size_of::<u32>() + (shape.slices() + 1) * size_of::<u64>();
    let (mut out, mut starts) = (Vec::with_capacity(bytes), vec![0_u64]);
    let mut writing = crate::chapter::index_slice::IndexSlice::default();
    for (slice, entries) in slices.iter().enumerate() {
        writing.gather(shape, slice, entries, &[]);
        writing.sort(shape);
        writing.write(&mut out);
        starts.push(out.len() as u64);
    }
    write_directory(&starts, &mut out);
    out
}

#[cfg(test)]
mod tests {
    use super::{HashIndex, Shape, joined, write_all};
    use crate::chapter::key::Key;

    fn key(n: u64) -> Key {
        Key::of_hash(xxhash_rust::xxh3::xxh3_64(&n.to_le_bytes()))
    }

    #[test]
    fn every_entry_is_found_in_order_and_no_other() {
        for position_bits in [4, 8, 16] {
            let shape = Shape { position_bits };
            let rows = 1_u32 << position_bits;
            // A tenth of the rows share one key.
            let of = |position: u32| u64::from(if position % 10 == 3 { 7 } else { position / 2 });
            let entries = (0..rows).map(|position| joined(key(of(position)).hash(), position));
            let bytes = write_all(shape, &entries.collect::<Vec<u64>>());
            let index = HashIndex {
                shape,
                bytes: &bytes,
            };
            let mut positions = vec![Vec::new(); rows as usize / 2 + 40];
            (0..rows).for_each(|position| positions[of(position) as usize].push(position));
            for (n, mut expected) in (0_u64..).zip(positions) {
                assert_eq!(index.has(key(n)), !expected.is_empty());
                let (from, to) = (n as u32 / 3, rows - n as u32 / 5);
                expected.retain(|position| (from..to).contains(position));
                let found = index.find(key(n), from..to);
                let found: Vec<u32> = found.iter().map(|e| index.position(e.get())).collect();
                assert_eq!(found, expected, "key {n} of {rows}");
            }
            let (mut entries, mut is_sorted) = (0, true);
            for slice in 0..shape.slices() {
                let in_slice = shape.slice_groups();
                for group in index.groups(slice * in_slice..(slice + 1) * in_slice) {
                    entries += group.len();
                    is_sorted &= group.is_sorted_by_key(|entry| entry.get());
                }
            }
            assert_eq!((entries, is_sorted), (rows as usize, true));
        }
    }

    #[test]
    fn damaged_bytes_lead_nowhere_outside() {
        let shape = Shape { position_bits: 6 };
        let entries = (0..64).map(|position| joined(key(u64::from(position)).hash(), position));
        let bytes = write_all(shape, &entries.collect::<Vec<u64>>());
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 0x80;
            for cut in [at, damaged.len()] {
                let index = HashIndex {
                    shape,
                    bytes: &damaged[..cut],
                };
                for n in 0..64 {
                    let _ = index.find(key(n), 0..64);
                }
                let _ = index.groups(0..shape.groups()).flatten().count();
            }
        }
    }
}
