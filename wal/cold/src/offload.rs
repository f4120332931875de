//! Offloading, which uploads a sealed segment, verifies it, adds it to the group's manifest and
//! only then returns a receipt.
//!
//! ```text
//! read the manifest
//!   ├─ no segment overlaps the file -> upload -> read back -> publish -> receipt
//!   └─ a segment overlaps the file -> read that segment back -> receipt for that segment
//!        └─ it is the same file, but lost or damaged -> upload it as another copy
//! ```
//!
//! - Entries that the manifest already has are not stored again in another range. The caller gets a
//!   receipt for the existing, verified segment, and seals the remaining entries again.
//! - After a crash at any step, a new upload finds the earlier work, because names are derived from
//!   content.
//! - A receipt says how far back the manifest reaches without a gap.
//! - If a sweep releases an object before it is referenced, the file is stored again under a new
//!   name.

use std::collections::{BTreeMap, VecDeque};

use crate::jobs::JobError;
use crate::jobs::publish::{Bounds, Change, Wanted};
use crate::jobs::upload::{File, Resume};
use crate::manifest::{Manifest, ManifestError, Retention};
use crate::name::{self, ContentHash, Segment};
use crate::store::{ObjectStore, StoreError};
use crate::tier::{Finished, JobId, Tier, TierBusy, stored};
use crate::unfinished::Unfinished;

/// The maximum number of manifests that are cached to save reads.
const KNOWN_MAX: usize = 1_024;

/// The number of races with other writers that an upload may lose before it fails.
const RACES_MAX: u32 = 8;

/// The default grace period in seconds (one day): a sweep deletes only unreferenced objects that
/// are older.
pub const GRACE: u64 = 86_400;

