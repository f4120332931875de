//! The fast device. It has its own io_uring instance, and makes durable writes with direct I/O from registered buffers.
#![expect(
    unsafe_code,
    reason = "the ring is shared memory with the kernel, which reads and writes our buffers"
)]
//!
//! - A buffer that the kernel uses stays in `flight` until its completion was seen. Dropping the
//!   device waits for all completions.
//! - The device's descriptor is readable while a completion waits for [`Device::poll`], even if the
//!   operation failed. The device's owner can therefore sleep in epoll.
//! - If the kernel refuses to register files or buffers, they are used unregistered, and [`Traits`]
//!   reports this.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::path::Path;

use io_uring::{IoUring, squeue, types};

use crate::block::buffer::Buffer;
use crate::cipher::log::LogKeys;
use crate::device::ahead::{self, Ahead};
use crate::device::filler::{Filler, Waker};
use crate::device::folder::{self, Folder};
use crate::device::{Action, Completion, Device, DeviceError, Errno, Operation, Source, Traits};
use crate::marks::MarkStore;

/// The maximum number of operations in flight.
const FLIGHT_MAX: usize = 32;
/// The maximum number of registered files, including the lock file. Further segment files are
/// accessed by descriptor.
const FILES_MAX: u32 = 1024;
/// The index of the lock file among the registered files. Segment file number `n` has index `n + 1`.
const LOCK: u32 = 0;

struct InFlight {
    operation: Operation,
    is_write: bool,
}

/// A folder of segment files that is read and written through its own io_uring instance.
pub struct UringDevice {
    ring: IoUring,
    folder: Folder,
    filler: Filler,
    flight: Vec<Option<InFlight>>,
    free: Vec<usize>,
    begun: usize,
    /// The size of the table of registered files. It is at least 1, for the lock file.
    table_size: u32,
    files_registered: bool,
    buffers_registered: bool,
    /// Completed read-ahead operations that the caller has not collected yet.
    landed: Vec<Completion>,
    keys: Option<LogKeys>,
}

fn barred(error: &io::Error) -> DeviceError {
    DeviceError::Barred(Errno(error.raw_os_error().unwrap_or(0)))
}

/// Creates a ring with default flags. With these flags the kernel interrupts the thread to post a completion, so a
/// spinning thread sees completions as early as a sleeping thread.
fn new_ring() -> Result<IoUring, DeviceError> {
    IoUring::new(FLIGHT_MAX as u32).map_err(|error| barred(&error))
}

/// Registers the lock file and empty table entries for segment files, and returns the size of the
/// table.
///
/// The table may not exceed the process's limit of open files. Linux accepts partly empty tables
/// since 5.5. If the kernel refuses the table, only the lock file is registered.
fn register_file_table(ring: &IoUring, lock: RawFd) -> io::Result<u32> {
    const NOBODY: RawFd = -1;
    let allowed = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    let allowed = allowed.and_then(|files| u32::try_from(files).ok());
    let most = allowed
        .map_or(FILES_MAX, |files| files.min(FILES_MAX))
        .max(1);
    let mut files = vec![NOBODY; most as usize];
    files[LOCK as usize] = lock;
    if ring.submitter().register_files(&files).is_ok() {
        return Ok(most);
    }
    ring.submitter().register_files(&files[..1]).map(|()| 1)
}

impl UringDevice {
    /// Sets the keys with which the log on this device is encrypted. `None` means no encryption.
    #[must_use]
    pub fn with_keys(mut self, keys: Option<LogKeys>) -> Self {
        self.keys = keys;
        self
    }

