//! The interface between a shard and the state machine of a group, which consensus does not use.

pub mod caller;
pub mod levels;
pub mod old_history;
pub mod ownership;
pub mod redaction;
pub mod residency;
pub mod sender;
pub mod state_machine;
