//! This crate implements the `quorate rules` commands. It parses a region's rules file, describes how two
//! versions differ, signs a version, evaluates it against past transfers, and explains a refusal.
//!
//! Everything that reads a cluster takes an [`engine::changes::Source`], so it runs in the caller's own
//! process and costs the nodes only reads.

pub mod audit;
pub mod customers;
pub mod differences;
pub mod examples;
pub mod explanation;
pub mod file;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod keys;
mod lineage;
mod past;
pub mod report;
pub mod stored;
pub mod subjects;
pub mod trial;
pub mod words;
