//! Reads the rows, the balances and the indexes of a tier-0 chapter through the page cache.
//!
//! Every method returns nothing if it misses a page; see [`crate::volumes::reader`].

use core::ops::Range;
use std::sync::Arc;

use rows::{Block, HEADER_BYTES, ROW_BYTES, SLACK};
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, IntoBytes};

use crate::chapter::balance_stream::{self, STRIDE};
use crate::chapter::balances::Both;
use crate::chapter::event_row::EventRow;
use crate::chapter::find_blocks::{Field, Key};
use crate::chapter::hash_index::Shape;
use crate::chapter::packed_rows::{PackedRows, block_rows};
use crate::chapter::{CHAPTER_VERSION, Footer};
use crate::volumes::head::Head;
use crate::volumes::loader::Wanted;
use crate::volumes::pages::{Check, PAGE_BYTES};
use crate::volumes::reader::Reader;

/// The number of pages that are loaded together. An object store and an encrypted disk read this many
/// at once anyway.
const WINDOW: usize = 16;

/// The number of windows that are read ahead when rows are read in order.
const WINDOWS_AHEAD: usize = 8;

/// The number of a key's rows that one step of a search takes from the index.
const LISTED_MAX: usize = 256;

/// The number of a block's rows that are read singly before the block is copied. A lookup by id reads its row, and
/// may try the next one.
const ROWS_BEFORE_COPY: usize = 2;

const ENTRY_BYTES: usize = size_of::<U32>();

/// The positions of the sections in a footer.
const ROWS: usize = 0;
const BALANCES: usize = 1;
const BALANCE_STARTS: usize = 2;
const IDS: usize = 3;
const FIELDS: usize = 4;

/// The block of rows that a reader has used last.
#[derive(Default)]
pub(super) struct LastBlock {
    /// The block's file and number.
    key: Option<(u64, usize)>,
    /// The row that was read last, and how often the reader has moved on to another row of the block.
    nth: usize,
    moves: usize,
    /// A copy of the block, or nothing.
    pub(super) bytes: Vec<u8>,
}

/// A chapter (an immutable file of rows) that belongs to old history.
pub(crate) struct OldChapter<'a> {
    reader: &'a Reader,
    pub(super) head: Arc<Head>,
    pub(super) child: usize,
}

impl<'a> OldChapter<'a> {
    pub(super) const fn new(reader: &'a Reader, head: Arc<Head>, child: usize) -> Self {
        Self {
            reader,
            head,
            child,
        }
    }

    fn footer(&self) -> &Footer {
        &self.head.chapters[self.child].footer
    }

    pub(crate) fn rows(&self) -> Range<usize> {
        self.reader.rows_of(self.head.volume.child(self.child))
    }

    const fn shape(&self) -> Shape {
        Shape {
            position_bits: self.reader.row_bits,
        }
    }

    fn section_bytes(&self, section: usize) -> usize {
        self.footer().sections[section].bytes.get() as usize
    }

