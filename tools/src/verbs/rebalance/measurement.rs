//! Polls the nodes for their load, and averages it over each period of the measurement.

use std::collections::BTreeMap;
use std::time::Duration;

use admin::cluster::Cluster;
use admin::load::ClusterLoad;
use engine::monitor::load::INTERVAL_NS;
use machine::ids::NodeId;

use super::splits::MeasuredLedgers;
use crate::catalogue::cluster;
use crate::failure::Failure;
use crate::membership_change::Survey;
use crate::nodes::Nodes;
use crate::polling;
use crate::verbs::rebalance::planner::{Load, MeasuredGroup, MeasuredNode, PERIODS};
use crate::verbs::status;

const INTERVAL: Duration = Duration::from_nanos(INTERVAL_NS);
const TIMEOUT: Duration = Duration::from_secs(3);
/// The number of polls in a row that may fail, as they do just after a start or a move.
const ATTEMPTS: usize = 5;

#[derive(Default)]
pub(super) struct Measurement {
    /// The nodes, in the order in which the cluster's configuration lists them.
    pub(super) nodes: Vec<MeasuredNode>,
    /// The groups that were not idle.
    pub(super) groups: BTreeMap<u64, MeasuredGroup>,
    pub(super) ledgers: MeasuredLedgers,
}

impl Measurement {
    /// Measures for at least `duration`.
    pub(super) fn take(
        given: &Nodes,
        survey: &Survey<'_>,
        voters: &[Vec<NodeId>],
        duration: Duration,
    ) -> Result<Self, Failure> {
        let polls = duration
            .as_nanos()
            .div_ceil(PERIODS as u128 * INTERVAL.as_nanos());
        log::info!(
            "measuring the load for {} s",
            polls * PERIODS as u128 * u128::from(INTERVAL.as_secs())
        );
        let mut measurement = Self::default();
        for period in 0..PERIODS {
            for _ in 0..polls {
                let health = poll(given, survey)?;
                measurement.add_nodes(health.load(), survey, period, polls as f64);
                measurement.add_groups(health.load(), voters, period, polls as f64);
                measurement.ledgers.add(health.load(), period, polls as f64);
            }
        }
        Ok(measurement)
    }

    /// Adds the nodes' load from one poll. `polls` is the number of polls in the period.
    fn add_nodes(&mut self, load: &ClusterLoad, survey: &Survey<'_>, period: usize, polls: f64) {
        let target = survey.target();
        for (position, &id) in target.voters.iter().enumerate() {
            let measured = load.nodes.iter().find(|one| one.node == id.0);
            let measured = measured.expect("the poll has checked that every member reports a load");
            if position == self.nodes.len() {
                self.nodes.push(MeasuredNode {
                    id,
                    site: survey
                        .placements
                        .get(&id.0)
                        .map_or_else(String::new, |one| one.site.clone()),
                    cores: Vec::new(),
                    is_resting: !target.lets_lead(id),
                    disk_used_ratio: measured.disk_used_ratio,
                });
            }
            let cores = &mut self.nodes[position].cores;
            cores.resize(measured.cores.len(), Load::default());
            for (sum, core) in cores.iter_mut().zip(&measured.cores) {
                sum[period] += core.unlisted_ratio / polls;
            }
        }
    }

    /// Adds the groups' load from one poll. `polls` is the number of polls in the period.
    fn add_groups(
        &mut self,
        load: &ClusterLoad,
        voters: &[Vec<NodeId>],
        period: usize,
        polls: f64,
    ) {
        let position = |node: &NodeId| self.nodes.iter().position(|one| one.id == *node);
        for measured in &load.groups {
            let Some(wanted) = voters.get(measured.group as usize) else {
                continue;
            };
            let group = self.groups.entry(measured.group).or_insert(MeasuredGroup {
                id: measured.group,
                voters: Vec::new(),
                follows_preference: false,
                applying: Load::default(),
                requests: Load::default(),
            });
            group.applying[period] += measured.apply_ratio / polls;
            group.requests[period] += measured.request_ratio / polls;
            group.voters = wanted.iter().filter_map(position).collect();
            let preferred = group
                .voters
                .iter()
                .position(|node| !self.nodes[*node].is_resting);
            let leader = wanted
                .iter()
                .position(|node| Some(node.0) == measured.leader);
            group.follows_preference = leader == preferred;
            // The load of requests is attributed to the preferred leader, because a leadership transfer
            // to it may not be complete yet.
            group.voters.swap(0, preferred.unwrap_or(0));
        }
    }
}

/// Waits for the nodes' next measuring interval, and returns the cluster's status. Fails unless every
/// member reports a load and the cluster is healthy. Problems of the object store and of other regions
/// are ignored.
pub(super) fn poll(given: &Nodes, survey: &Survey<'_>) -> Result<Cluster, Failure> {
    let (members, mut cause) = (survey.target().voters, String::new());
    for _ in 0..ATTEMPTS {
        polling::pause(INTERVAL);
        let health = status::health(given, TIMEOUT)?;
        let lacks_load = |node: &&NodeId| health.load().nodes.iter().all(|one| one.node != node.0);
        cause = match members.iter().find(lacks_load) {
            _ if !health.is_replicated() => {
                "the cluster is not healthy; `quorate status` says why".to_owned()
            }
            Some(node) => {
                format!("node {node} reports no load; run it with `quorate start` of this version")
            }
            None => return Ok(health),
        };
    }
    Err(survey.failure(&cluster::ORDER_REFUSED, cause))
}
