//! The scrub of the backup, which reads its objects to find those that are damaged.
//!
//! - One reader covers the objects that the newest restore point needs, and another all older ones. Each
//!   goes from the newest object to the oldest, at a bounded rate, and at most once in a period.
//! - The chapters and volumes of the old history are left out, because every replica scrubs those.
//! - The scrub only finds losses. [`super::damage`] reports and repairs them.

use std::convert::Infallible;

use futures_lite::future::or;

use super::object::{Object, manifest_around};
use super::{MakerState, SECOND};
use crate::catalog::group::GroupObjects;
use crate::catalog::newest_moment;
use crate::catalog::restore_points::page;
use crate::error::ObjectError;
use crate::moment::StoredMoment;
use crate::name::Owner;
use crate::state;

/// The limits on how much one reader of the scrub reads in one period.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Rate {
    objects: u64,
    bytes: u64,
}

const NEWEST: Rate = Rate {
    objects: 3_600,
    bytes: 128 << 20,
};
const OLDER: Rate = Rate {
    objects: 360,
    bytes: 32 << 20,
};

/// The shortest pause between two objects, however short the period is.
const PAUSE_NS_MIN: u64 = SECOND / 50;
/// The number of older segments of one group that are read before the next group gets its turn. Older restore points
/// are read in batches of the same size.
const BATCH: usize = 64;

pub(super) async fn run(shared: &MakerState<'_>) -> Infallible {
    or(repeat(shared, read_newest), repeat(shared, read_older)).await
}

async fn repeat<'a>(
    shared: &MakerState<'a>,
    pass: impl AsyncFn(&MakerState<'a>) -> Result<(), ObjectError>,
) -> Infallible {
    let store = &shared.store;
    loop {
        let began = store.now();
        // The publisher reports a store that fails, and the next pass tries again.
        let _ = pass(shared).await;
        let rest = (shared.settings.thin_every).saturating_sub(store.now() - began);
        store.pause(rest.max(PAUSE_NS_MIN)).await;
    }
}

/// Reads the newest restore point and the objects that it needs. A pass may take long, so each group is read up to the
/// restore point that is the newest when its turn comes.
async fn read_newest(shared: &MakerState<'_>) -> Result<(), ObjectError> {
    let (store, cluster) = (&shared.store, shared.settings.source.cluster);
    let mut known = None::<StoredMoment>;
    for group in 0..shared.summaries.len() {
        let newest = shared.report.borrow().newest;
        let Some(time) = newest else {
            return Ok(());
        };
        if known.as_ref().is_none_or(|known| known.time() != time) {
            read(shared, [Object::RestorePoint(time)], NEWEST).await;
            known = StoredMoment::get(store, time).await.ok().or(known);
        }
        let barrier = known.as_ref().and_then(|known| known.marks().nth(group));
        let Some((barrier, time)) = barrier.zip(known.as_ref().map(StoredMoment::time)) else {
            continue;
        };
        let lost = shared.damage.names();
        let mut objects = GroupObjects::new(store, &lost, group as u64);
        let Ok(route) = objects.route(cluster, barrier, time, false).await else {
            // The search for a route fails if the newest stored snapshot's own object cannot be read.
            let newest = state::list(store, group as u64).await?.pop();
            read(shared, newest.map(Object::State), NEWEST).await;
            continue;
        };
        let segments = route.segments.into_iter().rev();
        read(shared, segments.map(Object::Segment), NEWEST).await;
        if let Some(base) = route.base {
            read(shared, Object::of_state(store, base).await, NEWEST).await;
        }
    }
    Ok(())
}

/// Reads all restore points, and each group's objects that are older than its newest stored snapshot. The groups take
/// turns, so that a group with a long history does not delay the others.
async fn read_older(shared: &MakerState<'_>) -> Result<(), ObjectError> {
    let store = &shared.store;
    let mut restore_points = newest_moment(store, u64::MAX).await?;
    let mut indexes = vec![Some(u64::MAX); shared.summaries.len()];
    // A failed batch is repeated, because a long pass would otherwise never reach the oldest objects.
    while restore_points.is_some() || indexes.iter().any(Option::is_some) {
        for (group, next) in (0..).zip(&mut indexes) {
            if let Some(index) = *next {
                *next = (read_group_from(shared, group, index).await).unwrap_or(*next);
                pause(shared, 0, OLDER).await;
            }
        }
        if let Some(time) = restore_points {
            restore_points = (read_restore_points_from(shared, time).await).unwrap_or(Some(time));
            pause(shared, 0, OLDER).await;
        }
    }
    Ok(())
}

/// Reads a batch of a group's segments and stored snapshots, from this index down. Returns the index at
/// which the next batch begins, if there is one.
async fn read_group_from(
    shared: &MakerState<'_>,
    group: u64,
    index: u64,
) -> Result<Option<u64>, ObjectError> {
    let store = &shared.store;
    let mut states = state::list(store, group).await?;
    let Some(newest) = states.pop() else {
        return Ok(None);
    };
    let (index, mut objects, mut next) = (index.min(newest.index), Vec::new(), None);
    match manifest_around(store, group, index).await {
        Ok(manifest) => {
            next = manifest.index_before(index + 1);
            while let Some(line) = next.and_then(|index| manifest.holding(index))
                && objects.len() < BATCH
            {
                objects.push(Object::Segment(line.segment));
                next = manifest.index_before(line.segment.first);
            }
        }
        Err(error) if error.is_loss() => objects.push(Object::Manifest { group, index }),
        Err(error) => return Err(error),
    }
    read(shared, objects, OLDER).await;
    states.retain(|state| next < Some(state.index) && state.index <= index);
    for state in states.into_iter().rev() {
        let mut objects = Object::of_state(store, state).await;
        // Skip an older snapshot's chapters. They belong to the newest stored snapshot too, or to the old history.
        objects.retain(|object| !matches!(object, Object::Block(_, Owner::Chapter(_), _)));
        read(shared, objects, OLDER).await;
    }
    Ok(next)
}

/// Reads a batch of restore points, from this time down. Returns the time at which the next batch begins,
/// if there is one.
async fn read_restore_points_from(
    shared: &MakerState<'_>,
    time: u64,
) -> Result<Option<u64>, ObjectError> {
    let (mut times, has_more) = page(&shared.store, time).await?;
    let has_more = has_more || times.len() > BATCH;
    times.truncate(BATCH);
    let oldest = times.last().copied().filter(|_| has_more);
    read(shared, times.into_iter().map(Object::RestorePoint), OLDER).await;
    Ok(oldest.and_then(|oldest| oldest.checked_sub(1)))
}

async fn read(shared: &MakerState<'_>, objects: impl IntoIterator<Item = Object>, rate: Rate) {
    for object in objects {
        let witness = shared.report.borrow().newest;
        let found = match rate == NEWEST {
            true => object.strict_defect(&shared.store, witness).await,
            false => object.defect(&shared.store).await,
        };
        // If the store does not answer, the object is checked again in the next pass.
        if let Ok(Some(defect)) = found {
            shared.damage.add(object, defect);
        }
        pause(shared, object.bytes(), rate).await;
    }
}

/// Waits for as long as the rate demands after an object of this size.
async fn pause(shared: &MakerState<'_>, bytes: u64, rate: Rate) {
    let period = shared.settings.thin_every;
    let of_bytes = (period / rate.bytes.div_ceil(1 << 10)).saturating_mul(bytes >> 10);
    let pause = of_bytes.max(period / rate.objects).max(PAUSE_NS_MIN);
    shared.store.pause(pause).await;
}
