//! Connects the clients of a multi-region world, and injects outages of entire regions in addition
//! to all other faults.
//!
//! | fault | enabled by | effect |
//! |---|---|---|
//! | `region-cut` | `partition` | A cluster and its clients are cut off for 3 to 10 seconds. |
//! | `region-lost` | `blackout` | A cluster loses its power and all links until all faults end. |

use std::rc::Rc;

use crate::chance::Chance;
use crate::faults::{Kind, Undo};
use crate::federation::Federation;
use crate::node::Ending;
use crate::trace::{What, Who};
use crate::verdict::Broken;
use crate::workloads::RequestSource;
use crate::world::World;

const SECOND: u64 = 1_000_000_000;
/// The number of outages in a run. They are evenly spaced, and every third one is the loss of a
/// region.
const OUTAGES: u64 = 9;

impl World {
    /// Makes the clusters regions, if there are several and their clients send chains.
    pub(crate) fn join_regions(&mut self) {
        if self.plan.has_stack() {
            return;
        }
        let clusters = &self.plan.asked.topology.clusters;
        let Some(federation) = Federation::new(clusters.len(), clusters[0].groups).map(Rc::new)
        else {
            return;
        };
        let nodes = (0..clusters.len()).map(|cluster| self.nodes_of(cluster)[0].members.clone());
        let nodes: Vec<_> = nodes.collect();
        for client in &mut self.clients {
            if let RequestSource::ChainsWorkload(workload) = &mut client.workload {
                workload.federation = Some(Rc::clone(&federation));
                client.regions.clone_from(&nodes);
            }
        }
    }

    /// Runs the world up to its last region outage, and injects the outages on the way. Does
    /// nothing in a world without regions.
    pub(crate) fn strike_regions(&mut self) -> Result<(), Broken> {
        let (regions, faulty_ns) = (self.clients[0].regions.clone(), self.plan.asked.faulty_ns);
        let mut chance = Chance::named(self.plan.seed, "outages");
        for outage in (1..=OUTAGES).filter(|_| !regions.is_empty()) {
            self.run_until(faulty_ns / (OUTAGES + 1) * outage)?;
            let (cluster, is_lost) = (chance.place(regions.len()), outage.is_multiple_of(3));
            let (name, kind, lasts) = match is_lost {
                true => ("region-lost", Kind::Blackout, faulty_ns),
                false => (
                    "region-cut",
                    Kind::Partition,
                    chance.between(3 * SECOND, 10 * SECOND),
                ),
            };
            if !self.plan.asked.faults.contains(&kind) {
                continue;
            }
            let nodes = &regions[cluster];
            self.trace.note(
                self.now,
                Who::Node(nodes[0]),
                What::Fault(name, lasts / 1_000_000),
            );
            *self.faults.entry(name).or_default() += 1;
            self.cut_region(nodes, is_lost, lasts);
            for &node in nodes.iter().filter(|_| is_lost) {
                self.end(node, Ending::PowerLoss, "is lost with its region");
            }
        }
        Ok(())
    }

    /// Cuts these nodes and their clients off from all others for a while, or also from each other.
    pub(crate) fn cut_region(&mut self, nodes: &[usize], also_within: bool, lasts: u64) {
        let own: Vec<usize> = self
            .clients_of(nodes[0])
            .chain(nodes.iter().copied())
            .collect();
        let others = (0..self.nodes.len() + self.clients.len())
            .filter(|other| also_within || !own.contains(other));
        let pairs = others.flat_map(|other| {
            own.iter()
                .flat_map(move |&one| [(one, other), (other, one)])
        });
        let pairs: Vec<_> = pairs.collect();
        self.cut(&pairs);
        self.later(lasts, Undo::Heal(pairs));
    }
}
