//! Changes a group's manifest with optimistic concurrency control.
//!
//! The job finds the newest edit, reads the edits that it does not know yet, and writes its own
//! edit under the next number with a conditional create. If another writer was faster, it starts
//! again.
//!
//! - Edits are numbered without gaps and never deleted, so an exponential and then a binary search
//!   finds the newest. No listing is needed, and a writer that was paused cannot claim a used
//!   number.
//! - Snapshots only save reads. Each can be rebuilt from the edits.
//! - An object is complete and verified before an edit references it, and is deleted only after an
//!   edit has released it. So every referenced segment exists.
//! - A job that adds a segment reads every edit since its upload began and uses no snapshot,
//!   because one of those edits may have released the object.

use std::collections::BTreeSet;

use super::{Job, JobError, Step};
use crate::limits::MANIFEST_BYTES_MAX;
use crate::manifest::{Edit, Manifest, ManifestError, Retention, SNAPSHOT_EVERY, Stored};
use crate::name;
use crate::store::{Outcome, StoreError, Task};

/// A change to a group's manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Changes nothing, and only reads the newest manifest.
    Read,
    /// Adds a segment that has been uploaded and verified.
    Put(Stored),
    /// Removes the segments whose retention has ended at this Unix time.
    Expire(u64),
    /// Removes all segments that end at or below `upto`, except those that are still locked.
    Truncate {
        /// The highest log index that may be removed.
        upto: u64,
        /// The current Unix time in seconds.
        now: u64,
    },
    /// Releases the unreferenced objects among these, so that the caller may delete them.
    Sweep(BTreeSet<String>),
}

impl Change {
    /// Returns the edit that applies this change to the manifest, or `None` if nothing has to
    /// change.
    fn edit(&self, manifest: &Manifest) -> Option<Edit> {
        let gone = |goes: &dyn Fn(&Stored) -> bool| {
            let segments = manifest.segments().iter().filter(|stored| goes(stored));
            let gone: Vec<u64> = segments.map(|stored| stored.segment.first).collect();
            (!gone.is_empty()).then(|| manifest.edit(None, gone))
        };
        match self {
            Self::Read => None,
            Self::Put(stored) if manifest.covers(&stored.segment) => None,
            Self::Put(stored) => Some(manifest.edit(Some(*stored), Vec::new())),
            Self::Expire(now) => gone(&|stored| stored.is_over(*now)),
            Self::Truncate { upto, now } => gone(&|stored| {
                stored.segment.last <= *upto
                    && !matches!(stored.retention, Retention::Locked(end) if end >= *now)
            }),
            Self::Sweep(objects) => {
                let is_free = |object: &&String| !manifest.names_object(object);
                let free: BTreeSet<String> = objects.iter().filter(is_free).cloned().collect();
                let is_told = free.iter().all(|object| manifest.has_swept(object));
                (!is_told).then(|| manifest.sweep(free))
            }
        }
    }
}

#[derive(Debug)]
enum PublishState {
    /// Checks whether the edit this far beyond `newest` exists. The distance doubles until an edit
    /// is missing.
    Double(u64),
    /// Bisects the range from `newest` up to this number, which is known not to exist.
    Halve(u64),
    /// Reads the snapshot with this number instead of the edits before it.
    Snapshot(u64),
    /// Reads the next edit after the known manifest.
    Edit,
    /// Creates this edit under the next number. The second field is the manifest that results from
    /// it.
    Claim(Edit, Manifest),
    /// Saves a snapshot, so that later readers need fewer edits.
    Save(Manifest),
    Failed(JobError),
    Done(Manifest),
}

/// The job that changes one group's manifest. Its result is the newest manifest.
#[derive(Debug)]
pub struct Publish {
    change: Change,
    known: Manifest,
    /// The highest edit number that is known to exist.
    newest: u64,
    state: PublishState,
}

impl Publish {
    /// Creates the job for the group of `known`, which is any earlier state of the manifest or
    /// [`Manifest::empty`]. To add a segment, `known` must have been read before the segment's
    /// upload began.
    #[must_use]
    pub const fn new(change: Change, known: Manifest) -> Self {
        Self {
            change,
            newest: known.number,
            known,
            state: PublishState::Double(1),
        }
    }

    fn failed(&self, name: String, error: ManifestError) -> PublishState {
        PublishState::Failed(JobError::Manifest { name, error })
    }

    fn edit_name(&self, number: u64) -> String {
        name::edit(self.known.group, number)
    }

    /// Handles the result of a probe, and either continues the search or starts to read the edits.
    fn probed(&mut self, state: &PublishState, is_there: bool) -> PublishState {
        match (state, is_there) {
            (PublishState::Double(step), true) => {
                self.newest += step;
                PublishState::Double(step.saturating_mul(2))
            }
            (PublishState::Double(step), false) => self.halve(self.newest.saturating_add(*step)),
            (PublishState::Halve(above), true) => {
                self.newest = self.newest.midpoint(*above);
                self.halve(*above)
            }
            (PublishState::Halve(above), false) => self.halve(self.newest.midpoint(*above)),
            _ => PublishState::Failed(JobError::Confused),
        }
    }

