//! Takes what a chapter is made of out of the ledger, so that another thread can make it.
//!
//! - A step takes one block of rows, so that the pause between two commands is small.
//! - What is taken never changes again: when the steps are taken shows nowhere.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use rows::{BLOCK_ROWS, Row, SLACK};
use zerocopy::IntoBytes;

use crate::balance_stream;
use crate::chapter::{Chapter, Footer, Name};
use crate::chapter_writer::room::Room;
use crate::event_rows::EventRows;
use crate::limits::FANOUT_BITS;
use crate::transfer_table::TransferRow;

/// Rows that are fetched before their turn.
const AHEAD: usize = 8;

/// Buffers that serve one chapter after another: some megabytes, which would cost more to allocate than to fill.
#[derive(Default)]
pub(crate) struct Buffers {
    /// Rows as the chapter has them, then [`SLACK`].
    pub(crate) rows: Vec<u8>,
    /// Numbers and starts of their balances.
    pub(crate) balances: Vec<u8>,
    pub(crate) starts: Vec<u8>,
    /// Rows of the block that is being packed, and where the blocks begin.
    block: Vec<Row>,
    blocks: Vec<u8>,
    /// What [`crate::chapter_writer`] needs.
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

    /// Appends a block of rows.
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

    /// Bytes that wait.
    pub(crate) fn bytes(&self) -> usize {
        let waiting = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.iter().map(Buffers::bytes).sum()
    }
}

/// The chapter before the one that is made.
pub(crate) enum Previous {
    /// Its checksum; 0 if there is none.
    Known(u128),
    /// It is being made by the same thread, before this one.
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

/// What a chapter is made of.
pub(crate) struct Gathered {
    pub(crate) name: Name,
    /// Rows of a chapter of tier 0, as a power of two.
    pub(crate) row_bits: u32,
    pub(crate) is_packed: bool,
    /// See [`Chapter::is_sparse`] and [`Chapter::omits_ids`].
    pub(crate) is_sparse: bool,
    pub(crate) omits_ids: bool,
    pub(crate) previous: Previous,
    pub(crate) buffers: Buffers,
    /// Above tier 0: the chapters that it indexes, and those that have the rows; a part reads no rows.
    pub(crate) lower: Vec<Chapter>,
    pub(crate) homes: Vec<Chapter>,
}

impl Gathered {
    /// Begins with this chapter.
    pub(crate) fn begin(rows: &EventRows, name: Name, previous: Previous, pool: &Pool) -> Self {
        let row_bits = rows.chapter_set().row_bits().unwrap_or(0);
        let mut buffers = pool.take();
        buffers.clear();
        Self {
            name,
            row_bits,
            is_packed: name.tier == 0 && rows.is_packed((name.ordinal as usize) << row_bits),
            is_sparse: false,
            omits_ids: false,
            previous,
            buffers,
            lower: Vec::new(),
            homes: Vec::new(),
        }
    }

    /// Takes the next rows, from place `first` on; the place after them, or nothing if that was all.
    pub(crate) fn take(&mut self, rows: &EventRows, first: usize) -> Option<usize> {
        if self.name.tier > 0 {
            self.take_indexes(rows);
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
        for place in first..end {
            let row = TransferRow::new(start + place);
            rows.prefetch(TransferRow::new(start + place + AHEAD));
            let event = rows.get(row);
            if self.is_packed {
                buffers.block.push(event.to_bytes());
            } else {
                buffers.rows.extend_from_slice(event.as_bytes());
            }
            balance_stream::append(
                &rows.balances(row),
                place,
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

    /// Takes what a chapter above tier 0 is made of.
    fn take_indexes(&mut self, rows: &EventRows) {
        self.lower = self.covered(rows, self.name.whole().tier - 1);
        if self.name.part().is_none() {
            self.homes = self.covered(rows, 0);
        }
        if self.name.tier == 1 {
            let first = rows.sparse_from();
            self.is_sparse = first.is_some_and(|first| self.name.ordinal >= first);
            self.omits_ids = self.is_sparse && rows.chapter_set().rising().would_rise(&self.lower);
        } else {
            self.is_sparse = self.lower.iter().any(Chapter::is_sparse);
            self.omits_ids = self.lower.iter().all(Chapter::omits_ids);
        }
    }

    /// Rows up to this place were taken: the place after them, or nothing if those were all.
    fn has_taken(&mut self, end: usize) -> Option<usize> {
        if end < 1 << self.row_bits {
            return Some(end);
        }
        let buffers = &mut self.buffers;
        buffers.rows.extend_from_slice(&buffers.blocks);
        buffers.rows.extend_from_slice(&[0; SLACK]);
        None
    }

    /// The chapters of a lower tier that this one is about.
    fn covered(&self, rows: &EventRows, tier: usize) -> Vec<Chapter> {
        let name = self.name.whole();
        let bits = FANOUT_BITS * (name.tier - tier) as u32;
        let ordinals = name.ordinal << bits..(name.ordinal + 1) << bits;
        ordinals
            .map(|ordinal| rows.chapter_set().chapter(Name { tier, ordinal }).clone())
            .collect()
    }
}
