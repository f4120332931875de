//! Actions after which a cluster must repair itself: moved folders, lost disks and damaged chapters
//! (immutable files of a group's state).
//!
//! An action begins only in a cluster without other damage. It leaves a good copy of every committed
//! entry, so nothing may be lost. Faults of processes, networks and clocks continue meanwhile.

use std::collections::BTreeMap;

use raft::membership::Member;
use wal::archive::FileKind;
use wal::archive::memory::MemoryStore;

use super::SECOND;
use super::stand_in::Original;
use crate::faults::Undo;
use crate::node::{Ending, Node};
use crate::sealed_judges;
use crate::verdict::Scope;
use crate::world::World;

/// The operator accepts a loss again if the cluster has not recovered after this many election timeouts.
///
/// Each timeout counts as at least a second. The nodes need four timeouts to compare their logs.
const REPEAT_TIMEOUTS: u64 = 8;

/// The state of a cluster that has not recovered from an action yet.
#[derive(Debug)]
pub(super) enum Repair {
    /// The cluster recovers without further action by the operator.
    ByItself,
    /// A founding node starts late, and the others wait for it.
    Founding,
    /// The operator accepts the loss on `node`, and last did so at the time `at`.
    Accepting { node: usize, at: u64 },
    /// These nodes get new disks next, one at a time. Each waits until the previous node has recovered.
    Replacing(Vec<usize>),
    /// The node runs on a copy of its folder, and this is the original.
    StandingIn(Original),
}

impl World {
    /// Moves the folder of this node, and the folders of some random other nodes, to other disks.
    pub(super) fn move_folders(&mut self, node: usize) -> bool {
        if !self.is_undamaged(node) {
            return false;
        }
        for member in self.nodes[node].members.clone() {
            if member == node || self.random.permille(600) {
                self.suspects.insert(member);
                self.end(member, Ending::Killed, "is moved to other disks");
                for disk in &self.nodes[member].disks {
                    disk.exchange_all(disk.image(), disk.marks());
                }
            }
        }
        self.begin_repair(node, Repair::ByItself)
    }

    /// Gives new disks to all nodes except one that has every committed entry, and accepts the loss
    /// on `node`.
    pub(super) fn lose_all_but_one(&mut self, node: usize) -> bool {
        let members = self.nodes[node].members.clone();
        let survivor = members
            .iter()
            .copied()
            .find(|one| self.has_everything(*one));
        let Some(survivor) = survivor.filter(|_| self.is_undamaged(node)) else {
            return false;
        };
        // The survivor is killed too. As a running leader, it could commit entries by counting
        // acknowledgements that are still in flight from the erased nodes.
        self.end(survivor, Ending::Killed, "was killed");
        let is_declared = self.random.permille(500);
        for member in members.into_iter().filter(|one| *one != survivor) {
            self.replace_disks(member, is_declared);
        }
        self.nodes[node].flags.accepts_loss = true;
        self.begin_repair(node, Repair::Accepting { node, at: self.now })
    }

    /// Damages a different chapter of one group on each node. Every chapter keeps a good copy.
    pub(super) fn damage_chapters(&mut self, node: usize) -> bool {
        let (cluster, members) = (self.nodes[node].cluster, self.nodes[node].members.clone());
        let group = self.random.below(self.nodes[node].groups);
        let in_snapshot = |member: &usize| {
            let replica = self.nodes[*member].replica(Scope { cluster, group });
            let manifest = replica.and_then(|replica| replica.files.manifest.as_ref());
            manifest.map_or(0, |manifest| manifest.chapters.len())
        };
        let shared = members.iter().map(in_snapshot).min().unwrap_or(0);
        if shared < members.len() || !self.is_undamaged(node) {
            return false;
        }
        let first = self.random.place(shared);
        for (nth, member) in members.into_iter().enumerate() {
            self.suspects.insert(member);
            self.end(member, Ending::Killed, "was killed");
            let (number, roll) = (((first + nth) % shared) as u64, self.random.roll());
            for store in &self.nodes[member].stores {
                let mut names = store.names().into_iter();
                let wanted = (FileKind::Chapter, group, number);
                if let Some(name) = names.find(|one| (one.kind, one.group, one.number) == wanted) {
                    store.edit(name, |bytes| {
                        let at = roll as usize % bytes.len();
                        bytes[at] ^= 1;
                    });
                }
            }
        }
        self.begin_repair(node, Repair::ByItself)
    }

    pub(super) fn begin_to_replace_disks(&mut self, node: usize) -> bool {
        let members = self.nodes[node].members.clone();
        self.is_undamaged(node) && self.begin_repair(node, Repair::Replacing(members))
    }

