//! One memory mapping of a table, viewed as a slice of rows whose length and alignment are checked
//! only once.
#![expect(
    unsafe_code,
    reason = "length and alignment are checked once instead of ten times for each transfer"
)]

use core::marker::PhantomData;

use memmap2::MmapMut;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use super::CHUNK_BYTES;

/// A mapping of [`CHUNK_BYTES`] bytes that holds rows of type `T`.
pub(super) struct Chunk<T> {
    map: MmapMut,
    rows: PhantomData<T>,
}

impl<T: FromBytes + IntoBytes + Immutable + KnownLayout> Chunk<T> {
    const ROWS: usize = CHUNK_BYTES / size_of::<T>();

    pub(super) fn of(map: MmapMut) -> Self {
        let rows = <[T]>::ref_from_prefix_with_elems(&map, Self::ROWS);
        assert!(rows.is_ok(), "a chunk is a whole, page-aligned mapping");
        let rows = PhantomData;
        Self { map, rows }
    }

    pub(super) const fn map(&self) -> &MmapMut {
        &self.map
    }

    #[inline(always)]
    pub(super) fn rows(&self) -> &[T] {
        // SAFETY: `of` checked the length and the alignment, a mapping never moves, and every bit
        // pattern is a valid `T`.
        unsafe { core::slice::from_raw_parts(self.map.as_ptr().cast(), Self::ROWS) }
    }

    #[inline(always)]
    pub(super) fn rows_mut(&mut self) -> &mut [T] {
        // SAFETY: The conditions of `rows` hold here too. In addition, the mapping is borrowed
        // exclusively, and `T` has no padding.
        unsafe { core::slice::from_raw_parts_mut(self.map.as_mut_ptr().cast(), Self::ROWS) }
    }
}
