//! Memory-mapped files that tolerate disk errors. If a page faults, it is replaced by a page of ordinary memory, and
//! the process continues.
//!
//! - The kernel sends SIGBUS if a mapped page cannot be read (a bad sector or a truncated file) or
//!   has no space to be written (a full copy-on-write file system). That would end the process, so
//!   a handler maps a page of memory at the address.
//! - If the page is still readable, it is copied first. No data is lost, and the page stays in
//!   memory ([`pages_moved`]).
//! - If the page is unreadable, it is replaced by zeros. Unless the data has its own checksum, callers
//!   must check for this ([`Watch::has_lost`]) before a result based on mapped data leaves the node.
//! - The kernel may reread a page of a mapped file at any time, without verifying it. Chapters (finished parts of a
//!   group's state) are therefore not mapped from the disk, but have verified copies in a [`cache`]. The same SIGBUS
//!   handler reloads the data that this cache has evicted.
//! - The process may have other uses for SIGBUS. [`handler`] describes how the signal is shared.
//!
//! Only Linux reports the cause and the address reliably. On other systems a failed page ends the
//! process.
#![expect(unsafe_code, reason = "mappings and signal handlers have no safe form")]

pub mod cache;
pub(crate) mod draft;
pub mod handler;

use std::fs::File;
use std::io;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, Once, OnceLock, PoisonError};

use libc::c_void;
use memmap2::{Mmap, MmapMut};

use self::cache::{CachedFile, Origin, Stored};
use crate::cipher::file::Decryptor;

/// The registry of mappings consists of rows. This is the number of mappings in one row.
const ROW: usize = 128;

/// The address range of a registered mapping. It is changed only under the lock of `FREE`, but the
/// signal handler may read it at any time.
struct MappedRange {
    /// The start address, or 0 if the entry is free. It is set last and cleared first, so if a reader sees the same
    /// start before and after it reads `end`, the two values belong together.
    start: AtomicUsize,
    end: AtomicUsize,
    is_written: AtomicBool,
    /// True if the loss of a page in this mapping must be reported to every `Watch`.
    is_watched: AtomicBool,
}

/// A row of the registry of mappings. Rows are added but never moved or freed, so the signal
/// handler can read them without a lock.
struct Row {
    entries: [MappedRange; ROW],
    next: OnceLock<Box<Self>>,
}

static REGISTER: Row = Row::new();
static FREE: Mutex<Vec<&'static MappedRange>> = Mutex::new(Vec::new());
static PAGE_BYTES: AtomicUsize = AtomicUsize::new(4096);
/// The descriptor of the in-memory file that holds copied pages. The next two statics are the
/// file's allocated size and its number of pages.
static COPIES: AtomicI32 = AtomicI32::new(-1);
static COPIES_END: AtomicU64 = AtomicU64::new(0);
static MOVED: AtomicU64 = AtomicU64::new(0);
/// The number of pages that were replaced by zeros in mappings that have `is_watched` set.
static LOST: AtomicU64 = AtomicU64::new(0);

impl Row {
    const fn new() -> Self {
        Self {
            entries: [const {
                MappedRange {
                    start: AtomicUsize::new(0),
                    end: AtomicUsize::new(0),
                    is_written: AtomicBool::new(false),
                    is_watched: AtomicBool::new(false),
                }
            }; ROW],
            next: OnceLock::new(),
        }
    }
}

fn entries() -> impl Iterator<Item = &'static MappedRange> {
    let rows = std::iter::successors(Some(&REGISTER), |row| row.next.get().map(|next| &**next));
    rows.flat_map(|row| &row.entries)
}

impl MappedRange {
    /// Returns whether the range contains this address. It may be called while another thread
    /// changes the entry.
    fn holds(&self, address: usize) -> bool {
        let start = self.start.load(SeqCst);
        let end = self.end.load(SeqCst);
        start != 0 && (start..end).contains(&address) && self.start.load(SeqCst) == start
    }

    /// Registers a mapping. Overlapping entries are removed, because writable mappings are not
    /// unregistered when they are unmapped.
    fn enter(start: usize, bytes: usize, is_written: bool, is_watched: bool) -> &'static Self {
        install();
        let end = start + bytes;
        let mut free = FREE.lock().unwrap_or_else(PoisonError::into_inner);
        for entry in entries() {
            let (from, to) = (entry.start.load(SeqCst), entry.end.load(SeqCst));
            if from != 0 && from < end && start < to {
                entry.start.store(0, SeqCst);
                free.push(entry);
            }
        }
        if free.is_empty() {
            let mut last = &REGISTER;
            while let Some(next) = last.next.get() {
                last = next;
            }
            // The static first row is either full or was never used. In the second case, use it
            // before allocating a row.
            let is_first = std::ptr::eq(last, &raw const REGISTER)
                && last.entries.iter().all(|entry| entry.end.load(SeqCst) == 0);
            let row = if is_first {
                last
            } else {
                last.next.get_or_init(|| Box::new(Row::new()))
            };
            free.extend(&row.entries);
        }
        let entry = free.pop().expect("a row was added");
        entry.is_written.store(is_written, SeqCst);
        entry.is_watched.store(is_watched, SeqCst);
        entry.end.store(end, SeqCst);
        entry.start.store(start, SeqCst);
        entry
    }

    fn leave(&'static self, start: usize) {
        let mut free = FREE.lock().unwrap_or_else(PoisonError::into_inner);
        if self.start.load(SeqCst) == start {
            self.start.store(0, SeqCst);
            free.push(self);
        }
    }
}

