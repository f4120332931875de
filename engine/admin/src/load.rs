//! Combines the measurements of all cores into the load of each node, core, group and ledger.

use std::collections::BTreeMap;

use node::monitor::load::{CoreLoad, LedgerLoad, ReplicaLoad};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::summary::Summary;
use crate::words::thousands;

/// The key under which a node adds the load of its cores to its published summary.
pub(crate) const KEY: &str = "load";

/// Reads the load of a node's cores from its published summary. The list is empty if the node has
/// only just started.
pub(crate) fn of_summary(summary: &Value) -> Vec<CoreLoad> {
    Vec::deserialize(&summary[KEY]).unwrap_or_default()
}

/// The load of the nodes that have reported their load. Idle groups and ledgers are omitted, and the busiest come
/// first.
#[derive(Debug, Default, Serialize)]
pub struct ClusterLoad {
    /// The load of each node.
    pub nodes: Vec<NodeLoad>,
    /// The busiest groups.
    pub groups: Vec<GroupLoad>,
    /// The busiest ledgers.
    pub ledgers: Vec<LedgerLoad>,
    /// The pairs of ledgers within a group that occur in the same linked chains, each with the number
    /// of such chains per second.
    #[serde(skip)]
    pub chains: Vec<([u32; 2], f64)>,
}

/// The load of one node.
#[derive(Debug, Serialize)]
pub struct NodeLoad {
    /// The node's id.
    pub node: u32,
    /// The rate at which the node's own replicas apply transfers.
    pub transfers_per_second: f64,
    /// The fraction of its disk that is in use.
    pub disk_used_ratio: f64,
    /// The load of each core, in their order.
    pub cores: Vec<CoreTotals>,
}

/// The load of one core.
#[derive(Debug, Serialize)]
pub struct CoreTotals {
    /// The fraction of its time in which the core worked.
    pub busy_ratio: f64,
    /// The fraction of the core's time that was spent on groups that are not in its list of busiest
    /// groups.
    #[serde(skip)]
    pub unlisted_ratio: f64,
    /// The rate at which the core applies transfers.
    pub transfers_per_second: f64,
}

/// The load of one group, over all its replicas.
#[derive(Debug, Serialize)]
pub struct GroupLoad {
    /// The group's number.
    pub group: u64,
    /// The id of the node that leads it.
    pub leader: Option<u32>,
    /// The rate at which the group applies transfers.
    pub transfers_per_second: f64,
    /// The fraction of a core that each replica needs to apply the group's entries.
    pub apply_ratio: f64,
    /// The fraction of a core that all replicas together need for the group's requests.
    pub request_ratio: f64,
}

/// A table for people, which both `quorate status` and the console show.
pub(crate) struct LoadTable {
    pub(crate) title: &'static str,
    pub(crate) columns: Vec<&'static str>,
    pub(crate) rows: Vec<Vec<String>>,
    /// The number of further rows that are not shown.
    pub(crate) omitted: usize,
}

impl LoadTable {
    /// Removes the rate of transfers, which is the second column of every table.
    fn without_transfers(mut self) -> Self {
        self.columns.remove(1);
        for row in &mut self.rows {
            row.remove(1);
        }
        self
    }
}

