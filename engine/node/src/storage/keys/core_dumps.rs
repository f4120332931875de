//! Keeps keys out of core dumps.
//!
//! A size limit of zero is not enough, because the kernel ignores the limit when it pipes the dump
//! to a program such as a crash reporter.

use std::fs;

use rustix::process::{DumpableBehavior, Resource, getrlimit, set_dumpable_behavior, setrlimit};

use crate::telemetry::notices::keep_read_count_open;

/// Stops the kernel from writing a core dump of this process. It also stops other processes of the same user from
/// reading this process's memory.
///
/// A key provider calls this function, and so does a node that has any key. A program that is only
/// a client decides for itself, and should call it before it opens its certificate.
pub fn forbid_core_dumps() {
    keep_read_count_open();
    // Only a filter of system calls could refuse this, and the limit below then still holds.
    let _ = set_dumpable_behavior(DumpableBehavior::NotDumpable);
    // A child process, such as a key provider's program, is dumpable again, but inherits this size
    // limit. One byte is too little for a dump file, and is the only limit that also stops a piped
    // dump. Only a privileged process can raise a hard limit of zero, so the call may fail.
    let mut limit = getrlimit(Resource::Core);
    (limit.current, limit.maximum) = (Some(1), limit.maximum.map(|bytes| bytes.max(1)));
    let _ = setrlimit(Resource::Core, limit);
}

/// Returns whether the kernel would pipe the dump of a child process to a crash reporter, in spite of
/// [`forbid_core_dumps`].
pub(super) fn may_dump_children() -> bool {
    let pattern = fs::read_to_string("/proc/sys/kernel/core_pattern").unwrap_or_default();
    pipes_dump(&pattern, getrlimit(Resource::Core).current)
}

fn pipes_dump(core_pattern: &str, bytes_max: Option<u64>) -> bool {
    core_pattern.starts_with('|') && bytes_max != Some(1)
}

#[test]
fn a_limit_of_zero_stops_a_dump_file_and_not_a_crash_reporter() {
    let reporter = "|/usr/share/apport/apport %p\n";
    assert!(pipes_dump(reporter, Some(0)));
    assert!(!pipes_dump(reporter, Some(1)));
    assert!(!pipes_dump("core\n", Some(0)));
}
