//! Changes a group's manifest with optimistic concurrency control.
//!
//! A manifest is stored as a series of numbered changes, called *edits*. The job finds the newest edit, reads the edits
//! that it does not know yet, and writes its own edit under the next number with a conditional create. If another
//! writer was faster, the job starts again.
//!
//! - Edits are numbered without gaps and never deleted, so an exponential search and then a binary search find the
//!   newest edit without a listing. A writer that was paused cannot reuse a number.
//! - Snapshots and pages of the manifest only reduce the number of reads. Each can be rebuilt from the edits.
//! - A checkpoint is an edit that names the root of a tree of pages. These pages are stored and read
//!   back before the edit is created. Every later writer continues from that root, so all writers share
//!   one tree.
//! - An object is complete and verified before an edit references it, and is deleted only after an edit has *released*
//!   it (marked it for deletion). So every referenced segment exists.
//! - A job that adds a segment reads every edit since its upload began and uses no snapshot,
//!   because one of those edits may have released the object.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use foundation::executor::Shared;

use super::JobError;
use super::opening::{OnDamage, Opener, read_checked, read_whole};
use super::upload::UploadPlan;
use crate::limits::{GONE_PER_EDIT, MANIFEST_BYTES_MAX, MANIFEST_SEGMENTS_MAX};
use crate::manifest::page::Link;
use crate::manifest::{
    Edit, Manifest, ManifestError, PageSizes, Retention, SNAPSHOT_EVERY, Stored,
};
use crate::merging::joinable;
use crate::name::{self, ContentHash, Segment};
use crate::store::Task;
use crate::store_port::StorePort;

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
    /// Marks the given objects for deletion if they are unreferenced. After that, no edit may reference them.
    Sweep(BTreeSet<String>),
}

/// Limits on the segments that a change of the manifest may remove.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bounds {
    /// The highest index that may expire.
    pub(crate) expires_upto: u64,
    /// False if a new segment may replace a listed segment only when both are copies of the same file.
    pub(crate) replaces: bool,
    /// The number of the manifest version in which all segments that overlap the new segment were found to be lost.
    ///
    /// If that version is still the newest, the new segment replaces those segments, whatever their ranges are.
    pub(crate) lost_in: Option<u64>,
    /// A segment that the manifest must still reference. Otherwise the new segment is not added.
    pub(crate) instead_of: Option<Segment>,
}

impl Bounds {
    pub(crate) const NONE: Self = Self {
        expires_upto: u64::MAX,
        replaces: true,
        lost_in: None,
        instead_of: None,
    };
}

impl Change {
    fn removes(&self, stored: &Stored, bounds: Bounds) -> bool {
        match self {
            Self::Expire(now) => stored.is_over(*now) && stored.segment.last <= bounds.expires_upto,
            Self::Truncate { upto, now } => {
                stored.segment.last <= *upto
                    && !matches!(stored.retention, Retention::Locked(end) if end >= *now)
            }
            Self::Read | Self::Put(_) | Self::Sweep(_) => false,
        }
    }

    /// Returns the next page that must be read before the edit for this change can be computed.
    fn next_page(&self, manifest: &Manifest, bounds: Bounds) -> Option<Link> {
        let mut links = manifest.links().iter().copied();
        let link = match self {
            Self::Read => None,
            Self::Put(put) => manifest.link_in(put.segment.first, put.segment.last),
            Self::Expire(now) => {
                links.find(|link| link.expires < *now && link.first <= bounds.expires_upto)
            }
            Self::Truncate { upto, .. } => links.find(|link| link.first <= *upto),
            Self::Sweep(objects) => link_of_any(manifest, &firsts_of(manifest.group, objects)),
        }?;
        let gone = manifest
            .segments()
            .iter()
            .filter(|one| self.removes(one, bounds));
        (gone.count() < GONE_PER_EDIT).then_some(link)
    }

