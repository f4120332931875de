//! The route by which a standby follows a backup.
//!
//! The catalog's route checks every chapter of a base, so its cost grows with the ledger. A standby
//! has the state already, and needs only the segments after it.

use cold::manifest::Manifest;
use cold::name::Segment;

use crate::catalog::{GroupRoute, Route, newest_moment};
use crate::error::ObjectError;
use crate::moment::{Mark, StoredMoment};
use crate::runner::{InOrder, Store};

/// The bytes of a group's log beyond which a newer state is probably the faster way.
const LOG_BYTES_MAX: u64 = 256 << 20;

/// The number of manifests that are read concurrently.
const GROUPS_AT_ONCE: usize = 16;

/// Returns a route without bases to the newest moment, for groups that have applied the entries up
/// to the indexes in `applied`. Returns `None` if the catalog must find a route instead.
///
/// `manifests` keeps the groups' manifests between calls, so that only their new edits are read. It
/// is empty at first.
///
/// # Errors
/// Fails if the moment or a manifest cannot be read.
pub async fn route_onward(
    store: &Store,
    applied: &[u64],
    manifests: &mut Vec<Manifest>,
) -> Result<Option<Route>, ObjectError> {
    let Some(time) = newest_moment(store, u64::MAX).await? else {
        return Ok(None);
    };
    let moment = StoredMoment::get(store, time).await?;
    let marks = Vec::from_iter(moment.marks());
    if marks.len() != applied.len() {
        return Ok(None);
    }
    manifests.extend((manifests.len() as u64..marks.len() as u64).map(Manifest::empty));
    let routes = manifests.iter_mut().zip(applied).zip(marks);
    let routes = routes.map(|((manifest, applied), mark)| onward(store, manifest, *applied, mark));
    let (mut routes, mut groups) = (InOrder::new(routes, GROUPS_AT_ONCE), Vec::new());
    while let Some(route) = routes.next_result().await {
        groups.push(route?);
    }
    let groups: Option<Vec<GroupRoute>> = groups.into_iter().collect();
    Ok(groups.map(|groups| Route {
        time,
        moment,
        groups,
        passed_over: Vec::new(),
    }))
}

async fn onward(
    store: &Store,
    manifest: &mut Manifest,
    applied: u64,
    mark: Mark,
) -> Result<Option<GroupRoute>, ObjectError> {
    let (mut segments, mut next) = (Vec::<Segment>::new(), applied + 1);
    if next <= mark.index {
        *manifest = store.manifest(manifest.clone(), next..=mark.index).await?;
        while let Some(stored) = manifest.holding(next).filter(|_| next <= mark.index) {
            segments.push(stored.segment);
            next = stored.segment.last + 1;
        }
    }
    let is_short = segments.iter().map(|one| one.bytes).sum::<u64>() <= LOG_BYTES_MAX;
    let is_whole = applied <= mark.index && next > mark.index;
    Ok((is_whole && is_short).then_some(GroupRoute {
        base: None,
        mark,
        segments,
    }))
}
