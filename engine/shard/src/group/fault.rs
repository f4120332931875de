//! The errors of a group's snapshots, chapters, manifests and sealed segments.

use machine::state_machine::RestoreError;
use wal::Shortage;
use wal::archive::{ArchiveError, Name};

use crate::group::manifest::ManifestError;

/// A file that is missing, damaged or unusable, together with the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name}: {why}")]
pub struct Fault {
    /// The name of the file.
    pub name: Name,
    /// The reason why the file cannot be used.
    pub why: FaultKind,
}

/// The reason why a file cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FaultKind {
    /// The file is missing or cannot be read.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// The file is a manifest that cannot be parsed.
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    /// The file's length differs from the length in its manifest.
    #[error("it holds {found} bytes, {expected} expected")]
    Length {
        /// The actual length in bytes.
        found: u64,
        /// The length in bytes according to the manifest.
        expected: u64,
    },
    /// The file's hash differs from the hash in its manifest.
    #[error("its hash does not match")]
    Hash,
    /// The state machine refused to restore from the file.
    #[error(transparent)]
    Machine(#[from] RestoreError),
    /// The file is a sealed segment whose header, footer or envelope is damaged, or whose content
    /// does not match the group and first entry in its name.
    #[error("it is not a valid sealed segment; `quorate debug inspect segment` shows the damage")]
    Sealed,
    /// The state machine restored the snapshot, but the resulting digest differs from the one in
    /// the manifest.
    #[error("the restored state does not match the digest in its manifest")]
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

    /// Returns whether the file is intact but has a format version that this binary cannot read.
    pub(crate) fn is_of_another_version(self) -> bool {
        matches!(
            self,
            Self::Machine(RestoreError::Version(_)) | Self::Manifest(ManifestError::Version(_))
        )
    }
}
