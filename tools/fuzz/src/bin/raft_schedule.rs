//! Fuzzes a small group with a schedule of messages, faults and requests that is derived from the
//! input.
//!
//! The group must keep all safety properties, and recover once the faults stop.
#![no_main]

#[path = "../../../../engine/raft/tests/cluster.rs"]
#[allow(dead_code, reason = "other tests use the rest")]
mod cluster;
#[path = "../../../../engine/raft/tests/schedule.rs"]
mod schedule;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| schedule::check_bytes(bytes));
