//! The catalog of a backup. It finds the objects that are needed to restore a given time, and lists the periods that
//! can be restored.
//!
//! - It never writes to the store.
//! - It does not rely on the order in which objects arrive, because a bucket may be the replica of
//!   another. A *route*, which is the list of objects that a restore reads, has only objects that
//!   the store lists. The catalog reads restore points, stored snapshots and manifests. Only the
//!   restore reads blocks and segments, and it passes the damaged ones to [`route_avoiding`].
//! - If a restore point is lost, the catalog uses the next one. If a stored snapshot is lost, it uses an older one.
//! - The catalog does not check the chapters (files of past transfers) of the old history, because
//!   their number has no bound. Verifications and replays check them, and pass the lost ones to
//!   [`route_avoiding`] too.
//! - It works without a manifest. If a group's manifest references no segment for some log entries, the
//!   catalog looks for one in a listing of the store.

mod error;
pub(crate) mod group;
mod listing;
pub(crate) mod newest;
pub(crate) mod old_history;
mod periods;
pub(crate) mod restore_points;

use std::collections::BTreeSet;

use cold::name::Segment;
use machine::ownership::Split;

pub use self::error::{RouteError, utc};
use self::group::{GroupObjects, Obstacle};
pub use self::old_history::lost_chapters;
pub use self::periods::Period;
pub use self::restore_points::{newest_moment, oldest_moment};
use crate::error::ObjectError;
use crate::identity::{self, Identity};
use crate::moment::{Mark, StoredMoment};
use crate::name::{self, StateName};
use crate::runner::{InOrder, Store};

/// The number of groups that are looked at concurrently.
const GROUPS_AT_ONCE: usize = 16;

/// The number of incomplete restore points that are tried one by one. After that, the search bisects.
const NEWEST_TRIED: usize = 8;

/// The objects from which one time is restored.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Route {
    /// The time in nanoseconds since the Unix epoch.
    pub time: u64,
    /// The oldest readable restore point that is not before that time.
    pub moment: StoredMoment,
    /// The objects of each group that existed at that time, in the order of the groups.
    pub groups: Vec<GroupRoute>,
    /// The missing or damaged objects that the route avoids, for example by starting from an older
    /// snapshot.
    pub passed_over: Vec<ObjectError>,
    /// The store's identity. It is `None` if an earlier release created the store, or if the identity's object is lost.
    pub identity: Option<Identity>,
    /// The time of the newest restore point that the search has seen, which may not be restorable.
    pub(crate) newest_restore_point: u64,
}

/// The objects from which one group is restored.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupRoute {
    /// The stored snapshot from which the replay begins, or `None` to begin from the group's initial
    /// state.
    pub base: Option<StateName>,
    /// The group's barrier, which is the log entry at which the replay ends at the latest.
    pub mark: Mark,
    /// The segments that hold all entries after the base up to the barrier, in order. The first and
    /// the last may hold further entries.
    pub segments: Vec<Segment>,
    /// The split that created this group, and the route that restores the parent group up to that split. It is set only
    /// if the group has no base snapshot.
    pub(crate) origin: Option<Box<(Split, GroupRoute)>>,
}

/// Returns the route to the time `at`, or to the newest restore point whose objects are all in the store.
/// [`Route::check_newest`] tells whether the backup had even newer restore points.
///
/// # Errors
/// Fails if that time cannot be restored, or if the store or the key provider fails.
pub async fn route(store: &Store, at: Option<u64>) -> Result<Route, RouteError> {
    route_avoiding(store, at, &BTreeSet::new()).await
}

/// Like [`route`], but avoids the objects that `lost` names. A lost chapter rules out every stored snapshot that
/// includes the chapter, even if only as part of its old history.
///
/// # Errors
/// Fails like [`route`]. The nearest time that the error suggests can also be restored without the
/// objects in `lost`.
pub async fn route_avoiding(
    store: &Store,
    at: Option<u64>,
    lost: &BTreeSet<String>,
) -> Result<Route, RouteError> {
    let mut survey = Survey::new(store, lost);
    match at {
        Some(at) => survey.route_to(at).await,
        None => survey.newest_route().await,
    }
}

/// Returns the periods that can be restored without the objects in `lost`, oldest first.
///
/// # Errors
/// Fails if the store or the key provider fails, or if no restore point can be decrypted.
pub async fn periods(store: &Store, lost: &BTreeSet<String>) -> Result<Vec<Period>, RouteError> {
    let mut survey = Survey::new(store, lost);
    let periods = survey.periods().await?;
    match survey.passed_over.into_iter().find(ObjectError::is_of_keys) {
        Some(cause) if periods.is_empty() => Err(RouteError::unusable(cause, None)),
        _ => Ok(periods),
    }
}

