//! Loads a group's newest valid snapshot into its state machine at startup.
//!
//! - The manifest's checksum must match, and so must the hashes of the snapshot and of each chapter (an
//!   immutable file with a finished part of the state). The state machine gets the very bytes that were
//!   hashed.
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

use machine::old_history::INDEX_FILES;
use machine::state_machine::StateMachine;
use wal::archive::{Archive, Contents, FileKind, Name};
use xxhash_rust::xxh3::Xxh3;

use crate::group::chapter_list::ChapterList;
pub use crate::group::fault::{Fault, FaultKind};
use crate::group::group_files::{GroupFiles, Lent};
use crate::group::manifest::{FileId, Manifest, ManifestError, chapter_name};
use crate::limits;
use crate::mutants::{Mutant, is_planted};

/// The result of loading one group's files at startup.
pub(crate) struct Restored {
    pub(crate) machine: Box<dyn StateMachine>,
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
pub(crate) fn restore(
    archive: &mut dyn Archive,
    files: &[Name],
    make: &mut dyn FnMut() -> Box<dyn StateMachine>,
    faults: &mut Vec<Fault>,
    has_read: &mut dyn FnMut(u64),
) -> Result<Restored, Fault> {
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
        if found.machine.hooks().health.failure().is_some() {
            // The files may be intact. The caller aborts the startup.
            return Ok(found);
        }
        found.pass_over(*name, fault, faults)?;
        found.machine = make();
        if fault.name.kind == FileKind::Chapter && found.unread.is_none() {
            found.incomplete.get_or_insert(manifest);
        }
    }
    let is_readable = |name: &&Name| found.unread.is_none_or(|(index, _)| name.number < index);
    for name in files.iter().filter(is_readable) {
        let chapters = found.incomplete.as_ref().map(|manifest| &manifest.chapters);
        let listed = chapters.and_then(|chapters| chapters.chapter(name.number));
        let sorted = (listed.filter(|_| name.kind == FileKind::Chapter))
            .map_or(Ok(()), |file| refuse_longer(archive, *name, file))
            .and_then(|()| sort_out(archive, *name, &mut found.group_files));
        if let Err(fault) = sorted {
            report(fault, faults)?;
        }
    }
    found.report_missing(faults)?;
    Ok(found)
}

impl Restored {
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
pub fn restore_one(
    archive: &mut dyn Archive,
    manifest: &Manifest,
    machine: &mut dyn StateMachine,
    has_read: &mut dyn FnMut(u64),
) -> Result<(), Fault> {
    let name = manifest.snapshot_name();
    let fault = |why| Fault { name, why };
    let snapshot = archive
        .open_reading(name, has_read)
        .map_err(|error| fault(error.into()))?;
    // Verify first, because the state machine might mistake a damaged snapshot for one of another format version.
    verify(name, &snapshot, manifest.image)?;
    machine.begin_restore();
    let mut loading = Loading::default();
    while !loading.step(archive, manifest, &snapshot, machine, has_read)? {}
    Ok(())
}

/// The progress of loading a snapshot and its chapters into a state machine whose restore has begun.
#[derive(Default)]
pub(crate) struct Loading {
    /// The number of snapshot bytes that were passed to the state machine so far. `hasher` has their running hash.
    offset: usize,
    hasher: Xxh3,
    /// The number of chapters that were attached.
    chapters: u64,
}

impl Loading {
    /// Loads one piece of the snapshot or one chapter. Returns true if the restore is finished.
    pub(crate) fn step(
        &mut self,
        archive: &mut dyn Archive,
        manifest: &Manifest,
        snapshot: &Contents,
        machine: &mut dyn StateMachine,
        has_read: &mut dyn FnMut(u64),
    ) -> Result<bool, Fault> {
        let name = manifest.snapshot_name();
        let fault = |why| Fault { name, why };
        let rest = &snapshot.as_ref().as_ref()[self.offset..];
        if !rest.is_empty() {
            // Each access to a mapped file may read the disk again, so the piece is copied.
            let piece = rest[..rest.len().min(limits::SNAPSHOT_PIECE_BYTES)].to_vec();
            self.hasher.update(&piece);
            self.offset += piece.len();
            has_read(piece.len() as u64);
            if let Err(error) = machine.restore_piece(&piece) {
                verify(name, snapshot, manifest.image)?;
                return Err(fault(error.into()));
            }
            return Ok(false);
        }
        if self.hasher.digest128() != manifest.image.hash {
            return Err(fault(FaultKind::Hash));
        }
        let number = manifest.chapters.listed().0 + self.chapters;
        let Some(file) = manifest.chapters.chapter(number) else {
            return end_restore(machine, manifest).map(|()| true).map_err(fault);
        };
        self.chapters += 1;
        let name = chapter_name(manifest.group, number);
        lend(archive, name, file, machine, has_read).map(|()| false)
    }
}

fn verify(name: Name, contents: &Contents, file: FileId) -> Result<(), Fault> {
    let bytes = contents.as_ref().as_ref();
    let (found, expected) = (bytes.len() as u64, file.length);
    let why = if found != expected {
        FaultKind::Length { found, expected }
    } else if FileId::of(bytes) != file {
        FaultKind::Hash
    } else {
        return Ok(());
    };
    Err(Fault { name, why })
}

/// Fails if a chapter is longer than its manifest says. Opening it would read all of it, however long it is.
fn refuse_longer(archive: &dyn Archive, name: Name, file: FileId) -> Result<(), Fault> {
    let expected = file.length;
    match archive.length_now(name) {
        Some(found) if found > expected => {
            let why = FaultKind::Length { found, expected };
            Err(Fault { name, why })
        }
        _ => Ok(()),
    }
}

/// Reads and verifies a chapter, and attaches it to a state machine that is being restored.
fn lend(
    archive: &mut dyn Archive,
    name: Name,
    file: FileId,
    machine: &mut dyn StateMachine,
    has_read: &mut dyn FnMut(u64),
) -> Result<(), Fault> {
    let fault = |why| Fault { name, why };
    refuse_longer(archive, name, file)?;
    let contents = archive.open_reading(name, has_read);
    let contents = contents.map_err(|error| fault(error.into()))?;
    verify(name, &contents, file)?;
    let attached = machine.attach_chapter(name.number, Arc::new(Lent(contents)));
    attached.map_err(|error| fault(error.into()))
}

/// Finishes a restore, and checks that the state machine has the digest and the chapters that the
/// manifest lists.
fn end_restore(machine: &mut dyn StateMachine, manifest: &Manifest) -> Result<(), FaultKind> {
    machine.end_restore()?;
    let is_whole = machine.chapters() == manifest.chapters.end();
    if is_whole && machine.digest() == manifest.digest {
        Ok(())
    } else {
        Err(FaultKind::Digest)
    }
}

/// Handles one unused file. A snapshot or manifest that is older than the loaded one is deleted. A file of old history
/// is hidden from the archive's listing. Any other file is added to `strays`.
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
