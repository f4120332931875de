//! The folder of a log, with its numbered segment files. One process opens the files once and keeps them open.
//!
//! - A file gets its final name only after it is durably filled with zeros, so a partial file is
//!   never visible.
//! - The folder is locked as long as it is open.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{Mode, OFlags};

use crate::block::buffer::Buffer;
use crate::device::lock::Lock;
#[cfg(target_os = "linux")]
use crate::device::watermarks::FolderWatermarks;
use crate::device::{Action, DeviceError, UNREADABLE};
use crate::marks::MarkStore;
use crate::shortage::Shortage;

/// The size in bytes of each write of zeros when a new file is filled while the log is idle.
const FILL_BYTES: usize = 1 << 20;

/// The size in bytes of each write of zeros while the log is in use. Each slice is made durable before the next,
/// because any data left in the device's cache would delay the log's next durable write.
const FILL_SLICE_BYTES: usize = 256 << 10;

pub(crate) const LOCK_NAME: &str = "lock";
const UNFINISHED: &str = "unfinished";

pub(crate) fn file_name(slot: u32) -> String {
    format!("segment-{slot:08}.log")
}

/// Returns the slot number in a file name, or `None` if it is not the name of a segment file.
pub(crate) fn slot_of(name: &str) -> Option<u32> {
    let digits = name.strip_prefix("segment-")?.strip_suffix(".log")?;
    (digits.len() == 8).then(|| digits.parse().ok())?
}

pub(crate) struct Folder {
    path: PathBuf,
    segment_bytes: u64,
    /// True if files are opened for direct I/O, which bypasses the page cache.
    pub(crate) direct: bool,
    files: Vec<Option<Arc<File>>>,
    pub(crate) lock: Lock,
    /// The file for the watermarks, which record how far the log was durable. It is held here until the log takes it.
    watermarks: Option<Box<dyn MarkStore>>,
}

impl std::fmt::Debug for Folder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Folder({})", self.path.display())
    }
}

impl Folder {
    /// Opens or creates the folder, locks it, opens its files and removes unfinished ones.
    pub(crate) fn open(path: &Path, segment_bytes: u64, direct: bool) -> Result<Self, DeviceError> {
        let open = |error: io::Error| DeviceError::from_io(Action::Open, None, &error);
        crate::private::create_dir_all(path).map_err(open)?;
        let lock = crate::private::options()
            .open(path.join(LOCK_NAME))
            .map_err(open)?;
        let lock = Lock::take(lock)?;
        let mut folder = Self {
            path: path.to_path_buf(),
            segment_bytes,
            direct,
            files: Vec::new(),
            lock,
            watermarks: None,
        };
        let slots = folder.list()?;
        folder.restore_sizes(&slots)?;
        for slot in slots {
            folder.open_slot(slot)?;
        }
        folder.watermarks = match open_watermarks(path) {
            // A log can work without its watermark file. But if the open failed only for lack of descriptors, memory or
            // permissions, fail instead of running without the watermarks.
            Err(error) if Shortage::of_io(&error).is_some() => return Err(open(error)),
            opened => opened.ok(),
        };
        Ok(folder)
    }

    pub(crate) const fn segment_bytes(&self) -> u64 {
        self.segment_bytes
    }

    fn list(&self) -> Result<Vec<u32>, DeviceError> {
        let fail = |error: io::Error| DeviceError::from_io(Action::List, None, &error);
        let mut slots = Vec::new();
        for entry in fs::read_dir(&self.path).map_err(fail)? {
            let entry = entry.map_err(fail)?;
            let name = entry.file_name();
            let Some(name) = name.to_str() else { continue };
            if let Some(slot) = slot_of(name) {
                slots.push(slot);
            } else if name.ends_with(UNFINISHED) {
                fs::remove_file(entry.path()).map_err(fail)?;
            }
        }
        slots.sort_unstable();
        Ok(slots)
    }

