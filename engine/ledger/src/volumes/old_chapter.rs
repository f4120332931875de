//! Reads the rows and the balances of a chapter of old history through the page cache.
//!
//! Every method returns nothing if a page is not in the cache; see [`journal::volumes::reader`].

use core::ops::Range;

use journal::chapter::CHAPTER_VERSION;
use journal::volumes::old_chapter::{LastBlock, OldChapter};
use rows::{Block, HEADER_BYTES, ROW_BYTES, SLACK};
use zerocopy::FromBytes;

use crate::chapter::balance_stream::{self, STRIDE};
use crate::chapter::balances::Both;
use crate::chapter::event_row::EventRow;
use crate::chapter::find_blocks::{Field, Key};
use crate::chapter::packed_rows::{PackedRows, block_rows};

/// After this many single reads from one block, the whole block is copied. A lookup by id stays below this number,
/// because it reads only its row and perhaps the next one.
const ROWS_BEFORE_COPY: usize = 2;

/// The positions of the sections in a footer.
const ROWS: usize = 0;
const BALANCES: usize = 1;
const BALANCE_STARTS: usize = 2;

/// The reads of an old chapter that depend on the ledger's row format.
pub(crate) trait OldEvents {
    /// Returns the row with this number, which must be one of the chapter's.
    fn row(&self, row: usize) -> Option<EventRow>;

    /// Passes the first of these rows to `take`, and then as many of the following rows as can be read without loading
    /// another page.
    fn read(&self, rows: Range<usize>, take: impl FnMut(&EventRow));

    /// Returns the balances of both accounts after the row with this number.
    fn balances(&self, row: usize) -> Option<Both>;

    /// Appends the balances after this row, and those of the following rows that are stored together with it.
    fn balances_from(&self, row: usize, balances: &mut Vec<Both>);

    /// Returns, in order, the blocks that may contain at least one key from each list in `conditions`.
    fn blocks_with(&self, conditions: &[Vec<Key>]) -> Vec<Range<usize>>;

    /// Returns the number and the content of the row with this id.
    fn find_id(&self, id: u128) -> Option<(usize, EventRow)>;

    /// Returns the number of the first row whose timestamp is at least `timestamp`.
    fn first_since(&self, timestamp: u64) -> usize;
}

