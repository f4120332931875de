//! The `Tier`, which runs jobs concurrently on one object store. Jobs include uploads, downloads, manifest changes and
//! sweeps (garbage collections).
//!
//! - The owner calls `turn` periodically with the time and a work budget. The tier never blocks.
//! - A task that fails temporarily is retried with exponential backoff. A failed job is returned
//!   with its error, and the caller may start it again.
//! - The number of jobs and the total size of their files are limited. Further jobs are refused as
//!   busy (backpressure).

mod table;

use std::ops::RangeInclusive;

use thiserror::Error;

pub(crate) use self::table::JobTable;
use crate::jobs::JobError;
use crate::jobs::abort::abort;
use crate::jobs::download::Depth;
use crate::jobs::inventory::inventory;
use crate::jobs::lock_of::lock_of;
use crate::jobs::publish::{Bounds, Change, Wanted};
use crate::jobs::sweep::Swept;
use crate::jobs::upload::{File, Resume};
use crate::manifest::{Manifest, PageSizes, Stored};
use crate::name::Segment;
use crate::retry::ATTEMPTS_MAX;
use crate::store::{Ended, Listed, ObjectStore};
use crate::store_port::StorePort;

/// The maximum number of concurrent jobs.
pub const JOBS_MAX: usize = 32;

/// The id of a job, which is unique within its tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct JobId(pub u64);

/// The result of a successful job.
#[derive(Debug)]
pub enum Finished {
    /// The file was uploaded, read back and verified.
    Uploaded(Segment),
    /// The file was downloaded and has this content.
    Downloaded(Segment, Vec<u8>),
    /// The file is in the store and is intact.
    Verified(Segment),
    /// The store locks the file until this Unix time. 0 means that there is no lock.
    LockedUntil(Segment, u64),
    /// The group's newest manifest, including the requested change.
    Published(Manifest),
    /// The result of a sweep (garbage collection).
    Swept(Swept),
    /// The groups that have objects in the store, ascending.
    Groups(Vec<u64>),
    /// The multipart upload was aborted, and the store has deleted its parts.
    Aborted,
    /// All objects of a group in the store.
    Inventory(Vec<Listed>),
}

/// The id and the result of a finished job.
pub type Ending = (JobId, Result<Finished, JobError>);

/// The error for a tier that has reached its limit of jobs or of bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the cold tier is busy")]
pub struct TierBusy;

/// The counters of a tier since it was created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TierCounts {
    /// The number of tasks submitted to the store, including retries.
    pub tasks: u64,
    /// The number of retries after temporary errors.
    pub repeated: u64,
    /// The number of jobs that succeeded.
    pub done: u64,
    /// The number of jobs that failed.
    pub failed: u64,
    /// The total size in bytes of the uploaded files.
    pub uploaded_bytes: u64,
    /// The total size in bytes of the downloaded files.
    pub downloaded_bytes: u64,
}

/// The lowest token for tasks from `Tier::shared_port`. Tokens below this value are job ids.
const SHARED_TOKENS: u64 = 1 << 47;

/// The owner of an object store, which runs jobs on it.
pub struct Tier<S> {
    store: S,
    pub(crate) jobs: JobTable,
    /// See [`Tier::shared_port`].
    shared: Option<StorePort>,
}

impl<S: ObjectStore> Tier<S> {
    /// Creates a tier on this store. Uploads are encrypted if `is_secret` is true. The files of all running jobs may
    /// total `bytes_max` bytes, but a larger file is accepted if it is the only one.
    #[must_use]
    pub const fn new(store: S, is_secret: bool, bytes_max: u64) -> Self {
        Self {
            store,
            jobs: JobTable::new(is_secret, bytes_max),
            shared: None,
        }
    }

    /// Lets later jobs split this group's manifest into pages, which removes its limit of
    /// [`crate::limits::MANIFEST_SEGMENTS_MAX`] segments.
    ///
    /// This cannot be undone, and older versions then refuse the manifest, so call this only when no older version uses
    /// the store.
    pub fn allow_pages(&mut self, group: u64, sizes: PageSizes) {
        self.jobs.page_sizes.insert(group, sizes);
    }

    /// Starts a job that uploads a file and reads it back.
    ///
    /// # Errors
    /// Fails if the tier is busy.
    pub fn upload(
        &mut self,
        segment: Segment,
        file: File,
        resume: Option<Resume>,
    ) -> Result<JobId, TierBusy> {
        self.upload_locked(segment, file, resume, None)
    }

    /// Starts an upload like `upload`, and locks the object until the Unix time `locked_until` if
    /// the store supports locks.
    ///
    /// # Errors
    /// Fails if the tier is busy.
    pub fn upload_locked(
        &mut self,
        segment: Segment,
        file: File,
        resume: Option<Resume>,
        locked_until: Option<u64>,
    ) -> Result<JobId, TierBusy> {
        self.jobs.upload(segment, file, resume, locked_until)
    }

    /// Starts a job that downloads a file.
    ///
    /// # Errors
    /// Fails if the tier is busy.
    pub fn download(&mut self, segment: Segment) -> Result<JobId, TierBusy> {
        self.jobs.download(segment, Depth::Keep)
    }

    /// Starts a job that reads a file to verify that it exists and is intact.
    ///
    /// # Errors
    /// Fails if the tier is busy.
    pub fn verify(&mut self, segment: Segment) -> Result<JobId, TierBusy> {
        self.jobs.download(segment, Depth::Verify)
    }

    /// Starts a verification that needs no keys. For an encrypted file, it checks only the length
    /// and the checksums.
    ///
    /// # Errors
    /// Fails if the tier is busy.
    pub fn verify_without_keys(&mut self, segment: Segment) -> Result<JobId, TierBusy> {
        self.jobs.download(segment, Depth::WithoutKeys)
    }

