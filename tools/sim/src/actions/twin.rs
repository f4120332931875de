//! Starts a second process with an existing node's id, and checks that it never joins the cluster.
//!
//! The process either runs on a copy of the node's folder, or belongs to a separately founded cluster
//! with the same cluster number.

use machine::ids::Time;
use shard::metrics::report::CoreReport;
use wal::device::memory::{Crash, MemoryDisk};

use crate::chronicle::Chronicle;
use crate::node::{Ending, Node};
use crate::transport;
use crate::verdict::Broken;
use crate::world::World;

/// The first incarnation number of processes that run on a copied folder. Regular processes never reach this number.
const INCARNATIONS: u64 = 1 << 40;

/// The second process of a node. Its event loop runs once in each step of the actions.
///
/// A copy of the node runs on a client's machine. A node of another cluster runs on the stopped node's machine.
pub(super) struct Twin {
    node: Node,
    original: usize,
    ends_at: u64,
}

impl Twin {
    pub(super) fn has_address_of(&self, node: usize) -> bool {
        self.node.number == node
    }
}

impl World {
    /// Starts a copy of the node's disks, with `--listen` as its only flag.
    pub(super) fn start_twin(&mut self, original: usize) -> bool {
        let has_endpoints = usize::from(self.plan.cores_max()) <= self.clients.len();
        if !has_endpoints || !self.may_have_twin(original) {
            return false;
        }
        let node = self.copy_of(original, self.nodes.len());
        if !self.run_twin(node, original) {
            return false;
        }
        let cores = self
            .actions
            .twin
            .iter_mut()
            .flat_map(|it| &mut it.node.cores);
        for (core, running) in (0..).zip(cores) {
            (running.shard).listens_apart_from(transport::address(original, core), true);
        }
        true
    }

    /// Stops a node, and gives its address to the node with the same id in a separately founded cluster.
    pub(super) fn start_stranger(&mut self, original: usize) -> bool {
        let members = &self.nodes[original].members;
        let are_founded = (members.iter()).all(|one| self.nodes[*one].founding.id() != 0);
        if self.nodes[original].founders < 2 || !are_founded || !self.may_have_twin(original) {
            return false;
        }
        self.end(original, Ending::Killed, "loses its address");
        let mut node = self.copy_of(original, original);
        let mut record = node.founding.record();
        record.id = record.id.rotate_left(1);
        node.set_founding(record);
        self.run_twin(node, original);
        true
    }

    fn may_have_twin(&self, original: usize) -> bool {
        self.actions.twin.is_none() && self.is_whole(original) && !self.suspects.contains(&original)
    }

    /// Returns a stopped node with copies of a node's disks, on the machine `number`.
    fn copy_of(&self, original: usize, number: usize) -> Node {
        let source = &self.nodes[original];
        let copy = |disk: &MemoryDisk| {
            let copy = MemoryDisk::new(self.plan.segment_bytes, self.struck);
            copy.exchange_all(disk.after_crash(Crash::Everything).image(), disk.marks());
            copy
        };
        Node {
            number,
            founding: source.founding.clone(),
            members: source.members.clone(),
            disks: source.disks.iter().map(copy).collect(),
            stores: source.stores.iter().map(|store| store.copy()).collect(),
            object_store: None,
            uploader: None,
            cores: Vec::new(),
            is_full: false,
            previous_store: None,
            known_store: None,
            ..*source
        }
    }

    fn run_twin(&mut self, mut node: Node, original: usize) -> bool {
        let (chronicle, incarnation) = (Chronicle::default(), INCARNATIONS + self.struck);
        // A copy that was taken from a running node may fail to open, which is not a bug.
        if node.start(&self.plan, &self.network, &chronicle, incarnation, self.now) != Ok(true) {
            return false;
        }
        let ends_at = self.now + self.random.between(1, 4) * self.plan.swarm.lasts_ns.1;
        self.actions.twin = Some(Twin {
            node,
            original,
            ends_at,
        });
        true
    }

    /// Runs the second process's event loop once, and checks that the process has no peer and would
    /// serve no client.
    pub(super) fn step_twin(&mut self) -> Result<(), Broken> {
        let now = self.now;
        self.actions.twin.take_if(|twin| twin.ends_at <= now);
        let Some(Twin { node, original, .. }) = &mut self.actions.twin else {
            return Ok(());
        };
        for core in 0..node.cores.len() as u16 {
            node.turn(core, now);
            let (shard, mut report) = (&node.cores[usize::from(core)].shard, CoreReport::default());
            shard.report(&mut report, Time(node.clock.local(now)), 0);
            let has_peer = report.peers.iter().any(|peer| peer.is_up);
            if !shard.replicas().is_empty() && (has_peer || !shard.is_withheld()) {
                let text =
                    format!("a twin stays out: the twin of node {original} has joined the cluster");
                return Err(Broken::Panicked(text));
            }
        }
        Ok(())
    }
}
