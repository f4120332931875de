//! The execution of the write operations. Each operation validates its events and applies them to the tables.

mod amendments;
mod announcements;
pub(crate) mod attachments;
pub(crate) mod batch;
pub mod capacity;
pub(crate) mod create_accounts;
pub(crate) mod create_transfers;
pub(crate) mod credit_limits;
mod enforcement;
pub(crate) mod escrow;
pub(crate) mod expiry;
pub mod imported;
mod intents;
mod last_agent;
mod ledger_states;
pub(crate) mod new_transfer;
mod reassignment;
pub(crate) mod resolution;
mod rule_decisions;
pub(crate) mod transactions;
pub(crate) mod undo_log;
mod versions;
mod waiting;
