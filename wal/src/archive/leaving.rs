//! Deletes files in small steps, so that no client's write waits behind a large deletion.
//!
//! - A file is first renamed to a temporary name, which hides it and makes the next start remove
//!   it.
//! - Once no reader has the file mapped, it is truncated from its end, slice by slice.
//! - A file that cannot be truncated is removed in one step.
//!
//! The reason is that some file systems, such as ext4 with `discard`, report freed space to the
//! device during the truncation. A device that frees twenty megabytes at once stalls for several
//! milliseconds.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::Weak;

use crate::mapping::Mapping;

/// The number of bytes that one truncation step frees.
const CUT_BYTES: u64 = 256 << 10;

/// A file that has its temporary name and is being deleted.
#[derive(Debug)]
struct DeletedFile {
    path: PathBuf,
    /// The file, opened for writing, or `None` if it could not be opened.
    file: Option<File>,
    length: u64,
    /// The file's mapping, which stays alive while the file has readers.
    readers: Weak<Mapping>,
}

/// The queue of files that one thread is deleting. Dropping the queue removes the remaining files
/// at once.
#[derive(Debug, Default)]
pub(crate) struct Departures {
    queue: VecDeque<DeletedFile>,
}

impl Departures {
    /// Queues a file for deletion. It must already have its temporary name.
    pub(crate) fn take(&mut self, path: PathBuf, readers: Weak<Mapping>) {
        let file = File::options().write(true).open(&path).ok();
        let length = file.as_ref().and_then(|file| file.metadata().ok());
        // Do not truncate a read-only file, because another group may have a hard link to it or still
        // read it.
        let length = length.filter(|metadata| !metadata.permissions().readonly());
        self.queue.push_back(DeletedFile {
            path,
            length: length.map_or(0, |metadata| metadata.len()),
            file,
            readers,
        });
    }

    /// Truncates one file by one slice, or removes what is left of it. Returns false if the queue is empty, or if every
    /// queued file still has readers.
    pub(crate) fn cut(&mut self) -> bool {
        for _ in 0..self.queue.len() {
            let Some(mut leaving) = self.queue.pop_front() else {
                break;
            };
            if leaving.readers.strong_count() > 0 {
                self.queue.push_back(leaving);
                continue;
            }
            if leaving.shorten() {
                self.queue.push_front(leaving);
            } else {
                // If the removal fails, the next start removes the file.
                let _ = fs::remove_file(&leaving.path);
            }
            return true;
        }
        false
    }
}

impl DeletedFile {
    /// Truncates the file by one slice. Returns false if the rest should be removed in one step.
    fn shorten(&mut self) -> bool {
        let Some(file) = self.file.as_ref().filter(|_| self.length > CUT_BYTES) else {
            return false;
        };
        self.length -= CUT_BYTES;
        file.set_len(self.length).is_ok()
    }
}

impl Drop for Departures {
    fn drop(&mut self) {
        for leaving in self.queue.drain(..) {
            // Readers keep their mappings. If the removal fails, the next start removes the file.
            let _ = fs::remove_file(&leaving.path);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::mapping::map;

    #[test]
    fn a_file_shrinks_slice_by_slice_and_not_while_it_is_read() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("going");
        fs::write(&path, vec![7; 3 * CUT_BYTES as usize + 5]).expect("room");
        let file = File::open(&path).expect("there");
        let map = Arc::new(map(&file).expect("a mapping"));
        let mut departures = Departures::default();
        departures.take(path.clone(), Arc::downgrade(&map));
        let length = || fs::metadata(&path).map(|metadata| metadata.len()).ok();
        assert!(!departures.cut(), "it is read");
        assert_eq!(length(), Some(3 * CUT_BYTES + 5));
        assert_eq!((*map).as_ref().last(), Some(&7));
        drop(map);
        for left in [2, 1, 0] {
            assert!(departures.cut());
            assert_eq!(length(), Some(left * CUT_BYTES + 5));
        }
        assert!(departures.cut());
        assert_eq!(length(), None);
        assert!(departures.queue.is_empty());
    }

    #[test]
    fn what_is_left_at_the_end_goes_whole() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("going");
        fs::write(&path, vec![7; 3 * CUT_BYTES as usize]).expect("room");
        let mut departures = Departures::default();
        departures.take(path.clone(), Weak::new());
        departures.take(folder.path().join("never there"), Weak::new());
        assert!(departures.cut());
        drop(departures);
        assert!(!path.exists());
    }
}