    /// Returns a copy of a part of a section.
    fn bytes(&self, section: usize, part: Range<usize>) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        let (size, take) = (part.len(), &mut bytes);
        self.pieces(section, part, |piece| {
            take.reserve_exact(size + SLACK - take.len());
            take.extend_from_slice(piece);
        })?;
        Some(bytes)
    }

    /// Fills a buffer with the bytes of a section from this offset on.
    fn fill(&self, section: usize, offset: usize, buffer: &mut [u8]) -> Option<()> {
        let mut filled = 0;
        self.pieces(section, offset..offset + buffer.len(), |piece| {
            buffer[filled..][..piece.len()].copy_from_slice(piece);
            filled += piece.len();
        })
    }

    /// Returns the number at this offset of a section.
    fn number<T: FromBytes + IntoBytes>(&self, section: usize, offset: usize) -> Option<T> {
        let mut number = T::new_zeroed();
        self.fill(section, offset, number.as_mut_bytes())?;
        Some(number)
    }

    /// Passes a part of a section to `take`, in one piece for each page.
    fn pieces(
        &self,
        section: usize,
        part: Range<usize>,
        mut take: impl FnMut(&[u8]),
    ) -> Option<()> {
        (part.start <= part.end && part.end <= self.section_bytes(section)).then_some(())?;
        let start = self.footer().sections[section].offset.get() as usize;
        let (mut at, end) = (start + part.start, start + part.end);
        let (reader, entry) = (self.reader, &self.head.chapters[self.child]);
        let cache = reader.cache.lock();
        let file = cache.get((reader.owner, entry.file.get()));
        let page = |number: usize| file.and_then(|file| file.page(number));
        let want = |window: usize| {
            let wanted = Wanted::Pages(WINDOW, Check::Chapter(Arc::clone(&self.head), self.child));
            let part = (entry.file.get(), (window * WINDOW) as u64);
            if part.1 < entry.pages() && page(window * WINDOW).is_none() {
                reader.miss(self.head.volume, part, wanted);
            }
        };
        while at < end {
            let Some(page) = page(at / PAGE_BYTES) else {
                let (first, last) = (at / PAGE_BYTES / WINDOW, (end - 1) / PAGE_BYTES / WINDOW);
                let is_cached = |back| first >= back && page((first - back) * WINDOW).is_some();
                let is_in_order = section <= BALANCES && is_cached(1) && is_cached(2);
                (first..=last + WINDOWS_AHEAD * usize::from(is_in_order)).for_each(want);
                return None;
            };
            let from = at % PAGE_BYTES;
            take(&page[from..PAGE_BYTES.min(from + end - at)]);
            at += PAGE_BYTES - from;
        }
        reader.hits.update(|hits| hits + 1);
        Some(())
    }

    /// Returns the range between two neighbours in a table of offsets. The last one ends at `end`.
    fn between(&self, section: usize, table: usize, at: usize, end: usize) -> Option<Range<usize>> {
        let first = table + at * size_of::<U32>();
        if first + size_of::<[U32; 2]>() > self.section_bytes(section) {
            return Some(self.number::<U32>(section, first)?.get() as usize..end);
        }
        let [start, end] = self.number::<[U32; 2]>(section, first)?;
        Some(start.get() as usize..end.get() as usize)
    }

    /// Returns the row with this number, which must be one of the chapter's.
    pub(crate) fn row(&self, row: usize) -> Option<EventRow> {
        self.row_of_block(row, ROWS_BEFORE_COPY)
    }

    /// Acts as [`Self::row`], and copies the row's block if the reader has just read `earlier` other rows of it.
    fn row_of_block(&self, row: usize, earlier: usize) -> Option<EventRow> {
        let (position, row_bits) = (row - self.rows().start, self.reader.row_bits);
        if self.footer().version != CHAPTER_VERSION {
            let bytes = self.bytes(ROWS, position * ROW_BYTES..(position + 1) * ROW_BYTES)?;
            return EventRow::read_from_bytes(&bytes).ok();
        }
        let rows = block_rows(row_bits);
        let (number, nth) = (position / rows, position % rows);
        let key = Some((self.head.chapters[self.child].file.get(), number));
        let last = &mut *self.reader.block.borrow_mut();
        if core::mem::replace(&mut last.key, key) != key {
            last.bytes.clear();
            (last.nth, last.moves) = (nth, 0);
        }
        last.moves += usize::from(core::mem::replace(&mut last.nth, nth) != nth);
        let (is_worthwhile, bytes) = (last.moves >= earlier, &mut last.bytes);
        if bytes.is_empty() {
            let block = self.block(number)?;
            // A row never waits for the pages of others.
            if !(is_worthwhile && self.is_cached(ROWS, &block)) {
                return self.single_row(block, nth);
            }
            *bytes = self.bytes(ROWS, block)?;
            bytes.extend_from_slice(&[0; SLACK]);
        }
        Some(EventRow::of_bytes(Block::parse(bytes, rows)?.row(nth)))
    }

    /// Passes the first of these rows to `take`, and as many of the others as need no further page.
    pub(crate) fn read(&self, rows: Range<usize>, mut take: impl FnMut(&EventRow)) {
        let earlier = if rows.len() > 1 { 1 } else { ROWS_BEFORE_COPY };
        let Some(first) = self.row_of_block(rows.start, earlier) else {
            return;
        };
        take(&first);
        let (position, count) = (
            rows.start - self.rows().start,
            block_rows(self.reader.row_bits),
        );
        let LastBlock { key, bytes, .. } = &*self.reader.block.borrow();
        let is_copied = *key == Some((self.head.chapters[self.child].file.get(), position / count));
        if let Some(block) = is_copied.then(|| Block::parse(bytes, count)).flatten() {
            for nth in (position % count..count).take(rows.len()).skip(1) {
                take(&EventRow::of_bytes(block.row(nth)));
            }
        }
    }

    fn is_cached(&self, section: usize, part: &Range<usize>) -> bool {
        let start = self.footer().sections[section].offset.get() as usize;
        let mut pages = (start + part.start) / PAGE_BYTES..(start + part.end).div_ceil(PAGE_BYTES);
        let cache = self.reader.cache.lock();
        let file = cache.get((self.reader.owner, self.head.chapters[self.child].file.get()));
        file.is_some_and(|file| pages.all(|number| file.page(number).is_some()))
    }

    /// Returns the part of the section of rows that holds this packed block.
    fn block(&self, number: usize) -> Option<Range<usize>> {
        let table_bytes = PackedRows::starts_bytes(self.reader.row_bits);
        let table = self.section_bytes(ROWS).checked_sub(table_bytes)?;
        self.between(ROWS, table, number, table)
    }

    /// Returns one row of a packed block, and reads only that row and the block's header.
    fn single_row(&self, block: Range<usize>, nth: usize) -> Option<EventRow> {
        let stride = block.len().checked_sub(HEADER_BYTES)? / block_rows(self.reader.row_bits);
        let mut bytes = [0; HEADER_BYTES + ROW_BYTES + SLACK];
        let (header, rest) = bytes.split_at_mut(HEADER_BYTES);
        // Both parts are requested before either is used, so that their pages are loaded together.
        let header = self.fill(ROWS, block.start, header);
        let offset = block.start + HEADER_BYTES + nth * stride;
        self.fill(ROWS, offset, rest[..ROW_BYTES].get_mut(..stride)?)
            .and(header)?;
        Some(EventRow::of_bytes(Block::parse(&bytes, 1)?.row(0)))
    }

    /// Returns the balances of both accounts after the row with this number.
    pub(crate) fn balances(&self, row: usize) -> Option<Both> {
        let position = row - self.rows().start;
        balance_stream::read(position % STRIDE, &self.stride(position)?, &[0; 4])
    }

    /// Appends the balances after this row, and after the further rows that are stored with it.
    pub(crate) fn balances_from(&self, row: usize, balances: &mut Vec<Both>) {
        let position = row - self.rows().start;
        let stride = self.stride(position).unwrap_or_default();
        let decoded = balance_stream::read_from(position % STRIDE, &stride, &[0; 4]);
        balances.extend(decoded.into_iter().flatten());
    }

    /// Returns the encoded balances of the rows that share an entry in the table of offsets with this position.
    fn stride(&self, position: usize) -> Option<Vec<u8>> {
        let end = self.section_bytes(BALANCES);
        self.bytes(
            BALANCES,
            self.between(BALANCE_STARTS, 0, position / STRIDE, end)?,
        )
    }

    /// Returns the bytes of a section that hold the entries of a key's hash group.
    fn group(&self, section: usize, key: Key) -> Option<Range<usize>> {
        let shape = self.shape();
        let (slice, group) = shape.locate(key.hash());
        let directory = (shape.slices() + 1) * size_of::<U64>();
        let at = self.section_bytes(section).checked_sub(directory)? + slice * size_of::<U64>();
        let slice = self.number::<U64>(section, at)?.get() as usize;
        let entries = self.between(section, slice, group, 0)?;
        let at = |entry: usize| slice + (shape.slice_groups() + 1 + entry) * ENTRY_BYTES;
        Some(at(entries.start)..at(entries.end))
    }

    /// Returns the numbers of the rows that these entries of a section list for a key.
    fn listed(&self, section: usize, entries: Range<usize>, key: Key) -> Option<Vec<usize>> {
        let (shape, first) = (self.shape(), self.rows().start);
        let entries = self.bytes(section, entries)?;
        let entries = <[U32]>::ref_from_bytes(&entries).ok()?.iter();
        let own = entries.filter(|entry| shape.is_entry_of(entry.get(), key.hash()));
        Some(
            own.map(|entry| first + shape.position(entry.get().into()))
                .collect(),
        )
    }

    /// Searches these entries of the field index, and returns the offset of the first that sorts at or
    /// after this key and row.
    fn seek(&self, entries: Range<usize>, key: Key, row: usize) -> Option<usize> {
        let bound = self.shape().bound(key.hash(), row - self.rows().start);
        let Range { mut start, mut end } = entries;
        while start < end {
            let middle = start + (end - start) / ENTRY_BYTES / 2 * ENTRY_BYTES;
            match u64::from(self.number::<U32>(FIELDS, middle)?.get()) < bound {
                true => start = middle + ENTRY_BYTES,
                false => end = middle,
            }
        }
        Some(start)
    }

    /// Returns the numbers of the rows among `rows` that may have a field's value, in order.
    pub(crate) fn rows_with(&self, key: Key, rows: Range<usize>) -> Vec<usize> {
        let group = self.group(FIELDS, key);
        let listed = group.and_then(|group| self.listed(FIELDS, group, key));
        let mut listed = listed.unwrap_or_default();
        listed.retain(|row| rows.contains(row));
        listed
    }

    /// Acts as [`Self::rows_with`], but takes bounded time. If many rows have the value, it shortens
    /// `rows` to those that come first in the given direction. `rows` must lie within the chapter.
    pub(crate) fn next_rows_with(
        &self,
        key: Key,
        rows: &mut Range<usize>,
        reversed: bool,
    ) -> Option<Vec<usize>> {
        let most = LISTED_MAX.min(self.rows().len() / 4) * ENTRY_BYTES;
        let mut entries = self.group(FIELDS, key)?;
        if entries.len() > most {
            entries.start = self.seek(entries.clone(), key, rows.start)?;
            entries.end = self.seek(entries.clone(), key, rows.end)?;
        }
        let is_cut = entries.len() > most;
        match (is_cut, reversed) {
            (true, true) => entries.start = entries.end - most,
            (true, false) => entries.end = entries.start + most,
            (false, _) => {}
        }
        let mut listed = self.listed(FIELDS, entries, key)?;
        listed.retain(|row| rows.contains(row));
        match (is_cut, reversed) {
            (true, true) => rows.start = *listed.first()?,
            (true, false) => rows.end = listed.last()? + 1,
            (false, _) => {}
        }
        Some(listed)
    }

    /// Returns, in order, the blocks that may contain at least one key from each list in `conditions`.
    pub(crate) fn blocks_with(&self, conditions: &[Vec<Key>]) -> Vec<Range<usize>> {
        let size = block_rows(self.reader.row_bits);
        let mut blocks = Vec::from_iter(self.rows().step_by(size).map(|row| row..row + size));
        for keys in conditions
            .iter()
            .filter(|_| self.footer().common_values != 0)
        {
            let having = keys
                .iter()
                .flat_map(|key| self.rows_with(*key, self.rows()));
            let mut having = Vec::from_iter(having.map(|row| row / size));
            having.sort_unstable();
            blocks.retain(|block| having.binary_search(&(block.start / size)).is_ok());
        }
        blocks
    }

    /// Returns the number and the content of the row with this id.
    pub(super) fn find_id(&self, id: u128) -> Option<(usize, EventRow)> {
        // Entries with equal hashes are sorted by id.
        let key = Key::new(Field::Id, id);
        let mut rows = &self.listed(IDS, self.group(IDS, key)?, key)?[..];
        while let Some(&middle) = rows.get(rows.len() / 2) {
            let event = self.row(middle)?;
            rows = match event.fields().id.get() {
                found if found == id => return Some((middle, event)),
                found if found < id => &rows[rows.len() / 2 + 1..],
                _ => &rows[..rows.len() / 2],
            };
        }
        None
    }

    /// Returns the number of the first row whose timestamp is at least `timestamp`.
    pub(super) fn first_since(&self, timestamp: u64) -> usize {
        let Range { mut start, mut end } = self.rows();
        while start < end && timestamp > self.footer().timestamp_first.get() {
            let middle = usize::midpoint(start, end);
            match self.row(middle) {
                Some(event) if event.fields().timestamp.get() < timestamp => start = middle + 1,
                Some(_) => end = middle,
                None => break,
            }
        }
        start
    }
}

