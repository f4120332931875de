//! Continuous backup of a cluster in an object store, and its restore to any time.
//!
//! A restore needs three things from the store.
//!
//! - A stored snapshot ([`state`]) of each group, which includes the group's chapters (immutable files
//!   of past rows).
//! - Each group's log from that snapshot on, which the store keeps in immutable files called sealed
//!   segments.
//! - A restore point ([`moment`]), which says that the store has every group's entries up to a certain time.
//!
//! This crate knows no particular state machine. A state machine supplies what the crate needs through [`restorable`].
//!
//! The procedures of this crate are `async` functions that do no I/O of their own and read no
//! clock. A [`runner::Runner`] polls them and passes their requests to an object store, so the
//! simulator runs the same code as a node.

mod ancestry;
pub mod catalog;
mod clock;
pub mod clocked;

pub mod erasures;
pub mod error;

pub mod founding;
#[cfg(feature = "testing")]
pub mod fuzz;
pub mod guard;
pub mod identity;

pub mod maker;

pub mod moment;

pub mod mutants;

pub mod name;

mod object;

pub mod old_history;
pub mod ownership;
pub mod redaction;
pub mod replay;
pub mod restorable;
pub mod retention;

pub mod runner;

pub mod standby;

pub mod state;

mod tail;

pub mod uploader;
pub mod verification;

pub mod uploads;
