//! Fetches the files of old history that the disk should have, and scrubs them.
//!
//! - An index volume's files form two *parts* (see `Part`), which are fetched and evicted separately.
//!   For each height and part, the disk has one range of consecutive volumes.
//! - Without a limit on disk use, that range covers all volumes, even on a replica that joined late or
//!   that had a limit before.

use core::convert::Infallible;
use std::sync::Arc;

use foundation::executor::{Procedure, try_join_all};
use machine::old_history::{INDEX_FILES, Source};

use super::files::{FILES_AT_ONCE, Lack, bytes_of, files_of};
use super::progress::{Part, Progress};
use super::{Restart, State, Tasks};
use crate::mutants::{Mutant, is_planted};
use crate::volumes::head::Head;
use crate::volumes::names::{CHILD_BITS, Counts, HEIGHTS, Table, Volume};
use crate::volumes::pages::{Check, PAGE_BYTES};

const SECOND_NS: u64 = 1_000_000_000;

/// The thoroughness with which a file on the disk is checked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Depth {
    /// Only one page is read, which proves that the file is the right one.
    Identity,
    Content,
}

impl State {
    /// Resets the progress so that the evicted files are fetched again, as if another replica had built
    /// them. Returns the new progress, or `None` if nothing was evicted.
    fn call_back_evicted(&mut self) -> Option<Progress> {
        let (progress, none) = (self.progress(), [Counts::default(); 2]);
        let missing = core::mem::take(&mut progress.found_missing);
        (progress.evicted != none || missing > 0).then_some(())?;
        let evicted = progress.kept(Part::Rows, 1).start.max(missing);
        progress.adopted = progress.adopted.max(evicted);
        (progress.evicted, progress.filled, progress.disk_bytes) = (none, none, 0);
        Some(*progress)
    }

    /// Returns whether a snapshot needs a file of this part.
    pub(super) fn is_held(&self, volume: Volume, part: Part) -> bool {
        (volume.height, part) == (1, Part::Rows) && self.is_needed(volume.ordinal)
    }

    pub(super) const fn is_bounded(&self) -> bool {
        self.conditions.has_store && self.conditions.disk_bytes_max.is_some()
    }

    /// Returns the next volume for which this part may be missing from the disk.
    fn unfilled(&mut self, height: usize, part: Part) -> Option<Volume> {
        let volume = Volume::new(height, self.progress().kept(part, height).end);
        let may_skip = self.is_bounded() && self.stored.is_none();
        let is_adopted =
            volume.chapters().start < self.progress.unwrap_or_default().adopted << CHILD_BITS;
        let waits =
            !self.is_trusted(volume) || may_skip && is_adopted || self.is_held(volume, part);
        (!waits).then_some(volume)
    }

    /// Returns the next volume that meets two conditions: a snapshot still lists its chapters, and the disk may lack
    /// its table of fields.
    ///
    /// If the disk has a limit, tables that the object store has are not fetched.
    pub(super) fn unfetched_held(&self) -> Option<Volume> {
        let progress = self.progress?;
        let mut first = self.held_fetched.max(progress.kept(Part::Rows, 1).end);
        if self.is_bounded() {
            self.stored?;
            first = first.max(self.removable(1, Part::Rows));
        }
        let end = (progress.adopted.min(self.view.horizon)).min(self.view.attached);
        let held = (first..end).rev().take_while(|one| self.is_needed(*one));
        held.last().map(|ordinal| Volume::new(1, ordinal))
    }

    fn has(&mut self, volume: Volume, part: Part) -> bool {
        let kept = self.progress().kept(part, volume.height);
        kept.contains(&volume.ordinal) && !self.has_gap(volume)
    }