    /// Starts a job that reads the end of a file's lock.
    ///
    /// # Errors
    /// Fails if the tier is busy.
    pub fn lock_of(&mut self, segment: Segment) -> Result<JobId, TierBusy> {
        self.jobs.start(0, |store| async move {
            let until = lock_of(store, segment.object()).await?;
            Ok(Finished::LockedUntil(segment, until))
        })
    }

    /// Starts a job that changes or reads a group's manifest. `known` is any earlier state of that
    /// manifest, or [`Manifest::empty`].
    ///
    /// To add a segment, read `known` first, and then upload the segment under the name that `Manifest::free_name`
    /// returned. The result lists all segments, so the job reads every page of the manifest.
    ///
    /// # Errors
    /// Fails if the tier is busy.
    pub fn publish(&mut self, change: Change, known: Manifest) -> Result<JobId, TierBusy> {
        self.jobs.publish(change, known, Wanted::ALL, Bounds::NONE)
    }

    /// Acts as [`Tier::publish`], but the job reads only the pages that it needs. The resulting manifest lists the
    /// segments that overlap `indexes`, and may lack others.
    ///
    /// # Errors
    /// Fails if the tier is busy.
    pub fn publish_around(
        &mut self,
        change: Change,
        known: Manifest,
        indexes: RangeInclusive<u64>,
    ) -> Result<JobId, TierBusy> {
        self.jobs
            .publish(change, known, indexes.into(), Bounds::NONE)
    }

    /// Starts a job that deletes the group's unreferenced objects that are older than `grace`
    /// seconds at the Unix time `now`.
    ///
    /// # Errors
    /// Fails if the tier is busy.
    pub fn sweep(&mut self, group: u64, now: u64, grace: u64) -> Result<JobId, TierBusy> {
        self.jobs.sweep(group, now.saturating_sub(grace), None)
    }

    /// Starts a job that finds the groups that have any object in the store.
    ///
    /// # Errors
    /// Fails if the tier is busy.
    pub fn groups(&mut self) -> Result<JobId, TierBusy> {
        self.jobs.start(0, |store| async move {
            store.groups().await.map(Finished::Groups)
        })
    }

    /// Starts a job that lists a group's segments, edits and snapshots, whether or not its manifest
    /// references them.
    ///
    /// # Errors
    /// Fails if the tier is busy.
    pub fn inventory(&mut self, group: u64) -> Result<JobId, TierBusy> {
        self.jobs.start(0, |store| async move {
            inventory(store, group).await.map(Finished::Inventory)
        })
    }

    /// Starts a job that aborts an abandoned multipart upload.
    ///
    /// # Errors
    /// Fails if the tier is busy.
    pub fn abort(&mut self, segment: Segment, upload: String) -> Result<JobId, TierBusy> {
        self.jobs.start(0, |store| async move {
            abort(store, segment.object(), upload).await?;
            Ok(Finished::Aborted)
        })
    }

    /// Advances all jobs: collects results from the store, lets the jobs process about `budget`
    /// bytes in total, and submits their tasks. `random` returns random numbers for the retry delays.
    pub fn turn(&mut self, now_ns: u64, budget: usize, random: &mut dyn FnMut() -> u64) {
        let mut ended = Vec::new();
        self.store.poll(&mut ended);
        for Ended { token, result } in ended {
            match (&self.shared, token.checked_sub(SHARED_TOKENS)) {
                (Some(port), Some(token)) => port.answer(token, result),
                _ => self.jobs.answer(JobId(token), result, random),
            }
        }
        self.jobs.advance(&mut self.store, now_ns, budget);
    }

    /// Returns the port through which the tier's owner runs its own `async` procedures on the store.
    ///
    /// [`Self::turn`] delivers the results of their requests. The owner then polls the procedures, and calls
    /// [`Self::submit_shared`].
    pub fn shared_port(&mut self) -> &StorePort {
        self.shared
            .get_or_insert_with(|| StorePort::new(ATTEMPTS_MAX))
    }

    /// Submits the new requests of the shared port.
    pub fn submit_shared(&mut self) {
        if let Some(port) = &self.shared {
            port.submit(|token, task| self.store.submit(SHARED_TOKENS + token, task));
        }
    }

    /// Returns the id and the result of the next finished job.
    pub fn next_finished(&mut self) -> Option<Ending> {
        self.jobs.finished.pop_front()
    }

    /// Returns the state of a job's multipart upload, with which another process can continue it.
    #[must_use]
    pub(crate) fn resume_of(&self, id: JobId) -> Option<(Segment, Resume)> {
        self.jobs.resume_of(id)
    }

    /// Returns whether a job can continue without a result from the store, so that the owner should
    /// call `turn` again at once.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.jobs.is_ready()
    }

    /// Returns the counters.
    #[must_use]
    pub const fn counts(&self) -> TierCounts {
        self.jobs.counts
    }

    /// Returns whether a task has failed so often in a row that the cause is probably not
    /// temporary.
    #[must_use]
    pub fn is_stuck(&self) -> bool {
        self.jobs.is_stuck()
    }

    /// Returns the message of the latest error that caused a retry or a failed job, if there was
    /// one since the last call.
    pub fn next_trouble(&mut self) -> Option<String> {
        self.jobs.trouble.take()
    }

    /// Returns the store.
    pub const fn store(&mut self) -> &mut S {
        &mut self.store
    }

    /// Drops all jobs and returns the store.
    #[must_use]
    pub fn into_store(self) -> S {
        self.store
    }
}

/// Returns the manifest change that adds a segment with this retention.
#[must_use]
pub const fn stored(segment: Segment, retention: crate::manifest::Retention) -> Change {
    Change::Put(Stored { segment, retention })
}
