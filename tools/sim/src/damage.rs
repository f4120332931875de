//! Damages the contents of disks, and tracks which nodes are damaged.
//!
//! - Only durable data with a later write behind it is damaged: corruption in the very last block looks like an incomplete
//!   write, and is not injected.
//! - Only so many members of a group are damaged at a time that the others form every quorum and everything has a good
//!   copy: so every failure is a bug. A node whose sectors are readable again counts as damaged until all its replicas
//!   report that they are complete; one whose log keeps the damage counts for ever, since every start finds it again.
//! - The machine of a damaged disk loses power, so that the next start finds the damage. Silent corruption is left for the
//!   scrubber, and counts until it is repaired.

use std::collections::BTreeMap;

use raft::config::Damage;
use raft::ids::NodeId;
use raft::membership::Membership;
use wal::archive::memory::MemoryStore;
use wal::device::UNREADABLE;
use wal::device::memory::MemoryDisk;

use crate::faults::{Kind, Slots, Undo};
use crate::node::Ending;
use crate::sealed_judges;
use crate::world::World;

/// What a disk holds: the log's slots, its marks, and the files beside it.
pub(crate) type Disk = (BTreeMap<u32, Vec<u8>>, Vec<u8>, MemoryStore);

/// A bit that was flipped while the node runs.
#[derive(Clone)]
pub(crate) struct Rotting {
    node: usize,
    place: usize,
    slot: u32,
    byte: u64,
    /// The byte since.
    value: Option<u8>,
}

fn byte_of(disk: &MemoryDisk, slot: u32, byte: u64) -> Option<u8> {
    let mut value = None;
    disk.edit(slot, |bytes| value = bytes.get(byte as usize).copied());
    value
}

/// From this seed on, files are also cut, removed and exchanged in part, and damage is scattered where history is kept. Lower
/// ones are known for what they find without.
pub(crate) const PARTIAL_LOSSES: u64 = 6_000_000;

/// Tries to find something on the disk to damage.
const TRIES: usize = 8;

