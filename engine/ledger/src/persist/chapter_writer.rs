//! The incremental writer that turns collected rows or lower-tier indexes into a chapter file.
//!
//! The writer does not access the ledger, so it can run on any thread.
//!
//! - Each step handles one block of rows or one slice of an index.
//! - The output depends only on immutable rows, and not on the timing of the steps.

pub(crate) mod room;

use std::sync::{Arc, OnceLock};

use raft::state_machine::ChapterWork;
use rows::widest;
use rows::{BLOCK_ROWS, SLACK};
use xxhash_rust::xxh3::Xxh3;
use zerocopy::{FromBytes, FromZeros, IntoBytes, little_endian::U128};

use crate::chapter::event_row::EventRow;
use crate::chapter::hash_index::{Shape, write_directory};
use crate::chapter::packed_rows::PackedRows;
use crate::chapter::{
    CHAPTER_VERSION, CHAPTER_VERSION_PART, CHAPTER_VERSION_PLAIN, CHAPTER_VERSION_SPARSE,
    FOOTER_BYTES, Footer, MAGIC, Name, Section, position_bits,
};
use crate::persist::gathering::{Buffers, Gathered, Pool};

/// The number of bytes of rows or balances that one step outputs.
const STEP_BYTES: usize = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Index {
    Ids,
    Fields,
}

/// The next step of a chapter writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChapterStage {
    /// Collect the index entries of the block that starts at this row of the chapter.
    Keys(usize),
    /// For a top-tier index, read ahead the ids that are needed to sort hash collisions. The value
    /// counts the steps taken.
    Collisions(usize),
    /// Write the rows, starting at this byte offset.
    Rows(usize),
    /// Write the balances, starting at this byte offset, and then their offset table.
    Balances(usize),
    Slice(Index, usize),
    Directory(Index),
    Footer,
    Done,
}

pub(crate) struct ChapterWriter {
    from: Gathered,
    shape: Shape,
    stage: ChapterStage,
    footer: Footer,
    /// Receives the finished footer, which the ledger and the next chapter's writer need.
    finished_footer: Arc<OnceLock<Footer>>,
    /// The number of bytes produced so far.
    written: u64,
    hasher: Xxh3,
    /// The number of bytes in the output buffer that the caller has already received.
    handed: usize,
    /// The file offset at which the current section starts.
    section: u64,
    pool: Pool,
}

impl Drop for ChapterWriter {
    fn drop(&mut self) {
        let buffers: Buffers = core::mem::take(&mut self.from.buffers);
        self.pool.give_back(buffers);
    }
}

impl ChapterWork for ChapterWriter {
    fn next_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        // Each step is charged against the budget even if it writes few bytes, because it still
        // takes time.
        let mut left = budget.max(1);
        loop {
            let room = &mut self.from.buffers.writing;
            if piece.is_empty() && self.handed == 0 && room.out.len() <= budget {
                core::mem::swap(piece, &mut room.out);
                left = left.saturating_sub(piece.len());
            }
            let ready = &room.out[self.handed..];
            let take = ready.len().min(left);
            piece.extend_from_slice(&ready[..take]);
            self.handed += take;
            left -= take;
            if self.handed < room.out.len() || left == 0 {
                return false;
            }
            if self.stage == ChapterStage::Done {
                return true;
            }
            room.out.clear();
            self.handed = 0;
            self.step();
            let out = &self.from.buffers.writing.out;
            self.written += out.len() as u64;
            if self.stage != ChapterStage::Done {
                self.hasher.update(out);
            }
            left = left.saturating_sub(STEP_BYTES / 8).max(1);
        }
    }
}

impl ChapterWriter {
    pub(crate) const fn name(&self) -> Name {
        self.from.name
    }

