//! Spill storage for accounts that do not fit into memory: unnamed, memory-mapped files that the
//! kernel pages in and out.
//!
//! - A spill file never has a name, so nothing remains after a kill and no other process can open
//!   it.
//! - Spill files are not durable. A starting node fills new ones from its snapshot and log.
//! - A file's disk space is allocated up front. If the file system cannot preallocate, twice the
//!   size must be free. Without space, the chunk is kept in memory and the node continues.
//! - If the disk nevertheless runs out of space when a page is written, that page moves to memory. All later chunks are
//!   then kept in memory too.
//! - A page that the device cannot read is lost. The node's cores then stop before any message
//!   depends on it, and restart from snapshot and log ([`wal::mapping`]).
#![expect(
    unsafe_code,
    reason = "mapping a file is unsafe because others might change it"
)]

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ledger::ledger::ChunkSource;
use memmap2::{MmapMut, MmapOptions};
use rustix::fs::{
    FallocateFlags, IFlags, Mode, OFlags, fallocate, fstatvfs, ftruncate, ioctl_getflags,
    ioctl_setflags,
};
use rustix::io::Errno;
use wal::mapping;

/// The size of the test file with which a folder is checked, which is one page.
const TRIED_BYTES: usize = 4096;

/// Returns a source of file-backed chunks in this folder, after checking that the folder can hold
/// them.
///
/// # Errors
/// Fails if the folder does not exist, is not writable or has no free space, or if its file system
/// does not support unnamed files (`O_TMPFILE`).
pub fn source(folder: &Path) -> io::Result<ChunkSource> {
    let mut tried = chunk(folder, TRIED_BYTES)?;
    tried[0] = 1;
    let folder: PathBuf = folder.to_path_buf();
    let (moved_before, logged) = (mapping::pages_moved(), std::sync::Once::new());
    Ok(Arc::new(move |bytes| {
        let chunk = if mapping::pages_moved() > moved_before {
            Err(io::ErrorKind::StorageFull.into())
        } else {
            chunk(&folder, bytes)
        };
        chunk
            .inspect_err(|error| {
                logged.call_once(|| {
                    let folder = folder.display();
                    let line = format!("accounts stay in memory, because no file can be made for them in {folder}: {error}");
                    // Log from another thread, because this runs in a core's event loop and a logger
                    // may block.
                    let _ = std::thread::Builder::new().spawn(move || log::warn!("{line}"));
                });
            })
            .ok()
    }))
}

/// Returns whether the folder is on a dm-crypt device, or on a device that is stacked only on such
/// devices.
#[must_use]
pub fn is_on_encrypted_volume(folder: &Path) -> bool {
    fs::metadata(folder).is_ok_and(|about| {
        let (major, minor) = (
            rustix::fs::major(about.dev()),
            rustix::fs::minor(about.dev()),
        );
        is_encrypted(Path::new(&format!("/sys/dev/block/{major}:{minor}")))
    })
}

fn is_encrypted(device: &Path) -> bool {
    // Match only these two prefixes, because CRYPT-INTEGRITY and CRYPT-VERITY devices verify
    // without encrypting.
    let uuid = fs::read_to_string(device.join("dm/uuid")).unwrap_or_default();
    if uuid.starts_with("CRYPT-LUKS") || uuid.starts_with("CRYPT-PLAIN") {
        return true;
    }
    let mut lower = fs::read_dir(device.join("slaves"))
        .into_iter()
        .flatten()
        .peekable();
    lower.peek().is_some() && lower.all(|one| one.is_ok_and(|one| is_encrypted(&one.path())))
}

fn chunk(folder: &Path, bytes: usize) -> io::Result<MmapMut> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC | OFlags::EXCL;
    let file: File = rustix::fs::open(folder, flags, Mode::RUSR | Mode::WUSR)?.into();
    // Disable copy-on-write for this file on btrfs. Other file systems ignore the flag.
    let _ = ioctl_getflags(&file).and_then(|flags| ioctl_setflags(&file, flags | IFlags::NOCOW));
    match fallocate(&file, FallocateFlags::empty(), 0, bytes as u64) {
        Ok(()) => {}
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => {
            let disk = fstatvfs(&file)?;
            if disk.f_bavail.saturating_mul(disk.f_frsize) < 2 * bytes as u64 {
                return Err(io::ErrorKind::StorageFull.into());
            }
            ftruncate(&file, bytes as u64)?;
        }
        Err(errno) => return Err(errno.into()),
    }
    // SAFETY: the file never had a name and cannot get one (O_EXCL), and its only descriptor is
    // closed below. So only this mapping can change its bytes and its length.
    let map = unsafe { MmapOptions::new().len(bytes).map_mut(&file) }?;
    mapping::guard(&map);
    Ok(map)
}

#[cfg(test)]
mod tests {
    use super::{is_encrypted, source};

    #[test]
    fn a_volume_is_encrypted_if_all_that_it_lies_on_is() {
        let volume = tempfile::tempdir().expect("a temporary folder");
        let add = |device: &str, uuid: &str| {
            let folder = volume.path().join(device).join("dm");
            std::fs::create_dir_all(&folder).expect("room");
            std::fs::write(folder.join("uuid"), uuid).expect("room");
            is_encrypted(volume.path())
        };
        assert!(!add("", "LVM-a"));
        assert!(add("slaves/dm-0", "CRYPT-LUKS2-b"));
        assert!(!add("slaves/dm-1", "CRYPT-INTEGRITY-c"));
    }

    #[test]
    fn a_chunk_is_of_zeroes_keeps_what_is_written_and_leaves_no_name() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let source = source(folder.path()).expect("it can be used");
        let (mut one, other) = (source(1 << 20).expect("room"), source(1 << 20));
        assert!(one.iter().all(|&byte| byte == 0) && one.len() == 1 << 20);
        one.fill(7);
        one.flush().expect("the disk takes it");
        assert!(one.iter().all(|&byte| byte == 7));
        assert!(other.expect("room").iter().all(|&byte| byte == 0));
        let names = std::fs::read_dir(folder.path()).expect("it is there");
        assert_eq!(names.count(), 0);
    }

    #[test]
    fn a_folder_that_cannot_hold_files_is_refused_at_once() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let missing = source(&folder.path().join("missing"));
        assert_eq!(
            missing.err().map(|error| error.kind()),
            Some(std::io::ErrorKind::NotFound)
        );
        assert!(source(std::path::Path::new("/proc")).is_err());
    }
}
