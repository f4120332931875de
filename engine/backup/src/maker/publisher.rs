//! Publishes the draft of a restore point, once the store has every group's log up to its *barrier*,
//! the entry that the draft names for that group.

use std::cell::Cell;
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use cold::offload::Policy;
use cold::store::{StoreError, Task};
use foundation::executor::until;

use super::holdings::Holdings;
use super::{Draft, MakerState, Obstacle, SECOND};
use crate::erasures;
use crate::error::ObjectError;
use crate::mutants::{Mutant, is_planted};
use crate::name;
use crate::ownership::NEW_PREFIX;
use crate::retention::LeapWatch;

/// The number of groups that are looked at concurrently.
const AT_ONCE: usize = 64;
/// The shortest pause between two polls of the store.
const PAUSE_NS_MIN: u64 = SECOND / 20;
/// The longest pause before the first poll of the store.
const USUAL_NS_MAX: u64 = SECOND / 2;

pub(super) async fn run(shared: &MakerState<'_>, mut leaps: LeapWatch) -> Infallible {
    let store = &shared.store;
    let mut groups = Vec::from_iter((0..shared.summaries.len() as u64).map(Holdings::new));
    // An estimate of how long the leaders take to upload their logs. Polling the store sooner would
    // find nothing.
    let mut usual = 0;
    // True if the newest restore point has vanished and no new one has been published since.
    let mut has_gone_back = false;
    loop {
        until(|| (!shared.drafts.borrow().is_empty()).then_some(())).await;
        let since = store.now();
        // Check that the last restore point still exists. Otherwise an emptied store would count as a
        // backup until its contents are next listed. The leaders are still uploading, so this delays
        // nothing.
        if let Some(time) = shared.published.get()
            && let Err(StoreError::NotFound) = (store.perform(Task::Head {
                name: name::moment(time),
            }))
            .await
        {
            shared.damage.has_vanished.set(true);
        }
        if shared.damage.has_vanished.take() {
            shared.published.set(None);
            has_gone_back = true;
            groups.iter_mut().for_each(Holdings::distrust);
        }
        loop {
            // The leaders need some time for their uploads. A store that is down is polled less and
            // less often.
            let waited = store.now() - since;
            let pause = (waited / 8).max(u64::saturating_sub(usual, waited));
            store.pause(pause.clamp(PAUSE_NS_MIN, 2 * SECOND)).await;
            let looked_after = store.now() - since;
            let obstacle = publish(shared, &mut groups, &mut leaps).await.err();
            let is_over = matches!(obstacle, None | Some(Obstacle::State(_)))
                || shared.drafts.borrow().is_empty();
            has_gone_back &= shared.published.get().is_none();
            let obstacle = obstacle.map(|obstacle| match obstacle {
                Obstacle::Log(group) if has_gone_back => Obstacle::Store(format!(
                    "it has lost its newest objects, so the log of group {group} has a hole; {NEW_PREFIX}"
                )),
                obstacle => obstacle,
            });
            shared.report(|report| report.of_store = obstacle);
            if is_over {
                // The estimate shrinks for as long as the first poll succeeds.
                usual = (looked_after - looked_after / 8).min(USUAL_NS_MAX);
                break;
            }
        }
    }
}

/// Polls the store, and publishes the newest draft that the stored logs reach. Older drafts are dropped.
async fn publish(
    shared: &MakerState<'_>,
    groups: &mut [Holdings],
    leaps: &mut LeapWatch,
) -> Result<(), Obstacle> {
    let drafts = shared.drafts.borrow().clone();
    let Some(newest) = drafts.back() else {
        return Ok(());
    };
    let began = shared.store.now();
    look(shared, groups, newest).await?;
    let is_checked = !is_planted(Mutant::MomentBeforeItsLog);
    let behind = |draft: &Draft| {
        let mut all = groups.iter().zip(&draft.restore_point.marks);
        all.position(|(group, barrier)| is_checked && group.end() < barrier.index)
    };
    let Some(draft) = drafts.iter().rfind(|draft| behind(draft).is_none()) else {
        return Err(Obstacle::Log(behind(&drafts[0]).unwrap_or(0) as u64));
    };
    // A restarted leader learns that a backup exists from a barrier, a restore point or a stored snapshot. Until then
    // it lets its log expire, so log entries that were listed earlier may be gone.
    if shared.published.get().is_none() {
        let doubtful = |group: &&mut Holdings| group.relies_on_log_from_before(began);
        (groups.iter_mut().filter(doubtful)).for_each(Holdings::survey_again);
        look(shared, groups, draft).await?;
    }
    let (time, store) = (draft.restore_point.time, &shared.store);
    let finish = |published| {
        shared
            .drafts
            .borrow_mut()
            .retain(|later| later.restore_point.time > time);
        shared.published.set(published);
    };
    if let Some(group) = unrestorable_group(shared, groups, draft).filter(|_| is_checked) {
        finish(None);
        return Err(Obstacle::State(group as u64));
    }
    if let Some(group) = foreign_group(shared, groups, draft)
        .await?
        .filter(|_| is_checked)
    {
        finish(None);
        let index = draft.restore_point.marks[group].index;
        return Err(Obstacle::Store(format!(
            "it has another timeline of group {group}, whose entry {index} is not this cluster's; {NEW_PREFIX}"
        )));
    }
    put_erasures(shared).await?;
    leaps.pass(store, time, draft.marked_at).await?;
    let label = shared.machines.label();
    (draft
        .restore_point
        .put_with(store, &shared.splits, label.as_ref()))
    .await?;
    if let Policy::Lock(seconds) = shared.settings.policy {
        store.lock_for(&name::moment(time), seconds).await?;
    }
    // The scrub may have found a loss in the meantime.
    let base_of = |group: usize| groups[group].base(draft.restore_point.marks[group], time);
    let is_whole = shared.damage.published(base_of);
    finish(is_whole.then_some(time));
    shared.report(|report| {
        report.newest = Some(time);
        report.restorable_at.take_if(|_| is_whole);
        report.complete(draft.complete_at);
    });
    Ok(())
}

