//! One memory mapping of a table, viewed as a slice of rows whose length and alignment are checked
//! only once. Its first rows can be lent to other threads while the later ones are still written.
#![expect(
    unsafe_code,
    reason = "length and alignment are checked once instead of ten times for each transfer"
)]

use core::marker::PhantomData;
use core::ops::Range;
use std::sync::Arc;

use memmap2::{MmapMut, MmapRaw};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use super::CHUNK_BYTES;

/// A mapping of [`CHUNK_BYTES`] bytes that holds rows of type `T`.
pub(super) struct Chunk<T> {
    /// The start of `map`, which saves a load at every access.
    rows: *mut T,
    /// The number of leading rows that must not be written, because other threads may read them.
    lent: usize,
    map: Arc<MmapRaw>,
}

// SAFETY: `rows` points into the mapping that the chunk keeps alive, and only `&mut self` writes to it.
unsafe impl<T: Send + Sync> Send for Chunk<T> {}
// SAFETY: `rows` points into the mapping that the chunk keeps alive, and a shared chunk only reads it.
unsafe impl<T: Sync> Sync for Chunk<T> {}

impl<T: FromBytes + IntoBytes + Immutable + KnownLayout> Chunk<T> {
    const ROWS: usize = CHUNK_BYTES / size_of::<T>();

    pub(super) fn of(map: MmapMut) -> Self {
        let rows = <[T]>::ref_from_prefix_with_elems(&map, Self::ROWS);
        assert!(rows.is_ok(), "a chunk is a whole, page-aligned mapping");
        let map = Arc::new(MmapRaw::from(map));
        let rows = map.as_mut_ptr().cast();
        Self { rows, lent: 0, map }
    }

    pub(super) fn map(&self) -> &MmapRaw {
        &self.map
    }

    #[inline(always)]
    pub(super) fn rows(&self) -> &[T] {
        // SAFETY: `of` checked the length and the alignment, a mapping never moves, and every bit
        // pattern is a valid `T`.
        unsafe { core::slice::from_raw_parts(self.rows, Self::ROWS) }
    }

    /// Returns the rows from the index `first` on for writing. It panics if one of them is lent.
    #[inline(always)]
    pub(super) fn rows_mut(&mut self, first: usize) -> &mut [T] {
        assert!(first >= self.lent, "a lent row never changes");
        assert!(first <= Self::ROWS);
        // SAFETY: The conditions of `rows` hold here too. In addition, the chunk is borrowed
        // exclusively, no `Lent` has any of these rows, and `T` has no padding.
        unsafe { core::slice::from_raw_parts_mut(self.rows.add(first), Self::ROWS - first) }
    }

    /// Lends these rows. They and all earlier rows are read-only until [`Self::take_back`] succeeds.
    pub(super) fn lend(&mut self, rows: Range<usize>) -> Lent<T> {
        assert!(rows.start <= rows.end && rows.end <= Self::ROWS);
        self.lent = self.lent.max(rows.end);
        Lent {
            map: Arc::clone(&self.map),
            rows,
            of: PhantomData,
        }
    }

    /// Makes all rows writable again. Returns false, and changes nothing, while some are still lent.
    pub(super) fn take_back(&mut self) -> bool {
        // Unlike `Arc::strong_count`, `get_mut` synchronizes with the other threads, so their reads happen before our
        // next writes.
        let is_free = Arc::get_mut(&mut self.map).is_some();
        if is_free {
            self.lent = 0;
        }
        is_free
    }
}

/// Rows of a chunk that any thread may read, even after the chunk has been dropped.
pub(super) struct Lent<T> {
    map: Arc<MmapRaw>,
    rows: Range<usize>,
    of: PhantomData<T>,
}

impl<T> AsRef<[T]> for Lent<T> {
    fn as_ref(&self) -> &[T] {
        let (all, rows) = (self.map.as_ptr().cast::<T>(), &self.rows);
        // SAFETY: The conditions of `Chunk::rows` hold, and `Chunk::lend` checked the range. The chunk
        // writes to none of these rows while `self` shares its mapping.
        unsafe { core::slice::from_raw_parts(all.add(rows.start), rows.len()) }
    }
}
