//! Reads stored segments through a bounded cache, with prefetching and one shared download for
//! concurrent readers.
//!
//! - The cache holds complete, verified files. Files that are not cached are downloaded by the tier, which runs the
//!   jobs on the object store.
//! - The cache is limited in bytes and is scan-resistant (S3-FIFO), so a single scan does not evict
//!   everything.
//! - A prefetch is skipped if the tier is busy.

use std::collections::BTreeMap;
use std::sync::Arc;

use quick_cache::unsync::Cache;
use quick_cache::{Lifecycle, Weighter};
use rustc_hash::FxBuildHasher;

use crate::jobs::JobError;
use crate::jobs::download::Depth;
use crate::manifest::Manifest;
use crate::name::Segment;
use crate::prefetch::{Guessed, Prefetch};
use crate::store::ObjectStore;
use crate::tier::{Ending, Finished, JobId, JobTable, Tier, TierBusy};

/// A segment's file in memory.
pub type Bytes = Arc<Vec<u8>>;

/// The result of requesting a segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Want {
    /// The segment's file, from the cache.
    Here(Bytes),
    /// The segment is being downloaded. Request it again later.
    Coming,
}

#[derive(Clone)]
struct Held {
    file: Bytes,
    /// True if the file was prefetched and has not been read yet.
    is_guess: bool,
}

#[derive(Clone)]
struct FileWeighter;

impl Weighter<Segment, Held> for FileWeighter {
    fn weight(&self, _: &Segment, held: &Held) -> u64 {
        held.file.len().max(1) as u64
    }
}

#[derive(Clone)]
struct CountWasted;

impl Lifecycle<Segment, Held> for CountWasted {
    type RequestState = u64;

    fn on_evict(&self, wasted: &mut u64, _: Segment, held: Held) {
        if held.is_guess {
            *wasted += held.file.len() as u64;
        }
    }
}

/// The counters of the cache since it was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReaderCounts {
    /// The number of reads that were served from the cache.
    pub hits: u64,
    /// The number of reads that started a download.
    pub misses: u64,
}

/// The cache of downloaded segments, with its downloads in progress.
pub struct Reader {
    cache: Cache<Segment, Held, FileWeighter, FxBuildHasher, CountWasted>,
    coming: BTreeMap<JobId, (Segment, bool)>,
    prefetch: Prefetch,
    counts: ReaderCounts,
    /// The most recently downloaded file, which is kept for the lookups that wait for it.
    arrived: Option<(Segment, Bytes)>,
}

impl Reader {
    /// Creates a reader with a cache of `cache_bytes`.
    #[must_use]
    pub fn new(cache_bytes: u64) -> Self {
        Self {
            cache: Cache::with(cache_bytes, FileWeighter, FxBuildHasher, CountWasted),
            coming: BTreeMap::new(),
            prefetch: Prefetch::new(),
            counts: ReaderCounts::default(),
            arrived: None,
        }
    }

    /// Returns a segment of the manifest from the cache, or starts its download. `hour` is the
    /// current hour, counted from the Unix epoch.
    ///
    /// # Errors
    /// Fails if the tier is busy. Try again later.
    pub fn want<S: ObjectStore>(
        &mut self,
        tier: &mut Tier<S>,
        manifest: &Manifest,
        segment: &Segment,
        hour: u64,
    ) -> Result<Want, TierBusy> {
        self.want_from(&mut tier.jobs, manifest, segment, hour)
    }

    pub(crate) fn want_from(
        &mut self,
        jobs: &mut JobTable,
        manifest: &Manifest,
        segment: &Segment,
        hour: u64,
    ) -> Result<Want, TierBusy> {
        if let Some(mut held) = self.cache.get_mut(segment) {
            let file = Arc::clone(&held.file);
            let was_guess = std::mem::take(&mut held.is_guess);
            drop(held);
            self.counts.hits += 1;
            if was_guess {
                self.prefetch.used(segment.bytes);
            }
            self.guess(jobs, manifest, segment, hour);
            return Ok(Want::Here(file));
        }
        let coming = self.coming.values_mut().find(|(other, _)| other == segment);
        if let Some((_, is_guess)) = coming {
            if std::mem::take(is_guess) {
                self.prefetch.used(segment.bytes);
            }
            return Ok(Want::Coming);
        }
        let id = jobs.download(*segment, Depth::Keep)?;
        self.coming.insert(id, (*segment, false));
        self.counts.misses += 1;
        self.prefetch.missed(segment.bytes);
        self.guess(jobs, manifest, segment, hour);
        Ok(Want::Coming)
    }

    fn guess(&mut self, jobs: &mut JobTable, manifest: &Manifest, segment: &Segment, hour: u64) {
        for ahead in self.prefetch.read(manifest, segment, hour) {
            self.bring(jobs, ahead);
        }
    }

    /// Prefetches at most `most` segments for the coming hour. It chooses segments that were read at that hour in
    /// earlier weeks.
    pub(crate) fn prepare<S: ObjectStore>(&mut self, tier: &mut Tier<S>, hour: u64, most: usize) {
        for segment in self.prefetch.due(hour, most) {
            self.bring(&mut tier.jobs, segment);
        }
    }

    fn bring(&mut self, jobs: &mut JobTable, segment: Segment) {
        let is_coming = self.coming.values().any(|(other, _)| *other == segment);
        if is_coming || self.cache.contains_key(&segment) {
            return;
        }
        // The prefetch is skipped if the tier is busy.
        if let Ok(id) = jobs.download(segment, Depth::Keep) {
            self.coming.insert(id, (segment, true));
            self.prefetch.fetched(segment.bytes);
        }
    }

    /// Handles a finished job of the tier. Returns the job's result unchanged if the reader did not
    /// start it.
    ///
    /// # Errors
    /// Fails if a requested segment could not be downloaded.
    pub fn finished(
        &mut self,
        id: JobId,
        result: Result<Finished, JobError>,
    ) -> Result<Option<Ending>, Box<(Segment, JobError)>> {
        let Some((segment, is_guess)) = self.coming.remove(&id) else {
            return Ok(Some((id, result)));
        };
        match result {
            Ok(Finished::Downloaded(segment, file)) => {
                let file = Arc::new(file);
                self.arrived = Some((segment, Arc::clone(&file)));
                let held = Held { file, is_guess };
                let mut wasted = 0;
                self.cache.insert_with_lifecycle(segment, held, &mut wasted);
                self.prefetch.wasted(wasted);
                Ok(None)
            }
            Ok(_) => Err(Box::new((segment, JobError::Confused))),
            Err(_) if is_guess => {
                self.prefetch.wasted(segment.bytes);
                Ok(None)
            }
            Err(error) => Err(Box::new((segment, error))),
        }
    }

    /// Takes the file that the last finished download produced.
    pub(crate) const fn take_arrived(&mut self) -> Option<(Segment, Bytes)> {
        self.arrived.take()
    }

    /// Returns the total size of the cached files in bytes.
    #[must_use]
    pub fn cached_bytes(&self) -> u64 {
        self.cache.weight()
    }

    /// Returns the counters of hits and misses.
    #[must_use]
    pub const fn counts(&self) -> ReaderCounts {
        self.counts
    }

    /// Returns the counters of prefetching.
    #[must_use]
    pub const fn guessed(&self) -> Guessed {
        self.prefetch.guessed()
    }
}
