//! The sweep, which is the garbage collection of a group's objects.
//!
//! It deletes the objects of expired and merged segments, uploads that were never referenced, and
//! old snapshots of the manifest.
//!
//! ```text
//! read the manifest -> no later edits? -> list -> an edit releases unreferenced objects -> delete them
//! ```
//!
//! - An object is deleted only after an edit has released it. A writer that is about to reference
//!   the object reads that edit first, and then stores its file under another name. If the writer
//!   was first, the sweep sees its reference. Safety therefore never depends on clocks.
//! - The grace period only spares uploads in progress and readers of an older manifest.
//! - If the manifest is absent or lacks edits, the references are unknown and nothing is deleted.
//! - If the store refuses to delete an object, the sweep counts it and continues.

use std::collections::BTreeSet;

use super::publish::{Change, Publish};
use super::{Job, JobError, Step};
use crate::limits::REFUSALS_MAX;
use crate::manifest::{Manifest, ManifestError, SNAPSHOT_EVERY};
use crate::name;
use crate::store::{Listed, Outcome, StoreError, Task};

/// The result of a sweep.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Swept {
    /// The number of objects that the manifest references.
    pub named: u64,
    /// The number of segment objects that were deleted.
    pub deleted: u64,
    /// The number of unreferenced objects that are younger than the grace period.
    pub young: u64,
    /// The number of unreferenced objects that the store refused to delete.
    pub locked: u64,
    /// The number of old manifest snapshots that were deleted.
    pub snapshots: u64,
}

enum SweepState {
    Manifest(Box<Publish>),
    /// Lists the edits after the newest known one, to detect a gap in their numbers.
    Behind,
    List,
    /// An edit releases the objects to be deleted.
    GiveUp(Box<Publish>),
    Delete,
    Failed(JobError),
}

/// The job that sweeps one group.
pub struct Sweep {
    group: u64,
    /// The Unix time before which an object must have been written to be deleted.
    before: u64,
    manifest: Manifest,
    /// True once the segments are swept and the manifest's snapshots are being swept.
    at_snapshots: bool,
    /// The name of the oldest snapshot that is kept.
    oldest_snapshot: String,
    after: String,
    more: bool,
    doomed: BTreeSet<String>,
    /// Objects that the store refused to delete.
    refused: BTreeSet<String>,
    swept: Swept,
    state: SweepState,
}

impl Sweep {
    /// Creates the job for a sweep at the Unix time `now`. Objects that were written in the last
    /// `grace` seconds, by the store's clock, are kept.
    #[must_use]
    pub fn new(group: u64, now: u64, grace: u64) -> Self {
        Self {
            group,
            before: now.saturating_sub(grace),
            manifest: Manifest::empty(group),
            at_snapshots: false,
            oldest_snapshot: String::new(),
            after: String::new(),
            more: true,
            doomed: BTreeSet::new(),
            refused: BTreeSet::new(),
            swept: Swept::default(),
            state: SweepState::Manifest(Box::new(Publish::new(
                Change::Read,
                Manifest::empty(group),
            ))),
        }
    }

    /// Adopts a manifest that was just read or changed, and keeps its two newest snapshots from
    /// deletion.
    fn read(&mut self, manifest: Manifest) {
        let newest = manifest.number - manifest.number % SNAPSHOT_EVERY;
        let oldest = newest.saturating_sub(SNAPSHOT_EVERY);
        self.oldest_snapshot = name::snapshot(self.group, oldest);
        self.manifest = manifest;
    }

    /// Handles the listing of edits after the newest known one. If the next edit exists, the
    /// manifest is read again. A gap means that edits and their references are lost, so the sweep
    /// fails.
    fn behind(&mut self, listed: &[Listed]) {
        let number = |object: &Listed| name::number_of_edit(self.group, &object.name);
        let next = self.manifest.number + 1;
        self.state = match listed.iter().find_map(number) {
            None => SweepState::List,
            Some(number) if number == next => {
                SweepState::Manifest(Box::new(Publish::new(Change::Read, self.manifest.clone())))
            }
            Some(_) => SweepState::Failed(JobError::Manifest {
                name: name::edit(self.group, next),
                error: ManifestError::Missing,
            }),
        };
    }

