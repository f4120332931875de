//! The tier, which runs jobs such as uploads, downloads, manifest changes and sweeps concurrently
//! on one store.
//!
//! - The owner calls `turn` periodically with the time and a work budget. The tier never blocks.
//! - A task that fails temporarily is retried with exponential backoff. A failed job is returned
//!   with its error, and the caller may start it again.
//! - The number of jobs and the total size of their files are limited. Further jobs are refused as
//!   busy (backpressure).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use thiserror::Error;

use crate::jobs::abort::Abort;
use crate::jobs::download::Download;
use crate::jobs::groups::Groups;
use crate::jobs::inventory::Inventory;
use crate::jobs::lock_of::LockOf;
use crate::jobs::publish::{Bounds, Change, Publish, Wanted};
use crate::jobs::sweep::{Marks, Sweep, Swept};
use crate::jobs::upload::{File, Resume, Upload};
use crate::jobs::{Job, JobError, Step};
use crate::manifest::{Manifest, PageSizes, Stored};
use crate::name::Segment;
use crate::retry::{self, ATTEMPTS_MAX};
use crate::store::{Ended, Listed, ObjectStore, Task};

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
    /// The result of a sweep.
    Swept(Swept),
    /// The groups that have objects in the store, ascending.
    Groups(Vec<u64>),
    /// The store has deleted the parts of this upload.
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

enum Kind {
    Upload(Box<Upload>),
    Download(Box<Download>, bool),
    Publish(Box<Publish>),
    Sweep(Box<Sweep>),
    LockOf(LockOf),
    Groups(Groups),
    Abort(Abort),
    Inventory(Inventory),
}

enum Phase {
    /// The job can be stepped.
    Ready,
    /// The job waits for the result of this task.
    Asked(Task),
    /// This task is submitted again at the given time, in nanoseconds.
    Waiting(Task, u64),
}

struct Running {
    kind: Kind,
    phase: Phase,
    failures: u32,
    bytes: u64,
}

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

/// The executor of jobs on one object store.
pub struct Tier<S> {
    store: S,
    jobs: BTreeMap<JobId, Running>,
    next: u64,
    bytes: u64,
    bytes_max: u64,
    /// True if uploads are encrypted.
    is_secret: bool,
    ended: Vec<Ended>,
    finished: Vec<Ending>,
    counts: TierCounts,
    trouble: Option<String>,
    /// The groups whose manifests may have pages, with the sizes of new ones.
    page_sizes: BTreeMap<u64, PageSizes>,
    /// The positions at which the next partial sweep continues, for each group that has pages.
    marks: BTreeMap<u64, Marks>,
}

impl<S: ObjectStore> Tier<S> {
    /// Creates a tier on this store. Uploads are encrypted if `is_secret` is true. The files of all
    /// running jobs may total `bytes_max` bytes, but a larger file is accepted on its own.
    #[must_use]
    pub const fn new(store: S, is_secret: bool, bytes_max: u64) -> Self {
        Self {
            store,
            jobs: BTreeMap::new(),
            next: 0,
            bytes: 0,
            bytes_max,
            is_secret,
            ended: Vec::new(),
            finished: Vec::new(),
            trouble: None,
            page_sizes: BTreeMap::new(),
            marks: BTreeMap::new(),
            counts: TierCounts {
                tasks: 0,
                repeated: 0,
                done: 0,
                failed: 0,
                uploaded_bytes: 0,
                downloaded_bytes: 0,
            },
        }
    }

    /// Lets later jobs move the lines of this group's manifest into pages, which removes its limit
    /// of [`crate::limits::MANIFEST_SEGMENTS_MAX`] segments. This cannot be undone, and older
    /// versions then refuse the manifest, so call it only when none of them uses the store.
    pub fn allow_pages(&mut self, group: u64, sizes: PageSizes) {
        self.page_sizes.insert(group, sizes);
    }

    fn begin(&mut self, kind: Kind, bytes: u64) -> Result<JobId, TierBusy> {
        let is_full = self.bytes > 0 && self.bytes + bytes > self.bytes_max;
        if self.jobs.len() >= JOBS_MAX || (bytes > 0 && is_full) {
            return Err(TierBusy);
        }
        self.next += 1;
        let id = JobId(self.next);
        self.bytes += bytes;
        let running = Running {
            kind,
            phase: Phase::Ready,
            failures: 0,
            bytes,
        };
        self.jobs.insert(id, running);
        Ok(id)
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
        let upload = Upload::new(segment, file, self.is_secret, resume);
        let upload = upload.locked_until(locked_until);
        self.begin(Kind::Upload(Box::new(upload)), segment.bytes)
    }

