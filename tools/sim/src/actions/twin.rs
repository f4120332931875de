//! A second process that is started from a copy of a node's folder, and the check that it never
//! joins the cluster.

use raft::ids::Time;
use shard::metrics::report::CoreReport;
use wal::device::memory::{Crash, MemoryDisk};

use crate::chronicle::Chronicle;
use crate::node::Node;
use crate::transport;
use crate::verdict::Broken;
use crate::world::World;

/// The first incarnation number of copies. No regular process of a node reaches it.
const INCARNATIONS: u64 = 1 << 40;

/// The second process of a node. It runs on the machine of a client, and its event loop runs once in
/// each step.
pub(super) struct Twin {
    node: Node,
    original: usize,
    ends_at: u64,
}

impl World {
    /// Starts a copy of the node's disks, with `--listen` as its only flag.
    pub(super) fn start_twin(&mut self, original: usize) -> bool {
        let has_endpoints = usize::from(self.plan.cores_max()) <= self.clients.len();
        let is_intact = self.is_whole(original) && !self.suspects.contains(&original);
        if self.actions.twin.is_some() || !has_endpoints || !is_intact {
            return false;
        }
        let source = &self.nodes[original];
        let copy = |disk: &MemoryDisk| {
            let copy = MemoryDisk::new(self.plan.segment_bytes, self.struck);
            copy.exchange_all(disk.after_crash(Crash::Everything).image(), disk.marks());
            copy
        };
        let mut node = Node {
            number: self.nodes.len(),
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
        };
        let (chronicle, incarnation) = (Chronicle::default(), INCARNATIONS + self.struck);
        // A copy that was taken from a running node may fail to open, which is not a bug.
        if node.start(&self.plan, &self.network, &chronicle, incarnation, self.now) != Ok(true) {
            return false;
        }
        for (core, running) in (0..).zip(&mut node.cores) {
            (running.shard).listens_apart_from(transport::address(original, core), true);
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
                    format!("a copy stays out: the copy of node {original} has joined its cluster");
                return Err(Broken::Panicked(text));
            }
        }
        Ok(())
    }
}
