//! The limits that a state machine sets on where its group's data may be.

use std::net::IpAddr;

/// The sites and object stores that may hold a group's data, and the number of sites that must
/// store an entry before its reply.
pub trait Residency {
    /// Returns whether a node may receive the group's entries and files. `site` is empty if the node
    /// has not reported it, and `address` is `None` if it is unknown.
    fn permits_node(&self, site: &str, address: Option<IpAddr>, has_keys: bool) -> bool;

    /// Returns whether the object store with this address may receive the group's files.
    fn permits_store(&self, address: &str) -> bool;

    /// Returns whether every copy must be encrypted. That may be required even while `permits_node` lets a node without
    /// encryption keys receive entries, as in a cluster that was restored.
    fn demands_keys(&self) -> bool {
        false
    }

    /// Returns the highest number of sites that must have an entry before it is answered.
    fn sites_max(&self) -> u8;
}
