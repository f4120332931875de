//! A draft: the in-memory copy of a file, which grows while the file is written or read. The finished copy enters the
//! [cache](super::cache).
//!
//! The copy is in anonymous memory that is aligned for direct I/O. If a file is too large for the cache, only its
//! checksums are kept.
#![expect(unsafe_code, reason = "resizing a mapping has no safe form")]

use std::io;
use std::os::unix::fs::FileExt;

use memmap2::{Advice, MmapMut, RemapOptions};

use super::cache::{self, CachedFile, Origin, SPARE_BYTES, Stored};
use super::{Content, Mapping, Watch};
use crate::cipher::file::CHUNK_BYTES;

const HUGE_PAGE_BYTES: usize = *SPARE_BYTES.start();
/// The number of bytes that are read from the disk in one call.
const READ_BYTES: usize = 4 * CHUNK_BYTES;

/// The part of a file's content that has been written or read so far.
pub(crate) struct Draft {
    buffer: MmapMut,
    /// The number of bytes in the buffer. The next field is the number of those bytes that have been checksummed.
    filled: usize,
    summed: usize,
    /// The number of bytes at the start of the file that have been dropped from the buffer.
    dropped: usize,
    checksums: Vec<u32>,
}

/// Returns the size of the buffer for this many bytes. Large buffers consist of huge pages.
fn capacity_for(bytes: usize) -> usize {
    match bytes < HUGE_PAGE_BYTES / 2 {
        true => bytes.max(1).next_multiple_of(CHUNK_BYTES),
        false => bytes.next_multiple_of(HUGE_PAGE_BYTES),
    }
}

impl Draft {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            buffer: MmapMut::map_anon(CHUNK_BYTES)?,
            filled: 0,
            summed: 0,
            dropped: 0,
            checksums: Vec::new(),
        })
    }

    /// Reads a whole file, and calls `has_read` with the size of each part.
    pub(crate) fn read(file: &Stored, has_read: &mut dyn FnMut(u64)) -> io::Result<Self> {
        let length = match file {
            Stored::Plain(file) => file.metadata()?.len(),
            Stored::Encrypted(file) => file.bytes(),
        };
        let (mut draft, mut part, mut offset) = (Self::new()?, Vec::new(), 0);
        loop {
            let bytes = (length - offset).min(READ_BYTES as u64) as usize;
            match file {
                Stored::Plain(file) => {
                    part.resize(bytes, 0);
                    file.read_exact_at(&mut part, offset)?;
                }
                Stored::Encrypted(file) => part = file.read(offset, bytes)?,
            }
            offset += bytes as u64;
            draft.append(&[&part], offset == length)?;
            has_read(bytes as u64);
            if offset == length {
                return Ok(draft);
            }
        }
    }

    /// Appends the next piece of the file, given as slices, and returns the chunks that are now complete. After the
    /// last piece, the final chunk counts as complete even if it is short.
    pub(crate) fn append(
        &mut self,
        parts: &[impl AsRef<[u8]>],
        is_last: bool,
    ) -> io::Result<&[u8]> {
        let bytes: usize = parts.iter().map(|part| part.as_ref().len()).sum();
        if self.dropped + self.filled + bytes > cache::share_bytes() {
            self.buffer.copy_within(self.summed..self.filled, 0);
            self.dropped += self.summed;
            self.filled -= std::mem::take(&mut self.summed);
        }
        let end = self.filled + bytes;
        if end > self.buffer.len() {
            self.grow(capacity_for(end))?;
        }
        for part in parts.iter().map(AsRef::as_ref) {
            self.buffer[self.filled..][..part.len()].copy_from_slice(part);
            self.filled += part.len();
        }
        let complete = if is_last {
            end
        } else {
            end - end % CHUNK_BYTES
        };
        let chunks = &self.buffer[std::mem::replace(&mut self.summed, complete)..complete];
        self.checksums
            .extend(chunks.chunks(CHUNK_BYTES).map(crc32fast::hash));
        Ok(chunks)
    }

    /// Turns the complete draft into the mapping of `file`, which has the same content.
    pub(crate) fn finish(mut self, file: Stored, watch: &Watch) -> io::Result<Mapping> {
        self.resize(capacity_for(self.filled))?;
        let origin = Origin {
            file,
            bytes: self.dropped + self.filled,
            checksums: self.checksums,
            watch: Some(watch.clone()),
        };
        let copy = (self.dropped == 0).then_some(self.buffer);
        Ok(Mapping(Content::Cached(CachedFile::new(origin, copy)?)))
    }

    fn grow(&mut self, capacity: usize) -> io::Result<()> {
        if self.buffer.len() < HUGE_PAGE_BYTES && capacity >= HUGE_PAGE_BYTES {
            let mut large = cache::take_spare().map_or_else(|| MmapMut::map_anon(capacity), Ok)?;
            // Ignore errors: without huge pages the buffer is slower, but still works.
            let _ = large.advise(Advice::HugePage);
            large[..self.filled].copy_from_slice(&self.buffer[..self.filled]);
            self.buffer = large;
        }
        self.resize(capacity.max(self.buffer.len()))
    }

    fn resize(&mut self, capacity: usize) -> io::Result<()> {
        if capacity == self.buffer.len() {
            return Ok(());
        }
        // SAFETY: the mapping is anonymous, so all of it is accessible at any size, and nothing borrows it.
        unsafe { (self.buffer).remap(capacity, RemapOptions::new().may_move(true)) }
    }
}
