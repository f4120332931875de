//! Fuzzes the parsers of key files, wrapped and rewrapped keys, key program output, store addresses
//! and object names.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    cold::fuzz::keys(bytes);
    cold::fuzz::names(&String::from_utf8_lossy(bytes));
});
