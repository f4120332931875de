//! A cache of verified in-memory copies of files, with one size limit for the whole process.
//!
//! A chapter (a finished part of a group's state) enters the cache as a whole. Its copy is the buffer from which it was
//! written or into which it was read, so its readers do not touch the disk. If the cache is full, it evicts the oldest
//! copy. From then on, that file is *paged in*: its chunks are read on demand. Snapshots and sealed segments are always
//! paged in if they are encrypted.
//!
//! To evict a range, the cache maps an empty file at its addresses, so that an access raises SIGBUS.
//! The handler reads the chunk into new memory, verifies it, and moves that memory to the chunk's
//! address atomically.
//!
//! - Every thread always reads the same bytes at an address. The only exception is a chunk that the disk no longer
//!   returns intact. Such a chunk reads as zeros, and the file's [`Watch`] is notified before any thread sees the
//!   zeros.
//! - The handler may take the cache's lock, because no code that holds the lock reads a copy. The
//!   handler allocates nothing.
//! - Accesses by the kernel raise no signal, so a system call that is given evicted bytes fails with
//!   `EFAULT`. Copy the bytes first.
#![expect(unsafe_code, reason = "mappings have no safe form")]

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::ptr::null_mut;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use libc::c_void;
use memmap2::{MmapMut, MmapOptions};
use rustix::fs::{MemfdFlags, memfd_create};

use super::{Watch, handler};
use crate::cipher::file::{CHUNK_BYTES, Decryptor, damaged};

/// The number of chunks that the cache may always hold, so that every thread makes progress.
const CHUNKS_MIN: usize = 64;
/// The maximum number of chunks in the cache, which is 64 GiB.
const CHUNKS_MAX: usize = 1 << 20;
/// The usual `vm.max_map_count`.
const MAPPINGS_USUAL: usize = 65_530;
/// The number of buffers that are kept for reuse, because page faults in a fresh buffer cost more than writing the
/// buffer to the disk. A ledger frees eight chapter buffers at a time.
const SPARES_MAX: usize = 16;
/// The sizes of the buffers that are worth keeping.
pub(super) const SPARE_BYTES: std::ops::RangeInclusive<usize> = 2 << 20..=16 << 20;

static CACHE: OnceLock<Mutex<Cache>> = OnceLock::new();
static BYTES_MAX: AtomicUsize = AtomicUsize::new(256 << 20);
static IS_PAGING: AtomicBool = AtomicBool::new(false);

/// Limits the memory for the copies of files in this process.
pub fn limit_memory(bytes: usize) {
    BYTES_MAX.store(bytes, Relaxed);
}

/// Returns the bytes of memory that the copies of files take in this process.
#[must_use]
pub fn memory_bytes() -> usize {
    cache().map_or(0, |cache| cache.bytes())
}

/// Returns the size in bytes of the largest file that the cache keeps as a whole. The same value limits the total size
/// of the chunks that are read on demand. Beyond it, the oldest chunk is evicted.
pub(super) fn share_bytes() -> usize {
    BYTES_MAX.load(Relaxed) / 4
}

/// Returns whether this process has ever had a file whose chunks must be read on demand.
pub(super) fn is_paging() -> bool {
    IS_PAGING.load(SeqCst)
}

/// Returns the buffer of a dropped copy, if one was kept.
pub(super) fn take_spare() -> Option<MmapMut> {
    cache()?.spares.pop()
}

/// An open file on the disk.
pub(crate) enum Stored {
    Plain(File),
    Encrypted(Box<Decryptor>),
}

/// The source from which the chunks of a file are paged in.
pub(super) struct Origin {
    pub(super) file: Stored,
    /// The length of the file's content.
    pub(super) bytes: usize,
    /// The CRC-32 of each chunk. An encrypted file needs none, because its chunks are authenticated.
    pub(super) checksums: Vec<u32>,
    /// The watch that is notified of a lost chunk, or `None` if readers verify what they read.
    pub(super) watch: Option<Watch>,
}

