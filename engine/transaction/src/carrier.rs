//! The chains that a coordinator runs, and the coordinator for clusters below format level 5.

use ledger::transfer::Transfer;

pub use crate::legacy::carrier::{ReservationCoordinator, ReservationCoordinator as Carrier};

/// A linked chain of transfers that spans several groups.
#[derive(Clone, Debug)]
pub struct Chain {
    /// The transaction's number, from `ledger::transaction::number` or [`crate::numbers::first`].
    pub number: u128,
    /// The chain's events, each with the address of its group.
    pub events: Vec<(u64, Transfer)>,
    /// The routing of a chain that spans several regions, or `None` within one cluster. If it is
    /// set, every group's address includes its cluster ([`crate::address`]), and at least one group
    /// is in the local region.
    pub across: Option<Across>,
}

/// The local region and the decider of a chain that spans several regions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Across {
    /// The client's region, as the lower 32 bits of its cluster's number.
    pub home: u32,
    /// The group in a decision cluster that records the outcome. If it is `None`, the chain's first
    /// group in the local region decides.
    pub decider: Option<u64>,
}
