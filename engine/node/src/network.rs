//! The addresses of nodes, their certificates, and the rights of certificates and local users.

pub mod access;
pub mod addresses;
pub mod known_cores;
pub mod local_users;
pub mod revocations;
pub mod tls;
