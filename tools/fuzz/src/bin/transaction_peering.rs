//! Fuzzes the input from a remote region. It must cause no panic, and requests that the map of regions forbids must be
//! refused.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let _ = transaction::fuzz::check(bytes);
});
