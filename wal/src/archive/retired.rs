//! The paths of an archive's retired files, which are old files that listings leave out. They are
//! spread over subfolders.
//!
//! ```text
//! old/{group}/{number / 65,536 in hexadecimal}/{name}
//! ```

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use crate::archive::Name;

const FOLDER: &str = "old";

/// Returns the path that a retired file has in an archive's folder.
#[must_use]
pub fn path(folder: &Path, name: Name) -> PathBuf {
    let part = name.number >> 16;
    of_group(folder, name.group).join(format!("{part:012x}/{name}"))
}

/// Returns the folder that has all retired files of a group.
pub(super) fn of_group(folder: &Path, group: u64) -> PathBuf {
    folder.join(format!("{FOLDER}/{group}"))
}

/// Returns the path of a file that is either listed or retired.
#[must_use]
pub fn find(folder: &Path, name: Name) -> PathBuf {
    let listed = folder.join(name.to_string());
    let retired = path(folder, name);
    if listed.exists() || !retired.exists() {
        listed
    } else {
        retired
    }
}

/// Returns the subfolders that hold the retired files of an archive.
///
/// # Errors
/// Fails if a folder exists and cannot be read.
pub fn folders(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let (old, mut found) = (folder.join(FOLDER), Vec::new());
    if old.try_exists()? {
        for group in fs::read_dir(old)? {
            for part in fs::read_dir(group?.path())? {
                found.push(part?.path());
            }
        }
    }
    found.sort_unstable();
    Ok(found)
}

/// Moves a listed file into its subfolder for retired files. After a crash it is in one of the two
/// folders.
pub(super) fn retire(folder: &Path, name: Name) -> io::Result<()> {
    let (from, to) = (folder.join(name.to_string()), path(folder, name));
    if let Some(part) = to.parent().filter(|part| !part.is_dir() && from.exists()) {
        crate::private::create_dir_all(part)?;
        for created in part.ancestors().take(4) {
            File::open(created)?.sync_all()?;
        }
    }
    fs::rename(from, to)
}

/// Removes a file's subfolder if it is empty.
pub(super) fn tidy(folder: &Path, name: Name) {
    // The removal fails while the subfolder has other files.
    let _ = path(folder, name).parent().map(fs::remove_dir);
}
