//! The operator's work with backups, while all other faults go on.
//!
//! | action | effect |
//! |---|---|
//! | `trial-restore` | One node with any number of cores is restored while the cluster runs. |
//! | `cluster-erased` | All nodes of a cluster lose their disks, and the operator begins to restore each. |
//! | `restore-repeated` | A restore is interrupted, and begun again on the files that it has left. |
//! | `successor-started` | The restored nodes start under a new number and with a new store. |
//! | `map-changed` | A node of another cluster restarts with the map that names the successor. |
//! | `reconciled` | A reconciliation has ended. It begins when all nodes run with that map. |
//! | `reconcile-interrupted` | A group did not answer a reconciliation, which is then repeated. |

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Poll;

use backup::runner::{InOrder, Procedure, Runner};
use transaction::reconcile::{Obstacle, Report};
use transaction::regions::Regions;
use wal::archive::memory::MemoryStore;

use crate::clock::WALL_START_NS;
use crate::faults::Undo;
use crate::node::Ending;
use crate::object_store::Reader;
use crate::stack::backup_judge::broken;
use crate::stack::reconciliation::Reconciliation;
use crate::stack::restore::{Restored, Restorer, empty_stores};
use crate::stack::{Actor, MILLISECOND, Stack};
use crate::traits::Trait;
use crate::verdict::Broken;
use crate::world::World;

/// The restores and the reconciliation in progress. There is one per world.
#[derive(Default)]
pub(super) struct Disasters {
    /// The restores in progress, keyed by the cluster whose store they read.
    restores: BTreeMap<usize, Restore>,
    /// The nodes that still use a region map without a restored cluster's new number, each with its outdated map.
    outdated: BTreeMap<usize, Arc<Regions>>,
    /// True from the start of a restored cluster until a reconciliation with the updated map has
    /// ended.
    needs_reconciliation: bool,
    /// The node on whose machine the reconciliation runs.
    reconciling_at: Option<usize>,
    pub(super) report: Option<Report>,
}

/// One attempt to restore all nodes of an erased cluster, or the one node of a trial restore.
struct Restore {
    runner: Runner<Reader>,
    procedure: Procedure<'static, Result<Vec<Restored>, String>>,
    /// The files of each core of each node, which outlast the attempt.
    stores: Vec<Vec<MemoryStore>>,
    /// The time that was requested, or that of the newest restore point when the attempt began.
    time: u64,
    /// The number of faults that the store had injected when the attempt began.
    faults: u64,
    is_in_calm: bool,
}

impl Disasters {
    pub(super) fn outdated_map(&self, node: usize) -> Option<Arc<Regions>> {
        self.outdated.get(&node).cloned()
    }

    /// Returns whether all restores and reconciliations have ended.
    pub(super) fn are_over(&self) -> bool {
        self.restores.is_empty() && !self.needs_reconciliation
    }
}

impl Stack {
    pub(super) fn begin_trial(&mut self, world: &mut World, cluster: usize) -> Result<(), Broken> {
        let is_busy = self.disasters.restores.contains_key(&cluster);
        if is_busy || world.backup_of(cluster).restore_points().is_empty() {
            return Ok(());
        }
        let stores = empty_stores(self.chance.pick(&[1, 2, 3]));
        self.begin_restore(world, cluster, vec![stores])
    }

    /// Erases a cluster. It does so only if the cluster has a backup and the run never changes its members.
    pub(super) fn erase(&mut self, world: &mut World, cluster: usize) -> Result<(), Broken> {
        let node = world.nodes_of(cluster)[0];
        if node.is_erased
            || node.members.len() > node.founders
            || node.backup().restore_points().is_empty()
        {
            return Ok(());
        }
        self.payments.read_changes(world, cluster);
        let nodes = world.stop_cluster(cluster, "cluster-erased");
        for node in &nodes {
            world.nodes[*node].is_erased = true;
        }
        world.cancel_repair(cluster);
        world.scattered.insert(cluster);
        self.operator.restoring.remove(&cluster);
        let stores = nodes.iter().map(|_| empty_stores(world.plan.cores));
        self.begin_restore(world, cluster, stores.collect())
    }

