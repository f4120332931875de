//! Copies the input of a chapter (an immutable file of history) out of the ledger, so that another
//! thread can write the chapter.
//!
//! - Each step copies one block of rows, so that it delays the next command only briefly.
//! - The copied rows are immutable, so the timing of the steps does not affect the result.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use rows::{BLOCK_ROWS, Row, SLACK};
use zerocopy::IntoBytes;

use crate::chapter::balance_stream;
use crate::chapter::{Chapter, Footer, Name};
use crate::persist::chapter_writer::room::Room;
use crate::records::row::TransferRow;
use crate::replay::index_merge::IndexMerge;
use crate::tables::event_rows::EventRows;

/// The prefetch distance, in rows.
const AHEAD: usize = 8;

/// Buffers that are reused from one chapter to the next. They hold several megabytes, which would
/// take longer to allocate than to fill.
#[derive(Default)]
pub(crate) struct Buffers {
    /// The rows in the chapter's format, followed by [`SLACK`] bytes of padding.
    pub(crate) rows: Vec<u8>,
    /// The varint-encoded balances, and the table of their offsets.
    pub(crate) balances: Vec<u8>,
    pub(crate) starts: Vec<u8>,
    /// The rows of the block that is being packed, and the offsets of the packed blocks.
    block: Vec<Row>,
    blocks: Vec<u8>,
    /// The scratch buffers for [`crate::persist::chapter_writer`].
    pub(crate) writing: Room,
}

impl Buffers {
    fn clear(&mut self) {
        self.rows.clear();
        self.balances.clear();
        self.starts.clear();
        self.block.clear();
        self.blocks.clear();
    }

    /// Packs a block of rows, appends it and records its offset.
    fn pack(&mut self, block: &[Row]) {
        let start = self.rows.len() as u32;
        self.blocks.extend_from_slice(&start.to_le_bytes());
        rows::pack(block, &mut self.rows);
    }

    fn bytes(&self) -> usize {
        let bytes = [&self.rows, &self.balances, &self.starts, &self.blocks].map(Vec::capacity);
        let block = self.block.capacity() * size_of::<Row>();
        bytes.iter().sum::<usize>() + block + self.writing.bytes()
    }
}

/// Free buffers for the next chapters, returned from any thread.
#[derive(Clone, Default)]
pub(crate) struct Pool(Arc<Mutex<Vec<Buffers>>>);

impl Pool {
    fn take(&self) -> Buffers {
        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.pop().unwrap_or_default()
    }

    pub(crate) fn give_back(&self, buffers: Buffers) {
        let mut waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.push(buffers);
    }

    pub(crate) fn bytes(&self) -> usize {
        let waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.iter().map(Buffers::bytes).sum()
    }
}

/// The source of the previous chapter's checksum, which the new chapter's footer must contain.
pub(crate) enum Previous {
    /// The checksum is already known. It is 0 if there is no previous chapter.
    Known(u128),
    /// The previous chapter is still being written. The same thread finishes it first, and stores
    /// its footer here.
    Coming(Arc<OnceLock<Footer>>),
}

impl Previous {
    pub(crate) fn checksum(&self) -> u128 {
        match self {
            Self::Known(checksum) => *checksum,
            Self::Coming(footer) => {
                let footer = footer.get();
                let footer = footer.expect("a group's chapters are made one after the other");
                footer.checksum.get()
            }
        }
    }
}

/// The input from which one chapter is written.
pub(crate) struct Gathered {
    pub(crate) name: Name,
    /// The base-2 logarithm of the number of rows in a tier-0 chapter.
    pub(crate) row_bits: u32,
    pub(crate) is_packed: bool,
    pub(crate) previous: Previous,
    pub(crate) buffers: Buffers,
    pub(crate) merge: IndexMerge,
}

impl Gathered {
    /// Returns whether the new chapter's index records which blocks contain each ledger, code and
    /// amount magnitude. Only packed rows are divided into blocks, so all rows that the chapter covers
    /// must be packed.
    pub(crate) fn has_common_values(&self) -> bool {
        match self.name.tier {
            0 => self.is_packed,
            _ => self.merge.lower.iter().all(Chapter::has_common_values),
        }
    }

    /// Starts collecting the input of the named chapter, with buffers from `pool`.
    pub(crate) fn begin(rows: &EventRows, name: Name, previous: Previous, pool: &Pool) -> Self {
        let row_bits = rows.chapter_set().row_bits().unwrap_or(0);
        let mut buffers = pool.take();
        buffers.clear();
        Self {
            name,
            row_bits,
            is_packed: name.tier == 0 && rows.is_packed((name.ordinal as usize) << row_bits),
            previous,
            buffers,
            merge: IndexMerge::default(),
        }
    }

    /// Copies the block of rows that starts at index `first` of the chapter. Returns the index at
    /// which to continue, or `None` when the input is complete.
    pub(crate) fn take(&mut self, rows: &EventRows, first: usize) -> Option<usize> {
        if self.name.tier > 0 {
            self.merge = IndexMerge::of(rows, self.name);
            return None;
        }
        let count = 1 << self.row_bits;
        let start = self.name.ordinal as usize * count;
        let end = count.min(first + BLOCK_ROWS);
        let buffers = &mut self.buffers;
        let adjacent = rows.contiguous(start + first..start + end);
        if let Some((block, lines)) = adjacent.filter(|_| self.is_packed) {
            let (numbers, starts) = (&mut buffers.balances, &mut buffers.starts);
            balance_stream::append_lines(lines, first, numbers, starts);
            buffers.pack(block);
            return self.has_taken(end);
        }
        for index in first..end {
            let row = TransferRow::new(start + index);
            rows.prefetch(TransferRow::new(start + index + AHEAD));
            let event = rows.get(row);
            if self.is_packed {
                buffers.block.push(event.to_bytes());
            } else {
                buffers.rows.extend_from_slice(event.as_bytes());
            }
            balance_stream::append(
                &rows.balances(row),
                index,
                &mut buffers.balances,
                &mut buffers.starts,
            );
        }
        if self.is_packed {
            let block = core::mem::take(&mut buffers.block);
            buffers.pack(&block);
            buffers.block = block;
            buffers.block.clear();
        }
        self.has_taken(end)
    }

    /// Returns `end` if the chapter has more rows to copy. Otherwise it appends the block offsets
    /// and the padding, and returns `None`.
    fn has_taken(&mut self, end: usize) -> Option<usize> {
        if end < 1 << self.row_bits {
            return Some(end);
        }
        let buffers = &mut self.buffers;
        buffers.rows.extend_from_slice(&buffers.blocks);
        buffers.rows.extend_from_slice(&[0; SLACK]);
        None
    }
}