/// The maximum number of uploads in progress.
pub const UPLOADS_MAX: usize = 16;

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
    pub const fn from(self, now: u64) -> Retention {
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

enum UploadStage {
    Read,
    Verify(Segment),
    Upload(Segment),
    Publish(Segment),
}

struct Moving {
    segment_upload: SegmentUpload,
    manifest: Manifest,
    stage: UploadStage,
    job: Option<JobId>,
    /// The number of restarts, because another writer was faster or the existing object was
    /// damaged.
    races: u32,
    /// The retention, counted from the start of the upload. The store's lock and the manifest get
    /// the same end.
    retention: Retention,
    /// See [`Offloads::trust_upto`].
    trusted: Option<u64>,
}

/// The token and the result of a finished upload.
pub type Ending = (u64, Result<Receipt, JobError>);

/// The uploads in progress on one tier, and the cache of manifests.
pub struct Offloads<S> {
    tier: Tier<S>,
    policy: Policy,
    grace: u64,
    moving: Vec<Moving>,
    known: BTreeMap<u64, Manifest>,
    /// For each group, the index up to which the stored log is known to be the caller's own.
    trusted: BTreeMap<u64, u64>,
    ended: VecDeque<Ending>,
    /// Finished jobs of the tier that belong to other users, such as lookups and chores.
    others: VecDeque<crate::tier::Ending>,
    /// The multipart uploads that are in progress or that an earlier process left unfinished.
    unfinished: Unfinished,
}

impl<S: ObjectStore> Offloads<S> {
    /// Creates the offloader on this tier. [`Offloads::next_other`] returns the results of jobs
    /// that others start on the tier.
    #[must_use]
    pub fn new(tier: Tier<S>, policy: Policy) -> Self {
        Self {
            tier,
            policy,
            grace: GRACE,
            moving: Vec::new(),
            known: BTreeMap::new(),
            trusted: BTreeMap::new(),
            ended: VecDeque::new(),
            others: VecDeque::new(),
            unfinished: Unfinished::default(),
        }
    }

    /// Replaces the default [`GRACE`], in seconds. A multipart upload that nobody continues for
    /// this long is aborted.
    #[must_use]
    pub const fn with_grace(mut self, grace: u64) -> Self {
        self.grace = grace;
        self
    }

    /// Continues the multipart uploads of an earlier process.
    #[must_use]
    pub fn with_resumes(mut self, resumes: impl IntoIterator<Item = (Segment, Resume)>) -> Self {
        self.unfinished = Unfinished::of(resumes);
        self
    }

    /// Returns the unfinished multipart uploads if they changed since the last call. The caller
    /// should persist them for the next process.
    pub fn changed_resumes(&mut self) -> Option<&BTreeMap<Segment, Resume>> {
        self.unfinished.changed()
    }

    /// Returns the number of abandoned multipart uploads that this process has aborted.
    #[must_use]
    pub const fn uploads_given_up(&self) -> u64 {
        self.unfinished.given_up()
    }

    /// Returns the state of this segment's unfinished multipart upload, if there is one.
    pub(crate) fn resume_of(&self, segment: &Segment) -> Option<Resume> {
        self.unfinished.get(segment).cloned()
    }

    /// Records the progress of an upload that another user of the tier started, so that it can
    /// continue after a restart.
    pub(crate) fn note_upload(&mut self, id: JobId, second: u64) {
        if let Some((segment, resume)) = self.tier.resume_of(id) {
            self.unfinished.note(segment, resume, second);
        }
    }

    /// Records that an upload by another user of the tier is complete.
    pub(crate) fn note_stored(&mut self, segment: &Segment) {
        self.unfinished.stored(segment);
    }

    /// Declares that the group's stored log is the caller's own as far as the index `last`. The
    /// caller's uploads advance that index. From now on an upload replaces no other segment, and
    /// fails with [`ManifestError::Overlap`] if somebody else has stored later entries.
    pub fn trust_upto(&mut self, group: u64, last: u64) {
        self.trusted.insert(group, last);
    }

    /// Starts to upload a file. `next_ended` later returns the result.
    ///
    /// # Errors
    /// Returns the request if the maximum number of uploads is in progress.
    pub fn offer(&mut self, segment_upload: SegmentUpload) -> Result<(), SegmentUpload> {
        if self.moving.len() >= UPLOADS_MAX {
            return Err(segment_upload);
        }
        let known = self.known.get(&segment_upload.group).cloned();
        self.moving.push(Moving {
            manifest: known.unwrap_or_else(|| Manifest::empty(segment_upload.group)),
            trusted: self.trusted.get(&segment_upload.group).copied(),
            segment_upload,
            stage: UploadStage::Read,
            job: None,
            races: 0,
            retention: Retention::Keep,
        });
        Ok(())
    }

    /// Advances all uploads and the tier (see [`Tier::turn`]). `second` is the Unix time. A new
    /// file is hashed in one step, regardless of `budget`.
    pub fn turn(&mut self, now_ns: u64, second: u64, budget: usize, dice: &mut dyn FnMut() -> u64) {
        self.begin(second);
        self.tier.turn(now_ns, budget, dice);
        while let Some((id, result)) = self.tier.next_finished() {
            if self.unfinished.ended(id, &result, second) {
                continue;
            }
            let Some(nth) = self.moving.iter().position(|one| one.job == Some(id)) else {
                self.others.push_back((id, result));
                continue;
            };
            let moving = &mut self.moving[nth];
            moving.job = None;
            if let Ok(Finished::Uploaded(segment)) = &result {
                self.unfinished.stored(segment);
            }
            let end = moving.ended(result);
            if let Some(end) = end {
                let moving = self.moving.swap_remove(nth);
                let trusted = self.trusted.get_mut(&moving.segment_upload.group);
                if let (Some(trusted), Ok(receipt)) = (trusted, &end) {
                    *trusted = receipt.segment.last.max(*trusted);
                }
                self.ended.push_back((moving.segment_upload.token, end));
                self.remember(moving.manifest);
            }
        }
        self.note_resumes(second);
        self.begin(second);
        let moving = &self.moving;
        let is_used = |segment: &Segment| moving.iter().any(|one| one.uploads(segment));
        self.unfinished
            .go_on(&mut self.tier, second, self.grace, is_used);
    }

    fn begin(&mut self, second: u64) {
        let retention = self.policy.from(second);
        for moving in &mut self.moving {
            moving.begin(&mut self.tier, retention, second, &self.unfinished);
        }
    }

    /// Records the progress of the running multipart uploads.
    fn note_resumes(&mut self, second: u64) {
        for moving in &self.moving {
            if let Some((segment, resume)) = moving.job.and_then(|id| self.tier.resume_of(id)) {
                self.unfinished.note(segment, resume, second);
            }
        }
    }

    /// Returns whether an upload of this group is in progress.
    #[must_use]
    pub fn is_moving(&self, group: u64) -> bool {
        self.moving
            .iter()
            .any(|moving| moving.segment_upload.group == group)
    }

    /// Returns the group's cached manifest, which may be out of date and may lack the segments in
    /// pages.
    #[must_use]
    pub fn known(&self, group: u64) -> Option<&Manifest> {
        self.known.get(&group)
    }

    /// Returns the tier together with the group's cached manifest.
    pub fn tier_and_known(&mut self, group: u64) -> (&mut Tier<S>, Option<&Manifest>) {
        (&mut self.tier, self.known.get(&group))
    }

    /// Drops the group's cached manifest, so that the next use reads it again.
    pub fn forget(&mut self, group: u64) {
        self.known.remove(&group);
    }

    /// Returns the next finished job that another user of the tier started.
    pub fn next_other(&mut self) -> Option<crate::tier::Ending> {
        self.others.pop_front()
    }

    /// Caches a manifest, unless a newer one of its group is cached.
    pub fn remember(&mut self, manifest: Manifest) {
        if self.known.len() >= KNOWN_MAX && !self.known.contains_key(&manifest.group) {
            self.known.pop_first();
        }
        let known = self.known.get(&manifest.group);
        if known.is_none_or(|known| known.number <= manifest.number) {
            self.known.insert(manifest.group, manifest);
        }
    }

    /// Returns the token and the result of the next finished upload.
    pub fn next_ended(&mut self) -> Option<Ending> {
        self.ended.pop_front()
    }

    /// Returns whether nothing is in progress and all results have been collected.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        let nothing_moves = self.moving.is_empty() && self.unfinished.is_idle();
        nothing_moves && self.ended.is_empty() && self.others.is_empty()
    }

    /// Returns the tier, for access to its counters and its store.
    pub const fn tier(&mut self) -> &mut Tier<S> {
        &mut self.tier
    }
}

