//! Demand paging for encrypted files: a chunk is decrypted when it is first accessed, and evicted
//! when the cache is full.
//!
//! The addresses of the plaintext initially map an empty file, so an access raises SIGBUS. The
//! handler decrypts the chunk into new memory and moves that memory to the chunk's address
//! atomically. To evict the chunk, the empty file is mapped there again.
//!
//! - Every thread always reads the same bytes at an address, as with an ordinary mapped file.
//! - All files of the process share one bounded cache with FIFO eviction.
//! - The handler may take the cache's lock, because no code that holds the lock reads a file's
//!   plaintext. The handler allocates nothing.
//! - Accesses by the kernel raise no signal, so a system call that is given these bytes may fail
//!   with `EFAULT`. Copy the bytes first.
#![expect(unsafe_code, reason = "mappings have no safe form")]

use std::collections::{BTreeMap, VecDeque};
use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::ptr::null_mut;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use libc::c_void;
use memmap2::{Mmap, MmapOptions};
use rustix::fs::{MemfdFlags, memfd_create};

use crate::cipher::file::{CHUNK_BYTES, Decryptor};

/// The number of chunks that the cache may always hold, so that every thread makes progress.
const CHUNKS_MIN: usize = 64;
/// The maximum number of chunks in the cache, which is 64 GiB.
const CHUNKS_MAX: usize = 1 << 20;
/// The usual `vm.max_map_count`.
const MAPPINGS_USUAL: usize = 65_530;

static CACHE: OnceLock<Mutex<Cache>> = OnceLock::new();
static BYTES_MAX: AtomicUsize = AtomicUsize::new(256 << 20);

struct Cache {
    empty: File,
    /// The mapped files, keyed by their start address.
    files: BTreeMap<usize, Mapped>,
    /// The cached chunks, oldest first, each as the file's address and the chunk's number. The
    /// queue never exceeds its capacity, so it never allocates.
    resident: VecDeque<(usize, usize)>,
    /// The cache's share of the process's limit on mappings. A file takes one mapping, and a chunk
    /// up to two.
    mappings_max: usize,
}

struct Mapped {
    file: Arc<Decryptor>,
    is_resident: Vec<bool>,
}

/// Limits the memory for decrypted chunks of this process.
pub fn limit_memory(bytes: usize) {
    BYTES_MAX.store(bytes, Ordering::Relaxed);
}

/// Returns whether this process has ever mapped an encrypted file.
pub(super) fn is_used() -> bool {
    CACHE.get().is_some()
}

fn cache() -> Option<MutexGuard<'static, Cache>> {
    Some(CACHE.get()?.lock().unwrap_or_else(PoisonError::into_inner))
}

impl Cache {
    fn new() -> io::Result<Self> {
        let allowed = fs::read_to_string("/proc/sys/vm/max_map_count").unwrap_or_default();
        let allowed = allowed.trim().parse().unwrap_or(MAPPINGS_USUAL);
        Ok(Self {
            empty: memfd_create("quorate-encrypted", MemfdFlags::CLOEXEC)?.into(),
            files: BTreeMap::new(),
            resident: VecDeque::with_capacity((allowed / 2).clamp(CHUNKS_MIN, CHUNKS_MAX)),
            mappings_max: allowed / 4 * 3,
        })
    }

    fn is_full(&self) -> bool {
        let by_memory = BYTES_MAX.load(Ordering::Relaxed) / CHUNK_BYTES;
        let by_mappings = self.mappings_max.saturating_sub(self.files.len()) / 2;
        self.resident.len() >= by_memory.min(by_mappings).clamp(CHUNKS_MIN, CHUNKS_MAX)
    }

    /// Evicts a range of a file's chunks. If the kernel refuses, they stay in memory.
    fn evict(&mut self, start: usize, first: usize, count: usize) {
        let Some(mapped) = self.files.get_mut(&start) else {
            return;
        };
        mapped.is_resident[first..first + count].fill(false);
        let offset = first * CHUNK_BYTES;
        // SAFETY: the range is within a mapping of ours, which stays while it is in `files`.
        // A later read of the range faults, and the handler decrypts the same bytes again. The
        // range keeps its file offset, so that the kernel merges it with the adjacent mappings.
        unsafe {
            libc::mmap(
                (start + offset) as *mut c_void,
                count * CHUNK_BYTES,
                libc::PROT_READ,
                libc::MAP_FIXED | libc::MAP_SHARED,
                self.empty.as_raw_fd(),
                offset as libc::off_t,
            );
        }
    }