impl World {
    /// A disk of this node is damaged, if the atlas allows it; whether it was.
    pub(crate) fn damage(&mut self, kind: Kind, node: usize, lasts: u64) -> bool {
        if !self.may_damage(node) {
            return false;
        }
        let place = self.dice.place(self.nodes[node].disks.len());
        let disk = self.nodes[node].disks[place].clone();
        let mut settled = || (0..TRIES).find_map(|_| disk.settled_write(self.dice.roll()));
        let Some((slot, offset, bytes)) = settled() else {
            return false;
        };
        let other = settled();
        let at = |offset: u64| usize::try_from(offset).expect("within a disk in memory");
        let range = at(offset)..at(offset + bytes);
        match kind {
            Kind::Corruption => {
                let byte = offset + self.dice.below(bytes);
                disk.flip(slot, byte, self.dice.below(8) as u8);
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
        if self.nodes[node].is_up() {
            self.end(node, Ending::PowerLoss, "lost its power");
        }
        true
    }

    /// A bit on a running node's disk is corrupted, if the atlas allows it; whether it did. It is for the scrubber to find.
    pub(crate) fn corrupt_quietly(&mut self, node: usize) -> bool {
        if !self.nodes[node].is_up() || !self.may_damage(node) {
            return false;
        }
        let place = self.dice.place(self.nodes[node].disks.len());
        let disk = self.nodes[node].disks[place].clone();
        let found = (0..TRIES).find_map(|_| disk.settled_write(self.dice.roll()));
        let Some((slot, offset, bytes)) = found else {
            return false;
        };
        // Most of a small block is unused zeros.
        let mut byte = || offset + self.dice.below(bytes);
        let says = |byte: &u64| byte_of(&disk, slot, *byte).is_some_and(|value| value > 0);
        let Some(byte) = (0..8 * TRIES).map(|_| byte()).find(says) else {
            return false;
        };
        disk.flip(slot, byte, self.dice.below(8) as u8);
        self.suspects.insert(node);
        self.rotting.push(Rotting {
            node,
            place,
            slot,
            byte,
            value: byte_of(&disk, slot, byte),
        });
        self.judges.excuse(node);
        true
    }

    /// Quiet corruption that was injected is still on the node's disks.
    fn is_rotting(&mut self, node: usize) -> bool {
        let nodes = &self.nodes;
        self.rotting.retain(|one| {
            let disk = &nodes[one.node].disks[one.place];
            byte_of(disk, one.slot, one.byte) == one.value
        });
        self.rotting.iter().any(|one| one.node == node)
    }

    /// A node's disks are lost, if the atlas allows it; whether they were.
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

    /// What a node's disks hold is put aside, to take their place later.
    pub(crate) fn put_aside(&mut self, node: usize, lasts: u64) {
        let (disks, stores) = (&self.nodes[node].disks, &self.nodes[node].stores);
        let copies = disks.iter().zip(stores);
        let copies = copies.map(|(disk, store)| (disk.image(), disk.marks(), store.copy()));
        let number = self.struck;
        // Their corruption comes back with them, whatever was repaired meanwhile.
        let rotting = self.rotting.iter().filter(|one| one.node == node);
        let aside = (copies.collect(), rotting.cloned().collect());
        self.aside.insert(number, aside);
        self.later(lasts, Undo::Exchange(node, number));
    }

    /// A node's disks are put back to what they held, if the atlas allows it.
    pub(crate) fn exchange(&mut self, node: usize, number: u64) {
        let Some((disks, rotting)) = self.aside.remove(&number) else {
            return;
        };
        if self.may_damage(node) {
            *self.faults.entry(Kind::OldImage.name()).or_default() += 1;
            self.give(node, disks);
            self.rotting.extend(rotting);
        }
    }

    /// The end of a log of this node becomes zeros, is cut off, or goes with its file, if the atlas allows it; whether it did.
    pub(crate) fn erase_end(&mut self, node: usize) -> bool {
        if !self.may_damage(node) {
            return false;
        }
        let place = self.dice.place(self.nodes[node].disks.len());
        let disk = self.nodes[node].disks[place].clone();
        let back = self.dice.magnitude(1, 200);
        let Some((slot, offset)) = disk.written_before(back) else {
            return false;
        };
        let (is_marked, outlives_power) = disk.is_marked(slot, offset);
        if !is_marked {
            // A loss of power took the marks, too: this looks as if it had never been written.
            return false;
        }
        if !outlives_power {
            self.remembering.insert(node);
        }
        self.strike(node, Ending::Killed);
        match self.variant(3) {
            0 => disk.edit(slot, |bytes| bytes[offset as usize..].fill(0)),
            // As a folder presents a file that is too short.
            1 => disk.edit(slot, |bytes| bytes[offset as usize..].fill(UNREADABLE)),
            _ => disk.remove(slot),
        }
        true
    }

    /// What a node's logs hold is put aside, to take their place later.
    pub(crate) fn put_log_aside(&mut self, node: usize, lasts: u64) {
        let log = |disk: &MemoryDisk| (disk.image(), disk.newest_birth());
        let logs = self.nodes[node].disks.iter().map(log);
        let logs = logs.collect();
        self.later(lasts, Undo::PutBack(node, logs));
    }

    /// A node's logs hold again what they held once, if the atlas allows it.
    pub(crate) fn put_log_back(&mut self, node: usize, logs: Vec<(Slots, u64)>) {
        if !self.nodes[node].is_up() || !self.may_damage(node) {
            return;
        }
        *self.faults.entry(Kind::OldLog.name()).or_default() += 1;
        self.strike(node, Ending::Killed);
        for (disk, (slots, begun)) in self.nodes[node].disks.iter().zip(logs) {
            disk.put_back(slots, begun);
        }
    }

    /// Ends the process; what its disk promised is not checked at the restart. Its log reports the loss at every start.
    pub(crate) fn strike(&mut self, node: usize, ending: Ending) {
        self.suspects.insert(node);
        self.scarred.insert(node);
        self.judges.excuse(node);
        self.sealed_judges.excuse(node);
        if self.nodes[node].is_up() {
            self.end(node, ending, "was killed");
        }
    }

    /// Whether this node's knowledge of a loss is only in its marks, which a power failure would delete, too.
    pub(crate) fn hangs_on_marks(&mut self, node: usize) -> bool {
        if self.remembering.contains(&node) && self.is_whole(node) {
            self.remembering.remove(&node);
        }
        self.remembering.contains(&node)
    }

    /// Which of so many forms a loss takes; 0 is the plain one.
    fn variant(&mut self, forms: usize) -> usize {
        match self.plan.seed {
            ..PARTIAL_LOSSES => 0,
            _ => self.dice.place(forms),
        }
    }

    /// Replaces the disks of the node's machine, without telling the node: all of them, those of one core, or only what lies
    /// beside one log.
    fn give(&mut self, node: usize, disks: Vec<Disk>) {
        self.suspects.insert(node);
        self.judges.excuse(node);
        self.sealed_judges.excuse(node);
        self.end(node, Ending::PowerLoss, "lost its disks");
        let (form, core) = (self.variant(3), self.variant(disks.len()));
        let machine = &mut self.nodes[node];
        let disks = disks.into_iter().enumerate();
        for (at, (slots, marks, files)) in disks.filter(|(at, _)| form == 0 || *at == core) {
            if form < 2 {
                machine.disks[at].exchange_all(slots, marks);
            }
            machine.stores[at].exchange(&files);
        }
    }

    /// Stops suspecting the nodes that have recovered.
    pub(crate) fn clear_suspects(&mut self) {
        for node in self.suspects.clone() {
            // A start finds a hole in the log again until a snapshot covers it.
            let cores = self.nodes[node].cores.iter();
            let has_hole =
                (cores.flat_map(|core| core.shard.replicas())).any(|one| one.files.corrupt.0 > 0);
            if !self.scarred.contains(&node)
                && self.is_whole(node)
                && !has_hole
                && !self.is_rotting(node)
            {
                self.suspects.remove(&node);
            }
        }
    }

    /// A good copy of everything stays in the cluster, whatever happens to this node's disk.
    pub(crate) fn may_damage(&mut self, node: usize) -> bool {
        self.clear_suspects();
        if self.scattered.contains(&self.nodes[node].cluster) || !self.keeps_the_past_without(node)
        {
            return false;
        }
        if self.suspects.contains(&node) {
            // A node that loses more during a repair counts once.
            return true;
        }
        let cluster = self.nodes[node].cluster;
        let mut damaged = self.damaged_of(cluster);
        damaged.push(self.nodes[node].id);
        // While no node runs, the voters are unknown: at most a minority, whatever the configuration.
        if 2 * damaged.len() >= self.nodes[node].founders {
            return false;
        }
        self.configurations(cluster)
            .all(|membership| survives(membership, &damaged))
    }

    /// The configurations that may be in force in a cluster: those that replicas know, and those that were asked for lately.
    pub(crate) fn configurations(&self, cluster: usize) -> impl Iterator<Item = &Membership> {
        let nodes = self.nodes_of(cluster).into_iter();
        let cores = nodes.flat_map(|node| &node.cores);
        let known = cores.flat_map(|core| core.shard.replicas());
        let granted = self.granted.iter();
        let granted = granted.filter(move |(scope, _)| scope.cluster == cluster);
        let granted = granted.flat_map(|(_, memberships)| memberships);
        known
            .map(|replica| replica.raft.membership())
            .chain(granted)
            .chain(self.rosters.goals(cluster))
    }

    /// Whether other running nodes, or the object store, have all truncated entries. A node with a new disk is no copy of
    /// the history before it has fetched it.
    fn keeps_the_past_without(&self, node: usize) -> bool {
        if self.plan.history.is_none() {
            return true;
        }
        let mut others = self.nodes_of(self.nodes[node].cluster);
        others.retain(|other| other.number != node && other.is_up());
        !others.is_empty() && sealed_judges::within_reach(&others, true).is_ok()
    }

    /// Nodes of a cluster that may lack what was on their disks.
    pub(crate) fn damaged_of(&self, cluster: usize) -> Vec<NodeId> {
        let nodes = self.suspects.iter().map(|node| &self.nodes[*node]);
        nodes
            .filter(|node| node.cluster == cluster)
            .map(|node| node.id)
            .collect()
    }

    /// Whether all its replicas report that they have recovered what they may have lost.
    pub(crate) fn is_whole(&self, node: usize) -> bool {
        let node = &self.nodes[node];
        let replicas = node.cores.iter().flat_map(|core| core.shard.replicas());
        node.is_up()
            && !node.disks.iter().any(MemoryDisk::has_bad_reads)
            && node.cores.iter().all(|core| core.shard.remembers_all())
            && replicas.into_iter().all(|replica| {
                replica.raft.damage() == Damage::None && !replica.raft.is_unconfirmed()
            })
    }
}

/// A configuration outlives this damage: whole voters are enough for everything, and every commit has a whole copy.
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