    /// Opens or creates the folder for segments of this size. A background thread calls `waker` whenever it has created
    /// a segment. Completed reads and writes make the device's descriptor readable.
    ///
    /// # Errors
    /// Returns [`DeviceError::Barred`] if io_uring is not allowed. Also fails if the folder cannot
    /// be opened, is in use, or holds files of another size.
    pub fn open(
        path: &Path,
        segment_bytes: u64,
        waker: Option<Waker>,
    ) -> Result<Self, DeviceError> {
        let ring = new_ring()?;
        let folder = Folder::open(path, segment_bytes, true)?;
        let filler = Filler::start(folder.maker(), waker);
        let filler = filler.map_err(|error| DeviceError::from_io(Action::Open, None, &error))?;
        // If the process is killed, the ring keeps the lock file open until its writes have ended.
        // So nobody can open the log while one of our writes may still land in it.
        let table_size = register_file_table(&ring, folder.lock.fd())
            .map_err(|error| DeviceError::from_io(Action::Ring, None, &error))?;
        let mut device = Self {
            ring,
            folder,
            filler,
            flight: (0..FLIGHT_MAX).map(|_| None).collect(),
            free: (0..FLIGHT_MAX).rev().collect(),
            begun: 0,
            table_size,
            files_registered: table_size > 1,
            buffers_registered: false,
            landed: Vec::new(),
            keys: None,
        };
        for slot in device.folder.slots() {
            device.register_file(slot);
        }
        Ok(device)
    }

    const fn is_registered(&self, slot: u32) -> bool {
        self.files_registered && slot < self.table_size - 1
    }

    fn register_file(&mut self, slot: u32) {
        if let (true, Some(file)) = (self.is_registered(slot), self.folder.file(slot)) {
            let updated = self
                .ring
                .submitter()
                .register_files_update(slot + 1, &[file.as_raw_fd()]);
            self.files_registered = updated.is_ok();
        }
    }

    fn begin(&mut self, mut operation: Operation, is_write: bool) -> Result<(), Operation> {
        assert!(
            operation.bytes <= operation.buffer.len(),
            "an operation stays within its memory"
        );
        let Some(file) = self.folder.file(operation.slot) else {
            return Err(operation);
        };
        let descriptor = file.as_raw_fd();
        let Some(key) = self.free.pop() else {
            return Err(operation);
        };
        let entry = self
            .entry(descriptor, &mut operation, is_write)
            .user_data(key as u64);
        self.flight[key] = Some(InFlight {
            operation,
            is_write,
        });
        // SAFETY: the buffer is kept in `flight`, unmoved in memory and untouched, until its
        // completion was seen; the file lives as long as the ring.
        let pushed = unsafe { self.ring.submission().push(&entry) };
        pushed.expect("the ring has an entry for each operation that may be in flight");
        self.begun += 1;
        Ok(())
    }

    fn entry(&self, descriptor: RawFd, operation: &mut Operation, is_write: bool) -> squeue::Entry {
        if self.is_registered(operation.slot) {
            entry_on(types::Fixed(operation.slot + 1), operation, is_write)
        } else {
            entry_on(types::Fd(descriptor), operation, is_write)
        }
    }

    fn finish(&mut self, key: u64, result: i32) -> Completion {
        let index = usize::try_from(key).expect("keys are indexes into the flight");
        let InFlight {
            operation,
            is_write,
        } = self.flight[index]
            .take()
            .expect("one completion per operation");
        self.free.push(index);
        let action = if is_write {
            Action::Write
        } else {
            Action::Read
        };
        let outcome = match usize::try_from(result) {
            Ok(bytes) if bytes == operation.bytes => Ok(()),
            Ok(_) => Err(DeviceError::Short {
                action,
                slot: Some(operation.slot),
            }),
            Err(_) => Err(DeviceError::from_errno(
                action,
                Some(operation.slot),
                -result,
            )),
        };
        if is_write {
            Completion::Written(operation, outcome)
        } else {
            Completion::Read(operation, outcome)
        }
    }

    fn next_entry(&mut self) -> Option<(u64, i32)> {
        let entry = self.ring.completion().next()?;
        Some((entry.user_data(), entry.result()))
    }

