//! Numbered rows that grow without ever moving, in memory that the system backs with huge pages.
//!
//! Rows of accounts and transfers are reached at random. With pages of 4 KiB nearly every such access first walks the page
//! tables, which costs more than the access; pages of 2 MiB make that rare.
//!
//! - The first [`HEAD_BYTES`] of a table for which nothing was reserved are a list on the heap: a small group needs little
//!   memory and no system call. That list alone moves while it grows.
//! - Chunks are [`CHUNK_BYTES`] of anonymous memory, all but the first with a hint for huge pages; without them everything
//!   works the same, more slowly.
//! - A chunk is mapped when its first row is written, and its pages are committed as they are written.
//! - A row's address in a chunk stays the same. Rows are removed at the end. Whole chunks are released at the front and
//!   reused at the end, so that a table of constant size allocates nothing. As many are kept for that as were reserved,
//!   two at least; with a source of prefaulted chunks, all.
//! - A table may have a source of prefaulted chunks; while that is empty, chunks are mapped as without one.
//! - A table may have another source of chunks: mapped files, of which the system keeps the used parts in memory. If the
//!   source has none, anonymous memory is used.

mod chunk;

use core::ops::Range;
use std::sync::Arc;

use memmap2::{Advice, MmapMut};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use self::chunk::Chunk;

/// Bytes of a chunk after the first: four huge pages.
pub const CHUNK_BYTES: usize = 8 << 20;

/// Bytes of the list before the first chunk; the chunk's part for the same rows is never touched.
const HEAD_BYTES: usize = 128 << 10;

/// Chunks kept for use again, at least.
const SPARE_CHUNKS_MIN: usize = 2;

/// Where rows lie that need not stay in memory: gives this many bytes of zeroes, in a mapping that nothing else writes to,
/// or nothing if there is no room.
pub type ChunkSource = Arc<dyn Fn(usize) -> Option<MmapMut> + Send + Sync>;

/// Rows of type `T`, whose size is a power of two.
pub(crate) struct Pages<T> {
    /// The rows before `head_rows`.
    head: Vec<T>,
    /// As many rows are in the list, or will be.
    head_rows: usize,
    source: Option<ChunkSource>,
    prefaulted: Option<ChunkSource>,
    chunks: Vec<Chunk<T>>,
    /// Released chunks at the front.
    given_up: usize,
    /// Released chunks for reuse.
    spare: Vec<Chunk<T>>,
    /// Chunks that are not returned to the system, in use or spare.
    kept: usize,
    /// The first row that is here.
    start: usize,
    len: usize,
}

impl<T: FromBytes + IntoBytes + Immutable + KnownLayout> Pages<T> {
    /// Rows of a chunk.
    const CHUNK: usize = CHUNK_BYTES / size_of::<T>();

    pub(crate) const fn new() -> Self {
        const { assert!(size_of::<T>().is_power_of_two() && align_of::<T>() <= 4096) };
        Self {
            head: Vec::new(),
            head_rows: HEAD_BYTES / size_of::<T>(),
            source: None,
            prefaulted: None,
            chunks: Vec::new(),
            given_up: 0,
            spare: Vec::new(),
            kept: SPARE_CHUNKS_MIN,
            start: 0,
            len: 0,
        }
    }

    /// Chunks come from there from now on.
    pub(crate) fn draw_from(&mut self, source: ChunkSource) {
        self.source = Some(source);
        if self.len == 0 {
            self.head_rows = 0;
        }
    }

    /// Takes chunks from there as long as it has some. With a prefaulted the number of waiting rows is limited, so all chunks
    /// are kept for reuse.
    pub(crate) fn draw_on(&mut self, prefaulted: ChunkSource) {
        self.prefaulted = Some(prefaulted);
        self.kept = usize::MAX;
    }

    /// Prefetches these rows, without waiting for them.
    pub(crate) fn fetch(&self, rows: Range<usize>) {
        // Rows of the list are in memory.
        let first = rows.start.max(self.start).max(self.head_rows);
        let (mut next, end) = (first, rows.end.min(self.len));
        while next < end {
            let chunk = next / Self::CHUNK;
            let until = end.min((chunk + 1) * Self::CHUNK);
            let (start, bytes) = (next % Self::CHUNK, (until - next) * size_of::<T>());
            let chunk = self.chunks[chunk - self.given_up].map();
            // Only a hint: without it the first access waits.
            #[cfg(target_os = "linux")]
            let _ = chunk.advise_range(Advice::WillNeed, start * size_of::<T>(), bytes);
            next = until;
        }
    }

    /// Begins with row `row`; earlier rows are never accessed.
    pub(crate) fn start_at(&mut self, row: usize) {
        let (source, prefaulted) = (self.source.take(), self.prefaulted.take());
        *self = Self::new();
        if row > 0 || source.is_some() {
            self.head_rows = 0;
        }
        self.source = source;
        if let Some(prefaulted) = prefaulted {
            self.draw_on(prefaulted);
        }
        self.given_up = row / Self::CHUNK;
        self.start = row;
        self.len = row;
    }

