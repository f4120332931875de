//! The rows of a chapter without the bytes that neighbours share: blocks of up to 512 rows, and where each begins.
//!
//! ```text
//! blocks      one after the other, as in the crate `rows`
//! starts      u32 each: the offset of each block
//! ```
//!
//! - All blocks of a chapter have the same number of rows, so that a row is found by its number.
//! - Bytes that make no sense give no row.

use core::ops::Range;

use rows::{BLOCK_ROWS, Block, Ids};
use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, FromZeros};

use crate::event_row::EventRow;

/// Packed rows, read in place.
pub(crate) struct PackedRows<'a> {
    /// All of the chapter: something follows the rows, as blocks need it.
    pub(crate) bytes: &'a [u8],
    /// Where in it they are.
    pub(crate) section: Range<usize>,
    /// How many there are, as a power of two.
    pub(crate) row_bits: u32,
}

/// Rows of each block of a chapter.
pub(crate) const fn block_rows(row_bits: u32) -> usize {
    let rows = 1 << row_bits;
    if rows < BLOCK_ROWS { rows } else { BLOCK_ROWS }
}

const fn blocks(row_bits: u32) -> usize {
    (1 << row_bits) / block_rows(row_bits)
}

impl<'a> PackedRows<'a> {
    /// Bytes of the starts of all blocks.
    pub(crate) const fn starts_bytes(row_bits: u32) -> usize {
        blocks(row_bits) * size_of::<U32>()
    }

    fn starts(&self) -> Option<&'a [U32]> {
        let first = self.section.end - Self::starts_bytes(self.row_bits);
        <[U32]>::ref_from_bytes(self.bytes.get(first..self.section.end)?).ok()
    }

    /// The bytes from the block with this number on.
    fn bytes_from(&self, number: usize) -> Option<&'a [u8]> {
        let start = self.starts()?.get(number)?.get() as usize;
        self.bytes.get(self.section.start.checked_add(start)?..)
    }

    /// The block with this number.
    pub(crate) fn block(&self, number: usize) -> Option<Block<'a>> {
        Block::parse(self.bytes_from(number)?, block_rows(self.row_bits))
    }

    /// Reads the ids of the rows from a place on.
    pub(crate) fn read_ids(&self, mut place: usize, mut ids: &mut [u128]) {
        let rows = block_rows(self.row_bits);
        while !ids.is_empty() {
            let first = place % rows;
            let (these, rest) = ids.split_at_mut(ids.len().min(rows - first));
            let block = self.bytes_from(place / rows);
            let block = block.and_then(|bytes| Ids::parse(bytes, rows));
            for (id, number) in these.iter_mut().zip(first..) {
                *id = block.as_ref().map_or(0, |block| block.get(number));
            }
            (place, ids) = (place + these.len(), rest);
        }
    }

    /// The row at this place.
    pub(crate) fn row(&self, place: usize) -> Option<EventRow> {
        let rows = block_rows(self.row_bits);
        Some(EventRow::of_bytes(
            self.block(place / rows)?.row(place % rows),
        ))
    }

    /// Reads the rows at these places.
    pub(crate) fn read(&self, places: Range<usize>, mut take: impl FnMut(&EventRow)) {
        let rows = block_rows(self.row_bits);
        let mut next = places.start;
        while next < places.end {
            let number = next / rows;
            let end = places.end.min((number + 1) * rows);
            let block = self.block(number);
            for place in next..end {
                let row = block.map(|block| block.row(place % rows));
                take(&row.map_or_else(EventRow::new_zeroed, EventRow::of_bytes));
            }
            next = end;
        }
    }

    /// Do the blocks lie one after the other, up to the starts?
    pub(crate) fn is_sound(&self) -> bool {
        let mut end = 0;
        for number in 0..blocks(self.row_bits) {
            let start = self.starts().map(|starts| starts[number].get() as usize);
            let Some(block) = self.block(number).filter(|_| start == Some(end)) else {
                return false;
            };
            end += block.bytes();
        }
        end + Self::starts_bytes(self.row_bits) == self.section.len()
    }
}
