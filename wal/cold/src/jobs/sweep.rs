//! The sweep, which is the garbage collection of a group's objects.
//!
//! It deletes the objects of expired and merged segments, uploads that were never referenced, and
//! old snapshots and pages of the manifest.
//!
//! ```text
//! read the manifest -> no later edits? -> list -> an edit releases unreferenced objects -> delete them
//! ```
//!
//! - An object is deleted only after a manifest edit has *released* it (marked it for deletion). A writer that is about
//!   to reference the object reads that edit first, and then stores its file under another name. If the writer's edit
//!   comes first, the sweep sees the reference and keeps the object. Safety therefore never depends on clocks.
//! - The grace period, a minimum age for deletion, only protects uploads in progress and readers of an
//!   older manifest.
//! - If the manifest is absent or lacks edits, the references are unknown and nothing is deleted.
//! - An expired segment's object is kept while the backup needs its entries. The segment may have left the manifest
//!   before the backup began, in which case a restore finds the object by listing the store.
//! - If the store refuses to delete an object, the sweep counts it and continues.
//! - If the manifest has pages, a sweep can be *partial*: it lists only a bounded number of referenced objects, in
//!   three passes. The first pass begins at the start of the log, where segments expire. The second begins at the
//!   lowest recently merged segment. The third begins at a cursor that moves through the whole log over many sweeps.

use std::collections::BTreeSet;

use foundation::executor::Shared;

use super::JobError;
use super::prune::prune;
use super::publish::{Change, Publisher, Wanted, firsts_of};
use crate::limits::{PASS_OBJECTS, REFUSALS_MAX};
use crate::manifest::{Manifest, ManifestError, PageSizes, SNAPSHOT_EVERY};
use crate::name::{self, ContentHash};
use crate::store::Listed;
use crate::store_port::StorePort;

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
pub(crate) struct SweepCursors {
    recent: u64,
    roving: u64,
}

impl SweepCursors {
    /// Returns the cursors of a node that has not swept this group yet. The start of the third pass is derived from the
    /// current time, so that the whole log is covered even if the node restarts often.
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

/// The progress of a partial sweep of a manifest with pages.
struct Passes {
    /// The index at which each pass starts.
    starts: [u64; 3],
    /// `nth` is the current pass, and `named` counts the referenced objects that it has listed.
    ///
    /// `reached` is the first log index of the last object listed, and `young` is the first log index of the first
    /// object that was too young to be deleted.
    nth: usize,
    named: u64,
    reached: u64,
    young: Option<u64>,
}

impl Passes {
    /// Ends the current pass, and moves the cursors. Returns the start of the next pass, if any.
    fn end(&mut self, cursors: &mut SweepCursors, has_more: bool) -> Option<u64> {
        // A first pass that reaches the end has seen everything.
        let is_all = self.nth == 0 && !has_more;
        if self.nth == 1 || is_all {
            cursors.recent = self.young.unwrap_or(self.reached);
        } else if self.nth == 2 {
            cursors.roving = if has_more { self.reached } else { 0 };
        }
        self.nth += 1;
        let start = *self.starts.get(self.nth).filter(|_| !is_all)?;
        (self.named, self.reached, self.young) = (0, start, None);
        Some(start)
    }
}

/// The settings of a partial sweep.
pub(crate) struct Partial {
    /// The cursors that the previous sweep has left. This sweep moves them, even if it fails later.
    pub(crate) cursors: Shared<Option<SweepCursors>>,
    /// The lowest log index in the segments that were merged since the previous sweep.
    pub(crate) merged: Option<u64>,
    /// The highest log index that may expire, if there is such a limit.
    pub(crate) expiry_limit: Option<u64>,
}

/// The procedure that sweeps one group.
pub(crate) struct Sweeper {
    store: StorePort,
    group: u64,
    /// The Unix time before which an object must have been written to be deleted.
    before: u64,
    /// The sizes of new manifest pages, or `None` if the caller does not allow a paged manifest.
    sizes: Option<PageSizes>,
    expiry_limit: Option<u64>,
    manifest: Manifest,
    /// The progress of a partial sweep, or `None` if the sweep lists every object.
    passes: Option<Passes>,
    /// Objects that the store refused to delete.
    refused: BTreeSet<String>,
    swept: Swept,
}

impl Sweeper {
    pub(crate) fn new(store: StorePort, group: u64, before: u64, sizes: Option<PageSizes>) -> Self {
        Self {
            store,
            group,
            before,
            sizes,
            expiry_limit: None,
            manifest: Manifest::empty(group),
            passes: None,
            refused: BTreeSet::new(),
            swept: Swept::default(),
        }
    }

