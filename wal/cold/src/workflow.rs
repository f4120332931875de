//! Workflows: `async` procedures that run a sequence of jobs on the object store, such as an upload followed by a
//! manifest edit.
//!
//! A procedure cannot borrow from its owner between polls. So the owner moves the state that
//! workflows need into a workflow's [`Scope`] for the length of each poll, and then takes it back.

use std::collections::BTreeMap;
use std::mem::swap;
use std::sync::MutexGuard;
use std::task::Poll;

use foundation::executor::{self, Procedure, Shared, until};

use crate::jobs::JobError;
use crate::jobs::download::Depth;
use crate::jobs::publish::{Bounds, Change, Wanted};
use crate::jobs::upload::File;
use crate::manifest::{Manifest, Retention};
use crate::name::Segment;
use crate::tier::{Ending, Finished, JobId, JobTable, TierBusy};
use crate::unfinished::Unfinished;

/// The maximum number of manifests that are cached to save reads.
const KNOWN_MAX: usize = 1_024;

/// The state that all workflows of a store share.
#[derive(Default)]
pub(crate) struct StoreState {
    /// The cached manifests, by group.
    pub(crate) manifests: BTreeMap<u64, Manifest>,
    /// The multipart uploads that are in progress or that an earlier process left unfinished.
    pub(crate) unfinished: Unfinished,
}

impl StoreState {
    /// Returns a copy of the group's cached manifest, or else the empty one.
    pub(crate) fn manifest(&self, group: u64) -> Manifest {
        let cached = self.manifests.get(&group).cloned();
        cached.unwrap_or_else(|| Manifest::empty(group))
    }

    /// Caches a manifest, unless a newer one of its group is cached.
    pub(crate) fn remember(&mut self, manifest: Manifest) {
        if self.manifests.len() >= KNOWN_MAX && !self.manifests.contains_key(&manifest.group) {
            self.manifests.pop_first();
        }
        let cached = self.manifests.get(&manifest.group);
        if cached.is_none_or(|cached| cached.number <= manifest.number) {
            self.manifests.insert(manifest.group, manifest);
        }
    }
}

/// The handle through which an owner polls a workflow, which is an `async` procedure that uses the object store.
pub(crate) struct Workflow<T> {
    /// The workflow's future. It is behind a lock so that its owner is `Sync`.
    procedure: Shared<Procedure<'static, T>>,
    pub(crate) scope: Scope,
}

impl<T> Workflow<T> {
    pub(crate) fn new<F>(procedure: impl FnOnce(Scope) -> F) -> Self
    where
        F: Future<Output = T> + Send + 'static,
    {
        let scope = Scope::default();
        Self {
            procedure: Shared::new(Box::pin(procedure(scope.clone()))),
            scope,
        }
    }

    /// Runs the workflow until it waits or ends. `second` is the Unix time.
    pub(crate) fn poll(&self, jobs: &mut JobTable, known: &mut StoreState, second: u64) -> Poll<T> {
        let mut exchange = || {
            let mut context = self.scope.lock();
            swap(&mut context.jobs, jobs);
            swap(&mut context.known, known);
            context.second = second;
        };
        exchange();
        let progress = executor::poll(self.procedure.lock().as_mut());
        exchange();
        progress
    }

    /// Keeps the result of a job for the next poll. If the job does not belong to this workflow, the result is returned
    /// instead.
    pub(crate) fn deliver(&self, ending: Ending) -> Option<Ending> {
        let mut context = self.scope.lock();
        if context.job.take_if(|job| *job == ending.0).is_none() {
            return Some(ending);
        }
        context.result = Some(ending.1);
        None
    }
}

/// A workflow's handle for starting jobs on the object store. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Scope(Shared<Context>);

/// The state in a [`Scope`]. The first three fields are valid only during a poll.
#[derive(Default)]
pub(crate) struct Context {
    pub(crate) jobs: JobTable,
    pub(crate) known: StoreState,
    /// The Unix time.
    pub(crate) second: u64,
    /// The id of the running job. `result` holds its result once it has ended.
    pub(crate) job: Option<JobId>,
    result: Option<Result<Finished, JobError>>,
    /// The segment that is being uploaded, or whose upload waits until the tier accepts another job.
    pub(crate) uploading: Option<Segment>,
}

impl Scope {
    pub(crate) fn lock(&self) -> MutexGuard<'_, Context> {
        self.0.lock()
    }

    /// Runs a job. `start` is called at every poll until the tier has room.
    pub(crate) async fn run(
        &self,
        mut start: impl FnMut(&mut Context) -> Result<JobId, TierBusy>,
    ) -> Result<Finished, JobError> {
        let job = until(|| start(&mut self.lock()).ok()).await;
        self.lock().job = Some(job);
        until(|| self.lock().result.take()).await
    }

    pub(crate) async fn manifest(
        &self,
        start: impl FnMut(&mut Context) -> Result<JobId, TierBusy>,
    ) -> Result<Manifest, JobError> {
        match self.run(start).await? {
            Finished::Published(manifest) => Ok(manifest),
            _ => Err(JobError::Confused),
        }
    }

    /// Reads the group's newest manifest, starting from the cached one, and caches it.
    pub(crate) async fn read(&self, group: u64, wanted: Wanted) -> Result<Manifest, JobError> {
        let start = |context: &mut Context| {
            let known = context.known.manifest(group);
            (context.jobs).publish(Change::Read, known, wanted.clone(), Bounds::NONE)
        };
        let manifest = self.manifest(start).await?;
        self.lock().known.remember(manifest.clone());
        Ok(manifest)
    }

    /// Downloads a file. The result is empty unless `depth` keeps the file.
    pub(crate) async fn download(
        &self,
        segment: Segment,
        depth: Depth,
    ) -> Result<Vec<u8>, JobError> {
        match self
            .run(|context| context.jobs.download(segment, depth))
            .await?
        {
            Finished::Downloaded(_, file) => Ok(file),
            Finished::Verified(_) => Ok(Vec::new()),
            _ => Err(JobError::Confused),
        }
    }

    /// Uploads a file, or continues its unfinished upload. `retention_at` computes the retention from
    /// the Unix time at which the upload starts. That retention is returned, so that the manifest can
    /// record the same end as the store's lock.
    pub(crate) async fn upload(
        &self,
        segment: Segment,
        file: File,
        retention_at: impl Fn(u64) -> Retention,
    ) -> Result<Retention, JobError> {
        let mut retention = Retention::Keep;
        let start = |context: &mut Context| {
            retention = retention_at(context.second);
            let resume = context.known.unfinished.get(&segment).cloned();
            let locked_until = retention.locked_at(context.second);
            (context.jobs).upload(segment, file.clone(), resume, locked_until)
        };
        self.lock().uploading = Some(segment);
        let result = self.run(start).await;
        self.lock().uploading = None;
        result?;
        self.lock().known.unfinished.stored(&segment);
        Ok(retention)
    }
}
