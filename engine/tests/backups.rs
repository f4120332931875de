//! Tests backup and restore, of the ledger with an in-memory store and of a counter on real nodes.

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
