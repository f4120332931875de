//! Uploads volumes to the object store, and finds out which volumes the store has.
//!
//! The volumes of each height are stored in order, a parent after its children, and a head after
//! the other files. So a head in the store proves that all earlier volumes of its height and all
//! its descendants were uploaded and read back.

use core::convert::Infallible;

use foundation::executor::{Procedure, try_join_all};
use machine::old_history::{FileOrder, INDEX_FILES, Source};

use super::files::{FILES_AT_ONCE, Lack};
use super::progress::Part;
use super::{RETRY_NS, Restart, State, Tasks};
use crate::volumes::names::{CHILD_BITS, Counts, HEIGHTS, Volume};
use crate::volumes::pages::Check;

impl State {
    /// Returns the first volume of this height that the store lacks, provided that the volume is ready for upload.
    fn unstored(&self, height: usize) -> Option<Volume> {
        let stored = self.stored.as_ref()?;
        let volume = Volume::new(height, stored[height]);
        let has_children = height == 1 || stored[height - 1] >> CHILD_BITS > volume.ordinal;
        (has_children && self.is_trusted(volume)).then_some(volume)
    }

    fn note_stored(&mut self, found: &Counts) {
        let stored = self.stored.get_or_insert_default();
        stored
            .iter_mut()
            .zip(found)
            .for_each(|(stored, found)| *stored = (*stored).max(*found));
    }
}

impl Tasks {
    /// Asks the object store whether it has the volumes that are not known to be uploaded. A leader asks only once,
    /// when it begins to upload.
    pub(super) async fn survey_store(&self) -> Result<Infallible, Restart> {
        let mut has_uploaded = false;
        loop {
            let is_due = |state: &mut State| {
                has_uploaded &= state.conditions.may_upload;
                let is_behind = state.stored.is_none()
                    || (1..=HEIGHTS).any(|height| state.unstored(height).is_some());
                (state.conditions.has_store && state.trusted > 0 && is_behind && !has_uploaded)
                    .then_some(())
            };
            self.until(is_due).await;
            if let Ok(found) = self.find_stored().await {
                has_uploaded = self.look(|state| state.conditions.may_upload);
                self.change(|state| state.note_stored(&found));
            }
            self.pause(RETRY_NS).await;
        }
    }

    async fn find_stored(&self) -> Result<Counts, Lack> {
        let mut found = self.look(|state| state.stored.unwrap_or_default());
        for height in (1..=HEIGHTS).rev() {
            found[height] = found[height].max(found[height + 1] << CHILD_BITS);
            while let volume = Volume::new(height, found[height])
                && self.look(|state| state.is_trusted(volume))
                && self.has_store_heads(volume).await?
            {
                found[height] += 1;
            }
        }
        Ok(found)
    }

    /// Returns whether the object store has a head for this volume that matches this replica's history. If the volume
    /// covers a lost volume, the heads of its intact subtrees are checked instead.
    async fn has_store_heads(&self, volume: Volume) -> Result<bool, Lack> {
        for remains in self.look(|state| state.losses.remains_of(volume)) {
            let seal = match self.own_head(remains).await {
                // No source has the head, so the store does not have it either.
                Err(Lack::Lost(_)) => return Ok(false),
                head => head?.summary.seal.get(),
            };
            match self.head_from(Source::Store, remains, Some(seal)).await {
                Err(Lack::Lost(_)) => return Ok(false),
                found => _ = found?,
            }
        }
        Ok(true)
    }

    pub(super) async fn upload(&self, height: usize) -> Result<Infallible, Restart> {
        loop {
            let next = |state: &mut State| {
                state
                    .unstored(height)
                    .filter(|_| state.conditions.may_upload)
            };
            let volume = self.until(next).await;
            match self.upload_volume(volume).await {
                Ok(()) => {
                    let mut stored = Counts::default();
                    stored[height] = volume.ordinal + 1;
                    self.change(|state| state.note_stored(&stored));
                }
                Err(lack) => self.recover(lack).await,
            }
        }
    }

    async fn upload_volume(&self, volume: Volume) -> Result<(), Lack> {
        if self.look(|state| state.has_gap(volume)) {
            self.pace(volume).await;
            return Ok(());
        }
        let head = self.own_head(volume).await?;
        let [rows, ids] = Part::ALL.map(|part| self.remaining_files(&head, part));
        let mut files = rows.chain(ids);
        loop {
            let mut uploads: Vec<Procedure<'_, _>> = Vec::new();
            for (file, check) in files.by_ref().take(FILES_AT_ONCE) {
                uploads.push(Box::pin(self.upload_file(volume, file, check)));
            }
            if try_join_all(uploads).await?.is_empty() {
                break;
            }
        }
        self.store(volume.head_file(), vec![head.encode()]).await?;
        self.remove_strays(&head).await;
        Ok(())
    }

    async fn upload_file(&self, volume: Volume, file: u64, check: Check) -> Result<(), Lack> {
        let pieces = self.load_or_rebuild(volume, file, &check).await;
        if pieces.is_err() {
            self.change(|state| state.suspect = Some(volume));
        }
        self.store(file, pieces?).await
    }

    /// Returns a whole verified file of a volume. A table that no source has is made again.
    pub(super) async fn load_or_rebuild(
        &self,
        volume: Volume,
        file: u64,
        check: &Check,
    ) -> Result<Vec<Vec<u8>>, Lack> {
        match self.load(file, check).await {
            Err(Lack::Lost(_)) if file >= INDEX_FILES => {
                if let Err(lack) = Box::pin(self.rebuild(volume, Some(check.seal()))).await {
                    self.change(|state| state.suspect(file));
                    return Err(lack);
                }
                self.load(file, check).await
            }
            loaded => loaded,
        }
    }

    pub(super) async fn store(&self, file: u64, pieces: Vec<Vec<u8>>) -> Result<(), Lack> {
        let stored = self.request(file, FileOrder::Upload(pieces)).await;
        stored.map(drop).map_err(|_| Lack::Failed)
    }
}
