//! Finds the *route* (the objects to replay) by which a standby follows a backup, and decides when to
//! look for one. A standby is an unfinished restore that keeps applying new restore points.
//!
//! The catalog's route checks every chapter of a base snapshot, so its cost grows with the state.
//! A standby has the state already, and needs only the segments after it.
//!
//! Only a listing finds a new restore point, and a listing costs as much as twelve reads. So the standby lists less and
//! less often while the state does not change. Between listings it detects changes by probing for the next edit of a
//! manifest, because that edit's name is known in advance.

use std::collections::BTreeSet;

use cold::manifest::Manifest;
use cold::name::Segment;

use crate::catalog::group::GroupObjects;
use crate::catalog::newest::time_of_barrier;
use crate::catalog::{GroupRoute, Route, identity_of, newest_moment, own_restore_point};
use crate::error::ObjectError;
use crate::moment::Mark;
use crate::name;
use crate::runner::{InOrder, Store};

const SECOND: u64 = 1_000_000_000;

/// The shortest and the longest time between two listings. They match the spacing of restore points in a busy cluster
/// and in an idle one.
const LIST_NS_MIN: u64 = 2 * SECOND;
const LIST_NS_MAX: u64 = 60 * SECOND;

/// The time between two probes for a new manifest edit. Probes go to the group that has changed
/// last, and after a quiet minute to the groups in turn.
const PROBE_NS: u64 = 4 * SECOND;

/// The most nanoseconds by which a group's clock, after applying an entry, can be behind the time in
/// that entry's header.
const ROUNDING_NS: u64 = 1_000_000;

/// The bytes of log to replay beyond which loading a newer stored snapshot is probably faster.
const LOG_BYTES_MAX: u64 = 256 << 20;

/// The number of manifests that are read concurrently.
const GROUPS_AT_ONCE: usize = 16;

/// Returns a route that reaches the newest restore point by log segments alone, without base snapshots.
/// It is for groups that have applied the entries up to the indexes in `applied`. Returns `None` if the
/// catalog must find a route instead.
///
/// `manifests` keeps the groups' manifests between calls, so that only their new edits are read. It
/// is empty at first.
///
/// # Errors
/// Fails if the restore point or a manifest cannot be read.
pub async fn route_onward(
    store: &Store,
    applied: &[u64],
    manifests: &mut Vec<Manifest>,
) -> Result<Option<Route>, ObjectError> {
    let Some(time) = newest_moment(store, u64::MAX).await? else {
        return Ok(None);
    };
    let identity = identity_of(store).await?;
    let restore_point = own_restore_point(store, identity, time).await?;
    let barriers = Vec::from_iter(restore_point.marks());
    if barriers.len() != applied.len() || restore_point.groups_at(time) != applied.len() as u64 {
        return Ok(None);
    }
    manifests.extend((manifests.len() as u64..barriers.len() as u64).map(Manifest::empty));
    let routes = manifests.iter_mut().zip(applied).zip(barriers);
    let routes =
        routes.map(|((manifest, applied), barrier)| onward(store, manifest, *applied, barrier));
    let (mut routes, mut groups) = (InOrder::new(routes, GROUPS_AT_ONCE), Vec::new());
    while let Some(route) = routes.next_result().await {
        groups.push(route?);
    }
    let groups: Option<Vec<GroupRoute>> = groups.into_iter().collect();
    Ok(groups.map(|groups| Route {
        time,
        moment: restore_point,
        groups,
        passed_over: Vec::new(),
        identity,
        newest_restore_point: time,
    }))
}

async fn onward(
    store: &Store,
    manifest: &mut Manifest,
    applied: u64,
    barrier: Mark,
) -> Result<Option<GroupRoute>, ObjectError> {
    let (mut segments, mut next) = (Vec::<Segment>::new(), applied + 1);
    if next <= barrier.index {
        *manifest = store
            .manifest(manifest.clone(), next..=barrier.index)
            .await?;
        while let Some(stored) = manifest.holding(next).filter(|_| next <= barrier.index) {
            segments.push(stored.segment);
            next = stored.segment.last + 1;
        }
    }
    let is_short = segments.iter().map(|one| one.bytes).sum::<u64>() <= LOG_BYTES_MAX;
    let is_whole = applied <= barrier.index && next > barrier.index;
    Ok((is_whole && is_short).then_some(GroupRoute {
        origin: None,
        base: None,
        mark: barrier,
        segments,
    }))
}

