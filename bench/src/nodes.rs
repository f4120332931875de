//! The addresses of running nodes, and the connections through which a run inspects them.

pub(crate) mod access;
pub(crate) mod control;
pub mod status;
pub mod target;
