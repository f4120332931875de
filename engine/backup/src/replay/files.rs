//! Writes the files of a replay one at a time, and waits until each is durable. They go into
//! the *archive*, a core's local store of snapshots and chapters (files of past transfers).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use machine::old_history::INDEX_FILES;
use machine::state_machine::{ChapterBytes, StateMachine};
use shard::group::chapter_list::ChapterList;
use shard::group::fault::Fault;
use shard::group::manifest::{FileId, Manifest, chapter_name};
use wal::archive::{
    Archive, ArchiveError, Completion, Contents, FileKind, Name, PIECE_BYTES_MAX, Place,
};
use xxhash_rust::xxh3::Xxh3;

use super::{ReplayError, check_health};
use crate::error::ObjectError;
use crate::restorable::Restorable;
use crate::runner::Store;

/// The nanoseconds between two polls of a busy archive.
pub(super) const POLL_NS: u64 = 200_000;

/// After this many steps without output, a state machine is assumed to be waiting for another thread.
const IDLE_STEPS_MAX: u32 = 1_024;

/// The source and the destination of the replays of one core.
pub struct Files<'a> {
    pub(super) store: &'a Store,
    pub(super) archive: &'a mut dyn Archive,
    pub(super) machines: &'a dyn Restorable,
    progress: &'a dyn Fn(u64),
    /// False if the old history stays in the store, from which the new cluster reads it.
    pub(super) copies_old_history: bool,
    /// True if the old history that stays in the store may lack chapters.
    pub(super) accepts_loss: bool,
    pub(super) findings: Vec<Finding>,
}

/// A defect of the old history that has not stopped a replay.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Finding {
    /// This object is unusable, and its content was rebuilt.
    PassedOver(ObjectError),
    /// These chapters are not in the store and cannot be rebuilt from the stored log. The replay is configured to
    /// accept such a loss.
    Lost {
        /// The group whose old history is incomplete.
        group: u64,
        /// The numbers of the chapters.
        chapters: Range<u64>,
    },
}

pub(super) struct Writer<'a, 'b> {
    files: &'b mut Files<'a>,
    name: Name,
    hash: Xxh3,
    length: u64,
}

struct Mapped(Contents);

impl ChapterBytes for Mapped {
    fn bytes(&self) -> &[u8] {
        self.0.as_ref().as_ref()
    }
}

/// Deletes the files that are not part of these states.
///
/// # Errors
/// Fails if the archive cannot be listed, or a file cannot be removed.
pub fn remove_all_but(archive: &mut dyn Archive, states: &[Manifest]) -> Result<(), ArchiveError> {
    let files = states.iter().flat_map(Manifest::files);
    let kept = files.map(|(name, _)| name);
    let kept = BTreeSet::from_iter(kept.chain(states.iter().map(Manifest::name)));
    let all = archive.list_now()?;
    let mut others = all.iter().filter(|(name, _)| !kept.contains(name));
    // An interrupted run may have left chapters that are older than the first one that the state lists.
    // They still belong to the group's history, so they are retired and not deleted.
    let firsts = states
        .iter()
        .map(|state| (state.group, state.chapters.listed().0));
    let firsts = BTreeMap::from_iter(firsts);
    others.try_for_each(|(name, _)| match firsts.get(&name.group) {
        Some(first)
            if name.kind == FileKind::Chapter && !(*first..INDEX_FILES).contains(&name.number) =>
        {
            archive.retire_now(*name)
        }
        _ => archive.remove_now(*name),
    })
}

impl<'a> Files<'a> {
    /// Combines a store, an archive and a kind of state machine. `progress` is called with the bytes of each step.
    pub fn new(
        store: &'a Store,
        archive: &'a mut dyn Archive,
        machines: &'a dyn Restorable,
        progress: &'a dyn Fn(u64),
    ) -> Self {
        Self {
            store,
            archive,
            machines,
            progress,
            copies_old_history: true,
            accepts_loss: false,
            findings: Vec::new(),
        }
    }

    /// Sets whether the old history is copied from the store to the archive, which is the default.
    #[must_use]
    pub const fn copying_old_history(mut self, copies: bool) -> Self {
        self.copies_old_history = copies;
        self
    }

    /// Sets whether the old history that stays in the store may lack chapters.
    #[must_use]
    pub const fn accepting_loss(mut self, accepts: bool) -> Self {
        self.accepts_loss = accepts;
        self
    }

    /// Returns what the replays have found since the last call.
    pub fn take_findings(&mut self) -> Vec<Finding> {
        std::mem::take(&mut self.findings)
    }

    /// Returns whether the archive has a file, without reading more than a byte of it.
    pub(super) async fn holds(&mut self, name: Name) -> Result<bool, ArchiveError> {
        let (mut is_submitted, mut completions) = (false, Vec::new());
        loop {
            is_submitted = is_submitted || self.archive.read_some(self.store.now(), name, 0, 1, 0);
            self.store.pause(POLL_NS).await;
            self.archive.poll(self.store.now(), &mut completions);
            for completion in completions.drain(..) {
                match completion {
                    Completion::Read(_, Err(error)) if error.shortage().is_some() => {
                        return Err(error);
                    }
                    Completion::Read(_, read) => return Ok(read.is_ok()),
                    _ => {}
                }
            }
        }
    }

