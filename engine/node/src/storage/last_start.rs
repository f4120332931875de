//! The file `last-start` in a data folder, which tells whether the folder is a copy, and whether its node ran while it
//! was copied.
//!
//! The file contains its own inode number and creation time, so in a copy they no longer match. To preserve them, the
//! file is always overwritten in place.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::config::clock::SystemClock;
use crate::config::text;
use crate::storage::folder::noted;
use crate::storage::single_start::identity;
use crate::telemetry::notices::TARGET;

const NAME: &str = "last-start";
const BYTES_MAX: u64 = 256;

struct Record {
    is_original: bool,
    since_ns: u64,
    is_running: bool,
}

/// Returns the folder's record, or `None` if it is missing or damaged.
fn read(dir: &Path) -> Option<Record> {
    let path = dir.join(NAME);
    let text = text::read(&path, BYTES_MAX).ok()?;
    let recorded: String = noted(&text, "file ")?;
    let own = identity(&File::open(&path).ok()?).ok()?;
    // Some file systems without creation times change their inode numbers when they are mounted.
    let is_timeless = |identity: &str| identity.ends_with(" 0");
    let own = own.trim_end();
    Some(Record {
        is_original: recorded == own || is_timeless(&recorded) && is_timeless(own),
        since_ns: noted(&text, "since ")?,
        is_running: noted(&text, "running ")?,
    })
}

/// Returns whether the folder is a copy that was made while the original's node had not been stopped.
pub(crate) fn was_copied_in_use(dir: &Path) -> bool {
    read(dir).is_some_and(|record| record.is_running && !record.is_original)
}

/// Marks a locked folder as that of a running node, until it is dropped.
#[derive(Debug)]
pub(crate) struct LastStart {
    dir: PathBuf,
    /// The time of the first start since the folder was formatted or copied.
    since_ns: u64,
}

impl LastStart {
    pub(crate) fn record(dir: &Path) -> Self {
        let own = read(dir).filter(|record| record.is_original);
        let start = Self {
            dir: dir.to_owned(),
            since_ns: own.map_or_else(|| SystemClock.wall(), |record| record.since_ns),
        };
        start.save(true);
        start
    }

    /// Returns the nanoseconds since the first start after the folder was formatted or replaced by a copy.
    pub(crate) fn age_ns(&self) -> u64 {
        SystemClock.wall().saturating_sub(self.since_ns)
    }

    /// Overwrites the record. A failure must not stop the node, which may have to start on a full disk.
    fn save(&self, is_running: bool) {
        let (path, since) = (self.dir.join(NAME), self.since_ns);
        let write = || -> io::Result<()> {
            let mut file = wal::private::options().open(&path)?;
            let own = identity(&file)?;
            let text = format!("file {own}since {since}\nrunning {is_running}\n");
            file.write_all(text.as_bytes())?;
            file.set_len(text.len() as u64)?;
            file.sync_all()
        };
        if let Err(error) = write() {
            log::warn!(target: TARGET, "cannot write {}: {error}", path.display());
        }
    }
}

impl Drop for LastStart {
    fn drop(&mut self) {
        self.save(false);
    }
}
