//! A growable array of rows that grows without long copies, in memory that is backed by huge pages.
//!
//! Accounts and transfers are accessed at random. With 4 KiB pages nearly every access misses the
//! TLB, which costs more than the access itself. Pages of 2 MiB make such misses rare.
//!
//! - Unless memory was reserved, a table of up to [`HEAD_BYTES`] is an ordinary `Vec`, so a
//!   small group needs little memory and no system call.
//! - The rows of a larger table are in chunks of [`CHUNK_BYTES`] of anonymous memory. Huge pages are requested for all
//!   memory after the table's first [`HUGE_PAGE_BYTES`]. Without huge pages the table still works, only more slowly.
//! - A chunk is mapped when its first row is written, and its pages are committed as they are
//!   written.
//! - Single rows are removed only at the end. Complete chunks are freed at the front and reused at
//!   the end, so a table of constant size allocates nothing.
//! - The table keeps as many chunks for reuse as were reserved, and at least two. With a source of
//!   prefaulted chunks it keeps all of them.
//! - A table may take its chunks from a source of prefaulted memory, or from memory-mapped spill
//!   files that the operating system pages in and out. If the source is empty, the table maps
//!   anonymous memory.
//! - Finished rows can be lent to another thread. A freed chunk is not reused while it has lent rows.

mod chunk;

use core::ops::Range;
use std::sync::Arc;

use memmap2::{Advice, MmapMut};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use self::chunk::Chunk;

/// The size of a chunk in bytes, which is four huge pages.
pub const CHUNK_BYTES: usize = 8 << 20;

const HUGE_PAGE_BYTES: usize = CHUNK_BYTES / 4;

/// The size in bytes of the `Vec` that holds a small table.
const HEAD_BYTES: usize = 128 << 10;

/// The minimum number of freed chunks that are kept for reuse.
const SPARE_CHUNKS_MIN: usize = 2;

/// A provider of memory for rows, such as spill files or prefaulted chunks. It returns a zeroed
/// mapping of the requested size that nothing else writes to, or `None` if it has no space.
pub type ChunkSource = Arc<dyn Fn(usize) -> Option<MmapMut> + Send + Sync>;

/// Consecutive rows that a table has lent. Any thread may read them, even if the table grows or is dropped.
pub(crate) type Loan<T> = Box<dyn AsRef<[T]> + Send + Sync>;

/// A growable array of rows of type `T`, whose size must be a power of two.
pub(crate) struct Pages<T> {
    /// The rows of a table that has no chunks yet.
    head: Vec<T>,
    /// The number of rows that fit into `head`, or 0 if the rows are in chunks.
    head_rows: usize,
    source: Option<ChunkSource>,
    prefaulted: Option<ChunkSource>,
    chunks: Vec<Chunk<T>>,
    /// The number of chunks that have been freed at the front.
    given_up: usize,
    /// Freed chunks that are kept for reuse.
    spare: Vec<Chunk<T>>,
    /// The number of chunks, in use or spare, that the table keeps instead of returning them to the
    /// operating system.
    kept: usize,
    /// The number of the first row that is still stored.
    start: usize,
    len: usize,
}

impl<T: FromBytes + IntoBytes + Immutable + KnownLayout> Pages<T> {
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

    /// Returns an empty table that takes its chunks from the same spill files, if there are any.
    pub(crate) fn another(&self) -> Self {
        let mut other = Self::new();
        self.source
            .iter()
            .for_each(|source| other.draw_from(Arc::clone(source)));
        other
    }

    /// Allocates all further chunks from `source`, which provides memory-mapped spill files.
    pub(crate) fn draw_from(&mut self, source: ChunkSource) {
        self.source = Some(source);
        if self.len == 0 {
            self.head_rows = 0;
        }
    }

    /// Allocates chunks from `prefaulted` whenever it has some. All freed chunks are kept for
    /// reuse, because the number of rows in memory is bounded when such a source is used.
    pub(crate) fn draw_on(&mut self, prefaulted: ChunkSource) {
        self.prefaulted = Some(prefaulted);
        self.kept = usize::MAX;
    }