    pub(super) fn report(&self, bytes: u64) {
        (self.progress)(bytes);
    }

    pub(super) fn has(&mut self, name: Name, file: FileId) -> bool {
        let contents = self.archive.open_now(name);
        contents.is_ok_and(|contents| FileId::of(contents.as_ref().as_ref()) == file)
    }

    pub(super) fn begin(&mut self, name: Name) -> Writer<'a, '_> {
        Writer {
            files: self,
            name,
            hash: Xxh3::new(),
            length: 0,
        }
    }

    /// Writes the pieces that `next` appends, until it returns true.
    async fn write(
        &mut self,
        name: Name,
        mut next: impl FnMut(&mut Vec<u8>) -> bool,
    ) -> Result<(Contents, FileId), ArchiveError> {
        let (mut writer, mut piece, mut is_last) = (self.begin(name), Vec::new(), false);
        let mut idle_steps = 0;
        while !is_last {
            let before = piece.len();
            is_last = next(&mut piece);
            idle_steps = if piece.len() > before {
                0
            } else {
                idle_steps + 1
            };
            if idle_steps == IDLE_STEPS_MAX {
                idle_steps = 0;
                writer.files.store.pause(POLL_NS).await;
            }
            if is_last || piece.len() >= PIECE_BYTES_MAX / 2 {
                writer.append(&piece).await?;
                piece.clear();
            }
        }
        writer.end().await
    }

    /// Writes the chapter that is due, and attaches the file to the state machine.
    pub(super) async fn write_chapter(
        &mut self,
        machine: &mut dyn StateMachine,
        group: u64,
        number: u64,
    ) -> Result<FileId, ReplayError> {
        let name = chapter_name(group, number);
        let next = |piece: &mut _| machine.next_chapter_piece(PIECE_BYTES_MAX / 2, piece);
        let (contents, file) = self.write(name, next).await?;
        let attached = machine.attach_chapter(number, Arc::new(Mapped(contents)));
        let fault = |why| ReplayError::File(Fault { name, why });
        attached.map_err(|error| fault(error.into()))?;
        Ok(file)
    }

    pub(super) async fn write_snapshot(
        &mut self,
        machine: &mut dyn StateMachine,
        name: Name,
    ) -> Result<FileId, ReplayError> {
        debug_assert_eq!(name.kind, FileKind::Snapshot);
        if !machine.begin_snapshot() {
            check_health(name.group, machine)?;
            let (group, cause) = (name.group, "the state machine has no snapshots".to_owned());
            return Err(ReplayError::Halted { group, cause });
        }
        let next = |piece: &mut _| {
            machine.next_snapshot_piece(PIECE_BYTES_MAX / 2, piece)
                || machine.hooks().health.failure().is_some()
        };
        let written = self.write(name, next).await;
        machine.abandon_snapshot();
        check_health(name.group, machine)?;
        if self.archive.has_lost() || machine.hooks().health.is_damaged() {
            // The state may have been computed from bytes that the disk or the memory has corrupted.
            return Err(ArchiveError::Missing.into());
        }
        Ok(written?.1)
    }

    pub(super) async fn write_manifest(&mut self, manifest: &Manifest) -> Result<(), ArchiveError> {
        let mut writer = self.begin(manifest.name());
        writer.append(&manifest.encode().0).await?;
        writer.end().await.map(drop)
    }
}

impl Writer<'_, '_> {
    pub(super) fn report(&self, bytes: u64) {
        self.files.report(bytes);
    }

    pub(super) fn abandon(&mut self) {
        let now = self.files.store.now();
        self.files.archive.abandon(now, self.name);
    }

    pub(super) async fn append(&mut self, bytes: &[u8]) -> Result<(), ArchiveError> {
        for piece in bytes.chunks(PIECE_BYTES_MAX) {
            self.queue(piece.to_vec(), false).await?;
        }
        Ok(())
    }

    pub(super) async fn end(mut self) -> Result<(Contents, FileId), ArchiveError> {
        self.queue(Vec::new(), true).await?;
        let (length, hash) = (self.length, self.hash.digest128());
        loop {
            if let Some(contents) = self.wait().await? {
                return Ok((contents, FileId { length, hash }));
            }
        }
    }

    async fn queue(&mut self, mut piece: Vec<u8>, is_last: bool) -> Result<(), ArchiveError> {
        let is_first = self.length == 0;
        self.hash.update(&piece);
        self.length += piece.len() as u64;
        loop {
            let (now, position) = (self.files.store.now(), Place { is_first, is_last });
            match self.files.archive.write(now, self.name, piece, position) {
                Ok(()) => return Ok(()),
                Err(refused) => piece = refused,
            }
            self.wait().await?;
        }
    }

    /// Lets the archive work briefly, and returns the file if it is finished then.
    async fn wait(&mut self) -> Result<Option<Contents>, ArchiveError> {
        let (store, mut completions) = (self.files.store, Vec::new());
        store.pause(POLL_NS).await;
        self.files.archive.poll(store.now(), &mut completions);
        let own = completions.into_iter().find_map(|one| match one {
            Completion::Finished(name, contents) if name == self.name => Some(Ok(contents)),
            Completion::Failed(name, error) if name == self.name => Some(Err(error)),
            _ => None,
        });
        own.transpose()
    }
}
