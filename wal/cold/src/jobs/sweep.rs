//! The sweep, which is the garbage collection of a group's objects.
//!
//! It deletes the objects of expired and merged segments, uploads that were never referenced, and
//! old snapshots and pages of the manifest.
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
//! - A *partial* sweep of a manifest with pages lists a bounded number of referenced objects. It
//!   makes three passes: from the start, where segments expire; from the oldest recent merge; and
//!   from a position that moves through the whole log, for everything else.

use std::collections::BTreeSet;

use super::prune::Prune;
use super::publish::{Change, Publish, Wanted, firsts_of};
use super::{Job, JobError, Step};
use crate::limits::{PASS_OBJECTS, REFUSALS_MAX};
use crate::manifest::{Manifest, ManifestError, PageSizes, SNAPSHOT_EVERY};
use crate::name::{self, ContentHash};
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
    /// The number of old snapshots and pages of the manifest that were deleted.
    pub snapshots: u64,
}

/// The indexes at which the second and the third pass of a partial sweep start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Marks {
    recent: u64,
    roving: u64,
}

impl Marks {
    /// Returns the marks of a node that has not swept this group yet. The roving pass starts at a
    /// position that the time selects, so that frequent restarts leave no part of the log out.
    fn first(manifest: &Manifest, now: u64) -> Self {
        let links = manifest.links();
        let leaves = links.iter().rev().take_while(|link| link.height == 1);
        let (first, last) = match (links.first(), links.last()) {
            (Some(first), Some(last)) => (first.first, last.last),
            _ => (0, 0),
        };
        let hash = ContentHash::of(&now.to_le_bytes()).0;
        let roll = u64::from_le_bytes(std::array::from_fn(|nth| hash[nth]));
        Self {
            recent: leaves.last().map_or(last, |leaf| leaf.first),
            roving: first + roll % (last - first).max(1),
        }
    }
}

/// The progress of a partial sweep.
#[derive(Default)]
struct Passes {
    /// The marks for the next sweep.
    marks: Option<Marks>,
    /// The first index of a merge since the last sweep.
    merged: Option<u64>,
    /// The index at which each pass starts. It is empty while the manifest has no pages.
    starts: Vec<u64>,
    /// The current pass, the referenced objects that it has listed, the first index of its last
    /// object, and that of its first object that was too young to be deleted.
    nth: usize,
    named: u64,
    reached: u64,
    young: Option<u64>,
}