    /// Evicts the oldest chunk. Returns false if the cache is empty.
    fn evict_oldest(&mut self) -> bool {
        let oldest = self.resident.pop_front();
        oldest
            .inspect(|&(start, chunk)| self.evict(start, chunk, 1))
            .is_some()
    }

    /// Moves a decrypted chunk to its address, unless another thread was faster.
    fn insert(&mut self, start: usize, chunk: usize, memory: Memory) -> Option<()> {
        if self.files.get(&start)?.is_resident[chunk] {
            return Some(());
        }
        while self.is_full() && self.evict_oldest() {}
        let to = (start + chunk * CHUNK_BYTES) as *mut c_void;
        let flags = libc::MREMAP_MAYMOVE | libc::MREMAP_FIXED;
        // SAFETY: nothing else refers to `memory`, and the target is a chunk of one of our mappings
        // that is not resident yet.
        while unsafe { libc::mremap(memory.0, CHUNK_BYTES, CHUNK_BYTES, flags, to) } != to {
            // The process has run out of mappings, so evict a chunk and try again.
            self.evict_oldest().then_some(())?;
        }
        std::mem::forget(memory);
        self.files.get_mut(&start)?.is_resident[chunk] = true;
        self.resident.push_back((start, chunk));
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

/// Reserves addresses for a file's plaintext, in full chunks. Call [`forget`] before they are
/// unmapped.
pub(super) fn reserve(file: Arc<Decryptor>) -> io::Result<Mmap> {
    if CACHE.get().is_none() {
        // If another thread has created the cache meanwhile, that cache is used.
        let _ = CACHE.set(Mutex::new(Cache::new()?));
    }
    let mut cache = cache().expect("it was just made");
    let chunks = file.bytes() as usize / CHUNK_BYTES + 1;
    // SAFETY: the file has no name and stays empty; the caller registers the range with the handler
    // before it is read.
    let map = unsafe {
        MmapOptions::new()
            .len(chunks * CHUNK_BYTES)
            .map(&cache.empty)
    }?;
    let is_resident = vec![false; chunks];
    (cache.files).insert(map.as_ptr() as usize, Mapped { file, is_resident });
    Ok(map)
}

/// Frees the memory of a file's chunks.
pub(super) fn cool(map: &Mmap) {
    if let Some(mut cache) = cache() {
        let start = map.as_ptr() as usize;
        cache.resident.retain(|chunk| chunk.0 != start);
        cache.evict(start, 0, map.len() / CHUNK_BYTES);
    }
}

/// Removes a file from the cache before its addresses are unmapped.
pub(super) fn forget(map: &Mmap) {
    let start = map.as_ptr() as usize;
    let file = cache().and_then(|mut cache| {
        cache.resident.retain(|chunk| chunk.0 != start);
        cache.files.remove(&start)
    });
    // Close the file outside the lock, because closing a removed file frees its blocks and can be
    // slow.
    drop(file);
}

/// Decrypts the chunk at an address for the signal handler. Returns `None` if the address belongs
/// to no encrypted file, or if the chunk is unreadable or forged.
pub(super) fn bring(address: usize) -> Option<()> {
    let (start, chunk, file) = {
        let cache = cache()?;
        let (&start, mapped) = cache.files.range(..=address).next_back()?;
        let chunk = (address - start) / CHUNK_BYTES;
        if *mapped.is_resident.get(chunk)? {
            return Some(());
        }
        // The handler never drops the last reference, because the mapping that this thread is
        // reading holds one.
        (start, chunk, Arc::clone(&mapped.file))
    };
    let mut memory = Memory::new()?;
    file.chunk(chunk as u64, memory.bytes()).ok()?;
    cache()?.insert(start, chunk, memory)
}