    /// Extends truncated files to the segment size. The added bytes look neither like a record nor
    /// like unused space, so the log reports them as damage. If no file has the expected size, the
    /// requested size is probably wrong, and nothing is changed.
    fn restore_sizes(&self, slots: &[u32]) -> Result<(), DeviceError> {
        let path = |slot: u32| self.path.join(file_name(slot));
        let size = |slot: &u32| fs::metadata(path(*slot)).map_or(0, |found| found.len());
        if !slots.iter().any(|slot| size(slot) == self.segment_bytes) {
            return Ok(());
        }
        for slot in slots {
            let from = size(slot);
            if from < self.segment_bytes {
                let fill = || {
                    let file = File::options().write(true).open(path(*slot))?;
                    let bytes = vec![UNREADABLE; (self.segment_bytes - from) as usize];
                    file.write_all_at(&bytes, from)?;
                    file.sync_all()
                };
                fill().map_err(|error| DeviceError::from_io(Action::Write, Some(*slot), &error))?;
            }
        }
        Ok(())
    }

    /// Returns the numbers of the open files in ascending order.
    pub(crate) fn slots(&self) -> Vec<u32> {
        (0..self.files.len() as u32)
            .filter(|&slot| self.files[slot as usize].is_some())
            .collect()
    }

    pub(crate) fn file(&self, slot: u32) -> Option<&Arc<File>> {
        self.files.get(slot as usize)?.as_ref()
    }

    /// Opens the file of a slot, checks its size and keeps it open.
    pub(crate) fn open_slot(&mut self, slot: u32) -> Result<&Arc<File>, DeviceError> {
        let path = self.path.join(file_name(slot));
        let (file, direct) = open_file(&path, OFlags::RDWR, self.direct)
            .map_err(|error| DeviceError::from_io(Action::Open, Some(slot), &error))?;
        self.direct = direct;
        let found = file
            .metadata()
            .map_err(|error| DeviceError::from_io(Action::Open, Some(slot), &error))?
            .len();
        if found != self.segment_bytes {
            return Err(DeviceError::SegmentBytes {
                slot,
                found,
                expected: self.segment_bytes,
            });
        }
        if self.files.len() <= slot as usize {
            self.files.resize(slot as usize + 1, None);
        }
        Ok(self.files[slot as usize].insert(Arc::new(file)))
    }

    /// Takes the storage for the log's watermarks. Returns `None` if the watermark file could not
    /// be opened.
    pub(crate) fn watermarks(&mut self) -> Option<Box<dyn MarkStore>> {
        self.watermarks.take()
    }

    /// Returns a value with which another thread can create segment files in this folder.
    pub(crate) fn maker(&self) -> Maker {
        Maker {
            path: self.path.clone(),
            segment_bytes: self.segment_bytes,
            direct: self.direct,
        }
    }
}

#[cfg(target_os = "linux")]
fn open_watermarks(path: &Path) -> io::Result<Box<dyn MarkStore>> {
    Ok(Box::new(FolderWatermarks::open(path)?))
}

#[cfg(not(target_os = "linux"))]
fn open_watermarks(_path: &Path) -> io::Result<Box<dyn MarkStore>> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Creates segment files filled with zeros. It can be moved to another thread.
#[derive(Debug, Clone)]
pub(crate) struct Maker {
    path: PathBuf,
    segment_bytes: u64,
    direct: bool,
}

impl Maker {
    /// Creates the file of a slot: fills it with zeros, makes it durable and then renames it.
    /// `beside` is true if the log is being written at the same time.
    pub(crate) fn make(&self, slot: u32, beside: bool) -> Result<(), DeviceError> {
        let unfinished = self.path.join(format!("{}.{UNFINISHED}", file_name(slot)));
        let made = self.fill(&unfinished, beside).and_then(|()| {
            fs::rename(&unfinished, self.path.join(file_name(slot)))?;
            File::open(&self.path)?.sync_all()
        });
        made.map_err(|error| {
            // A failed attempt must not leave bytes on a disk that is already full.
            let _ = fs::remove_file(&unfinished);
            DeviceError::from_io(Action::Create, Some(slot), &error)
        })
    }

