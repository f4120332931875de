//! The incremental writer that turns finished rows or lower-tier indexes into a chapter file.
//!
//! The writer does not access the ledger, so it can run on any thread.
//!
//! - Each step handles a few blocks of rows or one slice of an index.
//! - The output depends only on immutable rows, and not on the timing of the steps.

pub(crate) mod room;

use std::sync::{Arc, OnceLock};

use journal::chapter::hash_index::{Shape, write_directory};
use journal::chapter::{
    CHAPTER_VERSION, CHAPTER_VERSION_PART, CHAPTER_VERSION_PLAIN, CHAPTER_VERSION_SPARSE,
    FOOTER_BYTES, Footer, Name, Section, position_bits,
};
use machine::state_machine::ChapterWork;
use rows::{BLOCK_ROWS, widest};
use xxhash_rust::xxh3::Xxh3;
use zerocopy::IntoBytes;

use self::room::Room;
use crate::chapter::balance_stream;
use crate::persist::gathering::{Gathered, Pool};

/// The number of rows that one step writes, or whose balances it writes. A step usually produces about 50 KB.
const STEP_ROWS: usize = 2 * BLOCK_ROWS;
const STEP_BALANCES: usize = 4 * BLOCK_ROWS;

/// The fixed cost in bytes that each step is charged against the budget, in addition to its output.
const STEP_COST_BYTES: usize = 8 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Index {
    Ids,
    Fields,
}

/// The next step of a chapter writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ChapterStage {
    /// For a top-tier index, read ahead the ids that are needed to sort hash collisions. The value
    /// counts the steps taken.
    Collisions(usize),
    /// Write the rows from this one on, and collect their index entries.
    Rows(usize),
    /// Write the offset table of the packed blocks.
    BlockStarts,
    /// Write the balances from this row on, and then their offset table.
    Balances(usize),
    Slice(Index, usize),
    Directory(Index),
    Footer,
    Done,
}

pub(crate) struct ChapterWriter {
    from: Gathered,
    room: Room,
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
        self.pool.give_back(core::mem::take(&mut self.room));
    }
}

impl ChapterWork for ChapterWriter {
    fn next_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        // Each step is charged against the budget even if it writes few bytes, because it still
        // takes time.
        let mut left = budget.max(1);
        loop {
            let room = &mut self.room;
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
            let out = &self.room.out;
            self.written += out.len() as u64;
            if self.stage != ChapterStage::Done {
                self.hasher.update(out);
            }
            left = left.saturating_sub(STEP_COST_BYTES).max(1);
        }
    }
}

impl ChapterWriter {
    pub(crate) const fn name(&self) -> Name {
        self.from.name
    }

    /// Creates a writer for the collected input. The writer stores the finished footer in `finished_footer`,
    /// and uses buffers from `pool` until it is dropped.
    pub(crate) fn new(from: Gathered, finished_footer: Arc<OnceLock<Footer>>, pool: Pool) -> Self {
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
        let mut footer = Footer::begin(version, name, row_bits);
        footer.common_values = u32::from(from.has_common_values()).into();
        let slices = if name.tier == 0 { shape.slices() } else { 0 };
        let mut room = pool.take();
        room.clear(slices);
        // Chapters above tier 0 have no rows or balances, so they start with an index. Tier 1 needs
        // no read-ahead of ids, because its rows are recent enough to be cached.
        let stage = match name.tier {
            0 => ChapterStage::Rows(0),
            _ if from.merge.omits_ids => ChapterStage::Slice(Index::Fields, 0),
            2 if !from.merge.ids_rise(shape) => ChapterStage::Collisions(0),
            _ => ChapterStage::Slice(Index::Ids, 0),
        };
        Self {
            shape,
            stage,
            from,
            room,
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
            ChapterStage::Collisions(step) => self.read_ids(step),
            ChapterStage::Rows(first) => self.write_rows(first),
            ChapterStage::BlockStarts => self.write_block_starts(),
            ChapterStage::Balances(first) => self.write_balances(first),
            ChapterStage::Slice(index, slice) => self.write_slice(index, slice),
            ChapterStage::Directory(index) => self.write_directory(index),
            ChapterStage::Footer => self.write_footer(),
            ChapterStage::Done => ChapterStage::Done,
        };
    }

    /// Records in the footer that this section ends at the current offset, where the next section
    /// starts.
    fn end_section(&mut self, section: usize) {
        let end = self.written + self.room.out.len() as u64;
        self.footer.sections[section] = Section::between(self.section, end);
        self.section = end;
    }

