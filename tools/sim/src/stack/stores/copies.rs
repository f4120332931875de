//! Tracks which disks have an intact copy of each chapter (an immutable file of history), and checks
//! every removal of a copy.
//!
//! - A node removes a chapter of old history only while the node's object store has an intact copy that the keys can
//!   decrypt. The node is not blamed if a fault destroys that copy just after the node has read it.
//! - No node deletes the store's last intact copy of a chapter.
//! - No node changes a store that belongs to another *timeline* (a cluster with a different line of descent).
//!
//! A chapter's true content is that of the first copy seen on any disk. No check here relies on the
//! product's own reports.

use std::collections::{BTreeMap, BTreeSet};

use machine::old_history::INDEX_FILES;
use wal::archive::memory::MemoryStore;
use wal::archive::{FileKind, Name};
use xxhash_rust::xxh3::xxh3_64;

use super::{StoreRun, broken};
use crate::node::Node;
use crate::object_store::{File, SimObjectStore, Version};
use crate::stack::SECOND;
use crate::verdict::Broken;
use crate::world::World;

/// The longest time from when a node reads the store's copy of a file until it removes its local copy.
/// The next constant applies if faults delay the node.
const FRESH_NS: u64 = 2 * SECOND;
const FRESH_IF_DELAYED_NS: u64 = 45 * SECOND;

pub(super) const KEPT: &str = "no last copy is given up";

#[derive(Default)]
pub(super) struct Copies {
    /// The hash of each chapter's true content.
    hashes: BTreeMap<File, u64>,
    disks: BTreeMap<usize, Disk>,
    /// The files that the present store is known to have had. If such a file is missing, a fault must
    /// have removed it.
    pub(super) stored: BTreeSet<Version>,
}

/// The intact chapters on one node.
#[derive(Default)]
struct Disk {
    /// The number of steps that the node's local file stores had performed when they were last
    /// inspected.
    steps: Option<u64>,
    /// Each chapter, with a flag that is true if it belongs to the old history rather than to a snapshot.
    chapters: BTreeMap<File, bool>,
}

/// Returns the chapters on a disk, each with a flag that is true if it belongs to the old history.
pub(super) fn chapters_on(disk: &MemoryStore) -> impl Iterator<Item = (Name, bool)> {
    let old = disk.retired().into_iter().map(|(name, _)| (name, true));
    let all = old.chain(disk.names().into_iter().map(|name| (name, false)));
    all.filter(|(name, _)| name.kind == FileKind::Chapter && name.number < INDEX_FILES)
}

pub(super) fn version_on(disk: &MemoryStore, name: Name) -> Version {
    let mut hash = 0;
    disk.edit(name, |bytes| hash = xxh3_64(bytes));
    ((name.group, name.number), hash)
}

impl Copies {
    /// Returns whether `versions` contains this chapter with its true content.
    pub(super) fn is_among(&self, file: File, versions: &BTreeSet<Version>) -> bool {
        (self.hashes.get(&file)).is_some_and(|hash| versions.contains(&(file, *hash)))
    }

    pub(super) fn is_on(&self, node: usize, file: File) -> bool {
        (self.disks.get(&node)).is_some_and(|disk| disk.chapters.contains_key(&file))
    }

    pub(super) fn is_on_a_disk(&self, file: File) -> bool {
        self.disks.keys().any(|node| self.is_on(*node, file))
    }

    /// Records the files that the store has, before a fault strikes it.
    pub(super) fn note_stored(&mut self, store: &SimObjectStore) {
        for (file, hash) in store.readable() {
            // Only a file's first content is recorded, because any later content comes from a
            // fault.
            if self
                .stored
                .range((file, 0)..=(file, u64::MAX))
                .next()
                .is_none()
            {
                self.stored.insert((file, hash));
            }
        }
    }

    pub(super) fn note_damage(&mut self, node: usize, name: Name) {
        let disk = self.disks.entry(node).or_default();
        disk.chapters.remove(&(name.group, name.number));
    }

    /// Inspects all disks again, because a fault has replaced some of them.
    pub(super) fn forget_disks(&mut self, world: &World) {
        self.disks.clear();
        world.nodes.iter().for_each(|node| drop(self.look(node)));
    }

    /// Returns the intact chapters of old history that a node has removed since the previous call.
    fn look(&mut self, node: &Node) -> Vec<File> {
        let known = self.disks.entry(node.number).or_default();
        let steps = Some(node.stores.iter().map(MemoryStore::steps).sum());
        if std::mem::replace(&mut known.steps, steps) == steps {
            return Vec::new();
        }
        let mut before = std::mem::take(&mut known.chapters);
        for disk in &node.stores {
            for (name, is_old) in chapters_on(disk) {
                let file = (name.group, name.number);
                let is_intact = before.remove(&file).is_some() || {
                    let (_, hash) = version_on(disk, name);
                    *self.hashes.entry(file).or_insert(hash) == hash
                };
                known.chapters.extend(is_intact.then_some((file, is_old)));
            }
        }
        before.retain(|_, is_old| *is_old);
        before.into_keys().collect()
    }
}

impl StoreRun<'_> {
    /// Checks everything that was removed since the last call.
    pub(super) fn judge_removals(&mut self) -> Result<(), Broken> {
        let fresh_ns = match self.faults.has_delayed {
            true => FRESH_IF_DELAYED_NS,
            false => FRESH_NS,
        };
        for node in &self.world.nodes {
            let removed = self.copies.look(node);
            let mut shown = BTreeSet::new();
            if let Some(store) = node.object_store.as_ref().filter(|_| !removed.is_empty()) {
                shown = store.readable();
                shown.extend(store.read_by(node.number, self.world.now.saturating_sub(fresh_ns)));
            }
            if let Some((group, chapter)) = removed
                .into_iter()
                .find(|it| !self.copies.is_among(*it, &shown))
            {
                let how = format!(
                    "node {} has removed chapter {chapter} of group {group}, which its store neither has nor has just shown; its hash is {:x?}, and {}",
                    node.number,
                    self.copies.hashes.get(&(group, chapter)),
                    self.store.describe_copies((group, chapter))
                );
                return Err(broken(KEPT, how));
            }
        }
        let deleted = self.store.take_deleted();
        for &(file, _) in &deleted {
            if self.copies.is_among(file, &deleted)
                && !self.copies.is_among(file, &self.store.readable())
            {
                let how = format!(
                    "a node has deleted chapter {} of group {} from the store",
                    file.1, file.0
                );
                return Err(broken(KEPT, how));
            }
        }
        match self.foreign.as_ref().and_then(SimObjectStore::take_changed) {
            Some(name) => Err(broken("the store of another history is left alone", name)),
            None => Ok(()),
        }
    }
}
