//! Loads a group's newest valid snapshot into its state machine at startup.
//!
//! - The manifest's checksum and the snapshot's hash must match. Each chapter (an immutable file with a
//!   finished part of the state) must have its full length, and the state machine verifies its content.
//!   Chapters that were not modified since their last verification are left to the background scrub.
//! - A damaged file is reported, and the next older snapshot is tried. If none is left, the state
//!   machine stays empty.
//! - A snapshot that only lacks chapters is returned to the caller, which can fetch them from
//!   peers.
//! - If a file cannot be opened because the process lacks a resource, the startup fails, and the file
//!   does not count as damaged.
//! - Only the manifests and snapshots that are older than the loaded one are deleted. All other
//!   files stay, because they may be the last copies.
//! - Files of an unsupported version are kept. The caller decides whether the group can do without
//!   them.

use std::sync::Arc;

use raft::old_history::INDEX_FILES;
use raft::state_machine::StateMachine;
use wal::archive::{Archive, Contents, FileKind, Name};

use crate::group::chapter_list::ChapterList;
pub use crate::group::fault::{Fault, FaultKind};
use crate::group::group_files::{GroupFiles, Lent};
use crate::group::manifest::{FileId, Manifest, ManifestError};
use crate::limits;
use crate::mutants::{Mutant, is_planted};

/// The result of loading one group's files at startup.
pub(crate) struct Restored<M> {
    pub(crate) machine: M,
    pub(crate) group_files: GroupFiles,
    /// The index and the error of the newest snapshot whose format version this binary cannot read.
    pub(crate) unread: Option<(u64, Fault)>,
    /// The manifest of a snapshot that is newer than the loaded one and is valid itself, but has
    /// damaged chapters.
    pub(crate) incomplete: Option<Manifest>,
}

/// Loads the newest valid snapshot of a group into a new state machine. `files` lists the group's
/// files. Damaged ones are added to `faults`, and `has_read` is called with the numbers of bytes
/// read.
///
/// # Errors
/// Fails if a file cannot be opened because the process lacks a resource.
pub(crate) fn restore<M: StateMachine>(
    archive: &mut dyn Archive,
    files: &[Name],
    make: &mut dyn FnMut() -> M,
    faults: &mut Vec<Fault>,
    has_read: &mut dyn FnMut(u64),
) -> Result<Restored<M>, Fault> {
    let mut found = Restored {
        machine: make(),
        group_files: GroupFiles::default(),
        unread: None,
        incomplete: None,
    };
    let manifests = files.iter().filter(|name| name.kind == FileKind::Manifest);
    for name in manifests.rev() {
        let manifest = match read_manifest(archive, *name) {
            Ok(manifest) => manifest,
            Err(fault) => {
                found.pass_over(*name, fault, faults)?;
                continue;
            }
        };
        let Err(fault) = restore_one(archive, &manifest, &mut found.machine, has_read) else {
            found.group_files.chapters.clone_from(&manifest.chapters);
            found.group_files.manifest = Some(manifest);
            break;
        };
        found.pass_over(*name, fault, faults)?;
        found.machine = make();
        if fault.name.kind == FileKind::Chapter && found.unread.is_none() {
            found.incomplete.get_or_insert(manifest);
        }
    }
    let is_readable = |name: &&Name| found.unread.is_none_or(|(index, _)| name.number < index);
    for name in files.iter().filter(is_readable) {
        if let Err(fault) = sort_out(archive, *name, &mut found.group_files) {
            report(fault, faults)?;
        }
    }
    found.report_missing(faults)?;
    Ok(found)
}

impl<M> Restored<M> {
    /// Records why the snapshot with this manifest could not be loaded.
    fn pass_over(
        &mut self,
        name: Name,
        fault: Fault,
        faults: &mut Vec<Fault>,
    ) -> Result<(), Fault> {
        if fault.why.is_of_another_version() {
            self.unread.get_or_insert((name.number, fault));
        }
        report(fault, faults)
    }

    /// Reports all damaged chapters of the incomplete snapshot, and forgets that snapshot if
    /// fetching them would not complete it.
    fn report_missing(&mut self, faults: &mut Vec<Fault>) -> Result<(), Fault> {
        let Some(state) = &self.incomplete else {
            return Ok(());
        };
        let missing: Vec<Name> = self.group_files.missing(state).map(|one| one.0).collect();
        if missing.is_empty() || missing.contains(&state.snapshot_name()) {
            self.incomplete = None;
            return Ok(());
        }
        missing.into_iter().try_for_each(|name| {
            let why = match self.group_files.on_disk(name) {
                Some(_) => FaultKind::Hash,
                None => wal::archive::ArchiveError::Missing.into(),
            };
            report(Fault { name, why }, faults)
        })
    }
}

/// Adds a damaged file to `faults` unless it is already listed. A lack of resources is returned as
/// an error instead.
fn report(fault: Fault, faults: &mut Vec<Fault>) -> Result<(), Fault> {
    if fault.why.shortage().is_some() && !is_planted(Mutant::StartRemovesSnapshot) {
        return Err(fault);
    }
    if faults.iter().all(|known| known.name != fault.name) {
        faults.push(fault);
    }
    Ok(())
}

