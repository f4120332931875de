//! The code that only groups below level 5 need, which stays because a cluster keeps its level until it
//! is upgraded.
//!
//! Intents replace `reservations`, and volumes replace the indexes of `index_merge`.

mod collisions;
pub(crate) mod index_merge;
mod reservations;
