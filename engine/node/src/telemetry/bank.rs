//! Each node's view of the whole bank (all regions), and the regions' reports from which that view is built.
//!
//! - A report has no account, amount or transfer, so it may leave its region.
//! - Unknown fields are ignored and missing ones get their defaults, so versions can read each other.
//! - The texts in another region's report are untrusted, because that region can send anything.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The state of a region, or of a decision cluster (which records whether payments between regions
/// commit). Later variants are worse.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Health {
    /// All its nodes work.
    Healthy,
    /// It takes payments, but something in it has failed.
    Degraded,
    /// One of its groups cannot write.
    Unavailable,
    /// None of its peering ports answers.
    Silent,
    /// The state is not known, because the region has been probed too briefly, is starting, or does not report its
    /// state.
    #[default]
    #[serde(other)]
    Unknown,
}

impl Health {
    /// Returns whether the cluster is known to take no payments.
    #[must_use]
    pub const fn is_down(self) -> bool {
        matches!(self, Self::Unavailable | Self::Silent)
    }

    /// Returns the word for the state.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Unavailable => "unavailable",
            Self::Silent => "silent",
            Self::Unknown => "unknown",
        }
    }
}

/// A node's statement about itself.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct NodeReport {
    /// The node's id.
    pub node: u32,
    /// The version of its binary.
    pub version: String,
    /// The name of its site.
    pub site: String,
    /// Its latitude and longitude, in degrees.
    pub coordinates: Option<(f64, f64)>,
    /// The node's verdict on its own cluster. The verdict ignores the state of other regions.
    pub health: Health,
    /// The kinds of its troubles, without those about other regions.
    pub troubles: Vec<String>,
    /// The number of groups that it leads.
    pub leads: u64,
    /// The round trip to each node of its cluster, by id.
    pub round_trips_ns: BTreeMap<u32, u64>,
    /// The digest of its map of regions, without the peering addresses.
    pub map: String,
    /// True if the map of regions in the node's file differs from the one in use, because the node has
    /// refused the file or not applied it yet.
    pub has_other_file: bool,
    /// The number of open payments between regions in its groups.
    pub open_payments: u64,
    /// The age of the oldest open payment.
    pub oldest_open_ns: u64,
    /// The ledgers of the accounts that other regions may debit (`accounts_of` in the map of regions).
    /// These ledgers must not move to other groups. The field is `None` until the node has looked them
    /// up.
    pub settlement_ledgers: Option<Vec<u32>>,
    /// The number of times that the node has looked up the accounts in `accounts_of`.
    pub settlement_lookups: u64,
}

/// A region's link to another one.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Link {
    /// The shortest recent round trip to the other region's peering port.
    pub round_trip_ns: Option<u64>,
    /// The payments per second that have recently come from the other region.
    pub incoming_per_second: f64,
}

/// A region or a decision cluster, as one node sees it.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct RegionView {
    /// Its name in the map of regions.
    pub name: String,
    /// The number of its cluster.
    pub cluster: u64,
    /// True for a decision cluster.
    pub decides: bool,
    /// The region's health.
    pub health: Health,
    /// The reason why the region does not answer, if it is silent.
    pub cause: Option<String>,
    /// Its latitude and longitude, from its nodes or from its first site in the map.
    pub coordinates: Option<(f64, f64)>,
    /// The number of its peering ports in the map.
    pub ports: usize,
    /// The reports of its nodes. Those of a silent region are the last that it has sent.
    pub nodes: Vec<NodeReport>,
    /// Its links, by the other region's name.
    pub links: BTreeMap<String, Link>,
    /// The decision cluster that it prefers.
    pub decider: Option<String>,
}

impl RegionView {
    /// Returns the number of its open payments, and the age of the oldest one in nanoseconds.
    #[must_use]
    pub fn open_payments(&self) -> Option<(u64, u64)> {
        let first = self
            .nodes
            .first()
            .filter(|_| self.health != Health::Silent)?;
        Some((first.open_payments, first.oldest_open_ns))
    }
}

/// The whole bank, as one node sees it.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Bank {
    /// The name of the node's own region.
    pub seen_from: String,
    /// The digest of the node's map of regions, without the peering addresses.
    pub map: String,
    /// All regions and decision clusters, in the order of the map.
    pub regions: Vec<RegionView>,
    /// The routes of the node's payments, by the name of the payee's region.
    #[serde(default)]
    pub routes: BTreeMap<String, RouteView>,
}

/// The route by which a node's payments to one region are decided.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct RouteView {
    /// The name of the decision cluster.
    pub decider: String,
    /// True if the payee's region sends its vote directly to the decision cluster.
    pub is_shortcut: bool,
}

impl Bank {
    /// Returns the region with this name.
    #[must_use]
    pub fn region(&self, name: &str) -> Option<&RegionView> {
        self.regions.iter().find(|region| region.name == name)
    }

    /// Returns the round-trip time between two regions. It uses the first region's measurement, or else the second
    /// region's.
    #[must_use]
    pub fn round_trip_ns(&self, from: &RegionView, to: &RegionView) -> Option<u64> {
        let measured =
            |one: &RegionView, other: &RegionView| one.links.get(&other.name)?.round_trip_ns;
        let both_answer = from.health != Health::Silent && to.health != Health::Silent;
        measured(from, to)
            .or_else(|| measured(to, from))
            .filter(|_| both_answer)
    }

    /// Returns the payments per second that one region sends to another.
    #[must_use]
    pub fn payments_per_second(&self, from: &RegionView, to: &RegionView) -> f64 {
        let link = to
            .links
            .get(&from.name)
            .filter(|_| to.health != Health::Silent);
        link.map_or(0.0, |link| link.incoming_per_second)
    }

    /// Returns whether this region still answers, and has a node with a different map of regions.
    #[must_use]
    pub fn has_other_map(&self, region: &RegionView) -> bool {
        region.health != Health::Silent && region.nodes.iter().any(|node| node.map != self.map)
    }

    /// Returns whether all nodes report the same map of regions, both in use and in their files.
    #[must_use]
    pub fn has_one_map(&self) -> bool {
        self.regions.iter().all(|region| {
            region.health != Health::Silent
                && region.nodes.len() >= region.ports
                && !self.has_other_map(region)
                && region.nodes.iter().all(|node| !node.has_other_file)
        })
    }

    /// Returns the view as JSON that fits into one reply. If it is too large, the links of the other regions are left
    /// out first, and then the reports of their nodes.
    pub(crate) fn to_reply(&self) -> Vec<u8> {
        let mut bank = self.clone();
        let cuts: [fn(&mut RegionView); 3] = [
            |region| region.links.clear(),
            |region| region.nodes.truncate(1),
            |region| region.nodes.clear(),
        ];
        let mut json = serde_json::to_vec(self).unwrap_or_default();
        for cut in cuts {
            if json.len() > net::limits::CLIENT_BULK_BYTES_MAX {
                let others = bank.regions.iter_mut();
                others
                    .filter(|region| region.name != self.seen_from)
                    .for_each(cut);
                json = serde_json::to_vec(&bank).unwrap_or_default();
            }
        }
        json
    }
}
