//! Reads the sections and the indexes of a tier-0 chapter through the page cache.
//!
//! On a cache miss, every method returns nothing; see [`crate::volumes::reader`].

use core::ops::Range;
use std::sync::Arc;

use rows::SLACK;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, IntoBytes};

use crate::chapter::Footer;
use crate::chapter::hash_index::Shape;
use crate::chapter::key::Key;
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

const ENTRY_BYTES: usize = size_of::<U32>();

/// The positions of the sections in a footer.
const IDS: usize = 3;
const FIELDS: usize = 4;

/// The sections up to and including the one at this position are often read sequentially.
const LAST_SEQUENTIAL: usize = 1;

/// The block of rows that a reader has used last, if the row format has blocks.
#[derive(Default)]
pub struct LastBlock {
    /// The block's file and number.
    pub key: Option<(u64, usize)>,
    /// The row that was read last.
    pub nth: usize,
    /// How often the reader has moved on to another row of the block.
    pub moves: usize,
    /// A copy of the block's bytes, which is empty if none is kept.
    pub bytes: Vec<u8>,
}

/// A chapter (an immutable file of rows) that belongs to old history.
pub struct OldChapter<'a> {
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

    /// Returns the number of the chapter's file.
    #[inline]
    pub fn file(&self) -> u64 {
        self.head.chapters[self.child].file.get()
    }

    /// Returns the reader through which the chapter is read.
    pub const fn reader(&self) -> &'a Reader {
        self.reader
    }

    /// Returns the chapter's footer. It comes from the volume's head file, so it causes no cache
    /// miss.
    #[inline]
    pub fn footer(&self) -> &Footer {
        &self.head.chapters[self.child].footer
    }

    /// Returns the numbers of the chapter's rows.
    #[inline]
    pub fn rows(&self) -> Range<usize> {
        self.reader.rows_of(self.head.volume.child(self.child))
    }

    const fn shape(&self) -> Shape {
        Shape {
            position_bits: self.reader.row_bits,
        }
    }

    /// Returns the length of a section.
    #[inline]
    pub fn section_bytes(&self, section: usize) -> usize {
        self.footer().sections[section].bytes.get() as usize
    }

    /// Returns a copy of a part of a section.
    #[inline]
    pub fn bytes(&self, section: usize, part: Range<usize>) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        let (size, take) = (part.len(), &mut bytes);
        self.pieces(section, part, |piece| {
            take.reserve_exact(size + SLACK - take.len());
            take.extend_from_slice(piece);
        })?;
        Some(bytes)
    }

    /// Fills a buffer with the bytes of a section from this offset on.
    #[inline]
    pub fn fill(&self, section: usize, offset: usize, buffer: &mut [u8]) -> Option<()> {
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
                let is_in_order = section <= LAST_SEQUENTIAL && is_cached(1) && is_cached(2);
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

    /// Reads two adjacent values from a table of offsets, and returns the range between them. The
    /// range of the table's last value ends at `end`.
    #[inline]
    pub fn between(
        &self,
        section: usize,
        table: usize,
        at: usize,
        end: usize,
    ) -> Option<Range<usize>> {
        let first = table + at * size_of::<U32>();
        if first + size_of::<[U32; 2]>() > self.section_bytes(section) {
            return Some(self.number::<U32>(section, first)?.get() as usize..end);
        }
        let [start, end] = self.number::<[U32; 2]>(section, first)?;
        Some(start.get() as usize..end.get() as usize)
    }

    /// Returns whether a part of a section can be read without a miss.
    #[inline]
    pub fn is_cached(&self, section: usize, part: &Range<usize>) -> bool {
        let start = self.footer().sections[section].offset.get() as usize;
        let mut pages = (start + part.start) / PAGE_BYTES..(start + part.end).div_ceil(PAGE_BYTES);
        let cache = self.reader.cache.lock();
        let file = cache.get((self.reader.owner, self.head.chapters[self.child].file.get()));
        file.is_some_and(|file| pages.all(|number| file.page(number).is_some()))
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

    /// Returns the numbers of the rows whose ids have this key, in the order of the ids.
    pub fn rows_with_id(&self, key: Key) -> Option<Vec<usize>> {
        self.listed(IDS, self.group(IDS, key)?, key)
    }

    /// Returns the numbers of the rows among `rows` that may have a field's value, in order.
    pub fn rows_with(&self, key: Key, rows: Range<usize>) -> Vec<usize> {
        let group = self.group(FIELDS, key);
        let listed = group.and_then(|group| self.listed(FIELDS, group, key));
        let mut listed = listed.unwrap_or_default();
        listed.retain(|row| rows.contains(row));
        listed
    }

    /// Acts as [`Self::rows_with`], but takes bounded time. If many rows have the value, it shortens
    /// `rows` to those that come first in the given direction. `rows` must lie within the chapter.
    pub fn next_rows_with(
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
}

#[cfg(feature = "testing")]
impl<'a> OldChapter<'a> {
    /// Returns the first chapter of a history, with this footer and content. Only the given pages are cached.
    pub fn with_pages(
        reader: &'a Reader,
        footer: Footer,
        bytes: &[u8],
        pages: impl IntoIterator<Item = usize>,
    ) -> Self {
        use zerocopy::FromZeros;

        use crate::volumes::head::{ChapterEntry, Summary};
        use crate::volumes::names::Volume;

        for number in pages {
            let page = bytes.chunks(PAGE_BYTES).nth(number).unwrap_or_default();
            reader
                .cache
                .lock()
                .put((reader.owner, 0), number, page.to_vec());
        }
        let entry = ChapterEntry {
            bytes: (bytes.len() as u64).into(),
            footer,
            ..ChapterEntry::new_zeroed()
        };
        let head = Head {
            volume: Volume::new(1, 0),
            summary: Summary::new_zeroed(),
            children: Vec::new(),
            chapters: vec![entry],
            checksums: Vec::new(),
        };
        Self::new(reader, Arc::new(head), 0)
    }

    /// Drops the chapter's pages from the cache.
    pub fn forget_pages(&self) {
        (self.reader.cache.lock()).forget((self.reader.owner, self.file()));
    }
}
