//! Aborts a multipart upload, so that the store frees its parts.
//!
//! - An upload that does not exist counts as aborted.

use super::JobError;
use crate::store::{StoreError, Task};
use crate::store_port::StorePort;

pub(crate) async fn abort(store: StorePort, name: String, upload: String) -> Result<(), JobError> {
    match store.change(Task::Abort { name, upload }).await {
        Err(JobError::Store(StoreError::NotFound | StoreError::Unsupported)) => Ok(()),
        result => result,
    }
}