    /// Starts an upload exactly like [`Tier::upload_locked`].
    ///
    /// # Errors
    /// Fails if the tier is busy.
    #[deprecated(note = "the age of an object decides nothing any more: use `upload_locked`")]
    pub fn upload_since(
        &mut self,
        segment: Segment,
        file: File,
        resume: Option<Resume>,
        _fresh_since: u64,
        locked_until: Option<u64>,
    ) -> Result<JobId, TierBusy> {
        self.upload_locked(segment, file, resume, locked_until)
    }

    /// Starts a job that downloads a file.
    ///
    /// # Errors
    /// Fails if the tier is busy.
    pub fn download(&mut self, segment: Segment) -> Result<JobId, TierBusy> {
        let download = Download::new(segment, true);
        self.begin(Kind::Download(Box::new(download), true), segment.bytes)
    }

    /// Starts a job that reads a file to verify that it exists and is intact.
    ///
    /// # Errors
    /// Fails if the tier is busy.
    pub fn verify(&mut self, segment: Segment) -> Result<JobId, TierBusy> {
        self.begin(
            Kind::Download(Box::new(Download::new(segment, false)), false),
            0,
        )
    }

    /// Starts a verification that needs no keys. For an encrypted file, it checks only the length
    /// and the checksums.
    ///
    /// # Errors
    /// Fails if the tier is busy.
    pub fn verify_without_keys(&mut self, segment: Segment) -> Result<JobId, TierBusy> {
        let download = Box::new(Download::without_keys(segment));
        self.begin(Kind::Download(download, false), 0)
    }

    /// Starts a job that reads the end of a file's lock.
    ///
    /// # Errors
    /// Fails if the tier is busy.
    pub fn lock_of(&mut self, segment: Segment) -> Result<JobId, TierBusy> {
        self.begin(Kind::LockOf(LockOf::new(segment)), 0)
    }

    /// Starts a job that changes or reads a group's manifest. `known` is any earlier state of that
    /// manifest, or [`Manifest::empty`].
    ///
    /// A segment that is added must have been uploaded after `known` was read, under the name that
    /// [`Manifest::free_name`] returned. The result lists all segments, so the job reads every page
    /// of the manifest.
    ///
    /// # Errors
    /// Fails if the tier is busy.
    pub fn publish(&mut self, change: Change, known: Manifest) -> Result<JobId, TierBusy> {
        self.publish_for(change, known, Wanted::ALL)
    }

    /// Starts a job like [`Tier::publish`], which reads only the pages that it needs. Its result
    /// lists the segments that overlap `indexes`, and may lack others.
    ///
    /// # Errors
    /// Fails if the tier is busy.
    pub fn publish_around(
        &mut self,
        change: Change,
        known: Manifest,
        indexes: RangeInclusive<u64>,
    ) -> Result<JobId, TierBusy> {
        let (first, last) = indexes.into_inner();
        self.publish_for(change, known, Wanted::Range(first, last))
    }

    pub(crate) fn publish_for(
        &mut self,
        change: Change,
        known: Manifest,
        wanted: Wanted,
    ) -> Result<JobId, TierBusy> {
        self.publish_within(change, known, wanted, Bounds::NONE)
    }

    pub(crate) fn publish_within(
        &mut self,
        change: Change,
        known: Manifest,
        wanted: Wanted,
        bounds: Bounds,
    ) -> Result<JobId, TierBusy> {
        let sizes = self.page_sizes.get(&known.group).copied();
        let publish = Publish::partial(change, known, wanted, sizes).within(bounds);
        self.begin(Kind::Publish(Box::new(publish)), 0)
    }

    /// Starts a job that deletes the group's unreferenced objects that are older than `grace`
    /// seconds at the Unix time `now`.
    ///
    /// # Errors
    /// Fails if the tier is busy.
    pub fn sweep(&mut self, group: u64, now: u64, grace: u64) -> Result<JobId, TierBusy> {
        let sweep = Sweep::new(group, now, grace).with_pages(self.page_sizes.get(&group).copied());
        self.begin(Kind::Sweep(Box::new(sweep)), 0)
    }

