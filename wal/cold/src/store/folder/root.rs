//! Opens the folder of a store, and detects if the path now leads to an empty mount point or to another store.
//!
//! The objects `owner` and `identity` identify the store. They are remembered when they are first seen, and compared
//! for every task. If only `owner` is lost, the other objects show that the folder is not an empty mount point, so
//! `owner` may be created again.

use std::io::{self, ErrorKind};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::{Once, OnceLock};

use bytes::Bytes;
use rustix::fs::{AtFlags, CWD, Mode, fchmod, fstat, statat};
use xxhash_rust::xxh3::xxh3_64;

use super::files::{self, existing};
use crate::store::{IDENTITY, OWNER, Task};

/// The number of bytes of `owner` and `identity` that are compared.
const COMPARED_BYTES: u64 = 4_096;

pub(super) struct Root {
    path: PathBuf,
    owner: OnceLock<Bytes>,
    identity: OnceLock<Bytes>,
    closed: Once,
}

impl Root {
    pub(super) const fn new(path: PathBuf) -> Self {
        Self {
            path,
            owner: OnceLock::new(),
            identity: OnceLock::new(),
            closed: Once::new(),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Opens the folder in which a task may run. Returns `None` for a new store that has no folder
    /// yet, unless the task creates an object.
    pub(super) fn open_for(&self, task: &Task) -> io::Result<Option<OwnedFd>> {
        let is_known = self.owner.get().or(self.identity.get()).is_some();
        let root = match existing(files::open_directory(CWD, &self.path))? {
            Some(root) => root,
            None if is_known => return Err(away("the folder is gone")),
            None if matches!(task, Task::Create { .. }) => make(&self.path)?,
            None => return Ok(None),
        };
        self.check(root.as_fd(), task)?;
        if matches!(task, Task::Create { .. }) {
            self.closed.call_once(|| close_to_others(root.as_fd()));
        }
        Ok(Some(root))
    }

    /// Remembers the content of the object that a task has just created, if that object is `owner` or `identity`.
    pub(super) fn created(&self, root: BorrowedFd<'_>, name: &str) -> io::Result<()> {
        let known = match name {
            OWNER => &self.owner,
            IDENTITY => &self.identity,
            _ => return Ok(()),
        };
        read(root, name)?.map_or(Ok(()), |found| compare(name, known, &found))
    }

    fn check(&self, root: BorrowedFd<'_>, task: &Task) -> io::Result<()> {
        match read(root, OWNER)? {
            Some(owner) => compare(OWNER, &self.owner, &owner)?,
            None if self.owner.get().is_some() && is_bare(root)? => {
                return Err(away("the folder has none of the store's objects"));
            }
            None => {}
        }
        match (read(root, IDENTITY)?, self.identity.get()) {
            (Some(identity), _) => compare(IDENTITY, &self.identity, &identity),
            (None, Some(known)) if !restores(task, known) => Err(refusal(format!(
                "the folder has no object `{IDENTITY}` any more, or a damaged one; mount the right share, or restart if it is the right one"
            ))),
            (None, _) => Ok(()),
        }
    }
}

/// Removes other users' permissions from a store's folder. This also protects older objects that were created readable
/// by others.
fn close_to_others(root: BorrowedFd<'_>) {
    let mode = fstat(root).map(|about| Mode::from_raw_mode(about.st_mode));
    // A folder with the sticky bit is shared with other programs, so leave its permissions alone.
    if let Ok(mode) = mode
        && mode.intersects(Mode::RWXO)
        && !mode.contains(Mode::SVTX)
    {
        // Ignore errors: only the owner may change the mode, and some shares have no permissions. New objects are
        // private anyway.
        let _ = fchmod(root, mode - Mode::RWXO);
    }
}

/// Returns whether a task only reads `owner` or `identity`, or recreates `identity` with its remembered
/// content.
fn restores(task: &Task, identity: &[u8]) -> bool {
    match task {
        Task::Get { name, .. } | Task::Head { name } => name == IDENTITY || name == OWNER,
        Task::Create { name, pieces } => name == IDENTITY && pieces.concat() == identity,
        _ => false,
    }
}

fn compare(name: &str, known: &OnceLock<Bytes>, found: &Bytes) -> io::Result<()> {
    match known.get_or_init(|| found.clone()) == found {
        true => Ok(()),
        false => Err(refusal(format!(
            "the folder has another object `{name}` than before, so it is another store; mount the right share, or restart if the change is meant"
        ))),
    }
}

/// Reads the object `owner` or `identity`. Returns `None` if it is missing or damaged. A damaged object must not be
/// remembered, because it may be replaced while nodes run.
fn read(root: BorrowedFd<'_>, name: &str) -> io::Result<Option<Bytes>> {
    let content = existing(files::read(root, name, 0..COMPARED_BYTES, None))?;
    Ok(content.filter(|content| is_sound(name, &String::from_utf8_lossy(content))))
}

/// Checks the checksum at the end of the line (docs/internals/formats-cold.md).
fn is_sound(name: &str, line: &str) -> bool {
    let (text, checksum) = line.rsplit_once(' ').unwrap_or_default();
    let expected = match text.strip_prefix("cluster ").map(str::parse::<u64>) {
        Some(Ok(cluster)) => xxh3_64(&cluster.to_le_bytes()),
        _ if name == OWNER => return false,
        _ => xxh3_64(text.as_bytes()),
    };
    checksum == format!("{expected:016x}\n")
}

fn is_bare(root: BorrowedFd<'_>) -> io::Result<bool> {
    for name in ["v1", "v2", OWNER, IDENTITY] {
        if existing(statat(root, name, AtFlags::empty()))?.is_some() {
            return Ok(false);
        }
    }
    Ok(true)
}

fn away(sign: &str) -> io::Error {
    refusal(format!(
        "{sign}, so the share is probably not mounted; mount it again"
    ))
}

fn refusal(why: String) -> io::Error {
    io::Error::new(ErrorKind::NotConnected, why)
}

/// Creates a folder and its missing parents, durably.
fn make(path: &Path) -> io::Result<OwnedFd> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Ok(files::open_directory(CWD, path)?);
    };
    let parent = match existing(files::open_directory(CWD, parent))? {
        Some(parent) => parent,
        None => make(parent)?,
    };
    files::make_directory(parent.as_fd(), name)?;
    files::sync_directory(parent.as_fd())?;
    Ok(files::open_directory(&parent, name)?)
}
