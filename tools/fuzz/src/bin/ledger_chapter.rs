//! Fuzzes chapters (immutable files of ledger state) that are corrupt but have valid checksums: a
//! restore must fail or yield a working ledger, and never panic.

#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../../../../engine/ledger/tests/commands.rs"]
mod commands;
#[allow(dead_code)]
#[path = "../../../../engine/ledger/tests/hostile.rs"]
mod hostile;

fuzz_target!(|input: &[u8]| hostile::check_chapter(input));