    /// Starts a sweep that lists only a part of a large group, and continues the previous one.
    /// `merged` is the first index of a merge since then.
    pub(crate) fn sweep_part(
        &mut self,
        group: u64,
        now: u64,
        grace: u64,
        merged: Option<u64>,
    ) -> Result<JobId, TierBusy> {
        let sweep = Sweep::new(group, now, grace)
            .with_pages(self.page_sizes.get(&group).copied())
            .partial(self.marks.get(&group).copied(), merged);
        self.begin(Kind::Sweep(Box::new(sweep)), 0)
    }

    /// Starts a job that finds the groups that have any object in the store.
    ///
    /// # Errors
    /// Fails if the tier is busy.
    pub fn groups(&mut self) -> Result<JobId, TierBusy> {
        self.begin(Kind::Groups(Groups::new()), 0)
    }

    /// Starts a job that lists a group's segments, edits and snapshots, whether or not its manifest
    /// references them.
    ///
    /// # Errors
    /// Fails if the tier is busy.
    pub fn inventory(&mut self, group: u64) -> Result<JobId, TierBusy> {
        self.begin(Kind::Inventory(Inventory::new(group)), 0)
    }

    /// Starts a job that aborts an abandoned multipart upload.
    ///
    /// # Errors
    /// Fails if the tier is busy.
    pub fn abort(&mut self, segment: Segment, upload: String) -> Result<JobId, TierBusy> {
        self.begin(Kind::Abort(Abort::new(segment.object(), upload)), 0)
    }

    /// Advances all jobs: collects results from the store, lets the jobs process about `budget`
    /// bytes in total, and submits their tasks. `dice` returns random numbers for the retry delays.
    pub fn turn(&mut self, now_ns: u64, budget: usize, dice: &mut dyn FnMut() -> u64) {
        let mut ended = std::mem::take(&mut self.ended);
        self.store.poll(&mut ended);
        for Ended { token, result } in ended.drain(..) {
            let id = JobId(token);
            let Some(running) = self.jobs.get_mut(&id) else {
                continue;
            };
            let phase = std::mem::replace(&mut running.phase, Phase::Ready);
            match (phase, result) {
                (Phase::Asked(task), Err(error))
                    if error.is_passing() && running.failures + 1 < ATTEMPTS_MAX =>
                {
                    running.failures += 1;
                    let wait = retry::wait(running.failures, dice());
                    running.phase = Phase::Waiting(task, now_ns + wait);
                    self.counts.repeated += 1;
                    self.trouble = Some(error.to_string());
                }
                (_, result) => {
                    running.failures = 0;
                    running.kind.ended(result);
                }
            }
        }
        self.ended = ended;
        let mut left = budget.max(1);
        let ids: Vec<JobId> = self.jobs.keys().copied().collect();
        for id in ids {
            self.advance(id, now_ns, &mut left);
        }
    }

    fn advance(&mut self, id: JobId, now_ns: u64, left: &mut usize) {
        let Some(running) = self.jobs.get_mut(&id) else {
            return;
        };
        loop {
            let phase = std::mem::replace(&mut running.phase, Phase::Ready);
            let task = match phase {
                Phase::Asked(task) => {
                    running.phase = Phase::Asked(task);
                    return;
                }
                Phase::Waiting(task, at) if at > now_ns => {
                    running.phase = Phase::Waiting(task, at);
                    return;
                }
                Phase::Waiting(task, _) => task,
                Phase::Ready if *left == 0 => return,
                Phase::Ready => {
                    let slice = (*left).min(SLICE_BYTES);
                    match running.kind.step(slice) {
                        Stepped::Ask(task) => task,
                        Stepped::Again => {
                            *left -= slice;
                            continue;
                        }
                        Stepped::Finished(result) => {
                            self.finish(id, result);
                            return;
                        }
                    }
                }
            };
            // If the store is busy, the task is submitted again in the next turn.
            running.phase = match self.store.submit(id.0, task.clone()) {
                Ok(()) => {
                    self.counts.tasks += 1;
                    Phase::Asked(task)
                }
                Err(_) => Phase::Waiting(task, now_ns),
            };
            return;
        }
    }

