//! The memory-mapped files in which the benchmark keeps chapters and accounts.
#![expect(
    unsafe_code,
    reason = "mapping a file is unsafe because others might change it"
)]

use std::fs::{self, File};
use std::path::Path;

use memmap2::{Mmap, MmapMut};

pub(crate) struct Map(Mmap);

impl Map {
    pub(crate) fn of(file: &File) -> std::io::Result<Self> {
        // SAFETY: The file is in a folder that only this process uses, and it is not written after
        // it is mapped.
        let map = unsafe { Mmap::map(file)? };
        Ok(Self(map))
    }
}

/// Maps `bytes` zero bytes from a file that is created in `folder` and unlinked at once.
pub(crate) fn unnamed(folder: &Path, bytes: usize) -> std::io::Result<MmapMut> {
    let path = folder.join("accounts");
    let file = File::options()
        .read(true)
        .write(true)
        .create_new(true)
        .open(&path)?;
    fs::remove_file(&path)?;
    file.set_len(bytes as u64)?;
    // SAFETY: The file is unlinked, and this process keeps no other handle through which it could
    // change.
    unsafe { MmapMut::map_mut(&file) }
}

impl AsRef<[u8]> for Map {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}
