//! Tests of backup and restore against a store in memory.

#![allow(
    clippy::unwrap_used,
    reason = "a failed unwrap in a helper fails its test"
)]

mod catalog;
mod clocked;
mod fake_backup;
mod objects;
mod retention;
mod simulated_time;
mod uploader;
mod verification;
