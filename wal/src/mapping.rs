//! Memory-mapped files on disks that may fail: an unreadable page is replaced by memory, and the process continues.
//!
//! - If a mapped page cannot be read (a bad sector, a truncated file) or has no space to be written (a copy-on-write file
//!   system), the kernel sends SIGBUS, which would end the process. A handler maps a page of memory there.
//! - A page that can still be read is copied first: nothing is lost, and it is in memory from then on ([`pages_moved`]).
//! - A page that cannot be read is filled with zeros, and its mapping counts as damaged. Callers check this before a
//!   decision based on mapped data leaves the node ([`Watch::has_lost`]), unless the data has its own checksum.
//! - The same handler brings in the pages of encrypted files ([`decrypted`]).
//! - A SIGBUS for another address goes to the handler that was there before.
//!
//! Only Linux reports the cause and address reliably; on other systems a failed page ends the process.
#![expect(unsafe_code, reason = "mappings and signal handlers have no safe form")]

pub mod decrypted;

use std::fs::File;
use std::io;
use std::mem::zeroed;
use std::ptr::null_mut;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, Once, OnceLock, PoisonError};

use libc::{c_int, c_void, siginfo_t};
use memmap2::{Mmap, MmapMut};

use crate::cipher::file::Decryptor;

/// Mappings of one row of the register.
const ROW: usize = 128;
/// The owner of writable mappings: all watches are notified of their losses.
const ANYBODY: usize = 0;

/// Where a mapping lies. Changed under the lock of `FREE` alone, and read by the handler at any moment.
struct MappedRange {
    /// 0: free. Set last and cleared first, so that a reader that sees the same start twice has read the matching end.
    start: AtomicUsize,
    end: AtomicUsize,
    owner: AtomicUsize,
    is_written: AtomicBool,
    has_lost: AtomicBool,
}

/// A row of the register: it grows, never moves, and is never returned.
struct Row {
    places: [MappedRange; ROW],
    next: OnceLock<Box<Self>>,
}

static REGISTER: Row = Row::new();
static FREE: Mutex<Vec<&'static MappedRange>> = Mutex::new(Vec::new());
/// How SIGBUS was handled before.
static BEFORE: OnceLock<libc::sigaction> = OnceLock::new();
static PAGE_BYTES: AtomicUsize = AtomicUsize::new(4096);
/// A file in memory for copied pages, its requested size, and the number of pages in it.
static COPIES: AtomicI32 = AtomicI32::new(-1);
static COPIES_END: AtomicU64 = AtomicU64::new(0);
static MOVED: AtomicU64 = AtomicU64::new(0);
static LOST: AtomicU64 = AtomicU64::new(0);
static LOST_OF_ANYBODY: AtomicU64 = AtomicU64::new(0);
static OWNERS: AtomicUsize = AtomicUsize::new(ANYBODY + 1);

impl Row {
    const fn new() -> Self {
        Self {
            places: [const {
                MappedRange {
                    start: AtomicUsize::new(0),
                    end: AtomicUsize::new(0),
                    owner: AtomicUsize::new(ANYBODY),
                    is_written: AtomicBool::new(false),
                    has_lost: AtomicBool::new(false),
                }
            }; ROW],
            next: OnceLock::new(),
        }
    }
}

fn places() -> impl Iterator<Item = &'static MappedRange> {
    let rows = std::iter::successors(Some(&REGISTER), |row| row.next.get().map(|next| &**next));
    rows.flat_map(|row| &row.places)
}

impl MappedRange {
    /// Whether it contains this address. Safe to call while it changes.
    fn holds(&self, address: usize) -> bool {
        let start = self.start.load(SeqCst);
        let end = self.end.load(SeqCst);
        start != 0 && (start..end).contains(&address) && self.start.load(SeqCst) == start
    }

