//! Fuzzes the decoders of Raft messages and configurations.
//!
//! Any input must either be refused or encode to the same bytes again.
#![no_main]

#[path = "../../../../engine/raft/tests/codec.rs"]
mod codec;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| codec::check(bytes));
