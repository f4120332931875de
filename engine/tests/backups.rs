//! Tests of backup and restore: the ledger's against a store in memory, and a counter's in real nodes.

#![allow(
    clippy::unwrap_used,
    reason = "a failed unwrap in a helper fails its test"
)]

#[path = "../ledger/tests/commands.rs"]
mod commands;
mod cut;
mod erasures;
#[path = "../backup/tests/fake_backup.rs"]
mod fake_backup;
mod machines;
mod maker;
mod old_history;
mod redaction;
mod replay;
#[path = "../backup/tests/simulated_time.rs"]
mod simulated_time;
mod standby;