/// The schedule by which a standby decides when to look for a new restore point.
#[derive(Debug, Default)]
pub struct Pace {
    /// The monotonic times of the last change that was seen, and of the last listing and probe.
    changed_at: u64,
    listed_at: Option<u64>,
    probed_at: u64,
    /// The group that changed last, and the number of probes that were sent round-robin to all groups.
    busy_group: usize,
    turns: usize,
    barriers: Vec<Mark>,
}

impl Pace {
    /// Returns true if it is time to look for a new restore point. It may be called as often as one
    /// likes. `manifests` are those of [`route_onward`].
    pub async fn is_due(&mut self, store: &Store, manifests: &mut Vec<Manifest>) -> bool {
        let now = store.now();
        let listed_at = self.listed_at.unwrap_or_else(|| {
            self.changed_at = now;
            now
        });
        let pause = (listed_at.saturating_sub(self.changed_at)).clamp(LIST_NS_MIN, LIST_NS_MAX);
        let mut is_due = self.listed_at.is_none() || now >= listed_at + pause;
        if !is_due && now >= listed_at.max(self.probed_at) + PROBE_NS && !self.barriers.is_empty() {
            let groups = self.barriers.len();
            manifests.extend((manifests.len() as u64..groups as u64).map(Manifest::empty));
            let is_quiet = now >= self.changed_at + LIST_NS_MAX;
            (self.probed_at, self.turns) = (now, self.turns + usize::from(is_quiet));
            let group = if is_quiet {
                self.turns
            } else {
                self.busy_group
            };
            is_due = has_new_edit(store, &mut manifests[group % groups]).await;
            if is_due {
                self.changed_at = now;
            }
        }
        if is_due {
            self.listed_at = Some(now);
        }
        is_due
    }

    /// Records the route that the last search for a restore point has found.
    pub fn saw(&mut self, route: &Route) {
        let barriers = Vec::from_iter(route.groups.iter().map(|group| group.mark));
        let has_changed = |group: &usize| self.barriers.get(*group) != barriers.get(*group);
        if let Some(group) = (0..barriers.len()).find(has_changed) {
            self.busy_group = group;
            (self.barriers, self.changed_at) = (barriers, self.listed_at.unwrap_or(0));
        }
    }
}

/// Returns whether a manifest has changed, and brings it up to date. Errors of the store are
/// ignored, because the next listing reports them.
async fn has_new_edit(store: &Store, manifest: &mut Manifest) -> bool {
    let name = cold::name::edit(manifest.group, manifest.number + 1);
    if store.with_attempts(1).has(&name).await != Ok(true) {
        return false;
    }
    let newest = store.manifest(manifest.clone(), u64::MAX..=u64::MAX).await;
    newest.map(|newest| *manifest = newest).is_ok()
}

/// Returns false if the stored log that `route` would replay has diverged from the log that a standby has applied.
///
/// The standby has reached the restore point at `time`. `barriers` has the index and the time of each group's last
/// entry in that restore point.
///
/// If the store still has that restore point, nothing has diverged. Otherwise the stored log must
/// have the entries in `barriers`. Where that part of the log is gone too, the result is true.
///
/// # Errors
/// Fails if the store fails.
pub async fn continues(
    store: &Store,
    (time, barriers): (u64, &[(u64, u64)]),
    route: &Route,
) -> Result<bool, ObjectError> {
    let later = route.groups.iter().map(|group| group.mark);
    let changed = (0..).zip(barriers).zip(later);
    let changed = changed.filter(|((_, own), later)| **own != (later.index, later.time));
    let changed = Vec::from_iter(changed);
    if changed.is_empty() || store.has(&name::moment(time)).await? {
        return Ok(true);
    }
    let lost = BTreeSet::new();
    for ((group, &(index, time)), later) in changed {
        if later.index <= index {
            return Ok(false);
        }
        let entry = GroupObjects::new(store, &lost, group).entry(index).await?;
        let is_own = |own: u64| own <= time.saturating_add(ROUNDING_NS);
        if entry.is_some_and(|entry| !time_of_barrier(&entry.head).is_some_and(is_own)) {
            return Ok(false);
        }
    }
    Ok(true)
}
