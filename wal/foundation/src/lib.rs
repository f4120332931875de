//! The small mechanisms that several of Quorate's crates need, each implemented once.
//!
//! Nothing here performs I/O, reads a clock or starts a thread. The crate is internal: its items may
//! change with every version.

#![doc(hidden)]

pub mod human;
pub mod split_mix;
