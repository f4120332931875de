//! The reasons why an object of the backup cannot be read or written.

use cold::jobs::JobError;
use cold::key::KeyError;
use cold::store::StoreError;

/// The reason why an object cannot be read or written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ObjectError {
    /// The store does not have the object with this name.
    #[error("the object {0} is missing")]
    Missing(String),
    /// The object does not have the content that its name or its checksums promise.
    #[error("the object {name} is damaged: {cause}")]
    Damaged {
        /// The name of the object.
        name: String,
        /// The defect of the object.
        cause: String,
    },
    /// The store or the key provider failed.
    #[error("{name}: {source}")]
    Store {
        /// The name of the object, or the prefix of a listing.
        name: String,
        /// The error of the store or of the key provider.
        source: StoreError,
    },
    /// The oldest part of a group's backup contains an erased attachment that cannot be removed
    /// from it, so that part will be deleted.
    #[error(
        "the backup has an erased attachment from below level 7 in clear ({name}), and the times that need it will be given up after {days} more days, once a later snapshot is stored"
    )]
    InClear {
        /// The name of the object that announces the deletion.
        name: String,
        /// The number of days until that part of the backup is deleted.
        days: u64,
        /// True if the deletion is near, and the operator has not chosen a retention period.
        is_last_call: bool,
    },
}

impl ObjectError {
    /// Returns the error for a damaged object.
    #[must_use]
    pub(crate) fn damaged(name: &str, cause: impl ToString) -> Self {
        let (name, cause) = (name.to_owned(), cause.to_string());
        Self::Damaged { name, cause }
    }

    /// Returns the error for an object that an earlier attempt found missing or damaged.
    pub(crate) fn unreadable(name: &str) -> Self {
        Self::damaged(name, "it could not be read")
    }

    /// Returns the error for a request about the object `name` that failed.
    #[must_use]
    pub(crate) fn of_task(name: &str, source: StoreError) -> Self {
        let name = name.to_owned();
        match source {
            StoreError::NotFound => Self::Missing(name),
            source => Self::Store { name, source },
        }
    }

    /// Returns the error for a job of the cold tier that failed on the object `name`.
    #[must_use]
    pub(crate) fn of_job(name: &str, error: JobError) -> Self {
        match error {
            JobError::Store(source) => Self::of_task(name, source),
            JobError::Object { name, error } => Self::damaged(&name, error),
            JobError::Manifest { name, error } => Self::damaged(&name, error),
            other => Self::damaged(name, other),
        }
    }

    /// Returns the name of the object.
    #[must_use]
    pub fn object(&self) -> &str {
        let (Self::Missing(name)
        | Self::Damaged { name, .. }
        | Self::Store { name, .. }
        | Self::InClear { name, .. }) = self;
        name
    }

    /// Returns true if the object itself is lost, so that trying again cannot help.
    #[must_use]
    pub const fn is_loss(&self) -> bool {
        matches!(self, Self::Missing(_) | Self::Damaged { .. })
    }

    /// Returns true if the keys that decrypt the object are missing or wrong.
    #[must_use]
    pub const fn is_of_keys(&self) -> bool {
        let Self::Store {
            source: StoreError::Key(error),
            ..
        } = self
        else {
            return false;
        };
        !matches!(error, KeyError::Unavailable)
    }

    /// Turns the error into a loss if the key provider works and cannot decrypt the object.
    pub(crate) fn counting_lost_keys(self) -> Self {
        match self {
            Self::Store {
                name,
                source: StoreError::Key(error @ (KeyError::Missing(_) | KeyError::Damaged)),
            } => Self::damaged(&name, format!("it cannot be decrypted: {error}")),
            other => other,
        }
    }

    /// Returns true if the object is lost or cannot be decrypted, and the store itself works.
    #[must_use]
    pub const fn is_permanent(&self) -> bool {
        self.is_loss() || self.is_of_keys()
    }
}