    fn file_now(&self, slot: u32) -> &std::fs::File {
        self.folder
            .file(slot)
            .expect("the log names only slots that exist")
    }
}

/// Builds the submission entry for an operation on a registered or an unregistered file.
fn entry_on(
    file: impl io_uring_file::File,
    operation: &mut Operation,
    is_write: bool,
) -> squeue::Entry {
    file.entry(operation, is_write)
}

/// Builds submission entries in the same way for registered files and for plain descriptors.
mod io_uring_file {
    use io_uring::{opcode, squeue, types};

    use crate::device::Operation;

    pub(super) trait File {
        fn entry(self, operation: &mut Operation, is_write: bool) -> squeue::Entry;
    }

    macro_rules! file {
        ($file:ty) => {
            impl File for $file {
                fn entry(self, operation: &mut Operation, is_write: bool) -> squeue::Entry {
                    let address = operation.buffer.as_mut_ptr();
                    let bytes = operation.bytes as u32;
                    let offset = operation.offset;
                    match (is_write, operation.buffer.registered) {
                        (true, Some(index)) => opcode::WriteFixed::new(self, address, bytes, index)
                            .offset(offset)
                            .rw_flags(libc::RWF_DSYNC)
                            .build(),
                        (true, None) => opcode::Write::new(self, address, bytes)
                            .offset(offset)
                            .rw_flags(libc::RWF_DSYNC)
                            .build(),
                        (false, Some(index)) => opcode::ReadFixed::new(self, address, bytes, index)
                            .offset(offset)
                            .build(),
                        (false, None) => opcode::Read::new(self, address, bytes)
                            .offset(offset)
                            .build(),
                    }
                }
            }
        };
    }

    file!(types::Fixed);
    file!(types::Fd);
}

impl AsFd for UringDevice {
    fn as_fd(&self) -> BorrowedFd<'_> {
        // SAFETY: the ring owns the descriptor, and closes it only when the device is dropped.
        unsafe { BorrowedFd::borrow_raw(self.ring.as_raw_fd()) }
    }
}

impl Source for UringDevice {
    fn segment_bytes(&self) -> u64 {
        self.folder.segment_bytes()
    }

    fn slots_now(&mut self) -> Result<Vec<u32>, DeviceError> {
        Ok(self.folder.slots())
    }

    fn read_now(
        &mut self,
        slot: u32,
        offset: u64,
        bytes: usize,
        buffer: &mut Buffer,
    ) -> Result<(), DeviceError> {
        folder::read_exact(self.file_now(slot), slot, offset, &mut buffer[..bytes])
    }

    fn read_ahead(&mut self, operation: Operation) -> Result<(), Operation> {
        self.begin(operation, false)?;
        self.submit(0);
        Ok(())
    }

    fn await_ahead(&mut self) -> Option<(Operation, Result<(), DeviceError>)> {
        ahead::take(self, |device| &mut device.landed)
    }
}

impl Ahead for UringDevice {
    fn has_begun(&self) -> bool {
        self.free.len() < FLIGHT_MAX
    }
}

impl Device for UringDevice {
    fn keys(&mut self) -> Option<LogKeys> {
        self.keys.take()
    }

    fn traits(&self) -> Traits {
        Traits {
            name: "uring",
            direct: self.folder.direct,
            buffers_registered: self.buffers_registered,
            files_registered: self.files_registered,
        }
    }

    fn marks(&mut self) -> Option<Box<dyn MarkStore>> {
        self.folder.watermarks()
    }

    fn create_now(&mut self, slot: u32) -> Result<(), DeviceError> {
        self.folder.maker().make(slot, false)?;
        self.folder.open_slot(slot)?;
        self.register_file(slot);
        Ok(())
    }

    fn write_now(
        &mut self,
        slot: u32,
        offset: u64,
        bytes: usize,
        buffer: &Buffer,
    ) -> Result<(), DeviceError> {
        folder::write_durably(self.file_now(slot), slot, offset, &buffer[..bytes])
    }

