//! A plan, as `quorate plan` prints it and `quorate bench world --plan` reads it.

use serde::{Deserialize, Serialize};

use crate::world::Loss;

/// The best placement of a bank, with the predicted latencies and the commands that lead to it.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Plan {
    /// The regions, followed by the decision clusters.
    pub clusters: Vec<Cluster>,
    /// The latency of payments between regions as the bank runs now, if that is known.
    pub abroad_now: Option<Abroad>,
    /// The latency of payments between regions under the plan, unless there is only one region.
    pub abroad: Option<Abroad>,
    /// The predicted median for each pair of regions, and for each region's local payments.
    pub pairs: Vec<Pair>,
    /// The pairs of sites whose round trip the plan uses, but has only estimated from their distance.
    pub not_measured: Vec<[String; 2]>,
    /// The running decision clusters that the plan does not need.
    pub unused_deciders: Vec<String>,
}

/// The plan for one region or decision cluster.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Cluster {
    /// The cluster's name.
    pub name: String,
    /// True for a decision cluster.
    pub decides: bool,
    /// The kind of failure that the cluster must survive, such as the loss of a site.
    pub survive: Loss,
    /// Its present placement, if it runs.
    pub now: Option<Placement>,
    /// Its planned placement. That is the present one unless another is faster by a tenth.
    pub planned: Placement,
    /// The reason why no placement survives the failure in `survive`. The planned placement is then
    /// simply the fastest.
    pub obstacle: Option<String>,
    /// The commands that lead from the present placement to the planned one.
    pub commands: Vec<String>,
}

/// The sites of a cluster, and its latency there.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Placement {
    /// The site of each node, with the leader first.
    pub sites: Vec<String>,
    /// The time of a commit.
    pub commit_ms: f64,
    /// The time of a commit after the worst loss of one failure domain, or `None` if that loss stops
    /// the cluster.
    pub commit_after_loss_ms: Option<f64>,
}

/// The latency of payments between regions.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Abroad {
    /// The mean over all pairs, weighted by their traffic.
    pub mean_ms: f64,
    /// The slowest pair.
    pub worst: Pair,
}

/// The predicted median of the payments from one region to another, or within one.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Pair {
    /// The payer's region.
    pub from: String,
    /// The payee's region.
    pub to: String,
    /// The predicted median.
    pub predicted_ms: f64,
}
