//! The end of a sweep, which deletes the roots and pages that a manifest no longer needs.
//!
//! A page's name has the number of the edit for which it was written, and only that edit can bring
//! it into the tree. So a page that is older than a checkpoint and is not in its tree is in no later
//! tree either, and no edit has to release it.
//!
//! - Pages are compared with the checkpoint before the newest, which readers fall back on.
//! - If any page of that checkpoint cannot be read, nothing more is deleted.

use std::collections::BTreeSet;

use super::opening::Opener;
use super::publish::Publish;
use super::{Job, JobError, Step};
use crate::limits::REFUSALS_MAX;
use crate::manifest::Manifest;
use crate::name;
use crate::store::{Listed, Outcome, StoreError, Task};

enum PruneState {
    Checkpoint(Box<Publish>),
    List,
    /// Opens the branches above these listed pages.
    Compare(Vec<(u64, String)>, Box<Manifest>),
    Failed(JobError),
}

/// The job that prunes one group's pages. Its result is the number of deleted objects.
pub(super) struct Prune {
    /// The number of the oldest checkpoint that is kept, and its manifest once that is read.
    kept: u64,
    manifest: Manifest,
    /// The Unix time before which an object must have been written to be deleted.
    before: u64,
    /// The prefix and the start of each listing that is still to come.
    listings: Vec<(String, String)>,
    /// True if a listing of pages is continued to its end.
    is_complete: bool,
    opener: Opener,
    live: BTreeSet<String>,
    doomed: Vec<String>,
    deleted: u64,
    refused: usize,
    state: PruneState,
}

impl Prune {
    /// Creates the job, which lists pages once from each index in `starts`, or else all pages.
    pub(super) fn new(group: u64, kept: u64, before: u64, starts: Option<&[u64]>) -> Self {
        let pages = name::pages_of(group);
        let from = |first: &u64| (pages.clone(), format!("{pages}{first:020}"));
        let mut listings: Vec<_> = starts.unwrap_or(&[0]).iter().map(from).collect();
        listings.push((name::roots_of(group), String::new()));
        Self {
            kept,
            manifest: Manifest::empty(group),
            before,
            listings,
            is_complete: starts.is_none(),
            opener: Opener::new(),
            live: BTreeSet::new(),
            doomed: Vec::new(),
            deleted: 0,
            refused: 0,
            state: PruneState::Checkpoint(Box::new(Publish::at(group, kept))),
        }
    }

    fn listed(&mut self, listed: &[Listed], more: bool) {
        let group = self.manifest.group;
        let Some((prefix, _)) = self.listings.pop() else {
            return;
        };
        let are_roots = prefix == name::roots_of(group);
        if let Some(last) = listed.last()
            && more
            && (are_roots || self.is_complete)
        {
            self.listings.push((prefix, last.name.clone()));
        }
        let mut pages = Vec::new();
        for object in listed.iter().filter(|object| object.written < self.before) {
            let name = &object.name;
            if name::number_of_root(group, name).is_some_and(|number| number < self.kept) {
                self.doomed.push(name.clone());
            } else if let Some((first, number)) = name::parts_of_page(group, name)
                && number <= self.kept
            {
                pages.push((first, name.clone()));
            }
        }
        if !pages.is_empty() {
            self.state = PruneState::Compare(pages, Box::new(self.manifest.clone()));
        }
    }

    /// Finds out which of the listed pages are in the tree. Returns the task that this needs first.
    fn compare(&mut self) -> Option<Task> {
        let PruneState::Compare(pages, tree) = &mut self.state else {
            return None;
        };
        let (group, live) = (tree.group, &mut self.live);
        let firsts = || pages.iter().map(|(first, _)| *first);
        let (from, to) = (firsts().min().unwrap_or(0), firsts().max().unwrap_or(0));
        let task = self.opener.open(tree, |tree| {
            let mut links = tree.links().iter().copied();
            let branch = links.find(|link| link.height > 1 && link.overlaps(from, to))?;
            live.extend(branch.objects(group));
            Some(branch)
        });
        if !self.opener.damaged.is_empty() {
            self.listings.clear();
        } else if task.is_some() {
            return task;
        } else {
            live.extend(tree.links().iter().flat_map(|link| link.objects(group)));
            let names = pages.drain(..).map(|(_, name)| name);
            self.doomed
                .extend(names.filter(|name| !live.contains(name)));
        }
        live.clear();
        self.state = PruneState::List;
        None
    }
}

impl Job for Prune {
    type Output = u64;

    fn step(&mut self, budget: usize) -> Step<u64> {
        match &mut self.state {
            PruneState::Failed(error) => return Step::Failed(error.clone()),
            PruneState::Checkpoint(publish) if publish.has_met_damage() => return Step::Done(0),
            PruneState::Checkpoint(publish) => {
                self.manifest = match publish.step(budget) {
                    Step::Done(manifest) => manifest,
                    Step::Ask(task) => return Step::Ask(task),
                    Step::Again => return Step::Again,
                    Step::Failed(error) => return Step::Failed(error),
                };
                if self.manifest.checkpoint() != self.kept {
                    self.listings.clear();
                }
                self.state = PruneState::List;
            }
            PruneState::List | PruneState::Compare(..) => {}
        }
        if let Some(task) = self.compare() {
            return Step::Ask(task);
        }
        match (self.doomed.last().cloned(), self.listings.last().cloned()) {
            _ if self.refused >= REFUSALS_MAX => Step::Done(self.deleted),
            (Some(name), _) => Step::Ask(Task::Delete { name }),
            (None, Some((prefix, after))) => Step::Ask(Task::List { prefix, after }),
            (None, None) => Step::Done(self.deleted),
        }
    }

    fn ended(&mut self, result: Result<Outcome, StoreError>) {
        match (&mut self.state, result) {
            (PruneState::Checkpoint(publish), result) => publish.ended(result),
            (PruneState::Compare(..), result) => {
                if let Err(error) = self.opener.ended(result) {
                    self.state = PruneState::Failed(error);
                }
            }
            (_, Ok(Outcome::Listed(listed, more))) => self.listed(&listed, more),
            (_, Ok(Outcome::Done)) => {
                self.doomed.pop();
                self.deleted += 1;
            }
            (_, Err(error)) if !error.is_passing() && !self.doomed.is_empty() => {
                self.doomed.pop();
                self.refused += 1;
            }
            (_, Err(error)) => self.state = PruneState::Failed(error.into()),
            (_, Ok(_)) => self.state = PruneState::Failed(JobError::Confused),
        }
    }
}
