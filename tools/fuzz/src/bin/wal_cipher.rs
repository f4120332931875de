//! Fuzzes encrypted records, files and keyrings: tampering must be detected even if the checksums are recomputed.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (Vec<(u32, u8)>, u8, &[u8])| {
    let (edits, cut, clear) = input;
    wal::cipher::fuzz::check(clear, &edits, cut);
});