    /// Begins a restore to the newest restore point or to a random time. The first node's restore
    /// determines the exact time, and the other nodes are then restored to that same time.
    fn begin_restore(
        &mut self,
        world: &World,
        cluster: usize,
        stores: Vec<Vec<MemoryStore>>,
    ) -> Result<(), Broken> {
        let at = match self.chance.permille(500) {
            true => Some(world.listed_time(cluster, &mut self.chance)?),
            false => None,
        };
        let (object_store, restorer) = (world.backup_of(cluster), Restorer::new(world, cluster));
        let runner = Runner::new(object_store.reader(), false);
        let (store, mut nodes) = (runner.store(), stores.clone().into_iter());
        let procedure = async move {
            let first = nodes.next().expect("a restore has a node");
            let mut all = vec![restorer.restore(&store, at, first).await?];
            let at = Some(all[0].route.time);
            let mut others = InOrder::new(nodes.map(|node| restorer.restore(&store, at, node)), 8);
            while let Some(restored) = others.next_result().await {
                all.push(restored?);
            }
            Ok::<_, String>(all)
        };
        let restore = Restore {
            runner,
            procedure: Box::pin(procedure),
            stores,
            time: at.unwrap_or_else(|| object_store.restore_points()[0]),
            faults: object_store.faults_injected(),
            is_in_calm: world.is_calm,
        };
        self.disasters.restores.insert(cluster, restore);
        self.mail.wake_by(Actor::Restores, world.now + 1);
        Ok(())
    }

    /// Lets all restores take a turn, and finishes those that end.
    pub(super) fn run_restores(&mut self, world: &mut World) -> Result<(), Broken> {
        let now = world.now;
        for (cluster, mut restore) in std::mem::take(&mut self.disasters.restores) {
            world.backup_of(cluster).set_now(now);
            let procedure = restore.procedure.as_mut();
            match restore.runner.poll(procedure, now, WALL_START_NS + now) {
                Poll::Ready(result) => self.end_restore(world, cluster, restore, result)?,
                Poll::Pending => {
                    let timer = restore.runner.wake_at().into_iter();
                    let next = timer.chain(restore.runner.objects().next_at()).min();
                    let next = next.expect("a restore waits for a time or for the store");
                    self.mail.wake_by(Actor::Restores, next.max(now + 1));
                    self.disasters.restores.insert(cluster, restore);
                }
            }
        }
        Ok(())
    }

    fn end_restore(
        &mut self,
        world: &mut World,
        cluster: usize,
        restore: Restore,
        result: Result<Vec<Restored>, String>,
    ) -> Result<(), Broken> {
        let (store, node) = (world.backup_of(cluster), world.nodes_of(cluster)[0]);
        let is_excused =
            store.faults_injected() > restore.faults || restore.time < store.kept_from();
        let nodes = match result {
            Ok(nodes) => nodes,
            Err(error) if !is_excused => {
                return Err(broken("kept times can be restored", cluster, error));
            }
            Err(_) => return self.repeat_restore(world, cluster, restore),
        };
        if nodes[0].route.time < restore.time && !is_excused {
            let how = "a restore has passed over the newest moment";
            return Err(broken("kept times can be restored", cluster, how));
        }
        let ledgers = self.judge_restore(world, cluster, &nodes[0])?;
        if !node.is_erased {
            world.note_action(node.number, "trial-restore");
            return Ok(());
        }
        let states =
            |node: &Restored| Vec::from_iter(node.groups.iter().map(|it| it.manifest.digest));
        if let Some(other) = nodes.iter().find(|one| states(one) != states(&nodes[0])) {
            // A dead node's upload of a restore point can reach the store between two nodes' restores.
            // That point may add an entry that a slow leader clock dated before the restored time. In
            // production, nodes that were restored differently refuse each other.
            return match other.route.moment.time() == nodes[0].route.moment.time() {
                true => Err(broken("a restore is exact", cluster, "two nodes differ")),
                false => self.repeat_restore(world, cluster, restore),
            };
        }
        self.payments
            .restored_to(world, cluster, &ledgers, &self.bank);
        world.start_successor(cluster, &nodes, &ledgers);
        self.announce_successor(world, cluster);
        Ok(())
    }