    /// Advances the scrub to the next volume that has a part on the disk, and returns that volume.
    fn next_scrubbed(&mut self) -> Option<Volume> {
        let progress = self.progress();
        let [mut height, mut ordinal] = progress.scrub;
        for _ in 0..=HEIGHTS {
            let at = height as usize % HEIGHTS + 1;
            let kept = Part::ALL.map(|part| progress.kept(part, at)).into_iter();
            if let Some(next) = kept
                .filter_map(|kept| (kept.start.max(ordinal)..kept.end).next())
                .min()
            {
                progress.scrub = [at as u64 - 1, next + 1];
                return Some(Volume::new(at, next));
            }
            (height, ordinal) = (at as u64, 0);
        }
        None
    }
}

impl Tasks {
    /// Makes the replica fetch its evicted files again, if the disk has no limit.
    pub(super) async fn refill_unless_bounded(&self) {
        let stays_away =
            self.look(|state| state.is_bounded()) || is_planted(Mutant::EvictedStayAway);
        if !stays_away && let Some(progress) = self.change(State::call_back_evicted) {
            // Save before fetching. A fetched file that the saved progress lists as evicted would
            // never be evicted again.
            self.write_progress(progress).await;
        }
    }

    pub(super) async fn fill(&self, height: usize, part: Part) -> Result<Infallible, Restart> {
        loop {
            let volume = self.until(|state| state.unfilled(height, part)).await;
            if let Err(lack) = self.fill_volume(volume, part).await {
                self.recover(lack).await;
            }
        }
    }

    async fn fill_volume(&self, volume: Volume, part: Part) -> Result<(), Lack> {
        let (height, at) = (volume.height, part as usize);
        if self.look(|state| state.has_gap(volume)) {
            self.change(|state| state.progress().filled[at][height] += 1);
            self.pace(volume).await;
            return Ok(());
        }
        let skipped = self.look(|state| state.is_bounded().then(|| state.removable(height, part)));
        if let Some(skipped) = skipped.filter(|skipped| *skipped > volume.ordinal)
            && self.is_absent(volume, part).await
        {
            return self.skip(volume, part, skipped).await;
        }
        let head = self.own_head(volume).await?;
        self.complete(&head, part, Depth::Identity).await?;
        self.change(|state| {
            state.progress().filled[at][height] += 1;
            state.progress().disk_bytes += bytes_of(&head, part);
        });
        Ok(())
    }

    async fn is_absent(&self, volume: Volume, part: Part) -> bool {
        let file = [volume.piece_file(Table::Fields, 0), volume.head_file()][part as usize];
        // Check a chapter too, because a peer's snapshot brings chapters without their volume's
        // table.
        let last = self.look(|state| state.chapter_file(volume.chapters().end - 1));
        let has_chapters = (volume.height, part) == (1, Part::Rows);
        self.lacks(file).await && (!has_chapters || self.lacks(last).await)
    }

    /// Returns whether the disk has no file of this part. Unlike [`Self::is_absent`], it looks for each
    /// chapter, because a replica that fell behind may have only the first ones.
    async fn has_no_file(&self, volume: Volume, part: Part) -> bool {
        let has_chapters = (volume.height, part) == (1, Part::Rows);
        let mut looks: Vec<Procedure<'_, Result<(), ()>>> = Vec::new();
        for chapter in volume.chapters().take_while(|_| has_chapters) {
            let file = self.look(|state| state.chapter_file(chapter));
            looks.push(Box::pin(async move {
                self.lacks(file).await.then_some(()).ok_or(())
            }));
        }
        try_join_all(looks).await.is_ok() && self.is_absent(volume, part).await
    }

    pub(super) async fn lacks(&self, file: u64) -> bool {
        (self.read(Source::Disk, file, 0, 1).await).is_err_and(Lack::is_final)
    }

