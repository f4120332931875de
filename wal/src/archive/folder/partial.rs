//! An archive file that is still being written, piece by piece. The pieces come from a core, or from the *producer
//! thread*, which generates files in the background.
//!
//! A chapter (a finished part of a group's state) is written from the same buffer that its readers later get, so the
//! readers never depend on what the disk returns. An unencrypted chapter is written with direct I/O if the file system
//! allows that.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use rustix::fs::{OFlags, fcntl_setfl};

use crate::archive::{FileKind, Name};
use crate::cipher::DataKeys;
use crate::cipher::file::Encryptor;
use crate::mapping::draft::Draft;

/// The number of bytes after which written data is pushed to the disk. Small steps keep the
/// device's cache nearly empty, which matters because the log's next durable write must flush that
/// cache.
const FLUSH_BYTES: u64 = 256 << 10;
/// The alignment of direct writes in bytes.
const BLOCK_BYTES: usize = 4_096;

/// An unfinished file.
pub(super) struct Partial {
    output: Output,
    /// The copy in memory, if the file is a chapter.
    draft: Option<Draft>,
    /// True if the producer thread generates the file's content, and false if a core supplies it.
    pub(super) is_made: bool,
}

struct Output {
    file: File,
    encryptor: Option<Encryptor>,
    is_direct: bool,
    written: u64,
    /// The number of written bytes that have not been pushed to the disk yet.
    unflushed: u64,
}

impl Partial {
    pub(super) fn new(
        file: File,
        name: Name,
        keys: Option<&DataKeys>,
        is_made: bool,
    ) -> io::Result<Self> {
        let is_chapter = name.kind == FileKind::Chapter;
        let output = Output {
            encryptor: keys.map(|keys| Encryptor::new(keys, name)).transpose()?,
            is_direct: is_chapter && keys.is_none() && fcntl_setfl(&file, OFlags::DIRECT).is_ok(),
            file,
            written: 0,
            unflushed: 0,
        };
        Ok(Self {
            output,
            draft: is_chapter.then(Draft::new).transpose()?,
            is_made,
        })
    }

    /// Appends the next piece of the file, which is given as one or more slices.
    pub(super) fn append(mut self, parts: &[impl AsRef<[u8]>], is_last: bool) -> io::Result<Self> {
        if let Some(draft) = &mut self.draft {
            self.output.write(draft.append(parts, is_last)?, is_last)?;
        } else {
            for (count, part) in (1..).zip(parts) {
                (self.output).write(part.as_ref(), is_last && count == parts.len())?;
            }
        }
        Ok(self)
    }

    /// Makes the complete file durable and closes it. If the file is a chapter, returns its in-memory copy.
    pub(super) fn flush(self) -> io::Result<Option<Draft>> {
        self.output.file.sync_all()?;
        Ok(self.draft)
    }
}

impl Output {
    fn write(&mut self, mut bytes: &[u8], is_last: bool) -> io::Result<()> {
        if self.is_direct {
            bytes = self.write_directly(bytes)?;
        }
        let count = match &mut self.encryptor {
            Some(encryptor) => encryptor.write(bytes, is_last, &self.file)?,
            None => (self.file.write_all_at(bytes, self.written)).map(|()| bytes.len())?,
        };
        self.written += count as u64;
        self.unflushed += count as u64;
        if self.unflushed >= FLUSH_BYTES {
            hand_over(&self.file, self.written - self.unflushed, self.unflushed)?;
            self.unflushed = 0;
        }
        Ok(())
    }

    /// Writes the complete blocks, and returns the rest, which must go through the page cache.
    fn write_directly<'a>(&mut self, bytes: &'a [u8]) -> io::Result<&'a [u8]> {
        let (blocks, mut rest) = bytes.split_at(bytes.len() - bytes.len() % BLOCK_BYTES);
        match self.file.write_all_at(blocks, self.written) {
            Ok(()) => self.written += blocks.len() as u64,
            // The device needs a larger alignment, or the file system accepts `O_DIRECT` but refuses direct writes.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => rest = bytes,
            Err(error) => return Err(error),
        }
        if !rest.is_empty() {
            fcntl_setfl(&self.file, OFlags::empty())?;
            self.is_direct = false;
        }
        Ok(rest)
    }
}

/// Starts the write-back of a range and waits until the disk has accepted it. A later flush makes
/// the range durable.
///
/// The kernel may report a write error only once, so an error here must be treated as a failed
/// flush.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "the call has no safe form")]
fn hand_over(file: &File, offset: u64, bytes: u64) -> io::Result<()> {
    use std::os::fd::AsRawFd;
    let (Ok(offset), Ok(bytes)) = (i64::try_from(offset), i64::try_from(bytes)) else {
        return file.sync_data();
    };
    let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE
        | libc::SYNC_FILE_RANGE_WRITE
        | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    // SAFETY: the descriptor is open as long as `file` is borrowed; no memory is handed over.
    let result = unsafe { libc::sync_file_range(file.as_raw_fd(), offset, bytes, flags) };
    if result == 0 {
        return Ok(());
    }
    match io::Error::last_os_error() {
        error if error.raw_os_error() == Some(libc::ENOSYS) => file.sync_data(),
        error => Err(error),
    }
}

#[cfg(not(target_os = "linux"))]
fn hand_over(file: &File, _offset: u64, _bytes: u64) -> io::Result<()> {
    file.sync_data()
}
