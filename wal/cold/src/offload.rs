//! Offloading, which uploads a sealed segment, verifies it, adds it to the group's manifest and
//! only then returns a receipt.
//!
//! ```text
//! read the manifest
//!   ├─ no segment overlaps the file -> upload -> read back -> publish -> receipt
//!   └─ a segment overlaps the file -> read that segment back -> receipt for that segment
//!        └─ it is lost or damaged -> upload the file in its place
//! ```
//!
//! - If a stored segment already holds some of the file's entries, the file is not uploaded. The caller gets a receipt
//!   for the existing, verified segment, and seals the remaining entries again.
//! - An existing segment may hold the same entries but be compressed differently, so it is never compared with the
//!   file. The caller compares entries, and reports the result with [`Offloads::trust_upto`].
//! - A lost segment is replaced by the file, even if their bytes or their ranges differ. One edit removes
//!   the segment and adds the file, after the file has been read back.
//! - After a crash at any step, a new upload finds the earlier work, because names are derived from
//!   content.
//! - A receipt includes the lowest index from which the stored log has no gap.
//! - If a sweep (garbage collection) releases an object for deletion before the manifest references it,
//!   the file is stored again under a new name.

use std::collections::{BTreeMap, VecDeque};
use std::task::Poll;

use crate::jobs::JobError;
use crate::jobs::download::Depth;
use crate::jobs::publish::{Bounds, Change, Wanted};
use crate::jobs::upload::{File, Resume};
use crate::manifest::{Manifest, ManifestError, Retention};
use crate::name::{self, ContentHash, Segment};
use crate::store::{ObjectStore, StoreError};
use crate::tier::{Tier, stored};
use crate::unfinished::Unfinished;
use crate::workflow::{Context, Scope, StoreState, Workflow};

/// The number of races with other writers that an upload may lose before it fails.
const RACES_MAX: u32 = 8;

/// The default grace period in seconds (one day): a sweep deletes only unreferenced objects that
/// are older.
pub const GRACE: u64 = 86_400;

/// The maximum number of uploads in progress.
pub(crate) const UPLOADS_MAX: usize = 16;

/// The retention policy for uploaded segments.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Policy {
    /// Segments are kept indefinitely.
    #[default]
    Keep,
    /// Segments expire this many seconds after their upload.
    Expire(u64),
    /// Segments are locked against deletion for this many seconds, and then expire.
    Lock(u64),
}

impl Policy {
    /// Returns the retention of a segment that is stored at the Unix time `now`.
    #[must_use]
    pub(crate) const fn from(self, now: u64) -> Retention {
        match self {
            Self::Keep => Retention::Keep,
            Self::Expire(seconds) => Retention::Until(now.saturating_add(seconds)),
            Self::Lock(seconds) => Retention::Locked(now.saturating_add(seconds)),
        }
    }
}

/// A request to upload a sealed segment.
#[derive(Clone)]
pub struct SegmentUpload {
    /// An id that the caller chooses and gets back with the result.
    pub token: u64,
    /// The group that the entries belong to.
    pub group: u64,
    /// Index of the first entry.
    pub first: u64,
    /// Index of the last entry.
    pub last: u64,
    /// The bytes of the sealed segment.
    pub file: File,
}

/// The confirmation that a segment is in the store, has been verified and is referenced by the
/// manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The lowest index from which the store has all entries up to the segment's last index.
    pub since: u64,
    /// The stored segment: either the file that was offered, or an existing one that overlaps it.
    pub segment: Segment,
    /// The number of a manifest that references the segment.
    pub number: u64,
}

struct RunningOffload {
    token: u64,
    group: u64,
    workflow: Workflow<Result<Receipt, JobError>>,
}

/// The token and the result of a finished upload.
pub type Ending = (u64, Result<Receipt, JobError>);

/// The uploads in progress, the `Tier` that runs their jobs, and the cache of manifests.
pub struct Offloads<S> {
    tier: Tier<S>,
    policy: Policy,
    grace: u64,
    running: Vec<RunningOffload>,
    known: StoreState,
    /// For each group, the index up to which the stored log is known to match the caller's log.
    trusted: BTreeMap<u64, u64>,
    ended: VecDeque<Ending>,
    /// Finished jobs of the tier that belong to other users, such as lookups and maintenance.
    others: VecDeque<crate::tier::Ending>,
}

impl<S: ObjectStore> Offloads<S> {
    /// Creates the offloader on this tier. `Offloads::next_other` returns the results of jobs
    /// that others start on the tier.
    #[must_use]
    pub fn new(tier: Tier<S>, policy: Policy) -> Self {
        Self {
            tier,
            policy,
            grace: GRACE,
            running: Vec::new(),
            known: StoreState::default(),
            trusted: BTreeMap::new(),
            ended: VecDeque::new(),
            others: VecDeque::new(),
        }
    }

