//! Aborts a multipart upload, so that the store frees its parts.
//!
//! - An upload that does not exist counts as aborted.

use super::stepper::Stepper;
use super::{Job, JobError, Step};
use crate::store::{Outcome, StoreError, Task};
use crate::store_port::StorePort;

/// The job that aborts one multipart upload.
#[derive(Debug)]
pub struct Abort {
    name: String,
    upload: String,
    stepper: Stepper<()>,
}

impl Abort {
    /// Creates the job for the object `name` and the upload id `upload`.
    #[must_use]
    pub const fn new(name: String, upload: String) -> Self {
        Self {
            name,
            upload,
            stepper: Stepper::new(),
        }
    }
}

impl Job for Abort {
    type Output = ();

    fn step(&mut self, budget: usize) -> Step<()> {
        let start = |store| abort(store, self.name.clone(), self.upload.clone());
        self.stepper.step(budget, std::mem::take, start)
    }

    fn ended(&mut self, result: Result<Outcome, StoreError>) {
        self.stepper.ended(result);
    }
}

pub(crate) async fn abort(store: StorePort, name: String, upload: String) -> Result<(), JobError> {
    match store.change(Task::Abort { name, upload }).await {
        Err(JobError::Store(StoreError::NotFound | StoreError::Unsupported)) => Ok(()),
        result => result,
    }
}
