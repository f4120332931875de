//! The records that requests and replies consist of, their statuses, and the ledger's limits.
//!
//! These are plain data with fixed byte layouts. They depend on no other part of the ledger.

pub mod account;
pub mod amendment;
pub mod change;
pub mod credit_limit;
pub mod customers;
pub mod cut;
pub(crate) mod date_zone;
pub mod detail_lookup;
pub mod details;
pub mod directory;
pub(crate) mod encryption;
pub mod erasure;
pub mod filter;
pub mod id_check;
pub mod ledger_state;
pub mod limits;
pub mod mark;
#[cfg(feature = "testing")]
pub mod mutants;
#[cfg(not(feature = "testing"))]
pub(crate) mod mutants;
pub mod payment;
pub mod period;
pub mod pieces;
pub mod regime;
pub(crate) mod row;
pub mod selection;
pub mod status;
pub mod transaction;
pub mod transfer;
pub mod trial;
pub mod value_dates;
