//! The health summary that a node sends to other nodes and to `quorate status`.
//!
//! Unknown fields are ignored and missing fields get their default, so different versions can read
//! each other's summaries.

use std::collections::BTreeMap;

use node::monitor::Buckets;
use node::monitor::Trouble;
use serde::{Deserialize, Serialize};

use crate::kinds;

/// The key figures and the troubles of one node.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Summary {
    pub node: u32,
    pub version: String,
    /// The name that the operator has given to the node's location.
    pub location: String,
    /// The node's latitude and longitude, in degrees.
    pub coordinates: Option<(f64, f64)>,
    /// True if `/ready` answers 200.
    pub ready: bool,
    /// The rate of transfers over the last two seconds. It covers the whole cluster, because every
    /// replica applies every transfer.
    pub transfers_per_second: u64,
    /// The 99th percentile of the latency of the writes that the node answered in the last minute.
    pub request_p99_ns: Option<u64>,
    /// The fraction of the last minute in which the node's busiest core was working.
    pub busy_ratio: f64,
    /// The used fraction of the disk that holds the log.
    pub disk_used_ratio: f64,
    /// The round-trip time to each reachable peer, by node id.
    pub round_trips_ns: BTreeMap<u32, u64>,
    /// The node's troubles, with the most severe first.
    pub troubles: Vec<Trouble>,
    /// The latency histogram of each stage over the last minute.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stages: Vec<Buckets>,
}

/// Returns the trouble of a core that makes no progress. `text` describes the evidence.
pub fn core_stuck(text: String) -> Trouble {
    let fix = "restart that node: nothing acknowledged is lost. If it happens again, look for a hanging disk in dmesg";
    Trouble::failure(kinds::CORE_STUCK, text, fix)
}

/// Returns a sort key that puts failures before warnings, and causes before their effects.
pub(crate) fn urgency(trouble: &Trouble) -> (bool, usize) {
    (!trouble.is_failure, kinds::rank(&trouble.what))
}
