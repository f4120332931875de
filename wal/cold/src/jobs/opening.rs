//! Reads the pages of a manifest on behalf of a job, and rebuilds missing or damaged pages.
//!
//! A manifest lists a group's segments. Each change to the manifest is stored as a numbered object, called an *edit*. A
//! large manifest is also stored as a tree of *pages*, in which a parent refers to each child by a *link*.
//!
//! - A page is used only if its hash matches the hash in its link.
//! - Edits are never deleted, and a link records which edits added the page's segments. A lost page therefore costs
//!   extra reads, but loses no segment.
//! - If the job may write pages, it stores the rebuilt page, which has the same bytes as the lost one.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::JobError;
use crate::limits::{MANIFEST_BYTES_MAX, PAGE_READS_MAX};
use crate::manifest::page::{Content, Link, Page};
use crate::manifest::{Edit, Manifest, ManifestError, Stored};
use crate::name;
use crate::store::StoreError;
use crate::store_port::StorePort;

/// The number of pages that a job caches, because a job may open the same page more than once.
const REMEMBERED_MAX: usize = 32;

/// Reads a whole edit, snapshot or page of a manifest. Returns `None` if it does not exist.
pub(super) async fn read_whole(store: &StorePort, name: &str) -> Result<Option<Bytes>, JobError> {
    match store.get(name, 0..MANIFEST_BYTES_MAX).await {
        Err(JobError::Store(StoreError::NotFound)) => Ok(None),
        result => result.map(Some),
    }
}

/// Reads an object, and retries while `check` rejects it, because the damage may have happened in transit. Returns
/// `None` if the object is missing or stays damaged.
pub(super) async fn read_checked<T>(
    store: &StorePort,
    name: &str,
    check: impl Fn(Bytes) -> Option<T>,
) -> Result<Option<T>, JobError> {
    for _ in 0..PAGE_READS_MAX {
        let Some(bytes) = read_whole(store, name).await? else {
            break;
        };
        if let Some(accepted) = check(bytes) {
            return Ok(Some(accepted));
        }
    }
    Ok(None)
}

/// A job's reaction when the root or a page of the manifest is missing or damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OnDamage {
    /// The job rebuilds the content in memory.
    Rebuild,
    /// The job rebuilds the content, and also writes a rebuilt page back to the store.
    Repair,
    /// The job fails.
    Fail,
}

#[derive(Debug)]
enum Found {
    Page(Bytes),
    /// The segments below a branch page, rebuilt from the edits because both copies of that page are
    /// lost.
    Lines(Vec<Stored>),
}

/// The part of a job that reads the pages of a manifest.
#[derive(Debug)]
pub(super) struct Opener {
    remembered: VecDeque<(Link, Found)>,
    on_damage: OnDamage,
    /// The names of the objects that were missing or damaged.
    pub(super) damaged: Vec<String>,
    /// The number of the manifest edit that was requested last, or `None` if the latest request was not for an edit.
    pub(super) last_edit: Option<u64>,
}

impl Opener {
    pub(super) const fn new(on_damage: OnDamage) -> Self {
        Self {
            remembered: VecDeque::new(),
            on_damage,
            damaged: Vec::new(),
            last_edit: None,
        }
    }

    /// Loads the page that `next` selects into the manifest, and repeats until `next` returns no link.
    pub(super) async fn open(
        &mut self,
        store: &StorePort,
        manifest: &mut Manifest,
        mut next: impl FnMut(&Manifest) -> Option<Link>,
    ) -> Result<(), JobError> {
        let group = manifest.group;
        while let Some(link) = next(manifest) {
            let position = self.remembered.iter().position(|(other, _)| *other == link);
            if position.is_none() {
                let found = self.read(store, group, link).await?;
                self.remembered.truncate(REMEMBERED_MAX - 1);
                self.remembered.push_front((link, found));
            }
            match &self.remembered[position.unwrap_or(0)].1 {
                Found::Page(bytes) => {
                    let page = Page::linked(bytes, group, &link).expect("it was validated");
                    manifest.open(&link, page.lines(), page.links());
                }
                Found::Lines(lines) => {
                    manifest.open(&link, lines.iter().copied(), std::iter::empty());
                }
            }
        }
        Ok(())
    }

    /// Records that an object is missing or damaged, and fails unless the job may go on.
    pub(super) fn note_damage(&mut self, name: String) -> Result<(), JobError> {
        if !self.damaged.contains(&name) {
            self.damaged.push(name.clone());
        }
        let error = ManifestError::Hash;
        match self.on_damage {
            OnDamage::Rebuild | OnDamage::Repair => Ok(()),
            OnDamage::Fail => Err(JobError::Manifest { name, error }),
        }
    }

    /// Reads a page from its first intact copy. If no copy is intact, rebuilds the page from the manifest's edits.
    async fn read(&mut self, store: &StorePort, group: u64, link: Link) -> Result<Found, JobError> {
        let check = |bytes: Bytes| {
            Page::linked(&bytes, group, &link)
                .is_some()
                .then_some(bytes)
        };
        self.last_edit = None;
        let (mut intact, mut lost) = (None, Vec::new());
        for name in link.objects(group) {
            intact = read_checked(store, &name, check).await?;
            if intact.is_some() {
                break;
            }
            self.note_damage(name.clone())?;
            lost.push(name);
        }
        let found = match intact {
            Some(bytes) => Found::Page(bytes),
            None => rebuild(store, group, link, &mut self.last_edit).await?,
        };
        if let (Found::Page(bytes), OnDamage::Repair) = (&found, self.on_damage) {
            // Errors are ignored, because these copies of the page are already lost and a failed
            // repair makes nothing worse.
            for name in lost {
                _ = store.delete(name.clone()).await;
                _ = store.create(name, vec![bytes.clone()]).await;
            }
        }
        Ok(found)
    }
}

/// Rebuilds a lost page by replaying the manifest's edits, keeping only the segments in the page's
/// range of indexes.
async fn rebuild(
    store: &StorePort,
    group: u64,
    link: Link,
    last_edit: &mut Option<u64>,
) -> Result<Found, JobError> {
    let mut lines = BTreeMap::<u64, Stored>::new();
    for number in link.added.from..=link.number.max(link.added.from) {
        *last_edit = Some(number);
        let edit = read_edit(store, group, number).await?;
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
        // From edit `added.to` on, `lines` has all segments of the page, and perhaps others that a
        // later edit removes.
        if number >= link.added.to && lines.len() as u64 == link.segments {
            let lines: Vec<Stored> = lines.values().copied().collect();
            if link.height > 1 {
                return Ok(Found::Lines(lines));
            }
            let (_, bytes) = Content::leaf(group, link.number, &lines).encode();
            if Page::linked(&bytes, group, &link).is_some() {
                return Ok(Found::Page(bytes));
            }
        }
    }
    let (name, error) = (link.objects(group).swap_remove(0), ManifestError::Hash);
    Err(JobError::Manifest { name, error })
}

/// Reads an edit, and reads it again while it does not match its hash.
async fn read_edit(store: &StorePort, group: u64, number: u64) -> Result<Edit, JobError> {
    let (name, mut reads) = (name::edit(group, number), 1);
    loop {
        let bytes = read_whole(store, &name)
            .await?
            .ok_or(ManifestError::Missing);
        match bytes.and_then(|bytes| Edit::decode(&bytes, group, number)) {
            Ok(edit) => return Ok(edit),
            Err(ManifestError::Hash) if reads < PAGE_READS_MAX => reads += 1,
            Err(error) => return Err(JobError::Manifest { name, error }),
        }
    }
}
