//! Benchmarks and fault tests that run real node processes and observe them from outside.
//!
//! `run()` starts a cluster, loads it, verifies every transfer on every replica, and returns a
//! report. The module `clients` sends loads as applications do, also to an existing cluster. `sweep`
//! searches for the highest rate within a latency, and `analysis` merges, compares and draws reports.
//! The module `roll` replaces or upgrades nodes under load, `reads` measures payments
//! beside the worst reads, `exchanges` measures chains over two groups,
//! `world` runs regions with realistic delays between them, `drill`
//! restores clusters from their backup, and `faults` injects failures. All of them start their
//! nodes with the same testbed.
#![forbid(unsafe_code)]

mod access;
pub mod acks;
pub mod across;
pub mod analysis;
mod assemble;
pub mod backup_age;
mod carrier;
#[cfg(test)]
mod ceiling;
mod chain_proof;
mod chains;
pub mod choice;
pub mod clients;
pub mod clock;
pub mod cluster;
mod connection;
mod control;
pub mod details;
pub mod drill;
mod driver;
pub mod error;
pub mod exchanges;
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
pub mod program;
pub mod progress;
mod proof;
pub mod reads;
mod relay;
mod render;
pub mod report;
pub mod roll;
mod ruled;
mod run;
pub mod schedule;
mod scrape;
mod seconds;
mod setup;
pub mod sites;
mod snapshot;
pub mod stages;
pub mod status;
mod store;
mod supervisor;
pub mod sweep;
mod tally;
pub mod target;
mod task;
#[doc(hidden)]
pub mod testbed;
pub mod text;
pub mod ticker;
pub mod trend;
pub mod verdict;
pub mod warning;
pub mod wire;
mod worker;
pub mod workload;
pub mod world;
pub mod years;

pub use access::Certify;
pub use error::BenchError;
pub use options::Options;
pub use progress::Progress;
pub use report::Report;
pub use run::{Extras, run, run_against, run_in_detail, run_secured, run_with, run_with_extras};
