//! Loads the state from which a replay continues: a base snapshot from the store, or a local checkpoint.

use machine::ids::{EntryId, Index, NodeId};
use raft::membership::Membership;
use shard::group::chapter_list::{self, ChapterList};
use shard::group::fault::{Fault, FaultKind};
use shard::group::manifest::{FileId, Manifest};
use shard::snapshot::restoring::restore_one;
use wal::archive::{FileKind, Name};

use super::{FIRST_ENTRY, Files, Replay, ReplayError, check_health};
use crate::catalog::GroupRoute;
use crate::error::ObjectError;
use crate::name::{Owner, StateName};
use crate::runner::{InOrder, Store};
use crate::state::{ArchivedFile, ArchivedState, Block, StoredState};

/// The number of blocks that are downloaded while an earlier one is written.
const BLOCKS_AT_ONCE: usize = 8;

/// Local files with snapshots of the old cluster are numbered from this value on, so that their names cannot collide
/// with the name of the new cluster's first snapshot.
const FIRST_NUMBER: u64 = FIRST_ENTRY.index.0 + 1;

/// Returns a manifest without files for the old cluster's state after the entry `applied`.
pub(super) fn manifest(group: u64, applied: u64) -> Manifest {
    Manifest {
        group,
        last: EntryId {
            index: Index(applied.saturating_add(FIRST_NUMBER)),
            ..FIRST_ENTRY
        },
        digest: 0,
        membership: Membership::of_voters(&[NodeId(1)]).expect("one voter is a membership"),
        image: FileId::default(),
        chapters: Vec::new(),
        sealed: Vec::new(),
    }
}

/// Returns the argument `applied` with which [`manifest`] made this manifest.
pub(super) const fn applied_in(manifest: &Manifest) -> u64 {
    manifest.last.index.0.saturating_sub(FIRST_NUMBER)
}

/// Returns the size of a stored snapshot's files.
pub(super) async fn bytes(store: &Store, name: StateName) -> Result<u64, ObjectError> {
    let state = StoredState::get(store, name).await?;
    Ok(files_of(state.archive()).map(|file| id(file).length).sum())
}

/// Returns the files of a stored snapshot in the order of [`Manifest::files`].
fn files_of(state: &ArchivedState) -> impl Iterator<Item = &ArchivedFile> {
    state.chapters.iter().chain([&state.snapshot])
}

fn id(file: &ArchivedFile) -> FileId {
    FileId {
        length: file.bytes.to_native(),
        hash: file.hash.to_native(),
    }
}

impl Replay {
    /// Replaces the state by the base snapshot of a route, or by the empty state. The snapshot may
    /// belong to a group from which this one was split off.
    pub(super) async fn load_base(
        &mut self,
        files: &mut Files<'_>,
        route: &GroupRoute,
    ) -> Result<(), ReplayError> {
        let old = std::mem::replace(self, Self::new(self.group, self.groups));
        drop(old.machine);
        let (ancestor, route) = route.root(self.group);
        self.ancestor = ancestor;
        let Some(name) = route.base else {
            return Ok(());
        };
        let stored = StoredState::get(files.store, name).await?;
        let state = stored.archive();
        let manifest = Manifest {
            digest: state.digest.to_native(),
            image: id(&state.snapshot),
            chapters: chapter_list::starting_at(
                state.first_chapter.to_native(),
                state.chapters.iter().map(id),
            ),
            ..manifest(self.group, name.index)
        };
        let fetched = fetch(files, ancestor, state, &manifest, &old.chapters).await?;
        *self = Self {
            ancestor,
            ..Self::resume(manifest, self.groups, name.time)
        };
        match self.load_saved(files) {
            // The download matches what the cluster stored, so the fault is in the stored snapshot itself.
            Err(ReplayError::File(fault)) if fetched.contains(&fault.name) => {
                Err(ObjectError::damaged(&name.object(), fault).into())
            }
            result => result,
        }
    }

    /// Creates the state machine with the saved state, unless it exists. A file that cannot be
    /// loaded is deleted, and the replay begins again.
    pub(super) fn load_saved(&mut self, files: &mut Files<'_>) -> Result<(), ReplayError> {
        if self.machine.is_some() {
            return Ok(());
        }
        let mut machine = files.machines.machine(self.group);
        machine.hooks_mut().assign_group(self.ancestor, self.groups);
        if let Some(saved) = &self.saved
            && let Err(fault) = restore_one(files.archive, saved, &mut *machine, &mut |_| {})
        {
            // If the state machine has refused the file's content, the file itself is intact and must not be deleted.
            check_health(self.group, &*machine)?;
            *self = Self::new(self.group, self.groups);
            return Err(discard(files, fault));
        }
        self.machine = Some(machine);
        Ok(())
    }
}

fn discard(files: &mut Files<'_>, fault: Fault) -> ReplayError {
    match fault.why {
        FaultKind::Archive(error) if error.shortage().is_some() => error.into(),
        _ => (files.archive.remove_now(fault.name))
            .map_or_else(ReplayError::Disk, |()| ReplayError::File(fault)),
    }
}

/// Downloads the files of a stored snapshot that the local archive lacks, and returns their names. The
/// chapters in `known` are known to be there, and are not checked.
async fn fetch(
    files: &mut Files<'_>,
    group: u64,
    state: &ArchivedState,
    manifest: &Manifest,
    known: &[FileId],
) -> Result<Vec<Name>, ReplayError> {
    let mut lacking = Vec::new();
    for ((name, file), stored) in manifest.files().zip(files_of(state)) {
        let (owner, is_known) = match name.kind {
            FileKind::Chapter => (
                Owner::Chapter(name.number),
                known.chapter(name.number) == Some(file),
            ),
            _ => (Owner::Snapshot(state.index.to_native()), false),
        };
        match is_known || files.has(name, file) {
            true => files.report(file.length),
            false => lacking.push((name, owner, stored)),
        }
    }
    let store = files.store;
    let downloads = lacking.iter().flat_map(|&(_, owner, stored)| {
        let get = move |block: Block| block.get(store, group, owner);
        stored.rows().map(get)
    });
    let mut downloads = InOrder::new(downloads, BLOCKS_AT_ONCE);
    for &(name, _, stored) in &lacking {
        let mut writer = files.begin(name);
        for _ in 0..stored.blocks.len() {
            let block = downloads.next_result().await;
            let block = block.expect("each block has a download");
            let block = block.inspect_err(|_| writer.abandon())?;
            writer.append(&block).await?;
            writer.report(block.len() as u64);
        }
        writer.end().await?;
    }
    Ok(lacking.iter().map(|(name, ..)| *name).collect())
}
