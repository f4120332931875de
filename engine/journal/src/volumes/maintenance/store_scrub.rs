//! The scrub of the object store. It looks for lost chapters (immutable files of history) and index volumes, and passes
//! them to [`super::repairing`].
//!
//! - A listing finds missing chapters at the cost of one request for a thousand of them. A replica
//!   lists all chapters after its start, and again in each scrub period.
//! - A listing shows neither that a chapter is whole, nor that it can be decrypted. So at startup a replica reads the
//!   last page of a sample of chapters. While the cluster moves to another store, it reads the last page of every
//!   chapter.
//! - Only reading finds damaged files and missing indexes, so the volumes are also read in turn, at
//!   a bounded rate.
//! - Once a row is found to be lost, a *census* looks for every chapter, so that the operator learns
//!   the whole loss.

use core::convert::Infallible;
use core::ops::Range;

use machine::old_history::{FileOrder, Source};

use super::files::{Lack, find_file};
use super::progress::Part;
use super::{RETRY_NS, Restart, State, Tasks};
use crate::mutants::{Mutant, is_planted};
use crate::volumes::losses::Losses;
use crate::volumes::names::{CHILD_BITS, HEIGHTS, Volume};

/// The maximum number of listings in one scrub period. The same limit applies to the files that are read in a period.
const REQUESTS_PER_PERIOD: u64 = 360;

/// The number of chapters whose last page is read at startup. They are spread over the whole history.
const SAMPLES: u64 = 64;

/// The progress of the search for all lost rows.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Census {
    #[default]
    Open,
    Done,
}

/// A listing of the object store. It has the store's chapters whose file numbers are below `end`.
#[derive(Default)]
struct Listing {
    end: u64,
    files: Vec<u64>,
}

impl State {
    fn stored_volumes(&self, height: usize) -> u64 {
        self.stored.unwrap_or_default()[height]
    }

    /// Returns the ordinal after the last volume of this height for which the disk lacks this part.
    fn away(&self, height: usize, part: Part) -> u64 {
        let progress = self.progress.unwrap_or_default();
        let kept = progress.kept(part, height);
        let adopted = progress.adopted >> (CHILD_BITS * (height as u32 - 1));
        let is_fetched = kept.end >= adopted || self.is_held(Volume::new(height, kept.end), part);
        let counted = if is_fetched { kept.start } else { adopted };
        match (height, part) {
            (1, Part::Rows) => counted.max(progress.found_missing),
            _ => counted,
        }
    }

    /// Returns whether the disk lacks files that are not confirmed to be available in the object
    /// store.
    pub(super) fn is_unconfirmed(&self) -> bool {
        let is_unstored = |(height, part)| self.away(height, part) > self.stored_volumes(height);
        let away = self.away(1, Part::Rows);
        let has_doubts = self.confirmed < away || away > 0 && self.flaws.has_unreachable();
        let progress = self.progress.unwrap_or_default();
        let evicted = progress.kept(Part::Rows, 1).start;
        let is_unconfirmed = match self.conditions.has_store {
            true => has_doubts || Part::with_heights().any(is_unstored),
            // Without an object store, evicted files are missing. Report that here, because they count as unfetched
            // only once the top-level volumes have been read.
            false => evicted.max(progress.found_missing) > 0,
        };
        is_unconfirmed && !is_planted(Mutant::StoreUnscrubbed)
    }

    /// Returns whether the search for lost rows is still incomplete.
    pub(super) fn is_searching(&self) -> bool {
        let is_counting = self.census == Census::Open && !self.flaws.losses().is_empty();
        // Some chapters are neither on the disk nor confirmed in the store. Their upload or fetch
        // will soon show whether they are lost.
        let has_unseen =
            self.confirmed < self.away(1, Part::Rows) && self.flaws.losses().is_empty();
        let is_starting = self.trusted < self.view.horizon || self.is_confirming() || has_unseen;
        !self.flaws.are_examined()
            || self.flaws.are_awaited()
            || self.flaws.has_unreachable()
            || (is_counting || is_starting) && !self.flaws.is_full()
    }