#[cfg(test)]
mod tests {
    use rows::{BLOCK_ROWS, Row};
    use zerocopy::FromZeros;

    use super::*;
    use crate::chapter::Section;
    use crate::volumes::cache::PageCache;
    use crate::volumes::head::{ChapterEntry, Summary};
    use crate::volumes::names::Volume;

    fn row(number: usize) -> Row {
        [number as u8; ROW_BYTES]
    }

    /// Returns the head and the rows of a chapter with one block, which takes 17 pages.
    fn chapter() -> (Arc<Head>, Vec<u8>) {
        let mut bytes = Vec::new();
        rows::pack(&Vec::from_iter((0..BLOCK_ROWS).map(row)), &mut bytes);
        bytes.extend_from_slice(&0_u32.to_le_bytes());
        let mut entry = ChapterEntry::new_zeroed();
        entry.bytes = (bytes.len() as u64).into();
        entry.footer.version = CHAPTER_VERSION.into();
        entry.footer.sections[ROWS] = Section::between(0, bytes.len() as u64);
        let head = Head {
            volume: Volume::new(1, 0),
            summary: Summary::new_zeroed(),
            children: Vec::new(),
            chapters: vec![entry],
            checksums: Vec::new(),
        };
        (Arc::new(head), bytes)
    }

