//! Gives running nodes new region maps and routes, and checks the maps that they then use.
//!
//! - A node adopts every map that the operator has written correctly, without a restart.
//! - Even after a node is given a wrong map, the map that it actually uses routes each ledger to the
//!   region that has the ledger's accounts.

use transaction::address;
use transaction::regions::Regions;
use transaction::routes::{Route, Routes};

use crate::chance::Chance;
use crate::stack::Stack;
use crate::stack::backup_judge::broken;
use crate::traits::Trait;
use crate::verdict::{Broken, Scope};
use crate::world::World;

const PROMISE: &str = "a running node takes correct maps, and no others";

/// Randomly chooses a node's route, including the decision cluster, for payments to each region.
/// Routes differ between nodes, as they do in production because of measurement noise. In worlds
/// without faults the first decision cluster is down, so it is never chosen.
pub(super) fn routes(world: &World, map: &Regions, chance: &mut Chance) -> Routes {
    let deciders = Vec::from_iter(map.all.iter().filter(|region| region.decides));
    let Some(last) = deciders.last().filter(|_| world.plan.has(Trait::Routes)) else {
        return Routes::new();
    };
    let route = |payee: &transaction::regions::Region| {
        let is_unusual = !world.plan.asked.faults.is_empty() && chance.permille(200);
        let decider = if is_unusual {
            chance.pick(&deciders)
        } else {
            last
        };
        let route = Route::new(address::of(decider.cluster, 0), chance.permille(800));
        (payee.cluster as u32, route)
    };
    map.all
        .iter()
        .filter(|region| !region.decides)
        .map(route)
        .collect()
}

impl Stack {
    /// Gives a node the bank's present map. A node that is down reads it at its next start.
    pub(super) fn give_map(&mut self, world: &World, node: usize) -> Result<(), Broken> {
        let (Some(process), Some(map)) = (&mut self.processes[node], self.bank.map(false)) else {
            return Ok(());
        };
        let cluster = world.nodes[node].cluster;
        // The process of an erased cluster is dropped only at its next turn.
        let is_running = world.nodes[node].is_up();
        match process.offer_map(world, &map, &mut self.chance) {
            Err(harm) if is_running => Err(broken(
                PROMISE,
                cluster,
                format!("it has refused one: {harm}"),
            )),
            _ => Ok(()),
        }
    }

    /// Gives a random node a map in which two regions have exchanged their ledgers by mistake.
    pub(super) fn give_wrong_map(&mut self, world: &mut World) -> Result<(), Broken> {
        let node = self.chance.place(world.nodes.len());
        let wrong = self
            .bank
            .map_with_exchanged_ledgers(&world.plan.asked.topology);
        let (Some(process), Some(wrong)) = (&mut self.processes[node], wrong) else {
            return Ok(());
        };
        world.note_action(node, "wrong-map-given");
        // The result is ignored, because the check below looks at the map that is in force afterwards.
        let _ = process.offer_map(world, &wrong, &mut self.chance);
        let map = process.services.map().expect("it has had a map");
        let owner = |cluster| map.keeper_of(self.bank.ledger(Scope { cluster, group: 0 }));
        match (0..self.bank.ledger_clusters())
            .find(|cluster| owner(*cluster).is_some_and(|found| found != *cluster))
        {
            Some(cluster) => Err(broken(
                PROMISE,
                cluster,
                "its ledger is sent to another region",
            )),
            None => Ok(()),
        }
    }
}
