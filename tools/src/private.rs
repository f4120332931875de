//! Creates files and folders for a ledger's data, with permissions that exclude the other users of the machine.

use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::Path;

use rustix::fs::Mode;
use rustix::process::umask;
use tempfile::TempDir;

/// Adds permission bits to the umask, so that files created by this process never get those permissions. Call it before
/// another thread creates files.
pub(crate) fn withhold(bits: u32) {
    let inherited = umask(Mode::RWXG | Mode::RWXO);
    umask(inherited | Mode::from_raw_mode(bits));
}

/// Writes a file that does not exist yet, durably.
pub(crate) fn write_new(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut options = File::options();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o660)
        .open(path)?;
    file.write_all(bytes)?;
    file.sync_all()
}

pub(crate) fn temporary_folder(prefix: &str) -> io::Result<TempDir> {
    tempfile::Builder::new()
        .prefix(prefix)
        .permissions(Permissions::from_mode(0o700))
        .tempdir()
}