    /// Asks the operating system to page in these rows, without waiting for them.
    pub(crate) fn fetch(&self, rows: Range<usize>) {
        // The rows in `head` are always in memory.
        let first = rows.start.max(self.start).max(self.head_rows);
        let (mut next, end) = (first, rows.end.min(self.len));
        while next < end {
            let chunk = next / Self::CHUNK;
            let until = end.min((chunk + 1) * Self::CHUNK);
            let (start, bytes) = (next % Self::CHUNK, (until - next) * size_of::<T>());
            let chunk = self.chunks[chunk - self.given_up].map();
            // A failure is harmless: the first access then waits for the page.
            #[cfg(target_os = "linux")]
            let _ = chunk.advise_range(Advice::WillNeed, start * size_of::<T>(), bytes);
            next = until;
        }
    }

    /// Empties the table and makes `row` the number of its next row. Earlier rows must never be
    /// accessed.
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

    /// Frees the chunks that lie entirely before `row`.
    pub(crate) fn release_before(&mut self, row: usize) {
        let chunks = (row.min(self.len) / Self::CHUNK).saturating_sub(self.given_up);
        let used = self.chunks.len() - chunks + self.spare.len();
        let kept = SPARE_CHUNKS_MIN
            .saturating_sub(self.spare.len())
            .max(self.kept.saturating_sub(used));
        self.spare.extend(self.chunks.drain(..chunks).take(kept));
        self.given_up += chunks;
        self.start = self.start.max(self.given_up * Self::CHUNK);
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns the row with this number. It panics if the row is not stored, which would be a bug
    /// because row numbers never come from clients.
    #[inline(always)]
    pub(crate) fn get(&self, row: usize) -> &T {
        if row < self.head_rows {
            return &self.head[row];
        }
        &self.chunks[row / Self::CHUNK - self.given_up].rows()[row % Self::CHUNK]
    }

    /// Returns stored rows that lie in one chunk.
    #[inline]
    pub(crate) fn slice(&self, rows: Range<usize>) -> &[T] {
        assert!(rows.end <= self.len, "only stored rows are read");
        if rows.is_empty() {
            return &[];
        }
        if rows.start < self.head_rows {
            return &self.head[rows];
        }
        let chunk = self.chunks[rows.start / Self::CHUNK - self.given_up].rows();
        &chunk[rows.start % Self::CHUNK..][..rows.len()]
    }

    /// Lends rows that lie in one chunk. Neither they nor earlier rows may be changed afterwards.
    pub(crate) fn lend(&mut self, rows: Range<usize>) -> Loan<T>
    where
        T: Copy + Send + Sync + 'static,
    {
        assert!(rows.end <= self.len, "only stored rows are lent");
        if rows.start < self.head_rows {
            // These few rows move when the table grows, so the borrower gets a copy.
            return Box::new(self.head[rows].to_vec());
        }
        let start = rows.start % Self::CHUNK;
        let chunk = &mut self.chunks[rows.start / Self::CHUNK - self.given_up];
        Box::new(chunk.lend(start..start + rows.len()))
    }

    #[inline(always)]
    pub(crate) fn get_mut(&mut self, row: usize) -> &mut T {
        if row < self.head_rows {
            return &mut self.head[row];
        }
        &mut self.chunks[row / Self::CHUNK - self.given_up].rows_mut(row % Self::CHUNK)[0]
    }

    /// Returns two rows for writing, or `None` if they are the same.
    #[inline(always)]
    pub(crate) fn two_mut(&mut self, one: usize, other: usize) -> Option<(&mut T, &mut T)> {
        if self.head_rows > 0 {
            return self
                .head
                .get_disjoint_mut([one, other])
                .ok()
                .map(Into::into);
        }
        let chunks = [
            one / Self::CHUNK - self.given_up,
            other / Self::CHUNK - self.given_up,
        ];
        let indexes = [one % Self::CHUNK, other % Self::CHUNK];
        if chunks[0] == chunks[1] {
            return self.chunks[chunks[0]]
                .rows_mut(0)
                .get_disjoint_mut(indexes)
                .ok()
                .map(Into::into);
        }
        let [one, other] = self.chunks.get_disjoint_mut(chunks).ok()?;
        Some((
            &mut one.rows_mut(indexes[0])[0],
            &mut other.rows_mut(indexes[1])[0],
        ))
    }

    /// Returns unused memory for prefetching: from `skipped` rows past the table's end up to the
    /// end of that chunk. It is empty if the chunk is not mapped.
    #[inline(always)]
    pub(crate) fn upcoming(&self, skipped: usize) -> &[T] {
        let row = self.len + skipped;
        let chunk = self.chunks.get(row / Self::CHUNK - self.given_up);
        chunk.map_or(&[], |chunk| &chunk.rows()[row % Self::CHUNK..])
    }

    /// Returns the unused memory after the last row for writing. It has room for at least `wanted` rows, unless the
    /// chunk ends earlier. The next call must be [`Self::extend`].
    #[inline(always)]
    pub(crate) fn unused(&mut self, wanted: usize) -> &mut [T] {
        let row = self.len;
        if row < self.head_rows {
            (self.head).resize_with(self.head_rows.min(row + wanted), T::new_zeroed);
            return &mut self.head[row..];
        }
        if row / Self::CHUNK == self.given_up + self.chunks.len() {
            self.grow();
        }
        self.chunks[row / Self::CHUNK - self.given_up].rows_mut(row % Self::CHUNK)
    }

    /// Appends the first `count` rows that [`Self::unused`] has returned.
    #[inline(always)]
    pub(crate) fn extend(&mut self, count: usize) {
        self.len += count;
        self.head.truncate(self.len);
    }

    #[inline(always)]
    pub(crate) fn push(&mut self, row: T) {
        *self.add() = row;
    }

    /// Appends a row with unspecified content and returns it for writing.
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
        let free = self.spare.iter_mut().rposition(Chunk::take_back);
        let chunk = free.map(|free| self.spare.remove(free));
        let mut chunk = chunk.unwrap_or_else(|| Chunk::of(self.map_chunk()));
        // Move the rows of `head` into the chunk. With rows in both places, random accesses would
        // often mispredict the branch between them.
        let head = core::mem::take(&mut self.head);
        chunk.rows_mut(0)[..head.len()]
            .as_mut_bytes()
            .copy_from_slice(head.as_bytes());
        self.head_rows = 0;
        self.chunks.push(chunk);
    }

