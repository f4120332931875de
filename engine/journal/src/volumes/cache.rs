//! The bounded cache through which all old history is read.
//!
//! It evicts whole files by the clock algorithm: a file that was used since the last round stays
//! for another. Nearly every batch of random ids reads the files of the id tables, so those are
//! evicted last.

use core::cell::Cell;
use core::fmt;
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::volumes::head::Head;
use crate::volumes::pages::{PAGE_BYTES, Page};

/// The smallest size of a cache. One step of any reader fits into it.
const BYTES_MIN: usize = 32 << 20;

/// A cache for the pages of old history. Clones share one cache behind a lock, so to avoid
/// contention only the ledgers of one thread should share it.
#[derive(Clone)]
pub struct PageCache(Arc<Mutex<Cache>>);

impl PageCache {
    /// Creates an empty cache that holds up to this many bytes, but at least 32 MiB.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self::of_exactly(bytes_max.max(BYTES_MIN))
    }

    /// Creates a cache without the minimum size, for ledgers with very small chapters.
    #[must_use]
    pub fn of_exactly(bytes_max: usize) -> Self {
        Self(Arc::new(Mutex::new(Cache {
            bytes_max,
            ..Cache::default()
        })))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Cache> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for PageCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PageCache").finish_non_exhaustive()
    }
}

/// The cache's number for the group that owns a file, and the file's number.
pub(super) type FileKey = (u64, u64);

/// The cached parts of one file.
#[derive(Default)]
pub(super) struct File {
    /// The buffers of consecutive pages (runs), kept as they were read so that no page is copied.
    runs: Vec<Vec<u8>>,
    /// For each page of the file, its run and its position in that run.
    pages: Vec<Option<(u32, u32)>>,
    pub(super) head: Option<Arc<Head>>,
    bytes: usize,
    is_used: Cell<bool>,
}

impl File {
    #[inline]
    pub(super) fn page(&self, number: usize) -> Option<&Page> {
        let (run, page) = (*self.pages.get(number)?)?;
        self.runs[run as usize].as_chunks().0.get(page as usize)
    }
}

#[derive(Default)]
pub(super) struct Cache {
    files: BTreeMap<FileKey, File>,
    /// The files in the order in which the clock visits them. It may name files that are gone.
    clock: VecDeque<FileKey>,
    pub(super) bytes: usize,
    /// The bytes that the groups' Bloom filters take, which count against the cache's limit.
    pub(super) filter_bytes: usize,
    pub(super) bytes_max: usize,
    owners: u64,
}

impl Cache {
    /// Returns a new number with which a group distinguishes its files from those of other groups
    /// in this cache.
    pub(super) const fn new_owner(&mut self) -> u64 {
        self.owners += 1;
        self.owners
    }

    /// Returns whether a further Bloom filter of this size would leave at least half of the cache for pages.
    pub(super) const fn has_room_for_filter(&self, bytes: usize) -> bool {
        self.filter_bytes + bytes <= self.bytes_max / 2
    }

    #[inline]
    pub(super) fn get(&self, key: FileKey) -> Option<&File> {
        self.files.get(&key).inspect(|file| file.is_used.set(true))
    }

    pub(super) fn put_head(&mut self, key: FileKey, head: Arc<Head>) {
        self.change(key, |file| {
            file.bytes = head.bytes();
            file.head = Some(head);
        });
    }

    /// Adds verified pages of a file, starting with the page `first`. A short last page is filled with
    /// zeros.
    pub(super) fn put(&mut self, key: FileKey, first: usize, mut run: Vec<u8>) {
        run.resize(run.len().next_multiple_of(PAGE_BYTES), 0);
        run.shrink_to_fit();
        let end = first + run.len() / PAGE_BYTES;
        self.change(key, |file| {
            if first == 0 && end >= file.pages.len() {
                file.bytes -= file.runs.drain(..).map(|run| run.len()).sum::<usize>();
            }
            file.bytes -= size_of_val(&file.pages[..]);
            file.pages.resize(file.pages.len().max(end), None);
            for (page, position) in file.pages[first..end].iter_mut().zip(0..) {
                *page = Some((file.runs.len() as u32, position));
            }
            file.bytes += size_of_val(&file.pages[..]) + run.len();
            file.runs.push(run);
        });
    }

    fn change(&mut self, key: FileKey, change: impl FnOnce(&mut File)) {
        let file = self.files.entry(key).or_insert_with(|| {
            self.clock.push_back(key);
            File::default()
        });
        self.bytes -= file.bytes;
        change(file);
        self.bytes += file.bytes;
        file.is_used.set(true);
        while self.bytes + self.filter_bytes > self.bytes_max
            && self.files.len() > 1
            && let Some(oldest) = self.clock.pop_front()
        {
            match self.files.get(&oldest) {
                Some(file) if file.is_used.take() || oldest == key => self.clock.push_back(oldest),
                _ => self.forget(oldest),
            }
        }
    }

    /// Frees the pages of a file that is unlikely to be read again.
    pub(super) fn forget(&mut self, key: FileKey) {
        self.bytes -= self.files.remove(&key).map_or(0, |file| file.bytes);
        if self.clock.len() > 2 * self.files.len() + 64 {
            self.clock = self.files.keys().copied().collect();
        }
    }
}
