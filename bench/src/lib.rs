//! Measures a cluster from outside: lays it out, loads it, proves the run, reports.
#![forbid(unsafe_code)]

mod access;
pub mod acks;
pub mod across;
mod assemble;
mod carrier;
#[cfg(test)]
mod ceiling;
mod chain_proof;
mod chains;
pub mod choice;
pub mod clock;
pub mod cluster;
mod connection;
mod control;
pub mod error;
pub mod faults;
mod generator;
pub mod hiccup;
pub mod hlog;
mod honesty;
pub mod host;
mod inquiry;
mod line;
mod load;
pub mod options;
pub mod progress;
mod proof;
mod render;
pub mod report;
pub mod roll;
mod run;
pub mod schedule;
mod scrape;
mod setup;
mod snapshot;
pub mod stages;
pub mod status;
mod tally;
pub mod target;
mod task;
pub mod text;
pub mod ticker;
pub mod trend;
pub mod verdict;
pub mod warning;
pub mod wire;
pub mod workload;
pub mod world;

pub use access::Certify;
pub use error::BenchError;
pub use options::Options;
pub use progress::Progress;
pub use report::Report;
pub use run::{Extras, run, run_against, run_secured, run_with, run_with_extras};