impl Origin {
    /// Reads a chunk into `room`, and fails unless it is intact.
    fn read(&self, chunk: usize, room: &mut [u8]) -> io::Result<()> {
        let file = match &self.file {
            Stored::Encrypted(file) => return file.chunk(chunk as u64, room).map(drop),
            Stored::Plain(file) => file,
        };
        let offset = chunk * CHUNK_BYTES;
        let room = &mut room[..self.bytes.saturating_sub(offset).min(CHUNK_BYTES)];
        file.read_exact_at(room, offset as u64)?;
        let is_intact = self.checksums.get(chunk) == Some(&crc32fast::hash(room));
        is_intact.then_some(()).ok_or_else(damaged)
    }
}

/// A file whose content the cache provides at fixed addresses.
pub(super) struct CachedFile {
    /// The address range, rounded up to whole chunks. It is `None` only while this value is being dropped.
    map: Option<MmapMut>,
    bytes: usize,
}

impl CachedFile {
    /// Adds a file to the cache. `copy` is a buffer with the file's whole content, rounded up to whole chunks. Without
    /// a copy, the file's chunks are read on demand.
    pub(super) fn new(origin: Origin, copy: Option<MmapMut>) -> io::Result<Self> {
        if CACHE.get().is_none() {
            // If another thread has created the cache meanwhile, that cache is used.
            let _ = CACHE.set(Mutex::new(Cache::new()?));
        }
        let (bytes, is_whole) = (origin.bytes, copy.is_some());
        let mut cache = cache().expect("it was just made");
        let map = match copy {
            Some(copy) => copy,
            None => cache.reserve(bytes)?,
        };
        let start = map.as_ptr() as usize;
        if is_whole {
            cache.make_room(map.len());
            cache.copies.push_back(start);
            cache.copy_bytes += map.len();
        }
        let entry = Entry {
            origin: Arc::new(origin),
            is_whole,
            is_resident: vec![is_whole; map.len() / CHUNK_BYTES],
        };
        cache.files.insert(start, entry);
        let map = Some(map);
        Ok(Self { map, bytes })
    }

    #[inline]
    pub(super) fn bytes(&self) -> &[u8] {
        handler::unblock();
        self.map.as_ref().map_or(&[], |map| &map[..self.bytes])
    }

    /// Verifies every chunk on the disk, and calls `has_read` with the size of each.
    pub(super) fn read_through(&self, has_read: &mut dyn FnMut(u64)) -> io::Result<()> {
        let origin = cache().map(|cache| Arc::clone(&cache.files[&self.start()].origin));
        let (origin, mut room) = (origin.expect("it holds this file"), vec![0; CHUNK_BYTES]);
        for (chunk, bytes) in self.bytes().chunks(CHUNK_BYTES).enumerate() {
            origin.read(chunk, &mut room)?;
            has_read(bytes.len() as u64);
        }
        Ok(())
    }

    /// Returns whether the file's whole copy is still in memory.
    pub(super) fn is_whole(&self) -> bool {
        cache().is_some_and(|cache| cache.files[&self.start()].is_whole)
    }

    /// Evicts all of the file, as a full cache does.
    #[cfg(feature = "testing")]
    pub(super) fn evict(&self) {
        if let Some(mut cache) = cache() {
            cache.evict_file(self.start());
        }
    }

    fn start(&self) -> usize {
        self.map.as_ref().map_or(0, |map| map.as_ptr() as usize)
    }
}

impl Drop for CachedFile {
    fn drop(&mut self) {
        let start = self.start();
        let entry = cache().and_then(|mut cache| {
            let was_whole = cache.forget_residents(start);
            let is_wanted = was_whole && cache.spares.len() < SPARES_MAX;
            let is_spare = |map: &mut MmapMut| is_wanted && SPARE_BYTES.contains(&map.len());
            cache.spares.extend(self.map.take_if(is_spare));
            cache.files.remove(&start)
        });
        // Close the file outside the lock, because closing a removed file frees its blocks and can be
        // slow.
        drop(entry);
    }
}

