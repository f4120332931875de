//! Tests of backup and restore against a store in memory.

#![allow(
    clippy::unwrap_used,
    reason = "a failed unwrap in a helper fails its test"
)]

mod catalog;
#[path = "../../ledger/tests/commands.rs"]
mod commands;
mod cut;
mod erasures;
mod fake_backup;
mod maker;
mod objects;
mod old_history;
mod redaction;
mod replay;
mod retention;
mod simulated_time;
mod standby;
mod uploader;
mod verification;
