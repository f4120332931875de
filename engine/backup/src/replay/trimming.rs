//! Removes files of old history (chapters) from the local archive if a replayed state does not need
//! them there.
//!
//! - If the old history stays in the store, a chapter is removed from the archive as soon as a download
//!   shows that the store has an identical file. So a standby's disk does not grow with the history.
//! - A replay that has gone back to an earlier time removes the files that it wrote for the later time.

use machine::old_history::INDEX_FILES;
use shard::group::chapter_list::ChapterList;
use shard::group::manifest::chapter_name;

use super::{Files, Replay, ReplayError};
use crate::old_history::PartReader;
use crate::state::BLOCK_BYTES;

/// The number of the file that records which volumes (indexes of old history) exist.
const PROGRESS_FILE: u64 = INDEX_FILES;

impl Replay {
    /// Removes from the archive each chapter that has become old history, if the store has a copy.
    pub(super) async fn trim_stored(&mut self, files: &mut Files<'_>) -> Result<(), ReplayError> {
        let (group, end) = (self.group, self.chapters.listed().0);
        let mut first = self.trimmed.unwrap_or(end);
        while self.trimmed.is_none()
            && first > 0
            && files.holds(chapter_name(group, first - 1)).await?
        {
            first -= 1;
        }
        for number in first..end {
            if files.is_stored(group, number).await? {
                files
                    .archive
                    .evict(files.store.now(), chapter_name(group, number));
            }
            self.trimmed = Some(number + 1);
        }
        self.trimmed = Some(end);
        Ok(())
    }

    /// Deletes the progress file of the task that builds the index volumes. The file may count
    /// volumes that the restored state does not have, and the task would wait for them.
    pub(super) fn forget_volumes(&self, files: &mut Files<'_>) {
        let progress = chapter_name(self.group, PROGRESS_FILE);
        files.archive.evict(files.store.now(), progress);
    }

    /// Removes from the archive the chapters that are newer than the state.
    pub(super) async fn trim_later(&self, files: &mut Files<'_>) -> Result<(), ReplayError> {
        for name in (self.chapters.end()..).map(|number| chapter_name(self.group, number)) {
            if !files.holds(name).await? {
                break;
            }
            files.archive.evict(files.store.now(), name);
        }
        Ok(())
    }
}

impl Files<'_> {
    /// Returns whether the store returns exactly the chapter that the archive has.
    async fn is_stored(&mut self, group: u64, number: u64) -> Result<bool, ReplayError> {
        let Ok(own) = self.archive.open_now(chapter_name(group, number)) else {
            return Ok(false);
        };
        let reader = PartReader::new(self.store.clone());
        let offsets = (0..).step_by(BLOCK_BYTES);
        for (offset, block) in offsets.zip(own.as_ref().as_ref().chunks(BLOCK_BYTES)) {
            match reader.read((group, number), offset, BLOCK_BYTES).await {
                Ok(stored) if stored == block => {}
                Err(error) if !error.is_permanent() => return Err(error.into()),
                _ => return Ok(false),
            }
        }
        Ok(true)
    }
}
