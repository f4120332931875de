//! The operator restarts single nodes with another number of cores.
//!
//! The logs are copied by the production code. Production also renames files, but the simulator has no
//! file system, so it hands each group's files to the group's new core instead.

use net::placement::core_of;
use shard::recovery::core_change::{CoreChange, CoreChangeError};
use wal::archive::memory::MemoryStore;
use wal::device::memory::MemoryDisk;

use crate::node::Ending;
use crate::plan::log_keys;
use crate::traits::Trait;
use crate::verdict::Broken;
use crate::world::{self, World};

pub(crate) const CORES_MAX: u16 = 4;
/// The probability that a change of a node's number of cores replaces a fault that was drawn, in permille.
const ODDS: u64 = 250;

impl World {
    /// Sometimes restarts a node with a random number of cores. Returns whether it did.
    pub(super) fn set_cores_sometimes(&mut self) -> bool {
        if !self.plan.has(Trait::Cores) || !self.random.permille(ODDS) {
            return false;
        }
        let node = self.random.place(self.nodes.len());
        self.draw_cores(node);
        // A machine is often rebooted to get its new processors.
        let ending = self.random.pick(&[Ending::Killed, Ending::PowerLoss]);
        self.end(node, ending, "gets another number of cores");
        true
    }

    /// Sets a random number of cores for a node's next start, if the run allows that number to change.
    pub(crate) fn draw_cores(&mut self, node: usize) {
        if self.plan.has(Trait::Cores) {
            self.nodes[node].flags.cores = Some(1 + self.random.below(CORES_MAX.into()) as u16);
        }
    }

    /// Before a node starts, converts its data folder to the number of cores that the operator has set.
    /// The setting persists, so an older copy of the folder is converted too. If the conversion is
    /// refused, the node starts with the cores that it has.
    pub(super) fn change_cores(&mut self, number: usize, incarnation: u64) -> Result<(), Broken> {
        let (node, plan) = (&self.nodes[number], &self.plan);
        let from = node.disks.len() as u16;
        let Some(to) = node.flags.cores.filter(|to| *to != from && !node.is_full) else {
            return Ok(());
        };
        let disks =
            Vec::from_iter((0..to).map(|core| world::disk(plan, &mut self.chance, number, core)));
        // Copying the logs takes no simulated time.
        disks.iter().for_each(|disk| disk.set_latency_ns(0, 0));
        let open = |disks: &[MemoryDisk], core: u16| {
            // No process has this incarnation number, so the keys of the new logs get a unique salt.
            let device = disks[usize::from(core)]
                .device()
                .with_keys(log_keys(plan, !incarnation));
            Ok((device, node.log_options(core, plan)))
        };
        let change = CoreChange {
            node: node.id,
            groups: plan.founding_groups(node.cluster),
            from,
            to,
        };
        let (old, new) = (&mut |core| open(&node.disks, core), &mut |core| {
            open(&disks, core)
        });
        let may_be_damaged = self.scarred.contains(&number) || self.suspects.contains(&number);
        match change.copy_logs(old, new, node.clock.local(self.now)) {
            Ok(()) => self.replace_cores(number, disks),
            Err(CoreChangeError::Copied(_)) => {}
            Err(CoreChangeError::Damaged(core))
                if may_be_damaged || node.disks[usize::from(core)].image().is_empty() => {}
            Err(error) => {
                let (node, core, error) =
                    (number, 0, format!("its cores cannot be changed: {error}"));
                return Err(Broken::CannotOpen { node, core, error });
            }
        }
        Ok(())
    }

    fn replace_cores(&mut self, number: usize, disks: Vec<MemoryDisk>) {
        let (node, plan, cores) = (&mut self.nodes[number], &self.plan, disks.len() as u16);
        let gather = |core| {
            let store: MemoryStore = world::store(plan, number, core);
            for old in &node.stores {
                store.add_files_of(old, |name| core_of(name.group, cores) == core);
            }
            store
        };
        node.stores = (0..cores).map(gather).collect();
        (disks.iter()).for_each(|disk| disk.set_latency_ns(plan.disk_ns.0, plan.disk_ns.1));
        node.disks = disks;
        self.forget_silent_corruption(number);
        *self.faults.entry("change-cores").or_default() += 1;
    }

    /// Gives a stopped node one disk per core, so that it can receive a whole data folder with this many cores.
    pub(crate) fn fit_disks(&mut self, number: usize, cores: usize) {
        if self.nodes[number].disks.len() != cores {
            self.forget_silent_corruption(number);
        }
        let (node, plan) = (&mut self.nodes[number], &self.plan);
        node.disks.truncate(cores);
        node.stores.truncate(cores);
        for core in node.disks.len() as u16..cores as u16 {
            node.disks
                .push(world::disk(plan, &mut self.chance, number, core));
            node.stores.push(world::store(plan, number, core));
        }
    }
}
