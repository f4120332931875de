//! The threads on which the shards run, their I/O drivers, and the machine's resources for them.

pub mod core;
pub(crate) mod cpus;
pub(crate) mod descriptors;
pub mod driver;
pub(crate) mod local_cores;
pub(crate) mod memory;
