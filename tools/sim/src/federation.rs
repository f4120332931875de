//! Turns the clusters of a map into regions that pay each other, with the global clusters as
//! decision clusters.
//!
//! Requests to another region pass through the production peering policy. The threads and TLS of
//! the peering port are not simulated.

use std::ops::Range;

use transaction::border::{Border, Verdict};
use transaction::regions::{Region, Regions};
use transaction::resolver::Home;
use transaction::{Ask, address};

use crate::atlas::{CLUSTER_NODES, GLOBAL_CLUSTERS};
use crate::verdict::Scope;

/// The number of groups in a region that have accounts open to other regions.
const PAID_GROUPS: u64 = 4;
/// The number of accounts in such a group that other regions may debit: one that lends, and one
/// with a limit.
const OPEN_ACCOUNTS: u64 = 2;

/// Returns the id of a group's account with this number.
pub(crate) fn account_id(group: u64, number: u64) -> u128 {
    u128::from(group + 1) << 64 | u128::from(number + 1)
}

/// Returns the address by which cross-region transactions name a group.
pub(crate) fn address_of(cluster: usize, group: u64) -> u64 {
    address::of(cluster as u64 + 1, group)
}

/// Returns the group that an address names. An address without a cluster refers to `local_cluster`.
pub(crate) fn scope_of(address: u64, local_cluster: usize) -> Scope {
    let cluster = (address::cluster(address) as usize).checked_sub(1);
    Scope {
        cluster: cluster.unwrap_or(local_cluster),
        group: address::group(address),
    }
}

/// The map of regions, in the order of the clusters.
#[derive(Debug)]
pub(crate) struct Federation {
    pub(crate) map: Regions,
    /// The indexes of the decision clusters. The clusters before them keep ledgers.
    pub(crate) deciders: Range<usize>,
    groups: u64,
}

impl Federation {
    /// Builds the map of regions. Returns `None` for a single cluster, and for more clusters than a
    /// map allows.
    pub(crate) fn new(clusters: usize, groups: u64) -> Option<Self> {
        let ledger_clusters = if clusters > CLUSTER_NODES {
            clusters - GLOBAL_CLUSTERS
        } else {
            clusters
        };
        let paid = 0..groups.min(PAID_GROUPS);
        let open = paid.flat_map(|group| {
            (0..OPEN_ACCOUNTS).map(move |number| account_id(group, number).to_string())
        });
        let open: Vec<String> = open.collect();
        let accounts_of: Vec<String> = (1..=ledger_clusters)
            .map(|other| format!("r{other} = {open:?}"))
            .collect();
        let mut text = "patience = '3s'\n".to_owned();
        for number in 1..=clusters {
            text += &format!(
                "[[region]]\nname = 'r{number}'\ncluster = {number}\ngroups = {groups}\npeering = ['r{number}:1']\n"
            );
            let first = number as u64 * groups;
            text += &match number > ledger_clusters {
                true => "decides = true\n".to_owned(),
                false => format!(
                    "ledgers = ['{first}..{}']\naccounts_of = {{ {} }}\n",
                    first + groups - 1,
                    accounts_of.join(", ")
                ),
            };
        }
        let map = Regions::parse(text.as_bytes())
            .ok()
            .filter(|_| clusters > 1)?;
        Some(Self {
            map,
            deciders: ledger_clusters..clusters,
            groups,
        })
    }

    pub(crate) fn region(&self, cluster: usize) -> &Region {
        &self.map.all[cluster]
    }

    pub(crate) fn ledger(&self, cluster: usize, group: u64) -> u32 {
        ((cluster as u64 + 1) * self.groups + group) as u32
    }

    pub(crate) fn local_cluster(&self, cluster: usize) -> Home {
        Home {
            cluster: cluster as u32 + 1,
            patience_ns: self.map.patience_ns,
        }
    }

    /// Returns the remote peering policy's results for a request, and whether that region is a
    /// decision cluster. Returns `None` for a local request.
    pub(crate) fn border(&self, from: usize, ask: &Ask) -> Option<(Vec<Verdict>, bool)> {
        let to = Some(scope_of(ask.group, from)).filter(|to| to.cluster != from)?;
        let border = Border {
            regions: &self.map,
            own: self.region(to.cluster),
        };
        let verdicts = border.judge(self.region(from), to.group, ask.operation, &ask.body);
        Some((
            verdicts.expect("a request of production's own"),
            border.own.decides,
        ))
    }
}
