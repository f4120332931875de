//! Replaces the nodes of an erased cluster by restored ones, which have new disks, a new cluster
//! number and a new object store.

use backup::founding::found;
use backup::replay::FIRST_ENTRY;
use engine::sessions::Sessions;
use ledger::ledger::Ledger;
use net::placement;
use wal::device::memory::MemoryDisk;

use crate::faults::Undo;
use crate::node::Node;
use crate::object_store::SimObjectStore;
use crate::plan::log_keys;
use crate::stack::MILLISECOND;
use crate::stack::restore::Restored;
use crate::verdict::Scope;
use crate::world::World;

/// A restored cluster's number is this much higher than that of the cluster that it replaces. No world
/// has that many clusters, so the numbers cannot collide.
const NUMBERS_APART: u64 = 0x100;

impl World {
    /// Returns the number under which a cluster runs at present.
    pub(crate) fn cluster_number(&self, cluster: usize) -> u64 {
        self.nodes_of(cluster)[0].cluster_number
    }

    pub(super) fn backup_of(&self, cluster: usize) -> &SimObjectStore {
        self.nodes_of(cluster)[0].backup()
    }

    /// Installs the restored nodes and lets them start. `ledgers` has the state of their groups.
    pub(super) fn start_successor(
        &mut self,
        cluster: usize,
        restored: &[Restored],
        ledgers: &[Sessions<Ledger>],
    ) {
        let number = self.cluster_number(cluster) + NUMBERS_APART;
        let nodes = self.nodes_of(cluster)[0].members.clone();
        let object_store = SimObjectStore::of_cluster(&self.plan, number);
        self.forget_since(cluster, &nodes, 0);
        // The applied log's clock advances only with the turns of nodes, and there may have been
        // none.
        self.chronicle.is_now(self.now);
        for (group, ledger) in (0..).zip(ledgers) {
            let (scope, time) = (Scope { cluster, group }, restored[0].route.time);
            (self.chronicle).restore_twin(scope, restored[0].groups[group as usize].cut, time);
            (self.chronicle).begin_restored(scope, FIRST_ENTRY.index, time, ledger);
        }
        for (&node, restored) in nodes.iter().zip(restored) {
            self.fit_disks(node, restored.stores.len());
            let machine = &mut self.nodes[node];
            machine.set_founding(Default::default());
            (machine.cluster_number, machine.is_erased) = (number, false);
            (machine.object_store, machine.is_full) = (Some(object_store.clone()), false);
            for (core, files) in (0..).zip(&restored.stores) {
                let disk = self.found_log(&self.nodes[node], core, restored);
                self.nodes[node].disks[usize::from(core)] = disk;
                self.nodes[node].stores[usize::from(core)].exchange(files);
            }
            let delay = self.chance.between(1, 200 * MILLISECOND);
            self.later(delay, Undo::Restart(node));
        }
        for client in &mut self.clients[cluster * self.plan.clients..][..self.plan.clients] {
            client.successor = Some(number);
        }
        self.note_action(nodes[0], "successor-started");
    }

    /// Returns a new disk with the first log of a restored core.
    fn found_log(&self, node: &Node, core: u16, restored: &Restored) -> MemoryDisk {
        let plan = &self.plan;
        let seed = plan.seed ^ node.cluster_number << 32 ^ (node.number as u64) << 16;
        let disk = MemoryDisk::new(plan.segment_bytes, seed ^ u64::from(core));
        // No process has this incarnation number, so the log's keys get a salt of their own.
        let device = disk
            .device()
            .with_keys(log_keys(plan, !node.cluster_number));
        let manifests = restored.groups.iter().map(|group| &group.manifest);
        let own = manifests.filter(|one| placement::core_of(one.group, plan.cores) == core);
        let (options, now) = (node.log_options(core, plan), node.clock.local(self.now));
        found(device, options, now, own).expect("a new disk has room");
        disk.set_latency_ns(plan.disk_ns.0, plan.disk_ns.1);
        disk
    }
}
