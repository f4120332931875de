//! Fuzzes the parsers of restore points, of stored snapshots and of the names of the backup's
//! objects.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    backup::fuzz::archives(bytes);
    backup::fuzz::names(&String::from_utf8_lossy(bytes));
});
