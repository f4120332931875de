//! Changes the number of cores in the data folder of a stopped node, in steps that a crash may interrupt.
//!
//! | step | after a crash |
//! |---|---|
//! | 1. The logs are copied into `cores-N.new`. | The next start removes that folder. |
//! | 2. The description records `N`. | Whoever opens the data folder next takes the remaining steps. |
//! | 3. The archives' files are renamed into `cores-N.new`, and the old cores' folders are removed. | |
//! | 4. That folder is renamed to `cores-N.filled`, and its cores' folders move up. | |
//!
//! No snapshot, chapter or sealed segment is copied.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use net::placement::core_of;
use shard::recovery::core_change::CoreChange;
use wal::archive::Name;
use wal::archive::folder::OFFERED;
use wal::device::file::FileDevice;
use wal::{DeviceError, WalError};

use crate::config::CORES_MAX;
use crate::config::clock::SystemClock;
use crate::config::error::EngineError;
use crate::config::files::sync_dir;
use crate::runtime::core::patiently;
use crate::storage::folder::{ARCHIVE, Folder, core_dir};
use crate::storage::keys::FolderKeys;
use crate::storage::{log, uploads};
use crate::telemetry::notices::TARGET;

/// The `action` in the error for a refused or failed change of the number of cores.
pub const CHANGE_CORES: &str = "change the cores of";
/// The subfolders of a core's file archive. `OLD` holds the files of old transfers, and `SET_ASIDE` the
/// unused files that are kept for the operator.
const OLD: &str = "old";
pub(super) const SET_ASIDE: &str = "set-aside";
/// The name of an empty file that is renamed as a test, to check that two folders are on one file
/// system.
const TRIAL: &str = "trial.partial";

fn new_folder(dir: &Path, cores: u16) -> PathBuf {
    dir.join(format!("cores-{cores}.new"))
}

impl Folder {
    /// Removes the copied logs that remain if a change of the number of cores was interrupted before it
    /// took effect.
    pub(crate) fn without_abandoned_cores(self) -> Result<Self, EngineError> {
        let abandoned = (1..=CORES_MAX).map(|cores| new_folder(self.dir(), cores));
        for path in abandoned.filter(|path| path.exists()) {
            fs::remove_dir_all(&path).map_err(EngineError::file("remove", &path))?;
        }
        Ok(self)
    }
}

/// Gives the folder another number of cores. An error before step 2 leaves it as it was.
pub(crate) fn change(
    folder: Folder,
    cores: u16,
    keys: Option<&FolderKeys>,
) -> Result<(), EngineError> {
    let (dir, from, began) = (folder.dir(), folder.layout().cores, SystemClock.now());
    if from == cores {
        // Another process has made the change since the caller looked.
        return Ok(());
    }
    ::log::info!(target: TARGET, "changes from {from} to {cores} cores, and copies its logs for that");
    let new = new_folder(dir, cores);
    let copied = check_renaming(&folder, &new).and_then(|()| copy_into(&folder, &new, cores, keys));
    if let Err(error) = copied {
        // If this removal fails, the next start removes the rest.
        let _ = fs::remove_dir_all(&new);
        return Err(EngineError::file(CHANGE_CORES, dir)(error));
    }
    sync_dir(dir)?;
    folder.record_cores(cores)?;
    complete(dir, cores)?;
    let took = Duration::from_nanos(SystemClock.now().since(began));
    ::log::info!(target: TARGET, "has {cores} cores; the change took {took:.1?}");
    Ok(())
}

/// Returns the folders from which a change of cores moves files, for a node that now has `cores` cores.
fn source_folders(dir: &Path, cores: u16) -> impl Iterator<Item = PathBuf> {
    let of_core = |core| {
        let archive = core_dir(dir, core).join(ARCHIVE);
        [
            core_dir(dir, core),
            archive.join(OLD),
            archive.join(SET_ASIDE),
            archive.join(OFFERED),
            archive,
        ]
    };
    (0..cores).flat_map(of_core).filter(|path| path.exists())
}

fn not_renameable(path: &Path) -> io::Error {
    let cause = "is a link or a mount point, so its files cannot be renamed";
    io::Error::new(
        io::ErrorKind::CrossesDevices,
        format!("{} {cause}", path.display()),
    )
}

/// Fails if a symbolic link prevents moving the files of the node's `cores` current cores. It writes
/// nothing.
pub(crate) fn check_links(dir: &Path, cores: u16) -> Result<(), EngineError> {
    match source_folders(dir, cores).find(|path| path.is_symlink()) {
        Some(link) => Err(EngineError::file(CHANGE_CORES, dir)(not_renameable(&link))),
        None => Ok(()),
    }
}

/// Fails unless all files can be moved to `new` by renaming them. Only a trial reveals a second mount of
/// the same file system.
fn check_renaming(folder: &Folder, new: &Path) -> io::Result<()> {
    wal::private::create_dir_all(new)?;
    let trial = new.join(TRIAL);
    for path in source_folders(folder.dir(), folder.layout().cores) {
        wal::private::create(&trial)?;
        fs::rename(&trial, path.join(TRIAL)).map_err(|error| match error.kind() {
            io::ErrorKind::CrossesDevices => not_renameable(&path),
            _ => error,
        })?;
        fs::remove_file(path.join(TRIAL))?;
    }
    Ok(())
}

