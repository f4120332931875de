//! Damages the contents of disks, and tracks which nodes are damaged.
//!
//! - Durable data is damaged only if a later write follows it. Corruption in the very last block looks
//!   like an incomplete write, and is not injected.
//! - The undamaged members of a group always form every quorum and hold a good copy of everything, so
//!   every failure is a bug. After a temporary fault, a node counts as damaged until all its replicas
//!   report that they are complete. If the damage stays in the log, the node counts as damaged
//!   permanently, because every start finds the damage again.
//! - The machine of a damaged disk loses power, so that the next start finds the damage. Silent
//!   corruption is the exception. The node keeps running, and counts as damaged until the scrubber has
//!   repaired the data.

use std::collections::BTreeMap;

use machine::ids::NodeId;
use raft::config::Damage;
use raft::membership::Membership;
use shard::founding::FoundingRecord;
use wal::archive::memory::MemoryStore;
use wal::device::UNREADABLE;
use wal::device::memory::MemoryDisk;

use crate::faults::{Kind, Slots, Undo};
use crate::node::{Ending, Node};
use crate::sealed_judges;
use crate::world::World;

/// The contents of a disk: the log's segment files, the watermarks file that records how far the log
/// was durable, and the archive of snapshots and other immutable files.
pub(crate) type Disk = (BTreeMap<u32, Vec<u8>>, Vec<u8>, MemoryStore);

/// An earlier copy of a node's data folder.
pub(crate) struct FolderCopy {
    disks: Vec<Disk>,
    founding: FoundingRecord,
    /// The silent corruption in the copy. A rollback brings it back, even if the node has repaired it meanwhile.
    rotting: Vec<SilentCorruption>,
}

/// A bit that was flipped while the node runs.
#[derive(Clone)]
pub(crate) struct SilentCorruption {
    node: usize,
    core: usize,
    slot: u32,
    byte: u64,
    /// The value of the byte after the flip. If the disk has any other value there, the byte was overwritten.
    value: Option<u8>,
}

fn byte_of(disk: &MemoryDisk, slot: u32, byte: u64) -> Option<u8> {
    let mut value = None;
    disk.edit(slot, |bytes| value = bytes.get(byte as usize).copied());
    value
}

/// The number of attempts to find a write on the disk that is eligible for damage.
const TRIES: usize = 8;

impl World {
    /// Damages one of the node's disks if the cluster can tolerate it. Returns whether it did.
    pub(crate) fn damage(&mut self, kind: Kind, node: usize, lasts: u64) -> bool {
        if !self.may_damage(node) {
            return false;
        }
        let core = self.random.place(self.nodes[node].disks.len());
        let disk = self.nodes[node].disks[core].clone();
        let mut settled = || (0..TRIES).find_map(|_| disk.settled_write(self.random.roll()));
        let Some((slot, offset, bytes)) = settled() else {
            return false;
        };
        let other = settled();
        let at = |offset: u64| usize::try_from(offset).expect("within a disk in memory");
        let range = at(offset)..at(offset + bytes);
        match kind {
            Kind::Corruption => {
                let byte = offset + self.random.below(bytes);
                disk.flip(slot, byte, self.random.below(8) as u8);
            }
            Kind::Misdirected => {
                let mut moved = Vec::new();
                disk.edit(slot, |all| moved.extend_from_slice(&all[range.clone()]));
                let before = disk.before(slot, offset, bytes);
                disk.edit(slot, |all| all[range].copy_from_slice(&before));
                if let Some((slot, offset, bytes)) = other {
                    let count = moved.len().min(at(bytes));
                    let into = at(offset)..at(offset) + count;
                    disk.edit(slot, |all| all[into].copy_from_slice(&moved[..count]));
                }
            }
            Kind::LostWrite => {
                let before = disk.before(slot, offset, bytes);
                disk.edit(slot, |all| all[range].copy_from_slice(&before));
            }
            Kind::StaleRead => {
                disk.stale_reads(slot, offset, bytes);
                self.later(lasts, Undo::Read(node));
            }
            _ => {
                disk.fail_reads(slot, offset, bytes);
                self.later(lasts, Undo::Read(node));
            }
        }
        self.suspects.insert(node);
        if !matches!(kind, Kind::BadSector | Kind::StaleRead) {
            self.scarred.insert(node);
        }
        self.judges.excuse(node);
        self.end(node, Ending::PowerLoss, "lost its power");
        true
    }

