//! Retention, which removes stored snapshots, blocks and restore points while every time in the retention period stays
//! restorable.
//!
//! An object is removed only for one of two reasons, and each removal is safe on its own. So a
//! crash at any step does no harm, and neither does a second leader with an older view.
//!
//! - **Thinning.** If the log between them is unbroken, an older stored snapshot makes a newer one
//!   redundant, and a later restore point makes an earlier one redundant. Neither rule applies in
//!   reverse, so two leaders cannot each remove the object on which the other relies.
//! - **Expiry.** The *cutoff* is the start of the kept period, or the newest restore point if that is
//!   older. Restore points before the cutoff are removed. So are the stored snapshots and the log
//!   before the snapshot from which the cutoff is restored. That snapshot is always one that thinning
//!   never removes.
//!
//! Chapters (files of past transfers) are never removed, because every later stored snapshot needs
//! them. No decision trusts the node's clock. The module `ages` computes the age of a group's time, and
//! the store's own clock determines the ages of objects and locks.

mod ages;
mod locks;
mod losses;
mod restore_points;
mod stored_snapshots;

use cold::limits::REFUSALS_MAX;
use cold::offload::Policy;
use cold::store::{Outcome, Task};

use self::ages::Ages;
pub(crate) use self::ages::LeapWatch;
pub(crate) use self::locks::extend_longest;
pub(crate) use self::losses::record_loss;
use self::losses::recorded_losses;
pub use self::restore_points::thin_moments;
pub use self::stored_snapshots::thin_group;
pub(crate) use self::stored_snapshots::{remove_before_base, thin_group_with_grace};
use crate::catalog::oldest_moment;
use crate::error::ObjectError;
use crate::moment::StoredMoment;
use crate::runner::{InOrder, Store};

const SECOND: u64 = 1_000_000_000;
const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
const MONTH: u64 = 30 * DAY;

/// The number of objects that are removed or locked concurrently.
const AT_ONCE: usize = 8;

/// Returns the length of the kept period in nanoseconds, or `None` if everything is kept.
pub(crate) const fn period_of(policy: Policy) -> Option<u64> {
    match policy {
        Policy::Keep => None,
        Policy::Expire(seconds) | Policy::Lock(seconds) => Some(seconds.saturating_mul(SECOND)),
    }
}

/// The oldest time that must stay restorable, and the restore point that restores it.
struct Cutoff {
    time: u64,
    restore_point: StoredMoment,
}

/// Returns the oldest time that must stay restorable, or `None` if nothing may expire.
async fn cutoff(store: &Store, ages: &Ages, policy: Policy) -> Result<Option<Cutoff>, ObjectError> {
    let Some((period, newest)) = period_of(policy).zip(ages.newest_restore_point) else {
        return Ok(None);
    };
    cutoff_at(store, ages.time_of(period).min(newest)).await
}

/// Returns the cutoff at this time, or `None` if no restore point that can be read restores it.
async fn cutoff_at(store: &Store, time: u64) -> Result<Option<Cutoff>, ObjectError> {
    let mut from = Some(time);
    while let Some(earliest) = from
        && let Some(found) = oldest_moment(store, earliest).await?
    {
        match StoredMoment::get(store, found).await {
            Ok(restore_point) => {
                return Ok(Some(Cutoff {
                    time,
                    restore_point,
                }));
            }
            Err(error) if error.is_loss() => from = found.checked_add(1),
            // Millions of later restore points may need the same unavailable key, so none is tried.
            Err(error) if error.is_of_keys() => break,
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

/// Reads a restore point. Returns `None` if it is lost or cannot be decrypted.
async fn read_restore_point(store: &Store, time: u64) -> Result<Option<StoredMoment>, ObjectError> {
    match StoredMoment::get(store, time).await {
        Err(error) if error.is_permanent() => Ok(None),
        read => read.map(Some),
    }
}

/// Removes an object unless it is locked, and returns whether it is gone.
async fn remove(store: &Store, name: String, policy: Policy) -> Result<bool, ObjectError> {
    // Check the lock first, because a versioned bucket accepts the deletion of a locked object, and
    // then hides the object.
    let is_locking = matches!(policy, Policy::Lock(_));
    let lock_query = match is_locking {
        true => store.clone(),
        false => store.with_attempts(1),
    };
    match lock_query
        .perform(Task::LockOf { name: name.clone() })
        .await
    {
        Ok(Outcome::LockedUntil(until)) if until > store.second() => return Ok(false),
        Err(error) if is_locking && error.is_passing() => {
            return Err(ObjectError::of_task(&name, error));
        }
        _ => {}
    }
    match store.perform(Task::Delete { name: name.clone() }).await {
        Err(error) if error.is_passing() => Err(ObjectError::of_task(&name, error)),
        result => Ok(result.is_ok()),
    }
}

/// Removes objects, the oldest first. It stops once many have turned out to be locked, because the remaining objects
/// are younger and so are locked too.
async fn remove_all(store: &Store, names: Vec<String>, policy: Policy) -> Result<(), ObjectError> {
    let removals = names.into_iter().map(|name| remove(store, name, policy));
    let (mut removals, mut refused) = (InOrder::new(removals, AT_ONCE), 0);
    while refused < REFUSALS_MAX
        && let Some(is_gone) = removals.next_result().await
    {
        refused += usize::from(!is_gone?);
    }
    Ok(())
}
