//! The record of a replica's progress in building, fetching, evicting and scrubbing its index volumes.
//!
//! It is saved after the work that it describes, so an old or a missing record only repeats work.
//! An old record may also list files that were evicted since, so the replica checks for those at
//! startup.

use core::convert::Infallible;
use core::ops::Range;

use machine::old_history::{FileOrder, Source};
use xxhash_rust::xxh3::xxh3_64;

use super::{RETRY_NS, Restart, Tasks};
use crate::volumes::making;
use crate::volumes::names::{CHILD_BITS, Counts, HEIGHTS, PROGRESS_FILE, Volume};
use crate::volumes::pages::PAGE_BYTES;

const SAVE_EVERY_NS: u64 = 1_000_000_000;

/// A set of a volume's files that are fetched and evicted together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    /// The table of fields and, at height 1, the chapters. They may be evicted once the object store
    /// has them.
    Rows = 0,
    /// The head file and the table of ids. They stay on the disk until the object store has the volume's parent,
    /// because the ids of new payments are checked against them.
    Ids = 1,
}

impl Part {
    pub(super) const ALL: [Self; 2] = [Self::Rows, Self::Ids];

    /// Returns how many volumes of this height may have this part evicted, given that the volumes in `others` exist.
    pub(super) const fn superseded(self, others: &Counts, height: usize) -> u64 {
        match self {
            Self::Rows => others[height],
            Self::Ids => others[height + 1] << CHILD_BITS,
        }
    }

    pub(super) fn with_heights() -> impl Iterator<Item = (usize, Self)> {
        (1..=HEIGHTS).flat_map(|height| Self::ALL.map(|part| (height, part)))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Progress {
    /// The volumes that exist, on this disk or elsewhere.
    pub(super) built: Counts,
    /// For each part, the volumes that were evicted. The next field has the volumes that are or were on this disk.
    pub(super) evicted: [Counts; 2],
    pub(super) filled: [Counts; 2],
    /// The number of volumes of height 1 when this replica last took over volumes that were built
    /// elsewhere.
    pub(super) adopted: u64,
    /// The total size of the volumes' files that are on this disk.
    pub(super) disk_bytes: u64,
    /// The height and the ordinal of the volume that the scrub reads next.
    pub(super) scrub: [u64; 2],
    /// The ordinal of the volume of height 1 that the store's scrub reads next.
    pub(super) store_scrub: u64,
    /// The number of chapters whose loss an operator had accepted when this record was saved.
    pub(super) lost_chapters: u64,
    /// At startup, the replica may find volumes of height 1 that were evicted without being recorded. This is the
    /// ordinal after the last such volume, or 0.
    pub(super) found_missing: u64,
}

impl Progress {
    /// Returns the ordinals of the volumes of which the disk has this part.
    pub(super) const fn kept(&self, part: Part, height: usize) -> Range<u64> {
        self.evicted[part as usize][height]..self.filled[part as usize][height]
    }

    fn numbers(&mut self) -> impl Iterator<Item = &mut u64> {
        let counts = self
            .evicted
            .iter_mut()
            .chain(&mut self.filled)
            .chain([&mut self.built]);
        // No volume has the height 0, so that slot is free in each array of counts. The first three
        // arrays use it for these numbers.
        let guests = [
            &mut self.store_scrub,
            &mut self.lost_chapters,
            &mut self.found_missing,
        ];
        let mut guests = guests.into_iter();
        let counts = counts.flat_map(move |[unused, counts @ ..]| {
            core::iter::once(guests.next().unwrap_or(unused)).chain(counts)
        });
        let others = [&mut self.adopted, &mut self.disk_bytes];
        counts.chain(others).chain(&mut self.scrub)
    }

    fn encode(mut self) -> Vec<u8> {
        let mut bytes = Vec::from_iter(self.numbers().flat_map(|number| number.to_le_bytes()));
        bytes.extend_from_slice(&xxh3_64(&bytes).to_le_bytes());
        bytes
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let mut progress = Self::default();
        for (number, bytes) in progress.numbers().zip(bytes.as_chunks().0) {
            *number = u64::from_le_bytes(*bytes);
        }
        // No history has 2^45 chapters.
        let is_possible = |counts: &Counts| {
            (0..)
                .zip(counts)
                .all(|(height, count)| *count < 1 << (45 - 3 * height))
        };
        let counts = [progress.evicted, progress.filled, [progress.built; 2]];
        let is_sound = counts.as_flattened().iter().all(is_possible)
            && progress.adopted <= progress.built[1]
            && progress.store_scrub.max(progress.found_missing) < 1 << 42
            && progress.disk_bytes < 1 << 62;
        (is_sound && progress.encode() == bytes).then_some(progress)
    }
}

impl Tasks {
    pub(super) async fn read_progress(&self) {
        let progress = loop {
            match self.read(Source::Disk, PROGRESS_FILE, 0, PAGE_BYTES).await {
                Ok(bytes) => break Progress::parse(&bytes),
                Err(lack) if lack.is_final() => break None,
                Err(_) => self.pause(RETRY_NS).await,
            }
        };
        let mut progress = progress.unwrap_or_default();
        let missing = self.find_unsaved_evictions(&progress).await;
        if missing > progress.found_missing {
            progress.found_missing = missing;
            // Save before any of these volumes is fetched back. Otherwise, after another crash, the search would stop
            // at the first volume that is back, and overlook the rest.
            self.write_progress(progress).await;
        }
        self.change(|state| state.progress = Some(progress));
    }

    /// Finds the volumes whose chapters were evicted after the progress was saved, and returns the
    /// ordinal after the last one, or 0. Eviction goes in order, so they directly follow those
    /// recorded as evicted.
    async fn find_unsaved_evictions(&self, progress: &Progress) -> u64 {
        let (kept, mut end) = (progress.kept(Part::Rows, 1), 0);
        let is_fetched = kept.end >= progress.adopted;
        for ordinal in if is_fetched {
            kept.start
        } else {
            progress.adopted
        }..progress.built[1]
        {
            let mut is_whole = None;
            for chapter in Volume::new(1, ordinal).chapters() {
                let file = self.look(|state| {
                    let is_given_up = state.view.losses.end_around(chapter).is_some();
                    (!is_given_up).then(|| state.chapter_file(chapter))
                });
                if let Some(file) = file.filter(|_| is_whole != Some(false)) {
                    is_whole = Some(!self.lacks(file).await);
                }
            }
            match is_whole {
                Some(true) => break,
                Some(false) => end = ordinal + 1,
                None => {}
            }
        }
        end
    }

    /// Saves the progress record, and returns whether that has succeeded.
    pub(super) async fn write_progress(&self, progress: Progress) -> bool {
        let write = FileOrder::Write(making::copy(vec![progress.encode()]));
        self.request(PROGRESS_FILE, write).await.is_ok()
    }

    pub(super) async fn save_progress(&self) -> Result<Infallible, Restart> {
        let mut saved = Progress::default();
        loop {
            let progress = self
                .until(|state| state.progress.filter(|now| *now != saved))
                .await;
            if self.write_progress(progress).await {
                saved = progress;
                self.change(|state| state.saved = progress.built);
            }
            self.pause(SAVE_EVERY_NS).await;
        }
    }
}
