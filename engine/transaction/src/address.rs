//! The address of a group among several clusters: the lower half of its cluster's number and its own number, in one word.
//!
//! - The address of a group in the own cluster may omit the cluster; then it is the group's number.

/// The address of an event whose ledger is neither in the own cluster nor in the map. The node may
/// have an outdated map, so the chain is refused only after its transaction is ended for all nodes.
pub const NOWHERE: u64 = u64::MAX;

/// A group of a cluster. The lower halves of clusters' numbers differ within a map, and none is 0.
#[must_use]
pub const fn of(cluster: u64, group: u64) -> u64 {
    cluster << 32 | group
}

/// The lower half of the cluster's number; 0 if the address omits it.
#[must_use]
pub const fn cluster(address: u64) -> u32 {
    (address >> 32) as u32
}

/// The group's number within its cluster.
#[must_use]
pub const fn group(address: u64) -> u64 {
    address & u32::MAX as u64
}

/// The region that began a transaction: the lower half of the number of the client's cluster.
#[must_use]
pub const fn owner(number: u128) -> u32 {
    (number >> 96) as u32
}
