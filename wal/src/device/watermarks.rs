//! Stores the watermarks, which record how far a log was durable. They are in a memory-mapped file, so updating one
//! needs no system call.
#![expect(
    unsafe_code,
    reason = "a mapping and the handing over of a range have no safe form"
)]
//!
//! - On a copy-on-write file system, a store to mapped memory raises SIGBUS when the disk is full. On such file
//!   systems, the file is therefore updated with ordinary writes.
//! - The file contains its own inode number and creation time, so that a copy can be recognised.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::SystemTime;

use memmap2::MmapMut;
use rustix::fs::{AtFlags, FallocateFlags, StatxFlags, fallocate, fstatfs, statx};

use crate::mapping;
use crate::marks::MarkStore;

const FILE_NAME: &str = "marks";
/// The offset at which the file stores its own inode number and creation time.
const IDENTITY_AT: usize = 16;
const IDENTITY_BYTES: usize = 24;
/// The magic numbers of the copy-on-write file systems btrfs, ZFS and bcachefs.
const COPY_ON_WRITE: [u64; 3] = [0x9123_683E, 0x2FC1_2FC1, 0xCA45_1A4E];

/// The way in which the file's content is accessed.
enum Backing {
    Mapped(MmapMut),
    /// A copy of the content in memory, and the ranges that have not been written to the file yet.
    Written(Vec<u8>, Vec<(usize, usize)>),
}

pub(crate) struct FolderWatermarks {
    file: File,
    kept: Backing,
    epoch: u128,
    identity: Option<[u8; IDENTITY_BYTES]>,
    is_original: bool,
}

/// Returns the inode number and creation time of a file, if the file system reports both.
fn identity_of(file: &File) -> Option<[u8; IDENTITY_BYTES]> {
    let wanted = StatxFlags::INO | StatxFlags::BTIME;
    let found = statx(file, "", AtFlags::EMPTY_PATH, wanted).ok()?;
    if !StatxFlags::from_bits_retain(found.stx_mask).contains(wanted) {
        return None;
    }
    let mut identity = [0; IDENTITY_BYTES];
    identity[..8].copy_from_slice(&found.stx_ino.to_le_bytes());
    identity[8..16].copy_from_slice(&found.stx_btime.tv_sec.to_le_bytes());
    identity[16..20].copy_from_slice(&found.stx_btime.tv_nsec.to_le_bytes());
    // This byte makes every stored identity nonzero, because all zeros means that no identity was stored yet.
    identity[20] = 1;
    Some(identity)
}

/// Returns the kernel's boot id, or 0 if it is unknown.
fn epoch() -> u128 {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let digits: String = text.chars().filter(char::is_ascii_hexdigit).collect();
    u128::from_str_radix(&digits, 16).unwrap_or(0)
}

impl FolderWatermarks {
    pub(crate) fn open(folder: &Path) -> io::Result<Self> {
        let file = crate::private::options()
            .read(true)
            .open(folder.join(FILE_NAME))?;
        let kind = fstatfs(&file).map_or(0, |found| found.f_type as u64);
        let mut watermarks = Self {
            kept: Backing::Written(Vec::new(), Vec::new()),
            identity: identity_of(&file),
            is_original: true,
            epoch: epoch(),
            file,
        };
        if !COPY_ON_WRITE.contains(&(kind & 0xFFFF_FFFF)) {
            watermarks.kept = Backing::Mapped(watermarks.map()?);
        } else {
            let mut bytes = vec![0; watermarks.length()?];
            watermarks.file.read_exact_at(&mut bytes, 0)?;
            watermarks.kept = Backing::Written(bytes, Vec::new());
        }
        let stored_identity = watermarks
            .bytes()
            .get(IDENTITY_AT..IDENTITY_AT + IDENTITY_BYTES);
        let stored_identity =
            stored_identity.filter(|stored_identity| stored_identity.iter().any(|byte| *byte > 0));
        if let (Some(stored_identity), Some(own)) = (stored_identity, &watermarks.identity) {
            watermarks.is_original = stored_identity == own;
        }
        Ok(watermarks)
    }

    fn length(&self) -> io::Result<usize> {
        let length = self.file.metadata()?.len();
        usize::try_from(length).map_err(io::Error::other)
    }

    fn map(&self) -> io::Result<MmapMut> {
        // SAFETY: the folder's lock keeps our other processes from the file; bytes changed by other
        // programs are checked before use. Only this process changes its length, and only upwards.
        let map = unsafe { MmapMut::map_mut(&self.file) }?;
        // An unreadable page then reads as zeros, so its watermarks fail their checksums and are
        // ignored.
        mapping::guard_checked(&map);
        Ok(map)
    }