    fn fill(&self, path: &Path, beside: bool) -> io::Result<()> {
        let flags = OFlags::RDWR | OFlags::CREATE | OFlags::TRUNC;
        let (file, _) = open_file(path, flags, self.direct)?;
        keep_in_place(&file);
        let allocated = rustix::fs::fallocate(
            &file,
            rustix::fs::FallocateFlags::empty(),
            0,
            self.segment_bytes,
        );
        match allocated {
            // If the file system cannot preallocate, the writes below detect a lack of space.
            Ok(()) | Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::NOSYS) => {}
            Err(errno) => return Err(errno.into()),
        }
        let zeros = Buffer::new(if beside { FILL_SLICE_BYTES } else { FILL_BYTES });
        let mut offset = 0;
        while offset < self.segment_bytes {
            let bytes = (self.segment_bytes - offset).min(zeros.len() as u64);
            let slice = &zeros[..bytes as usize];
            if beside {
                write_synced(&file, offset, slice)?;
            } else {
                file.write_all_at(slice, offset)?;
            }
            offset += bytes;
        }
        file.sync_all()
    }
}

/// Makes a copy-on-write file system (btrfs) overwrite this file in place.
///
/// The log needs no copy-on-write, because it allocates its space once and checksums its own blocks. Other file systems
/// ignore the request.
fn keep_in_place(file: &File) {
    #[cfg(target_os = "linux")]
    let _ = rustix::fs::ioctl_getflags(file)
        .and_then(|flags| rustix::fs::ioctl_setflags(file, flags | rustix::fs::IFlags::NOCOW));
    #[cfg(not(target_os = "linux"))]
    let _ = file;
}

/// Opens a file, with direct I/O if `direct` is true and the file system supports it. Also returns whether direct I/O
/// is in use.
fn open_file(path: &Path, flags: OFlags, direct: bool) -> io::Result<(File, bool)> {
    let flags = flags | OFlags::CLOEXEC;
    let mode = Mode::RUSR | Mode::WUSR | Mode::RGRP;
    #[cfg(target_os = "linux")]
    if direct {
        match rustix::fs::open(path, flags | OFlags::DIRECT, mode) {
            Err(rustix::io::Errno::INVAL) => {}
            opened => return Ok((opened?.into(), true)),
        }
    }
    let _ = direct;
    Ok((rustix::fs::open(path, flags, mode)?.into(), false))
}

pub(crate) fn read_exact(
    file: &File,
    slot: u32,
    offset: u64,
    into: &mut [u8],
) -> Result<(), DeviceError> {
    file.read_exact_at(into, offset)
        .map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => DeviceError::Short {
                action: Action::Read,
                slot: Some(slot),
            },
            _ => DeviceError::from_io(Action::Read, Some(slot), &error),
        })
}

/// Writes all of `bytes` and returns when they are durable.
pub(crate) fn write_durably(
    file: &File,
    slot: u32,
    offset: u64,
    bytes: &[u8],
) -> Result<(), DeviceError> {
    write_synced(file, offset, bytes)
        .map_err(|error| DeviceError::from_io(Action::Write, Some(slot), &error))
}

#[cfg(target_os = "linux")]
fn write_synced(file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
    use rustix::io::{Errno, ReadWriteFlags, pwritev2};
    let mut done = 0;
    while done < bytes.len() {
        let slices = [io::IoSlice::new(&bytes[done..])];
        match pwritev2(file, &slices, offset + done as u64, ReadWriteFlags::DSYNC) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => done += written,
            Err(Errno::INTR) => {}
            Err(Errno::OPNOTSUPP) => {
                file.write_all_at(&bytes[done..], offset + done as u64)?;
                return file.sync_data();
            }
            Err(errno) => return Err(errno.into()),
        }
    }
    Ok(())
}

#[cfg(not(target_os = "linux"))]
fn write_synced(file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
    file.write_all_at(bytes, offset)?;
    file.sync_data()
}
