//! The address of a group across clusters, which combines its cluster's number and its group number
//! in 64 bits.
//!
//! The upper half of an address holds the lower 32 bits of the cluster's number. An address in the
//! local cluster may leave that half zero, and then equals the group's number.

/// The address for an event whose ledger is neither in the local cluster nor in the region map.
///
/// The event's chain is not refused at once, because this node's map may be outdated. Its transaction is first ended in
/// a way that all nodes see.
pub const NOWHERE: u64 = u64::MAX;

/// Returns the address of a group in a cluster. It uses only the lower 32 bits of `cluster`, which
/// are non-zero and unique within a region map.
#[must_use]
pub const fn of(cluster: u64, group: u64) -> u64 {
    cluster << 32 | group
}

/// Returns the lower 32 bits of the cluster's number, or 0 if the address omits the cluster.
#[must_use]
pub const fn cluster(address: u64) -> u32 {
    (address >> 32) as u32
}

/// Returns the group's number within its cluster.
#[must_use]
pub const fn group(address: u64) -> u64 {
    address & u32::MAX as u64
}

/// Returns the cluster that began a transaction, as the lower 32 bits of that cluster's number.
#[must_use]
pub const fn owner(number: u128) -> u32 {
    (number >> 96) as u32
}
