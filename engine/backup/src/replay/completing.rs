//! Makes sure that a replayed state has its whole old history, in the archive on the local disk or in
//! the object store. That history consists of *chapters*, which hold past transfers, and *volumes*,
//! which index them.
//!
//! If the store has lost a chapter, the chapter is rebuilt from the log. Lost files of a volume are rebuilt from the
//! chapters.
//!
//! The task that maintains the volumes may get stuck without reporting a lost file. That means that the store's files
//! are intact but belong to another *timeline*: a cluster whose history has diverged from this one. The replay then
//! ignores the store's volumes. If that does not help, it ignores the store's chapters too.

use std::collections::BTreeSet;
use std::ops::Range;

use machine::old_history::INDEX_FILES;
use shard::group::chapter_list::ChapterList;
use shard::group::manifest::chapter_name;

use super::old_history::{Stop, Trust};
use super::{Files, Finding, Rebuilder, Replay, ReplayError};
use crate::catalog::old_history::missing_chapters;
use crate::error::ObjectError;
use crate::mutants::{Mutant, is_planted};
use crate::name;
use crate::old_history::PartReader;

/// Consecutive chapters that cannot be read from the store, and the defect of the first.
type Wanted = (Range<u64>, ObjectError);

impl Replay {
    /// Copies the old history to the archive, or checks that the store has the part that stays there. [`Self::advance`]
    /// calls this as its last step.
    ///
    /// # Errors
    /// Fails with `ChapterLost` if a chapter is not in the store and cannot be rebuilt from the stored log. Also fails
    /// if the store or the archive fails.
    pub async fn complete_old_history(&mut self, files: &mut Files<'_>) -> Result<(), ReplayError> {
        self.load_saved(files)?;
        if files.copies_old_history {
            return self.copy_old_history(files).await;
        }
        if !self.is_store_checked {
            let mut wanted = self.missing_chapters(files).await?;
            if wanted.first().is_none_or(|(numbers, _)| numbers.start > 0) {
                wanted.splice(..0, self.unreadable_first(files).await?);
            }
            self.rebuild(files, wanted).await?;
            self.is_store_checked = true;
        }
        self.trim_stored(files).await
    }

    async fn copy_old_history(&mut self, files: &mut Files<'_>) -> Result<(), ReplayError> {
        let (group, mut trust, mut rebuilt) = (self.group, Trust::Everything, BTreeSet::new());
        while let Some(stop) = files.copy_old_history(group, self.loaded(), trust).await? {
            let wanted = match (stop, trust) {
                (Stop::Lost(file, cause), _) if file < INDEX_FILES => {
                    if !rebuilt.insert(file) {
                        return Err(ReplayError::ChapterLost { group, cause });
                    }
                    let mut wanted = match rebuilt.len() {
                        1 => self.missing_chapters(files).await?,
                        _ => Vec::new(),
                    };
                    if !wanted.iter().any(|(numbers, _)| numbers.contains(&file)) {
                        let at = wanted.partition_point(|(numbers, _)| numbers.start < file);
                        wanted.insert(at, (file..file + 1, cause));
                    }
                    wanted
                }
                (_, Trust::Everything) => {
                    trust = Trust::Chapters;
                    let cause = "these files do not fit the chapters";
                    let cause = ObjectError::damaged(&name::volumes_of(group), cause);
                    files.findings.push(Finding::PassedOver(cause));
                    Vec::new()
                }
                (_, Trust::Chapters) => {
                    trust = Trust::Nothing;
                    let cause = "it or a later chapter belongs to another timeline";
                    let cause = ObjectError::damaged(&name::history_block(group, 0, 0, 0), cause);
                    vec![(0..self.chapters.listed().0, cause)]
                }
                (Stop::Lost(file, _), Trust::Nothing) => {
                    return Err(ReplayError::OldHistory { group, file });
                }
                (Stop::Stuck, Trust::Nothing) => {
                    return Err(ReplayError::OldHistory { group, file: 0 });
                }
            };
            // Reloading restarts the task that maintains the index volumes. That resets the task's backoff, and makes
            // it forget the files of another timeline.
            self.reload(files).await?;
            self.load_saved(files)?;
            self.rebuild(files, wanted).await?;
        }
        Ok(())
    }