    fn reader_with(bytes: &[u8], pages: impl IntoIterator<Item = usize>) -> Reader {
        let reader = Reader::new(PageCache::new(0), BLOCK_ROWS.ilog2());
        for number in pages {
            let page = bytes.chunks(PAGE_BYTES).nth(number).unwrap().to_vec();
            reader.cache.lock().put((reader.owner, 0), number, page);
        }
        reader
    }

    #[test]
    fn a_row_needs_only_its_own_page_the_header_of_its_block_and_the_offsets() {
        let (head, bytes) = chapter();
        let reader = reader_with(&bytes, [0, 3, 16]);
        let chapter = OldChapter::new(&reader, head, 0);
        for number in [100, 101, 2] {
            assert_eq!(
                chapter.row(number).map(|it| it.to_bytes()),
                Some(row(number))
            );
        }
        assert!(reader.take_missed().is_empty());
    }

    #[test]
    fn further_rows_are_read_with_the_first_once_their_block_is_copied() {
        let (head, bytes) = chapter();
        let reader = reader_with(&bytes, 0..17);
        let chapter = OldChapter::new(&reader, head, 0);
        for (wanted, given) in [(7..64, 7..8), (8..64, 8..64), (500..600, 500..BLOCK_ROWS)] {
            let mut read = Vec::new();
            chapter.read(wanted, |event| read.push(event.to_bytes()));
            assert_eq!(read, Vec::from_iter(given.map(row)));
        }
    }

