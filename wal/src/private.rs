//! Creates files and folders to which the other users of the machine have no access, whatever the umask is.
//!
//! An embedded server shares the umask with its host program, so Quorate cannot rely on the umask.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

/// Returns the options for writing a file, which is created if it is missing.
#[must_use]
pub fn options() -> OpenOptions {
    let mut options = File::options();
    options.write(true).create(true).truncate(false).mode(0o660);
    options
}

/// Acts as [`File::create`].
///
/// # Errors
/// Returns the error of the operating system.
pub fn create(path: impl AsRef<Path>) -> io::Result<File> {
    options().truncate(true).open(path)
}

/// Acts as [`std::fs::create_dir_all`].
///
/// # Errors
/// Returns the error of the operating system.
pub fn create_dir_all(path: impl AsRef<Path>) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o770).create(path)
}