    pub(crate) async fn run(mut self, partial: Option<Partial>) -> Result<Swept, JobError> {
        let reader = Publisher::new(Change::Read, self.manifest.clone(), Wanted::Nothing, None);
        self.manifest = reader.run(&self.store).await?;
        if self.manifest.number == 0 {
            return Ok(self.swept);
        }
        self.check_for_later_edits().await?;
        self.expiry_limit = partial.as_ref().and_then(|partial| partial.expiry_limit);
        let cursors = match partial {
            Some(partial) if !self.manifest.links().is_empty() => self.plan_passes(partial),
            _ => Shared::default(),
        };
        self.sweep_segments(&cursors).await?;
        self.sweep_snapshots().await?;
        let kept = self.manifest.checkpoint().saturating_sub(SNAPSHOT_EVERY);
        if kept > 0 && !self.is_refused() {
            let starts = self.passes.as_ref().map_or(&[][..], |all| &all.starts[..]);
            self.swept.snapshots +=
                prune(&self.store, self.group, kept, self.before, starts).await?;
        }
        Ok(self.swept)
    }

    async fn publish(&mut self, change: Change, wanted: Wanted) -> Result<(), JobError> {
        let publisher = Publisher::new(change, self.manifest.clone(), wanted, self.sizes);
        self.manifest = publisher.run(&self.store).await?;
        Ok(())
    }

    /// Checks for edits after the newest known edit.
    ///
    /// If the very next edit exists, the manifest is read again. If there is a gap in the numbers, edits are lost and
    /// the references are unknown, so the sweep fails.
    async fn check_for_later_edits(&mut self) -> Result<(), JobError> {
        let (group, prefix) = (self.group, name::edits_of(self.group));
        loop {
            let newest = self.manifest.number;
            let (listed, _) = self.store.list(&prefix, &name::edit(group, newest)).await?;
            let number = |object: &Listed| name::number_of_edit(group, &object.name);
            let Some(later) = listed.iter().find_map(number) else {
                return Ok(());
            };
            if later != newest + 1 {
                let (name, error) = (name::edit(group, newest + 1), ManifestError::Missing);
                return Err(JobError::Manifest { name, error });
            }
            self.publish(Change::Read, Wanted::Nothing).await?;
        }
    }

    /// Chooses where the three passes start, and returns the shared cursors that the passes will update.
    fn plan_passes(&mut self, partial: Partial) -> Shared<Option<SweepCursors>> {
        let mut cursors = partial.cursors.lock();
        let cursors =
            cursors.get_or_insert_with(|| SweepCursors::first(&self.manifest, self.before));
        cursors.recent = cursors.recent.min(partial.merged.unwrap_or(u64::MAX));
        self.passes = Some(Passes {
            starts: [0, cursors.recent, cursors.roving],
            nth: 0,
            named: 0,
            reached: 0,
            young: None,
        });
        partial.cursors.clone()
    }

    async fn sweep_segments(
        &mut self,
        cursors: &Shared<Option<SweepCursors>>,
    ) -> Result<(), JobError> {
        let (prefix, mut next) = (name::segments_of(self.group), Some(String::new()));
        while let Some(after) = next.filter(|_| !self.is_refused()) {
            let (listed, has_more) = self.store.list(&prefix, &after).await?;
            if self.manifest.checkpoint() > 0 {
                let firsts = firsts_of(self.group, listed.iter().map(|object| &object.name));
                self.publish(Change::Read, Wanted::Holding(firsts)).await?;
            }
            let doomed = self.unreferenced(&listed);
            next = continuation(&listed, has_more);
            if let (Some(passes), Some(cursors)) = (&mut self.passes, &mut *cursors.lock())
                && (next.is_none() || passes.named >= PASS_OBJECTS)
            {
                let start = passes.end(cursors, next.is_some());
                next = start.map(|start| format!("{prefix}{start:020}"));
            }
            if !doomed.is_empty() {
                self.release_and_delete(doomed).await?;
            }
        }
        Ok(())
    }

