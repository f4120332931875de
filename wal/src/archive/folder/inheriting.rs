//! Passes the files of a group to the group that was split off it, and which may run on another core. The parent's core
//! makes an *offer* of the files, and the new group's core accepts it.
//!
//! ```text
//! offered/{group}.partial/   an offer that is being made
//! offered/{group}/           an offer: hard links to the parent's files, arranged as in an archive, and a manifest
//! offered/{group}.never      this node must not make an offer to the group
//! ```
//!
//! A file with several hard links is read-only, which keeps it from being truncated when one link is
//! removed.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::archive::encrypting::listed;
use crate::archive::folder::{FolderState, UNFINISHED, fault, sync_dir};
use crate::archive::{Completion, FileKind, Inheritance, Name, retired};
use crate::cipher::file::Encryptor;

/// The subfolder of an archive in which other cores offer files.
pub const OFFERED: &str = "offered";

/// The number of offers that this process has made. Cores watch this counter, so that they need not poll their folders.
static OFFERS: AtomicU64 = AtomicU64::new(0);

/// Offers a parent group's files to a newly split group, whose archive is at `to`.
pub(super) fn hand_down(
    state: &FolderState,
    to: &Path,
    manifest: Name,
    files: Option<&Inheritance>,
) -> Completion {
    let made = offer(state, to, manifest, files);
    OFFERS.fetch_add(1, Ordering::Release);
    match made {
        Ok(()) => Completion::Finished(manifest, Arc::new([])),
        Err(error) => Completion::Failed(manifest, fault(&error)),
    }
}

fn offer(
    state: &FolderState,
    to: &Path,
    manifest: Name,
    files: Option<&Inheritance>,
) -> io::Result<()> {
    let offer = offer_to(to, manifest.group);
    let (partial, never) = (
        offer.with_extension(UNFINISHED),
        offer.with_extension("never"),
    );
    crate::private::create_dir_all(to.join(OFFERED))?;
    match files {
        None => drop(crate::private::create(never)?),
        Some(_) if never.try_exists()? || offer.try_exists()? => {}
        Some(files) => {
            if partial.try_exists()? {
                fs::remove_dir_all(&partial)?;
            }
            fill(state, &partial, manifest, files)?;
            fs::rename(partial, offer)?;
        }
    }
    sync_dir(&to.join(OFFERED))?;
    sync_dir(to)
}

fn offer_to(archive: &Path, group: u64) -> PathBuf {
    archive.join(format!("{OFFERED}/{group}"))
}

fn fill(state: &FolderState, offer: &Path, manifest: Name, files: &Inheritance) -> io::Result<()> {
    let (mut all, old) = (
        listed(&state.path)?,
        retired::of_group(&state.path, files.snapshot.group),
    );
    if old.try_exists()? {
        for part in fs::read_dir(old)? {
            all.append(&mut listed(&part?.path())?);
        }
    }
    let (mut folders, mut names) = (BTreeSet::new(), BTreeSet::new());
    for (name, path) in all {
        // If a current file and a retired (unlisted) file have the same name, the current file wins.
        let inherited = files.name_of(name, manifest).filter(|_| names.insert(name));
        let link = match inherited {
            None => continue,
            Some((name, true)) => retired::path(offer, name),
            Some((name, false)) => offer.join(name.to_string()),
        };
        for folder in link
            .ancestors()
            .skip(1)
            .take_while(|one| one.starts_with(offer))
        {
            if folders.insert(folder.to_owned()) {
                crate::private::create_dir_all(folder)?;
            }
        }
        share(&path, &link)?;
    }
    let mut file = crate::private::create(offer.join(manifest.to_string()))?;
    match &state.keys {
        Some(keys) => _ = Encryptor::new(keys, manifest)?.write(&files.manifest, true, &file)?,
        None => file.write_all(&files.manifest)?,
    }
    file.sync_all()?;
    folders.iter().try_for_each(|folder| sync_dir(folder))
}

fn share(path: &Path, link: &Path) -> io::Result<()> {
    let mut permissions = fs::metadata(path)?.permissions();
    permissions.set_readonly(true);
    fs::set_permissions(path, permissions)?;
    match fs::hard_link(path, link) {
        // The two cores have their folders on different disks.
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
            fs::copy(path, link)?;
            File::open(link)?.sync_all()
        }
        linked => linked,
    }
}

/// Returns the newly split groups to which files have been offered.
///
/// `seen` holds the value that `OFFERS` had when this archive was last found to have no offer. The folder is not listed
/// again until that counter changes.
pub(super) fn heirs(archive: &Path, seen: &mut Option<u64>) -> Vec<u64> {
    let offers = Some(OFFERS.load(Ordering::Acquire));
    if *seen == offers {
        return Vec::new();
    }
    let mut groups = match fs::read_dir(archive.join(OFFERED)) {
        Ok(all) => {
            Vec::from_iter(all.filter_map(|one| one.ok()?.file_name().to_str()?.parse().ok()))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        Err(_) => return Vec::new(),
    };
    groups.sort_unstable();
    *seen = offers.filter(|_| groups.is_empty());
    groups
}

pub(super) fn inherit(archive: &Path, group: u64, accepts: bool) -> io::Result<()> {
    let offer = offer_to(archive, group);
    let (manifests, others): (Vec<_>, Vec<_>) = listed(&offer)?
        .into_iter()
        .partition(|(name, _)| name.kind == FileKind::Manifest);
    if accepts && !manifests.is_empty() {
        let (offered, own) = (
            retired::of_group(&offer, group),
            retired::of_group(archive, group),
        );
        if let Some(parent) = own.parent()
            && offered.try_exists()?
            && !own.try_exists()?
        {
            crate::private::create_dir_all(parent)?;
            fs::rename(offered, &own)?;
            sync_dir(parent)?;
        }
        for files in [others, manifests] {
            files
                .iter()
                .try_for_each(|(name, path)| fs::rename(path, archive.join(name.to_string())))?;
            sync_dir(archive)?;
        }
    } else {
        // Delete the manifest first, so that a restart after a crash cannot accept a partly deleted offer.
        manifests
            .iter()
            .try_for_each(|(_, path)| fs::remove_file(path))?;
        sync_dir(&offer)?;
    }
    fs::remove_dir_all(offer)
}
