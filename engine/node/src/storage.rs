//! A node's data folder, its logs and encryption keys, and its uploads to the object store.

pub(crate) mod core_change;
pub mod folder;
pub(crate) mod founding;
pub mod keys;
pub(crate) mod known_store;
pub(crate) mod last_start;
pub mod log;
pub(crate) mod offload_thread;
pub(crate) mod set_aside;
pub mod set_aside_expiry;
pub(crate) mod single_start;
mod space;
pub(crate) mod uploads;