    /// Takes the operator's next step in each repair, and ends the repairs of clusters that have recovered.
    pub(super) fn step_repairs(&mut self) {
        for (cluster, mut repair) in std::mem::take(&mut self.actions.repairs) {
            // The margin allows for an election, because the replicas may recover their data before
            // they have a leader.
            let settled_at = self.now + 4 * self.election_timeout(cluster);
            self.actions.repaired_at = self.actions.repaired_at.max(settled_at);
            let members = self.nodes_of(cluster)[0].members.clone();
            for &member in &members {
                let node = &mut self.nodes[member];
                // A node records the loss before it stores any entry, so it can then start without
                // `--lost-disk`.
                if node.is_up() && node.replicas().all(|one| one.raft.durable().0 > 0) {
                    node.flags.is_disk_lost = false;
                }
            }
            let has_recovered = members.iter().all(|member| self.has_recovered(*member));
            match &mut repair {
                Repair::Replacing(left) if has_recovered && !left.is_empty() && !self.is_calm => {
                    self.replace_next(left);
                }
                Repair::StandingIn(original) => {
                    let has_ended = has_recovered && self.put_back(original);
                    if has_ended {
                        repair = Repair::ByItself;
                    }
                }
                Repair::Founding if !self.has_been_healthy(cluster) => {}
                _ if has_recovered => {
                    for member in members {
                        self.nodes[member].flags.accepts_loss = false;
                    }
                    self.scattered.remove(&cluster);
                    continue;
                }
                // The loss must be accepted again if a node has restarted with `--lost-disk`.
                Repair::Accepting { node, at }
                    if self.now - *at >= REPEAT_TIMEOUTS * self.election_timeout(cluster)
                        && self.is_acceptance_advised(cluster) =>
                {
                    *at = self.now;
                    self.end(*node, Ending::Killed, "is started with an accepted loss");
                    self.later(1, Undo::Restart(*node));
                }
                _ => {}
            }
            self.actions.repairs.insert(cluster, repair);
        }
    }

    /// Forgets the repair of a cluster whose disks have all been rolled back to an earlier state.
    pub(crate) fn cancel_repair(&mut self, cluster: usize) {
        self.actions.repairs.remove(&cluster);
        for node in self.nodes.iter_mut().filter(|node| node.cluster == cluster) {
            (node.flags.is_disk_lost, node.flags.accepts_loss) = (false, false);
        }
    }

    /// Replaces the disks of the next node, as soon as the cluster can tolerate the loss of that node's data.
    fn replace_next(&mut self, left: &mut Vec<usize>) {
        let Some(&node) = left.last() else { return };
        let cluster = self.nodes[node].cluster;
        self.scattered.remove(&cluster);
        if self.may_damage(node) {
            left.pop();
            self.replace_disks(node, true);
        }
        self.scattered.insert(cluster);
    }

    /// Gives a node empty disks. Unless `is_declared` is true, the node is not told of the loss, and starts as if
    /// newly formatted.
    fn replace_disks(&mut self, node: usize, is_declared: bool) {
        self.expect_data_loss(node);
        self.end(node, Ending::PowerLoss, "lost its disks");
        let node = &mut self.nodes[node];
        for (disk, store) in node.disks.iter().zip(&node.stores) {
            disk.exchange_all(BTreeMap::new(), Vec::new());
            store.exchange(&MemoryStore::new(0));
        }
        node.set_founding(Default::default());
        node.flags.is_disk_lost = is_declared;
    }

    /// Records the repair, and protects the cluster from further damage. Always returns true.
    pub(super) fn begin_repair(&mut self, node: usize, repair: Repair) -> bool {
        let cluster = self.nodes[node].cluster;
        self.scattered.insert(cluster);
        self.actions.repairs.insert(cluster, repair);
        true
    }

    /// Returns whether all nodes of the cluster are running and undamaged, and no membership change
    /// is in progress.
    pub(super) fn is_undamaged(&mut self, node: usize) -> bool {
        self.clear_suspects();
        let cluster = self.nodes[node].cluster;
        let is_well = |node: &Node| {
            let is_settled = node.replicas().all(|one| {
                let (group, index) = (one.group.0, one.raft.membership_index());
                let mut others = self.replicas_of(Scope { cluster, group });
                index <= one.commit
                    && !one.raft.membership().is_joint()
                    && others.all(|other| other.raft.membership_index() == index)
            });
            is_settled
                && node.members.len() == node.founders
                && self.is_whole(node.number)
                && !self.suspects.contains(&node.number)
        };
        !self.scattered.contains(&cluster) && self.nodes_of(cluster).into_iter().all(is_well)
    }

    /// Returns the longest election timeout in a cluster, but at least one second. Nodes raise their
    /// timeouts when they measure long round trips.
    pub(crate) fn election_timeout(&self, cluster: usize) -> u64 {
        let replicas = self.nodes_of(cluster).into_iter().flat_map(Node::replicas);
        replicas.fold(SECOND, |most, one| {
            most.max(one.raft.config().election_timeout)
        })
    }

    fn has_recovered(&self, node: usize) -> bool {
        let mut cores = self.nodes[node].cores.iter();
        let is_chapter =
            |fault: &shard::snapshot::restoring::Fault| fault.name.kind == FileKind::Chapter;
        self.is_whole(node)
            && !self.nodes[node].flags.is_disk_lost
            && cores.all(|core| !core.shard.faults().iter().any(is_chapter))
    }

    /// Returns whether the node is a voter in every group, and durably has all committed entries of those groups.
    fn has_everything(&self, node: usize) -> bool {
        let node = &self.nodes[node];
        let has_group = |group| {
            let scope = Scope::new(node.cluster, group);
            let Some(own) = node.replica(scope).map(|replica| &replica.raft) else {
                return false;
            };
            own.membership().member(node.id).is_some_and(Member::votes)
                && self.replicas_of(scope).all(|other| {
                    let other = &other.raft;
                    let commit = other.commit();
                    commit <= own.commit().min(own.durable())
                        || commit <= own.durable() && own.term_at(commit) == other.term_at(commit)
                })
        };
        (0..node.groups).all(has_group)
            && (self.plan.history.is_none() || sealed_judges::within_reach(&[node], true).is_ok())
    }
}