pub(crate) fn read_manifest(archive: &mut dyn Archive, name: Name) -> Result<Manifest, Fault> {
    let fault = |why| Fault { name, why };
    let contents = archive
        .open_now(name)
        .map_err(|error| fault(error.into()))?;
    let (manifest, _) =
        Manifest::parse(contents.as_ref().as_ref()).map_err(|error| fault(error.into()))?;
    if manifest.name() != name {
        return Err(fault(ManifestError::Malformed.into()));
    }
    Ok(manifest)
}

/// Verifies the snapshot of this manifest, and loads it and its chapters into the state machine.
///
/// # Errors
/// Returns an error that names the first missing or damaged file.
pub fn restore_one<M: StateMachine>(
    archive: &mut dyn Archive,
    manifest: &Manifest,
    machine: &mut M,
    has_read: &mut dyn FnMut(u64),
) -> Result<(), Fault> {
    let name = manifest.snapshot_name();
    let fault = |why| Fault { name, why };
    let snapshot = archive
        .open_reading(name, has_read)
        .map_err(|error| fault(error.into()))?;
    check_length(name, &snapshot, manifest.image)?;
    let bytes = snapshot.as_ref().as_ref();
    if FileId::of(bytes) != manifest.image {
        return Err(fault(FaultKind::Hash));
    }
    machine.begin_restore();
    for piece in bytes.chunks(limits::SNAPSHOT_PIECE_BYTES) {
        machine
            .restore_piece(piece)
            .map_err(|error| fault(error.into()))?;
        has_read(piece.len() as u64);
    }
    for (name, file) in manifest.chapter_files() {
        lend(archive, name, file, machine, has_read)?;
    }
    end_restore(machine, manifest).map_err(fault)
}

fn check_length(name: Name, contents: &Contents, file: FileId) -> Result<(), Fault> {
    let (found, expected) = (contents.as_ref().as_ref().len() as u64, file.length);
    let why = FaultKind::Length { found, expected };
    (found == expected).then_some(()).ok_or(Fault { name, why })
}

/// Opens a chapter and attaches it to a state machine that is being restored.
pub(crate) fn lend<M: StateMachine>(
    archive: &mut dyn Archive,
    name: Name,
    file: FileId,
    machine: &mut M,
    has_read: &mut dyn FnMut(u64),
) -> Result<(), Fault> {
    let fault = |why| Fault { name, why };
    let unchanged = archive.open_unchanged(name);
    let is_unchanged = unchanged.is_some();
    let contents = unchanged.map_or_else(|| archive.open_reading(name, has_read), Ok);
    let contents = contents.map_err(|error| fault(error.into()))?;
    check_length(name, &contents, file)?;
    let chapter = Arc::new(Lent(contents));
    let attached = match is_unchanged {
        true => machine.attach_unchanged(name.number, chapter.clone()),
        false => machine.attach_chapter(name.number, chapter.clone()),
    };
    if !is_unchanged || attached.is_err() {
        archive.judge(name, attached.is_ok());
    }
    attached.map_err(|error| match FaultKind::from(error) {
        // Check the hash, so that a corrupt version number is not mistaken for a newer version.
        why if why.is_of_another_version() && FileId::of(chapter.0.as_ref().as_ref()) != file => {
            fault(FaultKind::Hash)
        }
        why => fault(why),
    })
}

/// Finishes a restore, and checks that the state machine has the digest and the chapters that the
/// manifest lists.
pub(crate) fn end_restore<M: StateMachine>(
    machine: &mut M,
    manifest: &Manifest,
) -> Result<(), FaultKind> {
    machine.end_restore()?;
    let is_whole = machine.chapters() == manifest.chapters.end();
    if is_whole && machine.digest() == manifest.digest {
        Ok(())
    } else {
        Err(FaultKind::Digest)
    }
}

/// Deletes a snapshot or manifest that is older than the loaded one, hides a file of old history
/// from the archive's listing, and lists any other unused file in `strays`.
fn sort_out(archive: &mut dyn Archive, name: Name, files: &mut GroupFiles) -> Result<(), Fault> {
    let loaded = files
        .manifest
        .as_ref()
        .map(|manifest| manifest.last.index.0);
    let result = match name.kind {
        FileKind::Sealed => Ok(()),
        FileKind::Chapter if !(files.chapters.listed().0..INDEX_FILES).contains(&name.number) => {
            archive.retire_now(name)
        }
        FileKind::Chapter if name.number < files.chapters.end() => Ok(()),
        FileKind::Manifest | FileKind::Snapshot if Some(name.number) == loaded => Ok(()),
        FileKind::Manifest | FileKind::Snapshot
            if Some(name.number) < loaded || is_planted(Mutant::StartRemovesSnapshot) =>
        {
            archive.remove_now(name)
        }
        _ => {
            let contents = archive.open_now(name);
            let file = contents.map(|contents| FileId::of(contents.as_ref().as_ref()));
            // An unreadable file gets the default length and hash, which match no manifest, so it
            // is never reused.
            files.strays.insert(name, file.unwrap_or_default());
            file.map(drop)
        }
    };
    result.map_err(|error| {
        let why = error.into();
        Fault { name, why }
    })
}
