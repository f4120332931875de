//! Reads the date until which the store locks a file.

use super::{Job, JobError, Step};
use crate::name::Segment;
use crate::store::{Outcome, StoreError, Task};

/// The job that reads the lock of one file. Its result is the lock's end in Unix seconds, or 0 if
/// there is no lock.
#[derive(Debug)]
pub struct LockOf {
    segment: Segment,
    until: Option<Result<u64, JobError>>,
}

impl LockOf {
    /// Creates the job for this segment.
    #[must_use]
    pub const fn new(segment: Segment) -> Self {
        Self {
            segment,
            until: None,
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

    fn step(&mut self, _budget: usize) -> Step<u64> {
        match &self.until {
            None => Step::Ask(Task::LockOf {
                name: self.segment.object(),
            }),
            Some(Ok(until)) => Step::Done(*until),
            Some(Err(error)) => Step::Failed(error.clone()),
        }
    }

    fn ended(&mut self, result: Result<Outcome, StoreError>) {
        self.until = Some(match result {
            Ok(Outcome::LockedUntil(until)) => Ok(until),
            Err(StoreError::Unsupported) => Ok(0),
            Err(error) => Err(error.into()),
            Ok(_) => Err(JobError::Confused),
        });
    }
}
