//! Recovery, which builds a running shard from a core's log and files at startup.

pub mod core_change;
pub(crate) mod losses;
pub mod open;
pub mod recover;