    /// Marks this part as evicted in the volumes from `volume` up to at most `end_max`, because only the object store
    /// has those files.
    ///
    /// Another replica built these volumes, or they were evicted after the progress was last saved.
    async fn skip(&self, volume: Volume, part: Part, end_max: u64) -> Result<(), Lack> {
        let (height, at) = (volume.height, part as usize);
        while let Some(ordinal) = self.look(|state| state.progress().kept(part, height).next()) {
            self.evict_part(Volume::new(height, ordinal), part).await?;
        }
        self.remove(&self.own_head(volume).await?, part).await?;
        // Crashes and snapshots can leave files anywhere in the range. Stop at the first such file, because a file that
        // is marked as evicted is never removed.
        let mut end = volume.ordinal + 1;
        while let next = Volume::new(height, end)
            && end < end_max
            && !self.look(|state| state.is_held(next, part))
            && self.has_no_file(next, part).await
        {
            end += 1;
        }
        self.change(|state| {
            let progress = state.progress();
            (progress.evicted[at][height], progress.filled[at][height]) = (end, end);
        });
        Ok(())
    }

    /// Fetches the files of a part that the disk lacks, and returns their number.
    async fn complete(&self, head: &Arc<Head>, part: Part, depth: Depth) -> Result<u64, Lack> {
        let (volume, mut fetched) = (head.volume, 0);
        let mut files = self.remaining_files(head, part).peekable();
        while files.peek().is_some() {
            let mut fetches: Vec<Procedure<'_, _>> = Vec::new();
            for (file, check) in files.by_ref().take(FILES_AT_ONCE) {
                fetches.push(Box::pin(self.fetch(volume, file, check, depth)));
            }
            fetched += try_join_all(fetches).await?.into_iter().sum::<u64>();
        }
        let seal = Some(head.summary.seal.get());
        if part == Part::Ids && self.head_from(Source::Disk, volume, seal).await.is_err() {
            fetched += 1;
            self.write(volume.head_file(), vec![head.encode()]).await?;
        }
        Ok(fetched)
    }

    /// Fetches a file unless the disk has it, and returns the number of files that were replaced.
    async fn fetch(
        &self,
        volume: Volume,
        file: u64,
        check: Check,
        depth: Depth,
    ) -> Result<u64, Lack> {
        if self.is_intact(file, &check, depth).await {
            return Ok(0);
        }
        match self.load(file, &check).await {
            Ok(pieces) => self.write(file, pieces).await?,
            Err(Lack::Lost(_)) if file >= INDEX_FILES => {
                _ = Box::pin(self.rebuild(volume, Some(check.seal()))).await?
            }
            Err(lack) => return Err(lack),
        }
        Ok(1)
    }

    async fn is_intact(&self, file: u64, check: &Check, depth: Depth) -> bool {
        if depth == Depth::Content {
            return self
                .load_from(Source::Disk, file, Some(check))
                .await
                .is_ok();
        }
        self.has_end(Source::Disk, file, check).await
    }

    /// Returns whether a source has the intact last page of a file. That page identifies the file:
    /// a chapter's has the footer, and a table's checksum is tied to its volume.
    pub(super) async fn has_end(&self, source: Source, file: u64, check: &Check) -> bool {
        let page = check.pages(&[]).saturating_sub(1);
        let read = self
            .read(source, file, page * PAGE_BYTES as u64, PAGE_BYTES)
            .await;
        read.is_ok_and(|bytes| check.passes(file, page, &bytes))
    }

    /// Fetches the heads and id tables of the volumes that became top-level because a sibling was lost. If the object
    /// store fails later, the replica needs those files to determine which rows are lost.
    pub(super) async fn fetch_roots(&self) -> Result<Infallible, Restart> {
        let roots = self.look(|state| state.roots.clone());
        for root in roots {
            let volume = root.volume;
            let is_child = |state: &mut State| state.has_gap(volume.ancestor(volume.height + 1));
            while volume.height < HEIGHTS
                && self.look(is_child)
                && let Err(lack) = self.complete(&root, Part::Ids, Depth::Identity).await
            {
                self.recover(lack).await;
            }
        }
        core::future::pending().await
    }

