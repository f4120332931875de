//! Reads the date until which the store locks a file.

use super::JobError;
use crate::store::{Outcome, StoreError, Task};
use crate::store_port::StorePort;

/// Returns the end of an object's lock in Unix seconds, or 0 if there is no lock.
pub(crate) async fn lock_of(store: StorePort, name: String) -> Result<u64, JobError> {
    match store.perform(Task::LockOf { name }).await {
        Ok(Outcome::LockedUntil(until)) => Ok(until),
        Ok(_) => Err(JobError::Confused),
        Err(StoreError::Unsupported) => Ok(0),
        Err(error) => Err(error.into()),
    }
}
