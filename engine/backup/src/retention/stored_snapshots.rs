//! Thins and expires the stored snapshots of one group, and removes the blocks that no stored snapshot references.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use cold::kinds::copy_of;
use cold::object::object_bytes;
use cold::offload::{GRACE, Policy};
use cold::store::Listed;

use super::restore_points::times_upto;
use super::{Ages, Cutoff, DAY, HOUR, MINUTE, MONTH, SECOND};
use super::{cutoff, cutoff_at, locks, period_of, recorded_losses, remove, remove_all};
use crate::catalog::group::GroupObjects;
use crate::error::ObjectError;
use crate::mutants::{Mutant, is_planted};
use crate::name::{self, StateName};
use crate::runner::Store;
use crate::state::{self, BLOCK_BYTES, REDACTED_COPY_MIN, StoredState};

/// The number of newest stored snapshots that are not thinned.
const NEWEST_KEPT: usize = 2;

/// Returns the longest spacing at which thinning keeps stored snapshots.
///
/// The log expires in steps of this length, so the length is a small fraction of the kept period. Each spacing is a
/// multiple of the shorter ones.
fn longest_interval(policy: Policy) -> u64 {
    let Some(period) = period_of(policy) else {
        return MONTH;
    };
    let mut intervals = [DAY, HOUR, MINUTE, SECOND].into_iter();
    intervals.find(|one| *one <= period / 4).unwrap_or(1)
}

/// Returns the spacing at which stored snapshots of this age are kept: one in each interval of this length.
fn interval(age: u64, policy: Policy) -> u64 {
    longest_interval(policy).min(match age {
        0..DAY => HOUR,
        DAY..MONTH => DAY,
        _ => MONTH,
    })
}

/// Removes the stored snapshots of a group that have expired or that older ones make redundant, and
/// then the blocks that no stored snapshot names. It keeps the newest two stored snapshots, one an
/// hour for a day, one a day for a month and then one a month, and always the first stored snapshot
/// after each gap. Under [`Policy::Lock`], it also extends the locks of old objects that the kept
/// period still needs.
///
/// Returns the highest log index that may expire, which is 0 while all log is needed.
///
/// # Errors
/// Fails if the store fails. It can be repeated at any time.
pub async fn thin_group(store: &Store, group: u64, policy: Policy) -> Result<u64, ObjectError> {
    thin_group_with_grace(store, group, policy, GRACE).await
}

/// Works like [`thin_group`], but spares blocks for `grace` seconds instead of [`GRACE`].
///
/// # Errors
/// Fails if the store fails. It can be repeated at any time.
pub(crate) async fn thin_group_with_grace(
    store: &Store,
    group: u64,
    policy: Policy,
    grace: u64,
) -> Result<u64, ObjectError> {
    let ages = Ages::read(store).await?;
    let (cutoff, lost) = (
        cutoff(store, &ages, policy).await?,
        recorded_losses(store).await?,
    );
    let mut objects = GroupObjects::new(store, &lost, group);
    let states = objects.states().await?;
    // Thinning never removes the first stored snapshot in each `longest_interval`.
    let (mut anchors, mut seen) = (states.clone(), BTreeSet::new());
    anchors.retain(|state| seen.insert(state.time / longest_interval(policy)));
    let base = match &cutoff {
        Some(cutoff) => base_of(store, &mut objects, &anchors, cutoff).await?,
        None => None,
    };
    let expires_upto = base.map_or(0, |base| base.index);
    if let Policy::Lock(seconds) = policy {
        anchors.retain(|anchor| Some(*anchor) >= base);
        locks::extend(store, &mut objects, &anchors, expires_upto, seconds).await?;
    }
    let thinned_after = cutoff.map_or(0, |cutoff| cutoff.time);
    let (mut kept, age_of) = (Vec::<StateName>::new(), ages.of_times());
    for (nth, state) in states.iter().copied().enumerate() {
        let interval = interval(age_of(state.time), policy);
        let is_thinned = state.time > thinned_after && nth + NEWEST_KEPT < states.len();
        let is_needless = match kept.last().copied() {
            _ if Some(state) < base => true,
            _ if Some(state) == base => is_planted(Mutant::BaseStateRemoved),
            Some(older) if is_thinned && older.time / interval == state.time / interval => {
                older.time <= state.time
                    && objects.has_log(older.index, state.index).await?
                    && objects.is_whole(older).await?
            }
            _ => false,
        };
        if !(is_needless && remove(store, state.object(), policy).await?) {
            kept.push(state);
        }
    }
    remove_blocks(store, group, &kept, policy, grace).await?;
    Ok(expires_upto)
}