/// Returns the store's identity, or `None` if it is missing or unreadable, because a restore does not
/// need it.
pub(crate) async fn identity_of(store: &Store) -> Result<Option<Identity>, ObjectError> {
    match identity::read(store).await {
        Err(error) if error.is_loss() => Ok(None),
        read => read,
    }
}

/// Fails if an object was written by a different cluster than the one named in the store's identity.
pub(crate) fn check_cluster(
    identity: Option<Identity>,
    name: &str,
    cluster: u64,
) -> Result<(), ObjectError> {
    let other = identity.filter(|identity| identity.cluster != cluster);
    other.map_or(Ok(()), |Identity { cluster: own, .. }| {
        let cause = format!("it belongs to cluster {cluster}, and the store to cluster {own}");
        Err(ObjectError::damaged(name, cause))
    })
}

/// Reads a restore point. A restore point that another cluster wrote counts as damaged.
pub(crate) async fn own_restore_point(
    store: &Store,
    identity: Option<Identity>,
    time: u64,
) -> Result<StoredMoment, ObjectError> {
    let restore_point = StoredMoment::get(store, time).await?;
    check_cluster(
        identity,
        &name::moment(time),
        restore_point.source().cluster,
    )
    .map(|()| restore_point)
}

/// The state of one search of the store. It caches what the search has learned about objects.
struct Survey<'a> {
    store: &'a Store,
    lost: &'a BTreeSet<String>,
    groups: Vec<GroupObjects<'a>>,
    /// The store's identity, once it has been read.
    identity: Option<Option<Identity>>,
    /// The times of the restore points that turned out to be lost.
    lost_restore_points: BTreeSet<u64>,
    passed_over: Vec<ObjectError>,
}

impl<'a> Survey<'a> {
    const fn new(store: &'a Store, lost: &'a BTreeSet<String>) -> Self {
        Self {
            store,
            lost,
            groups: Vec::new(),
            identity: None,
            lost_restore_points: BTreeSet::new(),
            passed_over: Vec::new(),
        }
    }

    fn pass_over(&mut self, error: ObjectError) {
        if !self.passed_over.contains(&error) {
            self.passed_over.push(error);
        }
    }

    /// Reads a restore point. Returns `None` if it is lost.
    async fn read(&mut self, time: u64) -> Result<Option<StoredMoment>, ObjectError> {
        let name = name::moment(time);
        let read = match (
            self.lost_restore_points.contains(&time),
            self.lost.contains(&name),
        ) {
            (true, _) => return Ok(None),
            (false, true) => Err(ObjectError::unreadable(&name)),
            (false, false) => {
                let identity = match self.identity {
                    Some(known) => known,
                    None => *self.identity.insert(identity_of(self.store).await?),
                };
                own_restore_point(self.store, identity, time).await
            }
        };
        match read {
            Err(error) if error.is_loss() => {
                self.lost_restore_points.insert(time);
                self.pass_over(error);
                Ok(None)
            }
            read => read.map(Some),
        }
    }

    fn groups(&mut self, count: usize) -> &mut [GroupObjects<'a>] {
        let (store, lost) = (self.store, self.lost);
        let more = (self.groups.len()..count).map(|nth| GroupObjects::new(store, lost, nth as u64));
        self.groups.extend(more);
        &mut self.groups[..count]
    }

    async fn route_by(
        &mut self,
        restore_point: StoredMoment,
        time: u64,
    ) -> Result<Route, Obstacle> {
        let (barriers, cluster) = (
            Vec::from_iter(
                restore_point
                    .marks()
                    .take(restore_point.groups_at(time) as usize),
            ),
            restore_point.source().cluster,
        );
        let mut groups = Vec::new();
        let splits = restore_point.splits();
        {
            let founding = restore_point.groups_at(0);
            let objects = (0..).zip(self.groups(barriers.len())).zip(&barriers);
            let routes = objects.map(|((number, group), barrier)| {
                group.route(cluster, *barrier, time, number >= founding)
            });
            let mut routes = InOrder::new(routes, GROUPS_AT_ONCE);
            while let Some(route) = routes.next_result().await {
                groups.push(route?);
            }
        }
        let split_of = |group: u64| splits.iter().find(|one| one.child == group);
        for (mut group, mut route) in (0..).zip(&mut groups) {
            while let Some(split) = split_of(group).filter(|_| route.base.is_none()) {
                let (parent, defect) = (
                    split.parent as usize,
                    self.groups[group as usize].passed_over().next().cloned(),
                );
                let found = self.groups[parent]
                    .route(
                        cluster,
                        barriers[parent],
                        split.time,
                        split_of(split.parent).is_some(),
                    )
                    .await;
                let found = found.map_err(|obstacle| match (obstacle, defect) {
                    (Obstacle::NotKept, Some(defect)) => defect.into(),
                    (obstacle, _) => obstacle,
                })?;
                (group, route) = (
                    split.parent,
                    &mut route.origin.insert(Box::new((*split, found))).1,
                );
            }
        }
        let others = self.groups.iter().flat_map(GroupObjects::passed_over);
        let passed_over = self.passed_over.iter().chain(others).cloned().collect();
        Ok(Route {
            time,
            identity: self.identity.flatten(),
            newest_restore_point: restore_point.time(),
            moment: restore_point,
            groups,
            passed_over,
        })
    }