    fn write_rows(&mut self, first: usize) -> ChapterStage {
        let (all, is_packed) = (self.from.lent().rows(), self.from.is_packed);
        let has_blocks = !self.from.blocks.is_empty();
        let (shape, room, end) = (self.shape, &mut self.room, all.len().min(first + STEP_ROWS));
        for (number, block) in all[first..end].chunks(BLOCK_ROWS).enumerate() {
            if is_packed {
                let start = (self.written + room.out.len() as u64) as u32;
                room.starts.extend_from_slice(&start.to_le_bytes());
                rows::pack(block.as_bytes().as_chunks().0, &mut room.out);
            } else {
                room.out.extend_from_slice(block.as_bytes());
            }
            let position = first + number * BLOCK_ROWS;
            let (least, largest) =
                widest!(room.enter(shape, position, block, is_packed, has_blocks));
            self.footer.id_min = self.footer.id_min.get().min(least).into();
            self.footer.id_max = self.footer.id_max.get().max(largest).into();
        }
        if end < all.len() {
            ChapterStage::Rows(end)
        } else {
            ChapterStage::BlockStarts
        }
    }

    fn write_block_starts(&mut self) -> ChapterStage {
        self.room.out.append(&mut self.room.starts);
        self.end_section(0);
        ChapterStage::Balances(0)
    }

    fn write_balances(&mut self, first: usize) -> ChapterStage {
        let (balances, count) = (&self.from.lent().balances, 1 << self.from.row_bits);
        let (Room { out, starts, .. }, end) = (&mut self.room, (first + STEP_BALANCES).min(count));
        let known = starts.len();
        match balances.narrow(first..end) {
            Some(lines) => balance_stream::append_lines(lines, first, out, starts),
            None => (first..end).for_each(|position| {
                balance_stream::append(&balances.get(position), position, out, starts);
            }),
        }
        // The new offsets are relative to this step's output. Make them relative to the start of the section.
        let before = (self.written - self.section) as u32;
        for start in starts[known..].as_chunks_mut().0 {
            *start = (u32::from_le_bytes(*start) + before).to_le_bytes();
        }
        if end < count {
            return ChapterStage::Balances(end);
        }
        self.end_section(1);
        self.room.out.append(&mut self.room.starts);
        self.end_section(2);
        ChapterStage::Slice(Index::Ids, 0)
    }

    fn write_slice(&mut self, index: Index, slice: usize) -> ChapterStage {
        let start = self.written - self.section;
        let room = &mut self.room;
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
        let room = &mut self.room;
        let mut entries = core::mem::take(&mut room.slice);
        let shape = self.shape;
        if self.from.name.tier == 0 {
            let (gathered, blocks) = match index {
                Index::Ids => (&room.ids[slice], &[][..]),
                Index::Fields => (&room.fields[slice], &self.from.blocks[..]),
            };
            entries.gather(shape, slice, gathered, blocks);
            entries.sort_with_rows();
        } else {
            (self.from.merge).join(shape, slice, index == Index::Ids, &mut entries);
            entries.sort(shape);
        }
        if index == Index::Ids && self.from.name.part().is_none() {
            entries.each_collision(shape, |same| match self.from.name.tier {
                0 => {
                    let rows = self.from.lent().rows();
                    same.sort_by_key(|entry| rows[shape.position(*entry)].fields().id.get());
                }
                _ => self.from.merge.sort_collision(shape, same),
            });
        }
        let room = &mut self.room;
        entries.write(&mut room.out);
        room.slice = entries;
    }

    fn read_ids(&mut self, step: usize) -> ChapterStage {
        let entries = &mut self.room.slice;
        match self.from.merge.read_ids(self.shape, step, entries) {
            true => ChapterStage::Collisions(step + 1),
            false => ChapterStage::Slice(Index::Ids, 0),
        }
    }

    fn write_directory(&mut self, index: Index) -> ChapterStage {
        let end = self.written - self.section;
        let room = &mut self.room;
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
        let time = |position: usize| self.from.lent().rows()[position].fields().timestamp;
        (self.footer.timestamp_first, self.footer.timestamp_last) = match &self.from.merge.lower[..]
        {
            [first, .., last] => (first.footer().timestamp_first, last.footer().timestamp_last),
            _ => (time(0), time((1 << self.from.row_bits) - 1)),
        };
        (self.footer).finish(&self.from.previous, self.hasher.digest128());
        let out = &mut self.room.out;
        out.extend_from_slice(self.footer.as_bytes());
        debug_assert_eq!(out.len(), FOOTER_BYTES);
        self.finished_footer.get_or_init(|| self.footer);
        ChapterStage::Done
    }
}
