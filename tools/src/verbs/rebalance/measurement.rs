//! Polls the nodes for their load, and averages it over each period of the measurement.

use std::collections::BTreeMap;
use std::thread;
use std::time::Duration;

use admin::load::ClusterLoad;
use engine::monitor::load::INTERVAL_NS;
use raft::ids::NodeId;
use raft::pool::Assignment;

use crate::catalogue::cluster;
use crate::failure::Failure;
use crate::membership_change::Survey;
use crate::nodes::Nodes;
use crate::verbs::rebalance::planner::{Load, MeasuredGroup, MeasuredNode, PERIODS};
use crate::verbs::status;

const INTERVAL: Duration = Duration::from_nanos(INTERVAL_NS);
const TIMEOUT: Duration = Duration::from_secs(3);
/// The number of polls in a row in which a node may report no load, as it does just after its start.
const ATTEMPTS: usize = 3;

/// The measured load of a cluster.
#[derive(Default)]
pub(super) struct Measurement {
    /// The nodes in the order of the pool.
    pub(super) nodes: Vec<MeasuredNode>,
    /// The groups that were not idle.
    pub(super) groups: BTreeMap<u64, MeasuredGroup>,
}

impl Measurement {
    /// Measures for at least `duration`. Fails if a member reports no load.
    pub(super) fn take(
        given: &Nodes,
        survey: &Survey<'_>,
        assignment: &Assignment,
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
            let (mut done, mut failed) = (0, 0);
            while done < polls {
                thread::park_timeout(INTERVAL);
                let health = status::health(given, TIMEOUT)?;
                match members(health.load(), survey, assignment) {
                    Ok(nodes) => {
                        (measurement.nodes, done, failed) = (nodes, done + 1, 0);
                        measurement.add(health.load(), assignment, period, polls as f64);
                    }
                    Err(_) if failed + 1 < ATTEMPTS => failed += 1,
                    Err(node) => {
                        let cause =
                            format!("node {node} reports no load; check it with `quorate status`");
                        return Err(survey.failure(&cluster::ORDER_REFUSED, cause));
                    }
                }
            }
        }
        Ok(measurement)
    }

    /// Adds one of the `polls` results of a period.
    fn add(&mut self, load: &ClusterLoad, assignment: &Assignment, period: usize, polls: f64) {
        let position = |node: &NodeId| self.nodes.iter().position(|one| one.id == *node);
        for measured in &load.groups {
            let Some(wanted) = assignment.voters.get(measured.group as usize) else {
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
            group.voters.swap(0, leader.or(preferred).unwrap_or(0));
        }
    }
}

/// Describes all nodes of the pool, or returns one that has reported no load.
fn members(
    load: &ClusterLoad,
    survey: &Survey<'_>,
    assignment: &Assignment,
) -> Result<Vec<MeasuredNode>, NodeId> {
    let target = &assignment.pool.cluster;
    let member = |&id: &NodeId| {
        let measured = load.nodes.iter().find(|one| one.node == id.0).ok_or(id)?;
        Ok(MeasuredNode {
            id,
            site: survey.placements.get(&id.0).ok_or(id)?.site.clone(),
            cores: measured.cores.len(),
            is_resting: !target.lets_lead(id),
            disk_used_ratio: measured.disk_used_ratio,
        })
    };
    target.voters.iter().map(member).collect()
}
