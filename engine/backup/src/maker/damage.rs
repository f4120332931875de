//! Tracks the known damage to the backup, determines its effect on the newest restore point, and repairs it.
//!
//! ```text
//! an object is lost -> the group is asked for a snapshot -> a restore point starts from that snapshot
//! ```
//!
//! - A *check* looks for the objects that the newest restore point needs. It runs once in a period, and
//!   whenever the scrub has found a loss. It finds missing objects by itself, with listings.
//! - If a restore cannot avoid a lost object, the backup is *broken*. The backup's age is then measured from the newest
//!   time that can be restored, and no restore point is published until the group has stored a new snapshot.
//! - A lost edit of a manifest is repaired by writing barriers. Each barrier adds an edit. After enough edits the
//!   manifest is saved in full, and no reader needs the lost edit.
//! - A loss is reported until the object can be read again, or nothing refers to it any more.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::Infallible;

use cold::kinds::Kind;
use foundation::executor::until;
use futures_lite::future::or;
use machine::levels::Features;

use super::object::Object;
use super::{MakerState, SECOND};
use crate::catalog::group::{Condition, GroupObjects};
use crate::catalog::{RouteError, newest_moment, oldest_moment, route_avoiding};
use crate::error::ObjectError;
use crate::moment::StoredMoment;
use crate::name;
use crate::retention::record_loss;

/// The number of lost objects that are remembered. Each check reads them again.
const LOSSES_MAX: usize = 64;
/// The shortest pause between two checks. The next constant is the longest pause after a check that failed because of
/// the store.
const PAUSE_NS_MIN: u64 = SECOND / 2;
const RETRY_NS: u64 = 60 * SECOND;

#[derive(Default)]
pub(super) struct Damage {
    /// The objects that the scrub has found lost, in the order of their discovery.
    losses: RefCell<VecDeque<(Object, ObjectError)>>,
    /// The groups that need a new stored snapshot.
    repairs: RefCell<BTreeMap<usize, Repair>>,
    /// The groups whose newest manifest cannot be read, because an edit is lost.
    manifests: RefCell<BTreeSet<usize>>,
    is_check_due: Cell<bool>,
    /// True if a check has found that the last published restore point is gone, and the publisher does not know this
    /// yet.
    pub(super) has_vanished: Cell<bool>,
}

#[derive(Clone, Copy)]
struct Repair {
    /// The lowest index of a stored snapshot that does not depend on the lost object.
    base_min: u64,
    /// True if the group cannot be restored without such a snapshot.
    is_broken: bool,
}

impl Damage {
    /// Records a lost object.
    pub(super) fn add(&self, object: Object, defect: ObjectError) {
        let mut losses = self.losses.borrow_mut();
        if losses.iter().all(|(known, _)| *known != object) {
            if losses.len() == LOSSES_MAX {
                losses.pop_front();
            }
            losses.push_back((object, defect));
            self.is_check_due.set(true);
        }
    }

    /// Returns the names of the lost objects.
    pub(super) fn names(&self) -> BTreeSet<String> {
        let losses = self.losses.borrow();
        let names = losses.iter().map(|(_, defect)| defect.object().to_owned());
        names.collect()
    }

    /// Requests a new stored snapshot of a group after this index, unless one has been requested
    /// already.
    pub(super) fn request_snapshot(&self, group: usize, after: u64) {
        let (base_min, is_broken) = (after + 1, false);
        let repair = Repair {
            base_min,
            is_broken,
        };
        self.repairs.borrow_mut().entry(group).or_insert(repair);
    }

    /// Returns whether a group needs a newer stored snapshot than that at the index `base`.
    pub(super) fn wants_snapshot(&self, group: usize, base: u64) -> bool {
        let repairs = self.repairs.borrow();
        (repairs.get(&group)).is_some_and(|repair| base < repair.base_min)
    }

    /// Returns whether an idle group must keep uploading, because its manifest has lost an edit and needs new edits to
    /// recover.
    pub(super) fn wants_edits(&self, group: usize) -> bool {
        self.manifests.borrow().contains(&group)
    }

    /// Returns whether a lost object keeps a group from being restored from the snapshot at the index `base`.
    pub(super) fn breaks(&self, group: usize, base: u64) -> bool {
        let repairs = self.repairs.borrow();
        (repairs.get(&group)).is_some_and(|repair| repair.is_broken && base < repair.base_min)
    }

    /// Ends the repairs that a new restore point has completed. `base_of` returns the index of a group's base snapshot
    /// in that restore point. Returns true if the restore point depends on no lost object.
    pub(super) fn published(&self, base_of: impl Fn(usize) -> u64) -> bool {
        let mut repairs = self.repairs.borrow_mut();
        let before = repairs.len();
        repairs.retain(|group, repair| base_of(*group) < repair.base_min);
        if repairs.len() < before {
            self.is_check_due.set(true);
        }
        repairs.values().all(|repair| !repair.is_broken)
    }
}

