//! The packed rows of a chapter. They are stored in blocks of up to 512 rows, and bytes that a block's rows have in
//! common are stored only once.
//!
//! ```text
//! blocks      one after the other, in the format of the crate `rows`
//! starts      the offset of each block (u32)
//! ```
//!
//! - All blocks of a chapter have the same number of rows, so a row's index determines its block.
//! - Malformed bytes yield no row, and never cause a panic.

use core::ops::Range;

use rows::{BLOCK_ROWS, Block, Ids};
use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, FromZeros};

use crate::chapter::event_row::EventRow;
use crate::records::transfer::{Transfer, TransferFlags};

pub(crate) struct PackedRows<'a> {
    /// The bytes of the entire chapter. Decoding a block reads a few bytes past its end, so the
    /// rows' section alone is not enough.
    pub(crate) bytes: &'a [u8],
    /// The range of `bytes` that holds the blocks and their offsets.
    pub(crate) section: Range<usize>,
    /// The base-2 logarithm of the number of rows.
    pub(crate) row_bits: u32,
}

/// Returns the number of rows in each block of a chapter with 2^`row_bits` rows.
pub(crate) const fn block_rows(row_bits: u32) -> usize {
    let rows = 1 << row_bits;
    if rows < BLOCK_ROWS { rows } else { BLOCK_ROWS }
}

const fn blocks(row_bits: u32) -> usize {
    (1 << row_bits) / block_rows(row_bits)
}

impl<'a> PackedRows<'a> {
    pub(crate) const fn starts_bytes(row_bits: u32) -> usize {
        blocks(row_bits) * size_of::<U32>()
    }

    fn starts(&self) -> Option<&'a [U32]> {
        let first = self.section.end - Self::starts_bytes(self.row_bits);
        <[U32]>::ref_from_bytes(self.bytes.get(first..self.section.end)?).ok()
    }

    /// Returns the chapter's bytes from the start of this block on.
    fn bytes_from(&self, number: usize) -> Option<&'a [u8]> {
        let start = self.starts()?.get(number)?.get() as usize;
        self.bytes.get(self.section.start.checked_add(start)?..)
    }

    /// Returns the block with this number, or `None` if it is malformed.
    pub(crate) fn block(&self, number: usize) -> Option<Block<'a>> {
        Block::parse(self.bytes_from(number)?, block_rows(self.row_bits))
    }

    /// Fills `ids` with the ids of the rows from index `position` on. A malformed block yields zeros.
    pub(crate) fn read_ids(&self, mut position: usize, mut ids: &mut [u128]) {
        let rows = block_rows(self.row_bits);
        while !ids.is_empty() {
            let first = position % rows;
            let (these, rest) = ids.split_at_mut(ids.len().min(rows - first));
            let block = self.bytes_from(position / rows);
            let block = block.and_then(|bytes| Ids::parse(bytes, rows));
            for (id, number) in these.iter_mut().zip(first..) {
                *id = block.as_ref().map_or(0, |block| block.get(number));
            }
            (position, ids) = (position + these.len(), rest);
        }
    }

    /// Returns the row at index `position`, or `None` if its block is malformed.
    pub(crate) fn row(&self, position: usize) -> Option<EventRow> {
        let rows = block_rows(self.row_bits);
        Some(EventRow::of_bytes(
            self.block(position / rows)?.row(position % rows),
        ))
    }

    /// Passes each row of the range to `take`. A malformed block yields zeroed rows.
    pub(crate) fn read(&self, positions: Range<usize>, mut take: impl FnMut(&EventRow)) {
        let rows = block_rows(self.row_bits);
        let mut next = positions.start;
        while next < positions.end {
            let number = next / rows;
            let end = positions.end.min((number + 1) * rows);
            let block = self.block(number);
            for position in next..end {
                let row = block.map(|block| block.row(position % rows));
                take(&row.map_or_else(EventRow::new_zeroed, EventRow::of_bytes));
            }
            next = end;
        }
    }

    /// Passes the rows that have one of these flags to `take`, and unpacks no others.
    pub(crate) fn read_flagged(&self, flags: TransferFlags, mut take: impl FnMut(&EventRow)) {
        const OFFSET: usize = core::mem::offset_of!(Transfer, flags);
        let bits = u64::from(flags.0) << (OFFSET % 8 * 8);
        let all = (0..blocks(self.row_bits)).filter_map(|number| self.block(number));
        for block in all.filter(|block| EventRow::of_bytes(block.possible_bits()).has(flags)) {
            for (position, word) in block.column(OFFSET / 8).enumerate() {
                if word & bits != 0 {
                    take(&EventRow::of_bytes(block.row(position)));
                }
            }
        }
    }

    /// Returns whether all blocks are valid and fill the section up to the offset table without
    /// gaps.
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
