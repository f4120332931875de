//! Fuzzes the parser of region maps: it must not panic, and an accepted map must survive a round
//! trip through TOML.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    transaction::regions::check(bytes);
});
