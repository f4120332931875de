//! Saves a copy of a core's folder before data in it is discarded because an operator has accepted a
//! loss.
//!
//! ```text
//! DIR/set-aside/1798164334-core-000/
//!   quorate.toml ..   the small files of the data folder, so that `quorate debug inspect` can read the copy
//!   core-000/         the log, copied, and the archive, whose immutable files are hard links
//! ```
//!
//! A copy has the extension `partial` until it is complete and durable. Only its
//! [expiry](super::set_aside_expiry) removes a complete one.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::storage::core_change::entries;
use crate::storage::folder::ARCHIVE;

/// The name of the folder of copies within the data folder.
const FOLDER: &str = "set-aside";

/// Returns the paths of the complete copies within a data folder.
pub(crate) fn copies_in(data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut copies = entries(&data_dir.join(FOLDER))?;
    copies.retain(|copy| copy.extension().is_none());
    copies.sort_unstable();
    Ok(copies)
}

/// Removes the copies that a crash has interrupted.
pub(crate) fn remove_partial_copies(data_dir: &Path) -> io::Result<()> {
    let all = entries(&data_dir.join(FOLDER))?.into_iter();
    all.filter(|copy| copy.extension().is_some_and(|it| it == "partial"))
        .try_for_each(|copy| remove_partial(&copy))
}

/// Copies a core's folder, and returns the path of the copy. The core's thread waits meanwhile. `seconds` is the time
/// since the Unix epoch.
pub(crate) fn set_aside(core_dir: &Path, seconds: u64) -> io::Result<PathBuf> {
    let (Some(data_dir), Some(core)) = (core_dir.parent(), core_dir.file_name()) else {
        return Err(ErrorKind::InvalidInput.into());
    };
    let copies = data_dir.join(FOLDER);
    let partial = copies.join(core).with_extension("partial");
    let mut names = (seconds..).map(|seconds| copies.join(format!("{seconds}-{}", core.display())));
    let complete = names.find(|path| !path.exists());
    let complete = complete.ok_or(ErrorKind::AlreadyExists)?;
    remove_partial(&partial)?;
    let filled = copy_files(
        &core_dir.join(ARCHIVE),
        &partial.join(core).join(ARCHIVE),
        link,
    )
    .and_then(|()| copy_files(core_dir, &partial.join(core), copy))
    .and_then(|()| copy_files(data_dir, &partial, copy));
    if let Err(error) = filled {
        // Remove the incomplete copy, which could otherwise keep the disk full.
        remove_partial(&partial)?;
        return Err(error);
    }
    fs::rename(&partial, &complete)?;
    File::open(&copies)?.sync_all()?;
    File::open(data_dir)?.sync_all()?;
    Ok(complete)
}

fn remove_partial(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

/// Transfers the files of one folder, without its subfolders, into a new durable folder.
fn copy_files(
    from: &Path,
    to: &Path,
    transfer: fn(&Path, &Path) -> io::Result<()>,
) -> io::Result<()> {
    wal::private::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let path = entry?.path();
        let Some(name) = path.file_name().filter(|_| path.is_file()) else {
            continue;
        };
        match transfer(&path, &to.join(name)) {
            // Skip a file that has vanished, because the archive's threads still rename and remove the
            // files of other groups.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            result => result?,
        }
    }
    File::open(to)?.sync_all()
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    fs::copy(from, to)?;
    File::open(to)?.sync_all()
}

/// Links an immutable file, or copies it if the target is on another disk.
fn link(from: &Path, to: &Path) -> io::Result<()> {
    fs::hard_link(from, to).or_else(|_| copy(from, to))
}

#[test]
fn a_copy_keeps_its_bytes_and_never_replaces_an_earlier_one() {
    let dir = tempfile::tempdir().expect("a folder");
    let core = dir.path().join("core-000");
    fs::create_dir_all(core.join(ARCHIVE)).expect("a writable folder");
    let files = [
        "quorate.toml",
        "core-000/segment",
        "core-000/archive/chapter",
    ];
    for file in files {
        fs::write(dir.path().join(file), file).expect("a writable folder");
    }
    let first = set_aside(&core, 7).expect("there is space");
    fs::write(core.join("segment"), "overwritten").expect("it is there");
    fs::remove_file(core.join("archive/chapter")).expect("it is there");
    let second = set_aside(&core, 7).expect("there is space");
    assert_ne!(first, second);
    for file in files {
        assert_eq!(
            fs::read_to_string(first.join(file)).expect("it was kept"),
            file
        );
    }
}