impl Moving {
    /// Starts the job for the current stage, unless one is running or the tier is busy.
    fn begin<S: ObjectStore>(
        &mut self,
        tier: &mut Tier<S>,
        retention: Retention,
        second: u64,
        unfinished: &Unfinished,
    ) {
        if self.job.is_some() {
            return;
        }
        let known = self.manifest.clone();
        let indexes = self.segment_upload.first..=self.segment_upload.last;
        let begun: Result<JobId, TierBusy> = match &self.stage {
            UploadStage::Read => tier.publish_around(Change::Read, known, indexes),
            UploadStage::Verify(segment) => tier.verify(*segment),
            UploadStage::Upload(segment) => {
                self.retention = retention;
                let (file, resume) = (
                    self.segment_upload.file.clone(),
                    unfinished.get(segment).cloned(),
                );
                tier.upload_locked(*segment, file, resume, retention.locked_at(second))
            }
            UploadStage::Publish(segment) => {
                let bounds = Bounds {
                    replaces: self.trusted.is_none(),
                    ..Bounds::NONE
                };
                let wanted = Wanted::Range(segment.first, segment.last);
                tier.publish_within(stored(*segment, self.retention), known, wanted, bounds)
            }
        };
        self.job = begun.ok();
    }

    /// Returns whether this upload is at the stage of uploading exactly this segment.
    fn uploads(&self, segment: &Segment) -> bool {
        matches!(&self.stage, UploadStage::Upload(one) if one == segment)
    }