    fn listed(&mut self, listed: &[Listed], more: bool) {
        self.more = more && !listed.is_empty();
        for object in listed {
            let (is_young, name) = (object.written >= self.before, &object.name);
            let is_doomed = if self.at_snapshots {
                !is_young && *name < self.oldest_snapshot
            } else {
                let is_named = self.manifest.names_object(name);
                self.swept.named += u64::from(is_named);
                self.swept.young += u64::from(is_young && !is_named);
                // An object whose name has another form is not ours and is never deleted.
                !is_named && !is_young && name::last_of(self.group, name).is_some()
            };
            if is_doomed {
                self.doomed.insert(name.clone());
            }
            self.after.clone_from(name);
        }
        if !self.doomed.is_empty() && !self.at_snapshots {
            // Refused objects are listed in the edit again, so that the next sweep needs no new
            // edit for them.
            let objects = self.doomed.union(&self.refused).cloned().collect();
            let publish = Publish::new(Change::Sweep(objects), self.manifest.clone());
            self.state = SweepState::GiveUp(Box::new(publish));
        }
    }

    /// Handles the edit that released objects. Objects that were referenced in the meantime are not
    /// deleted.
    fn given_up(&mut self, manifest: Manifest) {
        let goes = |object: &String| manifest.has_swept(object) && !manifest.names_object(object);
        self.doomed.retain(goes);
        self.read(manifest);
        self.state = SweepState::Delete;
    }

    fn deleted(&mut self, is_refused: bool) {
        let Some(object) = self.doomed.pop_first() else {
            return;
        };
        if self.at_snapshots {
            self.swept.snapshots += u64::from(!is_refused);
        } else {
            self.swept.deleted += u64::from(!is_refused);
            self.swept.locked += u64::from(is_refused);
        }
        if is_refused {
            self.refused.insert(object);
        }
        // So many refusals mean that the credentials may not delete or that everything is locked,
        // so stop.
        if self.refused.len() >= REFUSALS_MAX {
            self.doomed.clear();
            (self.at_snapshots, self.more) = (true, false);
        }
    }

    /// Advances the nested manifest job, if one is running. Returns `None` if the sweep itself can
    /// continue.
    fn publish(&mut self, budget: usize) -> Option<Step<Swept>> {
        let (SweepState::Manifest(publish) | SweepState::GiveUp(publish)) = &mut self.state else {
            return None;
        };
        let manifest = match publish.step(budget) {
            Step::Done(manifest) => manifest,
            Step::Ask(task) => return Some(Step::Ask(task)),
            Step::Again => return Some(Step::Again),
            Step::Failed(error) => return Some(Step::Failed(error)),
        };
        if matches!(self.state, SweepState::GiveUp(_)) {
            self.given_up(manifest);
        } else if manifest.number == 0 {
            return Some(Step::Done(self.swept));
        } else {
            self.read(manifest);
            self.state = SweepState::Behind;
        }
        None
    }
}

impl Job for Sweep {
    type Output = Swept;

    fn step(&mut self, budget: usize) -> Step<Swept> {
        if let Some(step) = self.publish(budget) {
            return step;
        }
        if let SweepState::Failed(error) = &self.state {
            return Step::Failed(error.clone());
        }
        if matches!(self.state, SweepState::Behind) {
            return Step::Ask(Task::List {
                prefix: name::edits_of(self.group),
                after: name::edit(self.group, self.manifest.number),
            });
        }
        if let Some(name) = self.doomed.first() {
            self.state = SweepState::Delete;
            return Step::Ask(Task::Delete { name: name.clone() });
        }
        if !self.more && !self.at_snapshots {
            (self.at_snapshots, self.more) = (true, true);
            self.after.clear();
        }
        if self.more {
            self.state = SweepState::List;
            let prefix = if self.at_snapshots {
                name::snapshots_of(self.group)
            } else {
                name::segments_of(self.group)
            };
            return Step::Ask(Task::List {
                prefix,
                after: self.after.clone(),
            });
        }
        Step::Done(self.swept)
    }

    fn ended(&mut self, result: Result<Outcome, StoreError>) {
        match (&mut self.state, result) {
            (SweepState::Manifest(publish) | SweepState::GiveUp(publish), result) => {
                publish.ended(result)
            }
            (SweepState::Behind, Ok(Outcome::Listed(listed, _))) => self.behind(&listed),
            (SweepState::List, Ok(Outcome::Listed(listed, more))) => self.listed(&listed, more),
            (SweepState::Delete, Ok(Outcome::Done)) => self.deleted(false),
            (SweepState::Delete, Err(error)) if !error.is_passing() => self.deleted(true),
            (_, Err(error)) => self.state = SweepState::Failed(error.into()),
            (_, Ok(_)) => self.state = SweepState::Failed(JobError::Confused),
        }
    }
}
