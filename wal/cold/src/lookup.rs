//! Lookups, which find and download the stored segment that holds an entry, for readers of a
//! group's archived log.
//!
//! ```text
//! search the cached manifest -> on a miss, read the newest -> get the segment from cache or store
//! ```
//!
//! - The result is a complete, verified file. If the manifest lacks the entry, the result is instead the next higher
//!   index that the manifest has.
//! - If a segment has disappeared, it was merged or has expired, so the manifest is read again.
//! - The number of lookups is limited. Downloaded files are cached by [`crate::reader`].

use std::collections::{BTreeMap, VecDeque};
use std::task::Poll;

use foundation::executor::{Shared, until};

use crate::jobs::JobError;
use crate::jobs::publish::Wanted;
use crate::limits::LOOKUPS_MAX;
use crate::manifest::Manifest;
use crate::name::Segment;
use crate::offload::Offloads;
use crate::prefetch::Guessed;
use crate::reader::{Bytes, Reader, ReaderCounts, Want};
use crate::store::{ObjectStore, StoreError};
use crate::tier::Ending;
use crate::workflow::{Scope, Workflow};

const HOUR: u64 = 3_600;
/// Segments that are usually read in a certain hour are prefetched this many seconds before that hour begins.
const BEFORE_THE_HOUR: u64 = 300;
/// The maximum number of segments that are prefetched for one hour.
const DUE_MAX: usize = 4;
/// The maximum number of times that the manifest is read for one lookup.
const READS_MAX: u32 = 3;

/// A request for the stored segment that holds an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Question {
    /// An id that the caller chooses and gets back with the result.
    pub token: u64,
    /// The group of the entry.
    pub group: u64,
    /// The log index of the entry.
    pub index: u64,
}

/// The result of a lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The file that holds the entry.
    Here(Segment, Bytes),
    /// The store does not have the entry. The field is the next higher index that it has, if any.
    Nowhere(Option<u64>),
}

/// The downloads that lookups share.
struct Downloads {
    reader: Reader,
    /// The downloads that ended in this turn of the scheduler. Lookups get a file from here even if the file is too
    /// large for the cache.
    ended: BTreeMap<Segment, Result<Bytes, JobError>>,
}

/// The lookups in progress, and the cache of downloaded files. There is one per store.
pub(crate) struct Lookups {
    downloads: Shared<Downloads>,
    /// The workflow of each lookup, with its token.
    running: Vec<(u64, Workflow<Result<Answer, JobError>>)>,
    answered: VecDeque<(u64, Result<Answer, JobError>)>,
    /// The last hour, counted from the Unix epoch, for which segments were prefetched.
    prepared: u64,
}

impl Lookups {
    #[must_use]
    pub(crate) fn new(cache_bytes: u64) -> Self {
        let (reader, ended) = (Reader::new(cache_bytes), BTreeMap::new());
        Self {
            downloads: Shared::new(Downloads { reader, ended }),
            running: Vec::new(),
            answered: VecDeque::new(),
            prepared: 0,
        }
    }

    /// Starts a lookup. `next_answered` later returns its result with its token.
    ///
    /// # Errors
    /// Returns the request if the maximum number of lookups is in progress.
    pub(crate) fn ask(&mut self, request: Question) -> Result<(), Question> {
        if self.running.len() + self.answered.len() >= LOOKUPS_MAX {
            return Err(request);
        }
        let workflow = Workflow::new(|scope| look_up(scope, self.downloads.clone(), request));
        self.running.push((request.token, workflow));
        Ok(())
    }

    /// Advances all lookups, and prefetches for the coming hour. `second` is the Unix time.
    pub(crate) fn advance<S: ObjectStore>(&mut self, offloads: &mut Offloads<S>, second: u64) {
        let coming = (second + BEFORE_THE_HOUR) / HOUR;
        if coming > self.prepared {
            self.prepared = coming;
            let reader = &mut self.downloads.lock().reader;
            reader.prepare(offloads.tier(), coming, DUE_MAX);
        }
        self.running.retain(|(token, workflow)| {
            let Poll::Ready(result) = offloads.poll(workflow, second) else {
                return true;
            };
            self.answered.push_back((*token, result));
            false
        });
        self.downloads.lock().ended.clear();
    }

    /// Takes the result of a finished job. Returns it if the job does not belong to a lookup.
    pub(crate) fn deliver(&self, ending: Ending) -> Option<Ending> {
        let mut running = self.running.iter();
        let (id, result) = running.try_fold(ending, |ending, one| one.1.deliver(ending))?;
        let Downloads { reader, ended } = &mut *self.downloads.lock();
        match reader.finished(id, result) {
            Ok(Some(other)) => return Some(other),
            Ok(None) => ended.extend(reader.take_arrived().map(|one| (one.0, Ok(one.1)))),
            Err(failed) => _ = ended.insert(failed.0, Err(failed.1)),
        }
        None
    }

    /// Returns the token and the result of the next finished lookup.
    pub(crate) fn next_answered(&mut self) -> Option<(u64, Result<Answer, JobError>)> {
        self.answered.pop_front()
    }

    /// Returns whether no lookup is in progress and all results have been collected.
    #[must_use]
    pub(crate) fn is_idle(&self) -> bool {
        self.running.is_empty() && self.answered.is_empty()
    }

    /// Returns the cache's hits and misses, the prefetch counters, and the bytes in the cache.
    #[must_use]
    pub(crate) fn counts(&self) -> (ReaderCounts, Guessed, u64) {
        let reader = &self.downloads.lock().reader;
        (reader.counts(), reader.guessed(), reader.cached_bytes())
    }
}

async fn look_up(
    scope: Scope,
    downloads: Shared<Downloads>,
    request: Question,
) -> Result<Answer, JobError> {
    let (Question { group, index, .. }, mut reads) = (request, 0);
    let holder = |manifest: &Manifest| Some(manifest.holding(index)?.segment);
    loop {
        let cached = scope.lock().known.manifests.get(&group).and_then(holder);
        let segment = match cached {
            Some(segment) => segment,
            None => {
                reads += 1;
                // Search the manifest that this read returns. The cached manifest may be newer, and may not have the
                // entry's page loaded.
                let manifest = scope.read(group, Wanted::Range(index, index)).await?;
                match holder(&manifest) {
                    Some(segment) => segment,
                    None => return Ok(Answer::Nowhere(manifest.first_after(index))),
                }
            }
        };
        match until(|| file_of(&scope, &mut downloads.lock(), segment)).await {
            Err(JobError::Store(StoreError::NotFound)) if reads < READS_MAX => {
                scope.lock().known.manifests.remove(&group);
            }
            result => return result.map(|file| Answer::Here(segment, file)),
        }
    }
}

/// Returns a segment's file, or `None` while it is being downloaded or no download can be started yet.
fn file_of(
    scope: &Scope,
    downloads: &mut Downloads,
    segment: Segment,
) -> Option<Result<Bytes, JobError>> {
    if let Some(result) = downloads.ended.get(&segment) {
        return Some(result.clone());
    }
    let (context, empty) = (&mut *scope.lock(), Manifest::empty(segment.group));
    let manifest = context
        .known
        .manifests
        .get(&segment.group)
        .unwrap_or(&empty);
    let hour = context.second / HOUR;
    match (downloads.reader).want_from(&mut context.jobs, manifest, &segment, hour) {
        Ok(Want::Here(file)) => Some(Ok(file)),
        Ok(Want::Coming) | Err(_) => None,
    }
}
