//! Arbitrary bytes as a request at the gateway: no panic, and every event goes to one place.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let _ = engine::gateway::coordinator::fuzz::check(bytes);
});
