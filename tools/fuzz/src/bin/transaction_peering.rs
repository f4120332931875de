//! Fuzzes the input from a remote region: it must cause no panic, and no request that the map
//! forbids may be allowed.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let _ = transaction::fuzz::check(bytes);
});
