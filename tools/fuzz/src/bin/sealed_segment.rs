//! Fuzzes the reader of sealed log segments, with and without recomputing the checksums of the input.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (bool, &[u8])| {
    let (resealed, bytes) = input;
    let mut bytes = bytes.to_vec();
    if resealed {
        sealed::fuzz::reseal_segment(&mut bytes);
    }
    sealed::fuzz::segment(&bytes);
});