    /// Registers a mapping. It replaces others at the same address: the end of a writable mapping is not reported.
    fn enter(start: usize, bytes: usize, owner: usize, is_written: bool) -> &'static Self {
        install();
        let end = start + bytes;
        let mut free = FREE.lock().unwrap_or_else(PoisonError::into_inner);
        for place in places() {
            let (from, to) = (place.start.load(SeqCst), place.end.load(SeqCst));
            if from != 0 && from < end && start < to {
                place.start.store(0, SeqCst);
                free.push(place);
            }
        }
        if free.is_empty() {
            let mut last = &REGISTER;
            while let Some(next) = last.next.get() {
                last = next;
            }
            // The first row is used first; it is full, or was never used.
            let is_first = std::ptr::eq(last, &raw const REGISTER)
                && last.places.iter().all(|place| place.end.load(SeqCst) == 0);
            let row = if is_first {
                last
            } else {
                last.next.get_or_init(|| Box::new(Row::new()))
            };
            free.extend(&row.places);
        }
        let place = free.pop().expect("a row was added");
        place.owner.store(owner, SeqCst);
        place.is_written.store(is_written, SeqCst);
        place.has_lost.store(false, SeqCst);
        place.end.store(end, SeqCst);
        place.start.store(start, SeqCst);
        place
    }

    fn leave(&'static self, start: usize) {
        let mut free = FREE.lock().unwrap_or_else(PoisonError::into_inner);
        if self.start.load(SeqCst) == start {
            self.start.store(0, SeqCst);
            free.push(self);
        }
    }
}

/// Bytes of a mapping that are read at once: a multiple of every page.
const PART_BYTES: usize = 8 << 20;

/// A finished file, read in place.
pub struct Mapping {
    map: Mmap,
    /// Of the file; the mapping of an encrypted one is longer.
    bytes: usize,
    encrypted: Option<Arc<Decryptor>>,
    place: &'static MappedRange,
}

impl std::fmt::Debug for Mapping {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mapping")
            .field("has_lost", &self.place.has_lost)
            .finish_non_exhaustive()
    }
}

impl Mapping {
    /// Reads all of it from the disk, without examining it.
    ///
    /// # Errors
    /// When the disk cannot return all of it. Some systems do not report this.
    pub fn read_through(&self) -> io::Result<()> {
        self.read_on(&mut |_| {})
    }

