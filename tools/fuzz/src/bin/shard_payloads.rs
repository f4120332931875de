//! Fuzzes the parsers of payloads, such as packed rows, receipts and replies to reads of the
//! archived log.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| shard::fuzz::check_payload(bytes));