    /// Counts the listed segments, and returns those that are unreferenced and old.
    fn unreferenced(&mut self, listed: &[Listed]) -> BTreeSet<String> {
        let mut doomed = BTreeSet::new();
        for Listed { name, written, .. } in listed {
            let is_named = self.manifest.names_object(name);
            let is_young = !is_named && *written >= self.before;
            self.swept.named += u64::from(is_named);
            self.swept.young += u64::from(is_young);
            // An object whose name has another form is not ours and is never deleted.
            let Some((first, last)) = name::range_of(self.group, name) else {
                continue;
            };
            if let Some(passes) = &mut self.passes {
                passes.named += u64::from(is_named);
                passes.reached = first;
                passes.young = passes.young.or(is_young.then_some(first));
            }
            let is_kept = is_named || is_young || self.is_needed(first, last);
            // Passes may overlap, so the store may already have refused to delete this object.
            if !is_kept && !self.refused.contains(name) {
                doomed.insert(name.clone());
            }
        }
        doomed
    }

    /// Returns whether an unreferenced segment must be kept, because it has old entries that the
    /// manifest lacks and that are not yet allowed to expire.
    fn is_needed(&self, first: u64, last: u64) -> bool {
        self.expiry_limit.is_some_and(|limit| limit < last)
            && last < self.manifest.last_index()
            && self.manifest.holding(first).is_none()
    }

    /// Marks segments for deletion with an edit, and deletes those that nobody has referenced in
    /// the meantime.
    async fn release_and_delete(&mut self, mut doomed: BTreeSet<String>) -> Result<(), JobError> {
        // This edit also releases the objects that the store has refused to delete, so that the next sweep can retry
        // them without a new edit.
        let objects = doomed.union(&self.refused).cloned().collect();
        let wanted = Wanted::Holding(firsts_of(self.group, &doomed));
        self.publish(Change::Sweep(objects), wanted).await?;
        doomed.retain(|name| self.manifest.has_swept(name) && !self.manifest.names_object(name));
        self.swept.deleted += self.delete(doomed).await?;
        self.swept.locked = self.refused.len() as u64;
        Ok(())
    }

    /// Deletes the old snapshots of the manifest, except for the two newest ones.
    async fn sweep_snapshots(&mut self) -> Result<(), JobError> {
        let newest = self.manifest.number - self.manifest.number % SNAPSHOT_EVERY;
        let oldest_kept = name::snapshot(self.group, newest.saturating_sub(SNAPSHOT_EVERY));
        let (prefix, mut next) = (name::snapshots_of(self.group), Some(String::new()));
        while let Some(after) = next.filter(|_| !self.is_refused()) {
            let (mut listed, has_more) = self.store.list(&prefix, &after).await?;
            next = continuation(&listed, has_more);
            listed.retain(|object| object.written < self.before && object.name < oldest_kept);
            let doomed = listed.into_iter().map(|object| object.name).collect();
            self.swept.snapshots += self.delete(doomed).await?;
        }
        Ok(())
    }

    /// Deletes objects in the order of their names, and returns the number of deleted ones.
    async fn delete(&mut self, names: BTreeSet<String>) -> Result<u64, JobError> {
        let mut deleted = 0;
        for name in names {
            if self.is_refused() {
                break;
            } else if self.store.delete(name.clone()).await? {
                deleted += 1;
            } else {
                self.refused.insert(name);
            }
        }
        Ok(deleted)
    }

    /// Returns whether the store has refused so many deletions that the sweep stops. So many refusals mean that the
    /// credentials lack the permission to delete, or that everything is locked.
    fn is_refused(&self) -> bool {
        self.refused.len() >= REFUSALS_MAX
    }
}

/// Returns the name after which the next page of a listing begins, or `None` if the listing is complete.
fn continuation(listed: &[Listed], has_more: bool) -> Option<String> {
    Some(listed.last().filter(|_| has_more)?.name.clone())
}
