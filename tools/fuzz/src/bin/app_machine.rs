//! Fuzzes the requests and the snapshots of an application's state machine.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| quorate_app::fuzz(bytes));