    /// Releases rows before `row`, as far as they fill whole chunks.
    pub(crate) fn release_before(&mut self, row: usize) {
        let chunks = (row.min(self.len) / Self::CHUNK).saturating_sub(self.given_up);
        let used = self.chunks.len() - chunks + self.spare.len();
        let kept = SPARE_CHUNKS_MIN
            .saturating_sub(self.spare.len())
            .max(self.kept.saturating_sub(used));
        self.spare.extend(self.chunks.drain(..chunks).take(kept));
        self.given_up += chunks;
        if self.given_up > 0 {
            (self.head, self.head_rows) = (Vec::new(), 0);
        }
        self.start = self.start.max(self.given_up * Self::CHUNK);
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The row with this number; panics if there is none, since numbers come from the tables alone.
    #[inline(always)]
    pub(crate) fn get(&self, row: usize) -> &T {
        if row < self.head_rows {
            return &self.head[row];
        }
        &self.chunks[row / Self::CHUNK - self.given_up].rows()[row % Self::CHUNK]
    }

    /// These rows, if they lie together.
    pub(crate) fn contiguous(&self, rows: Range<usize>) -> Option<&[T]> {
        if rows.start < self.head_rows {
            return self.head.get(rows);
        }
        let start = rows.start % Self::CHUNK;
        let chunk = &self.chunks[rows.start / Self::CHUNK - self.given_up];
        chunk.rows().get(start..start + rows.len())
    }

    #[inline(always)]
    pub(crate) fn get_mut(&mut self, row: usize) -> &mut T {
        if row < self.head_rows {
            return &mut self.head[row];
        }
        &mut self.chunks[row / Self::CHUNK - self.given_up].rows_mut()[row % Self::CHUNK]
    }

    #[inline(always)]
    pub(crate) fn push(&mut self, row: T) {
        *self.add() = row;
    }

    /// Room for one more row, with any content.
    #[inline(always)]
    pub(crate) fn add(&mut self) -> &mut T {
        let row = self.len;
        if row < self.head_rows || row / Self::CHUNK == self.given_up + self.chunks.len() {
            self.grow();
        }
        self.len = row + 1;
        self.get_mut(row)
    }

    #[cold]
    fn grow(&mut self) {
        if self.len < self.head_rows {
            self.head.push(T::new_zeroed());
        } else {
            self.add_chunk();
        }
    }

    fn add_chunk(&mut self) {
        let chunk = self.spare.pop();
        let chunk = chunk.unwrap_or_else(|| Chunk::of(self.map_chunk()));
        self.chunks.push(chunk);
    }

    /// Like every allocation here it stops the process if there is no memory at all.
    fn map_chunk(&self) -> MmapMut {
        let elsewhere = self.source.as_ref().and_then(|source| source(CHUNK_BYTES));
        if let Some(chunk) = elsewhere {
            #[cfg(target_os = "linux")]
            // Only a hint: without it the system also reads neighbouring pages.
            let _ = chunk.advise(Advice::Random);
            return chunk;
        }
        if let Some(chunk) = self
            .prefaulted
            .as_ref()
            .and_then(|ready| ready(CHUNK_BYTES))
        {
            return chunk;
        }
        let chunk =
            MmapMut::map_anon(CHUNK_BYTES).expect("the system has memory for one more chunk");
        #[cfg(target_os = "linux")]
        if self.given_up + self.chunks.len() > 0 {
            // Only a hint: without it pages are small.
            let _ = chunk.advise(Advice::HugePage);
        }
        chunk
    }

    /// Prefaults the memory of the first `rows` rows. As much stays ready when rows are released at the front.
    pub(crate) fn reserve(&mut self, rows: usize) {
        self.kept = self.kept.max(rows.div_ceil(Self::CHUNK));
        if rows <= self.head_rows {
            self.head
                .reserve_exact(rows.saturating_sub(self.head.len()));
            return;
        }
        if self.len == 0 {
            self.head_rows = 0;
        }
        while (self.given_up + self.chunks.len()) * Self::CHUNK < rows {
            self.add_chunk();
            #[cfg(target_os = "linux")]
            if let Some(chunk) = self.chunks.last() {
                // Only a hint: without it pages are touched when they are written.
                let _ = chunk.map().advise(Advice::PopulateWrite);
            }
        }
    }

    /// Takes back the newest row.
    pub(crate) fn pop(&mut self) -> Option<T>
    where
        T: Copy,
    {
        let last = *self.last()?;
        self.len -= 1;
        if self.len < self.head_rows {
            self.head.pop();
        }
        Some(last)
    }

    /// The newest row, unless it was released.
    pub(crate) fn last(&self) -> Option<&T> {
        (self.len > self.start).then(|| self.get(self.len - 1))
    }

    /// The number of the first row from `start` on for which `before` is false. All rows for which it is true must come
    /// first.
    pub(crate) fn partition_point(&self, start: usize, before: impl Fn(&T) -> bool) -> usize {
        let (mut low, mut high) = (start, self.len);
        while low < high {
            let middle = usize::midpoint(low, high);
            if before(self.get(middle)) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    /// Bytes that the rows occupy; pages of a chunk that were not reached yet are not counted.
    pub(crate) fn bytes(&self) -> usize {
        (self.len - self.start) * size_of::<T>() + self.spare.len() * CHUNK_BYTES
    }
}

#[cfg(test)]
mod tests;
