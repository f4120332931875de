//! The scheduler of a node's work with its object store. Uploads, lookups and store maintenance share
//! one `Tier`, which runs their jobs.
//!
//! The scheduler never blocks. Its caller provides the time, a work budget and random numbers, and
//! sleeps between calls.

use crate::chores::{ChoreCounts, Chores, Plan};
use crate::jobs::JobError;
use crate::lookup::{Answer, Lookups, Question};
use crate::offload::{self, Offloads};
use crate::prefetch::Guessed;
use crate::reader::ReaderCounts;
use crate::store::ObjectStore;
use crate::tier::TierCounts;

/// All counters of a scheduler since it was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SchedulerCounts {
    /// The counters of tasks, jobs and transferred bytes.
    pub tier: TierCounts,
    /// The hits and misses of the cache.
    pub reader: ReaderCounts,
    /// The counters of prefetching, in bytes.
    pub guessed: Guessed,
    /// Bytes in the cache.
    pub cached_bytes: u64,
    /// The counters of store maintenance.
    pub chores: ChoreCounts,
    /// The number of abandoned multipart uploads that were aborted.
    pub uploads_given_up: u64,
}

/// The scheduler of all work with one object store.
pub struct Scheduler<S> {
    offloads: Offloads<S>,
    lookups: Lookups,
    maintenance: Chores,
}

impl<S: ObjectStore> Scheduler<S> {
    /// Creates a scheduler with a cache of `cache_bytes` and with `plan` for store maintenance. The
    /// plan's grace period also applies to unfinished multipart uploads.
    #[must_use]
    pub fn new(offloads: Offloads<S>, cache_bytes: u64, plan: Plan) -> Self {
        Self {
            offloads: offloads.with_grace(plan.grace),
            lookups: Lookups::new(cache_bytes),
            maintenance: Chores::new(plan),
        }
    }

    /// Starts to upload a file. See [`Offloads::offer`].
    ///
    /// # Errors
    /// Returns the request if too many uploads are in progress.
    pub fn offer(
        &mut self,
        segment_upload: offload::SegmentUpload,
    ) -> Result<(), offload::SegmentUpload> {
        self.offloads.offer(segment_upload)
    }

    /// Starts a lookup. See `Lookups::ask`.
    ///
    /// # Errors
    /// Returns the request if too many lookups are in progress.
    pub fn ask(&mut self, request: Question) -> Result<(), Question> {
        self.lookups.ask(request)
    }

    /// Queues a group's store maintenance if it is due. See `Chores::tend`.
    pub fn tend(&mut self, group: u64, second: u64) {
        self.maintenance.tend(group, second);
    }

    /// Limits the expiry of a group's segments. See `Chores::limit_expiry`.
    pub fn limit_expiry(&mut self, group: u64, upto: Option<u64>) {
        self.maintenance.limit_expiry(group, upto);
    }

    /// Advances all uploads, lookups and maintenance. The arguments are as for [`Offloads::turn`].
    pub fn turn(
        &mut self,
        now_ns: u64,
        second: u64,
        budget: usize,
        random: &mut dyn FnMut() -> u64,
    ) {
        self.lookups.advance(&mut self.offloads, second);
        self.maintenance.advance(&mut self.offloads, second);
        self.offloads.turn(now_ns, second, budget, random);
        while let Some(ending) = self.offloads.next_other() {
            // If nobody waits for a job's result, the operation that started the job has already failed.
            if let Some(ending) = self.lookups.deliver(ending) {
                self.maintenance.deliver(ending);
            }
        }
        self.lookups.advance(&mut self.offloads, second);
        self.maintenance.advance(&mut self.offloads, second);
    }

    /// Returns the token and the result of the next finished upload.
    pub fn next_ended(&mut self) -> Option<offload::Ending> {
        self.offloads.next_ended()
    }

    /// Returns the token and the result of the next finished lookup.
    pub fn next_answered(&mut self) -> Option<(u64, Result<Answer, JobError>)> {
        self.lookups.next_answered()
    }

    /// Returns the offloader, for access to its uploads, its cached manifests and its tier.
    pub const fn offloads(&mut self) -> &mut Offloads<S> {
        &mut self.offloads
    }

    /// Returns whether nothing is in progress and all results have been collected.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.offloads.is_idle() && self.lookups.is_idle() && self.maintenance.is_idle()
    }

    /// Returns all counters.
    pub fn counts(&mut self) -> SchedulerCounts {
        let (reader, guessed, cached_bytes) = self.lookups.counts();
        SchedulerCounts {
            tier: self.offloads.tier().counts(),
            reader,
            guessed,
            cached_bytes,
            chores: self.maintenance.counts(),
            uploads_given_up: self.offloads.uploads_given_up(),
        }
    }
}
