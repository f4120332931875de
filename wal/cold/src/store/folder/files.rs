//! Creates, replaces, reads and deletes the files of a store, relative to the descriptor of its folder.
//!
//! - An object is written under a temporary name, synced, and then given its name by a call that
//!   fails if the name is taken. It therefore appears whole, and only once.
//! - A creation succeeds only when the file, its directory entry and the entries of its parent directories are durable.
//! - No call blocks if an object's path is a named pipe or a device.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use ring::rand::SystemRandom;
use rustix::fs::{self, AtFlags, FileType, Mode, OFlags, RenameFlags, Stat};
use rustix::io::Errno;

use crate::store::deadline::{Deadline, locked, time_to_write};

/// The name prefix of the backup's restore points, which have one directory for each hour.
const HOURLY: &str = "v2/moments/";

/// The number of bytes after which a read reports its progress.
const STEP_BYTES: u64 = 1 << 20;

/// The extra time for an `fsync`, which may have to wait for other files.
const SYNCING: Duration = Duration::from_secs(20);

/// The number of directories that are remembered as durable.
const DURABLE_MAX: usize = 4_096;

/// The file system types that `statfs` reports for SMB. Linux lets an SMB server replace the target of
/// every rename, so `RENAME_NOREPLACE` does not protect a file that another machine has created.
const SMB: [u32; 2] = [0xff53_4d42, 0xfe53_4d42];

const NO_HARD_LINKS: &str = "the file system has no hard links, and no rename that refuses to replace a \
    file, so two nodes could overwrite each other's objects; use NFS or a local file system, or name the \
    bucket or container itself with s3://, gs:// or az://";

#[derive(Default)]
pub(super) struct Files {
    /// The name and the inode of each directory whose entry in its parent is known to be durable.
    durable: Mutex<BTreeSet<(String, u64)>>,
}

impl Files {
    pub(super) fn create(
        &self,
        root: BorrowedFd<'_>,
        name: &str,
        pieces: &[Bytes],
        deadline: &Deadline,
    ) -> io::Result<()> {
        go_on(deadline, SYNCING)?;
        let (directory, file) = self.enter(root, name)?;
        let directory = directory.as_fd();
        let temporary = temporary_name(file)?;
        let written = write(directory, &temporary, pieces, deadline);
        let is_new = written.and_then(|()| publish(directory, &temporary, file));
        // This fails if the file was published by a rename instead of a link. Other errors are
        // ignored too, because a leftover file only takes space.
        let _ = fs::unlinkat(directory, &temporary, AtFlags::empty());
        let is_new = is_new?;
        // Sync even if the object already existed, because the attempt that created it may have been interrupted before
        // its sync.
        deadline.extend(SYNCING);
        sync_directory(directory)?;
        match is_new {
            true => Ok(()),
            false => Err(ErrorKind::AlreadyExists.into()),
        }
    }

    /// Opens an object's directory, and creates it if necessary. Returns the directory and the object's file name.
    fn enter<'a>(&self, root: BorrowedFd<'_>, name: &'a str) -> io::Result<(OwnedFd, &'a str)> {
        let (mut parent, mut from) = (root.try_clone_to_owned()?, 0);
        for (slash, _) in name.match_indices('/') {
            let part = OsStr::new(&name[from..slash]);
            let (directory, is_new) = match existing(open_directory(&parent, part))? {
                Some(directory) => (directory, false),
                None => {
                    make_directory(parent.as_fd(), part)?;
                    (open_directory(&parent, part)?, true)
                }
            };
            // Another writer may have created the directory and not yet synced its parent.
            let entry = (name[..slash].to_owned(), fs::fstat(&directory)?.st_ino);
            if is_new || !locked(&self.durable).contains(&entry) {
                sync_directory(parent.as_fd())?;
                let mut durable = locked(&self.durable);
                if durable.len() >= DURABLE_MAX {
                    durable.clear();
                }
                durable.insert(entry);
            }
            (parent, from) = (directory, slash + 1);
        }
        Ok((parent, &name[from..]))
    }
}