    /// Maps a new chunk, preferably from one of the sources. Like any other allocation, it panics
    /// if the system is out of memory.
    fn map_chunk(&self) -> MmapMut {
        let elsewhere = self.source.as_ref().and_then(|source| source(CHUNK_BYTES));
        if let Some(chunk) = elsewhere {
            #[cfg(target_os = "linux")]
            // This disables read-ahead. A failure is harmless: the system then also reads
            // neighbouring pages.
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
        {
            let start = HUGE_PAGE_BYTES * usize::from(self.given_up + self.chunks.len() == 0);
            // A failure is harmless: the chunk then uses ordinary pages.
            let _ = chunk.advise_range(Advice::HugePage, start, CHUNK_BYTES - start);
        }
        chunk
    }

    /// Prefaults the memory for the first `rows` rows. The table keeps that much memory for reuse
    /// when it frees rows at the front.
    pub(crate) fn reserve(&mut self, rows: usize) {
        self.kept = self.kept.max(rows.div_ceil(Self::CHUNK));
        if rows <= self.head_rows {
            self.head
                .reserve_exact(rows.saturating_sub(self.head.len()));
            return;
        }
        while (self.given_up + self.chunks.len()) * Self::CHUNK < rows {
            self.add_chunk();
            #[cfg(target_os = "linux")]
            if let Some(chunk) = self.chunks.last() {
                // A failure is harmless: each page is then faulted in when it is first written.
                let _ = chunk.map().advise(Advice::PopulateWrite);
            }
        }
    }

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

    /// Returns the newest row, unless the table is empty or that row was freed.
    pub(crate) fn last(&self) -> Option<&T> {
        (self.len > self.start).then(|| self.get(self.len - 1))
    }

    /// Returns the first row at or after `start` for which `before` is false, by binary search. All
    /// rows for which it is true must come first.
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

    /// Returns the bytes of memory that the rows and the spare chunks use. The unwritten rest of
    /// the last chunk is not counted.
    pub(crate) fn bytes(&self) -> usize {
        (self.len - self.start) * size_of::<T>() + self.spare.len() * CHUNK_BYTES
    }
}

#[cfg(test)]
mod tests;