    /// Fetches the index files of the volumes that have lost a chapter, because those files cannot be
    /// rebuilt. If the object store lost the only copy of such a file, the volume's other chapters
    /// would be lost too.
    pub(super) async fn fetch_irreplaceable_indexes(&self) -> Result<Infallible, Restart> {
        let losses = self.look(|state| Arc::clone(&state.losses));
        for volume in losses.volumes_of_singles() {
            self.until(|state| state.is_trusted(volume).then_some(()))
                .await;
            while let Err(lack) = self.fetch_indexes(volume).await {
                self.recover(lack).await;
            }
        }
        core::future::pending().await
    }

    async fn fetch_indexes(&self, volume: Volume) -> Result<(), Lack> {
        let head = self.fetch_fields(volume).await?;
        self.complete(&head, Part::Ids, Depth::Identity)
            .await
            .map(drop)
    }

    /// Fetches the tables of fields for volumes that another replica has built, while a snapshot still lists those
    /// volumes' chapters.
    ///
    /// A snapshot from a peer brings only the chapters. [`Self::fill`] would fetch the tables only after the next
    /// snapshot, and that snapshot never comes if writes are waiting for such a table.
    pub(super) async fn fetch_held_fields(&self) -> Result<Infallible, Restart> {
        self.change(|state| state.held_fetched = 0);
        loop {
            let next =
                |state: &mut State| state.unfetched_held().filter(|it| state.is_trusted(*it));
            let volume = self.until(next).await;
            if self.look(|state| state.has_gap(volume)) {
                self.pace(volume).await;
            } else if let Err(lack) = self.fetch_fields(volume).await {
                self.recover(lack).await;
                continue;
            }
            self.change(|state| state.held_fetched = volume.ordinal + 1);
        }
    }

    /// Fetches a volume's table of fields, and returns its head.
    async fn fetch_fields(&self, volume: Volume) -> Result<Arc<Head>, Lack> {
        let head = self.own_head(volume).await?;
        for (file, check) in files_of(&head, Part::Rows).filter(|(file, _)| *file >= INDEX_FILES) {
            self.fetch(volume, file, check, Depth::Identity).await?;
        }
        Ok(head)
    }

    /// Verifies the volumes on the disk in turn. A volume in which a reader has found damage goes first.
    pub(super) async fn scrub(&self) -> Result<Infallible, Restart> {
        let mut due = 0;
        loop {
            let next = |state: &mut State| {
                let suspect = state.suspect.take();
                let is_built = |one: &Volume| one.ordinal < state.built(one.height);
                let suspect = suspect
                    .filter(is_built)
                    .filter(|one| Part::ALL.iter().any(|part| state.has(*one, *part)));
                let is_due =
                    state.conditions.scrub_bytes_per_second > 0 && state.conditions.now >= due;
                suspect.or_else(|| is_due.then(|| state.next_scrubbed())?)
            };
            let volume = self.until(next).await;
            match self.scrub_volume(volume).await {
                Ok(bytes) => {
                    let conditions = self.look(|state| state.conditions);
                    let seconds = bytes.div_ceil(conditions.scrub_bytes_per_second.max(1));
                    due = conditions
                        .now
                        .saturating_add(seconds.saturating_mul(SECOND_NS));
                    self.pause(SECOND_NS).await;
                }
                Err(lack) => self.recover(lack).await,
            }
        }
    }

    /// Verifies and repairs a volume's files on the disk, and returns the number of bytes that were
    /// read.
    async fn scrub_volume(&self, volume: Volume) -> Result<u64, Lack> {
        if self.look(|state| state.has_gap(volume)) {
            return Ok(0);
        }
        let (head, mut bytes) = (self.own_head(volume).await?, 0);
        for part in Part::ALL {
            if self.look(|state| state.has(volume, part)) {
                let repaired = self.complete(&head, part, Depth::Content).await?;
                bytes += bytes_of(&head, part);
                match self.look(|state| state.has(volume, part)) {
                    true => self.change(|state| state.files_repaired += repaired),
                    // The part was evicted meanwhile, so remove the files that the scrub has just
                    // fetched.
                    false => self.remove(&head, part).await?,
                }
            }
        }
        Ok(bytes)
    }
}