/// Finds the oldest stored snapshot after the index `upto` from which all later times can be restored.
///
/// Removes the restore points and the group's stored snapshots that precede this snapshot. Returns the snapshot's
/// index, or `None` if there is no such snapshot yet.
pub(crate) async fn remove_before_base(
    store: &Store,
    group: u64,
    upto: u64,
) -> Result<Option<u64>, ObjectError> {
    let lost = recorded_losses(store).await?;
    let mut objects = GroupObjects::new(store, &lost, group);
    let states = objects.states().await?;
    for state in states.iter().copied().filter(|state| state.index > upto) {
        let Some(cutoff) = cutoff_at(store, state.time).await? else {
            break;
        };
        if base_of(store, &mut objects, &[state], &cutoff)
            .await?
            .is_none()
        {
            continue;
        }
        let times = times_upto(store, state.time.checked_sub(1)).await?;
        let older = states.iter().filter(|older| **older < state);
        let names = (times.into_iter().map(name::moment)).chain(older.map(|older| older.object()));
        remove_all(store, names.collect(), Policy::Keep).await?;
        // Check that the snapshot still exists. The group's leader may have thinned it, relying on the older snapshots.
        let first = state::list(store, group).await?.first().copied();
        return Ok((first == Some(state)).then_some(state.index));
    }
    Ok(None)
}

/// Returns the newest of these stored snapshots from which the oldest kept time can be restored.
/// Everything before that snapshot may expire.
async fn base_of(
    store: &Store,
    objects: &mut GroupObjects<'_>,
    states: &[StateName],
    cutoff: &Cutoff,
) -> Result<Option<StateName>, ObjectError> {
    let barriers = Vec::from_iter(cutoff.restore_point.marks());
    for state in states.iter().rev().copied() {
        let barrier = barriers.get(state.group as usize);
        if state.time <= cutoff.time
            && barrier.is_some_and(|barrier| state.index <= barrier.index)
            && !is_past_a_needed_split(store, state, cutoff).await?
            && objects.is_whole(state).await?
            && has_old_history(store, objects, state).await?
        {
            return Ok(Some(state));
        }
    }
    Ok(None)
}

