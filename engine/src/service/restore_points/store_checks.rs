//! The threads that check whether a node's stores give the protection that its settings ask for.
//!
//! Only a store's answer shows that, and a node must start while its stores are away. So a missing
//! protection is a failure in the node's status, and the backup goes on meanwhile.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use backup::identity::{Expectation, IDENTITY};
use cold::encrypting::find_clear;
use cold::jobs::JobError;
use cold::store::{StoreError, Task};
use cold::store_port::StorePort;
use shard::metrics::kinds::{CLEAR_DATA, STORE_FAILS};
use shard::metrics::trouble::Trouble;

use super::{LOOK_EVERY, PAUSE_FIRST, PAUSE_MAX, RestorePoints, on_store, pause};
use crate::config::archive::Retention;
use crate::service::background::thread::ServiceThread;
use crate::storage::keys::StoreRecord;

const DELETE_PREVIOUS: &str = "keep that store until all nodes run and this is the only failure, because it may have the only copy of old transfers; then restart the nodes without --cold-previous, and delete the store (see \"Keep the old store\" in docs/disasters.md)";
const TURN_LOCKS_ON: &str =
    "turn on the bucket's object lock, or start the nodes with --cold-retention expire:TIME";

/// Starts a thread for each check that applies to the node. `previous` is the address in
/// `--cold-previous`.
pub(crate) fn start(
    node: &RestorePoints,
    dir: &Path,
    previous: Option<&str>,
) -> io::Result<Vec<ServiceThread>> {
    let mut threads = Vec::new();
    if let Some(address) = previous.filter(|_| node.has_keys()) {
        // A node that has stored objects in clear must not seem healthy until the store has answered.
        if StoreRecord::of(dir).is_clear() {
            let text = "the store in --cold-previous may have objects in clear".to_owned();
            let trouble = Trouble::failure(CLEAR_DATA, text, DELETE_PREVIOUS);
            node.age.set_clear_previous(Some(trouble));
        }
        let (node, address) = (node.clone(), address.to_owned());
        let body = move |stop: &AtomicBool| repeat(stop, || check_previous(&node, &address, stop));
        threads.push(ServiceThread::start("previous-store", LOOK_EVERY, body)?);
    }
    if matches!(node.cold.stay, Retention::Lock(_)) {
        let node = node.clone();
        let body = move |stop: &AtomicBool| repeat(stop, || check_locks(&node, stop));
        threads.push(ServiceThread::start("object-lock", LOOK_EVERY, body)?);
    }
    Ok(threads)
}

/// Repeats a check with exponential backoff, until it returns true or the node stops.
fn repeat(stop: &AtomicBool, is_settled: impl Fn() -> bool) {
    let mut backoff = PAUSE_FIRST;
    while !stop.load(Ordering::Acquire) && !is_settled() {
        pause(stop, backoff);
        backoff = PAUSE_MAX.min(2 * backoff);
    }
}

/// Reports objects in clear in the previous store, and returns whether the store has answered. The node
/// does not encrypt them, because that store may be the backup of another running cluster.
fn check_previous(node: &RestorePoints, address: &str, stop: &AtomicBool) -> bool {
    // `Expectation::default()` turns off the check of the store's identity.
    let store = node.open_store_at(address, Expectation::default());
    match on_store(store, stop, find_clear) {
        Ok(found) => {
            node.age.set_clear_previous(found.map(|name| {
                let text = format!("the store in --cold-previous has objects in clear, such as {name}, and the nodes never change that store");
                Trouble::failure(CLEAR_DATA, text, DELETE_PREVIOUS)
            }));
            true
        }
        // Each attempt may take a request for every object, so a refused one is not repeated.
        Err(error) => matches!(error, JobError::Store(StoreError::Denied(_))),
    }
}

/// Reports a bucket without object lock. Returns true once the bucket has it, which cannot be undone.
fn check_locks(node: &RestorePoints, stop: &AtomicBool) -> bool {
    let ask = async |store: &StorePort| {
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
