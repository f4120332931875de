//! The ledger: accounts, transfers and their rules, as a deterministic state machine.
//!
//! A [`ledger::Ledger`] takes committed commands ([`raft::state_machine::StateMachine`]); each is a request as the client
//! sent it, an [`instruction`] with a body of 128-byte events that is read in place. Events are checked in order by rules
//! with a documented precedence ([`status`]); a valid one is stored as a row and moves the balances of two accounts.
//! Operations, layouts and status numbers are TigerBeetle 0.17's; `docs/ledger.md` lists the additions.
//!
//! - The ledger uses no clock, disk, network or other group; its owner may provide other memory for accounts.
//! - [`limits::Limits`] bounds everything; a full table is a status.
//! - A customer's mistake is a status in the reply, never an error or a panic.

pub mod account;
mod account_blocks;
mod account_state;
mod account_table;
pub mod audit;
mod balance_stream;
mod balances;
mod batch;
mod books;
mod buckets;
pub mod capacity;
pub mod change;
mod changes;
pub mod chapter;
mod chapter_order;
mod chapter_set;
mod chapter_writer;
mod collisions;
mod common_values;
mod create_accounts;
mod create_transfers;
pub mod credit_limit;
mod credit_limits;
mod digest;
mod event_row;
mod event_rows;
mod expiry;
pub mod filter;
mod find_blocks;
mod freezing;
mod gap;
mod gathering;
mod hash_index;
pub mod id_index;
mod id_runs;
pub mod imported;
mod index_slice;
pub mod instruction;
mod lane;
pub mod ledger;
pub mod limits;
#[cfg(test)]
mod long_books;
#[cfg(feature = "mutants")]
pub mod mutants;
#[cfg(not(feature = "mutants"))]
mod mutants;
mod new_transfer;
mod old_names;
pub mod operations;
mod outcomes;
mod packed_rows;
mod pages;
pub mod partners;
mod pending;
pub mod period;
mod periods;
mod prefetch;
mod query;
mod resolution;
mod restore;
mod rows;
pub mod selection;
mod sieve;
pub mod snapshot;
mod sparse_index;
pub mod status;
mod stray_rows;
mod touched;
pub mod transaction;
mod transactions;
pub mod transfer;
mod transfer_table;
mod undo_log;

#[doc(hidden)]
#[allow(deprecated, reason = "for programs that use former names")]
pub use crate::old_names::image;

pub use crate::ledger::Ledger;