    /// Flips a bit on a running node's disk for the scrubber to find, if the cluster can tolerate
    /// it. Returns whether it did.
    pub(crate) fn corrupt_quietly(&mut self, node: usize) -> bool {
        if !self.nodes[node].is_up() || !self.may_damage(node) {
            return false;
        }
        let core = self.random.place(self.nodes[node].disks.len());
        let disk = self.nodes[node].disks[core].clone();
        let found = (0..TRIES).find_map(|_| disk.settled_write(self.random.roll()));
        let Some((slot, offset, bytes)) = found else {
            return false;
        };
        // Most of a small block is zero padding, so a nonzero byte is chosen.
        let mut byte = || offset + self.random.below(bytes);
        let says = |byte: &u64| byte_of(&disk, slot, *byte).is_some_and(|value| value > 0);
        let Some(byte) = (0..8 * TRIES).map(|_| byte()).find(says) else {
            return false;
        };
        disk.flip(slot, byte, self.random.below(8) as u8);
        self.suspects.insert(node);
        self.rotting.push(SilentCorruption {
            node,
            core,
            slot,
            byte,
            value: byte_of(&disk, slot, byte),
        });
        self.judges.excuse(node);
        true
    }

    /// Forgets the silent corruption of a node whose disks are replaced.
    pub(crate) fn forget_silent_corruption(&mut self, node: usize) {
        self.rotting.retain(|one| one.node != node);
    }

    /// Returns whether injected silent corruption is still on the node's disks.
    fn has_silent_corruption(&mut self, node: usize) -> bool {
        let nodes = &self.nodes;
        self.rotting.retain(|one| {
            let disk = &nodes[one.node].disks[one.core];
            byte_of(disk, one.slot, one.byte) == one.value
        });
        self.rotting.iter().any(|one| one.node == node)
    }

    /// Replaces a node's disks by empty ones if the cluster can tolerate it. Returns whether it
    /// did.
    pub(crate) fn lose_disks(&mut self, node: usize) -> bool {
        if !self.may_damage(node) {
            return false;
        }
        let empty = self.nodes[node].stores.iter().map(|_| MemoryStore::new(0));
        let empty = empty
            .map(|store| (BTreeMap::new(), Vec::new(), store))
            .collect();
        self.give(node, empty);
        true
    }

    /// Copies a node's disks, and schedules their rollback to that copy after `lasts`.
    pub(crate) fn put_aside(&mut self, node: usize, lasts: u64) {
        let (disks, stores) = (&self.nodes[node].disks, &self.nodes[node].stores);
        let copies = disks.iter().zip(stores);
        let copies = copies.map(|(disk, store)| (disk.image(), disk.marks(), store.copy()));
        let number = self.struck;
        let rotting = self.rotting.iter().filter(|one| one.node == node);
        let aside = FolderCopy {
            disks: copies.collect(),
            founding: self.nodes[node].founding.record(),
            rotting: rotting.cloned().collect(),
        };
        self.aside.insert(number, aside);
        self.later(lasts, Undo::Exchange(node, number));
    }

    /// Rolls a node's disks back to the copy with this number, if the cluster can tolerate it.
    pub(crate) fn exchange(&mut self, node: usize, number: u64) {
        let Some(copy) = self.aside.remove(&number) else {
            return;
        };
        if self.may_damage(node) {
            *self.faults.entry(Kind::OldImage.name()).or_default() += 1;
            self.give(node, copy.disks);
            self.rotting.extend(copy.rotting);
            // If the node has lost its disks since the copy was made, the rollback also restores its founding id.
            if self.nodes[node].founding.id() == 0 {
                self.nodes[node].set_founding(copy.founding);
            }
        }
    }