/// The number of bytes of a mapping that are prefetched in one call. It is a multiple of every page
/// size.
const PART_BYTES: usize = 8 << 20;

/// The content of a finished file at fixed addresses.
pub struct Mapping(Content);

enum Content {
    /// The kernel provides the pages.
    File(Mmap, &'static MappedRange),
    Cached(CachedFile),
}

impl std::fmt::Debug for Mapping {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Mapping({} bytes)", self.as_ref().len())
    }
}

impl Mapping {
    /// Reads the entire file from the disk, to find out whether all of it is readable. Calls `has_read`
    /// with the size of each part.
    ///
    /// # Errors
    /// Fails if a part is unreadable. Some systems do not report this.
    pub fn read_through(&self, has_read: &mut dyn FnMut(u64)) -> io::Result<()> {
        let map = match &self.0 {
            Content::File(map, _) => map,
            Content::Cached(file) => return file.read_through(has_read),
        };
        for start in (0..map.len()).step_by(PART_BYTES) {
            let bytes = PART_BYTES.min(map.len() - start);
            #[cfg(target_os = "linux")]
            if let Err(error) = map.advise_range(memmap2::Advice::PopulateRead, start, bytes)
                && matches!(
                    error.raw_os_error(),
                    Some(libc::EFAULT | libc::EHWPOISON | libc::EIO)
                )
            {
                return Err(io::Error::from_raw_os_error(libc::EIO));
            }
            has_read(bytes as u64);
        }
        Ok(())
    }

    /// Returns whether all bytes are in memory, so that they do not depend on the disk.
    pub(crate) fn is_in_memory(&self) -> bool {
        matches!(&self.0, Content::Cached(file) if file.is_whole())
    }

    /// Evicts the file from the cache, as if the cache were full.
    #[cfg(feature = "testing")]
    pub fn evict(&self) {
        if let Content::Cached(file) = &self.0 {
            file.evict();
        }
    }
}

impl AsRef<[u8]> for Mapping {
    fn as_ref(&self) -> &[u8] {
        match &self.0 {
            Content::File(map, _) => map,
            Content::Cached(file) => file.bytes(),
        }
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        if let Content::File(map, entry) = &self.0 {
            entry.leave(map.as_ptr() as usize);
        }
    }
}

/// Detects when a reader was given zeros instead of lost bytes. Each archive has one watch, which its
/// clones share.
#[derive(Clone, Debug)]
pub struct Watch {
    has_lost_chunk: Arc<AtomicBool>,
    /// The process-wide count of lost pages in writable mappings at the time when this watch was created.
    before: u64,
}

impl Default for Watch {
    fn default() -> Self {
        Self {
            has_lost_chunk: Arc::default(),
            before: LOST.load(SeqCst),
        }
    }
}

impl Watch {
    /// Returns whether any bytes were ever replaced by zeros, either in a file that reports to this watch or in any
    /// writable mapping.
    #[must_use]
    pub fn has_lost(&self) -> bool {
        self.has_lost_chunk.load(SeqCst) || LOST.load(SeqCst) != self.before
    }

    fn notify(&self) {
        self.has_lost_chunk.store(true, SeqCst);
    }
}

/// Maps a finished file, which nobody may write to any more. Its readers must verify what they read.
///
/// # Errors
/// Fails if the kernel cannot map the file.
pub fn map(file: &File) -> io::Result<Mapping> {
    // SAFETY: the caller's file is finished: none of our processes writes to it, and it is
    // truncated only when no mapping is left. Damage by the disk changes bytes, which every reader
    // expects, and never ends the process.
    let map = unsafe { Mmap::map(file) }?;
    let entry = MappedRange::enter(map.as_ptr() as usize, map.len(), false, false);
    Ok(Mapping(Content::File(map, entry)))
}

/// Maps the plaintext of an encrypted file, like [`map`]. A chunk that fails authentication reads as
/// zeros.
///
/// # Errors
/// Fails if the kernel cannot create the mapping.
pub fn map_encrypted(file: Decryptor) -> io::Result<Mapping> {
    let origin = Origin {
        bytes: file.bytes() as usize,
        file: Stored::Encrypted(Box::new(file)),
        checksums: Vec::new(),
        watch: None,
    };
    Ok(Mapping(Content::Cached(CachedFile::new(origin, None)?)))
}

/// Protects a writable mapping against SIGBUS for as long as the mapping exists. If the mapping loses a page, every
/// `Watch` is notified.
pub fn guard(map: &MmapMut) {
    MappedRange::enter(map.as_ptr() as usize, map.len(), true, true);
}

/// Protects a writable mapping against SIGBUS, like `guard`, but notifies no `Watch` of a lost page. The mapping's
/// readers must verify what they read.
pub(crate) fn guard_checked(map: &MmapMut) {
    MappedRange::enter(map.as_ptr() as usize, map.len(), true, false);
}

