//! The topology optimiser, which finds the best sites for a bank's replicas, leaders and decision clusters.
//!
//! It is an exact search in two stages, and performs no input or output.
//!
//! 1. Each region gets the permitted placement with the fastest commit, because most payments are local.
//! 2. The decision clusters get the placements that then make the mean payment between regions fastest.
//!
//! Failures are constraints: a placement counts only if it keeps a majority after the loss of any one
//! site, country or continent.

mod commands;
mod latency;
pub mod report;
pub mod request;
mod search;
mod stages;
pub mod world;

pub use crate::stages::plan;
