//! Fuzzes one replica with arbitrary messages, none of which may make it panic.
#![no_main]

#[path = "../../../../engine/raft/tests/stranger.rs"]
mod stranger;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| stranger::check(bytes));
