//! The ledger: accounts, transfers and their rules, as a deterministic state machine.
//!
//! A [`ledger::Ledger`] applies committed commands ([`machine::state_machine::StateMachine`]). Each
//! command is a request exactly as the client sent it: an [`instruction`] whose body is an array of
//! 128-byte events, which are read without copying. Events are validated in order, by rules with a
//! documented precedence ([`status`]). A valid transfer is stored as a row and changes the balances
//! of two accounts. Operations, record layouts and status numbers are those of TigerBeetle 0.17,
//! and `docs/reference/ledger.md` lists the additions.
//!
//! - The ledger uses no clock, disk, network or other group. The code that embeds it may provide the memory in which
//!   accounts are stored.
//! - [`limits::Limits`] bounds every table. An event that finds a table full is refused with a
//!   status.
//! - An invalid event gets a status in the reply, and never causes an error or a panic.
//!
//! Each folder in this list imports only from the folders before it: `records`, `memory`, `chapter`, `volumes`,
//! `tables`, `execute`, `query`, `replay`, `persist`. The table of operations and the state machine may import from all
//! of them.

mod chapter;
#[cfg(test)]
#[path = "../tests/commands.rs"]
mod commands;
mod execute;
pub mod instruction;
pub mod ledger;
#[cfg(test)]
mod long_books;
mod memory;
pub mod operations;
mod persist;
mod query;
mod records;
mod replay;
mod seen;
mod tables;
mod volumes;

pub use crate::execute::{capacity, imported};
pub use crate::memory::id_index;
pub use crate::persist::snapshot;
pub use crate::query::audit;
#[cfg(feature = "testing")]
pub use crate::records::mutants;
pub use crate::records::{
    account, amendment, change, credit_limit, details, filter, limits, payment, period, regime,
    selection, status, transaction, transfer,
};
pub use crate::records::{cut, erasure, id_check, ledger_state, mark, trial};
pub use crate::records::{detail_lookup, directory, pieces, value_dates};
pub use crate::tables::partners;
pub use journal::{PageCache, inventory, lost_rows};
pub use records::customers;

pub use crate::ledger::{Ledger, redaction};
