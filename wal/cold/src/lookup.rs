//! Lookups, which find and download the stored segment that holds an entry, for readers of a
//! group's history.
//!
//! ```text
//! search the cached manifest -> on a miss, read the newest -> get the segment from cache or store
//! ```
//!
//! - The result is either a complete, verified file, or the report that the manifest lacks the
//!   entry, with the next index that it has.
//! - If a segment has disappeared, it was merged or has expired, so the manifest is read again.
//! - The number of lookups is limited. Downloaded files are cached by [`crate::reader`].

use std::collections::VecDeque;

use crate::jobs::JobError;
use crate::jobs::publish::Change;
use crate::limits::LOOKUPS_MAX;
use crate::manifest::Manifest;
use crate::name::Segment;
use crate::offload::Offloads;
use crate::prefetch::Guessed;
use crate::reader::{Bytes, Reader, ReaderCounts, Want};
use crate::store::{ObjectStore, StoreError};
use crate::tier::{Ending, Finished, JobId};

/// The number of seconds in an hour.
const HOUR: u64 = 3_600;
/// The number of seconds before the start of an hour at which the segments that are usually read in
/// that hour are prefetched.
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

enum LookupStage {
    /// The cached manifest is searched next.
    Look,
    /// The newest manifest is being read.
    Manifest(JobId),
    /// This segment is being downloaded.
    Segment(Segment),
}

struct Asking {
    question: Question,
    stage: LookupStage,
    /// The number of times that the manifest was read for this lookup.
    reads: u32,
}

/// The lookups in progress, and the cache of downloaded files. There is one per store.
pub struct Lookups {
    reader: Reader,
    asking: Vec<Asking>,
    answered: VecDeque<(u64, Result<Answer, JobError>)>,
    /// The last hour, counted from the Unix epoch, for which segments were prefetched.
    prepared: u64,
}

impl Lookups {
    /// Creates the lookups with a cache of `cache_bytes`.
    #[must_use]
    pub fn new(cache_bytes: u64) -> Self {
        Self {
            reader: Reader::new(cache_bytes),
            asking: Vec::new(),
            answered: VecDeque::new(),
            prepared: 0,
        }
    }

    /// Starts a lookup. `next_answered` later returns its result with its token.
    ///
    /// # Errors
    /// Returns the request if the maximum number of lookups is in progress.
    pub fn ask(&mut self, question: Question) -> Result<(), Question> {
        if self.asking.len() + self.answered.len() >= LOOKUPS_MAX {
            return Err(question);
        }
        self.asking.push(Asking {
            question,
            stage: LookupStage::Look,
            reads: 0,
        });
        Ok(())
    }

    /// Advances all lookups, and prefetches for the coming hour. `second` is the Unix time.
    pub(crate) fn go_on<S: ObjectStore>(&mut self, offloads: &mut Offloads<S>, second: u64) {
        let coming = (second + BEFORE_THE_HOUR) / HOUR;
        if coming > self.prepared {
            self.prepared = coming;
            self.reader.prepare(offloads.tier(), coming, DUE_MAX);
        }
        let mut nth = 0;
        while nth < self.asking.len() {
            match step(&mut self.asking[nth], &mut self.reader, offloads, second) {
                Some(answer) => {
                    let asked = self.asking.swap_remove(nth);
                    self.answered.push_back((asked.question.token, Ok(answer)));
                }
                None => nth += 1,
            }
        }
    }