async fn has_whole_snapshot(store: &Store, group: u64, until: u64) -> Result<bool, ObjectError> {
    let lost = recorded_losses(store).await?;
    let mut objects = GroupObjects::new(store, &lost, group);
    for state in objects.states().await? {
        if state.time <= until && objects.is_whole(state).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether a descendant group still needs this group's log from before the snapshot `state`. It
/// does if it branched off before that snapshot, and has no complete snapshot of its own for the oldest
/// kept time.
async fn is_past_a_needed_split(
    store: &Store,
    state: StateName,
    cutoff: &Cutoff,
) -> Result<bool, ObjectError> {
    let mut family = BTreeSet::from([state.group]);
    for split in cutoff.restore_point.splits() {
        if split.time <= cutoff.time
            && family.contains(&split.parent)
            && (split.parent != state.group || split.time < state.time)
        {
            family.insert(split.child);
            if !has_whole_snapshot(store, split.child, cutoff.time).await? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns whether the store has every old chapter (file of past transfers) that the log before a snapshot could still
/// rebuild.
///
/// Earlier chapters are not checked, because expiring that log cannot make their loss worse.
async fn has_old_history(
    store: &Store,
    objects: &mut GroupObjects<'_>,
    state: StateName,
) -> Result<bool, ObjectError> {
    let end = StoredState::get(store, state)
        .await?
        .archive()
        .first_chapter
        .to_native();
    if end == 0 {
        return Ok(true);
    }
    let mut first = 0;
    if objects.lines(1..=1).await?.is_empty() {
        for oldest in objects.states().await? {
            if objects.is_whole(oldest).await? {
                let stored = StoredState::get(store, oldest).await?;
                let archive = stored.archive();
                first = archive.first_chapter.to_native() + archive.chapters.len() as u64;
                break;
            }
        }
    }
    Ok(first >= end || has_chapters(store, state.group, first..end).await?)
}

/// Returns whether a listing shows a copy of every block of these chapters.
async fn has_chapters(
    store: &Store,
    group: u64,
    chapters: Range<u64>,
) -> Result<bool, ObjectError> {
    let shared = |name: &str| copy_of(name).map(|(shared, _)| shared.to_owned());
    let block = |chapter, part| shared(&name::history_block(group, chapter, part, 0));
    let before = block(chapters.start, 0).unwrap_or_default();
    let listed = store.list_from(&name::chapters_of(group), &before).await?;
    let sizes = BTreeMap::from_iter(listed.iter().map(|it| (shared(&it.name), it.bytes)));
    let full = object_bytes(BLOCK_BYTES as u64, 0);
    Ok(chapters.into_iter().all(|chapter| {
        // A chapter ends with the first block that is not full.
        let mut parts = (0..).map_while(|part| sizes.get(&block(chapter, part)));
        parts.any(|bytes| *bytes < full)
    }))
}

/// Removes the snapshot blocks that are past the grace period, unless one of `states` references them.
///
/// Blocks at or after the newest stored snapshot's index are kept, because a resumed upload may use them. Blocks that a
/// redaction has replaced are the exception, because no upload can use them.
async fn remove_blocks(
    store: &Store,
    group: u64,
    states: &[StateName],
    policy: Policy,
    grace: u64,
) -> Result<(), ObjectError> {
    let Some(newest) = states.last() else {
        return Ok(());
    };
    let (now, mut by_index) = (store.second(), BTreeMap::<u64, Vec<_>>::new());
    for block in store.list_all(&name::blocks_of(group)).await? {
        if let Some(index) = name::index_of_block(group, &block.name)
            && index <= newest.index
            && block.written.saturating_add(grace) < now
        {
            by_index.entry(index).or_default().push(block);
        }
    }
    by_index.retain(|index, blocks| *index < newest.index || blocks.iter().any(is_redacted));
    let mut doomed = Vec::new();
    for (index, mut blocks) in by_index {
        for state in states.iter().filter(|state| state.index == index) {
            // A stored snapshot rarely has unreferenced blocks at its index, unless it was redacted. So the block table
            // of an unredacted snapshot is read only during the first day after the grace period.
            let day_ago = now.saturating_sub(DAY / SECOND);
            if (blocks.iter()).all(|block| block.written + grace < day_ago && !is_redacted(block)) {
                blocks.clear();
                break;
            }
            match StoredState::get(store, *state).await {
                Ok(stored) => {
                    let named = stored.archive().blocks();
                    let named = named.map(|(owner, block)| block.object(group, owner));
                    let named = BTreeSet::from_iter(named);
                    blocks.retain(|block| !named.contains(&block.name));
                    // A redaction may be about to reference its new blocks, so keep them even if the grace period is
                    // short.
                    blocks.retain(|block| !is_redacted(block) || block.written + GRACE < now);
                }
                Err(error) if error.is_permanent() => blocks.clear(),
                Err(error) => return Err(error),
            }
        }
        doomed.extend(blocks.into_iter().map(|block| block.name));
    }
    remove_all(store, doomed, policy).await
}

fn is_redacted(block: &Listed) -> bool {
    let copy = block.name.rsplit('-').next().map(str::parse::<u8>);
    matches!(copy, Some(Ok(REDACTED_COPY_MIN..)))
}