struct Cache {
    empty: File,
    /// The files, keyed by their start address.
    files: BTreeMap<usize, Entry>,
    /// The addresses of the whole copies, oldest first, and their total size.
    copies: VecDeque<usize>,
    copy_bytes: usize,
    /// The chunks that were paged in, oldest first, each as the file's address and the chunk's number.
    /// The queue never exceeds its capacity, so it never allocates.
    chunks: VecDeque<(usize, usize)>,
    spares: Vec<MmapMut>,
    /// The number of memory mappings that the cache may use, out of the process's limit. A file takes one mapping, and
    /// a chunk up to two.
    mappings_max: usize,
}

struct Entry {
    origin: Arc<Origin>,
    is_whole: bool,
    is_resident: Vec<bool>,
}

fn cache() -> Option<MutexGuard<'static, Cache>> {
    Some(CACHE.get()?.lock().unwrap_or_else(PoisonError::into_inner))
}

fn begin_paging() {
    IS_PAGING.store(true, SeqCst);
    handler::install();
}

impl Cache {
    fn new() -> io::Result<Self> {
        let allowed = fs::read_to_string("/proc/sys/vm/max_map_count").unwrap_or_default();
        let allowed = allowed.trim().parse().unwrap_or(MAPPINGS_USUAL);
        Ok(Self {
            empty: memfd_create("quorate-evicted", MemfdFlags::CLOEXEC)?.into(),
            files: BTreeMap::new(),
            copies: VecDeque::new(),
            copy_bytes: 0,
            chunks: VecDeque::with_capacity((allowed / 2).clamp(CHUNKS_MIN, CHUNKS_MAX)),
            spares: Vec::new(),
            mappings_max: allowed / 4 * 3,
        })
    }

    fn bytes(&self) -> usize {
        let spare: usize = self.spares.iter().map(|spare| spare.len()).sum();
        self.copy_bytes + self.chunks.len() * CHUNK_BYTES + spare
    }

    /// Reserves an address range for a file, with none of the file's content in memory.
    fn reserve(&self, bytes: usize) -> io::Result<MmapMut> {
        begin_paging();
        let length = (bytes / CHUNK_BYTES + 1) * CHUNK_BYTES;
        // SAFETY: the file has no name and stays empty; the caller enters the range into `files`
        // before it is read.
        unsafe { MmapOptions::new().len(length).map_mut(&self.empty) }
    }

    /// Frees memory until this many more bytes fit into the limit, or nothing more can be freed.
    fn make_room(&mut self, bytes: usize) {
        while self.bytes() + bytes > BYTES_MAX.load(Relaxed) {
            if self.spares.pop().is_some() {
                continue;
            }
            let has_spare_chunk = self.chunks.len() >= CHUNKS_MIN;
            let exceeds_share = has_spare_chunk && self.chunks.len() * CHUNK_BYTES > share_bytes();
            match self.copies.front() {
                Some(&oldest) if !exceeds_share => self.evict_file(oldest),
                _ if has_spare_chunk => _ = self.evict_oldest_chunk(),
                _ => return,
            }
        }
    }

    /// Removes a file's memory from the cache's accounting. Returns whether the cache held a whole copy of the file.
    fn forget_residents(&mut self, start: usize) -> bool {
        let Some(entry) = self.files.get_mut(&start) else {
            return false;
        };
        let was_whole = std::mem::take(&mut entry.is_whole);
        if was_whole {
            self.copy_bytes -= entry.is_resident.len() * CHUNK_BYTES;
            self.copies.retain(|other| *other != start);
        } else {
            self.chunks.retain(|chunk| chunk.0 != start);
        }
        was_whole
    }

    fn evict_file(&mut self, start: usize) {
        begin_paging();
        self.forget_residents(start);
        let chunks = self.files.get(&start).map(|entry| entry.is_resident.len());
        self.evict(start, 0, chunks.unwrap_or(0));
    }

    /// Evicts the oldest chunk that was read on demand. Returns false if there is no such chunk.
    fn evict_oldest_chunk(&mut self) -> bool {
        let oldest = self.chunks.pop_front();
        oldest
            .inspect(|&(start, chunk)| self.evict(start, chunk, 1))
            .is_some()
    }