    /// Handles a finished job of the tier. Returns the job's result unchanged if it does not belong
    /// to a lookup.
    pub(crate) fn ended<S: ObjectStore>(
        &mut self,
        offloads: &mut Offloads<S>,
        (id, result): Ending,
    ) -> Option<Ending> {
        let waits = |one: &Asking| matches!(one.stage, LookupStage::Manifest(job) if job == id);
        if let Some(nth) = self.asking.iter().position(waits) {
            match result {
                Ok(Finished::Published(manifest)) => {
                    self.search(nth, &manifest);
                    offloads.remember(manifest);
                }
                Ok(_) => self.fail(nth, JobError::Confused),
                Err(error) => self.fail(nth, error),
            }
            return None;
        }
        match self.reader.finished(id, result) {
            Ok(Some(other)) => return Some(other),
            Ok(None) => {
                if let Some((segment, file)) = self.reader.take_arrived() {
                    self.arrived(segment, &file);
                }
            }
            Err(failed) => {
                let (segment, error) = *failed;
                let is_gone = error == JobError::Store(StoreError::NotFound);
                for nth in (0..self.asking.len()).rev() {
                    let wants = matches!(self.asking[nth].stage, LookupStage::Segment(one) if one == segment);
                    if wants && is_gone && self.asking[nth].reads < READS_MAX {
                        offloads.forget(segment.group);
                        self.asking[nth].stage = LookupStage::Look;
                    } else if wants {
                        self.fail(nth, error.clone());
                    }
                }
            }
        }
        None
    }

    /// Continues a lookup with the manifest that was read for it. The cached one may be newer, and
    /// may lack the page with the entry.
    fn search(&mut self, nth: usize, manifest: &Manifest) {
        let Question { token, index, .. } = self.asking[nth].question;
        if let Some(stored) = manifest.holding(index) {
            self.asking[nth].stage = LookupStage::Segment(stored.segment);
            return;
        }
        self.asking.swap_remove(nth);
        let answer = Answer::Nowhere(manifest.first_after(index));
        self.answered.push_back((token, Ok(answer)));
    }

    /// Passes a downloaded file to the lookups that wait for it, even if it is larger than the
    /// cache.
    fn arrived(&mut self, segment: Segment, file: &Bytes) {
        let waits =
            |one: &Asking| matches!(one.stage, LookupStage::Segment(wanted) if wanted == segment);
        for nth in (0..self.asking.len()).rev() {
            if waits(&self.asking[nth]) {
                let asked = self.asking.swap_remove(nth);
                let answer = Answer::Here(segment, file.clone());
                self.answered.push_back((asked.question.token, Ok(answer)));
            }
        }
    }

    fn fail(&mut self, nth: usize, error: JobError) {
        let asked = self.asking.swap_remove(nth);
        self.answered.push_back((asked.question.token, Err(error)));
    }

    /// Returns the token and the result of the next finished lookup.
    pub fn next_answered(&mut self) -> Option<(u64, Result<Answer, JobError>)> {
        self.answered.pop_front()
    }

    /// Returns whether no lookup is in progress and all results have been collected.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.asking.is_empty() && self.answered.is_empty()
    }

    /// Returns the cache's hits and misses, the prefetch counters, and the bytes in the cache.
    #[must_use]
    pub fn counts(&self) -> (ReaderCounts, Guessed, u64) {
        let reader = &self.reader;
        (reader.counts(), reader.guessed(), reader.cached_bytes())
    }
}

/// Advances one lookup, and returns its result once that is known.
fn step<S: ObjectStore>(
    asking: &mut Asking,
    reader: &mut Reader,
    offloads: &mut Offloads<S>,
    second: u64,
) -> Option<Answer> {
    let Question { group, index, .. } = asking.question;
    if matches!(asking.stage, LookupStage::Look) {
        let known = offloads.known(group);
        match known.and_then(|manifest| manifest.holding(index)) {
            Some(stored) => asking.stage = LookupStage::Segment(stored.segment),
            None => {
                let known = known.cloned().unwrap_or_else(|| Manifest::empty(group));
                // If the tier is busy, the next call tries again.
                if let Ok(job) = offloads
                    .tier()
                    .publish_around(Change::Read, known, index..=index)
                {
                    asking.reads += 1;
                    asking.stage = LookupStage::Manifest(job);
                }
                return None;
            }
        }
    }
    let LookupStage::Segment(segment) = asking.stage else {
        return None;
    };
    let (tier, known) = offloads.tier_and_known(group);
    let empty = Manifest::empty(group);
    match reader.want(tier, known.unwrap_or(&empty), &segment, second / HOUR) {
        Ok(Want::Here(file)) => Some(Answer::Here(segment, file)),
        // The segment is being downloaded or the tier is busy, so the next call tries again.
        Ok(Want::Coming) | Err(_) => None,
    }
}