    /// Restarts the restore of an erased cluster. A trial restore is abandoned instead.
    fn repeat_restore(
        &mut self,
        world: &mut World,
        cluster: usize,
        restore: Restore,
    ) -> Result<(), Broken> {
        let node = world.nodes_of(cluster)[0];
        if !node.is_erased {
            return Ok(());
        }
        world.note_action(node.number, "restore-repeated");
        for store in restore.stores.iter().flatten() {
            store.crash(self.chance.roll());
        }
        self.begin_restore(world, cluster, restore.stores)
    }

    /// Tells a restored cluster's clients its new number, and adds that number to the region map. At
    /// first only the restored cluster has that map.
    fn announce_successor(&mut self, world: &World, cluster: usize) {
        self.operator.restoring.insert(cluster);
        self.backups.forget(cluster);
        if self.ledger_clients.remove(&cluster).is_some() {
            self.mail.wake(
                Actor::Payer((cluster * world.plan.clients) as u32),
                world.now,
            );
        }
        for payer in self.payers.iter_mut().filter(|it| it.cluster == cluster) {
            payer.start_over(world.now, &mut self.mail);
        }
        if let Some(map) = self.bank.map(false) {
            for node in &world.nodes {
                let outdated = &mut self.disasters.outdated;
                match node.cluster == cluster {
                    true => drop(outdated.remove(&node.number)),
                    false => drop(outdated.entry(node.number).or_insert(Arc::clone(&map))),
                }
            }
            (
                self.disasters.needs_reconciliation,
                self.disasters.reconciling_at,
            ) = (true, None);
        }
        let number = world.cluster_number(cluster);
        (self.bank).add_successor(&world.plan.asked.topology, cluster, number);
    }

    /// Takes the operator's next steps after a disaster.
    pub(super) fn recover(&mut self, world: &mut World) -> Result<(), Broken> {
        // Store faults can push a restore into a long backoff, so the restore is restarted when they end.
        let is_interrupted = |_: &usize, restore: &mut Restore| match world.is_calm {
            true => !restore.is_in_calm,
            false => self.chance.permille(20),
        };
        let interrupted = self.disasters.restores.extract_if(.., is_interrupted);
        for (cluster, restore) in Vec::from_iter(interrupted) {
            self.repeat_restore(world, cluster, restore)?;
        }
        let is_due = |_: &usize, _: &mut _| world.is_calm || self.chance.permille(300);
        for (node, _) in Vec::from_iter(self.disasters.outdated.extract_if(.., is_due)) {
            world.note_action(node, "map-changed");
            if world.plan.has(Trait::Routes) {
                self.give_map(world, node)?;
            } else if world.is_calm {
                self.start_process(world, node);
            } else {
                world.end(node, Ending::Killed, "gets a new map");
                world.later(50 * MILLISECOND, Undo::Restart(node));
            }
        }
        self.reconcile(world);
        Ok(())
    }

    fn reconcile(&mut self, world: &mut World) {
        let disasters = &mut self.disasters;
        if let Some(node) = disasters.reconciling_at.take() {
            let process = self.processes[node].as_mut();
            let Some(slot) = process.map(|process| &mut process.reconciliation) else {
                return;
            };
            match slot
                .take_if(|run| run.result.is_some())
                .and_then(|run| run.result)
            {
                Some(Ok(report)) => {
                    world.note_action(node, "reconciled");
                    // The reconciliation may have to be repeated. Rules can refuse its correcting transfers until the
                    // compliance officers change those rules, and an open chain can delay the transfers.
                    let waits = (report.cases.iter())
                        .any(|case| matches!(case.obstacle, Some(Obstacle::Waits(_))));
                    disasters.needs_reconciliation =
                        waits || world.plan.has(Trait::Rules) && !report.is_settled();
                    disasters.report = Some(report);
                }
                Some(Err(_)) => world.note_action(node, "reconcile-interrupted"),
                None => disasters.reconciling_at = slot.is_some().then_some(node),
            }
        } else if disasters.needs_reconciliation
            && disasters.outdated.is_empty()
            && world.nodes.iter().all(|node| node.is_up())
            && self.chance.permille(150)
        {
            let node = self.chance.place(world.nodes.len());
            if let (Some(process), Some(map)) = (&mut self.processes[node], self.bank.map(false)) {
                process.reconciliation = Some(Reconciliation::new(world, node, &map));
                disasters.reconciling_at = Some(node);
            }
        }
    }
}
