//! Tracks unfinished multipart uploads. An upload is continued if its file is submitted for upload again, and is
//! aborted otherwise.
//!
//! - A store keeps the parts of an upload, and charges for them, until the upload is completed or
//!   aborted.
//! - An upload is aborted if nobody has continued it for the grace period of garbage collection. If its file is
//!   submitted later, the file is uploaded from the start.
//! - An aborted upload is forgotten only when the store confirms the abort.
//! - If a process dies before it has recorded an upload, that upload remains in the store. A lifecycle rule of the
//!   bucket should remove such uploads, as docs/reference/buckets.md advises.

use std::collections::{BTreeMap, VecDeque};

use crate::jobs::JobError;
use crate::jobs::upload::Resume;
use crate::limits::RESUMES_MAX;
use crate::name::Segment;
use crate::store::ObjectStore;
use crate::tier::{Finished, JobId, Tier};

/// The known unfinished multipart uploads of one store.
#[derive(Default)]
pub(crate) struct Unfinished {
    resumes: BTreeMap<Segment, Resume>,
    /// The Unix time at which each upload was last continued. For uploads of an earlier process, it is the time at
    /// which this process first checked them.
    touched: BTreeMap<Segment, u64>,
    is_changed: bool,
    /// Superseded uploads, to be aborted.
    orphans: VecDeque<(Segment, String)>,
    giving_up: Option<(JobId, Segment, String)>,
    given_up: u64,
}

impl Unfinished {
    /// Creates the set from the uploads that an earlier process started.
    pub(crate) fn of(resumes: impl IntoIterator<Item = (Segment, Resume)>) -> Self {
        Self {
            resumes: resumes.into_iter().collect(),
            ..Self::default()
        }
    }

    pub(crate) fn get(&self, segment: &Segment) -> Option<&Resume> {
        self.resumes.get(segment)
    }

    /// Returns all unfinished uploads if they have changed since the last call.
    pub(crate) fn changed(&mut self) -> Option<&BTreeMap<Segment, Resume>> {
        std::mem::take(&mut self.is_changed).then_some(&self.resumes)
    }

    /// Records the progress of a running upload. If there are too many uploads, the stalest is
    /// queued to be aborted.
    pub(crate) fn note(&mut self, segment: Segment, resume: Resume, second: u64) {
        self.touched.insert(segment, second);
        let known = self.resumes.get(&segment);
        if known == Some(&resume) {
            return;
        }
        if let Some(known) = known.filter(|known| known.upload != resume.upload) {
            self.orphans.push_back((segment, known.upload.clone()));
        }
        self.resumes.insert(segment, resume);
        self.is_changed = true;
        while self.resumes.len() > RESUMES_MAX {
            let longest = |one: &&Segment| self.touched.get(one).copied().unwrap_or(0);
            let Some(oldest) = self.resumes.keys().min_by_key(longest).copied() else {
                break;
            };
            self.orphan(&oldest);
        }
        while self.orphans.len() > RESUMES_MAX {
            self.orphans.pop_front();
        }
    }

    fn orphan(&mut self, segment: &Segment) {
        self.touched.remove(segment);
        if let Some(resume) = self.resumes.remove(segment) {
            self.orphans.push_back((*segment, resume.upload));
            self.is_changed = true;
        }
    }

    /// Records that a file is stored. Unfinished uploads of the same file under other copy numbers are
    /// queued to be aborted.
    pub(crate) fn stored(&mut self, segment: &Segment) {
        self.is_changed |= self.resumes.remove(segment).is_some();
        self.touched.remove(segment);
        let same = |one: &&Segment| one.is_same_file(segment);
        let others: Vec<Segment> = self.resumes.keys().filter(same).copied().collect();
        others.iter().for_each(|other| self.orphan(other));
    }

    /// Aborts, one at a time, the uploads that nobody has continued for `grace` seconds. `is_used` reports whether an
    /// upload is currently in use.
    pub(crate) fn go_on<S: ObjectStore>(
        &mut self,
        tier: &mut Tier<S>,
        second: u64,
        grace: u64,
        is_used: impl Fn(&Segment) -> bool,
    ) {
        if self.giving_up.is_some() {
            return;
        }
        if self.orphans.is_empty() {
            for segment in self.resumes.keys() {
                let touched = self.touched.entry(*segment).or_insert(second);
                if is_used(segment) {
                    *touched = second;
                }
            }
            let is_due = |touched: u64| touched.saturating_add(grace) < second;
            let mut due = self.touched.iter().filter(|one| is_due(*one.1));
            if let Some(segment) = due.next().map(|one| *one.0) {
                // The upload stays in `resumes`, and so stays persisted, until the abort succeeds.
                let upload = self.resumes.get(&segment).map(|one| one.upload.clone());
                self.orphans.extend(upload.map(|upload| (segment, upload)));
            }
        }
        let Some((segment, upload)) = self.orphans.front() else {
            return;
        };
        // If too many jobs are running, the next call tries again.
        if let Ok(id) = tier.abort(*segment, upload.clone()) {
            self.giving_up = Some((id, *segment, upload.clone()));
            self.orphans.pop_front();
        }
    }

    /// Handles a finished job on the object store. Returns true if it was the job that aborts an upload.
    pub(crate) fn ended(
        &mut self,
        id: JobId,
        result: &Result<Finished, JobError>,
        second: u64,
    ) -> bool {
        let Some((_, segment, upload)) = self.giving_up.take_if(|one| one.0 == id) else {
            return false;
        };
        let is_known = self.resumes.get(&segment).map(|one| &one.upload) == Some(&upload);
        if result.is_ok() {
            self.given_up += 1;
            if is_known {
                self.resumes.remove(&segment);
                self.touched.remove(&segment);
                self.is_changed = true;
            }
        } else if is_known {
            // The abort failed, so try it again after another grace period.
            self.touched.insert(segment, second);
        }
        true
    }

    pub(crate) const fn is_idle(&self) -> bool {
        self.giving_up.is_none()
    }

    /// Returns the number of uploads that this process has aborted.
    pub(crate) const fn given_up(&self) -> u64 {
        self.given_up
    }
}
