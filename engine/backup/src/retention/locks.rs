//! Extends the locks of objects that are older than the retention period, but are still needed to
//! restore a time within it.
//!
//! An object is locked for one period from its upload on. But the start of the period is restored from
//! a base snapshot and a log that were uploaded earlier, and an idle group needs those indefinitely.

use std::collections::BTreeSet;

use cold::kinds::{Kind, Lock, TABLE};
use cold::store::{Outcome, StoreError, Task};

use super::{AT_ONCE, DAY, SECOND};
use crate::catalog::group::GroupObjects;
use crate::error::ObjectError;
use crate::name::{Owner, StateName, states_of};
use crate::runner::{InOrder, Store};
use crate::state::StoredState;

/// Extends each lock that ends soon, for these stored snapshots and for the log after index `after`.
pub(super) async fn extend(
    store: &Store,
    objects: &mut GroupObjects<'_>,
    states: &[StateName],
    after: u64,
    period_seconds: u64,
) -> Result<(), ObjectError> {
    let (now, margin) = (store.second(), period_seconds.min(DAY / SECOND));
    let (soon, until) = (now + margin, now + 2 * margin);
    // The group's time may be ahead, so a snapshot's age is taken from the store's write time.
    let mut listed = match states.first() {
        Some(state) => store.list_all(&states_of(state.group)).await?,
        None => Vec::new(),
    };
    listed.retain(|object| object.written.saturating_add(period_seconds) >= until);
    let young = BTreeSet::from_iter(listed.into_iter().map(|object| object.name));
    for state in states.iter().filter(|it| !young.contains(&it.object())) {
        if !ends_by(store, state.object(), soon).await? {
            continue;
        }
        let stored = match StoredState::get(store, *state).await {
            Err(error) if error.is_permanent() => continue,
            stored => stored?,
        };
        let locks_chapters = chapters_locked_until(store, objects).await? < until;
        if locks_chapters && stored.archive().first_chapter > 0 {
            crate::old_history::lock(store, state.group, until).await?;
        }
        let blocks = stored.archive().blocks();
        let blocks = blocks.filter(|(of, _)| locks_chapters || matches!(of, Owner::Snapshot(_)));
        let blocks = blocks.map(|(owner, block)| block.object(state.group, owner));
        lock_all(store, state.object(), blocks, until).await?;
    }
    let first = after.saturating_add(1);
    if let Some(oldest) = objects.lines(first..=first).await?.pop()
        && ends_by(store, oldest.segment.object(), soon).await?
    {
        let mut log = objects.lines(first..=u64::MAX).await?;
        log.retain(|line| *line != oldest && line.retention.locked_at(until).is_none());
        let others = log.iter().map(|line| line.segment.object());
        lock_all(store, oldest.segment.object(), others, until).await?;
    }
    Ok(())
}

/// Extends the locks of the objects on which all others may depend, so that they outlast every
/// other lock. The other locks end within two retention periods.
pub(crate) async fn extend_longest(store: &Store, period_seconds: u64) -> Result<(), ObjectError> {
    store.read_clock().await?;
    let eighths =
        |count: u64| (store.second()).saturating_add(period_seconds.saturating_mul(count) / 8);
    let (soon, until) = (eighths(17), eighths(20));
    // Lock the object `owner` last. Its lock serves as the marker for the objects in the directories: their locks are
    // extended only if the lock of `owner` ends soon.
    let owner = Kind::Owner.row().place;
    for row in TABLE.iter().rev().filter(|row| row.lock == Lock::Longest) {
        let is_single = row.rest.is_empty();
        let judged = if is_single { row.place } else { owner };
        if !ends_by(store, judged.to_owned(), soon).await? {
            continue;
        }
        if is_single {
            store.lock(row.place, until).await?;
            continue;
        }
        let mut after = Some(String::new());
        while let Some(previous) = after.take() {
            let (objects, has_more) = store.list(row.place, &previous).await?;
            let mut names = objects.into_iter().map(|object| object.name);
            if let Some(last) = names.next_back() {
                after = has_more.then(|| last.clone());
                lock_all(store, last, names, until).await?;
            }
        }
    }
    Ok(())
}

/// Returns whether an object supports locks, and has no lock that lasts beyond this Unix time in seconds.
async fn ends_by(store: &Store, name: String, second: u64) -> Result<bool, ObjectError> {
    match store
        .perform(Task::LockOf {
            name: store.stored_name(&name),
        })
        .await
    {
        Ok(outcome) => Ok(matches!(outcome, Outcome::LockedUntil(end) if end <= second)),
        Err(StoreError::Unsupported | StoreError::NotFound) => Ok(false),
        Err(error) => Err(ObjectError::of_task(&name, error)),
    }
}

/// Locks each existing object in `others`, and then `last`. A lock on `last` thus proves that all are locked.
async fn lock_all(
    store: &Store,
    last: String,
    others: impl Iterator<Item = String>,
    until: u64,
) -> Result<(), ObjectError> {
    let lock = |name: String| async move {
        match store.lock(&name, until).await {
            Err(error) if error.is_loss() => Ok(()),
            locked => locked,
        }
    };
    let mut locks = InOrder::new(others.map(lock), AT_ONCE);
    while let Some(locked) = locks.next_result().await {
        locked?;
    }
    lock(last).await
}

/// Returns the Unix time in seconds until which the newest stored snapshot has locked all chapters.
async fn chapters_locked_until(
    store: &Store,
    objects: &mut GroupObjects<'_>,
) -> Result<u64, ObjectError> {
    let Some(newest) = objects.states().await?.pop() else {
        return Ok(0);
    };
    match StoredState::get(store, newest).await {
        Err(error) if error.is_permanent() => Ok(0),
        stored => Ok(stored?.archive().chapters_locked_until.to_native()),
    }
}
