//! The restore of one node with the production catalog and replay, onto simulated disks.
//!
//! It replaces the threads and the data folder of `engine::restore`. Like that module, it falls
//! back to other objects if one turns out to be lost.

use std::collections::BTreeSet;

use backup::catalog::{self, Route};
use backup::replay::{ReplayError, RestoredGroup, replay};
use backup::runner::Store;
use engine::restore::Ledgers;
use engine::sessions::Sessions;
use ledger::ledger::Ledger;
use machine::ids::NodeId;
use machine::state_machine::StateMachine;
use net::placement;
use raft::membership::Membership;
use shard::snapshot::restoring::restore_one;
use wal::archive::memory::MemoryStore;

use crate::machine::{Machine, Model};
use crate::world::World;

/// The settings that all nodes of a restored cluster share.
#[derive(Clone)]
pub(super) struct Restorer {
    model: Model,
    members: Membership,
}

/// A node whose files are complete.
pub(super) struct Restored {
    pub(super) route: Route,
    /// The groups in the order of their numbers.
    pub(super) groups: Vec<RestoredGroup>,
    /// The files of each core.
    pub(super) stores: Vec<MemoryStore>,
}

/// Returns the empty disks of a node with this many cores.
pub(super) fn empty_stores(cores: u16) -> Vec<MemoryStore> {
    (0..cores.into()).map(MemoryStore::new).collect()
}

/// Returns the factory of empty ledgers that the backup's procedures need.
pub(super) fn ledgers_of(model: Model) -> Ledgers {
    Ledgers::new(move |group| new_ledger(model, group))
}

fn new_ledger(model: Model, group: u64) -> Sessions<Ledger> {
    match Machine::new(model, group) {
        Machine::Ledger(sessions) => *sessions,
        Machine::Objects(_) => unreachable!("the production stack has ledgers"),
    }
}

impl Restorer {
    pub(super) fn new(world: &World, cluster: usize) -> Self {
        let founders = world.nodes_of(cluster)[0].founders as u32;
        let voters = Vec::from_iter((1..=founders).map(NodeId));
        Self {
            model: world.plan.model(),
            members: Membership::of_voters(&voters).expect("a cluster has founders"),
        }
    }

    pub(super) fn machine(&self, group: u64) -> Sessions<Ledger> {
        new_ledger(self.model, group)
    }

    /// Restores the cluster as of the time `at`, or of the newest restore point. Each core's files
    /// go into its own element of `stores`.
    pub(super) async fn restore(
        &self,
        store: &Store,
        mut at: Option<u64>,
        stores: Vec<MemoryStore>,
    ) -> Result<Restored, String> {
        let mut lost = BTreeSet::new();
        loop {
            let route = catalog::route_avoiding(store, at, &lost).await;
            let route = route.map_err(|error| error.to_string())?;
            at = Some(route.time);
            match self.follow(store, &route, &stores).await {
                Ok(groups) => {
                    return Ok(Restored {
                        route,
                        groups,
                        stores,
                    });
                }
                Err(ReplayError::Object(error))
                    if error.is_loss() && lost.insert(error.object().to_owned()) => {}
                Err(error) => return Err(error.to_string()),
            }
        }
    }

    async fn follow(
        &self,
        store: &Store,
        route: &Route,
        stores: &[MemoryStore],
    ) -> Result<Vec<RestoredGroup>, ReplayError> {
        let mut groups = Vec::new();
        for (core, files) in (0..).zip(stores) {
            let is_own = |group| placement::core_of(group, stores.len() as u16) == core;
            let (archive, ledgers) = (&mut files.archive(), ledgers_of(self.model));
            groups.extend(replay(store, route, archive, is_own, &ledgers, &self.members).await?);
        }
        groups.sort_by_key(|group| group.manifest.group);
        Ok(groups)
    }

    /// Loads the restored groups from their files, as a node does at its start.
    pub(super) fn load(&self, restored: &Restored) -> Result<Vec<Sessions<Ledger>>, String> {
        let load = |RestoredGroup { manifest, .. }: &RestoredGroup| {
            let core = placement::core_of(manifest.group, restored.stores.len() as u16);
            let archive = &mut restored.stores[usize::from(core)].archive();
            let mut machine = self.machine(manifest.group);
            machine
                .hooks_mut()
                .assign_group(manifest.group, restored.route.moment.groups_at(0));
            let loaded = restore_one(archive, manifest, &mut machine, &mut |_| {});
            loaded.map(|()| machine).map_err(|fault| fault.to_string())
        };
        restored.groups.iter().map(load).collect()
    }
}