/// Returns the number of pages of writable mappings that were moved to memory because their disk
/// was full.
#[must_use]
pub fn pages_moved() -> u64 {
    MOVED.load(SeqCst)
}

/// Makes sure that the SIGBUS handler is installed, and that this thread can run it.
fn install() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        // SAFETY: the calls get only constants.
        unsafe {
            if let Ok(bytes) = usize::try_from(libc::sysconf(libc::_SC_PAGESIZE)) {
                PAGE_BYTES.store(bytes, SeqCst);
            }
            #[cfg(target_os = "linux")]
            COPIES.store(
                libc::memfd_create(c"quorate-pages".as_ptr(), libc::MFD_CLOEXEC),
                SeqCst,
            );
        }
    });
    handler::install();
    handler::unblock();
}

/// Provides the page at an address that has faulted.
///
/// Returns false if the address is in none of our mappings. This function runs in the signal handler, so it allocates
/// nothing and takes no lock except that of the [`cache`].
fn provide(address: usize) -> bool {
    let entry = || entries().find(|entry| entry.holds(address));
    cache::page_in(address).is_some() || entry().is_some_and(|entry| put_memory(entry, address))
}

/// Replaces a faulting page of this mapping by a page of memory. Returns whether that succeeded.
fn put_memory(entry: &MappedRange, address: usize) -> bool {
    let bytes = PAGE_BYTES.load(SeqCst);
    let page = (address - address % bytes) as *mut c_void;
    let is_written = entry.is_written.load(SeqCst);
    let protection = if is_written {
        libc::PROT_READ | libc::PROT_WRITE
    } else {
        libc::PROT_READ
    };
    let copies = COPIES.load(SeqCst);
    if is_written && copies >= 0 {
        let offset = COPIES_END.fetch_add(bytes as u64, SeqCst).cast_signed();
        // SAFETY: the page is in a registered mapping, which exists because this thread is using
        // it. The kernel copies it and reports if it cannot be read; then the same bytes replace
        // it, in a mapping of the same size and protection.
        let is_copied = unsafe {
            libc::pwrite(copies, page, bytes, offset) == bytes.cast_signed()
                && libc::mmap(
                    page,
                    bytes,
                    protection,
                    libc::MAP_FIXED | libc::MAP_SHARED,
                    copies,
                    offset,
                ) != libc::MAP_FAILED
        };
        if is_copied {
            MOVED.fetch_add(1, SeqCst);
            return true;
        }
    }
    let flags = libc::MAP_FIXED | libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
    // The loss is counted before the page is replaced, so that any thread that reads the zeros also
    // sees the count.
    LOST.fetch_add(entry.is_watched.load(SeqCst).into(), SeqCst);
    // SAFETY: the page is in a registered mapping that this thread is using, and none of its bytes
    // were readable.
    unsafe { libc::mmap(page, bytes, protection, flags, -1, 0) != libc::MAP_FAILED }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::Write;

    use super::*;

    /// A lost page is reported to every `Watch` in the process, so these tests must run one at a time.
    static ONE_BY_ONE: Mutex<()> = Mutex::new(());

    /// A size that is a multiple of every page size.
    const PART: usize = 64 << 10;

    fn file_of_sevens() -> File {
        let mut file = tempfile::tempfile().expect("a temporary file");
        file.write_all(&[7; 4 * PART]).expect("room");
        file
    }

    #[test]
    fn a_page_that_the_disk_does_not_give_is_one_of_zeros() {
        let _turn = ONE_BY_ONE.lock();
        let (watch, file) = (Watch::default(), file_of_sevens());
        let map = map(&file).expect("a mapping");
        map.read_through(&mut |_| {}).expect("all of it is there");
        // Truncating a mapped file causes the same fault as a bad sector.
        file.set_len(PART as u64).expect("it can be cut");
        let failed = map.read_through(&mut |_| {});
        assert_eq!(failed.map_err(|it| it.raw_os_error()), Err(Some(libc::EIO)));
        let bytes: &[u8] = map.as_ref();
        assert!(bytes[..PART].iter().all(|&byte| byte == 7));
        assert!(bytes[PART..].iter().all(|&byte| byte == 0));
        assert!(!watch.has_lost(), "its readers verify what they read");
    }

    #[test]
    fn a_page_that_was_written_and_is_gone_is_told_to_all_who_were_there() {
        let _turn = ONE_BY_ONE.lock();
        let watch = Watch::default();
        let file = file_of_sevens();
        // SAFETY: only this test uses the file, and losing its pages is what it tests.
        let mut map = unsafe { MmapMut::map_mut(&file) }.expect("a mapping");
        guard(&map);
        file.set_len(PART as u64).expect("it can be cut");
        map[0] = 1;
        assert!(!watch.has_lost());
        map[PART] = 2;
        assert_eq!(map[PART..][..2], [2, 0], "it can be written all the same");
        assert!(watch.has_lost());
        assert!(!Watch::default().has_lost(), "who comes later begins anew");
    }
}