    /// Creates a writer for the collected input. The writer stores the finished footer in `finished_footer`,
    /// and returns its buffers to `pool` when it is dropped.
    pub(crate) fn new(
        mut from: Gathered,
        finished_footer: Arc<OnceLock<Footer>>,
        pool: Pool,
    ) -> Self {
        let (name, row_bits) = (from.name, from.row_bits);
        let shape = Shape {
            position_bits: position_bits(row_bits, name.tier),
        };
        let version = if from.is_packed {
            CHAPTER_VERSION
        } else if from.merge.is_sparse {
            CHAPTER_VERSION_SPARSE
        } else if name.part().is_some() {
            CHAPTER_VERSION_PART
        } else {
            CHAPTER_VERSION_PLAIN
        };
        let mut footer = Footer::new_zeroed();
        footer.magic = MAGIC;
        footer.version = version.into();
        footer.tier = (name.tier as u32).into();
        footer.ordinal = name.ordinal.into();
        footer.row_bits = row_bits.into();
        footer.common_values = u32::from(from.has_common_values()).into();
        footer.id_min = U128::new(u128::MAX);
        let slices = if name.tier == 0 { shape.slices() } else { 0 };
        from.buffers.writing.clear(slices);
        // Chapters above tier 0 have no rows or balances, so they start with an index. Tier 1 needs
        // no read-ahead of ids, because its rows are recent enough to be cached.
        let stage = match name.tier {
            0 => ChapterStage::Keys(0),
            _ if from.merge.omits_ids => ChapterStage::Slice(Index::Fields, 0),
            2 if !from.merge.ids_rise(shape) => ChapterStage::Collisions(0),
            _ => ChapterStage::Slice(Index::Ids, 0),
        };
        Self {
            shape,
            stage,
            from,
            footer,
            finished_footer,
            written: 0,
            hasher: Xxh3::new(),
            handed: 0,
            section: 0,
            pool,
        }
    }

    fn step(&mut self) {
        self.stage = match self.stage {
            ChapterStage::Keys(position) => self.gather_keys(position),
            ChapterStage::Collisions(step) => self.read_ids(step),
            ChapterStage::Rows(byte) => self.write_rows(byte),
            ChapterStage::Balances(byte) => self.write_balances(byte),
            ChapterStage::Slice(index, slice) => self.write_slice(index, slice),
            ChapterStage::Directory(index) => self.write_directory(index),
            ChapterStage::Footer => self.write_footer(),
            ChapterStage::Done => ChapterStage::Done,
        };
    }

    /// Records in the footer that this section ends at the current offset, where the next section
    /// starts.
    fn end_section(&mut self, section: usize) {
        let end = self.written + self.from.buffers.writing.out.len() as u64;
        self.footer.sections[section] = Section::between(self.section, end);
        self.section = end;
    }

