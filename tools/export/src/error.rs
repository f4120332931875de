//! The reasons why an export fails.

use std::io;
use std::path::{Path, PathBuf};

use engine::ClientError;
use engine::changes::ChangesError;

/// The reason why an export has stopped.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ExportError {
    /// The source cannot be read, or lacks a transfer that was exported before.
    #[error(transparent)]
    Source(#[from] ChangesError),
    /// A file or a folder cannot be read or written.
    #[error("{path}: {source}")]
    File {
        /// The path of the file or the folder.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// Another export is writing to the folder.
    #[error("another export is writing to {0}")]
    InUse(PathBuf),
    /// The newest file of a group is damaged, or was not written by an export.
    #[error("{0} is damaged or was not written by an export; remove it to export its rows again")]
    Foreign(PathBuf),
    /// The client has gained the right to read this ledger, and the folder lacks the ledger's earlier transfers.
    #[error(
        "the folder lacks earlier transfers of ledger {0}, because it was exported without the right to read them"
    )]
    Incomplete(u32),
}

impl ExportError {
    pub(crate) fn at<E: Into<io::Error>>(path: &Path) -> impl Fn(E) -> Self {
        move |source| Self::File {
            path: path.to_owned(),
            source: source.into(),
        }
    }
}

impl From<ClientError> for ExportError {
    fn from(error: ClientError) -> Self {
        Self::Source(error.into())
    }
}