impl OldEvents for OldChapter<'_> {
    fn row(&self, row: usize) -> Option<EventRow> {
        row_of_block(self, row, ROWS_BEFORE_COPY)
    }

    fn read(&self, rows: Range<usize>, mut take: impl FnMut(&EventRow)) {
        let earlier = if rows.len() > 1 { 1 } else { ROWS_BEFORE_COPY };
        let Some(first) = row_of_block(self, rows.start, earlier) else {
            return;
        };
        take(&first);
        let (position, count) = (
            rows.start - self.rows().start,
            block_rows(self.reader().row_bits()),
        );
        let LastBlock { key, bytes, .. } = &*self.reader().block.borrow();
        let is_copied = *key == Some((self.file(), position / count));
        if let Some(block) = is_copied.then(|| Block::parse(bytes, count)).flatten() {
            for nth in (position % count..count).take(rows.len()).skip(1) {
                take(&EventRow::of_bytes(block.row(nth)));
            }
        }
    }

    fn balances(&self, row: usize) -> Option<Both> {
        let position = row - self.rows().start;
        balance_stream::read(
            position % STRIDE,
            &balances_around(self, position)?,
            &[0; 4],
        )
    }

    fn balances_from(&self, row: usize, balances: &mut Vec<Both>) {
        let position = row - self.rows().start;
        let stride = balances_around(self, position).unwrap_or_default();
        let decoded = balance_stream::read_from(position % STRIDE, &stride, &[0; 4]);
        balances.extend(decoded.into_iter().flatten());
    }

    fn blocks_with(&self, conditions: &[Vec<Key>]) -> Vec<Range<usize>> {
        let size = block_rows(self.reader().row_bits());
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

    fn find_id(&self, id: u128) -> Option<(usize, EventRow)> {
        // Entries with equal hashes are sorted by id.
        let key = Key::new(Field::Id, id);
        let mut rows = &self.rows_with_id(key)?[..];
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

    fn first_since(&self, timestamp: u64) -> usize {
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

/// Acts as [`OldEvents::row`]. `earlier` is the number of rows that the reader has just read from the same block. If
/// there are enough of them, the whole block is copied.
fn row_of_block(chapter: &OldChapter<'_>, row: usize, earlier: usize) -> Option<EventRow> {
    let (position, row_bits) = (row - chapter.rows().start, chapter.reader().row_bits());
    if chapter.footer().version != CHAPTER_VERSION {
        let bytes = chapter.bytes(ROWS, position * ROW_BYTES..(position + 1) * ROW_BYTES)?;
        return EventRow::read_from_bytes(&bytes).ok();
    }
    let rows = block_rows(row_bits);
    let (number, nth) = (position / rows, position % rows);
    let key = Some((chapter.file(), number));
    let last = &mut *chapter.reader().block.borrow_mut();
    if core::mem::replace(&mut last.key, key) != key {
        last.bytes.clear();
        (last.nth, last.moves) = (nth, 0);
    }
    last.moves += usize::from(core::mem::replace(&mut last.nth, nth) != nth);
    let (is_worthwhile, bytes) = (last.moves >= earlier, &mut last.bytes);
    if bytes.is_empty() {
        let block = block_range(chapter, number)?;
        // Copy the block only if all its pages are cached, so that one row never waits for the pages of other rows.
        if !(is_worthwhile && chapter.is_cached(ROWS, &block)) {
            return single_row(chapter, block, nth);
        }
        *bytes = chapter.bytes(ROWS, block)?;
        bytes.extend_from_slice(&[0; SLACK]);
    }
    Some(EventRow::of_bytes(Block::parse(bytes, rows)?.row(nth)))
}

/// Returns the part of the section of rows that holds this packed block.
fn block_range(chapter: &OldChapter<'_>, number: usize) -> Option<Range<usize>> {
    let table_bytes = PackedRows::starts_bytes(chapter.reader().row_bits());
    let table = chapter.section_bytes(ROWS).checked_sub(table_bytes)?;
    chapter.between(ROWS, table, number, table)
}

/// Returns one row of a packed block, and reads only that row and the block's header.
fn single_row(chapter: &OldChapter<'_>, block: Range<usize>, nth: usize) -> Option<EventRow> {
    let stride = block.len().checked_sub(HEADER_BYTES)? / block_rows(chapter.reader().row_bits());
    let mut bytes = [0; HEADER_BYTES + ROW_BYTES + SLACK];
    let (header, rest) = bytes.split_at_mut(HEADER_BYTES);
    // Both parts are requested before either is used, so that their pages are loaded together.
    let header = chapter.fill(ROWS, block.start, header);
    let offset = block.start + HEADER_BYTES + nth * stride;
    chapter
        .fill(ROWS, offset, rest[..ROW_BYTES].get_mut(..stride)?)
        .and(header)?;
    Some(EventRow::of_bytes(Block::parse(&bytes, 1)?.row(0)))
}

/// Returns the encoded balances of the run of rows that contains this position. A run is the rows between two entries
/// of the offset table.
fn balances_around(chapter: &OldChapter<'_>, position: usize) -> Option<Vec<u8>> {
    let end = chapter.section_bytes(BALANCES);
    chapter.bytes(
        BALANCES,
        chapter.between(BALANCE_STARTS, 0, position / STRIDE, end)?,
    )
}

#[cfg(test)]
mod tests {
    use journal::PageCache;
    use journal::chapter::{Footer, Section};
    use journal::volumes::reader::Reader;
    use rows::{BLOCK_ROWS, Row};
    use zerocopy::FromZeros;

    use super::*;

    fn row(number: usize) -> Row {
        [number as u8; ROW_BYTES]
    }

    fn reader() -> Reader {
        Reader::new(PageCache::new(0), BLOCK_ROWS.ilog2())
    }

    /// Returns a chapter with one block of 17 pages. Only the given pages are cached.
    fn chapter(reader: &Reader, pages: impl IntoIterator<Item = usize>) -> OldChapter<'_> {
        let mut bytes = Vec::new();
        rows::pack(&Vec::from_iter((0..BLOCK_ROWS).map(row)), &mut bytes);
        bytes.extend_from_slice(&0_u32.to_le_bytes());
        let mut footer = Footer::new_zeroed();
        footer.version = CHAPTER_VERSION.into();
        footer.sections[ROWS] = Section::between(0, bytes.len() as u64);
        OldChapter::with_pages(reader, footer, &bytes, pages)
    }

    #[test]
    fn a_row_needs_only_its_own_page_the_header_of_its_block_and_the_offsets() {
        let reader = reader();
        let chapter = chapter(&reader, [0, 3, 16]);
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
        let reader = reader();
        let chapter = chapter(&reader, 0..17);
        for (wanted, given) in [(7..64, 7..8), (8..64, 8..64), (500..600, 500..BLOCK_ROWS)] {
            let mut read = Vec::new();
            chapter.read(wanted, |event| read.push(event.to_bytes()));
            assert_eq!(read, Vec::from_iter(given.map(row)));
        }
    }

    #[test]
    fn a_lookup_that_reads_its_row_again_and_tries_the_next_copies_no_block() {
        let reader = reader();
        let chapter = chapter(&reader, 0..17);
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
        let reader = reader();
        let chapter = chapter(&reader, 0..17);
        for number in 0..BLOCK_ROWS {
            assert_eq!(
                chapter.row(number).map(|it| it.to_bytes()),
                Some(row(number))
            );
        }
        assert!(reader.hits() < 10, "the block is copied once");
        assert!(reader.take_missed().is_empty());
        chapter.forget_pages();
        reader.begin_repeatable();
        assert!(chapter.row(0).is_none() && !reader.take_missed().is_empty());
    }
}
