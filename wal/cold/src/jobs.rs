//! Jobs: operations on the object store that consist of a sequence of tasks (single requests).
//!
//! - A job is a deterministic `async` procedure without threads or random numbers. Tasks that fail
//!   temporarily are retried for it, so it sees only final results.
//! - A job can be abandoned at any point and started again. Its earlier work does no harm, and the
//!   new job finds it.
//! - The tier runs the procedures themselves. The types that implement [`Job`] let another caller
//!   run one step by step.

pub mod abort;
pub mod download;
pub mod groups;
pub mod inventory;
pub mod lock_of;
mod opening;
mod prune;
pub mod publish;
mod stepper;
pub mod sweep;
pub mod upload;

use crate::store::{Outcome, StoreError, Task};

use crate::key::KeyError;
use crate::manifest::ManifestError;
use crate::object::ObjectError;

use thiserror::Error;

/// The next action of a job.
#[derive(Debug)]
pub enum Step<T> {
    /// The job needs this task to be performed, and waits for its result.
    Ask(Task),
    /// The job has done some computation and must be stepped again.
    Again,
    /// The job has finished with this result.
    Done(T),
    /// The job has failed.
    Failed(JobError),
}

/// The reason why a job failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum JobError {
    /// A task failed permanently, or failed the maximum number of times.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The object in the store is damaged or has other content.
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

impl From<KeyError> for JobError {
    fn from(error: KeyError) -> Self {
        Self::Store(StoreError::Key(error))
    }
}

/// An operation on the store whose caller performs its tasks, one at a time.
pub trait Job {
    /// The result of a successful job.
    type Output;

    /// Advances the job, and processes about `budget` bytes at most. Call it at the start, after
    /// [`Step::Again`] and after [`Job::ended`].
    fn step(&mut self, budget: usize) -> Step<Self::Output>;

    /// Passes the result of the requested task to the job.
    fn ended(&mut self, result: Result<Outcome, StoreError>);
}
