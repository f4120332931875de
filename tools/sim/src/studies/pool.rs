//! The study of one large cluster whose groups each live on three of its nodes.
//!
//! Three nodes found the cluster, and one change spreads its groups over all nodes under load. After a
//! quiet time a node loses its power. The run then ends like any other, with recovery and the final
//! checks.

use machine::ids::NodeId;
use serde::Serialize;

use super::{GROUP, MILLISECOND, SECOND, in_quiet_world};
use crate::node::{Ending, Node};
use crate::plan::Planted;
use crate::run;
use crate::topology::Topology;
use crate::verdict::Broken;
use crate::world::World;

const START_NS: u64 = 4 * SECOND;
/// The run fails if this much time passes without any group completing its move to other nodes.
const STALL_NS_MAX: u64 = 15 * SECOND;
const QUIET_NS: u64 = 5 * SECOND;
const FOUNDERS: usize = 3;
const CLIENTS: usize = 10;
/// The requests per second of all clients together.
const RATE: u64 = 200;

/// The results of the study.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Figures {
    /// The number of nodes.
    pub nodes: usize,
    /// The number of groups.
    pub groups: u64,
    /// The time until all groups had their new voters.
    pub spread_ms: u64,
    /// The lowest and the highest number of groups for which a node holds data at the end.
    pub copies: (usize, usize),
    /// The bytes per second that a node sends to the others on average, once the groups have moved.
    pub sent_per_second_mean: u64,
    /// The bytes per second of the node that sends the most.
    pub sent_per_second_most: u64,
    /// The number of requests that were answered.
    pub answered: usize,
}

impl std::fmt::Display for Figures {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (mean, most) = (self.sent_per_second_mean, self.sent_per_second_most);
        writeln!(f, "{} groups on {} nodes", self.groups, self.nodes)?;
        writeln!(f, "spread within       {} ms", self.spread_ms)?;
        writeln!(
            f,
            "copies on a node    {} to {}",
            self.copies.0, self.copies.1
        )?;
        writeln!(
            f,
            "sent by a node      {mean} bytes a second on average, and {most} at most"
        )?;
        writeln!(f, "answered            {} requests", self.answered)
    }
}

/// Runs the study.
///
/// # Errors
/// Fails if a check fails, or the groups do not move in time.
pub fn run(seed: u64, planted: Planted, nodes: usize, groups: u64) -> Result<Figures, Broken> {
    let mut topology = Topology::one_site("pool", nodes, groups);
    topology.clusters[0].spares = nodes - FOUNDERS;
    in_quiet_world(seed, planted, topology, CLIENTS, RATE, |world| {
        world.run_until(START_NS)?;
        let spread_ms = world.spread_over_all()? / MILLISECOND;
        world.run_until(world.now + QUIET_NS)?;
        let sent = world.sent_per_second(QUIET_NS)?;
        world.stop_leader(GROUP, Ending::PowerLoss);
        world.plan.asked.faulty_ns = world.now + QUIET_NS;
        run::live(world, &mut 0)?;
        let held = |node: &Node| node.replicas().filter(|one| !one.is_vacant()).count();
        let copies = || world.nodes.iter().map(held);
        Ok(Figures {
            nodes,
            groups,
            spread_ms,
            copies: (copies().min().unwrap_or(0), copies().max().unwrap_or(0)),
            sent_per_second_mean: sent.iter().sum::<u64>() / nodes as u64,
            sent_per_second_most: sent.iter().copied().max().unwrap_or(0),
            answered: world.history.done.len(),
        })
    })
}

impl World {
    /// Spreads the groups over all nodes, and returns how long that took.
    fn spread_over_all(&mut self) -> Result<u64, Broken> {
        let (mut pool, began) = (self.pool_of(0), self.now);
        pool.cluster.voters = (1..=self.nodes.len() as u32).map(NodeId).collect();
        let voters = self.spread_over(0, &pool);
        assert!(
            self.request_assignment(0, pool, voters),
            "no node is damaged"
        );
        while let Some(&scope) = self.open_rosters().first() {
            if self.now - began.max(self.rosters.done_at) > STALL_NS_MAX {
                let (count, replicas) =
                    (self.open_rosters().len(), self.describe(scope).join("\n"));
                return Err(Broken::Panicked(format!(
                    "{count} groups do not complete their moves, among them {scope}:\n{replicas}"
                )));
            }
            self.tend_rosters();
            self.run_until(self.now + 250 * MILLISECOND)?;
        }
        Ok(self.now - began)
    }
}
