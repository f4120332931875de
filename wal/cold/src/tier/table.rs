//! The table of the jobs that run on one object store, with the limits on their number and on their memory. A `Tier`
//! owns the table.

use std::collections::{BTreeMap, VecDeque};
use std::task::Poll;

use foundation::executor::{Procedure, Shared};

use super::{Ending, Finished, JOBS_MAX, JobId, TierBusy, TierCounts};
use crate::jobs::JobError;
use crate::jobs::download::Depth;
use crate::jobs::publish::{Bounds, Change, Publisher, Wanted};
use crate::jobs::sweep::{Partial, SweepCursors, Sweeper};
use crate::jobs::upload::{File, Resume, UploadPlan};
use crate::manifest::{Manifest, PageSizes};
use crate::name::Segment;
use crate::retry::ATTEMPTS_MAX;
use crate::store::{ObjectStore, Outcome, StoreError};
use crate::store_port::StorePort;

/// The number of consecutive failures after which a store is reported as unreachable. With backoff, that many failures
/// take a few seconds.
const STUCK_AFTER: u32 = 5;

struct RunningJob {
    /// The job's future. It is behind a lock so that `Tier` is `Sync`.
    procedure: Shared<Procedure<'static, Result<Finished, JobError>>>,
    port: StorePort,
    /// The token that the job's port has given to the request in flight. The store does not see this token, and gets
    /// the job's id instead.
    token: Option<u64>,
    /// True if the job can continue without a result from the store.
    is_ready: bool,
    bytes: u64,
    progress: Progress,
}

/// The progress of a job, which is kept even if the job fails.
enum Progress {
    None,
    Upload(Segment, Shared<Option<Resume>>),
    /// The group and the cursors of a partial sweep (garbage collection).
    Sweep(u64, Shared<Option<SweepCursors>>),
}

/// The part of a tier that is independent of the type of its store.
#[derive(Default)]
pub(crate) struct JobTable {
    running: BTreeMap<JobId, RunningJob>,
    last_id: u64,
    bytes: u64,
    bytes_max: u64,
    /// True if uploads are encrypted.
    is_secret: bool,
    /// The positions at which the next partial sweep continues, for each group that has pages.
    cursors: BTreeMap<u64, SweepCursors>,
    /// The groups whose manifests may be split into pages, each with the sizes for new pages.
    pub(super) page_sizes: BTreeMap<u64, PageSizes>,
    pub(super) finished: VecDeque<Ending>,
    pub(super) counts: TierCounts,
    pub(super) trouble: Option<String>,
}

impl JobTable {
    pub(super) const fn new(is_secret: bool, bytes_max: u64) -> Self {
        Self {
            running: BTreeMap::new(),
            last_id: 0,
            bytes: 0,
            bytes_max,
            is_secret,
            cursors: BTreeMap::new(),
            page_sizes: BTreeMap::new(),
            finished: VecDeque::new(),
            counts: TierCounts {
                tasks: 0,
                repeated: 0,
                done: 0,
                failed: 0,
                uploaded_bytes: 0,
                downloaded_bytes: 0,
            },
            trouble: None,
        }
    }

