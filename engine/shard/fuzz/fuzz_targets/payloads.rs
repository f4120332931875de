//! Any bytes as packed rows, a receipt, and an answer about history.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| shard::fuzz::check_payload(bytes));
