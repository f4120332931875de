//! Aborts a multipart upload, so that the store frees its parts.
//!
//! - An upload that does not exist counts as aborted.

use super::{Job, JobError, Step};
use crate::store::{Outcome, StoreError, Task};

/// The job that aborts one multipart upload.
#[derive(Debug)]
pub struct Abort {
    name: String,
    upload: String,
    ended: Option<Result<(), JobError>>,
}

impl Abort {
    /// Creates the job for the object `name` and the upload id `upload`.
    #[must_use]
    pub const fn new(name: String, upload: String) -> Self {
        Self {
            name,
            upload,
            ended: None,
        }
    }
}

impl Job for Abort {
    type Output = ();

    fn step(&mut self, _budget: usize) -> Step<()> {
        match self.ended.take() {
            Some(Ok(())) => Step::Done(()),
            Some(Err(error)) => Step::Failed(error),
            None => Step::Ask(Task::Abort {
                name: self.name.clone(),
                upload: self.upload.clone(),
            }),
        }
    }

    fn ended(&mut self, result: Result<Outcome, StoreError>) {
        self.ended = Some(match result {
            Ok(Outcome::Done) | Err(StoreError::NotFound | StoreError::Unsupported) => Ok(()),
            Ok(_) => Err(JobError::Confused),
            Err(error) => Err(error.into()),
        });
    }
}
