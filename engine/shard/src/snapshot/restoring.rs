//! Before the first turn: loads a group's newest sound state into its state machine, and removes unneeded files.
//!
//! - A manifest's checksum and a snapshot's hash must be right. A chapter must have its full length; the state machine
//!   verifies the rest. Chapters that were not written to since their last verification are read later, by the scrub
//!   (`chapter_scrub.rs`).
//! - Damaged files are reported, and the next older state is tried. Without one the state machine is empty.
//! - Files of an unsupported version are kept: opening the shard decides whether the group can do without them.
//! - Sealed segments belong to no manifest and are kept.
//! - Chapters without a manifest are kept: they follow the snapshot, or belong to an interrupted installation.

use std::sync::Arc;

use raft::state_machine::StateMachine;
use wal::archive::{Archive, Contents, FileKind, Name};

pub use crate::group::fault::{Fault, FaultKind};
use crate::group::group_files::{GroupFiles, Lent};
use crate::group::manifest::{FileId, Manifest, ManifestError, manifest_name};
use crate::limits;

/// What was found of one group.
pub(crate) struct Restored<M> {
    pub(crate) machine: M,
    pub(crate) group_files: GroupFiles,
    /// The newest state that another program wrote, in a version that this one does not read: its index.
    pub(crate) unread: Option<(u64, Fault)>,
}

/// Loads the newest sound state of a group into a state machine. `files` are the group's, `faults` gets the errors, and
/// `has_read` is called with the number of bytes read.
pub(crate) fn restore<M: StateMachine>(
    archive: &mut dyn Archive,
    (group, files): (u64, &[(Name, u64)]),
    make: &mut dyn FnMut() -> M,
    faults: &mut Vec<Fault>,
    has_read: &mut dyn FnMut(u64),
) -> Restored<M> {
    let mut group_files = GroupFiles::default();
    let (mut machine, mut unread) = (make(), None);
    let manifests = files
        .iter()
        .filter(|(name, _)| name.kind == FileKind::Manifest);
    for (name, _) in manifests.rev() {
        let restored = read_manifest(archive, *name).and_then(|manifest| {
            restore_one(archive, &manifest, &mut machine, has_read).map(|()| manifest)
        });
        match restored {
            Ok(manifest) => {
                group_files.chapters.clone_from(&manifest.chapters);
                group_files.manifest = Some(manifest);
                break;
            }
            Err(fault) => {
                if fault.why.is_of_another_version() {
                    unread.get_or_insert((name.number, fault));
                }
                faults.push(fault);
                machine = make();
            }
        }
    }
    let files = files.iter().copied();
    let files: Vec<(Name, u64)> = files
        .filter(|(name, _)| unread.is_none_or(|(index, _)| name.number < index))
        .collect();
    sweep(archive, group, &files, &mut group_files, faults);
    Restored {
        machine,
        group_files,
        unread,
    }
}

fn read_manifest(archive: &mut dyn Archive, name: Name) -> Result<Manifest, Fault> {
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

/// Puts a state into a machine.
pub(crate) fn restore_one<M: StateMachine>(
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
        lend(archive, (name, file), machine, has_read)?;
    }
    end_restore(machine, manifest).map_err(fault)
}

fn check_length(name: Name, contents: &Contents, file: FileId) -> Result<(), Fault> {
    let (found, expected) = (contents.as_ref().as_ref().len() as u64, file.length);
    let why = FaultKind::Length { found, expected };
    (found == expected).then_some(()).ok_or(Fault { name, why })
}

/// Lends a chapter to a machine that is restored.
pub(crate) fn lend<M: StateMachine>(
    archive: &mut dyn Archive,
    (name, file): (Name, FileId),
    machine: &mut M,
    has_read: &mut dyn FnMut(u64),
) -> Result<(), Fault> {
    let fault = |why| Fault { name, why };
    if let Some(contents) = archive.open_unchanged(name) {
        check_length(name, &contents, file)?;
        let attached = machine.attach_unchanged(name.number, Arc::new(Lent(contents)));
        if attached.is_err() {
            archive.judge(name, false);
        }
        return attached.map_err(|error| fault(error.into()));
    }
    let contents = archive
        .open_reading(name, has_read)
        .map_err(|error| fault(error.into()))?;
    check_length(name, &contents, file)?;
    let attached = machine.attach_chapter(name.number, Arc::new(Lent(contents)));
    archive.judge(name, attached.is_ok());
    attached.map_err(|error| fault(error.into()))
}

/// After all pieces: checks that the result is the manifest's state.
pub(crate) fn end_restore<M: StateMachine>(
    machine: &mut M,
    manifest: &Manifest,
) -> Result<(), FaultKind> {
    machine.end_restore()?;
    let is_whole = machine.chapters() == manifest.chapters.len() as u64;
    if is_whole && machine.digest() == manifest.digest {
        Ok(())
    } else {
        Err(FaultKind::Digest)
    }
}

/// Removes files that the chosen state does not name, except chapters.
fn sweep(
    archive: &mut dyn Archive,
    group: u64,
    files: &[(Name, u64)],
    group_files: &mut GroupFiles,
    faults: &mut Vec<Fault>,
) {
    let manifest = group_files.manifest.as_ref();
    let is_needed = |name: &Name| {
        name.kind == FileKind::Sealed
            || manifest.is_some_and(|manifest| {
                *name == manifest_name(group, manifest.last.index)
                    || manifest.files().any(|(needed, _)| needed == *name)
            })
    };
    let mut strays = Vec::new();
    for (name, _) in files.iter().filter(|(name, _)| !is_needed(name)) {
        let result = if name.kind == FileKind::Chapter {
            let hashed = archive
                .open_now(*name)
                .map(|contents| FileId::of(contents.as_ref().as_ref()));
            hashed.map(|file| strays.push((*name, file)))
        } else {
            archive.remove_now(*name)
        };
        if let Err(error) = result {
            let why = error.into();
            faults.push(Fault { name: *name, why });
        }
    }
    group_files.strays.extend(strays);
}
