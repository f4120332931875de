//! Flips bits in chapters (immutable files of state) and in data that is read from a node's archive of
//! files. Checks that the nodes repair the files.
//!
//! - These faults occur only in runs that allow `quiet-corruption`, because the nodes
//!   of those runs scrub their disks.
//! - A node counts as damaged until its flipped chapters are replaced or gone.
//! - A flipped bit in a read leaves the file intact. The affected read may be one that the node makes
//!   at its next start.
//!
//! The other checkers detect whether a flipped bit has changed an answer.

use shard::group::chapter_list::ChapterList;
use shard::group::manifest::{FileId, chapter_name};
use wal::archive::memory::MemoryStore;
use wal::archive::{FileKind, Name};

use crate::chance::Chance;
use crate::faults::Kind;
use crate::node::{Ending, Node};
use crate::verdict::Broken;
use crate::world::World;

const MILLISECOND: u64 = 1_000_000;
/// The odds of a fault at each periodic check, in permille.
const ODDS: u64 = 300;
/// The time after a run within which every chapter must be repaired. It is long because a request to a
/// peer that lacks the chapter must first time out.
const REPAIRED_NS: u64 = 90_000 * MILLISECOND;

/// A chapter in which bits were flipped.
pub(crate) struct RottenChapter {
    node: usize,
    store: MemoryStore,
    name: Name,
    damaged: Option<FileId>,
}

fn file_id(store: &MemoryStore, name: Name) -> Option<FileId> {
    let mut file = None;
    store.edit(name, |bytes| file = Some(FileId::of(bytes)));
    file
}

/// Returns a chapter that one of the node's replicas uses and whose file is corrupt.
fn damaged_chapter(node: &Node) -> Option<Name> {
    let listed = node.replicas().flat_map(|replica| {
        let named = |(number, file)| (chapter_name(replica.group.0, number), file);
        replica.files.chapters.numbered().map(named)
    });
    let mut damaged = listed.filter(|(name, file)| {
        let mut stores = node.stores.iter();
        !stores.any(|store| file_id(store, *name) == Some(*file))
    });
    damaged.next().map(|(name, _)| name)
}

impl World {
    /// Sometimes flips bits on one node. It is called at each periodic check.
    pub(crate) fn flip_bits(&mut self) {
        if !self.plan.swarm.kinds.contains(&Kind::QuietCorruption) {
            return;
        }
        for node in self
            .nodes
            .iter()
            .filter(|node| node.is_up() || self.is_calm)
        {
            node.stores.iter().for_each(MemoryStore::end_misreads);
        }
        let mut chance = Chance::named(self.plan.seed ^ self.now, "bit rot");
        let node = chance.place(self.nodes.len());
        let store = self.nodes[node].stores[chance.place(self.nodes[node].stores.len())].clone();
        let mut chapters = store.names();
        chapters.retain(|name| name.kind == FileKind::Chapter);
        let is_due = !self.is_calm && !chapters.is_empty() && chance.permille(ODDS);
        if !is_due || !self.nodes[node].is_up() || !self.may_damage(node) {
            return;
        }
        self.suspects.insert(node);
        if chance.permille(600) {
            let name = chance.pick(&chapters);
            store.edit(name, |bytes| {
                for _ in 0..chance.magnitude(1, 256) {
                    let at = chance.place(bytes.len());
                    bytes[at] ^= 1 << chance.below(8);
                }
            });
            let damaged = file_id(&store, name);
            self.rotten_chapters.push(RottenChapter {
                node,
                store,
                name,
                damaged,
            });
            return self.note_action(node, "chapter-damaged");
        }
        (0..chance.magnitude(1, 16)).for_each(|_| store.misread(chance.roll()));
        self.note_action(node, "archive-misread");
        if chance.permille(300) {
            self.judges.excuse(node);
            self.end(node, Ending::Killed, "was killed");
        }
    }

    /// Returns whether a chapter with flipped bits is still on the node's disks.
    pub(crate) fn has_rotten_chapter(&mut self, node: usize) -> bool {
        (self.rotten_chapters).retain(|one| file_id(&one.store, one.name) == one.damaged);
        self.rotten_chapters.iter().any(|one| one.node == node)
    }

    /// Waits until every chapter that a replica uses has an intact file.
    pub(crate) fn judge_chapters(&mut self) -> Result<(), Broken> {
        let until = self.now + REPAIRED_NS;
        let is_struck = self.faults.contains_key("chapter-damaged");
        while is_struck && let Some(name) = self.nodes.iter().find_map(damaged_chapter) {
            if self.now > until {
                let how = format!("damaged files are repaired: {name} is not");
                return Err(Broken::Panicked(how));
            }
            self.run_until(self.now + 200 * MILLISECOND)?;
        }
        Ok(())
    }
}
