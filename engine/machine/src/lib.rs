//! The interface between the engine and the state machine of a group.
//!
//! A state machine depends on this crate and not on consensus, so it is not compiled again when Raft or
//! the shard changes. Begin with [`state_machine`].

mod ask;
pub mod barriers;
pub mod batch;
pub mod caller;
mod forwarding;
pub mod hooks;
pub mod ids;
pub mod levels;
pub mod old_history;
pub mod ownership;
pub mod redaction;
pub mod residency;
pub mod sender;
pub mod sessions;
pub mod state_machine;

pub use crate::ask::Ask;
