//! The part of the report about cross-group transactions: their latency and their atomicity.

use crate::measurement::report::Summary;
use serde::Serialize;

/// The results for cross-group transactions, each a chain of two linked transfers in two groups.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Across {
    /// The requests per thousand that were chains over two groups.
    pub per_thousand: u32,
    /// The acknowledged chains.
    pub accepted: u64,
    /// The refused chains.
    pub refused: u64,
    /// The time from a chain's scheduled start to its last reply.
    pub latency: Summary,
    /// The median latency of chains divided by that of other requests.
    pub p50_ratio: Option<f64>,
    /// The same for the 99th percentile.
    pub p99_ratio: Option<f64>,
    /// The chains that were looked up on each replica.
    pub verified: u64,
    /// The chains of which a replica has only one transfer.
    pub halves: u64,
    /// The chains that got no reply.
    pub in_doubt: u64,
    /// Those of them that were committed.
    pub in_doubt_applied: u64,
}

/// The counts of chains that the final verification produces. `Across` describes each of them.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Atomicity {
    pub(crate) verified: u64,
    pub(crate) halves: u64,
    pub(crate) in_doubt: u64,
    pub(crate) in_doubt_applied: u64,
}

impl Across {
    /// Combines the counts of the load with those of the verification. `latency` belongs to the
    /// chains, and `plain` to ordinary requests.
    pub(crate) fn new(
        per_thousand: u32,
        accepted: u64,
        refused: u64,
        latency: Summary,
        plain: &Summary,
        found: Atomicity,
    ) -> Self {
        let both = latency.count > 0 && plain.count > 0;
        let ratio = |chains: u64, plain: u64| both.then(|| chains as f64 / plain.max(1) as f64);
        Self {
            per_thousand,
            accepted,
            refused,
            p50_ratio: ratio(latency.p50_ns, plain.p50_ns),
            p99_ratio: ratio(latency.p99_ns, plain.p99_ns),
            latency,
            verified: found.verified,
            halves: found.halves,
            in_doubt: found.in_doubt,
            in_doubt_applied: found.in_doubt_applied,
        }
    }
}
