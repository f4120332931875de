//! Evicts files of old history from the disk while disk use is above its limit, provided that the object store has
//! those files.
//!
//! - A file is removed directly after its copy in the store was read and verified.
//! - No chapter is removed while the store may be failing or lacking files, or while a snapshot needs the chapter.
//! - The index files of a volume with a lost chapter stay, because they cannot be made again.
//! - The id table of a top-level volume stays, so that checking the id of a new payment never waits for the store. That
//!   holds after a crash too, because a volume's files stay until the saved progress lists the volume's parent.

use core::convert::Infallible;
use std::sync::Arc;

use foundation::executor::{Procedure, try_join_all};
use machine::old_history::{FileOrder, INDEX_FILES};

use super::files::{FILES_AT_ONCE, Lack, bytes_of};
use super::progress::Part;
use super::{Restart, State, Tasks};
use crate::mutants::{Mutant, is_planted};
use crate::volumes::head::Head;
use crate::volumes::names::Volume;
use crate::volumes::pages::Check;

fn trusts_store() -> bool {
    is_planted(Mutant::EvictsOnTrust) || is_planted(Mutant::EvictsUnstored)
}

impl State {
    /// Returns how many index volumes of this height may have this part of their files evicted.
    pub(super) fn removable(&self, height: usize, part: Part) -> u64 {
        let stored = match is_planted(Mutant::EvictsUnstored) {
            true => self.progress.unwrap_or_default().built,
            false => self.stored.unwrap_or_default(),
        };
        part.superseded(&stored, height)
    }

    fn doubts_store(&self) -> bool {
        let evicted = self.progress.unwrap_or_default().kept(Part::Rows, 1).start;
        let doubts = self.conditions.doubts_store || !self.flaws.is_empty();
        (doubts || self.confirmed < evicted) && !trusts_store()
    }

    /// Returns the oldest volume that has files to evict now, and the part to which those files belong.
    fn surplus(&mut self) -> Option<(Volume, Part)> {
        let progress = *self.progress();
        let most = (self.conditions.disk_bytes_max).filter(|_| self.is_bounded())?;
        let may_evict = !self.doubts_store() && !is_planted(Mutant::NeverEvicts);
        (progress.disk_bytes > most && may_evict).then_some(())?;
        let firsts = Part::with_heights().filter_map(|(height, part)| {
            let kept = progress.kept(part, height);
            let volume = Volume::new(height, kept.start);
            let end = (self.removable(height, part)).min(part.superseded(&self.saved, height));
            let may_go = kept.start < kept.end.min(end);
            (may_go && !self.is_held(volume, part)).then_some((volume, part))
        });
        firsts.min_by_key(|(volume, _)| volume.chapters().end)
    }

    /// Returns whether this is the id table of a top-level volume, which new payments need. If the volume's parent
    /// covers a lost volume, the counts of volumes alone would wrongly allow evicting the table.
    fn is_ids_of_root(&self, volume: Volume, part: Part) -> bool {
        part == Part::Ids && self.roots.iter().any(|root| root.volume == volume)
    }

    /// Returns whether the disk should not have this part, because it was evicted.
    pub(super) fn is_evicted(&self, volume: Volume, part: Part) -> bool {
        let kept = self.progress.unwrap_or_default().kept(part, volume.height);
        volume.ordinal < kept.start && !self.is_ids_of_root(volume, part)
    }
}

impl Tasks {
    pub(super) async fn evict(&self) -> Result<Infallible, Restart> {
        loop {
            let (volume, part) = self.until(State::surplus).await;
            if let Err(lack) = self.evict_part(volume, part).await {
                self.recover(lack).await;
            }
        }
    }

    pub(super) async fn evict_part(&self, volume: Volume, part: Part) -> Result<(), Lack> {
        let mut bytes = 0;
        // A volume that is or covers a lost one is not in the object store, so its remaining files
        // stay on the disk.
        match self.look(|state| state.has_gap(volume)) {
            true => self.pace(volume).await,
            false => {
                let head = self.own_head(volume).await?;
                self.remove(&head, part).await?;
                bytes = bytes_of(&head, part);
            }
        }
        self.change(|state| {
            let progress = state.progress();
            // Another task may have evicted the same part meanwhile.
            if progress.kept(part, volume.height).start == volume.ordinal {
                progress.evicted[part as usize][volume.height] += 1;
                progress.disk_bytes = progress.disk_bytes.saturating_sub(bytes);
            }
            let is_next = (volume, part) == (Volume::new(1, state.confirmed), Part::Rows);
            state.confirmed += u64::from(is_next);
        });
        Ok(())
    }

    /// Removes the files of a part from the disk, and fails if their copies in the object store
    /// cannot be verified.
    pub(super) async fn remove(&self, head: &Arc<Head>, part: Part) -> Result<(), Lack> {
        if self.look(|state| state.is_ids_of_root(head.volume, part)) {
            return Ok(());
        }
        let own = (part == Part::Ids).then_some((head.volume.head_file(), None));
        let files = self.remaining_files(head, part);
        let mut files = files.map(|(file, check)| (file, Some(check))).chain(own);
        loop {
            let mut removals: Vec<Procedure<'_, _>> = Vec::new();
            for (file, check) in files.by_ref().take(FILES_AT_ONCE) {
                removals.push(Box::pin(self.remove_file(head, file, check)));
            }
            if try_join_all(removals).await?.is_empty() {
                return Ok(());
            }
        }
    }

    /// Removes one file of a volume from the disk. `check` is `None` for the head file.
    pub(super) async fn remove_file(
        &self,
        head: &Head,
        file: u64,
        check: Option<Check>,
    ) -> Result<(), Lack> {
        // Only chapters must stay while the store is in doubt. Index files can be rebuilt, and a
        // repair must be able to remove those that it has rebuilt.
        let must_stay = || file < INDEX_FILES && self.look(|state| state.doubts_store());
        let is_irreplaceable =
            |state: &mut State| file >= INDEX_FILES && state.has_lost_chapter(head.volume);
        if self.look(is_irreplaceable) || self.lacks(file).await {
            return Ok(());
        } else if must_stay() {
            return Err(Lack::Failed);
        }
        if !trusts_store()
            && self
                .verify_stored(head, file, check.as_ref())
                .await
                .is_err()
        {
            self.change(|state| state.suspect(file));
            return Err(Lack::Failed);
        } else if must_stay() {
            return Err(Lack::Failed);
        }
        _ = self.request(file, FileOrder::Remove).await;
        Ok(())
    }

    /// Evicts a volume's files again, if they were rebuilt after their eviction and can be removed.
    pub(super) async fn remove_strays(&self, head: &Arc<Head>) {
        for part in Part::ALL {
            if self.look(|state| state.is_evicted(head.volume, part)) {
                _ = self.remove(head, part).await;
            }
        }
    }
}
