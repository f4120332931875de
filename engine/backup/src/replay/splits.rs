//! Restores a group that a split created, for times before the group's first stored snapshot. It replays the logs of
//! the group's ancestors and repeats the splits.

use machine::ids::Index;
use shard::group::chapter_list::ChapterList;

use super::{FIRST_ENTRY, Files, Replay, ReplayError};
use crate::catalog::GroupRoute;

impl GroupRoute {
    /// Returns the group at which the replay of `group` begins, and that group's route. It is `group` itself or one of
    /// its ancestors.
    pub(super) fn root(&self, group: u64) -> (u64, &Self) {
        self.origin
            .as_deref()
            .map_or((group, self), |(split, route)| route.root(split.parent))
    }
}

impl Replay {
    /// Replays the logs of the group's ancestors along a route. It stops when the state belongs to the group itself, or
    /// when the last wanted chapter has been written.
    pub(super) async fn pass_splits(
        &mut self,
        files: &mut Files<'_>,
        route: &GroupRoute,
    ) -> Result<(), ReplayError> {
        let origins =
            || std::iter::successors(route.origin.as_deref(), |one| one.1.origin.as_deref());
        let last_chapter = self.last_chapter;
        while let Some((split, route)) = origins().find(|one| one.0.parent == self.ancestor) {
            self.load_saved(files)?;
            self.time = split.time;
            self.apply_log(files, route, false).await?;
            if self.heir(files).is_none() {
                return (self.chapters.end() > last_chapter)
                    .then_some(())
                    .ok_or_else(|| self.gap());
            }
            (self.ancestor, self.applied, self.saved) = (split.child, FIRST_ENTRY.index.0, None);
            if let Err(error) = self.reload(files).await {
                *self = Self::new(self.group, self.groups);
                return Err(error);
            }
            self.last_chapter = last_chapter;
        }
        self.load_saved(files)
    }

    /// Returns the group that the last entry has split off, if it is the replayed group or one of its ancestors.
    pub(super) fn heir(&self, files: &Files<'_>) -> Option<u64> {
        let child = self
            .machine
            .as_ref()?
            .hooks()
            .placement
            .ownership()?
            .child_at(Index(self.applied))?;
        files
            .store
            .lineage(self.group)
            .iter()
            .any(|split| split.child == child)
            .then_some(child)
    }
}
