//! Reports what a node does: its log lines, and the problems that it shows in its status.

pub(crate) mod backup;
pub mod notices;
pub(crate) mod trouble;
