//! Detects that the newest restore points are lost. A restore to the newest time would then omit the latest changes.

use std::collections::BTreeSet;

use cold::manifest::Manifest;
use machine::barriers::MARK_MOMENT;
use sealed::SegmentReader;
use shard::group::entry::{EntryHead, EntryKind};

use super::group::GroupObjects;
use super::{GROUPS_AT_ONCE, Route, RouteError, newest_moment};
use crate::error::ObjectError;
use crate::moment::Mark;
use crate::runner::{InOrder, Store};

/// Restore points count as missing if the log has a barrier (the entry written for a restore point)
/// more than this long after the newest stored restore point. This is twice the time between the
/// restore points of an idle cluster.
const PENDING_NS: u64 = 120_000_000_000;

impl Route {
    /// Fails if the store listed a later restore point than this route uses. Call it on a route to the newest time.
    ///
    /// # Errors
    /// The error has both times.
    pub fn check_listed(&self) -> Result<(), RouteError> {
        match self.newest_restore_point > self.time {
            true => Err(RouteError::NewestUnusable {
                newest: self.newest_restore_point,
                nearest: self.time,
                cause: self.passed_over.first().cloned(),
            }),
            false => Ok(()),
        }
    }

    /// Fails like [`Self::check_listed`], and also if the log shows that later restore points are missing.
    ///
    /// # Errors
    /// Also fails if the store fails.
    pub async fn check_newest(&self, store: &Store) -> Result<(), RouteError> {
        self.check_listed()?;
        // List the groups in the store, because the restore point does not name those that were split
        // off after it.
        let groups = store
            .port
            .groups()
            .await
            .map_err(|error| ObjectError::of_job("v1/", error))?;
        let barriers = groups.into_iter().map(|group| {
            let barrier = self.groups.get(group as usize).map(|part| part.mark);
            overdue_barrier(store, group, barrier.unwrap_or_default(), self.time)
        });
        let (mut barriers, mut marked) = (InOrder::new(barriers, GROUPS_AT_ONCE), None);
        while let Some(time) = barriers.next_result().await {
            match time {
                Err(error) if error.is_permanent() => {}
                time => marked = marked.max(time?),
            }
        }
        let Some(marked) = marked else {
            return Ok(());
        };
        // A cluster that has just started again may have stored the restore point in the meantime.
        match newest_moment(store, u64::MAX).await? > Some(self.time) {
            true => Ok(()),
            false => Err(RouteError::MomentsMissing {
                marked,
                nearest: self.time,
            }),
        }
    }
}

/// Looks in a group's last segment for a barrier that was written long after `time`, the time of a restore point.
/// Returns that barrier's time.
async fn overdue_barrier(
    store: &Store,
    group: u64,
    barrier: Mark,
    time: u64,
) -> Result<Option<u64>, ObjectError> {
    let manifest = store.manifest(Manifest::empty(group), u64::MAX..=u64::MAX);
    let last = manifest.await?.segments().last().map(|line| line.segment);
    let due = time.max(barrier.time).saturating_add(PENDING_NS);
    // If an edit of the manifest is lost, the stored log continues beyond the manifest's end, so a
    // listing is checked too.
    let listed = GroupObjects::new(store, &BTreeSet::new(), group)
        .last_entry()
        .await?;
    let listed = listed
        .and_then(|entry| time_of_barrier(&entry.head))
        .filter(|time| *time > due);
    let Some(last) = last.filter(|last| last.last > barrier.index && listed.is_none()) else {
        return Ok(listed);
    };
    let reader = SegmentReader::open(store.segment(last).await?);
    let reader = reader.map_err(|damage| ObjectError::damaged(&last.object(), damage))?;
    let entries = reader.entries(last.first.max(barrier.index + 1));
    let times = entries
        .map_while(Result::ok)
        .filter_map(|it| time_of_barrier(&it.head));
    Ok(times.filter(|time| *time > due).max())
}

/// Returns the leader's time in the head of an entry, if that entry is a barrier.
pub(crate) fn time_of_barrier(head: &[u8]) -> Option<u64> {
    let head = EntryHead::parse(head).ok()?;
    (head.kind() == EntryKind::Command && head.operation == MARK_MOMENT).then(|| head.time.get())
}
