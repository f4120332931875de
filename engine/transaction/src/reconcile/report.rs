//! The result of a reconciliation: every payment that needed a repair, and what became of it.

use std::collections::BTreeSet;

use ledger::status::CreateTransferStatus;
use ledger::transfer::Transfer;

/// The result of a reconciliation. After a dry run it describes what a real run would do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The number of posted parts that were compared with the other parts of their payments.
    pub checked: u64,
    /// The number of posted parts that cannot be compared, because they were posted below format level
    /// 5 or involve a cluster that has left the map of regions.
    pub unchecked: u64,
    /// Posts before this time were not checked, because a region has accepted the loss of old rows.
    pub lost_before: Option<u64>,
    /// The clusters that the checked payments name, but that the map of regions does not list, not even
    /// in `succeeds` or in `lost`. Any of those payments may be partial.
    pub unknown: BTreeSet<u32>,
    /// The payments that needed a repair, oldest first.
    pub cases: Vec<Case>,
    /// The timestamp of the oldest payment that a remote participant has lost, if that payment is older than the
    /// checked period.
    pub missed: Option<u64>,
    /// The clusters that refused to dismiss their `region_went_back` report. Each is paired with the remote cluster
    /// that the report is about.
    pub undismissed: BTreeSet<(u32, u32)>,
}

impl Report {
    /// Returns whether every payment is whole, absent, booked to suspense accounts or settled by hand.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        self.missed.is_none()
            && self.unknown.is_empty()
            && self.cases.iter().all(|case| case.obstacle.is_none())
    }
}

/// A payment that needed a repair.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Case {
    /// The number of the payment's transaction.
    pub number: u128,
    /// The earliest timestamp of the parts that were found open or posted.
    pub timestamp: u64,
    /// The kind of repair.
    pub outcome: Outcome,
    /// The transfers that were posted or, if the payment was voided, those that were reserved.
    pub legs: Vec<Leg>,
    /// True if the payment is partial, and every region that would need a counter-entry has declared the loss settled
    /// by hand.
    ///
    /// A region that has declared this gets no new counter-entry, whatever the other regions have declared.
    pub is_settled_by_hand: bool,
    /// The reason why the repair is incomplete.
    pub obstacle: Option<Obstacle>,
}

/// The kinds of repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The open parts were posted, so the payment is whole.
    Posted,
    /// The open parts were voided, so the payment is absent.
    Voided,
    /// One part is posted and another part is lost. Every later run over this period lists the payment again.
    Partial,
}

/// One transfer of a payment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leg {
    /// The address of the transfer's group.
    pub group: u64,
    /// The transfer with the client's id and fields, and the timestamp of its part.
    pub transfer: Transfer,
    /// The counter-entry that takes the transfer out of a settlement account, once it is booked.
    pub entry: Option<Entry>,
}

/// A counter-entry between a settlement account and a suspense account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The booked transfer. Its `user_data_128` is the id of the original transfer.
    pub transfer: Transfer,
    /// False if an earlier run has booked the counter-entry.
    pub is_new: bool,
}

/// The reasons why a payment is not settled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Obstacle {
    /// The map lacks the cluster that decides the payment.
    #[error(
        "it waits for cluster {0}, which the map lacks; name that cluster in `succeeds` or in `lost`"
    )]
    UnknownDecider(u32),
    /// A group has no room to record the outcome.
    #[error(
        "a group has no room to record the outcome; raise its limits with `quorate cluster limits`"
    )]
    Full,
    /// The map does not say which of this region's accounts are settlement accounts.
    #[error(
        "the map names no settlement account of region {0} for it; add `settlement` to that region"
    )]
    NoSettlementAccount(String),
    /// None of this region's suspense accounts exists in this ledger.
    #[error(
        "region {0} has no suspense account in ledger {1}; create one and add it to `suspense` in the map"
    )]
    NoSuspenseAccount(String, u32),
    /// The ledger of this region has refused the counter-entry for the transfer with this id.
    #[error(
        "region {0} refuses the counter-entry for transfer {1} with {2}; check the limits and flags of its settlement and suspense accounts, and the region's rules"
    )]
    Refused(String, u128, CreateTransferStatus),
    /// A counter-entry in this region depends on a chain that is still open.
    #[error("a counter-entry in region {0} waits for an open chain; run the command again")]
    Waits(String),
}
