//! Reads pages of a manifest for another job, and rebuilds those that are missing or damaged.
//!
//! - A page is used only if it has the hash that its link states.
//! - Edits are never deleted, and a link says which edits added its segments. So a lost page costs
//!   reads, and never a line.
//! - A job that may write pages stores a lost page again, with the same bytes.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::JobError;
use crate::limits::{MANIFEST_BYTES_MAX, PAGE_READS_MAX};
use crate::manifest::page::{Content, Link, Page};
use crate::manifest::{Edit, Manifest, ManifestError, Stored};
use crate::name;
use crate::store::{Outcome, StoreError, Task};

/// The number of pages that a job remembers, because it opens some of them more than once.
const REMEMBERED_MAX: usize = 32;

/// Returns the task that reads a whole edit, snapshot or page.
pub(super) const fn read_whole(name: String) -> Task {
    Task::Get {
        name,
        range: 0..MANIFEST_BYTES_MAX,
    }
}

#[derive(Debug)]
enum Found {
    Page(Bytes),
    /// All lines below a branch whose two objects are both lost.
    Lines(Vec<Stored>),
}

#[derive(Debug)]
enum Source {
    /// The page's object with this position in [`Link::objects`].
    Object(usize),
    /// The edit with this number, and the page's lines so far by their first index.
    Edit(u64, BTreeMap<u64, Stored>),
    /// The page is known, and these tasks replace its lost objects.
    Repair(VecDeque<Task>),
}

#[derive(Debug)]
struct Reading {
    group: u64,
    link: Link,
    source: Source,
    /// The number of damaged responses from the source.
    failures: u32,
}

/// The part of a job that opens pages.
#[derive(Debug)]
pub(super) struct Opener {
    reading: Option<Reading>,
    remembered: VecDeque<(Link, Found)>,
    /// True if lost pages are stored again.
    pub(super) repairs: bool,
    /// The names of the objects that were missing or damaged.
    pub(super) damaged: Vec<String>,
}

impl Opener {
    pub(super) const fn new() -> Self {
        Self {
            reading: None,
            remembered: VecDeque::new(),
            repairs: false,
            damaged: Vec::new(),
        }
    }

    /// Opens pages of the manifest for as long as `next` names one. Returns the task that must be
    /// performed first, if any; call again after [`Opener::ended`].
    pub(super) fn open(
        &mut self,
        manifest: &mut Manifest,
        mut next: impl FnMut(&Manifest) -> Option<Link>,
    ) -> Option<Task> {
        let group = manifest.group;
        while self.reading.is_none() {
            let link = next(manifest)?;
            let found = self.remembered.iter().find(|(other, _)| *other == link);
            match found.map(|(_, found)| found) {
                Some(Found::Page(bytes)) => {
                    let page = Page::linked(bytes, group, &link).expect("it was validated");
                    manifest.open(&link, page.lines(), page.links());
                }
                Some(Found::Lines(lines)) => {
                    manifest.open(&link, lines.iter().copied(), std::iter::empty());
                }
                None => {
                    self.reading = Some(Reading {
                        group,
                        link,
                        source: Source::Object(0),
                        failures: 0,
                    });
                }
            }
        }
        self.reading.as_ref().map(Reading::task)
    }

    /// Returns whether the job's current task is the opener's.
    pub(super) const fn is_reading(&self) -> bool {
        self.reading.is_some()
    }

