//! What people do with a region's rules: they write a file, read in words what it changes, sign it, try
//! it on the past, and ask a cluster why it has refused something.
//!
//! Everything that reads a cluster takes an [`engine::changes::Source`], so it runs in the caller's own
//! process and costs the nodes only reads.

pub mod audit;
pub mod differences;
pub mod examples;
pub mod explanation;
pub mod file;
pub mod fuzz;
pub mod keys;
mod past;
pub mod report;
pub mod stored;
pub mod trial;
pub mod words;
