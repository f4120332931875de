//! Arbitrary bytes from another region: no panic, and nothing passes that the map forbids.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let _ = transaction::fuzz::check(bytes);
});
