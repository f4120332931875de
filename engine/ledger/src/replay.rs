//! The code that replays log entries from below format level 5. A replica that recovers or restores
//! such entries must produce the same state and files as the version that wrote them.
//!
//! From that level on, `execute::intents` replaces `reservations`, and `volumes` replaces `index_merge`. A reservation
//! that was open when its group's format level was raised is still resolved here.

mod collisions;
pub(crate) mod index_merge;
mod reservations;