    /// Replaces the default [`GRACE`], in seconds. A multipart upload that nobody continues for
    /// this long is aborted.
    #[must_use]
    pub(crate) const fn with_grace(mut self, grace: u64) -> Self {
        self.grace = grace;
        self
    }

    /// Continues the multipart uploads of an earlier process.
    #[must_use]
    pub fn with_resumes(mut self, resumes: impl IntoIterator<Item = (Segment, Resume)>) -> Self {
        self.known.unfinished = Unfinished::of(resumes);
        self
    }

    /// Returns the unfinished multipart uploads if they changed since the last call. The caller
    /// should persist them for the next process.
    pub fn changed_resumes(&mut self) -> Option<&BTreeMap<Segment, Resume>> {
        self.known.unfinished.changed()
    }

    /// Returns the number of abandoned multipart uploads that this process has aborted.
    #[must_use]
    pub(crate) const fn uploads_given_up(&self) -> u64 {
        self.known.unfinished.given_up()
    }

    /// Runs a workflow on the tier until it waits or ends. `second` is the Unix time.
    pub(crate) fn poll<T>(&mut self, workflow: &Workflow<T>, second: u64) -> Poll<T> {
        workflow.poll(&mut self.tier.jobs, &mut self.known, second)
    }

    /// Records the progress of a workflow's multipart upload, so that it can continue after a
    /// restart.
    pub(crate) fn note_upload(&mut self, scope: &Scope, second: u64) {
        if let Some((segment, resume)) = scope.lock().job.and_then(|id| self.tier.resume_of(id)) {
            self.known.unfinished.note(segment, resume, second);
        }
    }

    /// Declares that the group's stored log matches the caller's log up to the index `last`.
    ///
    /// The caller's own uploads advance that index. After this call, an upload never replaces an intact segment. It
    /// fails with [`ManifestError::Overlap`] if another writer has stored entries beyond that index.
    pub fn trust_upto(&mut self, group: u64, last: u64) {
        self.trusted.insert(group, last);
    }

    /// Starts to upload a file. `next_ended` later returns the result.
    ///
    /// # Errors
    /// Returns the request if the maximum number of uploads is in progress.
    pub fn offer(&mut self, segment_upload: SegmentUpload) -> Result<(), SegmentUpload> {
        if self.running.len() >= UPLOADS_MAX {
            return Err(segment_upload);
        }
        let (token, group) = (segment_upload.token, segment_upload.group);
        let workflow = Workflow::new(|scope| {
            let offload = Offload {
                scope,
                upload: segment_upload,
                policy: self.policy,
                manifest: self.known.manifest(group),
                trusted: self.trusted.get(&group).copied(),
                races: 0,
            };
            offload.run()
        });
        self.running.push(RunningOffload {
            token,
            group,
            workflow,
        });
        Ok(())
    }

    /// Advances all uploads and the tier (see [`Tier::turn`]). `second` is the Unix time. A new
    /// file is hashed in one step, regardless of `budget`.
    pub fn turn(
        &mut self,
        now_ns: u64,
        second: u64,
        budget: usize,
        random: &mut dyn FnMut() -> u64,
    ) {
        self.advance(second);
        self.tier.turn(now_ns, budget, random);
        while let Some(ending) = self.tier.next_finished() {
            if !self.known.unfinished.ended(ending.0, &ending.1, second) {
                let mut running = self.running.iter();
                let other = running.try_fold(ending, |ending, one| one.workflow.deliver(ending));
                self.others.extend(other);
            }
        }
        self.advance(second);
        let scopes = Vec::from_iter(self.running.iter().map(|one| one.workflow.scope.clone()));
        for scope in &scopes {
            self.note_upload(scope, second);
        }
        let is_used = |segment: &Segment| {
            scopes
                .iter()
                .any(|one| one.lock().uploading == Some(*segment))
        };
        (self.known.unfinished).go_on(&mut self.tier, second, self.grace, is_used);
    }

    fn advance(&mut self, second: u64) {
        self.running.retain(|one| {
            let progress = one
                .workflow
                .poll(&mut self.tier.jobs, &mut self.known, second);
            let Poll::Ready(result) = progress else {
                return true;
            };
            if let (Some(trusted), Ok(receipt)) = (self.trusted.get_mut(&one.group), &result) {
                *trusted = receipt.segment.last.max(*trusted);
            }
            self.ended.push_back((one.token, result));
            false
        });
    }

    /// Returns the group's cached manifest. It may be out of date, and may lack the segments that are
    /// listed in pages which were not read.
    #[must_use]
    pub fn known(&self, group: u64) -> Option<&Manifest> {
        self.known.manifests.get(&group)
    }

    /// Returns the next finished job that does not belong to an upload.
    pub(crate) fn next_other(&mut self) -> Option<crate::tier::Ending> {
        self.others.pop_front()
    }

