//! Fuzzes the parsers of a manifest's edits and snapshots, with and without recomputing the hash of the input.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (bool, u64, u64, &[u8])| {
    let (resealed, group, number, bytes) = input;
    let mut bytes = bytes.to_vec();
    if resealed {
        cold::fuzz::reseal_text(&mut bytes);
    }
    cold::fuzz::manifest(&bytes, group, number);
});