    /// Evicts a range of a file's chunks. If the kernel refuses, they stay in memory.
    fn evict(&mut self, start: usize, first: usize, count: usize) {
        let Some(entry) = self.files.get_mut(&start) else {
            return;
        };
        entry.is_resident[first..first + count].fill(false);
        let offset = first * CHUNK_BYTES;
        // SAFETY: the range is within a mapping of ours, which stays while it is in `files`.
        // A later read of the range faults, and the handler provides the same bytes again. The
        // range keeps its file offset, so that the kernel merges it with the adjacent mappings.
        unsafe {
            libc::mmap(
                (start + offset) as *mut c_void,
                count * CHUNK_BYTES,
                libc::PROT_READ | libc::PROT_WRITE,
                libc::MAP_FIXED | libc::MAP_SHARED,
                self.empty.as_raw_fd(),
                offset as libc::off_t,
            );
        }
    }

    /// Moves a chunk to its address, unless another thread has already loaded that chunk.
    fn insert(&mut self, start: usize, chunk: usize, memory: Memory) -> Option<()> {
        if self.files.get(&start)?.is_resident[chunk] {
            return Some(());
        }
        self.make_room(CHUNK_BYTES);
        let by_mappings = self.mappings_max.saturating_sub(self.files.len()) / 2;
        while self.chunks.len() >= by_mappings.clamp(CHUNKS_MIN, CHUNKS_MAX) {
            self.evict_oldest_chunk();
        }
        let to = (start + chunk * CHUNK_BYTES) as *mut c_void;
        let flags = libc::MREMAP_MAYMOVE | libc::MREMAP_FIXED;
        // SAFETY: nothing else refers to `memory`, and the target is a chunk of one of our mappings
        // that is not resident yet.
        while unsafe { libc::mremap(memory.0, CHUNK_BYTES, CHUNK_BYTES, flags, to) } != to {
            // The process has run out of mappings, so evict a chunk and try again.
            self.evict_oldest_chunk().then_some(())?;
        }
        std::mem::forget(memory);
        self.files.get_mut(&start)?.is_resident[chunk] = true;
        self.chunks.push_back((start, chunk));
        Some(())
    }
}

/// An anonymous mapping that holds one chunk.
struct Memory(*mut c_void);

impl Memory {
    fn new() -> Option<Self> {
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_POPULATE;
        let protection = libc::PROT_READ | libc::PROT_WRITE;
        // SAFETY: the kernel chooses a free address.
        let address = unsafe { libc::mmap(null_mut(), CHUNK_BYTES, protection, flags, -1, 0) };
        (address != libc::MAP_FAILED).then(|| Self(address))
    }

    fn bytes(&mut self) -> &mut [u8] {
        // SAFETY: `CHUNK_BYTES` bytes are mapped and initialised, and only this value can reach
        // them.
        unsafe { std::slice::from_raw_parts_mut(self.0.cast(), CHUNK_BYTES) }
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        // SAFETY: it is this value's own mapping, and nothing borrows it any more.
        unsafe { libc::munmap(self.0, CHUNK_BYTES) };
    }
}

/// Loads the chunk that contains this address, on behalf of the signal handler. Returns `None` if the address belongs
/// to no file of the cache, or if the process has no memory for the chunk.
pub(super) fn page_in(address: usize) -> Option<()> {
    let (start, chunk, origin) = {
        let cache = cache()?;
        let (&start, entry) = cache.files.range(..=address).next_back()?;
        let chunk = (address - start) / CHUNK_BYTES;
        if *entry.is_resident.get(chunk)? {
            return Some(());
        }
        // Another reference exists while this thread is reading the file, so the signal handler never drops the last
        // one.
        (start, chunk, Arc::clone(&entry.origin))
    };
    let mut memory = Memory::new()?;
    if origin.read(chunk, memory.bytes()).is_err() {
        memory.bytes().fill(0);
        origin.watch.iter().for_each(Watch::notify);
    }
    cache()?.insert(start, chunk, memory)
}
