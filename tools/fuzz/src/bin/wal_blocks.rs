//! Fuzzes the parsers of segment headers, records and blocks, which must not panic on any input.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let _ = wal::block::check(bytes);
});
