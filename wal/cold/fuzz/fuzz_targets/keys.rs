//! Any bytes as a key file, a wrapped or rewrapped key, a key program's output, an address and an object's name.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    cold::fuzz::keys(bytes);
    cold::fuzz::names(&String::from_utf8_lossy(bytes));
});
