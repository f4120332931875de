//! The addresses of nodes, their certificates, and the rights that a certificate gives.

pub mod access;
pub mod addresses;
pub mod tls;
