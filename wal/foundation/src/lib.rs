//! The small mechanisms that several of Quorate's crates need, each implemented once.
//!
//! Nothing here performs I/O, reads a clock or starts a thread. The crate is internal: its items may
//! change with every version.

pub mod executor;
pub mod human;
mod mutant_switch;
pub mod split_mix;
pub mod text;
pub mod token_bucket;
