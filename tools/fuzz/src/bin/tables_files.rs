//! Fuzzes the reader of accounts and transfers in CSV and JSON lines.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| tables::fuzz::check(bytes));
