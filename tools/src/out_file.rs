//! A file that a command writes when its long work is done.
//!
//! An unwritable path is refused before the work begins. If the work fails, an existing file at that path is left
//! untouched.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use crate::catalogue::usage;
use crate::failure::Failure;

/// A path that was writable when it was checked, and the flag that names it.
pub(crate) struct OutFile {
    path: PathBuf,
    flag: &'static str,
}

impl OutFile {
    pub(crate) fn new(path: &Path, flag: &'static str) -> Result<Self, Failure> {
        let file = Self {
            path: path.to_owned(),
            flag,
        };
        let tried = match File::create_new(path) {
            Ok(_) => fs::remove_file(path),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                File::options().append(true).open(path).map(drop)
            }
            Err(error) => Err(error),
        };
        tried.map_err(|error| file.failure(&error))?;
        Ok(file)
    }

    pub(crate) fn write(self, content: impl AsRef<[u8]>) -> Result<(), Failure> {
        fs::write(&self.path, content).map_err(|error| self.failure(&error))
    }

    /// Creates the file, and lets `write` fill it incrementally.
    pub(crate) fn stream(self, write: impl FnOnce(File) -> io::Result<()>) -> Result<(), Failure> {
        (File::create(&self.path).and_then(write)).map_err(|error| self.failure(&error))
    }

    fn failure(&self, error: &io::Error) -> Failure {
        let cause = format!("{} cannot be written: {error}", self.path.display());
        let fix = "name a file in a folder that you may write to".to_owned();
        Failure::new(&usage::CONFIGURATION, cause, self.flag).with_fix(vec![fix])
    }
}
