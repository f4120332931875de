//! Keeps keys out of core dumps.
//!
//! A size limit of zero is not enough, because the kernel ignores the limit when it pipes the dump
//! to a program such as a crash reporter.

use rustix::process::{DumpableBehavior, Resource, getrlimit, set_dumpable_behavior, setrlimit};

use crate::telemetry::notices::keep_read_count_open;

/// Stops the kernel from writing a core dump of this process, and other processes of the same user
/// from reading its memory.
///
/// A key provider calls this function, and so does a node that has any key. A program that is only
/// a client decides for itself, and should call it before it opens its certificate.
pub fn forbid_core_dumps() {
    keep_read_count_open();
    // Only a filter of system calls could refuse this, and the limit below then still holds.
    let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
    // A child process, such as a key provider's program, is dumpable again, but inherits this size
    // limit. One byte is too little for a dump file, and is the only limit that also stops a piped
    // dump. The call fails if the hard limit is zero.
    let mut limit = getrlimit(Resource::Core);
    limit.current = Some(1);
    let _ = setrlimit(Resource::Core, limit);
}
