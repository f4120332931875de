//! The interface between the engine and the state machine of a group.
//!
//! A state machine depends on this crate and not on consensus, so it is not compiled again when Raft or
//! the shard changes. Begin with [`state_machine`].

pub mod barriers;
mod ask;
pub mod caller;
pub mod ids;
pub mod levels;
pub mod old_history;
pub mod ownership;
pub mod redaction;
pub mod residency;
pub mod sender;
pub mod state_machine;

pub use crate::ask::Ask;
