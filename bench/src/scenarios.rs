//! The benchmarks and checks that each put a cluster into one situation, such as a restore.
//!
//! A scenario takes its clusters from the testbed and its load from the driver, and adds its steps.

pub mod drill;
pub mod exchanges;
pub(crate) mod fleet;
pub mod grow;
pub mod reads;
pub mod roll;
pub mod sites;
mod steady_mix;
pub mod world;
