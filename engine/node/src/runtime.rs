//! The threads on which the shards run, their I/O drivers, and the machine's resources for them.

pub mod core;
pub(crate) mod cpus;
pub(crate) mod descriptors;
pub mod driver;
pub mod local_cores;
pub mod memory;
pub mod service_thread;