    fn sync_now(&mut self, slot: u32) -> Result<(), DeviceError> {
        let synced = self.file_now(slot).sync_data();
        synced.map_err(|error| DeviceError::from_io(Action::Sync, Some(slot), &error))
    }

    fn allocate(&mut self, count: usize, bytes: usize) -> Vec<Buffer> {
        let mut buffers = Buffer::row(count, bytes);
        let vectors: Vec<libc::iovec> = buffers
            .iter_mut()
            .map(|buffer| libc::iovec {
                iov_base: buffer.as_mut_ptr().cast(),
                iov_len: buffer.len(),
            })
            .collect();
        // SAFETY: the kernel pins the pages, and accesses them only for submitted operations, each of
        // which owns its buffer until it completes. No operation refers to a buffer after that buffer
        // is freed.
        let registered = unsafe { self.ring.submitter().register_buffers(&vectors) };
        self.buffers_registered = registered.is_ok();
        if self.buffers_registered {
            for (index, buffer) in buffers.iter_mut().enumerate() {
                buffer.registered = u16::try_from(index).ok();
            }
        }
        buffers
    }

    fn create(&mut self, _now_ns: u64, slot: u32) {
        self.filler.request(slot);
    }

    fn write(&mut self, _now_ns: u64, operation: Operation) -> Result<(), Operation> {
        self.begin(operation, true)
    }

    fn read(&mut self, _now_ns: u64, operation: Operation) -> Result<(), Operation> {
        self.begin(operation, false)
    }

    fn submit(&mut self, _now_ns: u64) {
        if self.begun == 0 {
            return;
        }
        // If the call is interrupted or lacks resources, the entries stay queued for the next call.
        if self.ring.submit().is_ok() && self.ring.submission().is_empty() {
            self.begun = 0;
        }
    }

    fn wait(&mut self) {
        if self.free.len() < FLIGHT_MAX && self.ring.submit_and_wait(1).is_ok() {
            self.begun = 0;
        }
    }

    fn poll(&mut self, now_ns: u64, completions: &mut Vec<Completion>) {
        self.submit(now_ns);
        while let Some((key, result)) = self.next_entry() {
            completions.push(self.finish(key, result));
        }
        while let Some((slot, made)) = self.filler.next_made() {
            let opened = made.and_then(|()| self.folder.open_slot(slot).map(|_| ()));
            if opened.is_ok() {
                self.register_file(slot);
            }
            completions.push(Completion::Created(slot, opened));
        }
    }
}

impl Drop for UringDevice {
    fn drop(&mut self) {
        while self.free.len() < FLIGHT_MAX {
            match self.ring.submit_and_wait(1) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => {
                    // The kernel may still use the memory, so leak it. The ring keeps the lock.
                    self.flight.drain(..).for_each(std::mem::forget);
                    self.folder.lock.leave_to_copies();
                    return;
                }
            }
            while let Some((key, result)) = self.next_entry() {
                let _ = self.finish(key, result);
            }
        }
        // No write is in flight, so the folder may release its lock before the ring's teardown.
    }
}

#[test]
fn the_ring_holds_the_lock_however_few_files_the_process_may_have() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    let Ok(ring) = new_ring() else {
        // Where io_uring is not available, the test is skipped.
        return;
    };
    let file = tempfile::tempfile().expect("a temporary file");
    let before = getrlimit(Resource::Nofile);
    // This is the default limit of open files on most systems. It is enough for the tests that run in parallel.
    let usual = Rlimit {
        current: Some(1024),
        ..before
    };
    let limited = setrlimit(Resource::Nofile, usual);
    let table_size = register_file_table(&ring, file.as_raw_fd());
    let restored = setrlimit(Resource::Nofile, before);
    assert!(limited.is_ok() && restored.is_ok());
    assert_eq!(table_size.ok(), Some(1024));
}