    /// Starts a job. Its procedure holds a file of `bytes` bytes in memory, and sends one request at a time.
    pub(super) fn start<F: Future<Output = Result<Finished, JobError>> + Send + 'static>(
        &mut self,
        bytes: u64,
        procedure: impl FnOnce(StorePort) -> F,
    ) -> Result<JobId, TierBusy> {
        self.start_with(bytes, Progress::None, procedure)
    }

    fn start_with<F: Future<Output = Result<Finished, JobError>> + Send + 'static>(
        &mut self,
        bytes: u64,
        progress: Progress,
        procedure: impl FnOnce(StorePort) -> F,
    ) -> Result<JobId, TierBusy> {
        let is_full = self.bytes > 0 && self.bytes + bytes > self.bytes_max;
        if self.running.len() >= JOBS_MAX || (bytes > 0 && is_full) {
            return Err(TierBusy);
        }
        (self.last_id, self.bytes) = (self.last_id + 1, self.bytes + bytes);
        let (id, port) = (JobId(self.last_id), StorePort::new(ATTEMPTS_MAX));
        let job = RunningJob {
            procedure: Shared::new(Box::pin(procedure(port.clone()))),
            port,
            token: None,
            is_ready: true,
            bytes,
            progress,
        };
        self.running.insert(id, job);
        Ok(id)
    }

    pub(crate) fn upload(
        &mut self,
        segment: Segment,
        file: File,
        resume: Option<Resume>,
        locked_until: Option<u64>,
    ) -> Result<JobId, TierBusy> {
        let mut plan = UploadPlan::new(segment, file, self.is_secret);
        plan.locked_until = locked_until;
        let resume = Shared::new(plan.usable(resume));
        let progress = Progress::Upload(segment, resume.clone());
        self.start_with(segment.bytes, progress, |store| async move {
            plan.run(store, resume).await.map(Finished::Uploaded)
        })
    }

    pub(crate) fn download(&mut self, segment: Segment, depth: Depth) -> Result<JobId, TierBusy> {
        let bytes = segment.bytes * u64::from(depth == Depth::Keep);
        self.start(bytes, |store| async move {
            let name = segment.object();
            Ok(match store.download(&name, Some(segment), depth).await? {
                Some(file) => Finished::Downloaded(segment, file),
                None => Finished::Verified(segment),
            })
        })
    }

    pub(crate) fn publish(
        &mut self,
        change: Change,
        known: Manifest,
        wanted: Wanted,
        bounds: Bounds,
    ) -> Result<JobId, TierBusy> {
        let sizes = self.page_sizes.get(&known.group).copied();
        let mut publisher = Publisher::new(change, known, wanted, sizes);
        publisher.bounds = bounds;
        self.start(0, |store| async move {
            publisher.run(&store).await.map(Finished::Published)
        })
    }

    /// Starts a partial sweep (garbage collection), which lists only some of a large group's objects and continues
    /// where the previous sweep stopped.
    ///
    /// `merged` is the lowest log index in the segments that were merged since that sweep.
    pub(crate) fn sweep_part(
        &mut self,
        group: u64,
        before: u64,
        merged: Option<u64>,
        expiry_limit: Option<u64>,
    ) -> Result<JobId, TierBusy> {
        let cursors = Shared::new(self.cursors.get(&group).copied());
        let partial = Partial {
            cursors,
            merged,
            expiry_limit,
        };
        self.sweep(group, before, Some(partial))
    }

    /// Starts a sweep of the objects that were written before the Unix time `before`.
    pub(super) fn sweep(
        &mut self,
        group: u64,
        before: u64,
        partial: Option<Partial>,
    ) -> Result<JobId, TierBusy> {
        let sizes = self.page_sizes.get(&group).copied();
        let progress = match &partial {
            Some(partial) => Progress::Sweep(group, partial.cursors.clone()),
            None => Progress::None,
        };
        self.start_with(0, progress, |store| async move {
            let sweeper = Sweeper::new(store, group, before, sizes);
            sweeper.run(partial).await.map(Finished::Swept)
        })
    }

    /// Delivers the result of a job's request. `random` returns random numbers for the backoff.
    pub(super) fn answer(
        &mut self,
        id: JobId,
        result: Result<Outcome, StoreError>,
        random: &mut dyn FnMut() -> u64,
    ) {
        if let Some(job) = self.running.get_mut(&id)
            && let Some(token) = job.token.take()
        {
            if result.as_ref().is_err_and(StoreError::is_passing) {
                job.port.state.lock().jitter = Some(random());
            }
            job.port.answer(token, result);
        }
    }

    /// Polls the jobs, the oldest first, and submits their requests. The jobs share `budget`, which is the number of
    /// bytes that they may process.
    pub(super) fn advance(&mut self, store: &mut dyn ObjectStore, now: u64, budget: usize) {
        let (mut budget, mut ended) = (budget.max(1), Vec::new());
        for (id, job) in self
            .running
            .iter_mut()
            .filter(|(_, job)| job.token.is_none())
        {
            let progress = job.port.poll(job.procedure.lock().as_mut(), now, budget);
            if let Poll::Ready(result) = progress {
                ended.push((*id, result));
            }
            job.port.submit(|token, task| {
                store.submit(id.0, task)?;
                job.token = Some(token);
                self.counts.tasks += 1;
                Ok(())
            });
            let mut state = job.port.state.lock();
            (budget, job.is_ready) = (state.budget, state.lacks_budget);
            if let Some(error) = state.retried.take() {
                self.counts.repeated += 1;
                self.trouble = Some(error.to_string());
            }
        }
        for (id, result) in ended {
            self.finish(id, result);
        }
    }

    fn finish(&mut self, id: JobId, result: Result<Finished, JobError>) {
        if let Some(job) = self.running.remove(&id) {
            self.bytes -= job.bytes;
            if let Progress::Sweep(group, cursors) = &job.progress {
                self.cursors
                    .extend(cursors.lock().map(|cursors| (*group, cursors)));
            }
        }
        self.counts.done += u64::from(result.is_ok());
        match &result {
            Ok(Finished::Uploaded(segment)) => self.counts.uploaded_bytes += segment.bytes,
            Ok(Finished::Downloaded(segment, _)) => self.counts.downloaded_bytes += segment.bytes,
            Ok(_) => {}
            Err(error) => {
                self.counts.failed += 1;
                self.trouble = Some(error.to_string());
            }
        }
        self.finished.push_back((id, result));
    }

    pub(super) fn resume_of(&self, id: JobId) -> Option<(Segment, Resume)> {
        match &self.running.get(&id)?.progress {
            Progress::Upload(segment, resume) => Some((*segment, resume.lock().clone()?)),
            _ => None,
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.running.values().any(|job| job.is_ready)
    }

    pub(super) fn is_stuck(&self) -> bool {
        let is_stuck = |job: &RunningJob| job.port.state.lock().failures >= STUCK_AFTER;
        self.running.values().any(is_stuck)
    }
}