    fn bytes(&self) -> &[u8] {
        match &self.kept {
            Backing::Mapped(map) => map,
            Backing::Written(bytes, _) => bytes,
        }
    }

    fn grow(&mut self, bytes: usize) -> io::Result<()> {
        let length = self.length()?;
        match fallocate(
            &self.file,
            FallocateFlags::empty(),
            length as u64,
            (bytes - length) as u64,
        ) {
            Ok(()) => {}
            Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => {
                // Without `fallocate`, writing zeros reserves the space.
                let zeros = vec![0; bytes - length];
                self.file.write_all_at(&zeros, length as u64)?;
            }
            Err(errno) => return Err(errno.into()),
        }
        match &mut self.kept {
            Backing::Written(held, _) => held.resize(bytes, 0),
            Backing::Mapped(_) => self.kept = Backing::Mapped(self.map()?),
        }
        Ok(())
    }
}

impl MarkStore for FolderWatermarks {
    fn load(&mut self) -> Vec<u8> {
        self.bytes().to_vec()
    }

    fn reserve(&mut self, bytes: usize) -> bool {
        let is_there = self.bytes().len() >= bytes || self.grow(bytes).is_ok();
        if is_there && self.is_original {
            self.adopt();
        }
        is_there
    }

    fn store(&mut self, offset: usize, bytes: &[u8]) {
        let range = offset..offset + bytes.len();
        match &mut self.kept {
            Backing::Mapped(map) => map[range].copy_from_slice(bytes),
            Backing::Written(held, dirty) => {
                held[range.clone()].copy_from_slice(bytes);
                dirty.push((range.start, range.end));
            }
        }
    }

    fn settle(&mut self) {
        if let Backing::Written(held, dirty) = &mut self.kept {
            for (from, until) in dirty.drain(..) {
                // If a full disk refuses the write, the next start does without this watermark.
                let _ = self.file.write_all_at(&held[from..until], from as u64);
            }
        }
    }

    fn write_back(&mut self) {
        self.settle();
        // SAFETY: the descriptor is open; the call accesses none of our memory.
        unsafe {
            libc::sync_file_range(self.file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE);
        }
    }

    fn epoch(&self) -> u128 {
        self.epoch
    }

    fn birth(&self, now_ns: u64) -> u64 {
        // The watermark file is created together with the log, so its creation time is the log's.
        let metadata = self.file.metadata();
        let made = metadata.and_then(|found| found.created().or_else(|_| found.modified()));
        let since = made
            .ok()
            .and_then(|made| made.duration_since(SystemTime::UNIX_EPOCH).ok());
        let nanos = since.and_then(|since| u64::try_from(since.as_nanos()).ok());
        nanos.unwrap_or(now_ns)
    }

    fn is_original(&self) -> bool {
        self.is_original
    }

    fn adopt(&mut self) {
        if let Some(identity) = self.identity
            && self.bytes().len() >= IDENTITY_AT + IDENTITY_BYTES
        {
            self.store(IDENTITY_AT, &identity);
        }
        self.is_original = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_outlive_the_store_and_a_copy_is_told_from_the_original() {
        let folder = tempfile::tempdir().expect("a folder");
        let other = tempfile::tempdir().expect("a folder");
        let mut watermarks = FolderWatermarks::open(folder.path()).expect("a file");
        assert!(watermarks.reserve(8192) && watermarks.is_original());
        watermarks.store(5000, b"kept");
        watermarks.settle();
        drop(watermarks);
        let mut again = FolderWatermarks::open(folder.path()).expect("a file");
        assert_eq!(&again.load()[5000..5004], b"kept");
        assert!(again.is_original());
        std::fs::copy(folder.path().join(FILE_NAME), other.path().join(FILE_NAME)).expect("copied");
        let mut copy = FolderWatermarks::open(other.path()).expect("a file");
        assert_eq!(&copy.load()[5000..5004], b"kept");
        assert_eq!(copy.is_original(), copy.identity.is_none());
        assert!(copy.reserve(8192));
        drop(copy);
        let mut copy = FolderWatermarks::open(other.path()).expect("a file");
        assert_eq!(
            copy.is_original(),
            copy.identity.is_none(),
            "nobody adopted it"
        );
        copy.adopt();
        drop(copy);
        let copy = FolderWatermarks::open(other.path()).expect("a file");
        assert!(copy.is_original());
    }
}
