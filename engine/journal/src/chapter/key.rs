//! The keys by which the indexes of chapters find rows.

use core::ops::ControlFlow;

use crate::chapter::hash_index::HASH_BITS;

/// An indexed field of a row. Rows can be looked up by its value.
pub trait KeyField {
    /// Returns the hash of a value of this field. The function is part of the format of the chapters.
    fn hash(self, value: u128) -> u64;
}

/// A search key, which is a 30-bit hash. Hashes can collide, so a search must compare the row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Key(pub(super) u32);

impl Key {
    /// Returns the key of a field's value.
    #[inline(always)]
    pub fn new(field: impl KeyField, value: u128) -> Self {
        Self::of_hash(field.hash(value))
    }

    /// Returns the key with the leading bits of this hash.
    #[inline(always)]
    pub const fn of_hash(hash: u64) -> Self {
        Self((hash >> (u64::BITS - HASH_BITS)) as u32)
    }

    /// Returns the key's hash, which has 30 bits.
    #[inline]
    pub const fn hash(self) -> u32 {
        self.0
    }
}

/// Calls `visit` for each row number, forwards or backwards, until `visit` breaks.
pub fn each(
    mut rows: impl DoubleEndedIterator<Item = usize>,
    reversed: bool,
    visit: impl FnMut(usize) -> ControlFlow<()>,
) -> ControlFlow<()> {
    if reversed {
        rows.rev().try_for_each(visit)
    } else {
        rows.try_for_each(visit)
    }
}
