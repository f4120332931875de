//! The main benchmark, which measures a cluster's rate and latency and reports them.

pub(crate) mod assemble;
pub mod backup_age;
pub mod clients;
pub mod cluster;
pub mod details;
pub(crate) mod render;
pub(crate) mod run;
pub(crate) mod settings;
pub mod sweep;