pub(super) async fn run(shared: &MakerState<'_>) -> Infallible {
    let (store, is_due) = (&shared.store, &shared.damage.is_check_due);
    loop {
        is_due.set(false);
        // An error of the store needs no report here, because the publisher reports it.
        let period = match check(shared).await {
            Err(error) if !error.is_permanent() => shared.settings.thin_every.min(RETRY_NS),
            _ => shared.settings.thin_every,
        };
        store.pause(PAUSE_NS_MIN).await;
        let rest = store.pause(period.saturating_sub(PAUSE_NS_MIN));
        or(rest, until(|| is_due.get().then_some(()))).await;
    }
}

async fn check(shared: &MakerState<'_>) -> Result<(), ObjectError> {
    let (store, damage) = (&shared.store, &shared.damage);
    let mut defects = confirm_losses(shared).await?;
    let Some(restore_point) = newest_readable(shared).await? else {
        return Ok(());
    };
    let time = restore_point.time();
    let (cluster, lost) = (shared.settings.source.cluster, damage.names());
    let (mut repairs, mut manifests) = (BTreeMap::new(), BTreeSet::new());
    for (group, barrier) in (0..shared.summaries.len()).zip(restore_point.marks()) {
        let look = async || {
            let mut objects = GroupObjects::new(store, &lost, group as u64);
            objects.condition(cluster, barrier, time).await
        };
        // A merge may have replaced a segment between the reading of the manifest and the listing.
        if look().await? != Condition::Whole
            && let Condition::Impaired { is_broken, cause } = look().await?
        {
            let base_min = barrier.index + 1;
            match cause.as_ref().and_then(|cause| Kind::of(cause.object())) {
                Some(Kind::Edit) if !is_broken => _ = manifests.insert(group),
                _ => {
                    _ = repairs.insert(
                        group,
                        Repair {
                            base_min,
                            is_broken,
                        },
                    )
                }
            }
            defects.extend(cause.filter(|cause| !lost.contains(cause.object())));
        }
    }
    let restorable = match repairs.values().any(|repair| repair.is_broken) {
        true => Some(restorable_until(shared, &lost).await?).filter(|until| *until < time),
        false => None,
    };
    for repair in repairs.values_mut() {
        // A group that a split created may still be restorable from its parent's log.
        repair.is_broken &= restorable.is_some();
    }
    (*damage.repairs.borrow_mut(), *damage.manifests.borrow_mut()) = (repairs, manifests);
    if restorable.is_some() {
        shared.published.set(None);
    }
    shared.report(|report| {
        let age = |time: u64| i128::from(store.wall().saturating_sub(time));
        report.restorable_at = restorable.map(|time| i128::from(store.now()) - age(time));
        report.defects = defects;
    });
    if Features::of(shared.level.get()).loss_records {
        let found = shared.report.borrow().defects.clone();
        for defect in found
            .iter()
            .filter(|it| matches!(it, ObjectError::Damaged { .. }))
        {
            record_loss(store, defect.object()).await?;
        }
    }
    Ok(())
}

/// Returns the newest restore point that can be read. A lost restore point is replaced at once, because an idle cluster
/// would otherwise rely on it for up to a minute.
async fn newest_readable(shared: &MakerState<'_>) -> Result<Option<StoredMoment>, ObjectError> {
    let (store, published) = (&shared.store, shared.published.get());
    let mut newest = newest_moment(store, u64::MAX).await?;
    // A listing may be stale, so the store is asked for the object itself.
    if let Some(time) = published
        && newest < published
        && !store.has(&name::moment(time)).await?
        && shared.published.get() == published
    {
        shared.published.set(None);
        shared.damage.has_vanished.set(true);
    }
    while let Some(time) = newest {
        match StoredMoment::get(store, time).await {
            Err(error) if error.is_loss() => {
                if published == Some(time) {
                    shared.published.set(None);
                }
                newest = newest_moment(store, time.saturating_sub(1))
                    .await?
                    .filter(|older| *older < time);
            }
            restore_point => return restore_point.map(Some),
        }
    }
    Ok(None)
}

/// Reads the lost objects again, and forgets those that are back or no longer needed. Returns the defects of
/// the others.
async fn confirm_losses(shared: &MakerState<'_>) -> Result<Vec<ObjectError>, ObjectError> {
    let (losses, mut defects) = (&shared.damage.losses, Vec::new());
    let objects = Vec::from_iter(losses.borrow().iter().map(|(object, _)| *object));
    for object in objects {
        let witness = shared.report.borrow().newest;
        match object.strict_defect(&shared.store, witness).await? {
            Some(defect) => defects.push(defect),
            None => losses.borrow_mut().retain(|(known, _)| *known != object),
        }
    }
    Ok(defects)
}

/// Returns the newest time that can be restored without the objects in `lost`. If there is none, it returns
/// the time just before the backup began.
async fn restorable_until(
    shared: &MakerState<'_>,
    lost: &BTreeSet<String>,
) -> Result<u64, ObjectError> {
    match route_avoiding(&shared.store, None, lost).await {
        Ok(route) => Ok(route.time),
        Err(RouteError::Store(error)) if !error.is_of_keys() => Err(error),
        Err(error) => {
            match error.nearest() {
                Some(time) => Ok(time),
                None => Ok((oldest_moment(&shared.store, 0).await?)
                    .map_or(0, |time| time.saturating_sub(1))),
            }
        }
    }
}
