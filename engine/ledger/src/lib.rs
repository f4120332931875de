//! The ledger: accounts, transfers and their rules, as a deterministic state machine.
//!
//! A [`ledger::Ledger`] applies committed commands ([`raft::state_machine::StateMachine`]). Each
//! command is a request exactly as the client sent it: an [`instruction`] whose body is an array of
//! 128-byte events, which are read without copying. Events are validated in order, by rules with a
//! documented precedence ([`status`]). A valid transfer is stored as a row and changes the balances
//! of two accounts. Operations, record layouts and status numbers are those of TigerBeetle 0.17,
//! and `docs/ledger.md` lists the additions.
//!
//! - The ledger uses no clock, disk, network or other group. Its owner may provide the memory in
//!   which accounts are stored.
//! - [`limits::Limits`] bounds every table. An event that finds a table full is refused with a
//!   status.
//! - An invalid event gets a status in the reply, and never causes an error or a panic.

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