    /// The same, part by part; calls `has_read` with the size of each.
    ///
    /// # Errors
    /// As `read_through`.
    pub fn read_on(&self, has_read: &mut dyn FnMut(u64)) -> io::Result<()> {
        if let Some(file) = &self.encrypted {
            return file.verify(has_read);
        }
        for start in (0..self.map.len()).step_by(PART_BYTES) {
            let bytes = PART_BYTES.min(self.map.len() - start);
            #[cfg(target_os = "linux")]
            if let Err(error) = (self.map).advise_range(memmap2::Advice::PopulateRead, start, bytes)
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

    /// Drops the pages that are in memory; readers then get them from the disk again.
    ///
    /// # Errors
    /// When the system refuses.
    pub fn cool(&self) -> io::Result<()> {
        if self.encrypted.is_some() {
            decrypted::cool(&self.map);
            return Ok(());
        }
        // SAFETY: the mapping is of a file, shared and never written: a dropped page comes back with the same bytes.
        unsafe {
            self.map
                .unchecked_advise(memmap2::UncheckedAdvice::DontNeed)
        }
    }
}

impl AsRef<[u8]> for Mapping {
    fn as_ref(&self) -> &[u8] {
        &self.map[..self.bytes]
    }
}

impl Drop for Mapping {
    fn drop(&mut self) {
        if self.encrypted.is_some() {
            decrypted::forget(&self.map);
        }
        self.place.leave(self.map.as_ptr() as usize);
    }
}

/// Notices lost pages of an owner's mappings. One per archive.
#[derive(Debug)]
pub struct Watch {
    owner: usize,
    /// Losses of all mappings that were looked into.
    seen: u64,
    /// Losses of mappings that are written, from before.
    before: u64,
}

impl Default for Watch {
    fn default() -> Self {
        Self {
            owner: OWNERS.fetch_add(1, SeqCst),
            seen: 0,
            before: LOST_OF_ANYBODY.load(SeqCst),
        }
    }
}

impl Watch {
    /// The number that assigns a mapping to this owner.
    #[must_use]
    pub const fn owner(&self) -> usize {
        self.owner
    }

    /// Whether a live mapping of this owner, or a writable one, has lost a page. Cheap while none has.
    pub fn has_lost(&mut self) -> bool {
        let lost = LOST.load(SeqCst);
        if lost == self.seen {
            return false;
        }
        let is_ours = |place: &MappedRange| {
            place.start.load(SeqCst) != 0
                && place.owner.load(SeqCst) == self.owner
                && place.has_lost.load(SeqCst)
        };
        if LOST_OF_ANYBODY.load(SeqCst) != self.before || places().any(is_ours) {
            return true;
        }
        self.seen = lost;
        false
    }
}

/// Maps a finished file, which is no longer written to. `owner` is notified of lost pages ([`Watch::owner`]); pass `None`
/// if readers verify what they read.
///
/// # Errors
/// When the system does not map it.
pub fn map(file: &File, owner: Option<usize>) -> io::Result<Mapping> {
    // SAFETY: the caller's file is finished: none of our processes writes to it, and it is truncated only when no mapping
    // is left. Damage by the disk changes bytes, which every reader expects, and never ends the process.
    let map = unsafe { Mmap::map(file) }?;
    Ok(register(map.len(), map, None, owner))
}

/// As [`map`], for the clear bytes of an encrypted file. A chunk that fails its tag is lost like one that cannot be read.
///
/// # Errors
/// When the system does not map it.
pub fn map_encrypted(file: Decryptor, owner: Option<usize>) -> io::Result<Mapping> {
    let file = Arc::new(file);
    let map = decrypted::reserve(Arc::clone(&file))?;
    Ok(register(file.bytes() as usize, map, Some(file), owner))
}

fn register(
    bytes: usize,
    map: Mmap,
    encrypted: Option<Arc<Decryptor>>,
    owner: Option<usize>,
) -> Mapping {
    // No owner has this number.
    let owner = owner.unwrap_or(usize::MAX);
    let place = MappedRange::enter(map.as_ptr() as usize, map.len(), owner, false);
    Mapping {
        map,
        bytes,
        encrypted,
        place,
    }
}

/// Guards a writable mapping as long as it exists. All owners are notified of its losses.
pub fn guard(map: &MmapMut) {
    MappedRange::enter(map.as_ptr() as usize, map.len(), ANYBODY, true);
}

/// Guards a writable mapping whose readers verify what they read: nobody is notified of its losses.
pub fn guard_checked(map: &MmapMut) {
    MappedRange::enter(map.as_ptr() as usize, map.len(), usize::MAX, true);
}

/// Pages of guarded mappings that are in memory because their disk had no room for them.
#[must_use]
pub fn pages_moved() -> u64 {
    MOVED.load(SeqCst)
}

/// Has the handler called for SIGBUS from here on.
fn install() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        // SAFETY: a structure of integers and a set of signals, for which zeros are valid; the calls below fill them and
        // get memory that outlives them. The handler has the signature that SA_SIGINFO requires.
        unsafe {
            if let Ok(bytes) = usize::try_from(libc::sysconf(libc::_SC_PAGESIZE)) {
                PAGE_BYTES.store(bytes, SeqCst);
            }
            #[cfg(target_os = "linux")]
            COPIES.store(
                libc::memfd_create(c"quorate-pages".as_ptr(), libc::MFD_CLOEXEC),
                SeqCst,
            );
            let mut before: libc::sigaction = zeroed();
            if libc::sigaction(libc::SIGBUS, null_mut(), &raw mut before) != 0 {
                return;
            }
            // Only this function sets it, once.
            let _ = BEFORE.set(before);
            let mut action: libc::sigaction = zeroed();
            action.sa_sigaction =
                on_bus_error as extern "C" fn(c_int, *mut siginfo_t, *mut c_void) as usize;
            // On the thread's own stack: the one for signals is too small to decrypt on.
            action.sa_flags = libc::SA_SIGINFO;
            libc::sigemptyset(&raw mut action.sa_mask);
            // If the system refuses, everything works except that a failing disk ends the process.
            libc::sigaction(libc::SIGBUS, &raw const action, null_mut());
        }
    });
}

/// Runs on the thread that touched the page, at any point of its work: it allocates nothing, and takes no lock but that
/// of [`decrypted`].
extern "C" fn on_bus_error(signal: c_int, info: *mut siginfo_t, context: *mut c_void) {
    // SAFETY: the kernel hands over a valid description of the signal, with an address when it comes from the kernel itself.
    let address = unsafe {
        if (*info).si_code > 0 {
            (*info).si_addr() as usize
        } else {
            0
        }
    };
    let failed_before = io::Error::last_os_error().raw_os_error();
    let is_brought = address != 0 && decrypted::bring(address).is_some();
    let place = || places().find(|place| place.holds(address));
    if !is_brought && !place().is_some_and(|place| put_memory(place, address)) {
        pass_on(signal, info, context);
    }
    #[cfg(target_os = "linux")]
    // SAFETY: the address of the calling thread's own error number is always valid.
    unsafe {
        *libc::__errno_location() = failed_before.unwrap_or(0);
    }
}

