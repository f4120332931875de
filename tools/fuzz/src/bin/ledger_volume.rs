//! Fuzzes the heads of volumes (index files for old transfers) and the saved progress of their
//! maintenance, with valid checksums: reads must not panic.

#![no_main]

use libfuzzer_sys::fuzz_target;

#[allow(dead_code)]
#[path = "../../../../engine/ledger/tests/aged.rs"]
mod aged;
#[path = "../../../../engine/ledger/tests/commands.rs"]
mod commands;
#[path = "../../../../engine/ledger/tests/hostile_volumes.rs"]
mod hostile_volumes;

fuzz_target!(|input: &[u8]| hostile_volumes::check_volume(input));
