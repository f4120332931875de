//! Reports what a node does: its log lines, the times of its requests, and the problems that it shows in its status.

pub mod application;
pub mod backup;
pub mod bank;
pub mod front_ends;
pub mod gateway;
pub mod notices;