/// Overwrites an object atomically, if the stored object still begins with `start`.
pub(super) fn replace(
    root: BorrowedFd<'_>,
    name: &str,
    start: &[u8],
    pieces: &[Bytes],
    deadline: &Deadline,
) -> io::Result<()> {
    let (parent, file) = name.rsplit_once('/').unwrap_or((".", name));
    let directory = existing(open_directory(root, parent))?.ok_or(ErrorKind::NotFound)?;
    let (directory, temporary) = (directory.as_fd(), temporary_name(file)?);
    // Compare only after the slow write, so that the rename does not recreate an object that was deleted meanwhile.
    let replaced = write(directory, &temporary, pieces, deadline).and_then(|()| {
        match read(directory, file, 0..start.len() as u64, None)? == start {
            true => Ok(fs::renameat(directory, &temporary, directory, file)?),
            false => Err(ErrorKind::NotFound.into()),
        }
    });
    // The unlink fails if the rename has succeeded. Other errors are ignored too, because a leftover file only takes
    // space.
    let _ = fs::unlinkat(directory, &temporary, AtFlags::empty());
    replaced?;
    deadline.extend(SYNCING);
    Ok(sync_directory(directory)?)
}

/// Returns a temporary file name. It ends with `#` and digits, so listings skip the file.
fn temporary_name(file: &str) -> io::Result<String> {
    let random = ring::rand::generate(&SystemRandom::new());
    let random = random.map_err(|_| io::Error::other("the system gives no random bytes"))?;
    Ok(format!("{file}#{}", u64::from_le_bytes(random.expose())))
}

fn write(
    directory: BorrowedFd<'_>,
    name: &str,
    pieces: &[Bytes],
    deadline: &Deadline,
) -> io::Result<()> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let mut file = File::from(fs::openat(directory, name, flags, 0o660.into())?);
    let mut bytes = 0;
    for piece in pieces {
        go_on(deadline, time_to_write(piece.len() as u64))?;
        file.write_all(piece)?;
        bytes += piece.len() as u64;
    }
    go_on(deadline, SYNCING + time_to_write(bytes))?;
    file.sync_all()?;
    go_on(deadline, Duration::ZERO)
}

/// Gives a file its final name. Returns false if that name is taken.
fn publish(directory: BorrowedFd<'_>, from: &str, to: &str) -> io::Result<bool> {
    let linked = fs::linkat(directory, from, directory, to, AtFlags::empty());
    publish_after(linked, || {
        if SMB.contains(&(fs::fstatfs(directory)?.f_type as u32)) {
            return Err(Errno::OPNOTSUPP);
        }
        fs::renameat_with(directory, from, directory, to, RenameFlags::NOREPLACE)
    })
}

/// Interprets the result of creating a hard link. Falls back to a rename if the file system has no hard links.
fn publish_after(
    linked: Result<(), Errno>,
    rename: impl FnOnce() -> Result<(), Errno>,
) -> io::Result<bool> {
    let result = match linked {
        Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::PERM | Errno::MLINK) => match rename() {
            Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => {
                return Err(io::Error::new(ErrorKind::Unsupported, NO_HARD_LINKS));
            }
            renamed => renamed,
        },
        linked => linked,
    };
    match result {
        Err(Errno::EXIST) => Ok(false),
        result => Ok(result.map(|()| true)?),
    }
}

/// Reads a range of an object, or less if the object ends earlier.
pub(super) fn read(
    root: BorrowedFd<'_>,
    name: &str,
    range: Range<u64>,
    deadline: Option<&Deadline>,
) -> io::Result<Bytes> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let file = existing(fs::openat(root, name, flags, Mode::empty()))?;
    let mut file = File::from(file.ok_or(ErrorKind::NotFound)?);
    let (length, _) = size_and_time(&fs::fstat(&file)?)?;
    let mut left = range.end.min(length).saturating_sub(range.start);
    let mut bytes = Vec::with_capacity(left as usize);
    file.seek(SeekFrom::Start(range.start.min(length)))?;
    while left > 0 {
        deadline.map_or(Ok(()), |deadline| go_on(deadline, Duration::ZERO))?;
        match (&file).take(left.min(STEP_BYTES)).read_to_end(&mut bytes)? {
            0 => break,
            more => left -= more as u64,
        }
    }
    Ok(bytes.into())
}