    /// Caches a manifest, unless a newer one of its group is cached.
    pub fn remember(&mut self, manifest: Manifest) {
        self.known.remember(manifest);
    }

    /// Returns the token and the result of the next finished upload.
    pub fn next_ended(&mut self) -> Option<Ending> {
        self.ended.pop_front()
    }

    /// Returns whether nothing is in progress and all results have been collected.
    #[must_use]
    pub(crate) fn is_idle(&self) -> bool {
        let nothing_moves = self.running.is_empty() && self.known.unfinished.is_idle();
        nothing_moves && self.ended.is_empty() && self.others.is_empty()
    }

    /// Returns the tier, for access to its counters and its store.
    pub const fn tier(&mut self) -> &mut Tier<S> {
        &mut self.tier
    }
}

/// The workflow that stores one file.
struct Offload {
    scope: Scope,
    upload: SegmentUpload,
    policy: Policy,
    manifest: Manifest,
    /// See [`Offloads::trust_upto`].
    trusted: Option<u64>,
    /// The number of times that the upload has restarted because another writer was faster or the existing object was
    /// damaged.
    races: u32,
}

impl Offload {
    async fn run(mut self) -> Result<Receipt, JobError> {
        let stored = loop {
            match self.attempt().await.transpose() {
                Some(result) => break result,
                None if self.races >= RACES_MAX => break Err(JobError::Confused),
                None => self.races += 1,
            }
        };
        let receipt = stored.map(|segment| Receipt {
            since: self.manifest.unbroken_before(segment.first),
            segment,
            number: self.manifest.number,
        });
        self.scope.lock().known.remember(self.manifest);
        receipt
    }

    /// Makes one attempt to store the file, and returns a verified segment of the manifest that overlaps the file.
    ///
    /// Returns `None` if another writer has published first, or a sweep has marked the object for deletion.
    async fn attempt(&mut self) -> Result<Option<Segment>, JobError> {
        self.publish(Change::Read, None).await?;
        self.check_trust()?;
        let (first, last) = (self.upload.first, self.upload.last);
        let overlapping = Vec::from_iter(self.manifest.overlapping(first, last));
        for &existing in &overlapping {
            match self.scope.download(existing, Depth::Verify).await {
                Err(error) if error.is_loss() => {}
                result => return result.map(|_| Some(existing)),
            }
        }
        let (file, lost) = (self.segment(), overlapping.first());
        let taken = lost.filter(|lost| lost.is_same_file(&file));
        let mut segment = self.manifest.free_name(file, taken.map(|lost| lost.copy));
        let lost_in = lost.map(|_| self.manifest.number);
        let retention = loop {
            let (file, policy) = (self.upload.file.clone(), self.policy);
            match self
                .scope
                .upload(segment, file, |now| policy.from(now))
                .await
            {
                Ok(retention) => break retention,
                // An existing object under this name is damaged.
                Err(JobError::Object { .. }) if self.races < RACES_MAX => {
                    self.races += 1;
                    segment = self.manifest.free_name(segment, Some(segment.copy));
                }
                // A sweep deleted the object before it was read back.
                Err(JobError::Store(StoreError::NotFound)) if self.races == 0 => return Ok(None),
                Err(error) => return Err(error),
            }
        };
        match self.publish(stored(segment, retention), lost_in).await {
            Ok(()) => Ok(self.manifest.names(&segment).then_some(segment)),
            Err(JobError::Manifest {
                error: ManifestError::Overlap { .. } | ManifestError::Swept,
                ..
            }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn publish(&mut self, change: Change, lost_in: Option<u64>) -> Result<(), JobError> {
        let bounds = Bounds {
            replaces: self.trusted.is_none(),
            lost_in,
            ..Bounds::NONE
        };
        let start = |context: &mut Context| {
            let wanted = Wanted::Range(self.upload.first, self.upload.last);
            (context.jobs).publish(change.clone(), self.manifest.clone(), wanted, bounds)
        };
        self.manifest = self.scope.manifest(start).await?;
        Ok(())
    }

    /// Fails if the manifest has entries beyond `trusted`, the index up to which the stored log is
    /// known to match the caller's. Another writer must have stored them.
    fn check_trust(&self) -> Result<(), JobError> {
        let last = self.manifest.last_index();
        if let Some(trusted) = self.trusted.filter(|trusted| *trusted < last) {
            let name = name::edit(self.manifest.group, self.manifest.number);
            let first = trusted + 1;
            let error = ManifestError::Overlap { first, last };
            return Err(JobError::Manifest { name, error });
        }
        Ok(())
    }

    fn segment(&self) -> Segment {
        let file = (*self.upload.file).as_ref();
        Segment {
            group: self.upload.group,
            first: self.upload.first,
            last: self.upload.last,
            bytes: file.len() as u64,
            hash: ContentHash::of(file),
            copy: 0,
        }
    }
}
