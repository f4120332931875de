//! Writes the ledger's state as snapshots and chapters (immutable files of history), and restores it
//! from those files.

pub(crate) mod chapter_writer;
pub(crate) mod gathering;
pub(crate) mod restore;
mod saved_rules;
pub mod snapshot;