    fn packed(&self) -> PackedRows<'_> {
        let bytes = &self.from.buffers.rows;
        PackedRows {
            bytes,
            section: 0..bytes.len() - SLACK,
            row_bits: self.from.row_bits,
        }
    }

    /// Returns the collected row at index `position` of a tier-0 chapter.
    fn row(&self, position: usize) -> EventRow {
        let gathered = if self.from.is_packed {
            self.packed().row(position)
        } else {
            let start = position * size_of::<EventRow>();
            EventRow::read_from_prefix(&self.from.buffers.rows[start..])
                .ok()
                .map(|(row, _)| row)
        };
        gathered.expect("what was gathered here can be read")
    }

    fn gather_keys(&mut self, first: usize) -> ChapterStage {
        let end = (1 << self.from.row_bits).min(first + BLOCK_ROWS);
        let mut block = core::mem::take(&mut self.from.buffers.writing.block);
        block.resize((end - first) * size_of::<EventRow>(), 0);
        if self.from.is_packed {
            let number = first / BLOCK_ROWS;
            let rows = self.packed().block(number);
            let rows = rows.expect("what was gathered here can be read");
            rows.unpack(&mut block);
        } else {
            let bytes = first * size_of::<EventRow>()..end * size_of::<EventRow>();
            block.copy_from_slice(&self.from.buffers.rows[bytes]);
        }
        let events = <[EventRow]>::ref_from_bytes(&block).expect("whole rows at any address");
        let (shape, room) = (self.shape, &mut self.from.buffers.writing);
        let is_packed = self.from.is_packed;
        let (least, largest) = widest!(room.enter(shape, first, events, is_packed));
        self.footer.id_min = self.footer.id_min.get().min(least).into();
        self.footer.id_max = self.footer.id_max.get().max(largest).into();
        room.block = block;
        if end < 1 << self.from.row_bits {
            ChapterStage::Keys(end)
        } else {
            ChapterStage::Rows(0)
        }
    }

    fn write_rows(&mut self, first: usize) -> ChapterStage {
        let buffers = &mut self.from.buffers;
        let bytes = buffers.rows.len() - SLACK;
        let end = bytes.min(first + STEP_BYTES);
        buffers
            .writing
            .out
            .extend_from_slice(&buffers.rows[first..end]);
        if end < bytes {
            return ChapterStage::Rows(end);
        }
        self.end_section(0);
        ChapterStage::Balances(0)
    }

    fn write_balances(&mut self, first: usize) -> ChapterStage {
        let buffers = &mut self.from.buffers;
        let end = buffers.balances.len().min(first + STEP_BYTES);
        buffers
            .writing
            .out
            .extend_from_slice(&buffers.balances[first..end]);
        if end < buffers.balances.len() {
            return ChapterStage::Balances(end);
        }
        self.end_section(1);
        let buffers = &mut self.from.buffers;
        buffers.writing.out.extend_from_slice(&buffers.starts);
        self.end_section(2);
        ChapterStage::Slice(Index::Ids, 0)
    }

    fn write_slice(&mut self, index: Index, slice: usize) -> ChapterStage {
        let start = self.written - self.section;
        let room = &mut self.from.buffers.writing;
        if slice == 0 {
            room.slices.clear();
        }
        room.slices.push(start);
        let part = self.from.name.part();
        if part.is_none_or(|part| part == self.shape.part_of(slice)) {
            widest!(self.write_entries(index, slice));
        }
        if slice + 1 < self.shape.slices() {
            ChapterStage::Slice(index, slice + 1)
        } else {
            ChapterStage::Directory(index)
        }
    }

    #[inline(always)]
    fn write_entries(&mut self, index: Index, slice: usize) {
        let room = &mut self.from.buffers.writing;
        let mut entries = core::mem::take(&mut room.slice);
        let shape = self.shape;
        if self.from.name.tier == 0 {
            let gathered = match index {
                Index::Ids => &room.ids[slice],
                Index::Fields => &room.fields[slice],
            };
            entries.gather(shape, slice, gathered);
        } else {
            (self.from.merge).join(shape, slice, index == Index::Ids, &mut entries);
        }
        entries.sort(shape);
        if index == Index::Ids && self.from.name.part().is_none() {
            entries.each_collision(shape, |same| match self.from.name.tier {
                0 => same
                    .sort_by_cached_key(|entry| self.row(shape.position(*entry)).fields().id.get()),
                _ => self.from.merge.sort_collision(shape, same),
            });
        }
        let room = &mut self.from.buffers.writing;
        entries.write(&mut room.out);
        room.slice = entries;
    }

    fn read_ids(&mut self, step: usize) -> ChapterStage {
        let entries = &mut self.from.buffers.writing.slice;
        match self.from.merge.read_ids(self.shape, step, entries) {
            true => ChapterStage::Collisions(step + 1),
            false => ChapterStage::Slice(Index::Ids, 0),
        }
    }

    fn write_directory(&mut self, index: Index) -> ChapterStage {
        let end = self.written - self.section;
        let room = &mut self.from.buffers.writing;
        room.slices.push(end);
        write_directory(&room.slices, &mut room.out);
        match index {
            Index::Ids => {
                self.end_section(3);
                ChapterStage::Slice(Index::Fields, 0)
            }
            Index::Fields => {
                self.end_section(4);
                ChapterStage::Footer
            }
        }
    }

    fn write_footer(&mut self) -> ChapterStage {
        // The id range of an index chapter spans the id ranges of all chapters that it covers.
        for lower in &self.from.merge.lower {
            let (footer, lower) = (&mut self.footer, lower.footer());
            footer.id_min = footer.id_min.get().min(lower.id_min.get()).into();
            footer.id_max = footer.id_max.get().max(lower.id_max.get()).into();
        }
        let time = |position| self.row(position).fields().timestamp;
        (self.footer.timestamp_first, self.footer.timestamp_last) = match &self.from.merge.lower[..]
        {
            [first, .., last] => (first.footer().timestamp_first, last.footer().timestamp_last),
            _ => (time(0), time((1 << self.from.row_bits) - 1)),
        };
        self.footer.previous = self.from.previous.checksum().into();
        self.footer.content = self.hasher.digest128().into();
        self.footer.checksum = self.footer.sum().into();
        let out = &mut self.from.buffers.writing.out;
        out.extend_from_slice(self.footer.as_bytes());
        debug_assert_eq!(out.len(), FOOTER_BYTES);
        self.finished_footer.get_or_init(|| self.footer);
        ChapterStage::Done
    }
}
