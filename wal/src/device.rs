//! The disk interface: asynchronous durable writes and reads of aligned blocks, which the caller
//! submits and then polls.
//!
//! A device holds *slots*, which are files of equal size, numbered from zero. Each slot holds one
//! segment at a time.
//!
//! - Functions whose names end in `_now` block on the disk. The log calls them only while it is
//!   being opened.
//! - Other reads and writes return at once. The device takes ownership of the [`Buffer`] and
//!   returns it with the completion.
//! - A write that completed without an error is durable. Completions arrive in any order.
//! - Every offset and length is a multiple of [`ALIGNMENT`].

pub mod file;
#[cfg(feature = "testing")]
pub mod memory;
#[cfg(target_os = "linux")]
pub mod uring;

pub(crate) mod folder;
pub(crate) mod lock;

mod ahead;
mod filler;
#[cfg(feature = "testing")]
mod sparse;
#[cfg(target_os = "linux")]
mod watermarks;

use std::fmt;

use thiserror::Error;

use crate::block::buffer::Buffer;
use crate::cipher::log::LogKeys;
use crate::marks::MarkStore;
use crate::shortage::Shortage;

/// Every offset, length and buffer address given to a device is a multiple of this many bytes.
pub const ALIGNMENT: usize = 4096;

/// The byte that is substituted for unreadable data. A run of this byte looks neither like a record nor like unwritten
/// space.
pub const UNREADABLE: u8 = 0xEE;

/// The operation that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Action {
    /// Opening the folder or a file in it.
    Open,
    /// Listing the files.
    List,
    /// Creating a file and filling it with zeros.
    Create,
    /// Reading from a file.
    Read,
    /// Writing durably to a file.
    Write,
    /// Flushing earlier writes to the disk.
    Sync,
    /// Setting up the io_uring instance.
    Ring,
}

/// An error number of the operating system.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Errno(pub i32);

impl fmt::Display for Errno {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        std::io::Error::from_raw_os_error(self.0).fmt(f)
    }
}

impl fmt::Debug for Errno {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Errno({}: {self})", self.0)
    }
}

impl std::error::Error for Errno {}

/// Errors of a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum DeviceError {
    /// No space is left. No part of the request counts as done; it may be repeated later.
    #[error("the disk is full")]
    Full,
    /// Another process has locked the folder.
    #[error("the folder is in use by another process")]
    Locked,
    /// The kernel lacks io_uring or forbids its use. The portable `FileDevice` can be used on such
    /// a machine.
    #[error("io_uring cannot be used here")]
    Barred(#[source] Errno),
    /// A file of the log does not have the segment size with which the device was opened.
    #[error("log file {slot} has {found} bytes, but the segment size is {expected}")]
    SegmentBytes {
        /// The number of the file.
        slot: u32,
        /// The actual size of the file in bytes.
        found: u64,
        /// The requested segment size in bytes.
        expected: u64,
    },
    /// Fewer bytes were read or written than requested.
    #[error("{} transferred fewer bytes than requested", attempt(*action, *slot))]
    Short {
        /// The operation that ended early.
        action: Action,
        /// The number of the file.
        slot: Option<u32>,
    },
    /// The operating system reported an error.
    #[error("{} failed", attempt(*action, *slot))]
    Io {
        /// The operation that failed.
        action: Action,
        /// The number of the file, if the operation concerned a single file.
        slot: Option<u32>,
        /// The operating system's error number.
        #[source]
        errno: Errno,
    },
}

/// Describes an operation for a message, as in `reading log file 3`.
fn attempt(action: Action, slot: Option<u32>) -> String {
    let doing = match action {
        Action::Open => "opening",
        Action::List => "listing",
        Action::Create => "creating",
        Action::Read => "reading",
        Action::Write => "writing",
        Action::Sync => "syncing",
        Action::Ring => "setting up io_uring for",
    };
    match slot {
        Some(slot) => format!("{doing} log file {slot}"),
        None => format!("{doing} the log's files"),
    }
}

#[test]
fn an_error_names_its_file_in_words() {
    let message = |slot| DeviceError::from_errno(Action::Read, slot, 5).to_string();
    assert_eq!(message(Some(3)), "reading log file 3 failed");
    assert_eq!(message(None), "reading the log's files failed");
}

const ENOSPC: i32 = 28;
const EDQUOT: i32 = 122;

impl DeviceError {
    /// Converts an error number. A full disk or an exhausted quota becomes [`DeviceError::Full`].
    #[must_use]
    pub const fn from_errno(action: Action, slot: Option<u32>, errno: i32) -> Self {
        match errno {
            ENOSPC | EDQUOT => Self::Full,
            _ => Self::Io {
                action,
                slot,
                errno: Errno(errno),
            },
        }
    }

    /// Returns the resource that the process lacked, such as file descriptors or memory. Returns `None` if the error
    /// has another cause.
    #[must_use]
    pub const fn shortage(self) -> Option<Shortage> {
        match self {
            Self::Io { errno, .. } => Shortage::of(errno),
            _ => None,
        }
    }