    /// Zeroes, truncates or deletes the end of one of the node's logs, if the cluster can tolerate
    /// it. Returns whether it did.
    pub(crate) fn erase_end(&mut self, node: usize) -> bool {
        if !self.may_damage(node) {
            return false;
        }
        let core = self.random.place(self.nodes[node].disks.len());
        let disk = self.nodes[node].disks[core].clone();
        let back = self.random.magnitude(1, 200);
        let Some((slot, offset)) = disk.written_before(back) else {
            return false;
        };
        let (is_marked, outlives_power) = disk.is_marked(slot, offset);
        if !is_marked {
            // The watermarks file does not record this write as durable, for example after a power
            // loss, so the node could not detect that it is missing.
            return false;
        }
        if !outlives_power {
            self.remembering.insert(node);
        }
        self.strike(node, Ending::Killed);
        match self.random.place(3) {
            0 => disk.edit(slot, |bytes| bytes[offset as usize..].fill(0)),
            // This imitates a truncated file, whose missing end the file device reports as unreadable.
            1 => disk.edit(slot, |bytes| bytes[offset as usize..].fill(UNREADABLE)),
            _ => disk.remove(slot),
        }
        true
    }

    /// Copies a node's logs, and schedules their rollback to that copy after `lasts`.
    pub(crate) fn put_log_aside(&mut self, node: usize, lasts: u64) {
        let log = |disk: &MemoryDisk| (disk.image(), disk.newest_birth());
        let logs = self.nodes[node].disks.iter().map(log);
        let logs = logs.collect();
        self.later(lasts, Undo::PutBack(node, logs));
    }

    /// Rolls a node's logs back to an earlier copy, if the cluster can tolerate it.
    pub(crate) fn put_log_back(&mut self, node: usize, logs: Vec<(Slots, u64)>) {
        if !self.nodes[node].is_up()
            || !self.may_damage(node)
            || logs.len() != self.nodes[node].disks.len()
        {
            return;
        }
        *self.faults.entry(Kind::OldLog.name()).or_default() += 1;
        self.strike(node, Ending::Killed);
        for (disk, (slots, begun)) in self.nodes[node].disks.iter().zip(logs) {
            disk.put_back(slots, begun);
        }
    }

    /// Ends the process and marks the node as permanently damaged, because its log reports the loss
    /// at every start. The durability check at the restart is skipped.
    pub(crate) fn strike(&mut self, node: usize, ending: Ending) {
        self.expect_data_loss(node);
        self.scarred.insert(node);
        self.end(node, ending, "was killed");
    }

    /// Counts the node as damaged, and tells the checkers to tolerate missing data at the node's next start.
    pub(crate) fn expect_data_loss(&mut self, node: usize) {
        self.suspects.insert(node);
        self.judges.excuse(node);
        self.sealed_judges.excuse(node);
    }

    /// Returns whether the only evidence of the node's data loss is in its watermarks file, which
    /// records how far the log was durable. A power failure would destroy that evidence too.
    pub(crate) fn depends_on_watermarks(&mut self, node: usize) -> bool {
        if self.remembering.contains(&node) && self.is_whole(node) {
            self.remembering.remove(&node);
        }
        self.remembering.contains(&node)
    }

    /// Replaces a node's data without notifying the node: all its disks, the disk of one core, or
    /// only the archive files of one core.
    fn give(&mut self, node: usize, disks: Vec<Disk>) {
        self.expect_data_loss(node);
        self.end(node, Ending::PowerLoss, "lost its disks");
        let (form, core) = (self.random.place(3), self.random.place(disks.len()));
        // A copy that was made with a different number of cores can only replace all disks at once.
        let form = if disks.len() == self.nodes[node].disks.len() {
            form
        } else {
            0
        };
        self.fit_disks(node, disks.len());
        // An old disk image is often restored on another machine, so the node may get a number of cores
        // that no peer knows yet.
        self.draw_cores(node);
        let machine = &mut self.nodes[node];
        machine.known_store.take_if(|_| form == 0);
        if form == 0 && disks.iter().all(|(slots, ..)| slots.is_empty()) {
            machine.set_founding(Default::default());
        }
        let disks = disks.into_iter().enumerate();
        for (at, (slots, watermarks, files)) in disks.filter(|(at, _)| form == 0 || *at == core) {
            if form < 2 {
                machine.disks[at].exchange_all(slots, watermarks);
            }
            machine.stores[at].exchange(&files);
        }
    }

