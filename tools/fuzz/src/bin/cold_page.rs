//! Fuzzes the parser of a manifest's pages, with and without recomputing the hash of the input.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (bool, u8, u8, &[u8])| {
    let (resealed, group, number, bytes) = input;
    let mut bytes = bytes.to_vec();
    if resealed {
        cold::fuzz::reseal_page(&mut bytes);
    }
    cold::fuzz::page(&bytes, group.into(), number.into());
});
