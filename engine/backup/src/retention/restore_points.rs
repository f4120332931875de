//! Thins and expires restore points. Any earlier time can be restored from a later restore point, so few suffice.

use cold::kinds::Kind;
use cold::offload::Policy;

use super::recorded_losses;
use super::{Ages, DAY, HOUR, MINUTE, MONTH, SECOND, cutoff, read_restore_point, remove_all};
use crate::catalog::group::GroupObjects;
use crate::catalog::restore_points::page;
use crate::error::ObjectError;
use crate::moment::StoredMoment;
use crate::name;
use crate::runner::{InOrder, Store};

/// The number of groups whose logs are checked concurrently.
const GROUPS_AT_ONCE: usize = 16;

/// Returns the spacing at which restore points of this age are kept: one in each interval of this length.
const fn interval(age: u64) -> u64 {
    match age {
        0..HOUR => 1,
        HOUR..DAY => MINUTE,
        DAY..MONTH => HOUR,
        _ => DAY,
    }
}

/// Removes the restore points that have expired or that later ones make redundant. It keeps all of
/// the last hour, one a minute for a day, one an hour for a month and then one a day, and always
/// the newest restore point and the newest before each gap.
///
/// # Errors
/// Fails if the store fails. It can be repeated at any time.
pub async fn thin_moments(store: &Store, policy: Policy) -> Result<(), ObjectError> {
    let ages = Ages::read(store).await?;
    let (cutoff, age_of) = (cutoff(store, &ages, policy).await?, ages.of_times());
    let kept_from = cutoff.map_or(0, |cutoff| cutoff.time);
    let from = match policy {
        // Skip the restore points of the kept period: their locks prevent removal, and there may be
        // millions of them.
        Policy::Lock(_) => kept_from.checked_sub(1),
        _ => Some(ages.time_of(HOUR).max(kept_from)),
    };
    let times = times_upto(store, from).await?;
    let (expired, kept) = times.split_at(times.partition_point(|time| *time < kept_from));
    let (mut doomed, lost, mut groups) =
        (expired.to_vec(), recorded_losses(store).await?, Vec::new());
    let slot = |time: &u64| {
        let interval = interval(age_of(*time));
        (interval, time / interval)
    };
    let mut runs = Vec::from_iter(kept.chunk_by(|one, next| slot(one) == slot(next)));
    while let Some(run) = runs.pop() {
        let [oldest, .., newest] = *run else {
            continue;
        };
        let last = run.len() - 1;
        let Some(newest) = read_restore_point(store, newest).await? else {
            runs.push(&run[..last]);
            continue;
        };
        let Some(oldest) = read_restore_point(store, oldest).await? else {
            runs.push(&run[1..]);
            continue;
        };
        let more = groups.len() as u64..newest.marks().len() as u64;
        groups.extend(more.map(|group| GroupObjects::new(store, &lost, group)));
        if stands_in(&mut groups, &newest, &oldest).await? {
            doomed.extend(&run[..last]);
        } else if last > 1 {
            runs.extend([&run[..=last / 2], &run[last / 2..]]);
        }
    }
    doomed.sort_unstable();
    let mut names = Vec::from_iter(doomed.into_iter().map(name::moment));
    let past = ages.leaps.iter().filter(|leap| leap.end < kept_from);
    names.extend(past.map(name::leap));
    remove_all(store, names, policy).await?;
    remove_probes(store, policy).await
}

/// Returns the times of the restore points at or before a time, oldest first.
pub(super) async fn times_upto(
    store: &Store,
    mut from: Option<u64>,
) -> Result<Vec<u64>, ObjectError> {
    let mut times = Vec::new();
    while let Some(newest) = from {
        let (listed, has_more) = page(store, newest).await?;
        let oldest = listed.last().filter(|_| has_more);
        from = oldest.and_then(|oldest| oldest.checked_sub(1));
        times.extend(listed);
    }
    times.reverse();
    Ok(times)
}

/// Removes some leftover clock probes, the empty objects that nodes write to read the store's clock.
async fn remove_probes(store: &Store, policy: Policy) -> Result<(), ObjectError> {
    let (mut probes, _) = store.list(Kind::ClockProbe.row().place, "").await?;
    probes.retain(|probe| probe.written.saturating_add(HOUR / SECOND) < store.second());
    remove_all(
        store,
        probes.into_iter().map(|it| it.name).collect(),
        policy,
    )
    .await
}

/// Returns whether the store has every group's log from the earlier restore point to the later one.
async fn stands_in(
    groups: &mut [GroupObjects<'_>],
    later: &StoredMoment,
    earlier: &StoredMoment,
) -> Result<bool, ObjectError> {
    let mut is_joined = later.source().cluster == earlier.source().cluster;
    let all = groups.iter_mut().zip(earlier.marks().zip(later.marks()));
    let changed = all.filter(|(_, (from, to))| from.index != to.index);
    let logs = changed.map(|(group, (from, to))| group.has_log(from.index, to.index));
    let mut logs = InOrder::new(logs, GROUPS_AT_ONCE);
    while is_joined && let Some(has_log) = logs.next_result().await {
        is_joined = has_log?;
    }
    Ok(is_joined)
}
