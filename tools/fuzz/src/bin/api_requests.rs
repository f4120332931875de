//! Fuzzes the parsers of the HTTP API: bodies, paths, queries and cursors.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| api::fuzz::check(bytes));