    /// Returns the edit that applies this change to the manifest, or `None` if nothing has to
    /// change.
    fn edit(&self, manifest: &Manifest, bounds: Bounds) -> Option<Edit> {
        match self {
            Self::Read => None,
            Self::Put(stored) if bounds.lost_in == Some(manifest.number) => {
                let lost = manifest.overlapping(stored.segment.first, stored.segment.last);
                Some(manifest.edit(Some(*stored), lost.map(|one| one.first).collect()))
            }
            Self::Put(_) if bounds.instead_of.is_some_and(|old| !manifest.names(&old)) => None,
            Self::Put(stored)
                if let Some(old) = bounds.instead_of
                    && old.first < stored.segment.first =>
            {
                Some(manifest.edit(Some(*stored), vec![old.first]))
            }
            Self::Put(stored) if manifest.covers(&stored.segment) => None,
            Self::Put(stored) => Some(manifest.edit(Some(*stored), Vec::new())),
            Self::Expire(_) | Self::Truncate { .. } => {
                let segments = manifest
                    .segments()
                    .iter()
                    .filter(|one| self.removes(one, bounds));
                let gone: Vec<u64> = segments.map(|stored| stored.segment.first).collect();
                (!gone.is_empty()).then(|| manifest.edit(None, gone))
            }
            Self::Sweep(objects) => {
                let is_free = |object: &&String| !manifest.names_object(object);
                let free: BTreeSet<String> = objects.iter().filter(is_free).cloned().collect();
                let is_released = free.iter().all(|object| manifest.has_swept(object));
                (!is_released).then(|| manifest.sweep(free))
            }
        }
    }
}

/// Returns the first log index of each object in the given names that is a segment of the group.
pub(super) fn firsts_of<'a>(
    group: u64,
    objects: impl IntoIterator<Item = &'a String>,
) -> BTreeSet<u64> {
    let first = |object: &String| Some(name::range_of(group, object)?.0);
    objects.into_iter().filter_map(first).collect()
}

fn link_of_any(manifest: &Manifest, indexes: &BTreeSet<u64>) -> Option<Link> {
    let mut links = manifest.links().iter().copied();
    links.find(|link| indexes.range(link.first..=link.last).next().is_some())
}

/// The segments that the returned manifest must have in memory. The job reads the pages that list them.
#[derive(Clone, Debug)]
pub(crate) enum Wanted {
    /// No particular segment.
    Nothing,
    /// The segments that overlap the range from the first index to the second.
    Range(u64, u64),
    /// The segments that hold these indexes.
    Holding(BTreeSet<u64>),
    /// The first run of segments after the index `after` that can be merged into a file of at most `bytes` bytes.
    Joinable { bytes: u64, after: u64 },
}

impl From<RangeInclusive<u64>> for Wanted {
    fn from(indexes: RangeInclusive<u64>) -> Self {
        Self::Range(*indexes.start(), *indexes.end())
    }
}

impl Wanted {
    pub(crate) const ALL: Self = Self::Range(0, u64::MAX);

    fn next_page(&self, manifest: &Manifest) -> Option<Link> {
        match self {
            Self::Nothing => None,
            Self::Range(first, last) => manifest.link_in(*first, *last),
            Self::Holding(indexes) => link_of_any(manifest, indexes),
            Self::Joinable { bytes, after } => {
                let mut links = manifest.links().iter().copied();
                let link = links.find(|link| link.merge_bytes <= *bytes && link.last > *after)?;
                let found = joinable(manifest, *bytes, *after).first();
                let is_earlier = found.is_none_or(|found| link.first < found.segment.first);
                is_earlier.then_some(link)
            }
        }
    }
}

impl StorePort {
    /// Returns the newest manifest. At least the segments that overlap `indexes` are loaded.
    ///
    /// # Errors
    /// Fails if the manifest is damaged or the store fails.
    pub async fn manifest(
        &self,
        known: Manifest,
        indexes: RangeInclusive<u64>,
    ) -> Result<Manifest, JobError> {
        let publisher = Publisher::new(Change::Read, known, indexes.into(), None);
        Box::pin(publisher.run(self)).await
    }

