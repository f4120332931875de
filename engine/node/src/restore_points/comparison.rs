//! A follower's check that its store is the one into which the leader writes.
//!
//! Comparing the stores' identities is not enough, because a copy of a store has the same identity. A
//! copy does not get the new restore points, so the check looks for those.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use backup::name;
use cold::store::{StoreError, Task};
use machine::ids::Time;

use super::{RestorePoints, block_on};
use crate::client::Client;
use crate::config::clock::SystemClock;

/// The nanoseconds between two checks: normally, and after a check has not found the expected restore point.
const USUAL_NS: u64 = 60_000_000_000;
const SOON_NS: u64 = 3_000_000_000;

/// The nanoseconds after which a check is given up, so that this node is free to create restore
/// points if it becomes the leader.
const TIMEOUT_NS: u64 = 1_000_000_000;

/// A restore point counts as missing when this many checks in a row have not found it. A network file system may show a
/// new file only after some seconds.
const MISSES_MIN: u32 = 3;

pub(super) struct Comparison {
    due: Time,
    /// The time of the restore point that was not found, and the number of checks that have not found it.
    missed: Option<(u64, u32)>,
}

impl Comparison {
    pub(super) fn new() -> Self {
        Self {
            due: SystemClock.now().plus(SOON_NS),
            missed: None,
        }
    }

    /// If a check is due, looks for the leader's newest restore point in the node's own store.
    pub(super) fn advance(&mut self, node: &RestorePoints, client: &mut Client, stop: &AtomicBool) {
        let now = SystemClock.now();
        let Some(newest) = node.age.current(now).filter(|_| now >= self.due) else {
            return;
        };
        // After repeated misses, look for the newest restore point again, because retention may have
        // removed the one that was missed.
        let (time, misses) = match self.missed {
            Some((time, misses)) if misses < MISSES_MIN => (time, misses),
            missed => (newest, missed.map_or(0, |(_, misses)| misses)),
        };
        let is_allowed = client
            .placement_of(node.node)
            .is_some_and(|own| !own.withholds_uploads);
        let is_missing = is_allowed && lacks(node, time, stop) == Some(true);
        self.missed = is_missing.then_some((time, misses.saturating_add(1)));
        node.age
            .set_lacks_restore_point(is_missing && misses >= MISSES_MIN);
        self.due = now.plus(if is_missing { SOON_NS } else { USUAL_NS });
    }
}

/// Returns whether the node's store lacks a restore point, or `None` if the store does not answer in time.
fn lacks(node: &RestorePoints, time: u64, stop: &AtomicBool) -> Option<bool> {
    let (mut runner, name) = (node.open_store().ok()?, name::moment(time));
    let (store, end) = (runner.store(), SystemClock.now().plus(TIMEOUT_NS));
    let outcome = block_on(&mut runner, store.perform(Task::Head { name }), || {
        let goes_on = SystemClock.now() < end && !stop.load(Ordering::Acquire);
        goes_on.then_some(Duration::from_millis(20)).ok_or(())
    });
    Some(matches!(outcome.ok()?, Err(StoreError::NotFound)))
}
