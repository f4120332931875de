//! Fuzzes the gateway with arbitrary requests: it must not panic, and must route every event
//! exactly once.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let _ = engine::coordinator::fuzz::check(bytes);
});