    /// Acts as [`Self::manifest`], and also rewrites any page that it finds missing or damaged.
    ///
    /// # Errors
    /// Fails like [`Self::manifest`].
    pub async fn repair_manifest(
        &self,
        known: Manifest,
        indexes: RangeInclusive<u64>,
    ) -> Result<Manifest, JobError> {
        let mut reader = Publisher::new(Change::Read, known, indexes.into(), None);
        reader.opener = Opener::new(OnDamage::Repair);
        Box::pin(reader.run(self)).await
    }

    /// Acts as [`Self::manifest`], but ignores the edits with the number `end` or higher.
    ///
    /// # Errors
    /// Fails like [`Self::manifest`]. If the last object that was read is an edit, the error includes that edit's
    /// number.
    pub async fn manifest_before(
        &self,
        known: Manifest,
        indexes: RangeInclusive<u64>,
        end: u64,
    ) -> Result<Manifest, (JobError, Option<u64>)> {
        let mut reader = Publisher::new(Change::Read, known, indexes.into(), None);
        reader.end = end;
        let result = Box::pin(reader.perform(self)).await;
        result.map_err(|error| {
            let is_of_edit = error != JobError::Confused;
            (error, reader.opener.last_edit.filter(|_| is_of_edit))
        })
    }

    /// Replaces a segment by `file`, which holds the segment's entries from index `first` on.
    ///
    /// Does nothing if the newest manifest lacks that segment. `known` is any earlier manifest. The old object is left
    /// for garbage collection.
    ///
    /// # Errors
    /// Fails if the manifest is damaged, or if the store or the key provider fails.
    pub async fn replace_segment(
        &self,
        known: Manifest,
        old: Stored,
        first: u64,
        file: Vec<u8>,
        is_secret: bool,
    ) -> Result<Manifest, JobError> {
        let new = Segment {
            first,
            bytes: file.len() as u64,
            hash: ContentHash::of(&file),
            ..old.segment
        };
        let segment = known.free_name(new, None);
        let upload = UploadPlan::new(segment, Arc::new(file), is_secret);
        Box::pin(upload.run(self.clone(), Shared::default())).await?;
        let change = Change::Put(Stored { segment, ..old });
        let mut publisher = Publisher::new(change, known, Wanted::Nothing, None);
        publisher.bounds.instead_of = Some(old.segment);
        Box::pin(publisher.run(self)).await
    }

    /// Removes the segments that end at or below `upto` and are not locked at the Unix time `now`. Then deletes the
    /// unreferenced objects that begin at or below `upto`, because garbage collection would keep them for a
    /// restore.
    ///
    /// # Errors
    /// Fails if the manifest is damaged, or if the store fails or refuses a deletion.
    pub async fn truncate_log(&self, known: Manifest, upto: u64, now: u64) -> Result<(), JobError> {
        let (group, change) = (known.group, Change::Truncate { upto, now });
        let wanted = || Wanted::Range(0, upto.saturating_add(1));
        let mut manifest =
            Box::pin(Publisher::new(change, known, wanted(), None).run(self)).await?;
        // An object that extends beyond `upto` may be deleted only if the manifest has the entries after `upto`.
        let goes_on = manifest.holding(upto.saturating_add(1)).is_some();
        let listed = self.list_all(&name::segments_of(group), "").await?;
        let mut doomed = Vec::from_iter(listed.into_iter().map(|object| object.name));
        doomed.retain(|object| {
            let range = name::range_of(group, object);
            range.is_some_and(|(first, last)| first <= upto && (last <= upto || goes_on))
        });
        for objects in doomed.chunks(GONE_PER_EDIT) {
            let change = Change::Sweep(objects.iter().cloned().collect());
            manifest = Box::pin(Publisher::new(change, manifest, wanted(), None).run(self)).await?;
            for name in objects.iter().cloned() {
                if manifest.has_swept(&name) && !manifest.names_object(&name) {
                    self.change(Task::Delete { name }).await?;
                }
            }
        }
        Ok(())
    }

    /// Changes a manifest, and returns the newest one. To add a segment, `known` must have been read
    /// before the segment's upload began.
    ///
    /// # Errors
    /// Fails if the manifest is damaged or refuses the change, or if the store fails.
    #[cfg(feature = "testing")]
    pub async fn publish(&self, change: Change, known: Manifest) -> Result<Manifest, JobError> {
        Box::pin(Publisher::new(change, known, Wanted::ALL, None).run(self)).await
    }
}

