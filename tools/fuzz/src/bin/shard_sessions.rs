//! Fuzzes the restore of a snapshot's session table, split into pieces of arbitrary size.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (u16, &[u8])| {
    let (cut, bytes) = input;
    machine::sessions::snapshot::check(bytes, usize::from(cut));
    machine::batch::check(bytes);
});
