//! Measures how evenly the six nodes share the work and the data.

use std::time::Duration;

use serde::Serialize;
use serde_json::Value;

use super::FOUNDERS;
use crate::basics::error::BenchError;
use crate::scenarios::fleet::Fleet;
use crate::testbed::report_of;

/// The largest share of the work and of the data that any of the six nodes has. A node with a replica
/// of every group would have the share 1.
#[derive(Debug, Serialize)]
pub(super) struct Shares {
    pub(super) applying: f64,
    pub(super) log_bytes: f64,
    pub(super) accounts: f64,
}

impl Shares {
    /// Measures the nodes' shares of the work and of the data, during a pause between changes to the
    /// cluster.
    pub(super) fn measure(
        fleet: &mut Fleet,
        pause: Duration,
        accounts: usize,
    ) -> Result<Self, BenchError> {
        let before = log_bytes(fleet)?;
        fleet.wait(pause)?;
        let written = log_bytes(fleet)?
            .into_iter()
            .zip(before)
            .map(|(after, before)| after - before);
        let largest = |all: Vec<f64>| {
            all.iter().copied().fold(0.0, f64::max) * f64::from(FOUNDERS) / all.iter().sum::<f64>()
        };
        let report = |words: &[&str]| report_of(&mut fleet.nodes.remote_command(words));
        let (status, members, limits) = (
            report(&["status", "--until=healthy"])?,
            report(&["cluster", "members"])?,
            report(&["cluster", "limits"])?,
        );
        let accounts_on = |node: u32| {
            let groups = list(&members["assignment"]).zip(list(&limits["groups"]));
            groups
                .filter(|(one, _)| list(&one["is_on"]).any(|id| *id == node))
                .filter_map(|(_, one)| one["accounts"].as_f64())
                .sum()
        };
        Ok(Self {
            applying: largest(
                list(&status["load"]["nodes"])
                    .filter_map(|node| node["transfers_per_second"].as_f64())
                    .collect(),
            ),
            log_bytes: largest(written.collect()),
            accounts: (1..=2 * FOUNDERS).map(accounts_on).fold(0.0, f64::max) / accounts as f64,
        })
    }
}

/// Returns the bytes that each node has written to its logs.
fn log_bytes(fleet: &mut Fleet) -> Result<Vec<f64>, BenchError> {
    fleet.until("the counters of all nodes", |fleet| {
        let of_node = |node| {
            fleet
                .nodes
                .status(node)?
                .iter()
                .map(|core| core["counters"]["log_bytes"].as_f64())
                .sum::<Option<f64>>()
        };
        fleet.nodes.running().map(of_node).collect()
    })
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
