//! Jobs: operations on the object store that consist of a sequence of tasks (single requests).
//!
//! - A job is a deterministic `async` procedure without threads or random numbers. Temporary failures of its tasks are
//!   retried automatically, so the job sees only final results.
//! - A job can be abandoned at any point and started again. The abandoned work does no harm, and the new job detects
//!   what is already done.

pub(crate) mod abort;
pub mod download;
pub(crate) mod groups;
pub(crate) mod inventory;
pub(crate) mod lock_of;
mod opening;
mod prune;
pub mod publish;
pub mod sweep;
pub mod upload;

use crate::store::StoreError;

use crate::key::KeyError;
use crate::manifest::ManifestError;
use crate::object::ObjectError;

use thiserror::Error;

/// The reason why a job failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum JobError {
    /// A task failed permanently, or failed the maximum number of times.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The object in the store is damaged or does not hold the expected file.
    #[error("{name}: {error}")]
    Object {
        /// The name of the object.
        name: String,
        /// The defect of the object.
        error: ObjectError,
    },
    /// The manifest in the store cannot be read, or does not allow this change.
    #[error("{name}: {error}")]
    Manifest {
        /// The name of the manifest's edit or snapshot.
        name: String,
        /// The defect of the manifest or of the change.
        error: ManifestError,
    },
    /// The store's response does not match the task. An upload also fails with this error after too
    /// many lost races with other writers.
    #[error("the store's answer does not match the request")]
    Confused,
    /// The file exceeds this limit in bytes.
    #[error("the file has more than {0} bytes")]
    TooLarge(u64),
}

impl JobError {
    /// Returns whether a download has failed because its object is missing or damaged.
    pub(crate) const fn is_loss(&self) -> bool {
        matches!(
            self,
            Self::Store(StoreError::NotFound) | Self::Object { .. }
        )
    }
}

impl From<KeyError> for JobError {
    fn from(error: KeyError) -> Self {
        Self::Store(StoreError::Key(error))
    }
}
