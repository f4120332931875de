//! The buckets of the in-memory hash index, and a buddy allocator that hands them out.
//!
//! Each bucket is one cache line, and all buckets come from one range of huge pages. The partitions
//! of an index double one at a time, so the memory that one partition frees can serve another that
//! doubles later.
//!
//! - A newly allocated run of buckets is empty. Its length is a power of two, and it starts at a
//!   multiple of its length.
//! - Runs never overlap. A freed run is merged with its buddy if the buddy is free too.

use std::collections::BTreeSet;

use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use crate::memory::pages::Pages;

/// The number of entries in a bucket. With 4-byte tags and row numbers, a bucket fills one cache
/// line.
pub(crate) const WIDTH: usize = 8;

/// A hash bucket with eight tags and their row numbers, in one cache line.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C, align(64))]
pub(crate) struct Bucket {
    /// The tag of each entry: 31 bits of the id's hash with the lowest bit set, or 0 for a free
    /// entry.
    pub(crate) tags: [u32; WIDTH],
    pub(crate) rows: [u32; WIDTH],
}

const _: () = assert!(size_of::<Bucket>() == 64);

impl Bucket {
    pub(crate) const EMPTY: Self = Self {
        tags: [0; WIDTH],
        rows: [0; WIDTH],
    };

    /// Returns a bit mask of the entries that have this tag.
    #[inline(always)]
    pub(crate) fn matches(&self, tag: u32) -> u32 {
        rows::vector::equal(&self.tags, tag)
    }

    #[inline]
    pub(crate) fn full(&self) -> bool {
        self.tags[WIDTH - 1] != 0
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        (self.matches(0) | 1 << WIDTH).trailing_zeros() as usize
    }

    /// Adds an entry. The bucket must not be full.
    #[inline]
    pub(crate) fn push(&mut self, tag: u32, row: u32) {
        let free = self.len();
        self.tags[free] = tag;
        self.rows[free] = row;
    }

    /// Removes an entry and moves the last entry into the gap, so that the used entries stay at the
    /// front.
    pub(crate) fn remove(&mut self, slot: usize) {
        let last = self.len() - 1;
        self.tags[slot] = self.tags[last];
        self.rows[slot] = self.rows[last];
        self.tags[last] = 0;
        self.rows[last] = 0;
    }
}

pub(crate) struct Buckets {
    pages: Pages<Bucket>,
    /// The free lists: `free[n]` holds the first bucket of each free run of length 2^n.
    free: [BTreeSet<usize>; usize::BITS as usize],
}

impl Buckets {
    pub(crate) fn new() -> Self {
        Self {
            pages: Pages::new(),
            free: core::array::from_fn(|_| BTreeSet::new()),
        }
    }

    #[inline(always)]
    pub(crate) fn get(&self, bucket: usize) -> &Bucket {
        self.pages.get(bucket)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, bucket: usize) -> &mut Bucket {
        self.pages.get_mut(bucket)
    }

    /// Allocates a run of `count` empty buckets and returns the index of the first. `count` must be
    /// a power of two.
    pub(crate) fn take(&mut self, count: usize) -> usize {
        debug_assert!(count.is_power_of_two());
        if let Some(first) = self.free[count.trailing_zeros() as usize].pop_first() {
            for bucket in first..first + count {
                *self.pages.get_mut(bucket) = Bucket::EMPTY;
            }
            return first;
        }
        // Append a new run that is aligned to its length. The buckets skipped for alignment go to
        // the free lists.
        while !self.pages.len().is_multiple_of(count) {
            let skipped = 1 << self.pages.len().trailing_zeros();
            let first = self.grow(skipped);
            self.give(first, skipped);
        }
        self.grow(count)
    }

    fn grow(&mut self, count: usize) -> usize {
        let first = self.pages.len();
        for _ in 0..count {
            self.pages.push(Bucket::EMPTY);
        }
        first
    }

    /// Frees a run, and merges it with its buddy as long as the buddy is free too.
    pub(crate) fn give(&mut self, mut first: usize, mut count: usize) {
        while self.free[count.trailing_zeros() as usize].remove(&(first ^ count)) {
            first &= !count;
            count *= 2;
        }
        self.free[count.trailing_zeros() as usize].insert(first);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.pages.bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::Buckets;

    #[test]
    fn a_run_given_back_is_handed_out_empty() {
        let mut buckets = Buckets::new();
        let (one, four) = (buckets.take(1), buckets.take(4));
        buckets.get_mut(four + 3).push(7, 9);
        buckets.give(four, 4);
        let eight = buckets.take(8);
        assert_eq!((one, four, eight), (0, 4, 8));
        assert_eq!(buckets.take(4), four);
        assert_eq!(buckets.get(four + 3).len(), 0);
        assert_eq!(
            (buckets.take(2), buckets.take(1), buckets.take(4)),
            (2, 1, 16)
        );
    }

    #[test]
    fn parts_that_double_in_turn_leave_no_more_than_they_use() {
        let mut buckets = Buckets::new();
        let mut parts: Vec<usize> = (0..256).map(|_| buckets.take(1)).collect();
        for doubling in 0..6 {
            for part in &mut parts {
                let wider = buckets.take(2 << doubling);
                buckets.give(*part, 1 << doubling);
                *part = wider;
            }
        }
        assert!(
            buckets.pages.len() <= 256 * 64 * 5 / 4,
            "{} buckets",
            buckets.pages.len()
        );
    }
}