/// Reads the manifest as it was after the checkpoint with this number. Returns `None` if that edit
/// is no checkpoint, or if a root or a page is missing or damaged.
pub(super) async fn read_checkpoint(
    store: &StorePort,
    group: u64,
    number: u64,
) -> Result<Option<Manifest>, JobError> {
    let mut reader = Publisher::new(Change::Read, Manifest::empty(group), Wanted::Nothing, None);
    (reader.newest, reader.opener) = (number, Opener::new(OnDamage::Fail));
    match reader.catch_up(store).await {
        Ok(()) => Ok((reader.known.checkpoint() == number).then_some(reader.known)),
        Err(_) if !reader.opener.damaged.is_empty() => Ok(None),
        Err(error) => Err(error),
    }
}

/// The procedure that changes or reads a manifest. It reads only the pages that it needs.
#[derive(Debug)]
pub(crate) struct Publisher {
    change: Change,
    known: Manifest,
    /// The highest edit number that is known to exist.
    newest: u64,
    /// The edits from this number on count as absent.
    end: u64,
    wanted: Wanted,
    /// The sizes of new manifest pages, or `None` if the caller does not allow a paged manifest.
    sizes: Option<PageSizes>,
    pub(crate) bounds: Bounds,
    opener: Opener,
}

impl Publisher {
    /// Prepares the change. If `sizes` is given, a large manifest may be split into pages of these
    /// sizes.
    pub(crate) const fn new(
        change: Change,
        known: Manifest,
        wanted: Wanted,
        sizes: Option<PageSizes>,
    ) -> Self {
        Self {
            change,
            newest: known.number,
            end: u64::MAX,
            known,
            wanted,
            sizes,
            bounds: Bounds::NONE,
            opener: Opener::new(match sizes {
                Some(_) => OnDamage::Repair,
                None => OnDamage::Rebuild,
            }),
        }
    }

    /// Makes the change, and returns the newest manifest.
    pub(crate) async fn run(mut self, store: &StorePort) -> Result<Manifest, JobError> {
        self.perform(store).await
    }

    async fn perform(&mut self, store: &StorePort) -> Result<Manifest, JobError> {
        let mut result = loop {
            self.find_newest(store).await?;
            self.known.close();
            self.catch_up(store).await?;
            if let Some(changed) = self.make_change(store).await? {
                break changed;
            }
        };
        let next_page = |copy: &Manifest| self.wanted.next_page(copy);
        self.opener.open(store, &mut result, next_page).await?;
        result.present(&self.known, std::mem::take(&mut self.opener.damaged));
        Ok(result)
    }

    /// Finds the number of the newest edit, with an exponential and then a binary search.
    async fn find_newest(&mut self, store: &StorePort) -> Result<(), JobError> {
        let (group, end, mut step) = (self.known.group, self.end, 1);
        let exists = |number| async move {
            Ok::<_, JobError>(number < end && store.exists(name::edit(group, number)).await?)
        };
        while exists(self.newest.saturating_add(step)).await? {
            self.newest += step;
            // A reader that follows the manifest is usually just one edit behind.
            let is_first = self.known.number > 0 && self.newest == self.known.number + 1;
            step = if is_first { 1 } else { step.saturating_mul(2) };
        }
        let mut missing = self.newest.saturating_add(step);
        while missing - self.newest > 1 {
            let middle = self.newest.midpoint(missing);
            match exists(middle).await? {
                true => self.newest = middle,
                false => missing = middle,
            }
        }
        Ok(())
    }

    /// Brings the known manifest up to the newest edit. It starts from the newest intact snapshot
    /// if that saves reads and the change allows it.
    async fn catch_up(&mut self, store: &StorePort) -> Result<(), JobError> {
        let must_see_all = matches!(self.change, Change::Put(_));
        let mut snapshot = self.newest - self.newest % SNAPSHOT_EVERY;
        while snapshot > self.known.number && !must_see_all {
            match self.read_snapshot(store, snapshot).await? {
                Some(manifest) => {
                    self.known = manifest;
                    break;
                }
                None => snapshot -= SNAPSHOT_EVERY,
            }
        }
        while self.known.number < self.newest {
            self.follow_edit(store).await?;
        }
        Ok(())
    }