    pub(crate) fn from_io(action: Action, slot: Option<u32>, error: &std::io::Error) -> Self {
        const EIO: i32 = 5;
        Self::from_errno(action, slot, error.raw_os_error().unwrap_or(EIO))
    }
}

/// One read or write, which transfers the first `bytes` of `buffer` at `offset` of the file `slot`.
#[derive(Debug)]
pub struct Operation {
    /// An id that the caller chooses and gets back with the completion.
    pub token: u64,
    /// The number of the file.
    pub slot: u32,
    /// Offset in the file in bytes.
    pub offset: u64,
    /// Length in bytes.
    pub bytes: usize,
    /// The buffer, which the device owns until the operation completes.
    pub buffer: Buffer,
}

/// The outcome of an asynchronous operation of a device.
#[derive(Debug)]
pub enum Completion {
    /// A write has ended. If there is no error, the data is durable.
    Written(Operation, Result<(), DeviceError>),
    /// A read ended.
    Read(Operation, Result<(), DeviceError>),
    /// The creation of the file with this number has ended.
    Created(u32, Result<(), DeviceError>),
}

/// The properties that a device found when it was opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Traits {
    /// The short name of the implementation: `uring`, `threads` or `memory`.
    pub name: &'static str,
    /// True if the files use direct I/O, which bypasses the page cache.
    pub direct: bool,
    /// True if the buffers are registered with io_uring.
    pub buffers_registered: bool,
    /// True if the files are registered with io_uring.
    pub files_registered: bool,
}

/// The read-only, blocking part of a device, which is all that recovery needs.
pub trait Source {
    /// Returns the size of every slot in bytes.
    fn segment_bytes(&self) -> u64;

    /// Returns the numbers of the existing slots in ascending order.
    ///
    /// # Errors
    /// Fails if the folder cannot be read.
    fn slots_now(&mut self) -> Result<Vec<u32>, DeviceError>;

    /// Reads into the first `bytes` of `buffer`.
    ///
    /// # Errors
    /// Fails if the disk cannot read the range.
    fn read_now(
        &mut self,
        slot: u32,
        offset: u64,
        bytes: usize,
        buffer: &mut Buffer,
    ) -> Result<(), DeviceError>;

    /// Starts a read in the background (read-ahead). Only a few can be in flight. Returns the operation if it cannot be
    /// started. The caller must then read that range synchronously when it needs the data.
    fn read_ahead(&mut self, operation: Operation) -> Result<(), Operation> {
        Err(operation)
    }

    /// Waits until any read-ahead completes. Returns `None` if none is in flight.
    fn await_ahead(&mut self) -> Option<(Operation, Result<(), DeviceError>)> {
        None
    }
}

/// The disk on which a log is stored. Each core has its own device.
pub trait Device: Source {
    /// Returns the name of the implementation and the kernel features that it uses.
    fn traits(&self) -> Traits;

    /// Returns the storage for the watermarks, which record how far the log was durable, or `None` if
    /// the device keeps none. The log calls this once, while opening.
    fn marks(&mut self) -> Option<Box<dyn MarkStore>> {
        None
    }

    /// Returns the keys of the log, or `None` if it is not encrypted. The log calls this once,
    /// while opening.
    fn keys(&mut self) -> Option<LogKeys> {
        None
    }

    /// Creates a slot, fills it with zeros and makes it durable.
    ///
    /// # Errors
    /// Fails if the disk is full or reports an error.
    fn create_now(&mut self, slot: u32) -> Result<(), DeviceError>;

    /// Writes the first `bytes` of `buffer` durably.
    ///
    /// # Errors
    /// Fails if the write is not known to be durable.
    fn write_now(
        &mut self,
        slot: u32,
        offset: u64,
        bytes: usize,
        buffer: &Buffer,
    ) -> Result<(), DeviceError>;

    /// Makes all data in the slot durable, including data that an earlier process wrote.
    ///
    /// # Errors
    /// Fails if the data may not be durable.
    fn sync_now(&mut self, slot: u32) -> Result<(), DeviceError>;

    /// Allocates the buffers for reads and writes. The log calls this once, while opening.
    fn allocate(&mut self, count: usize, bytes: usize) -> Vec<Buffer>;

    /// Starts to create a slot filled with zeros. At most one creation may be in flight.
    fn create(&mut self, now_ns: u64, slot: u32);

    /// Starts a durable write.
    ///
    /// # Errors
    /// Returns the operation unchanged if the maximum number of operations is in flight.
    fn write(&mut self, now_ns: u64, operation: Operation) -> Result<(), Operation>;

    /// Starts a read.
    ///
    /// # Errors
    /// Returns the operation unchanged if the maximum number of operations is in flight.
    fn read(&mut self, now_ns: u64, operation: Operation) -> Result<(), Operation>;

    /// Submits the started operations to the kernel.
    fn submit(&mut self, now_ns: u64);

    /// Blocks until an operation completes, or returns at once if none is in flight. This is for
    /// callers that have nothing else to do. A simulated device never blocks.
    fn wait(&mut self);

    /// Appends the completions that arrived since the last poll.
    fn poll(&mut self, now_ns: u64, completions: &mut Vec<Completion>);
}