/// Returns an object's length, and the time of its last write in Unix seconds.
pub(super) fn head(root: BorrowedFd<'_>, name: &str) -> io::Result<(u64, u64)> {
    // Opening makes NFS query the server, while `stat` may answer from its cache.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let file = existing(fs::openat(root, name, flags, Mode::empty()))?;
    size_and_time(&fs::fstat(file.ok_or(ErrorKind::NotFound)?)?)
}

pub(super) fn size_and_time(stat: &Stat) -> io::Result<(u64, u64)> {
    match FileType::from_raw_mode(stat.st_mode) {
        FileType::RegularFile => Ok((stat.st_size as u64, stat.st_mtime.try_into().unwrap_or(0))),
        FileType::Directory => Err(ErrorKind::NotFound.into()),
        _ => Err(io::Error::new(
            ErrorKind::InvalidInput,
            "it is not a regular file; put the object back in its place",
        )),
    }
}

pub(super) fn delete(root: BorrowedFd<'_>, name: &str, deadline: &Deadline) -> io::Result<()> {
    go_on(deadline, Duration::ZERO)?;
    existing(fs::unlinkat(root, name, AtFlags::empty()))?;
    if let Some((directory, _)) = name.rsplit_once('/')
        && directory.starts_with(HOURLY)
    {
        // Remove the directory once it is empty, so that listings need not enter it. The call fails
        // while it has other objects.
        let _ = fs::unlinkat(root, directory, AtFlags::REMOVEDIR);
    }
    Ok(())
}

/// Reports progress, or fails if the task has been given up.
fn go_on(deadline: &Deadline, extra: Duration) -> io::Result<()> {
    deadline.extend(extra);
    match deadline.is_abandoned() {
        true => Err(ErrorKind::TimedOut.into()),
        false => Ok(()),
    }
}

pub(super) fn open_directory(
    parent: impl AsFd,
    name: impl rustix::path::Arg,
) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    fs::openat(parent, name, flags, Mode::empty())
}

pub(super) fn make_directory(parent: BorrowedFd<'_>, name: &OsStr) -> Result<(), Errno> {
    match fs::mkdirat(parent, name, 0o770.into()) {
        Err(Errno::EXIST) => Ok(()),
        result => result,
    }
}

pub(super) fn sync_directory(directory: BorrowedFd<'_>) -> Result<(), Errno> {
    match fs::fsync(directory) {
        // Some network file systems cannot sync a directory, because their server commits every entry
        // by itself.
        Err(Errno::INVAL | Errno::OPNOTSUPP) => Ok(()),
        result => result,
    }
}

/// Converts a "not found" error into `None`.
pub(super) fn existing<T>(result: Result<T, impl Into<io::Error>>) -> io::Result<Option<T>> {
    match result.map_err(Into::into) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[test]
fn without_hard_links_an_exclusive_rename_decides_or_the_cause_is_named() {
    for errno in [Errno::OPNOTSUPP, Errno::PERM, Errno::NOSYS] {
        assert!(publish_after(Err(errno), || Ok(())).unwrap());
        assert!(!publish_after(Err(errno), || Err(Errno::EXIST)).unwrap());
        let refused = publish_after(Err(errno), || Err(Errno::INVAL)).unwrap_err();
        assert!(refused.to_string().contains("no hard links"));
    }
    let failed = publish_after(Err(Errno::IO), || panic!("links exist")).unwrap_err();
    assert_eq!(failed.raw_os_error(), Some(Errno::IO.raw_os_error()));
}
