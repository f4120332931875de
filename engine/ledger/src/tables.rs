//! The tables of one group, which together are the ledger's state: accounts, transfers, pending
//! transfers, credit limits, open transactions and rules. They store and find rows, and validate nothing.

pub(crate) mod account_details;
pub(crate) mod account_table;
pub(crate) mod active_rules;
pub(crate) mod books;
pub(crate) mod by_account;
pub(crate) mod common_values;
pub(crate) mod cursors;
pub(crate) mod date_zones;
pub(crate) mod definitions;
pub(crate) mod digest;
pub(crate) mod event_rows;
pub(crate) mod former_accounts;
pub(crate) mod horizon;
pub(crate) mod intents;
pub(crate) mod lane;
pub(crate) mod ledger_states;
pub(crate) mod limit_table;
pub(crate) mod open_transactions;
pub(crate) mod outcomes;
pub(crate) mod owner_marks;
pub(crate) mod ownership;
pub mod partners;
pub(crate) mod pending;
mod piece_rows;
pub(crate) mod totals;
pub(crate) mod trail;
pub(crate) mod transfer_table;
pub(crate) mod waiters;
