//! Runs a node on a copy of its folder for a while, and then starts it on the original folder again.
//!
//! The original folder then lacks entries that the node has acknowledged, although its disk shows no
//! sign of a loss. The leader must send it those entries again.

use raft::effects::Role;
use wal::archive::memory::MemoryStore;
use wal::device::memory::{Crash, MemoryDisk};

use super::SECOND;
use super::repairs::Repair;
use crate::faults::Undo;
use crate::node::Ending;
use crate::verdict::Scope;
use crate::world::World;

/// The deadline for a leader to notice that a node lacks entries after the node has returned to its
/// original folder. It applies only while no faults are active.
const NOTICE_NS: u64 = 3 * SECOND;

/// A node's folder as it was when the copy was made.
#[derive(Debug)]
pub(super) struct Original {
    node: usize,
    disks: Vec<MemoryDisk>,
    stores: Vec<MemoryStore>,
    /// While faults are being injected, the node does not return to this folder before this time.
    returns_at: u64,
}

impl World {
    /// Stops the node, and lets it continue on a copy of its folder.
    pub(super) fn begin_stand_in(&mut self, node: usize) -> bool {
        if !self.is_undamaged(node) || !self.may_damage(node) {
            return false;
        }
        self.suspects.insert(node);
        self.end(node, Ending::Killed, "is replaced by its copy");
        let returns_at = match self.random.permille(250) {
            true => u64::MAX,
            false => self.now + self.random.between(2, 6) * self.plan.swarm.lasts_ns.1,
        };
        let (disks, stores) = (&self.nodes[node].disks, &self.nodes[node].stores);
        let keep = |disk: &MemoryDisk| disk.after_crash(Crash::Everything);
        let original = Original {
            node,
            disks: disks.iter().map(keep).collect(),
            stores: stores.iter().map(MemoryStore::copy).collect(),
            returns_at,
        };
        for disk in disks {
            disk.exchange_all(disk.image(), disk.marks());
        }
        self.begin_repair(node, Repair::StandingIn(original))
    }

    /// Moves a node from the copy back to its original folder, once that is due and no vote or entry
    /// exists only in the copy.
    ///
    /// If the quorums have changed and tolerate no damaged node, the node keeps the copy instead.
    /// Returns whether the action has ended.
    pub(super) fn put_back(&mut self, original: &Original) -> bool {
        let node = original.node;
        if self.now < original.returns_at && !self.is_calm || !self.is_dispensable(node) {
            return false;
        }
        let cluster = self.nodes[node].cluster;
        self.scattered.remove(&cluster);
        let is_tolerated = self.may_damage(node);
        self.scattered.insert(cluster);
        if !is_tolerated {
            return true;
        }
        self.expect_data_loss(node);
        self.end(node, Ending::Killed, "is replaced by its original");
        self.actions.returned.insert(node, self.now + NOTICE_NS);
        if self.is_calm {
            self.later(1, Undo::Restart(node));
            // A follower is paused, so that the returning node cannot learn from its peers that it is behind.
            let members = self.nodes[node].members.clone();
            let peer = self.random.pick(&members);
            let follows = (self.nodes[peer].replicas()).all(|one| one.raft.role() != Role::Leader);
            if peer != node && follows {
                self.pause(peer, NOTICE_NS + SECOND);
            }
        }
        self.fit_disks(node, original.disks.len());
        let node = &self.nodes[node];
        self.judges.excuse_reversion(node.cluster, node.id);
        for (disk, earlier) in node.disks.iter().zip(&original.disks) {
            disk.revert_to(earlier);
        }
        for (store, earlier) in node.stores.iter().zip(&original.stores) {
            store.exchange(earlier);
        }
        true
    }

    /// Resumes the check of the leaders' match indexes, once the leaders have had time to correct those indexes.
    pub(super) fn step_stand_ins(&mut self) {
        let (now, nodes) = (self.now, &self.nodes);
        for (node, until) in &mut self.actions.returned {
            if !nodes[*node].is_up() {
                *until = now + NOTICE_NS;
            }
        }
        self.actions.returned.retain(|_, until| now < *until);
        if !self.is_calm {
            self.actions.noticed_by = now + NOTICE_NS;
        } else if now >= self.actions.noticed_by && self.actions.returned.is_empty() {
            self.judges.end_reversions();
        }
    }

    /// Returns whether all other members have the node's term and all its entries on their disks.
    /// No vote or acknowledgement that the node forgets can then matter.
    fn is_dispensable(&self, node: usize) -> bool {
        let (node, cluster) = (&self.nodes[node], self.nodes[node].cluster);
        let members = self.nodes_of(cluster);
        (0..node.groups).all(|group| {
            let scope = Scope { cluster, group };
            let Some(own) = node.replica(scope).map(|replica| &replica.raft) else {
                return false;
            };
            let last = own.last_id();
            let mut others = members.iter().map(|member| member.replica(scope));
            last.term == own.term()
                && others.all(|other| {
                    other.is_some_and(|other| {
                        other.raft.durable() >= last.index
                            && other.raft.term_at(last.index) == Some(last.term)
                    })
                })
        })
    }
}
