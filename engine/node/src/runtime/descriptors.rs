//! Raises the limit of open files, since each connection, log segment and chapter file needs a
//! descriptor.

use std::io;
use std::os::fd::BorrowedFd;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the soft limit of open files to the hard limit, typically from 1,024 to half a million.
/// The low default exists only for programs that use `select`.
pub(crate) fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        let raised = Rlimit {
            current: limit.maximum,
            maximum: limit.maximum,
        };
        // If that is refused, the node keeps its limit, and reports it when descriptors run out.
        let _ = setrlimit(Resource::Nofile, raised);
    }
}

/// Fails unless the process can open `count` more descriptors. `open` is any descriptor that is already open.
pub(super) fn check_spare(open: BorrowedFd<'_>, count: usize) -> io::Result<()> {
    let copies = (0..count).map(|_| open.try_clone_to_owned());
    copies.collect::<io::Result<Vec<_>>>().map(drop)
}
