//! The thread that checks whether a node's bucket has object lock enabled, as the node's retention setting demands.
//!
//! The check needs an answer from the store, but a node must be able to start while its stores are unreachable. So a
//! missing object lock does not prevent a start. It is reported as a failure in the node's status, and the backup goes
//! on meanwhile.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use backup::identity::IDENTITY;
use backup::runner::Store;
use cold::jobs::JobError;
use cold::store::{StoreError, Task};
use shard::metrics::kinds::STORE_FAILS;
use shard::metrics::trouble::Trouble;

use super::{LOOK_EVERY, PAUSE_FIRST, PAUSE_MAX, RestorePoints, on_store, pause};
use crate::config::archive::Retention;
use crate::runtime::service_thread::ServiceThread;

const TURN_LOCKS_ON: &str =
    "turn on the bucket's object lock, or start the nodes with --cold-retention expire:TIME";

/// Starts the thread, if the node's retention needs locks.
pub(super) fn start(node: &RestorePoints) -> io::Result<Option<ServiceThread>> {
    if !matches!(node.cold.stay, Retention::Lock(_)) {
        return Ok(None);
    }
    let node = node.clone();
    let body = move |stop: &AtomicBool| {
        let mut backoff = PAUSE_FIRST;
        while !stop.load(Ordering::Acquire) && !check_locks(&node, stop) {
            pause(stop, backoff);
            backoff = PAUSE_MAX.min(2 * backoff);
        }
    };
    ServiceThread::start("object-lock", LOOK_EVERY, body).map(Some)
}

/// Reports a bucket without object lock. Returns true once the bucket has object lock, which cannot be disabled again.
fn check_locks(node: &RestorePoints, stop: &AtomicBool) -> bool {
    let ask = async |store: &Store| {
        let name = IDENTITY.to_owned();
        Ok(store.perform(Task::LockOf { name }).await?)
    };
    match on_store(node.open_store(), stop, ask) {
        Ok(_) | Err(JobError::Store(StoreError::NotFound)) => {
            node.age.set_missing_locks(None);
            true
        }
        Err(JobError::Store(StoreError::Unsupported)) => {
            let text = "the bucket has no object lock, so the backup can be deleted in spite of --cold-retention lock:TIME";
            let trouble = Trouble::failure(STORE_FAILS, text.to_owned(), TURN_LOCKS_ON);
            node.age.set_missing_locks(Some(trouble));
            false
        }
        Err(_) => false,
    }
}
