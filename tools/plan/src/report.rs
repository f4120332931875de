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
    /// The pairs of sites for which the plan uses a round trip that was estimated from the distance, not measured.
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
    /// The cluster's present placement, if the cluster is running.
    pub now: Option<Placement>,
    /// The cluster's planned placement. It equals the present placement unless another is at least 10 % faster.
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

/// The predicted median latency of payments from one region to another, or within one region.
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
