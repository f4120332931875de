//! Finds restore points by their time. A search needs only a few listings, even if there are many restore points.

use crate::error::ObjectError;
use crate::name::{self, MOMENTS};
use crate::runner::Store;

/// Returns the times of the newest restore points at or before a time, newest first, and whether
/// older ones may follow.
pub(crate) async fn page(store: &Store, newest: u64) -> Result<(Vec<u64>, bool), ObjectError> {
    let after = newest.checked_add(1).map_or_else(String::new, name::moment);
    page_after(store, after).await
}

async fn page_after(store: &Store, mut after: String) -> Result<(Vec<u64>, bool), ObjectError> {
    loop {
        let (objects, has_more) = store.list(MOMENTS, &after).await?;
        let times = objects.iter().map(|one| name::time_of_moment(&one.name));
        let times = Vec::from_iter(times.flatten());
        match objects.last() {
            Some(foreign) if times.is_empty() && has_more => after.clone_from(&foreign.name),
            _ => return Ok((times, has_more)),
        }
    }
}

/// Returns the time of the newest restore point at or before a time. It does not check that the restore point can be
/// restored.
///
/// It costs one listing request, which asks for only a short page if the time is `u64::MAX`.
///
/// # Errors
/// Fails if the store fails.
pub async fn newest_moment(store: &Store, at_or_before: u64) -> Result<Option<u64>, ObjectError> {
    let (times, _) = match at_or_before {
        // A listing whose start key equals its prefix requests only a short page.
        u64::MAX => page_after(store, MOMENTS.to_owned()).await?,
        _ => page(store, at_or_before).await?,
    };
    Ok(times.first().copied())
}

/// Returns the time of the oldest restore point at or after a time. Listings only run backwards in
/// time, so it bisects.
///
/// # Errors
/// Fails if the store fails.
pub async fn oldest_moment(store: &Store, at_or_after: u64) -> Result<Option<u64>, ObjectError> {
    // No restore point is in `at_or_after..low`. `found` is the oldest restore point seen at or after `low`.
    let (mut low, mut found, mut probe) = (at_or_after, None, u64::MAX);
    loop {
        let (times, has_more) = page(store, probe).await?;
        let later = times.partition_point(|time| *time >= low);
        match later.checked_sub(1) {
            Some(nth) if later < times.len() || !has_more => return Ok(Some(times[nth])),
            Some(nth) => found = Some(times[nth]),
            None => low = probe.saturating_add(1),
        }
        match found {
            Some(high) if low < high => probe = low.midpoint(high - 1),
            _ => return Ok(found),
        }
    }
}
