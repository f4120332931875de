//! Fuzzes the readers of rules, keys and signatures, and the decoders of versions and audit records.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _ = (rulebook::fuzz::check(bytes), rules::fuzz::check(bytes));
});