    /// Removes the nodes that have recovered from the set of damaged nodes.
    pub(crate) fn clear_suspects(&mut self) {
        for node in self.suspects.clone() {
            // Every restart detects the same hole in the log again, until a snapshot covers it.
            let has_hole = (self.nodes[node].replicas()).any(|one| one.files.corrupt.0 > 0);
            if !self.scarred.contains(&node)
                && self.is_whole(node)
                && !has_hole
                && !self.has_silent_corruption(node)
                && !self.has_rotten_chapter(node)
                && !(self.nodes[node].stores.iter()).any(|store| store.will_misread())
            {
                self.suspects.remove(&node);
            }
        }
    }

    /// Returns whether the cluster keeps its quorums and a good copy of everything if this node's
    /// disk is damaged.
    pub(crate) fn may_damage(&mut self, node: usize) -> bool {
        self.clear_suspects();
        if self.scattered.contains(&self.nodes[node].cluster) || !self.keeps_the_past_without(node)
        {
            return false;
        }
        if self.suspects.contains(&node) {
            // The node already counts as damaged, so more damage costs no further copy.
            return true;
        }
        let cluster = self.nodes[node].cluster;
        let mut damaged = self.damaged_of(cluster);
        damaged.push(self.nodes[node].id);
        // The voters are unknown while no node runs, so at most a minority is damaged in any
        // configuration.
        if 2 * damaged.len() >= self.nodes[node].founders {
            return false;
        }
        self.configurations(cluster)
            .all(|membership| survives(membership, &damaged))
    }

    /// Returns the configurations that may be in force in a cluster: those that replicas know, and
    /// those that were requested recently.
    pub(crate) fn configurations(&self, cluster: usize) -> impl Iterator<Item = &Membership> {
        let known = self.nodes_of(cluster).into_iter().flat_map(Node::replicas);
        let granted = self.granted.iter();
        let granted = granted.filter(move |(scope, _)| scope.cluster == cluster);
        let granted = granted.flat_map(|(_, memberships)| memberships);
        known
            .filter(|replica| !replica.is_absent())
            .map(|replica| replica.raft.membership())
            .chain(granted)
            .chain(self.rosters.goals(cluster))
    }

    /// Returns whether every entry that was truncated from the log is still on another running node or
    /// in the object store.
    ///
    /// A node with a new disk does not count as a copy until it has fetched the archived log.
    fn keeps_the_past_without(&self, node: usize) -> bool {
        if self.plan.history.is_none() {
            return true;
        }
        let mut others = self.nodes_of(self.nodes[node].cluster);
        others.retain(|other| other.number != node && other.is_up());
        !others.is_empty() && sealed_judges::within_reach(&others, true).is_ok()
    }

    /// Returns the nodes of a cluster that may have lost data, or that recover as if they had. A
    /// restored node behaves like that if it crashes before it has recorded that its data is current.
    pub(crate) fn damaged_of(&self, cluster: usize) -> Vec<NodeId> {
        let has_lost_votes = |node: &Node| {
            node.replicas()
                .any(|one| one.raft.damage() == Damage::Votes && !one.is_absent())
        };
        (self.nodes_of(cluster).into_iter())
            .filter(|node| self.suspects.contains(&node.number) || has_lost_votes(node))
            .map(|node| node.id)
            .collect()
    }

    /// Returns whether the node runs and all its replicas report that they have recovered any lost
    /// data.
    pub(crate) fn is_whole(&self, node: usize) -> bool {
        let node = &self.nodes[node];
        node.is_up()
            && !self.actions.returned.contains_key(&node.number)
            && !node.disks.iter().any(MemoryDisk::has_bad_reads)
            && node.cores.iter().all(|core| core.shard.remembers_all())
            && self.has_all_groups(node)
            && node.replicas().all(|replica| {
                replica.is_vacant()
                    || replica.raft.damage() == Damage::None && !replica.raft.is_unconfirmed()
            })
    }
}

/// Returns whether a configuration tolerates damage on these nodes. The undamaged voters must form
/// all quorums, and every committed entry must have an undamaged copy.
pub(crate) fn survives(membership: &Membership, damaged: &[NodeId]) -> bool {
    let is_whole = |node: NodeId| !damaged.contains(&node);
    let hit = damaged.iter().filter(|node| membership.is_voter(**node));
    let hit = hit.count();
    let outgoing = membership.outgoing_quorum();
    membership.is_election_quorum(is_whole)
        && membership.is_commit_quorum(is_whole)
        && hit < membership.quorum().commit()
        && outgoing.is_none_or(|quorum| hit < quorum.commit())
}
