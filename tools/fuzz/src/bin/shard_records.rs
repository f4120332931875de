//! Fuzzes the parsers of entry heads, hard states, manifests and packets.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (&[u8], &[u8])| {
    let (bulk, bytes) = input;
    shard::fuzz::check_record(bytes, bulk);
});
