//! Fuzzes a journal's chapter, with valid checksums: a restore and its reads must not panic.

#![no_main]

use libfuzzer_sys::fuzz_target;

#[allow(dead_code)]
#[path = "../../../../engine/journal/tests/hostile.rs"]
mod hostile;

fuzz_target!(|input: &[u8]| {
    let _ = hostile::check_chapter(input);
});