fn copy_into(folder: &Folder, new: &Path, cores: u16, keys: Option<&FolderKeys>) -> io::Result<()> {
    let targets = Vec::from_iter((0..cores).map(|core| core_dir(new, core)));
    for target in &targets {
        wal::private::create_dir_all(target.join(ARCHIVE))?;
    }
    copy_logs(folder, &targets, keys)?;
    sync(new)
}

/// Opens the log at `path` as that of this core of a stopped node.
pub(super) fn open_log(
    folder: &Folder,
    path: &Path,
    core: u16,
    keys: Option<&FolderKeys>,
) -> Result<(FileDevice, wal::Options), WalError> {
    // A new log may exceed the node's limit. The core truncates it before it accepts writes.
    let options = log::options(folder.layout(), folder.node(), core, u64::MAX, 0);
    let keys = keys.map(FolderKeys::of_log).transpose();
    let keys = keys.map_err(|_| WalError::KEY_MISSING)?;
    let open = || FileDevice::open(path, folder.layout().segment_bytes, 1, None);
    // The io_uring of a killed process holds the log's lock for a moment longer.
    let device = patiently(open, |error| *error == DeviceError::Locked)?;
    Ok((device.with_keys(keys), options))
}

/// Copies the logs durably into new ones, each in a folder of `targets`.
pub(super) fn copy_logs(
    folder: &Folder,
    targets: &[PathBuf],
    keys: Option<&FolderKeys>,
) -> io::Result<()> {
    let (layout, node) = (folder.layout(), folder.node());
    let change = CoreChange {
        node,
        groups: layout.groups,
        from: layout.cores,
        to: targets.len() as u16,
    };
    let old = &mut |core| open_log(folder, &core_dir(folder.dir(), core), core, keys);
    let created = &mut |core| open_log(folder, &targets[usize::from(core)], core, keys);
    (change.copy_logs(old, created, SystemClock.wall())).map_err(io::Error::other)?;
    for target in targets {
        // Sync every file, including the watermarks (the record of how far the log was durable). The log itself never
        // waits for the watermarks to be synced.
        entries(target)?.iter().try_for_each(|path| sync(path))?;
        sync(target)?;
    }
    Ok(())
}

/// Completes an unfinished change to this number of cores, if there is one.
pub(super) fn complete(dir: &Path, cores: u16) -> Result<(), EngineError> {
    let new = new_folder(dir, cores);
    let filled = new.with_extension("filled");
    let steps = || {
        if new.try_exists()? {
            for core in (0..CORES_MAX).filter(|core| core_dir(dir, *core).exists()) {
                dissolve_core(&core_dir(dir, core), &new, cores)?;
            }
            uploads::redistribute(dir, cores)?;
            sync(dir)?;
            fs::rename(&new, &filled)?;
            sync(dir)?;
        }
        if filled.try_exists()? {
            for core in entries(&filled)? {
                move_into(dir, &core)?;
            }
            sync(dir)?;
            fs::remove_dir(&filled)?;
            sync(dir)?;
        }
        Ok(())
    };
    steps().map_err(EngineError::file("complete the change of cores in", dir))
}

/// Moves the files of an old core's groups to their new cores in `new`, and removes its log.
fn dissolve_core(old: &Path, new: &Path, cores: u16) -> io::Result<()> {
    let archive = old.join(ARCHIVE);
    for subfolder in [OLD, SET_ASIDE, OFFERED, ""] {
        let target = |core| core_dir(new, core).join(ARCHIVE).join(subfolder);
        for path in entries(&archive.join(subfolder))? {
            if let Some(group) = group_of(&path, subfolder) {
                move_into(&target(core_of(group, cores)), &path)?;
            }
        }
        (0..cores)
            .map(target)
            .filter(|it| it.exists())
            .try_for_each(|it| sync(&it))?;
    }
    for path in entries(old)?.into_iter().chain(entries(&archive)?) {
        if is_replaced(&path) {
            fs::remove_file(&path)?;
        }
    }
    for folder in [
        archive.join(OLD),
        archive.join(SET_ASIDE),
        archive,
        old.to_owned(),
    ] {
        // The removal fails if somebody has put other files there.
        let _ = fs::remove_dir(folder);
    }
    if old.try_exists()? {
        let kept = core_dir(new, 0).join("from-earlier-cores");
        move_into(&kept, old)?;
        [kept, core_dir(new, 0)]
            .iter()
            .try_for_each(|folder| sync(folder))?;
    }
    Ok(())
}

/// Returns the group to which an entry in this subfolder of an archive belongs.
fn group_of(path: &Path, subfolder: &str) -> Option<u64> {
    let name = path.file_name()?.to_str()?;
    match subfolder {
        OLD => name.parse().ok(),
        OFFERED => name.split('.').next()?.parse().ok(),
        SET_ASIDE => Some(Name::parse(name.split_once('.')?.0)?.group),
        _ => Some(Name::parse(name)?.group),
    }
}

/// Returns whether a file belongs to the log, is unfinished, or is the list of verified chapters.
pub(super) fn is_replaced(path: &Path) -> bool {
    let name = path
        .file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default();
    matches!(name, "lock" | "marks" | "unchanged")
        || name.starts_with("segment-")
        || name.ends_with(".partial")
        || name.ends_with("unfinished")
}

/// Lists a folder, which may be missing.
pub(super) fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed?.map(|entry| Ok(entry?.path())).collect(),
    }
}

pub(super) fn move_into(folder: &Path, path: &Path) -> io::Result<()> {
    wal::private::create_dir_all(folder)?;
    fs::rename(path, folder.join(path.file_name().unwrap_or_default()))
}

pub(super) fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}