impl ClusterLoad {
    pub(crate) fn of<'a>(reports: impl Iterator<Item = (&'a Summary, &'a [CoreLoad])>) -> Self {
        let (mut nodes, mut chains) = (Vec::new(), Vec::new());
        let mut replicas = BTreeMap::<u64, Vec<_>>::new();
        let mut ledgers = BTreeMap::<_, LedgerLoad>::new();
        for (summary, cores) in reports.filter(|(_, cores)| !cores.is_empty()) {
            nodes.push(NodeLoad::of(summary, cores));
            chains.extend(cores.iter().flat_map(|core| &core.chains));
            for replica in cores.iter().flat_map(|core| &core.replicas) {
                replicas
                    .entry(replica.group)
                    .or_default()
                    .push((summary.node, *replica));
            }
            // Add up the rates, because after a change of leader two nodes have each sampled a part of
            // the interval.
            for part in cores.iter().flat_map(|core| &core.ledgers) {
                ledgers
                    .entry((part.ledger, part.group))
                    .and_modify(|sum| sum.transfers_per_second += part.transfers_per_second)
                    .or_insert(*part);
            }
        }
        let mut groups = Vec::from_iter(replicas.values().map(|all| GroupLoad::of(all)));
        let mut ledgers = Vec::from_iter(ledgers.into_values());
        let ratio = |one: &GroupLoad| one.apply_ratio + one.request_ratio;
        nodes.sort_by_key(|one| one.node);
        groups.sort_by(|one, other| ratio(other).total_cmp(&ratio(one)));
        ledgers.sort_by(|one, other| {
            other
                .transfers_per_second
                .total_cmp(&one.transfers_per_second)
        });
        Self {
            nodes,
            groups,
            ledgers,
            chains,
        }
    }

    /// Returns the tables of all nodes, and of the `rows_max` busiest groups and ledgers. An application
    /// has neither ledgers nor rates of transfers.
    pub(crate) fn tables(&self, rows_max: usize, has_ledger: bool) -> Vec<LoadTable> {
        let [nodes, groups, ledgers] = self.tables_of_ledger(rows_max);
        match has_ledger {
            true => vec![nodes, groups, ledgers],
            false => vec![nodes.without_transfers(), groups.without_transfers()],
        }
    }

    fn tables_of_ledger(&self, rows_max: usize) -> [LoadTable; 3] {
        let rate = |per_second: f64| thousands(per_second.round() as u64);
        let nodes = self.nodes.iter().map(|one| {
            let cores = Vec::from_iter(one.cores.iter().map(|core| core_share(core.busy_ratio)));
            vec![
                one.node.to_string(),
                rate(one.transfers_per_second),
                cores.join(", "),
            ]
        });
        let groups = self.groups.iter().map(|one| {
            vec![
                one.group.to_string(),
                rate(one.transfers_per_second),
                one.leader
                    .map_or("?".to_owned(), |node| format!("node {node}")),
                core_share(one.apply_ratio),
                core_share(one.request_ratio),
            ]
        });
        let ledgers = self.ledgers.iter().map(|one| {
            vec![
                one.ledger.to_string(),
                rate(one.transfers_per_second),
                one.group.to_string(),
            ]
        });
        [
            LoadTable {
                title: "Nodes",
                columns: vec!["Node", "Transfers/s", "Busy, by core"],
                rows: nodes.collect(),
                omitted: 0,
            },
            LoadTable {
                title: "Groups",
                columns: vec!["Group", "Transfers/s", "Leader", "Applying", "Requests"],
                rows: groups.take(rows_max).collect(),
                omitted: self.groups.len().saturating_sub(rows_max),
            },
            LoadTable {
                title: "Ledgers",
                columns: vec!["Ledger", "Transfers/s", "Group"],
                rows: ledgers.take(rows_max).collect(),
                omitted: self.ledgers.len().saturating_sub(rows_max),
            },
        ]
    }
}

/// Formats a fraction of a core's time as a percentage.
#[must_use]
pub fn core_share(ratio: f64) -> String {
    format!("{:.1} %", 100.0 * ratio)
}

impl NodeLoad {
    fn of(summary: &Summary, cores: &[CoreLoad]) -> Self {
        let totals = |core: &CoreLoad| CoreTotals {
            busy_ratio: core.busy_ratio,
            unlisted_ratio: core.unlisted_ratio,
            transfers_per_second: core.transfers_per_second,
        };
        Self {
            node: summary.node,
            transfers_per_second: cores.iter().map(|core| core.transfers_per_second).sum(),
            disk_used_ratio: summary.disk_used_ratio,
            cores: cores.iter().map(totals).collect(),
        }
    }
}

impl GroupLoad {
    /// Combines the loads of one group's replicas, each paired with its node's id. The result has the medians, because
    /// a replica that is catching up works faster than the rest of its group.
    fn of(replicas: &[(u32, ReplicaLoad)]) -> Self {
        let median = |of: fn(&ReplicaLoad) -> f64| {
            let mut values = Vec::from_iter(replicas.iter().map(|(_, one)| of(one)));
            values.sort_by(f64::total_cmp);
            values[(values.len() - 1) / 2]
        };
        let leader = replicas.iter().find(|(_, one)| one.is_leader);
        Self {
            group: replicas[0].1.group,
            leader: leader.map(|(node, _)| *node),
            transfers_per_second: leader.map_or_else(
                || median(|one| one.transfers_per_second),
                |(_, one)| one.transfers_per_second,
            ),
            apply_ratio: median(|one| one.apply_ratio),
            request_ratio: replicas.iter().map(|(_, one)| one.request_ratio).sum(),
        }
    }
}

#[test]
fn a_replica_that_is_catching_up_does_not_count_as_the_load_of_its_group() {
    let replica = |node, transfers_per_second, apply_ratio| {
        let load = ReplicaLoad {
            is_leader: node == 2,
            transfers_per_second,
            apply_ratio,
            ..ReplicaLoad::default()
        };
        (node, load)
    };
    let group = GroupLoad::of(&[
        replica(1, 9e5, 0.9),
        replica(2, 1e5, 0.1),
        replica(3, 1e5, 0.1),
    ]);
    assert_eq!(
        (group.leader, group.transfers_per_second, group.apply_ratio),
        (Some(2), 1e5, 0.1)
    );
}