    /// Handles the result of the current job. Returns the upload's result if the upload is
    /// finished.
    fn ended(&mut self, result: Result<Finished, JobError>) -> Option<Result<Receipt, JobError>> {
        match (&self.stage, result) {
            (UploadStage::Read, Ok(Finished::Published(manifest))) => {
                self.manifest = manifest;
                if let Err(error) = self.decide() {
                    return Some(Err(error));
                }
            }
            (UploadStage::Verify(asked), Ok(Finished::Verified(segment))) if segment == *asked => {
                return Some(Ok(self.receipt(segment)));
            }
            // The referenced object is lost or corrupt. We have the same file, so store it as
            // another copy.
            (
                UploadStage::Verify(asked),
                Err(JobError::Store(StoreError::NotFound) | JobError::Object { .. }),
            ) if asked.is_same_file(&self.segment()) => {
                self.stage = UploadStage::Upload(self.manifest.free_name(*asked, Some(asked.copy)));
            }
            // An existing object under this name is damaged.
            (UploadStage::Upload(asked), Err(JobError::Object { .. }))
                if self.races < RACES_MAX =>
            {
                self.races += 1;
                self.stage = UploadStage::Upload(self.manifest.free_name(*asked, Some(asked.copy)));
            }
            // A sweep deleted the object before it was read back.
            (UploadStage::Upload(_), Err(JobError::Store(StoreError::NotFound)))
                if self.races == 0 =>
            {
                return self.came_second();
            }
            (UploadStage::Upload(asked), Ok(Finished::Uploaded(segment))) if segment == *asked => {
                self.stage = UploadStage::Publish(segment);
            }
            (UploadStage::Publish(segment), Ok(Finished::Published(manifest))) => {
                let segment = *segment;
                self.manifest = manifest;
                if self.manifest.names(&segment) {
                    return Some(Ok(self.receipt(segment)));
                }
                return self.came_second();
            }
            (
                UploadStage::Publish(_),
                Err(JobError::Manifest {
                    error: ManifestError::Overlap { .. } | ManifestError::Swept,
                    ..
                }),
            ) => return self.came_second(),
            (_, Err(error)) => return Some(Err(error)),
            (_, Ok(_)) => return Some(Err(JobError::Confused)),
        }
        None
    }

    /// Restarts from reading the manifest, after another writer published first or a sweep released
    /// the object. Fails after too many restarts.
    fn came_second(&mut self) -> Option<Result<Receipt, JobError>> {
        self.races += 1;
        self.stage = UploadStage::Read;
        (self.races > RACES_MAX).then_some(Err(JobError::Confused))
    }

    /// Chooses the next stage from the freshly read manifest: verify a segment that overlaps the
    /// file, or else upload the file.
    fn decide(&mut self) -> Result<(), JobError> {
        let last = self.manifest.last_index();
        if let Some(trusted) = self.trusted.filter(|trusted| *trusted < last) {
            let name = name::edit(self.manifest.group, self.manifest.number);
            let first = trusted + 1;
            let error = ManifestError::Overlap { first, last };
            return Err(JobError::Manifest { name, error });
        }
        let (first, last) = (self.segment_upload.first, self.segment_upload.last);
        let mut segments = self.manifest.segments().iter().map(|one| one.segment);
        let overlapping = segments.find(|one| one.first <= last && first <= one.last);
        self.stage = overlapping.map_or_else(
            || UploadStage::Upload(self.manifest.free_name(self.segment(), None)),
            UploadStage::Verify,
        );
        Ok(())
    }

    fn segment(&self) -> Segment {
        let file = (*self.segment_upload.file).as_ref();
        Segment {
            group: self.segment_upload.group,
            first: self.segment_upload.first,
            last: self.segment_upload.last,
            bytes: file.len() as u64,
            hash: ContentHash::of(file),
            copy: 0,
        }
    }

    fn receipt(&self, segment: Segment) -> Receipt {
        Receipt {
            since: self.manifest.unbroken_before(segment.first),
            segment,
            number: self.manifest.number,
        }
    }
}
