//! The files that a group keeps beside the log: the manifest of its durable state, its chapters
//! (immutable files with finished parts of the state), and its sealed segments (immutable files of log
//! entries).
//!
//! - `manifest` is durable, and so is every file that it names. The group's hard state in the log
//!   contains the manifest's digest.
//! - A chapter is listed in `chapters` once it is durable and the state machine reads it in place.
//! - `strays` are durable files that the state machine does not use. They belong to a state that
//!   could not be loaded at startup, or were fetched for a snapshot installation that did not
//!   finish. The next installation reuses them. They are removed only while the group has a
//!   complete state without them.
//! - While a chapter of `manifest` is being fetched again, the state machine is empty and the other
//!   chapters are strays.

use std::collections::BTreeMap;

use machine::ids::Index;
use wal::archive::{Contents, FileKind, Name};

use crate::group::chapter_list::ChapterList;
use crate::group::manifest::{FileId, Manifest, chapter_name};
use crate::group::receipt::Receipt;
use crate::group::sealed_segments::SealedSegments;

/// The files of one group, and the flags that schedule background work on them.
#[derive(Debug, Default)]
pub struct GroupFiles {
    /// The manifest of the newest durable state.
    pub manifest: Option<Manifest>,
    /// The lengths and hashes of the finished chapters; see [`ChapterList`].
    pub chapters: Vec<FileId>,
    /// Durable files that the state machine does not use, but that a snapshot installation may
    /// reuse.
    pub strays: BTreeMap<Name, FileId>,
    /// The log indexes and snapshot files of older states that are kept while a peer fetches them.
    pub retired: Vec<(u64, FileId)>,
    /// The index of the last corrupt entry in the log, which a snapshot has yet to cover, or 0 if
    /// there is none.
    pub corrupt: Index,
    /// The total size of the entries that were appended to the log since the latest snapshot was begun.
    pub log_bytes: u64,
    /// The number of times in a row that the state machine has refused a chapter that it had written itself.
    pub refusals: u32,
    /// True if the state machine does not support snapshots.
    pub is_plain: bool,
    /// True while a newer state is being fetched. No snapshots or chapters of the present state are
    /// written meanwhile.
    pub is_fetching: bool,
    /// The group's sealed segments, and the ranges of entries that are in the object store.
    pub sealed: SealedSegments,
    /// True if an upload receipt was applied and the shard has not reacted to it yet.
    pub has_receipt: bool,
    /// True while the group is queued for sealing.
    pub wants_sealing: bool,
    /// True while the group is queued for a snapshot.
    pub wants_snapshot: bool,
    /// True while the group is queued for writing a chapter.
    pub wants_chapter: bool,
}

impl GroupFiles {
    /// Records the upload receipts that recovery has found in the log after the snapshot.
    pub(crate) fn recovered(&mut self, receipts: &[Receipt]) {
        self.sealed.skipped_upto = self.snapshot_index().0;
        receipts.iter().for_each(|one| self.received(one));
    }

    /// Records that the entries named by an applied upload receipt are in the object store.
    pub(crate) fn received(&mut self, receipt: &Receipt) {
        let (first, last) = receipt.range();
        self.sealed.confirm(receipt.store(), first, last);
        self.has_receipt = true;
    }

    /// Returns true if the newest snapshot is large, and the log has not yet grown by twice its
    /// size. A transfer takes at most 128 bytes of log, so waiting for that growth limits the cost
    /// of writing snapshots to 64 bytes per transfer.
    pub(crate) fn is_snapshot_premature(&self) -> bool {
        let bytes = self.manifest.as_ref().map_or(0, |one| one.image.length);
        bytes >= crate::limits::LARGE_SNAPSHOT_BYTES && self.log_bytes < 2 * bytes
    }

    /// Returns true if the manifest names chapters that the state machine does not have.
    pub(crate) fn lacks_chapters(&self) -> bool {
        let named = self.manifest.as_ref().map_or(0, |one| one.chapters.end());
        self.chapters.end() < named
    }

    /// Returns the length and hash of the snapshot or chapter that is on the disk under this name.
    pub(crate) fn on_disk(&self, name: Name) -> Option<FileId> {
        let in_use = match (name.kind, &self.manifest) {
            (FileKind::Chapter, _) => self.chapters.chapter(name.number),
            (_, Some(manifest)) if manifest.snapshot_name() == name => Some(manifest.image),
            _ => None,
        };
        in_use.or_else(|| self.strays.get(&name).copied())
    }

    /// Lists the files of a state that are missing from the disk or have different content there.
    pub(crate) fn missing<'a>(
        &'a self,
        state: &'a Manifest,
    ) -> impl Iterator<Item = (Name, FileId)> + 'a {
        let is_missing = |(name, file): &(Name, FileId)| self.on_disk(*name) != Some(*file);
        state.files().filter(is_missing)
    }

    /// Moves all chapters to the list of unused files (`strays`), after the state machine was
    /// emptied.
    pub(crate) fn detach_chapters(&mut self, group: u64) {
        let named = |(number, file)| (chapter_name(group, number), file);
        self.strays.extend(self.chapters.numbered().map(named));
        self.chapters.clear();
    }

    /// Forgets the chapters before the one with the number `first`, and returns their names.
    pub(crate) fn leave_out(&mut self, group: u64, first: u64) -> Vec<Name> {
        let numbers = self.chapters.listed().0..first.min(self.chapters.end());
        let mut names = Vec::from_iter(numbers.map(|number| chapter_name(group, number)));
        self.chapters = self.chapters.between(first, u64::MAX);
        let old = chapter_name(group, 0)..chapter_name(group, first);
        names.extend(
            self.strays
                .extract_if(old, |_, _| true)
                .map(|(name, _)| name),
        );
        names
    }

    /// Makes `state` the group's current state, although some of its chapters are missing. The files of the previous
    /// state become unused files (`strays`).
    pub(crate) fn adopt_incomplete(&mut self, state: Manifest) {
        self.detach_state(state.group);
        self.strays.remove(&state.name());
        self.strays.remove(&state.snapshot_name());
        self.manifest = Some(state);
    }

    /// Moves all files of the group's state to the list of unused files (`strays`).
    pub(crate) fn detach_state(&mut self, group: u64) {
        self.detach_chapters(group);
        if let Some(state) = self.manifest.take() {
            self.strays.insert(state.name(), FileId::default());
            self.strays.insert(state.snapshot_name(), state.image);
        }
    }

    /// Returns the index of the last entry that the newest durable snapshot covers, or 0 without a
    /// snapshot.
    #[must_use]
    pub fn snapshot_index(&self) -> Index {
        self.manifest
            .as_ref()
            .map_or(Index(0), |manifest| manifest.last.index)
    }
}

/// The contents of a file, wrapped so that a state machine can read them in place.
pub(crate) struct Lent(pub(crate) Contents);

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        self.0.as_ref().as_ref()
    }
}