    fn finish(&mut self, id: JobId, result: Result<Finished, JobError>) {
        if let Some(running) = self.jobs.remove(&id) {
            self.bytes -= running.bytes;
            if let Kind::Sweep(sweep) = &running.kind {
                self.marks.extend(sweep.marks());
            }
        }
        match &result {
            Ok(Finished::Uploaded(segment)) => self.counts.uploaded_bytes += segment.bytes,
            Ok(Finished::Downloaded(segment, _)) => self.counts.downloaded_bytes += segment.bytes,
            _ => {}
        }
        match &result {
            Ok(_) => self.counts.done += 1,
            Err(error) => {
                self.counts.failed += 1;
                self.trouble = Some(error.to_string());
            }
        }
        self.finished.push((id, result));
    }

    /// Returns the id and the result of the next finished job.
    pub fn next_finished(&mut self) -> Option<Ending> {
        (!self.finished.is_empty()).then(|| self.finished.remove(0))
    }

    /// Returns the state of a job's multipart upload, with which another process can continue it.
    #[must_use]
    pub fn resume_of(&self, id: JobId) -> Option<(Segment, Resume)> {
        match &self.jobs.get(&id)?.kind {
            Kind::Upload(upload) => Some((*upload.segment(), upload.resume()?.clone())),
            _ => None,
        }
    }

    /// Returns whether no job is running and all results have been collected.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.jobs.is_empty() && self.finished.is_empty()
    }

    /// Returns whether a job can continue without an answer from the store, so that the owner should
    /// call `turn` again at once.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        let is_ready = |running: &Running| matches!(running.phase, Phase::Ready);
        self.jobs.values().any(is_ready)
    }

    /// Returns the counters.
    #[must_use]
    pub const fn counts(&self) -> TierCounts {
        self.counts
    }

    /// Returns whether a task has failed so often in a row that the cause is probably not
    /// temporary.
    #[must_use]
    pub fn is_stuck(&self) -> bool {
        let is_stuck = |running: &Running| running.failures >= STUCK_AFTER;
        self.jobs.values().any(is_stuck)
    }

    /// Returns the message of the latest error that caused a retry or a failed job, if there was
    /// one since the last call.
    pub fn next_trouble(&mut self) -> Option<String> {
        self.trouble.take()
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

/// The number of consecutive failures after which a store is reported as unreachable. They take a
/// few seconds.
const STUCK_AFTER: u32 = 5;

/// The maximum number of bytes that a job processes in one step.
const SLICE_BYTES: usize = 256 << 10;

enum Stepped {
    Ask(Task),
    Again,
    Finished(Result<Finished, JobError>),
}

fn stepped<T>(step: Step<T>, finished: impl FnOnce(T) -> Finished) -> Stepped {
    match step {
        Step::Ask(task) => Stepped::Ask(task),
        Step::Again => Stepped::Again,
        Step::Done(value) => Stepped::Finished(Ok(finished(value))),
        Step::Failed(error) => Stepped::Finished(Err(error)),
    }
}

impl Kind {
    fn step(&mut self, budget: usize) -> Stepped {
        match self {
            Self::Upload(job) => stepped(job.step(budget), Finished::Uploaded),
            Self::Download(job, keep) => {
                let (segment, keep) = (*job.segment(), *keep);
                stepped(job.step(budget), |file| match file {
                    Some(file) if keep => Finished::Downloaded(segment, file),
                    _ => Finished::Verified(segment),
                })
            }
            Self::Publish(job) => stepped(job.step(budget), Finished::Published),
            Self::Sweep(job) => stepped(job.step(budget), Finished::Swept),
            Self::LockOf(job) => {
                let segment = *job.segment();
                stepped(job.step(budget), |until| {
                    Finished::LockedUntil(segment, until)
                })
            }
            Self::Groups(job) => stepped(job.step(budget), Finished::Groups),
            Self::Abort(job) => stepped(job.step(budget), |()| Finished::Aborted),
            Self::Inventory(job) => stepped(job.step(budget), Finished::Inventory),
        }
    }

    fn ended(&mut self, result: Result<crate::store::Outcome, crate::store::StoreError>) {
        match self {
            Self::Upload(job) => job.ended(result),
            Self::Download(job, _) => job.ended(result),
            Self::Publish(job) => job.ended(result),
            Self::Sweep(job) => job.ended(result),
            Self::LockOf(job) => job.ended(result),
            Self::Groups(job) => job.ended(result),
            Self::Abort(job) => job.ended(result),
            Self::Inventory(job) => job.ended(result),
        }
    }
}

/// Returns the manifest change that adds a segment with this retention.
#[must_use]
pub const fn stored(segment: Segment, retention: crate::manifest::Retention) -> Change {
    Change::Put(Stored { segment, retention })
}