    #[test]
    fn a_lookup_that_reads_its_row_again_and_tries_the_next_copies_no_block() {
        let (head, bytes) = chapter();
        let reader = reader_with(&bytes, 0..17);
        let chapter = OldChapter::new(&reader, head, 0);
        for number in [40, 40, 40, 41, 42] {
            assert!(reader.block.borrow().bytes.is_empty());
            assert_eq!(
                chapter.row(number).map(|it| it.to_bytes()),
                Some(row(number))
            );
        }
        assert!(!reader.block.borrow().bytes.is_empty());
    }

    #[test]
    fn a_repeatable_attempt_finds_no_row_whose_pages_have_left_the_cache() {
        let (head, bytes) = chapter();
        let reader = reader_with(&bytes, 0..17);
        let chapter = OldChapter::new(&reader, head, 0);
        for number in 0..BLOCK_ROWS {
            assert_eq!(
                chapter.row(number).map(|it| it.to_bytes()),
                Some(row(number))
            );
        }
        assert!(reader.hits.get() < 10, "the block is copied once");
        assert!(reader.take_missed().is_empty());
        reader.cache.lock().forget((reader.owner, 0));
        reader.begin_repeatable();
        assert!(chapter.row(0).is_none() && !reader.take_missed().is_empty());
    }
}