    /// Reads the snapshot or the root with this number. Returns `None` if it is missing or damaged.
    async fn read_snapshot(
        &mut self,
        store: &StorePort,
        number: u64,
    ) -> Result<Option<Manifest>, JobError> {
        let (group, name) = (self.known.group, name::snapshot(self.known.group, number));
        self.opener.last_edit = None;
        if let Some(bytes) = read_whole(store, &name).await? {
            return match Manifest::decode(&bytes, group, number) {
                Err(error @ ManifestError::Version(_)) => Err(JobError::Manifest { name, error }),
                decoded => Ok(decoded.ok()),
            };
        }
        match Edit::decode_with_root(&self.read_edit(store, number).await?, group, number) {
            Ok((_, Some(hash))) => self.read_root(store, number, hash).await,
            // A damaged edit is reported later, when it is applied.
            _ => Ok(None),
        }
    }

    async fn read_edit(&mut self, store: &StorePort, number: u64) -> Result<Bytes, JobError> {
        self.opener.last_edit = Some(number);
        let name = name::edit(self.known.group, number);
        store.get(&name, 0..MANIFEST_BYTES_MAX).await
    }

    async fn read_root(
        &mut self,
        store: &StorePort,
        number: u64,
        hash: ContentHash,
    ) -> Result<Option<Manifest>, JobError> {
        let (group, name) = (
            self.known.group,
            name::root(self.known.group, number, &hash),
        );
        self.opener.last_edit = None;
        let check = |bytes: Bytes| {
            let (found, manifest) = Manifest::decode_root(&bytes, group, number).ok()?;
            (found == hash).then_some(manifest)
        };
        let root = read_checked(store, &name, check).await?;
        if root.is_none() {
            self.opener.note_damage(name)?;
        }
        Ok(root)
    }

    /// Reads the edit that follows the known manifest, and applies it.
    async fn follow_edit(&mut self, store: &StorePort) -> Result<(), JobError> {
        let (group, number) = (self.known.group, self.known.number + 1);
        let decoded = Edit::decode_with_root(&self.read_edit(store, number).await?, group, number);
        let (edit, root) = decoded.map_err(|error| self.failure(number, error))?;
        if matches!(&self.change, Change::Put(put) if edit.swept.contains(&put.segment.object())) {
            return Err(self.failure(number, ManifestError::Swept));
        }
        // Older roots are skipped, since garbage collection may have deleted them.
        let recent_root = root.filter(|_| self.newest - number < SNAPSHOT_EVERY);
        if let Some(hash) = recent_root
            && let Some(manifest) = self.read_root(store, number, hash).await?
        {
            self.known = manifest;
            return Ok(());
        }
        let touched = |known: &Manifest| known.link_touched_by(&edit);
        self.opener.open(store, &mut self.known, touched).await?;
        let applied = self.known.apply(&edit);
        applied.map_err(|error| self.failure(number, error))?;
        if root.is_some() {
            self.known.pass_checkpoint();
        }
        if recent_root.is_some() {
            // The checkpoint's root was unreadable. Our manifest still links to small leaves that the checkpoint has
            // replaced. A sweep will delete those leaves, so load their content now.
            let sizes = self.sizes.unwrap_or(PageSizes::USUAL);
            let small = |known: &Manifest| known.link_to_refill(sizes);
            self.opener.open(store, &mut self.known, small).await?;
        }
        Ok(())
    }

