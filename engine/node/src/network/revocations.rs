//! The files in which a node remembers revoked certificates and tokens. They stay revoked even if the operator's
//! revocation list is lost or replaced by an older copy.

mod exchange;

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::config::error::EngineError;
use crate::config::files::replace_file;
use crate::config::text;
pub use crate::network::revocations::exchange::{Refusals, Revocations, RevokedTokens};

/// The size limit of a file. It is enough for several revocation lists of the maximum length.
const BYTES_MAX: u64 = 64 << 20;

/// A file of revoked certificates or tokens in a data folder. Revocations are never removed, so their
/// number tells whether the file is current.
#[derive(Debug)]
pub struct RevocationFile {
    dir: PathBuf,
    name: &'static str,
    /// The number of revocations in the file, which has a line for each.
    written: usize,
}

impl RevocationFile {
    /// Returns the file, and what `parse` makes of its text. A missing file is empty.
    ///
    /// # Errors
    /// Fails if the file cannot be read or parsed.
    pub fn open<T, E: ToString>(
        dir: &Path,
        name: &'static str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<(Self, T), EngineError> {
        let path = dir.join(name);
        let text = match text::read(&path, BYTES_MAX) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
            read => read,
        };
        let text = text.map_err(EngineError::file("read", &path))?;
        let parsed = parse(&text).map_err(|why| io::Error::other(why.to_string()));
        let parsed = parsed.map_err(EngineError::file("read", &path))?;
        let file = Self {
            dir: dir.to_owned(),
            name,
            written: text.lines().count(),
        };
        Ok((file, parsed))
    }

    /// Replaces the file durably by `text`.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn replace(&self, text: &str) -> Result<(), EngineError> {
        replace_file(&self.dir, self.name, text)
    }

    /// Durably replaces the file by `text`, which has `count` revocations. Does nothing if the file already has that
    /// many.
    ///
    /// # Errors
    /// Fails if the file cannot be written. The next call then tries again.
    pub fn update(
        &mut self,
        count: usize,
        text: impl FnOnce() -> String,
    ) -> Result<(), EngineError> {
        if count != self.written {
            self.replace(&text())?;
            self.written = count;
        }
        Ok(())
    }
}
