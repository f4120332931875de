//! The testbed runs clusters of real node processes for all benchmarks and tests.
//!
//! A [`Cluster`] chooses free ports, formats or restores its nodes, starts and signals them, reads
//! their status, and waits for a condition. [`Regions`] holds the certificates and the maps of regions
//! that connect several clusters. A scenario adds only its own steps.

mod cluster;
mod ports;
mod process;
mod regions;
pub(crate) mod relay;
pub(crate) mod scrape;
pub mod store;
mod wait;

pub(crate) use cluster::make_folder;
pub use cluster::{Cluster, Ports, unique_cluster};
pub(crate) use ports::{free_address, free_addresses};
pub use ports::{free_ports, loopback};
pub(crate) use process::output;
pub use process::{Process, report_of};
pub use regions::{MapEntry, Regions, map_text};
pub use wait::{Attempt, PERIOD, poll};
