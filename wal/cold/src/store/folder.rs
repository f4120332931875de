//! Lists a store that is a folder in the order of its names, as a bucket does.
//!
//! `object_store` walks the whole tree for every listing. This walk enters only the directories that
//! can hold the next names, and stops when the listing is full.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::UNIX_EPOCH;

use super::Listed;
use crate::limits::LIST_MAX;

/// The prefix below which the backup uses each directory for only an hour.
const HOURLY: &str = "v2/moments/";

/// Adds the objects in a directory whose names sort after `after`, until `found` has more than one
/// listing holds. `prefix` is the directory's name in the store, with a slash at its end.
pub(super) fn list(
    directory: &Path,
    prefix: &str,
    after: &str,
    found: &mut Vec<Listed>,
) -> io::Result<()> {
    let mut names = Vec::new();
    for entry in existing(std::fs::read_dir(directory))?
        .into_iter()
        .flatten()
    {
        let entry = entry?;
        let (Ok(file), Some(kind)) = (
            entry.file_name().into_string(),
            existing(entry.file_type())?,
        ) else {
            continue;
        };
        let is_directory = kind.is_dir() || (kind.is_symlink() && entry.path().is_dir());
        let name = [prefix, &file, if is_directory { "/" } else { "" }].concat();
        let is_wanted = match is_directory {
            true => name.as_str() > after || after.starts_with(&name),
            false => name.as_str() > after && !is_unfinished(&file),
        };
        names.extend(is_wanted.then_some(name));
    }
    names.sort_unstable();
    for name in names {
        let path = directory.join(&name[prefix.len()..]);
        if found.len() > LIST_MAX {
            break;
        } else if name.ends_with('/') {
            list(&path, &name, after, found)?;
        } else if let Some(file) = existing(path.metadata())?.filter(std::fs::Metadata::is_file) {
            let written = file.modified()?.duration_since(UNIX_EPOCH);
            let (bytes, written) = (file.len(), written.map_or(0, |since| since.as_secs()));
            found.push(Listed {
                name,
                bytes,
                written,
            });
        }
    }
    Ok(())
}

/// Removes the directory of a deleted object if it has become empty and is not used again, so that
/// listings need not enter it.
pub(super) fn tidy(name: &str, file: &Path) {
    if let Some(directory) = file.parent().filter(|_| name.starts_with(HOURLY)) {
        // This fails as long as the directory has other objects.
        let _ = std::fs::remove_dir(directory);
    }
}

/// Returns whether a file is one that `object_store` is still writing, such as `name#1`.
fn is_unfinished(file: &str) -> bool {
    let suffix = file.split_once('#').map_or("", |(_, suffix)| suffix);
    !suffix.is_empty() && suffix.bytes().all(|byte| byte.is_ascii_digit())
}

/// Turns the error for something that never existed, or was deleted meanwhile, into `None`.
fn existing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(root: &Path, after: &str) -> io::Result<Vec<String>> {
        let mut found = Vec::new();
        list(root, "m/", after, &mut found)?;
        Ok(found.into_iter().map(|listed| listed.name).collect())
    }

    fn create(root: &Path, name: &str) {
        let path = root.join(name);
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
        assert!(names(&root.path().join("absent"), "").unwrap().is_empty());
    }

    #[test]
    fn a_listing_enters_no_directory_before_its_start_or_after_its_end() {
        let root = tempfile::tempdir().unwrap();
        for nth in 0..=LIST_MAX {
            create(root.path(), &format!("2/{nth:04}"));
        }
        // Each of these directories has a link to itself, so a listing that enters it fails.
        for hour in ["1", "3"] {
            std::fs::create_dir(root.path().join(hour)).unwrap();
            std::os::unix::fs::symlink("loop", root.path().join(hour).join("loop")).unwrap();
        }
        assert_eq!(names(root.path(), "m/2").unwrap().len(), LIST_MAX + 1);
        assert!(names(root.path(), "").is_err() && names(root.path(), "m/2/0000").is_err());
    }
}
