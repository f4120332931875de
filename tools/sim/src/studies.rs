//! Studies, which measure in simulated time how a cluster behaves in one fixed situation.
//!
//! All checks stay active while a study runs. Its figures depend only on the seed and the binary, so
//! tests may put bounds on them.

pub mod flapping;
pub mod jitter;
pub mod pool;
pub mod scale;

use clap::ValueEnum;
use serde::Serialize;

use crate::node::Ending;
use crate::plan::{Asked, Plan, Planted};
use crate::planted;
use crate::topology::Topology;
use crate::verdict::{Broken, Scope};
use crate::world::World;

const MILLISECOND: u64 = 1_000_000;
const SECOND: u64 = 1_000 * MILLISECOND;
/// The only group of a study with one cluster.
const GROUP: Scope = Scope::new(0, 0);

/// The studies that the command line offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Study {
    /// Count the elections on links with heavy-tailed delay, and time the failovers there.
    Jitter,
    /// Measure for how much of the time clients are served while their leader's links flap.
    Flapping,
    /// Run more than 2,000 nodes at 100 sites, and cut the power of all leaders at once.
    Scale,
    /// The traffic of one cluster with 100 nodes, and 1,000 groups on three of them each.
    Pool,
}

/// The median and the extremes of some times, in milliseconds.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Times {
    /// The shortest time.
    pub least_ms: u64,
    /// The median.
    pub median_ms: u64,
    /// The longest time.
    pub most_ms: u64,
}

impl Times {
    fn of(mut nanos: Vec<u64>) -> Self {
        nanos.sort_unstable();
        let millis = |at: usize| nanos[at] / MILLISECOND;
        Self {
            least_ms: millis(0),
            median_ms: millis(nanos.len() / 2),
            most_ms: millis(nanos.len() - 1),
        }
    }
}

impl std::fmt::Display for Times {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (least, median, most) = (self.least_ms, self.median_ms, self.most_ms);
        write!(f, "{median} ms in the median, from {least} to {most} ms")
    }
}

/// Returns the settings with which nodes do not adapt to the jitter of their links.
#[must_use]
pub fn without_adaptation() -> Planted {
    Planted {
        mutant: Some(crate::plan::Mutant::Turn(
            shard::mutants::Mutant::JitterIgnored,
        )),
        ..Planted::default()
    }
}

/// Returns one cluster whose three nodes are at three sites with round trips of 20 ms.
fn three_sites() -> Topology {
    let mut topology = Topology::three_sites(1);
    topology.clusters[0].sites = vec![0, 1, 2];
    topology
}

/// Runs `study` in a world without faults, whose nodes have the product's default election timeout.
/// Each cluster has this many clients, which together send `rate` requests a second.
fn in_quiet_world<T>(
    seed: u64,
    planted: Planted,
    topology: Topology,
    clients: usize,
    rate: u64,
    study: impl FnOnce(&mut World) -> Result<T, Broken>,
) -> Result<T, Broken> {
    let options = Asked {
        cores: Some(1),
        rate: Some(rate),
        clients: Some(clients),
        planted,
        ..Asked::new(topology, 0)
    };
    let mut plan = Plan::draw(seed, options);
    (plan.election_ns, plan.roaming_permille) = (SECOND, 0);
    (plan.history, plan.has_store) = (None, false);
    // A node that a study stops is back after this time.
    plan.swarm.lasts_ns = (15 * SECOND, 15 * SECOND);
    planted::plant(&planted);
    let result = World::new(plan).and_then(|mut world| study(&mut world));
    planted::plant(&Planted::default());
    result
}

/// A group whose leader was stopped, with the time of the stop and the leader's term.
struct Vacancy {
    scope: Scope,
    since: u64,
    term: u64,
}

impl World {
    /// Runs for this time, and returns the bytes per second that each node has sent to its peers.
    fn sent_per_second(&mut self, nanos: u64) -> Result<Vec<u64>, Broken> {
        let before = self.sent_to_peers();
        self.run_until(self.now + nanos)?;
        let sent = self.sent_to_peers().into_iter().zip(before);
        Ok(sent
            .map(|(now, before)| (now - before) * SECOND / nanos)
            .collect())
    }

    fn sent_to_peers(&self) -> Vec<u64> {
        let sent = |node: &crate::node::Node| {
            let peers = node.members.iter();
            peers
                .map(|peer| self.network.carried(node.number, *peer))
                .sum()
        };
        self.nodes.iter().map(sent).collect()
    }

    fn stop_leader(&mut self, scope: Scope, ending: Ending) -> Option<Vacancy> {
        let (leader, _) = self.leader_of(scope)?;
        let term = self.nodes[leader].replica(scope)?.raft.term().0;
        self.end(leader, ending, "is stopped by the study");
        self.wake();
        Some(Vacancy {
            scope,
            since: self.now,
            term,
        })
    }

    /// Returns the duration of the failover once a new leader has committed an entry of its own
    /// term.
    fn failover_ns(&self, vacancy: &Vacancy, members: &[usize]) -> Option<u64> {
        let mut replicas =
            (members.iter()).filter_map(|node| self.nodes[*node].replica(vacancy.scope));
        let is_over = replicas.any(|replica| {
            let committed = replica.raft.term_at(replica.raft.commit());
            committed.is_some_and(|term| term.0 > vacancy.term)
        });
        is_over.then(|| self.now - vacancy.since)
    }
}
