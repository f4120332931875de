//! Lists a store that is a folder in the order of its names, as a bucket does.
//!
//! The walk enters only the directories that can hold the next names, and stops when the listing is
//! full.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};

use rustix::fs::{AtFlags, Dir, FileType, statat};

use super::files::{existing, open_directory, size_and_time};
use crate::limits::LIST_MAX;
use crate::store::Listed;

/// The files that a listing shows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    Objects,
    /// The temporary files, which a writer leaves behind if it is killed.
    Unfinished,
}

/// Returns the files below a directory whose names sort after `after`. It returns up to one file beyond the listing's
/// limit, which shows that more follow. It calls `progress` for every entry.
pub(super) fn list(
    root: BorrowedFd<'_>,
    directory: &str,
    after: &str,
    wanted: Wanted,
    progress: &dyn Fn(),
) -> io::Result<Vec<Listed>> {
    let mut walk = Walk {
        after,
        wanted,
        progress,
        found: Vec::new(),
    };
    match directory {
        "" => walk.enter(root, ".", "")?,
        _ => walk.enter(root, directory, &format!("{directory}/"))?,
    }
    Ok(walk.found)
}

struct Walk<'a> {
    after: &'a str,
    wanted: Wanted,
    progress: &'a dyn Fn(),
    found: Vec<Listed>,
}

impl Walk<'_> {
    /// Adds the objects in a directory. `prefix` is the directory's name in the store, with a trailing slash.
    fn enter(&mut self, parent: BorrowedFd<'_>, path: &str, prefix: &str) -> io::Result<()> {
        let Some(directory) = existing(open_directory(parent, path))? else {
            return Ok(());
        };
        for name in self.names_in(directory.as_fd(), prefix)? {
            let file = &name[prefix.len()..];
            (self.progress)();
            if self.found.len() > LIST_MAX {
                break;
            } else if name.ends_with('/') {
                self.enter(directory.as_fd(), file, &name)?;
            } else if let Some(stat) = existing(statat(&directory, file, AtFlags::empty()))?
                && let Ok((bytes, written)) = size_and_time(&stat)
            {
                self.found.push(Listed {
                    name,
                    bytes,
                    written,
                });
            }
        }
        Ok(())
    }

    /// Returns the sorted names of the wanted entries. A directory's name ends with a slash.
    fn names_in(&self, directory: BorrowedFd<'_>, prefix: &str) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in existing(Dir::read_from(directory))?.into_iter().flatten() {
            (self.progress)();
            let entry = entry?;
            let file = entry.file_name().to_str().unwrap_or(".");
            // The root of a file system has a `lost+found` that only its administrator may enter.
            if matches!(file, "." | ".." | "lost+found") {
                continue;
            }
            let kind = match entry.file_type() {
                FileType::Symlink | FileType::Unknown => statat(directory, file, AtFlags::empty())
                    .map_or(FileType::Unknown, |it| FileType::from_raw_mode(it.st_mode)),
                kind => kind,
            };
            let is_directory = kind == FileType::Directory;
            let name = [prefix, file, if is_directory { "/" } else { "" }].concat();
            let is_wanted = match is_directory {
                true => name.as_str() > self.after || self.after.starts_with(&name),
                false => {
                    name.as_str() > self.after
                        && is_unfinished(file) == (self.wanted == Wanted::Unfinished)
                }
            };
            names.extend(is_wanted.then_some(name));
        }
        names.sort_unstable();
        Ok(names)
    }
}

/// Returns whether a file is one that is still being written, such as `name#1`.
pub(super) fn is_unfinished(file: &str) -> bool {
    let suffix = file.split_once('#').map_or("", |(_, suffix)| suffix);
    !suffix.is_empty() && suffix.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn names(root: &Path, after: &str) -> io::Result<Vec<String>> {
        let found = list(
            std::fs::File::open(root)?.as_fd(),
            "m",
            after,
            Wanted::Objects,
            &|| {},
        )?;
        Ok(found.into_iter().map(|listed| listed.name).collect())
    }

    fn create(root: &Path, name: &str) {
        let path = root.join("m").join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, b"").unwrap();
    }

    #[test]
    fn a_folder_is_listed_in_the_order_of_whole_names() {
        let root = tempfile::tempdir().unwrap();
        for name in ["a0", "a/z", "a/b/c", "a-", "a/y#1"] {
            create(root.path(), name);
        }
        let all = ["m/a-", "m/a/b/c", "m/a/z", "m/a0"];
        assert_eq!(names(root.path(), "").unwrap(), all);
        for (nth, after) in all.iter().enumerate() {
            assert_eq!(names(root.path(), after).unwrap(), all[nth + 1..]);
        }
        assert!(names(&root.path().join("m/a"), "").unwrap().is_empty());
    }

    #[test]
    fn a_listing_enters_no_directory_before_its_start_or_after_its_end() {
        let root = tempfile::tempdir().unwrap();
        for nth in 0..=LIST_MAX {
            create(root.path(), &format!("2/{nth:04}"));
        }
        // Each of these directories contains a symbolic link loop, so a listing that enters the
        // directory fails.
        for hour in ["m/1", "m/3"] {
            std::fs::create_dir(root.path().join(hour)).unwrap();
            std::os::unix::fs::symlink("loop", root.path().join(hour).join("loop")).unwrap();
        }
        assert_eq!(names(root.path(), "m/2").unwrap().len(), LIST_MAX + 1);
        assert!(names(root.path(), "").is_err() && names(root.path(), "m/2/0000").is_err());
    }
}