    /// Creates the edits for the change, and returns the resulting manifest. Returns `None` if the
    /// number of an edit is taken.
    async fn make_change(&mut self, store: &StorePort) -> Result<Option<Manifest>, JobError> {
        let group = self.known.group;
        loop {
            let mut copy = self.known.clone();
            let next_page = |copy: &Manifest| self.change.next_page(copy, self.bounds);
            self.opener.open(store, &mut copy, next_page).await?;
            let Some(edit) = self.change.edit(&copy, self.bounds) else {
                return Ok(Some(copy));
            };
            self.check_overlap(&edit, &copy)?;
            drop(copy);
            let (next, root) = self.prepare(store, &edit).await?;
            let (name, bytes) = (name::edit(group, edit.number), edit.encode_with(root));
            self.newest = edit.number;
            if !store.create(name, vec![bytes.into()]).await? {
                // Either another writer was faster, or the response to our own create was lost.
                // Reading the edit shows which.
                return Ok(None);
            }
            self.known = next;
            let is_paged = self.known.checkpoint() > 0;
            if !is_paged && edit.number.is_multiple_of(SNAPSHOT_EVERY) {
                // A snapshot only lets later readers skip some edits, so a failure to write it is ignored.
                let (name, bytes) = (name::snapshot(group, edit.number), self.known.encode());
                _ = store.create(name, vec![bytes.into()]).await;
            }
            if !is_paged || edit.gone.len() < GONE_PER_EDIT {
                return Ok(Some(self.known.clone()));
            }
        }
    }

    /// Fails if the edit's new segment overlaps a different file, unless `self.bounds` allows replacing
    /// it.
    fn check_overlap(&self, edit: &Edit, manifest: &Manifest) -> Result<(), JobError> {
        if let Some(put) = edit.put.filter(|_| !self.bounds.replaces) {
            let (first, last) = (put.segment.first, put.segment.last);
            let overlapping = manifest.overlapping(first, last);
            let mut staying = overlapping.filter(|other| !edit.gone.contains(&other.first));
            if staying.any(|other| !other.is_same_file(&put.segment)) {
                return Err(self.failure(edit.number, ManifestError::Overlap { first, last }));
            }
        }
        Ok(())
    }

    /// Returns the manifest that results from our own edit. If the edit is a checkpoint, this function first stores the
    /// pages and the root, and also returns the root's hash.
    async fn prepare(
        &mut self,
        store: &StorePort,
        edit: &Edit,
    ) -> Result<(Manifest, Option<ContentHash>), JobError> {
        let mut next = self.known.clone();
        let touched = |next: &Manifest| next.link_touched_by(edit);
        self.opener.open(store, &mut next, touched).await?;
        let applied = next.apply(edit);
        applied.map_err(|error| self.failure(edit.number, error))?;
        // Once a manifest has a checkpoint, older releases cannot read it anyway. Further checkpoints
        // are therefore written even if the caller has not allowed pages.
        let is_paged = next.checkpoint() > 0;
        let is_over = next.segments().len() > MANIFEST_SEGMENTS_MAX && edit.put.is_some();
        if is_over && !is_paged && self.sizes.is_none() {
            return Err(self.failure(edit.number, ManifestError::Full));
        }
        let needs_pages = is_paged || self.sizes.is_some_and(|sizes| next.fills_a_page(sizes));
        if !needs_pages || !edit.number.is_multiple_of(SNAPSHOT_EVERY) {
            return Ok((next, None));
        }
        let sizes = self.sizes.unwrap_or(PageSizes::USUAL);
        let small = |next: &Manifest| next.link_to_refill(sizes);
        self.opener.open(store, &mut next, small).await?;
        let mut packed = next.clone();
        let mut checkpoint = packed.pack(sizes);
        while let Some((name, bytes)) = checkpoint.objects.pop() {
            store.create(name.clone(), vec![bytes.clone()]).await?;
            let is_same = |stored: Bytes| (stored == bytes).then_some(());
            if read_checked(store, &name, is_same).await?.is_none() {
                // The stored page is damaged, and a retry would find the same object. So write a
                // plain edit instead of a checkpoint. The next checkpoint uses other object names.
                return Ok((next, None));
            }
        }
        Ok((packed, Some(checkpoint.root)))
    }

    fn failure(&self, number: u64, error: ManifestError) -> JobError {
        let name = name::edit(self.known.group, number);
        JobError::Manifest { name, error }
    }
}
