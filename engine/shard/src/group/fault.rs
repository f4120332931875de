//! What can be wrong with a file of a group.

use raft::state_machine::RestoreError;
use wal::Shortage;
use wal::archive::{ArchiveError, Name};

use crate::group::manifest::ManifestError;

/// A file that is not what it should be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name}: {why}")]
pub struct Fault {
    /// Which file.
    pub name: Name,
    /// What is wrong with it.
    pub why: FaultKind,
}

/// What is wrong with a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FaultKind {
    /// It cannot be read, or is not there.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// A manifest that cannot be read.
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    /// It has another length than in its manifest.
    #[error("it holds {found} bytes, {expected} expected")]
    Length {
        /// Its length in bytes.
        found: u64,
        /// The manifest's value.
        expected: u64,
    },
    /// Its hash differs from the one in its manifest.
    #[error("its hash does not match")]
    Hash,
    /// The machine does not take it.
    #[error(transparent)]
    Machine(#[from] RestoreError),
    /// It is no sealed segment of its group and first entry, or its header, footer or envelope is damaged.
    #[error("it is not a sound sealed segment; `quorate inspect segment` shows the damage")]
    Sealed,
    /// The state machine restored it, and the resulting digest differs from the manifest's.
    #[error("the restored state has another digest")]
    Digest,
}

impl FaultKind {
    /// Returns the resource that the process lacked, if the file itself is not at fault.
    #[must_use]
    pub const fn shortage(self) -> Option<Shortage> {
        match self {
            Self::Archive(error) => error.shortage(),
            _ => None,
        }
    }

    /// The file is whole, and of a version that this program does not read.
    pub(crate) fn is_of_another_version(self) -> bool {
        matches!(
            self,
            Self::Machine(RestoreError::Version(_)) | Self::Manifest(ManifestError::Version(_))
        )
    }
}
