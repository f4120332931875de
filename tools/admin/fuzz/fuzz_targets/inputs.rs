//! Requests to the admin port, and files of settings.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| admin::fuzz::check(bytes));