enum SweepState {
    Manifest(Box<Publish>),
    /// Lists the edits after the newest known one, to detect a gap in their numbers.
    Behind,
    List,
    /// Reads the pages that may name the listed objects.
    Compare(Box<Publish>, Vec<Listed>),
    /// An edit releases the objects to be deleted.
    GiveUp(Box<Publish>),
    Delete,
    Prune(Box<Prune>),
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
    /// The sizes of new pages, if the caller allows pages.
    sizes: Option<PageSizes>,
    /// `None` if every object is listed.
    passes: Option<Passes>,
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
            state: SweepState::Manifest(Box::new(Publish::partial(
                Change::Read,
                Manifest::empty(group),
                Wanted::Nothing,
                None,
            ))),
            sizes: None,
            passes: None,
        }
    }

    /// Lets the sweep's edits move lines into pages of these sizes.
    pub(crate) const fn with_pages(mut self, sizes: Option<PageSizes>) -> Self {
        self.sizes = sizes;
        self
    }

    /// Makes the sweep partial. `marks` are those that the previous sweep left, and `merged` is the
    /// first index of a merge since then.
    pub(crate) fn partial(mut self, marks: Option<Marks>, merged: Option<u64>) -> Self {
        self.passes = Some(Passes {
            marks,
            merged,
            ..Passes::default()
        });
        self
    }

    /// Returns the group and the marks for its next partial sweep.
    pub(crate) fn marks(&self) -> Option<(u64, Marks)> {
        Some((self.group, self.passes.as_ref()?.marks?))
    }

    fn job(&self, change: Change, wanted: Wanted) -> Box<Publish> {
        let known = self.manifest.clone();
        Box::new(Publish::partial(change, known, wanted, self.sizes))
    }

    /// Chooses where the passes start, if the sweep is partial and the manifest has pages.
    fn plan_passes(&mut self) {
        if let Some(passes) = &mut self.passes
            && !self.manifest.links().is_empty()
        {
            let first = || Marks::first(&self.manifest, self.before);
            let marks = passes.marks.get_or_insert_with(first);
            marks.recent = marks.recent.min(passes.merged.unwrap_or(u64::MAX));
            passes.starts = vec![0, marks.recent, marks.roving];
        }
    }

    /// Starts the next pass of a partial sweep, if the current one has listed enough.
    fn end_pass(&mut self) {
        let Some(passes) = self.passes.as_mut().filter(|one| !one.starts.is_empty()) else {
            return;
        };
        if self.more && passes.named < PASS_OBJECTS {
            return;
        }
        // A first pass that reaches the end has seen everything.
        let is_all = passes.nth == 0 && !self.more;
        if let Some(marks) = &mut passes.marks {
            if passes.nth == 1 || is_all {
                marks.recent = passes.young.unwrap_or(passes.reached);
            } else if passes.nth == 2 {
                marks.roving = if self.more { passes.reached } else { 0 };
            }
        }
        passes.nth += 1;
        let start = passes.starts.get(passes.nth).filter(|_| !is_all);
        self.more = start.is_some();
        if let Some(&start) = start {
            (passes.named, passes.reached, passes.young) = (0, start, None);
            self.after = format!("{}{start:020}", name::segments_of(self.group));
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
            None => {
                self.plan_passes();
                SweepState::List
            }
            Some(number) if number == next => {
                SweepState::Manifest(self.job(Change::Read, Wanted::Nothing))
            }
            Some(_) => SweepState::Failed(JobError::Manifest {
                name: name::edit(self.group, next),
                error: ManifestError::Missing,
            }),
        };
    }

    fn listed(&mut self, listed: Vec<Listed>, more: bool) {
        self.more = more && !listed.is_empty();
        if self.at_snapshots || self.manifest.checkpoint() == 0 {
            self.compare(&listed);
        } else {
            let firsts = firsts_of(self.group, listed.iter().map(|object| &object.name));
            let publish = self.job(Change::Read, Wanted::Holding(firsts));
            self.state = SweepState::Compare(publish, listed);
        }
    }

    /// Decides which of the listed objects are deleted.
    fn compare(&mut self, listed: &[Listed]) {
        self.state = SweepState::List;
        for object in listed {
            let (is_young, name) = (object.written >= self.before, &object.name);
            let is_doomed = if self.at_snapshots {
                !is_young && *name < self.oldest_snapshot
            } else {
                let is_named = self.manifest.names_object(name);
                self.swept.named += u64::from(is_named);
                self.swept.young += u64::from(is_young && !is_named);
                let range = name::range_of(self.group, name);
                if let (Some(passes), Some((first, _))) = (&mut self.passes, range) {
                    passes.named += u64::from(is_named);
                    passes.reached = first;
                    passes.young = passes.young.or((is_young && !is_named).then_some(first));
                }
                // An object whose name has another form is not ours and is never deleted. Passes
                // may overlap, so an object may have been refused already.
                !is_named && !is_young && range.is_some() && !self.refused.contains(name)
            };
            if is_doomed {
                self.doomed.insert(name.clone());
            }
            self.after.clone_from(name);
        }
        if self.at_snapshots {
            return;
        }
        self.end_pass();
        if !self.doomed.is_empty() {
            // Refused objects are listed in the edit again, so that the next sweep needs no new
            // edit for them.
            let objects = self.doomed.union(&self.refused).cloned().collect();
            let wanted = Wanted::Holding(firsts_of(self.group, &self.doomed));
            self.state = SweepState::GiveUp(self.job(Change::Sweep(objects), wanted));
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
        let (SweepState::Manifest(publish)
        | SweepState::Compare(publish, _)
        | SweepState::GiveUp(publish)) = &mut self.state
        else {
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
        } else if let SweepState::Compare(_, listed) = &mut self.state {
            let listed = std::mem::take(listed);
            self.read(manifest);
            self.compare(&listed);
        } else if manifest.number == 0 {
            return Some(Step::Done(self.swept));
        } else {
            self.read(manifest);
            self.state = SweepState::Behind;
        }
        // The new state may have a nested job as well.
        self.publish(budget)
    }

    /// Deletes old pages, which is the last stage of a sweep.
    fn prune(&mut self, budget: usize) -> Step<Swept> {
        if let SweepState::Prune(prune) = &mut self.state {
            return match prune.step(budget) {
                Step::Done(deleted) => Step::Done(Swept {
                    snapshots: self.swept.snapshots + deleted,
                    ..self.swept
                }),
                Step::Ask(task) => Step::Ask(task),
                Step::Again => Step::Again,
                Step::Failed(error) => Step::Failed(error),
            };
        }
        let kept = self.manifest.checkpoint().saturating_sub(SNAPSHOT_EVERY);
        if kept == 0 || self.refused.len() >= REFUSALS_MAX {
            return Step::Done(self.swept);
        }
        let starts = self.passes.as_ref().map(|passes| &passes.starts[..]);
        let starts = starts.filter(|starts| !starts.is_empty());
        let prune = Prune::new(self.group, kept, self.before, starts);
        self.state = SweepState::Prune(Box::new(prune));
        self.prune(budget)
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
        self.prune(budget)
    }

    fn ended(&mut self, result: Result<Outcome, StoreError>) {
        match (&mut self.state, result) {
            (
                SweepState::Manifest(publish)
                | SweepState::Compare(publish, _)
                | SweepState::GiveUp(publish),
                result,
            ) => publish.ended(result),
            (SweepState::Prune(prune), result) => prune.ended(result),
            (SweepState::Behind, Ok(Outcome::Listed(listed, _))) => self.behind(&listed),
            (SweepState::List, Ok(Outcome::Listed(listed, more))) => self.listed(listed, more),
            (SweepState::Delete, Ok(Outcome::Done)) => self.deleted(false),
            (SweepState::Delete, Err(error)) if !error.is_passing() => self.deleted(true),
            (_, Err(error)) => self.state = SweepState::Failed(error.into()),
            (_, Ok(_)) => self.state = SweepState::Failed(JobError::Confused),
        }
    }
}
