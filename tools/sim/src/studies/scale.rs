//! The study of a bank with 100 data centres in 20 countries.
//!
//! The clusters of a topology are repeated until there are enough nodes. After a time under load
//! without faults, the leaders of all clusters lose their power at the same time. The run then ends
//! like any other, with recovery and the final checks.

use serde::Serialize;

use super::{MILLISECOND, SECOND, Times, in_quiet_world};
use crate::node::Ending;
use crate::plan::Planted;
use crate::run;
use crate::topology::Topology;
use crate::verdict::{Broken, Scope};
use crate::world::World;

/// The time until all clusters have leaders, and have measured their round trips.
const START_NS: u64 = 8 * SECOND;
const QUIET_NS: u64 = 5 * SECOND;
const FAILOVER_NS_MAX: u64 = 14 * SECOND;
/// The requests per second to each cluster.
const RATE: u64 = 5;

/// The figures of one run.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Figures {
    /// The number of sites that have nodes.
    pub sites: usize,
    /// The number of clusters.
    pub clusters: usize,
    /// The number of nodes.
    pub nodes: usize,
    /// The bytes per second that a node sends to other nodes in the period without faults, on average.
    pub sent_per_second_mean: u64,
    /// The highest number of bytes per second that any node sends to other nodes in the period without faults.
    pub sent_per_second_most: u64,
    /// The memory of the largest process, in bytes.
    pub memory_bytes_most: u64,
    /// The number of elections in the period without faults.
    pub needless_elections: u64,
    /// The time from the loss of a leader's power to its successor's first commit.
    pub failover: Times,
    /// The number of requests that were answered and checked.
    pub answered: usize,
}

impl std::fmt::Display for Figures {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (nodes, clusters, sites) = (self.nodes, self.clusters, self.sites);
        let (mean, most) = (self.sent_per_second_mean, self.sent_per_second_most);
        writeln!(f, "{nodes} nodes in {clusters} clusters at {sites} sites")?;
        writeln!(
            f,
            "sent by a node      {mean} bytes a second on average, and {most} at most"
        )?;
        writeln!(
            f,
            "memory of a node    {} bytes at most",
            self.memory_bytes_most
        )?;
        writeln!(f, "needless elections  {}", self.needless_elections)?;
        writeln!(f, "failover            {}", self.failover)?;
        writeln!(f, "answered            {} requests", self.answered)
    }
}

/// Runs the study once on this topology, with at least `nodes` nodes.
///
/// # Errors
/// Returns the first violation.
pub fn run(
    seed: u64,
    planted: Planted,
    mut map: Topology,
    nodes: usize,
) -> Result<Figures, Broken> {
    let once = map.clusters.clone();
    while map.nodes() < nodes {
        map.clusters.extend_from_slice(&once);
    }
    let used = map.clusters.iter().flat_map(|cluster| &cluster.sites);
    let (sites, clusters) = (
        std::collections::BTreeSet::from_iter(used).len(),
        map.clusters.len(),
    );
    in_quiet_world(seed, planted, map, 1, RATE, |world| {
        world.run_until(START_NS)?;
        let elections = world.judges.elections;
        let sent = world.sent_per_second(QUIET_NS)?;
        let needless_elections = world.judges.elections - elections;
        let failover = world.replace_all_leaders(clusters)?;
        world.plan.asked.faulty_ns = world.now;
        run::live(world, &mut 0)?;
        Ok(Figures {
            sites,
            clusters,
            nodes: sent.len(),
            sent_per_second_mean: sent.iter().sum::<u64>() / sent.len() as u64,
            sent_per_second_most: sent.iter().copied().max().unwrap_or(0),
            memory_bytes_most: world.memory_max.1,
            needless_elections,
            failover,
            answered: world.history.done.len(),
        })
    })
}

impl World {
    fn replace_all_leaders(&mut self, clusters: usize) -> Result<Times, Broken> {
        let (mut open, mut times) = (Vec::new(), Vec::new());
        for cluster in 0..clusters {
            let (scope, waited_ms) = (Scope { cluster, group: 0 }, self.now / MILLISECOND);
            let vacancy = self.stop_leader(scope, Ending::PowerLoss);
            let vacancy = vacancy.ok_or(Broken::NotLive { scope, waited_ms })?;
            open.push((vacancy, self.nodes_of(cluster)[0].members.clone()));
        }
        while let Some((first, _)) = open.first() {
            if self.now - first.since > FAILOVER_NS_MAX {
                let (scope, waited_ms) = (first.scope, FAILOVER_NS_MAX / MILLISECOND);
                return Err(Broken::NotLive { scope, waited_ms });
            }
            self.run_until(self.now + 5 * MILLISECOND)?;
            open.retain(|(vacancy, members)| {
                let time = self.failover_ns(vacancy, members);
                times.extend(time);
                time.is_none()
            });
        }
        Ok(Times::of(times))
    }
}
