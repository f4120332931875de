//! The result of the final verification: a count for each kind of error, and the first examples.

use serde::Serialize;

/// The results of the final verification of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Correctness {
    /// True if debits equal credits, and every balance is the sum of its transfers.
    pub conservation: bool,
    /// The surplus transfers. This and the next three counts are sums over all replicas.
    pub duplicates: Option<u64>,
    /// The acknowledged transfers that are missing.
    pub lost_acks: u64,
    /// The transfers whose stored fields differ from those sent.
    pub altered: u64,
    /// The refused transfers that exist.
    pub refused_but_present: u64,
    /// The unanswered transfers that only some replicas have.
    pub in_doubt_split: Option<u64>,
    /// True if all replicas have the same hash of their state at the same index.
    pub replica_digests_equal: Option<bool>,
    /// The method of verification.
    pub checker: &'static str,
    /// The transfers that were looked up on each replica.
    pub verified: u64,
    /// The transfers that got no reply.
    pub in_doubt: u64,
    /// Those of them that were committed.
    pub in_doubt_applied: u64,
    /// It is 0 if the verification went through clients, and the comparisons of replicas are then null.
    pub replicas_checked: u32,
    /// The duration of the verification.
    pub took_ms: u64,
    /// The first errors.
    pub findings: Vec<Finding>,
}

/// One error that the final verification has found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
#[expect(
    missing_docs,
    reason = "node and group are ids, the rest is in each variant's sentence"
)]
pub enum Finding {
    /// An acknowledged transfer is missing.
    Lost { node: u32, group: u32, id: String },
    /// The stored fields of a transfer differ from those that were sent.
    Altered { node: u32, group: u32, id: String },
    /// A transfer exists although the ledger refused it.
    RefusedButPresent { node: u32, group: u32, id: String },
    /// An unanswered transfer exists on some replicas only.
    InDoubtSplit {
        group: u32,
        stream: u16,
        sequence: u32,
    },
    /// The replica's count of transfers differs from the number that were found by id.
    Count {
        node: u32,
        group: u32,
        counted: u64,
        found: u64,
    },
    /// The replica's count of transfers is right, but its checksum of their ids is not.
    Ids { node: u32, group: u32 },
    /// The replica's total debits or credits differ from the sum of its transfers.
    Unbalanced {
        node: u32,
        group: u32,
        debits: String,
        credits: String,
    },
    /// An account's balance is not the sum of its transfers.
    Balance { node: u32, group: u32, account: u32 },
    /// The replica's digest differs from the first replica's at the same index.
    Digest { node: u32, group: u32, index: u64 },
    /// The replica did not reach the index of the others in time.
    Behind {
        node: u32,
        group: u32,
        applied: u64,
        wanted: u64,
    },
}

impl Correctness {
    /// Returns whether the verification found no error.
    pub(crate) fn is_right(&self) -> bool {
        self.conservation
            && self.replica_digests_equal != Some(false)
            && self.duplicates.unwrap_or(0) == 0
            && self.lost_acks == 0
            && self.altered == 0
            && self.refused_but_present == 0
            && self.in_doubt_split.unwrap_or(0) == 0
            && self.findings.is_empty()
    }
}