/// Stores the erasures that the barrier writer has read so far.
async fn put_erasures(shared: &MakerState<'_>) -> Result<(), ObjectError> {
    let (store, all) = (&shared.store, shared.erasures.borrow().clone());
    for list in all.chunks(erasures::ERASURES_MAX) {
        let name = erasures::put(store, shared.settings.source.cluster, list).await?;
        if let Policy::Lock(seconds) = shared.settings.policy {
            // Lock the new list of erasures for as long as retention locks the older ones.
            store.lock_for(&name, seconds.saturating_mul(5) / 2).await?;
        }
        shared.erasures.borrow_mut().drain(..list.len());
    }
    Ok(())
}

/// Returns a group for which the store has no base snapshot with an intact log up to this draft's barrier.
fn unrestorable_group(
    shared: &MakerState<'_>,
    groups: &[Holdings],
    draft: &Draft,
) -> Option<usize> {
    let time = draft.restore_point.time;
    let mut all = groups.iter().zip(&draft.restore_point.marks).enumerate();
    all.position(|(nth, (group, barrier))| {
        !group.restores(*barrier, time) || shared.damage.breaks(nth, group.base(*barrier, time))
    })
}

/// Returns a group whose stored log has a different entry at the index where this draft expects its barrier.
async fn foreign_group(
    shared: &MakerState<'_>,
    groups: &mut [Holdings],
    draft: &Draft,
) -> Result<Option<usize>, ObjectError> {
    let foreign = &Cell::new(None);
    let all = groups.iter_mut().enumerate();
    run_all(all.map(|(nth, group)| async move {
        let (index, tag) = (draft.restore_point.marks[nth].index, draft.tags[nth]);
        let is_own = group.recognizes(&shared.store, index, tag).await;
        // If the barrier's segment is lost, ask for a snapshot. An idle group would otherwise
        // never get a new barrier.
        if is_own.as_ref().is_err_and(ObjectError::is_loss) {
            shared.damage.request_snapshot(nth, index);
        }
        if !is_own? {
            foreign.set(Some(nth));
        }
        Ok(())
    }))
    .await?;
    Ok(foreign.get())
}

/// Refreshes the `Holdings` of the groups whose barriers in this draft were not stored yet, and of a
/// few groups whose stored objects have not been listed for a long time.
async fn look(
    shared: &MakerState<'_>,
    groups: &mut [Holdings],
    draft: &Draft,
) -> Result<(), ObjectError> {
    let overdue = groups
        .iter_mut()
        .filter(|group| group.is_overdue(shared.store.now()));
    overdue.take(AT_ONCE).for_each(Holdings::survey_again);
    let all = groups
        .iter_mut()
        .zip(&draft.restore_point.marks)
        .enumerate();
    run_all(all.map(|(nth, (group, barrier))| async move {
        let snapshot_at = shared.snapshots_at[nth].get();
        group
            .update(
                &shared.store,
                *barrier,
                draft.restore_point.time,
                snapshot_at,
            )
            .await?;
        shared.summaries[nth].set(Some(group.summary()));
        Ok(())
    }))
    .await
}

/// Runs futures concurrently until one fails. Unlike [`crate::runner::InOrder`], it frees a future's slot as soon as
/// the future ends. That matters because most groups need no request at all.
async fn run_all<F: Future<Output = Result<(), ObjectError>>>(
    futures: impl Iterator<Item = F>,
) -> Result<(), ObjectError> {
    let mut waiting: Vec<Pin<Box<F>>> = Vec::new();
    let mut futures = futures.map(Box::pin).fuse();
    poll_fn(|context| {
        let mut at = 0;
        loop {
            if at == waiting.len() && at < AT_ONCE {
                waiting.extend(futures.next());
            }
            match waiting
                .get_mut(at)
                .map(|future| future.as_mut().poll(context))
            {
                Some(Poll::Pending) => at += 1,
                Some(Poll::Ready(Ok(()))) => drop(waiting.swap_remove(at)),
                Some(failed) => return failed,
                None if at == 0 => return Poll::Ready(Ok(())),
                None => return Poll::Pending,
            }
        }
    })
    .await
}
