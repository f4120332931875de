//! The code that only groups below format level 5 need. It stays because a cluster keeps its level
//! until it is upgraded.
//!
//! From that level on, `execute::intents` replaces `reservations`, and `volumes` replaces
//! `index_merge`.

mod collisions;
pub(crate) mod index_merge;
mod reservations;
