//! Extends the locks of the objects that are older than the kept period and that it still needs.
//!
//! An object is locked for one period from its upload on. The base of the period and the log that
//! follows it were uploaded earlier, and in an idle group they stay the base indefinitely.

use cold::store::{Outcome, StoreError, Task};

use super::{AT_ONCE, DAY, SECOND};
use crate::catalog::group::GroupObjects;
use crate::error::ObjectError;
use crate::name::{Owner, StateName};
use crate::runner::{InOrder, Store};
use crate::state::StoredState;

/// Extends the locks of these states that end soon, and those of the log after the index `after`.
/// A state's own object is locked last, so that its lock stands for all the others.
pub(super) async fn extend(
    store: &Store,
    objects: &mut GroupObjects<'_>,
    states: &[StateName],
    after: u64,
    period_seconds: u64,
) -> Result<(), ObjectError> {
    let (now, margin) = (store.wall() / SECOND, period_seconds.min(DAY / SECOND));
    let until = now + 2 * margin;
    let is_old = |state: &&StateName| (state.time / SECOND).saturating_add(period_seconds) < until;
    for state in states.iter().filter(is_old) {
        let name = state.object();
        match store.perform(Task::LockOf { name: name.clone() }).await {
            Ok(Outcome::LockedUntil(end)) if end <= now + margin => {}
            Ok(_) | Err(StoreError::Unsupported | StoreError::NotFound) => continue,
            Err(error) => return Err(ObjectError::of_task(&name, error)),
        }
        let stored = match StoredState::get(store, *state).await {
            Err(error) if error.is_permanent() => continue,
            stored => stored?,
        };
        let locks_chapters = chapters_locked_until(store, objects).await? < until;
        let blocks = stored.archive().blocks();
        let blocks = blocks.filter(|(of, _)| locks_chapters || matches!(of, Owner::Snapshot(_)));
        let blocks = blocks.map(|(owner, block)| block.object(state.group, owner));
        let mut log = objects.lines(after + 1..=u64::MAX).await?;
        log.retain(|line| line.retention.locked_at(until).is_none());
        let names = Vec::from_iter(blocks.chain(log.iter().map(|line| line.segment.object())));
        let mut locks = InOrder::new(names.iter().map(|name| store.lock(name, until)), AT_ONCE);
        while let Some(locked) = locks.next_result().await {
            locked.or_else(|error| if error.is_loss() { Ok(()) } else { Err(error) })?;
        }
        store.lock(&name, until).await?;
    }
    Ok(())
}

/// Returns the Unix time in seconds until which the newest state has locked all chapters.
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
