//! Checks that the logs of a new data folder fit on its disk, before any of them is written.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::config::Layout;
use crate::config::error::EngineError;
use crate::storage::folder;

/// Fails if `segments` log segments for each core would take more than nine tenths of the free
/// space. The rest is for snapshots, chapters and the other users of the disk.
pub(super) fn check(dir: &Path, layout: &Layout, segments: u32) -> Result<(), EngineError> {
    layout.check()?;
    // The folder may not exist yet. A file system that does not report its size is not checked.
    let mut folders = dir.ancestors().chain([Path::new(".")]);
    let disk = folders.find_map(|folder| rustix::fs::statvfs(folder).ok());
    let Some(disk) = disk.filter(|disk| disk.f_blocks > 0) else {
        return Ok(());
    };
    let free = u128::from(disk.f_bavail) * u128::from(disk.f_frsize) + reclaimed(dir);
    let needed = u128::from(segments) * u128::from(layout.segment_bytes) * u128::from(layout.cores);
    if needed <= free / 10 * 9 {
        return Ok(());
    }
    let cause = format!(
        "they need {} MiB, and may take nine tenths of the {} MiB that are free; choose a smaller \
         --preallocate or --segment, or fewer --cores",
        needed >> 20,
        free >> 20
    );
    let source = io::Error::new(io::ErrorKind::StorageFull, cause);
    Err(EngineError::file("preallocate the logs in", dir)(source))
}

/// Returns the bytes in the logs of an interrupted `format`. The next `format` deletes those logs first.
fn reclaimed(dir: &Path) -> u128 {
    let remains = folder::remains(dir).unwrap_or_default();
    let logs = remains.iter().flat_map(|core| core.read_dir());
    let files = logs.flatten().flatten().flat_map(|file| file.metadata());
    files.map(|about| u128::from(about.blocks()) * 512).sum()
}
