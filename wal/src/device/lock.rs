//! The lock that ensures that a log's folder is open only once at a time.

use std::fs::File;
use std::os::fd::{AsRawFd, RawFd};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use crate::device::{Action, DeviceError};

/// An exclusive lock on a file, which is released when this value is dropped.
pub(crate) struct Lock {
    file: File,
    is_left_to_copies: bool,
}

impl Lock {
    /// Locks the file without waiting.
    pub(crate) fn take(file: File) -> Result<Self, DeviceError> {
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Self {
                file,
                is_left_to_copies: false,
            }),
            Err(Errno::WOULDBLOCK) => Err(DeviceError::Locked),
            Err(errno) => Err(DeviceError::from_errno(
                Action::Open,
                None,
                errno.raw_os_error(),
            )),
        }
    }

    pub(crate) fn fd(&self) -> RawFd {
        self.file.as_raw_fd()
    }

    /// Makes the lock last until the last copy of its descriptor is closed.
    pub(crate) const fn leave_to_copies(&mut self) {
        self.is_left_to_copies = true;
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Unlock explicitly. Closing the descriptor is not enough, because a child that another thread has just forked
        // holds a copy of the descriptor until `exec`.
        if !self.is_left_to_copies {
            let _ = flock(&self.file, FlockOperation::Unlock);
        }
    }
}

#[test]
fn a_copy_of_the_descriptor_keeps_the_lock_only_when_it_is_asked_to() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let take = || Lock::take(file.reopen().expect("it is there"));
    let first = take().expect("nobody has it");
    let _copy = first.file.try_clone().expect("a descriptor");
    assert_eq!(take().err(), Some(DeviceError::Locked));
    drop(first);

    let mut second = take().expect("it was released");
    let _copy = second.file.try_clone().expect("a descriptor");
    second.leave_to_copies();
    drop(second);
    assert_eq!(take().err(), Some(DeviceError::Locked));
}