    /// Returns whether chapters that should be only in the object store have yet to be confirmed
    /// there.
    fn is_confirming(&self) -> bool {
        self.confirmed < self.away(1, Part::Rows).min(self.stored_volumes(1))
    }

    /// Returns a chapter's file number if the chapter is in the sample. A sampled chapter counts as confirmed only
    /// after its last page has been read from the store.
    fn sample(&self, chapter: u64) -> Option<u64> {
        let reads_all = self.conditions.has_previous_store || !self.flaws.losses().is_empty();
        let distance = (self.stored_volumes(1) << CHILD_BITS).div_ceil(SAMPLES);
        let is_lost = |losses: &Losses| losses.end_around(chapter).is_some();
        let is_due = (reads_all || chapter.is_multiple_of(distance))
            && !(is_lost(&self.losses) || is_lost(self.flaws.losses()))
            && !is_planted(Mutant::StoreUnscrubbed);
        is_due.then(|| self.chapter_file(chapter))
    }

    fn scrub_period(&self) -> Option<u64> {
        let is_on = self.stored_volumes(1) > 0 && !is_planted(Mutant::StoreUnscrubbed);
        Some(self.conditions.store_scrub_every).filter(|period| *period > 0 && is_on)
    }
}

impl Tasks {
    /// Checks that the object store's listing shows the chapters that it should have.
    ///
    /// The check runs at startup, and when files were marked as evicted without ever being fetched. Once a row is lost,
    /// the task searches for every chapter.
    pub(super) async fn confirm_store(&self) -> Result<Infallible, Restart> {
        let mut is_first = true;
        loop {
            let next = |state: &mut State| {
                let stored = state.stored_volumes(1);
                if state.flaws.losses().is_empty() {
                    state.census = Census::Open;
                } else if state.census == Census::Open {
                    return Some((0..state.trusted, Census::Done));
                }
                let is_due = is_first && stored > 0 || state.is_confirming();
                is_due.then_some((state.confirmed..stored, state.census))
            };
            let (volumes, census) = self.until(next).await;
            let stored = self.look(|state| state.stored_volumes(1)).min(volumes.end);
            match self.look_for_chapters(volumes.clone(), 0).await {
                Ok(()) => {
                    self.sample_chapters(volumes.start..stored).await;
                    is_first = false;
                    self.change(|state| {
                        (state.confirmed, state.census) = (state.confirmed.max(stored), census);
                    });
                }
                Err(_) => self.pause(RETRY_NS).await,
            }
        }
    }

    /// Lists the store once in each period.
    pub(super) async fn relist_store(&self) -> Result<Infallible, Restart> {
        loop {
            let period = self.until(|state| state.scrub_period()).await;
            self.pause(period).await;
            let (stored, pause) = (
                self.look(|state| state.stored_volumes(1)),
                period / REQUESTS_PER_PERIOD,
            );
            while self.look_for_chapters(0..stored, pause).await.is_err() {
                self.pause(pause.max(RETRY_NS)).await;
            }
        }
    }

    /// Queues the missing chapters of these volumes for examination. An uploaded chapter is missing if the store does
    /// not list it, and any other chapter is missing if no source has it.
    ///
    /// The function pauses before each listing.
    async fn look_for_chapters(&self, volumes: Range<u64>, pause: u64) -> Result<(), Lack> {
        let (mut chapter, mut listing) = (volumes.start << CHILD_BITS, Listing::default());
        while chapter < volumes.end << CHILD_BITS && !is_planted(Mutant::StoreUnscrubbed) {
            let known = |state: &mut State| {
                let found = state.flaws.losses().end_around(chapter);
                found.or_else(|| state.losses.end_around(chapter))
            };
            if let Some(end) = self.look(known) {
                chapter = end;
                continue;
            }
            let file = self.look(|state| state.chapter_file(chapter));
            let is_stored = chapter >> CHILD_BITS < self.look(|state| state.stored_volumes(1));
            let is_first = is_stored && file >= listing.end;
            if is_first {
                self.pause(pause).await;
                listing = self.list(file).await?;
            }
            let is_there = match is_stored {
                // A listing does not show whether objects can be decrypted, so one object per
                // listing is read.
                true if is_first => self.read(Source::Store, file, 0, 1).await.is_ok(),
                true => listing.files.binary_search(&file).is_ok(),
                false => self.is_anywhere(file).await,
            };
            if !is_there {
                self.have_examined(file).await;
            }
            chapter += 1;
        }
        Ok(())
    }

