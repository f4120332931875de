//! Finds and deletes the files that a repair set aside at least a week ago. They cannot stay, because they may hold the
//! keys of erased attachments.
//!
//! These files are the copies of cores' folders, and the snapshots that were moved out of a core's archive. Chapters
//! and manifests have no keys.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use wal::archive::{FileKind, Name};

use crate::storage::core_change::{SET_ASIDE, entries};
use crate::storage::folder::{ARCHIVE, core_dir};
use crate::storage::set_aside::copies_in;

/// How long the files are kept for the operator to examine, even if attachments are erased meanwhile.
const KEPT_SECONDS: u64 = 7 * 86_400;

/// Returns the copies and snapshots that have been kept long enough at the Unix time `now`, in seconds.
pub fn expired(data_dir: &Path, cores: u16, now: u64) -> io::Result<Vec<PathBuf>> {
    let is_old = |since: u64| since.saturating_add(KEPT_SECONDS) <= now;
    let mut found = copies_in(data_dir)?;
    found.retain(|copy| name_before(copy, '-').is_some_and(|time| time.parse().is_ok_and(is_old)));
    for core in 0..cores {
        for file in entries(&core_dir(data_dir, core).join(ARCHIVE).join(SET_ASIDE))? {
            let name = name_before(&file, '.').and_then(Name::parse);
            // The file's ctime says when it was set aside, because moving a file updates it.
            if name.is_some_and(|name| name.kind == FileKind::Snapshot)
                && u64::try_from(fs::metadata(&file)?.ctime()).is_ok_and(is_old)
            {
                found.push(file);
            }
        }
    }
    Ok(found)
}

fn name_before(path: &Path, separator: char) -> Option<&str> {
    Some(path.file_name()?.to_str()?.split_once(separator)?.0)
}

/// Deletes one of the paths that [`expired`] has returned.
pub fn delete(path: &Path) -> io::Result<()> {
    match path.is_dir() {
        true => fs::remove_dir_all(path),
        false => fs::remove_file(path),
    }
}

#[test]
fn copies_and_snapshots_expire_after_a_week_and_other_files_never() {
    let dir = tempfile::tempdir().expect("a folder");
    let aside = core_dir(dir.path(), 0).join(ARCHIVE).join(SET_ASIDE);
    fs::create_dir_all(&aside).expect("room");
    let [snapshot, _] = [FileKind::Snapshot, FileKind::Chapter].map(|kind| {
        let (group, number) = (0, 1);
        let path = aside.join(format!(
            "{}.1",
            Name {
                group,
                kind,
                number
            }
        ));
        fs::write(&path, "").expect("room");
        path
    });
    let now = fs::metadata(&snapshot).expect("it is there").ctime() as u64;
    let [copy, _] = [format!("{now}-core-000"), "my-notes".to_owned()].map(|name| {
        let path = dir.path().join("set-aside").join(name);
        fs::create_dir_all(path.join("core-000")).expect("room");
        path
    });
    let expired_after = |seconds| expired(dir.path(), 1, now + seconds).expect("it is readable");
    assert!(expired_after(KEPT_SECONDS - 1).is_empty());
    assert_eq!(expired_after(KEPT_SECONDS), [copy, snapshot]);
    for path in expired_after(KEPT_SECONDS) {
        delete(&path).expect("it is writable");
    }
    assert!(expired_after(KEPT_SECONDS).is_empty());
}
