//! Fuzzes requests: each must be answered or refused without a panic, and debits must still equal
//! credits.

#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../../../../engine/ledger/tests/commands.rs"]
mod commands;
#[allow(dead_code)]
#[path = "../../../../engine/ledger/tests/hostile.rs"]
mod hostile;

fuzz_target!(|input: &[u8]| hostile::check_instruction(input));