    fn halve(&mut self, above: u64) -> PublishState {
        if above - self.newest > 1 {
            return PublishState::Halve(above);
        }
        self.snapshot(self.newest - self.newest % SNAPSHOT_EVERY)
    }

    /// Reads this snapshot if that saves reads and the change allows it, and otherwise reads edit
    /// by edit.
    fn snapshot(&mut self, number: u64) -> PublishState {
        let must_see_all = matches!(self.change, Change::Put(_));
        if number > self.known.number && !must_see_all {
            PublishState::Snapshot(number)
        } else {
            self.follow()
        }
    }

    /// Reads the next edit or, once the manifest is current, prepares the edit for the change.
    fn follow(&mut self) -> PublishState {
        if self.known.number < self.newest {
            return PublishState::Edit;
        }
        let Some(edit) = self.change.edit(&self.known) else {
            return PublishState::Done(self.known.clone());
        };
        let mut next = self.known.clone();
        match next.apply(&edit) {
            Ok(()) => PublishState::Claim(edit, next),
            Err(error) => self.failed(self.edit_name(edit.number), error),
        }
    }

    fn read_snapshot(&mut self, number: u64, bytes: &[u8]) -> PublishState {
        match Manifest::decode(bytes, self.known.group, number) {
            Ok(manifest) => {
                self.known = manifest;
                self.follow()
            }
            // A damaged snapshot is skipped in favour of an older one. Only an unknown version is
            // an error.
            Err(ManifestError::Version(version)) => self.failed(
                name::snapshot(self.known.group, number),
                ManifestError::Version(version),
            ),
            Err(_) => self.snapshot(number - SNAPSHOT_EVERY),
        }
    }

    fn read_edit(&mut self, bytes: &[u8]) -> PublishState {
        let number = self.known.number + 1;
        let read = Edit::decode(bytes, self.known.group, number).and_then(|edit| {
            let is_given_up = matches!(&self.change, Change::Put(stored)
                if edit.swept.contains(&stored.segment.object()));
            self.known.apply(&edit)?;
            if is_given_up {
                return Err(ManifestError::Swept);
            }
            Ok(())
        });
        match read {
            Ok(()) => self.follow(),
            Err(error) => self.failed(self.edit_name(number), error),
        }
    }
}

impl Job for Publish {
    type Output = Manifest;

    fn step(&mut self, _budget: usize) -> Step<Manifest> {
        let group = self.known.group;
        let head = |number| Task::Head {
            name: name::edit(group, number),
        };
        let read = |name| Task::Get {
            name,
            range: 0..MANIFEST_BYTES_MAX,
        };
        let task = match &self.state {
            PublishState::Double(step) => head(self.newest.saturating_add(*step)),
            PublishState::Halve(above) => head(self.newest.midpoint(*above)),
            PublishState::Snapshot(number) => read(name::snapshot(group, *number)),
            PublishState::Edit => read(name::edit(group, self.known.number + 1)),
            PublishState::Claim(edit, _) => Task::Create {
                name: name::edit(group, edit.number),
                pieces: vec![edit.encode().into()],
            },
            PublishState::Save(manifest) => Task::Create {
                name: name::snapshot(group, manifest.number),
                pieces: vec![manifest.encode().into()],
            },
            PublishState::Failed(error) => return Step::Failed(error.clone()),
            PublishState::Done(manifest) => return Step::Done(manifest.clone()),
        };
        Step::Ask(task)
    }

    fn ended(&mut self, result: Result<Outcome, StoreError>) {
        let state = std::mem::replace(&mut self.state, PublishState::Double(1));
        self.state = match (state, result) {
            (
                state @ (PublishState::Double(_) | PublishState::Halve(_)),
                Ok(Outcome::Length(..)),
            ) => self.probed(&state, true),
            (
                state @ (PublishState::Double(_) | PublishState::Halve(_)),
                Err(StoreError::NotFound),
            ) => self.probed(&state, false),
            (PublishState::Snapshot(number), Ok(Outcome::Bytes(bytes))) => {
                self.read_snapshot(number, &bytes)
            }
            (PublishState::Snapshot(number), Err(StoreError::NotFound)) => {
                self.snapshot(number - SNAPSHOT_EVERY)
            }
            (PublishState::Edit, Ok(Outcome::Bytes(bytes))) => self.read_edit(&bytes),
            // Either another writer was faster, or the response to our own create was lost. Reading
            // the edit shows which.
            (PublishState::Claim(edit, _), Err(StoreError::Exists)) => {
                self.newest = edit.number;
                PublishState::Double(1)
            }
            (PublishState::Claim(_, next), Ok(Outcome::Done)) => {
                if next.number.is_multiple_of(SNAPSHOT_EVERY) {
                    PublishState::Save(next)
                } else {
                    PublishState::Done(next)
                }
            }
            (PublishState::Save(next), _) => PublishState::Done(next),
            (_, Err(error)) => PublishState::Failed(error.into()),
            (_, Ok(_)) => PublishState::Failed(JobError::Confused),
        };
    }
}