/// Puts a page of memory where a page of this mapping cannot be had.
fn put_memory(place: &MappedRange, address: usize) -> bool {
    let bytes = PAGE_BYTES.load(SeqCst);
    let page = (address - address % bytes) as *mut c_void;
    let is_written = place.is_written.load(SeqCst);
    let protection = if is_written {
        libc::PROT_READ | libc::PROT_WRITE
    } else {
        libc::PROT_READ
    };
    let copies = COPIES.load(SeqCst);
    if is_written && copies >= 0 {
        let offset = COPIES_END.fetch_add(bytes as u64, SeqCst).cast_signed();
        // SAFETY: the page is in a registered mapping, which exists because this thread is using it. The kernel copies it
        // and reports if it cannot be read; then the same bytes replace it, in a mapping of the same size and protection.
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
    // Set first: a thread that reads the zeros must find the flag when it checks.
    place.has_lost.store(true, SeqCst);
    if place.owner.load(SeqCst) == ANYBODY {
        LOST_OF_ANYBODY.fetch_add(1, SeqCst);
    }
    LOST.fetch_add(1, SeqCst);
    // SAFETY: as above; the page had no readable bytes.
    unsafe { libc::mmap(page, bytes, protection, flags, -1, 0) != libc::MAP_FAILED }
}

/// Calls the signal's earlier handler; by default the instruction fails once more and ends the process.
fn pass_on(signal: c_int, info: *mut siginfo_t, context: *mut c_void) {
    let before = BEFORE.get().filter(|before| {
        before.sa_sigaction != libc::SIG_DFL && before.sa_sigaction != libc::SIG_IGN
    });
    // SAFETY: the kernel reported this function as the handler, and by the flag which of the two signatures it has; a
    // zeroed action is the default one.
    unsafe {
        match before {
            Some(before) if before.sa_flags & libc::SA_SIGINFO != 0 => {
                let handler: extern "C" fn(c_int, *mut siginfo_t, *mut c_void) =
                    std::mem::transmute(before.sa_sigaction);
                handler(signal, info, context);
            }
            Some(before) => {
                let handler: extern "C" fn(c_int) = std::mem::transmute(before.sa_sigaction);
                handler(signal);
            }
            None => {
                let default: libc::sigaction = zeroed();
                libc::sigaction(signal, &raw const default, null_mut());
            }
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::Write;

    use super::*;

    /// A loss is reported to all watches, so tests run one at a time.
    static ONE_BY_ONE: Mutex<()> = Mutex::new(());

    /// A multiple of every page there is.
    const PART: usize = 64 << 10;

    fn file_of_sevens() -> File {
        let mut file = tempfile::tempfile().expect("a temporary file");
        file.write_all(&[7; 4 * PART]).expect("room");
        file
    }

    #[test]
    fn a_page_that_the_disk_does_not_give_is_one_of_zeros_and_is_told() {
        let _turn = ONE_BY_ONE.lock();
        let (mut watch, mut other) = (Watch::default(), Watch::default());
        let file = file_of_sevens();
        let map = map(&file, Some(watch.owner())).expect("a mapping");
        map.read_through().expect("all of it is there");
        assert!(!watch.has_lost());
        // A file that is cut fails under its mapping as a bad sector does.
        file.set_len(PART as u64).expect("it can be cut");
        let failed = map.read_through().map_err(|error| error.raw_os_error());
        assert_eq!(failed, Err(Some(libc::EIO)));
        assert!(!watch.has_lost(), "nobody read it yet");
        let bytes: &[u8] = map.as_ref();
        assert!(bytes[..PART].iter().all(|&byte| byte == 7));
        assert!(bytes[PART..].iter().all(|&byte| byte == 0));
        assert!(watch.has_lost() && !other.has_lost());
        drop(map);
        assert!(!watch.has_lost(), "nothing is decided by it any more");
    }

    #[test]
    fn who_checks_what_he_reads_is_not_watched() {
        let _turn = ONE_BY_ONE.lock();
        let mut watch = Watch::default();
        let file = file_of_sevens();
        let map = map(&file, None).expect("a mapping");
        file.set_len(0).expect("it can be cut");
        assert_eq!(map.as_ref()[0], 0);
        assert!(!watch.has_lost());
    }

    #[test]
    fn a_page_that_was_written_and_is_gone_is_told_to_all_who_were_there() {
        let _turn = ONE_BY_ONE.lock();
        let mut watch = Watch::default();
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
