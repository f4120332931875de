//! The in-memory data structures from which the tables are built: paged arrays, indexes by id, and
//! copy-on-write snapshots. They know none of the ledger's rules.

pub(crate) mod account_blocks;
pub(crate) mod account_checksums;
pub(crate) mod account_state;
pub(crate) mod buckets;
pub(crate) mod freezing;
pub(crate) mod gap;
pub(crate) mod hints;
pub mod id_index;
pub(crate) mod id_map;
pub(crate) mod id_runs;
pub(crate) mod pages;
pub(crate) mod rows;
pub(crate) mod segment_index;
pub(crate) mod touched;

pub(crate) use ::rows::prefetch;