    async fn route_to(&mut self, at: u64) -> Result<Route, RouteError> {
        let obstacle = match self.try_route_to(at).await {
            Ok(route) => return Ok(route),
            Err(obstacle) => obstacle,
        };
        let cause = obstacle.into_loss()?;
        let periods = self.periods().await?;
        let times = periods.iter().map(|one| at.clamp(one.first, one.last));
        let nearest = times.min_by_key(|time| time.abs_diff(at));
        // A running cluster may have stored the restore point in the meantime.
        if nearest == Some(at)
            && let Ok(route) = self.try_route_to(at).await
        {
            return Ok(route);
        }
        Err(match (cause, nearest) {
            (Some(cause), _) => RouteError::unusable(cause, nearest),
            (None, None) => self.nothing_kept().await?,
            (None, Some(nearest)) => match periods.partition_point(|one| one.last < at) {
                0 => RouteError::TooEarly { at, nearest },
                nth if nth == periods.len() => RouteError::TooLate { at, nearest },
                nth => RouteError::Gap {
                    at,
                    before: periods[nth - 1].last,
                    after: periods[nth].first,
                },
            },
        })
    }

    async fn try_route_to(&mut self, at: u64) -> Result<Route, Obstacle> {
        let mut from = Some(at);
        while let Some(earliest) = from
            && let Some(time) = oldest_moment(self.store, earliest).await?
        {
            if let Some(restore_point) = self.read(time).await? {
                let route = self.route_by(restore_point, at).await?;
                let is_first = route.groups.iter().all(|group| group.base.is_none())
                    && newest_moment(self.store, at).await?.is_none();
                if is_first && at < self.beginning(route.groups.len()).await? {
                    return Err(Obstacle::NotKept);
                }
                return Ok(route);
            }
            from = time.checked_add(1);
        }
        let cause = self.passed_over.first().cloned();
        Err(cause.map_or(Obstacle::NotKept, Obstacle::Object))
    }

    /// Returns the time of the cluster's first entry, or 0 if it is unknown. A restore to an earlier
    /// time would give an empty state, so such a request is surely a mistake.
    async fn beginning(&mut self, groups: usize) -> Result<u64, ObjectError> {
        let times = self.groups(groups).iter_mut().map(GroupObjects::beginning);
        let (mut times, mut earliest) = (InOrder::new(times, 4), None::<u64>);
        while let Some(time) = times.next_result().await {
            earliest = earliest.into_iter().chain(time?).min();
        }
        Ok(earliest.unwrap_or(0))
    }

    async fn newest_route(&mut self) -> Result<Route, RouteError> {
        let (times, _) = restore_points::page(self.store, u64::MAX).await?;
        let newest_restore_point = times.first().copied().unwrap_or(0);
        let route = self.newest_route_among(times).await?;
        Ok(Route {
            newest_restore_point,
            ..route
        })
    }

    async fn newest_route_among(&mut self, times: Vec<u64>) -> Result<Route, RouteError> {
        for time in times.into_iter().take(NEWEST_TRIED) {
            let obstacle = match self.read(time).await {
                Ok(None) => continue,
                Ok(Some(restore_point)) => match self.route_by(restore_point, time).await {
                    Ok(route) => return Ok(route),
                    Err(obstacle) => obstacle,
                },
                Err(error) => error.into(),
            };
            match obstacle.into_loss()? {
                // The object may be intact and only need the right keys, so the search fails instead of
                // falling back to an older time. The error suggests the newest time that the given keys
                // can restore.
                Some(cause) if cause.is_of_keys() => {
                    let nearest = self.periods().await?.last().map(|period| period.last);
                    return Err(RouteError::unusable(cause, nearest));
                }
                Some(cause) => self.pass_over(cause),
                None => {}
            }
        }
        match self.periods().await?.last() {
            Some(period) => self.route_to(period.last).await,
            None => Err(self.nothing_kept().await?),
        }
    }

    /// Returns the reason why the store has no time that can be restored.
    async fn nothing_kept(&self) -> Result<RouteError, ObjectError> {
        if let Some(cause) = self.passed_over.first() {
            return Ok(RouteError::unusable(cause.clone(), None));
        }
        if newest_moment(self.store, u64::MAX).await?.is_some() {
            return Ok(RouteError::Incomplete);
        }
        let groups = self.store.port.groups().await;
        let groups = groups.map_err(|error| ObjectError::of_job("v1/", error))?;
        Ok(match groups.is_empty() {
            true => RouteError::Empty,
            false => RouteError::NoMoments,
        })
    }
}
