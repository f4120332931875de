//! The files that a group has beside the log: the manifest of its durable state, its chapters, and its sealed segments.
//!
//! - `manifest` is durable, and so is every file that it names. The group's hard state in the log names its digest.
//! - A chapter is in `chapters` when it is durable and its machine reads it in place.
//! - `strays` are durable files that the machine does not use: those of a state that a start could
//!   not load, and those fetched for an installation that did not end. The next installation uses
//!   them. They are removed only while the group has a complete state without them.
//! - While a chapter of `manifest` is fetched again, the machine is empty and the other chapters
//!   are strays.

use std::collections::BTreeMap;

use raft::ids::Index;
use wal::archive::{Contents, FileKind, Name};

use crate::group::manifest::{FileId, Manifest, chapter_name};
use crate::group::receipt::Receipt;
use crate::group::sealed_segments::SealedSegments;

/// One per group.
#[derive(Debug, Default)]
pub struct GroupFiles {
    /// The newest durable state.
    pub manifest: Option<Manifest>,
    /// Finished chapters, from number 0 on.
    pub chapters: Vec<FileId>,
    /// Files that the machine does not use.
    pub strays: BTreeMap<Name, FileId>,
    /// Older states, kept while a peer fetches them: their indexes and snapshots.
    pub retired: Vec<(u64, FileId)>,
    /// The last entry that the log holds and cannot return; 0 when there is none.
    pub corrupt: Index,
    /// Bytes of entries that entered the log since the manifest's snapshot was begun.
    pub log_bytes: u64,
    /// The machine keeps no snapshots.
    pub is_plain: bool,
    /// A newer state is being fetched, so this one gets no snapshots or chapters.
    pub is_fetching: bool,
    /// What was sealed of its log, and what of it is in the object store.
    pub sealed: SealedSegments,
    /// A receipt was applied since the files were looked at.
    pub has_receipt: bool,
    /// Whether it is in the list of those with something to seal.
    pub wants_sealing: bool,
    /// Whether it is in the list of groups that need a snapshot.
    pub wants_snapshot: bool,
    /// Whether it is in the list of those with a chapter due.
    pub wants_chapter: bool,
}

impl GroupFiles {
    /// The group's log confirms that these entries are in the object store.
    pub(crate) fn received(&mut self, receipt: &Receipt) {
        let (first, last) = receipt.range();
        self.sealed.store(first, last);
        self.has_receipt = true;
    }

    /// Returns true if the manifest names chapters that the machine does not have.
    pub(crate) fn lacks_chapters(&self) -> bool {
        let named = self.manifest.as_ref().map_or(0, |one| one.chapters.len());
        self.chapters.len() < named
    }

    /// Returns the length and hash of the snapshot or chapter that is on the disk under this name.
    pub(crate) fn on_disk(&self, name: Name) -> Option<FileId> {
        let in_use = match (name.kind, &self.manifest) {
            (FileKind::Chapter, _) => usize::try_from(name.number)
                .ok()
                .and_then(|number| self.chapters.get(number)),
            (_, Some(manifest)) if manifest.snapshot_name() == name => Some(&manifest.image),
            _ => None,
        };
        in_use.or_else(|| self.strays.get(&name)).copied()
    }

    /// Lists the files of a state that are not on the disk, or have other bytes there.
    pub(crate) fn missing<'a>(
        &'a self,
        state: &'a Manifest,
    ) -> impl Iterator<Item = (Name, FileId)> + 'a {
        let is_missing = |(name, file): &(Name, FileId)| self.on_disk(*name) != Some(*file);
        state.files().filter(is_missing)
    }

    /// Turns the chapters of an emptied machine into strays.
    pub(crate) fn detach_chapters(&mut self, group: u64) {
        let names = (0..).map(|number| chapter_name(group, number));
        self.strays.extend(names.zip(self.chapters.drain(..)));
    }

    /// Makes a state that lacks chapters the group's own. The present one becomes a stray.
    pub(crate) fn adopt_incomplete(&mut self, state: Manifest) {
        self.detach_chapters(state.group);
        self.strays.remove(&state.name());
        self.strays.remove(&state.snapshot_name());
        if let Some(older) = self.manifest.replace(state) {
            self.strays.insert(older.name(), FileId::default());
            self.strays.insert(older.snapshot_name(), older.image);
        }
    }

    /// The last entry in the newest durable state; 0 without one.
    #[must_use]
    pub fn snapshot_index(&self) -> Index {
        self.manifest
            .as_ref()
            .map_or(Index(0), |manifest| manifest.last.index)
    }
}

/// A file's bytes as a machine is lent them.
pub(crate) struct Lent(pub(crate) Contents);

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        self.0.as_ref().as_ref()
    }
}
