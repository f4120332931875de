//! Reads the date until which the store locks a file.

use super::stepper::Stepper;
use super::{Job, JobError, Step};
use crate::name::Segment;
use crate::store::{Outcome, StoreError, Task};
use crate::store_port::StorePort;

/// The job that reads the lock of one file. Its result is the lock's end in Unix seconds, or 0 if
/// there is no lock.
#[derive(Debug)]
pub struct LockOf {
    segment: Segment,
    stepper: Stepper<u64>,
}

impl LockOf {
    /// Creates the job for this segment.
    #[must_use]
    pub const fn new(segment: Segment) -> Self {
        Self {
            segment,
            stepper: Stepper::new(),
        }
    }

    /// Returns the segment whose lock is read.
    #[must_use]
    pub const fn segment(&self) -> &Segment {
        &self.segment
    }
}

impl Job for LockOf {
    type Output = u64;

    fn step(&mut self, budget: usize) -> Step<u64> {
        let start = |store| lock_of(store, self.segment.object());
        self.stepper.step(budget, |until| *until, start)
    }

    fn ended(&mut self, result: Result<Outcome, StoreError>) {
        self.stepper.ended(result);
    }
}

pub(crate) async fn lock_of(store: StorePort, name: String) -> Result<u64, JobError> {
    match store.perform(Task::LockOf { name }).await {
        Ok(Outcome::LockedUntil(until)) => Ok(until),
        Ok(_) => Err(JobError::Confused),
        Err(StoreError::Unsupported) => Ok(0),
        Err(error) => Err(error.into()),
    }
}