    /// Returns the old chapters that are neither listed in the store nor in the archive.
    async fn missing_chapters(
        &mut self,
        files: &mut Files<'_>,
    ) -> Result<Vec<Wanted>, ReplayError> {
        let (group, chapter_order) = (self.group, files.machines.chapter_order(self.loaded()));
        let mut wanted = Vec::<Wanted>::new();
        for gap in missing_chapters(files.store, group, self.chapters.listed().0).await? {
            for number in gap
                .numbers
                .clone()
                .filter(|number| chapter_order.needs(*number))
            {
                if files.holds(chapter_name(group, number)).await? {
                    continue;
                }
                match wanted.last_mut() {
                    Some((numbers, _)) if numbers.end == number => numbers.end += 1,
                    _ => wanted.push((number..number + 1, gap.defect(group, number))),
                }
            }
        }
        Ok(wanted)
    }

    /// Opens the oldest chapter in the store, because its encryption key is the most likely to be gone.
    async fn unreadable_first(
        &mut self,
        files: &mut Files<'_>,
    ) -> Result<Option<Wanted>, ReplayError> {
        let (group, chapter_order) = (self.group, files.machines.chapter_order(self.loaded()));
        let is_left = self.chapters.listed().0 > 0 && chapter_order.needs(0);
        if !is_left || files.holds(chapter_name(group, 0)).await? {
            return Ok(None);
        }
        match (PartReader::new(files.store.clone()).read((group, 0), 0, 1)).await {
            Ok(_) => Ok(None),
            Err(cause) if cause.is_permanent() => Ok(Some((0..1, cause))),
            Err(error) => Err(error.into()),
        }
    }

    /// Rebuilds these chapters in the archive, in the order of their numbers.
    async fn rebuild(
        &mut self,
        files: &mut Files<'_>,
        wanted: Vec<Wanted>,
    ) -> Result<(), ReplayError> {
        let (group, mut rebuilder) = (self.group, Rebuilder::beside(self));
        for (numbers, cause) in wanted {
            let mut is_any_rebuilt = false;
            for number in numbers {
                if !is_planted(Mutant::OldChapterNotRebuilt) {
                    match rebuilder.chapter(files, number).await {
                        Ok(_) => {
                            is_any_rebuilt = true;
                            continue;
                        }
                        Err(error) if error.is_of_backup() => {}
                        Err(error) => return Err(error),
                    }
                }
                let name = name::history_block(group, number, 0, 0);
                files.give_up(
                    group,
                    number,
                    match cause {
                        ObjectError::Missing(_) if is_any_rebuilt => ObjectError::Missing(name),
                        _ => cause.clone(),
                    },
                )?;
            }
            (files.findings).extend(is_any_rebuilt.then_some(Finding::PassedOver(cause)));
        }
        rebuilder.retire_before(files, self.chapters.listed().0)
    }
}

impl Files<'_> {
    /// Records the loss of a chapter that neither the store nor a replay of the stored log can
    /// provide. Consecutive lost chapters share one finding. Fails with `ChapterLost` unless the
    /// caller accepts losses and the old history stays in the store.
    fn give_up(&mut self, group: u64, number: u64, cause: ObjectError) -> Result<(), ReplayError> {
        match self.findings.last_mut() {
            _ if !self.accepts_loss || self.copies_old_history => {
                return Err(ReplayError::ChapterLost { group, cause });
            }
            Some(Finding::Lost {
                group: own,
                chapters,
            }) if (*own, chapters.end) == (group, number) => chapters.end += 1,
            _ => {
                let chapters = number..number + 1;
                self.findings.push(Finding::Lost { group, chapters });
            }
        }
        Ok(())
    }
}