    /// Handles the result of the opener's task.
    pub(super) fn ended(&mut self, result: Result<Outcome, StoreError>) -> Result<(), JobError> {
        let mut reading = self.reading.take().ok_or(JobError::Confused)?;
        let bytes = match (&mut reading.source, result) {
            // A repair that fails leaves the page as lost as it was.
            (Source::Repair(tasks), _) => {
                tasks.pop_front();
                self.reading = (!tasks.is_empty()).then_some(reading);
                return Ok(());
            }
            (_, Ok(Outcome::Bytes(bytes))) => Some(bytes),
            (_, Err(StoreError::NotFound)) => None,
            (_, Err(error)) => return Err(error.into()),
            (_, Ok(_)) => return Err(JobError::Confused),
        };
        let (group, link) = (reading.group, reading.link);
        let objects = link.objects(group);
        let (found, lost) = match reading.source {
            Source::Object(nth) => (reading.read_object(nth, bytes, &mut self.damaged), nth),
            _ => (reading.read_edit(bytes)?, objects.len()),
        };
        let Some(found) = found else {
            self.reading = Some(reading);
            return Ok(());
        };
        if let Found::Page(bytes) = &found
            && self.repairs
            && lost > 0
        {
            let tasks = objects.into_iter().take(lost).flat_map(|name| {
                let (delete, pieces) = (Task::Delete { name: name.clone() }, vec![bytes.clone()]);
                [delete, Task::Create { name, pieces }]
            });
            reading.source = Source::Repair(tasks.collect());
            self.reading = Some(reading);
        }
        self.remembered.truncate(REMEMBERED_MAX - 1);
        self.remembered.push_front((link, found));
        Ok(())
    }
}

impl Reading {
    fn task(&self) -> Task {
        match &self.source {
            Source::Object(nth) => read_whole(self.link.objects(self.group).swap_remove(*nth)),
            Source::Edit(number, _) => read_whole(name::edit(self.group, *number)),
            Source::Repair(tasks) => tasks[0].clone(),
        }
    }

    /// Counts a damaged response, and returns whether the object is read again, since the damage
    /// may have happened on the way.
    const fn tries_again(&mut self) -> bool {
        self.failures += 1;
        self.failures < PAGE_READS_MAX
    }

    /// Returns the page if these are its bytes, and otherwise chooses the next source.
    fn read_object(
        &mut self,
        nth: usize,
        bytes: Option<Bytes>,
        damaged: &mut Vec<String>,
    ) -> Option<Found> {
        if let Some(bytes) = bytes {
            if Page::linked(&bytes, self.group, &self.link).is_some() {
                return Some(Found::Page(bytes));
            }
            if self.tries_again() {
                return None;
            }
        }
        let objects = self.link.objects(self.group);
        if !damaged.contains(&objects[nth]) {
            damaged.push(objects[nth].clone());
        }
        self.failures = 0;
        self.source = if nth + 1 < objects.len() {
            Source::Object(nth + 1)
        } else {
            Source::Edit(self.link.added.from, BTreeMap::new())
        };
        None
    }

    /// Applies the next edit to the page's range of indexes, and returns the page once it is
    /// complete.
    fn read_edit(&mut self, bytes: Option<Bytes>) -> Result<Option<Found>, JobError> {
        let (group, link) = (self.group, self.link);
        let Source::Edit(number, _) = self.source else {
            return Err(JobError::Confused);
        };
        let failed = |name, error| JobError::Manifest { name, error };
        let edit = bytes.ok_or(ManifestError::Missing);
        let edit = match edit.and_then(|bytes| Edit::decode(&bytes, group, number)) {
            Ok(edit) => edit,
            Err(ManifestError::Hash) if self.tries_again() => return Ok(None),
            Err(error) => return Err(failed(name::edit(group, number), error)),
        };
        self.failures = 0;
        let Source::Edit(next, lines) = &mut self.source else {
            return Err(JobError::Confused);
        };
        for first in &edit.gone {
            lines.remove(first);
        }
        if let Some(put) = edit.put {
            let (first, last) = (put.segment.first, put.segment.last);
            while let Some((&covered, line)) = lines.range(..=last).next_back()
                && line.segment.last >= first
            {
                lines.remove(&covered);
            }
            if link.first <= first && first <= last && last <= link.last {
                lines.insert(first, put);
            }
        }
        // From `added.to` on, the range has all lines of the page, and perhaps others that a later
        // edit removes.
        if number >= link.added.to && lines.len() as u64 == link.segments {
            let lines: Vec<Stored> = lines.values().copied().collect();
            if link.height > 1 {
                return Ok(Some(Found::Lines(lines)));
            }
            let (_, bytes) = Content::leaf(group, link.number, &lines).encode();
            if Page::linked(&bytes, group, &link).is_some() {
                return Ok(Some(Found::Page(bytes)));
            }
        }
        if number >= link.number {
            let name = link.objects(group).swap_remove(0);
            return Err(failed(name, ManifestError::Hash));
        }
        *next += 1;
        Ok(None)
    }
}