    /// Reads the last page of a sample of these volumes' chapters from the store. If a read fails, that chapter is
    /// queued for examination.
    async fn sample_chapters(&self, volumes: Range<u64>) {
        for chapter in volumes.start << CHILD_BITS..volumes.end << CHILD_BITS {
            let Some(file) = self.look(|state| state.sample(chapter)) else {
                continue;
            };
            if self
                .store_has_end(Volume::new(0, chapter).ancestor(1), file)
                .await
                != Ok(true)
            {
                self.have_examined(file).await;
            }
        }
    }

    async fn store_has_end(&self, volume: Volume, file: u64) -> Result<bool, Lack> {
        let check = find_file(&self.own_head(volume).await?, file).and_then(|(_, check)| check);
        Ok(self
            .has_end(Source::Store, file, &check.ok_or(Lack::Failed)?)
            .await)
    }

    async fn list(&self, first: u64) -> Result<Listing, Lack> {
        let answer = self.request(first, FileOrder::List).await;
        let bytes = answer.map_err(|_| Lack::Failed)?;
        let mut numbers = bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes);
        let end = numbers.next().ok_or(Lack::Failed)?;
        Ok(Listing {
            end,
            files: numbers.collect(),
        })
    }

    async fn is_anywhere(&self, file: u64) -> bool {
        for source in self.sources() {
            if self.read(source, file, 0, 1).await.is_ok() {
                return true;
            }
        }
        false
    }

    async fn have_examined(&self, file: u64) {
        self.until(|state| (!state.flaws.is_full()).then_some(()))
            .await;
        self.change(|state| state.suspect(file));
        self.until(|state| state.flaws.are_examined().then_some(()))
            .await;
    }

    /// Reads the volumes in the store one at a time. Each volume is read after its children.
    pub(super) async fn reread_store(&self) -> Result<Infallible, Restart> {
        loop {
            let period = self.until(|state| state.scrub_period()).await;
            let ordinal = self.look(|state| state.progress().store_scrub);
            if ordinal >= self.look(|state| state.stored_volumes(1)) {
                self.change(|state| state.progress().store_scrub = 0);
                self.pause(period).await;
                continue;
            }
            let first = Volume::new(1, ordinal);
            let ends_here = |volume: &Volume| volume.chapters().end == first.chapters().end;
            for volume in (1..=HEIGHTS)
                .map(|height| first.ancestor(height))
                .take_while(ends_here)
            {
                self.pause(period / REQUESTS_PER_PERIOD).await;
                let is_stored =
                    |state: &mut State| volume.ordinal < state.stored_volumes(volume.height);
                if self.look(|state| is_stored(state) && !state.has_gap(volume)) {
                    self.reread_volume(volume, period).await;
                }
            }
            self.change(|state| state.progress().store_scrub = ordinal + 1);
        }
    }

    async fn reread_volume(&self, volume: Volume, period: u64) {
        let Ok(head) = self.own_head(volume).await else {
            return self.change(|state| state.suspect(volume.head_file()));
        };
        let [rows, ids] = Part::ALL.map(|part| self.remaining_files(&head, part));
        let files = rows.chain(ids).map(|(file, check)| (file, Some(check)));
        for (file, check) in files.chain([(volume.head_file(), None)]) {
            let read = self.verify_stored(&head, file, check.as_ref()).await;
            if read.is_err() {
                self.change(|state| state.suspect(file));
            }
            let allowed = self.look(|state| state.conditions.store_scrub_bytes).max(1);
            let share = u128::from(period) * u128::from(read.unwrap_or(0)) / u128::from(allowed);
            let share = u64::try_from(share).unwrap_or(u64::MAX);
            self.pause(share.max(period / REQUESTS_PER_PERIOD)).await;
        }
    }
}
