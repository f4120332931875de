//! The tests of the journal, which use it as a state machine and its shard would.

#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod hostile;
mod hostility;
mod last_copies;
mod reads;
mod replica;
mod writes;
