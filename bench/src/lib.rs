//! Benchmarks that run real node processes and observe them from outside.
//!
//! [`run()`] starts a cluster, loads it, verifies every transfer on every replica, and returns a
//! report. The source has these folders, each of which imports only from those listed before it:
//!
//! | folder | contents |
//! |---|---|
//! | `basics` | options, errors, the clock, threads and progress |
//! | `measurement` | latency histograms, and the types of the report |
//! | `nodes` | the addresses of running nodes, and connections that inspect them |
//! | `testbed` | starts clusters, regions, relays and object stores |
//! | `driver` | paces a workload through a client, and audits its history |
//! | `generator` | sends raw frames at the highest rate, and verifies each replica |
//! | `throughput` | the main benchmark with either load, and its sweep |
//! | `analysis` | merges, compares and draws saved reports |
//! | `scenarios` | rolling changes, restores, regions and the other benchmarks |
//!
//! The folders are private, except `testbed`, `driver` and `analysis`. The public modules of the others
//! are exported at the root.
#![forbid(unsafe_code)]

pub mod analysis;
mod basics;
pub mod driver;
mod generator;
mod measurement;
mod nodes;
mod scenarios;
pub mod testbed;
mod throughput;

pub use basics::{clock, error, host, options, progress, schedule, text};
pub use generator::{wire, workload};
pub use measurement::{across, report, stages, trend, verdict, warning};
pub use nodes::{status, target};
pub use scenarios::{drill, exchanges, grow, reads, roll, sites, world};
pub use throughput::{backup_age, clients, cluster, details, sweep};

pub use basics::{error::BenchError, options::Options, progress::Progress};
pub use measurement::report::Report;
pub use nodes::access::Certify;
pub use throughput::run::{Extras, run, run_against, run_in_detail};
