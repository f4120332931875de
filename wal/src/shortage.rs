//! Shortages: errors of file operations that come from the limits or permissions of the process.
//!
//! A shortage says nothing about the file or the disk. Callers must never treat it as damage.

use std::io;

use crate::device::Errno;

/// A resource that the process lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Shortage {
    /// The process or the system has reached its limit of open files.
    #[error("too many files are open")]
    Descriptors,
    /// The process has reached its limit of mappings or of memory. The kernel reports both alike.
    #[error("the process has reached its limit of memory mappings or of memory")]
    Memory,
    /// The user of the process may not open the file, or may not change its folder.
    #[error("the node's user lacks the permission")]
    Rights,
}

impl Shortage {
    /// Returns the shortage that an error number reports, if any.
    #[must_use]
    pub const fn of(errno: Errno) -> Option<Self> {
        match errno.0 {
            libc::EMFILE | libc::ENFILE => Some(Self::Descriptors),
            libc::ENOMEM => Some(Self::Memory),
            libc::EACCES | libc::EPERM => Some(Self::Rights),
            _ => None,
        }
    }

    /// Returns the shortage that an error of the standard library reports, if any.
    #[must_use]
    pub fn of_io(error: &io::Error) -> Option<Self> {
        match error.raw_os_error() {
            Some(errno) => Self::of(Errno(errno)),
            None => (error.kind() == io::ErrorKind::OutOfMemory).then_some(Self::Memory),
        }
    }

    /// Returns the usual error number of this shortage.
    #[must_use]
    pub const fn errno(self) -> Errno {
        Errno(match self {
            Self::Descriptors => libc::EMFILE,
            Self::Memory => libc::ENOMEM,
            Self::Rights => libc::EACCES,
        })
    }
}
