//! The report that a region sends to the others.

use std::collections::BTreeMap;

use node::telemetry::bank::{Link, NodeReport};
use serde::{Deserialize, Serialize};

use crate::service::region::scales::Scales;

/// The answer of a peering port to a request for its region's report.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct RegionReport {
    /// The answering node, followed by the other nodes that have reported to it.
    pub(crate) nodes: Vec<NodeReport>,
    /// The links to other regions, keyed by region name. Each counts the payments that all nodes together have
    /// received.
    pub(crate) links: BTreeMap<String, Link>,
    /// The part of the incoming payments in `links` that the answering node has received itself.
    pub(crate) incoming_here: BTreeMap<String, f64>,
    pub(crate) decider: Option<String>,
    /// The scales (decimal places) of the region's ledgers, or `None` if the region's release does not report them.
    pub(crate) scales: Option<Scales>,
}
