//! The manifest, which lists a group's segments in the store as a log of numbered edits with
//! occasional snapshots.
//!
//! Edits and snapshots are JSON lines that can be read without tools: a header line, one line for
//! each segment, and a line with the BLAKE3 hash of all preceding bytes.
//!
//! - Edits are numbered from 1 without gaps, are created only if their name is free, and are never
//!   deleted. Each number therefore has exactly one writer. The manifest is the result of applying
//!   all edits in order.
//! - After every 64th edit, the complete manifest is saved as a snapshot, so that readers can skip the earlier edits.
//!   For a large manifest, that edit is instead a *checkpoint*: it names the root of a tree of immutable pages, which
//!   serves the same purpose. Older versions refuse checkpoints, so the caller must allow them
//!   ([`crate::tier::Tier::allow_pages`]).
//! - Segments do not overlap. A new segment that covers others replaces them.
//! - Before a sweep (garbage collection) deletes an object, an edit must *release* that object. The
//!   order of the edits resolves races between a sweep and a writer: a referenced object is not
//!   released, and a released object can never be referenced.

pub(crate) mod page;
mod tree;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use self::page::{Added, Link};
pub use self::tree::PageSizes;
use crate::name::{self, ContentHash, Segment};

const FORMAT: &str = "quorate-cold-manifest";
const EDIT_FORMAT: &str = "quorate-cold-manifest-edit";
const VERSION: u32 = 1;
/// The format version of a checkpoint, which is an edit that names a root page.
const CHECKPOINT_VERSION: u32 = 2;

/// The number of edits between two snapshots.
pub(crate) const SNAPSHOT_EVERY: u64 = 64;

/// The time until which a stored segment is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Retention {
    /// The segment is kept indefinitely.
    #[default]
    Keep,
    /// The segment expires after this Unix time in seconds.
    Until(u64),
    /// The segment is locked against deletion until this Unix time in seconds, and then expires.
    Locked(u64),
}

/// A segment that is in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    /// The identity of the segment's file.
    #[serde(flatten)]
    pub segment: Segment,
    /// The time until which the segment is kept.
    #[serde(default)]
    pub retention: Retention,
}

impl Retention {
    /// Returns the Unix time after which the segment expires, if it ever does.
    pub(crate) const fn end(self) -> Option<u64> {
        match self {
            Self::Keep => None,
            Self::Until(end) | Self::Locked(end) => Some(end),
        }
    }

    /// Returns the end of the lock in Unix seconds, if there is a lock that ends after `now`.
    #[must_use]
    pub const fn locked_at(self, now: u64) -> Option<u64> {
        match self {
            Self::Locked(end) if end > now => Some(end),
            _ => None,
        }
    }
}

impl Stored {
    /// Returns whether the segment's retention has ended at the Unix time `now`.
    #[must_use]
    pub fn is_over(&self, now: u64) -> bool {
        self.retention.end().is_some_and(|end| now > end)
    }
}

/// A group's manifest.
///
/// [`crate::tier::Tier::publish`] returns a manifest with all of its segments. A manifest from
/// [`crate::tier::Tier::publish_around`] or from the cache of [`crate::offload::Offloads`] may lack the segments in
/// pages that were not read.
#[derive(Clone, Debug)]
pub struct Manifest {
    /// The group whose segments are listed.
    pub group: u64,
    /// The number of the last edit that was applied, or 0 if there is none.
    pub number: u64,
    segments: Vec<Stored>,
    /// For each element of `segments`, the range of edit numbers within which that segment was added.
    added: Vec<Added>,
    /// The links to pages that have not been read. Their segments are not in `segments`.
    links: Vec<Link>,
    /// The number of the newest checkpoint (an edit that names a root page), or 0.
    checkpoint: u64,
    /// A copy of this manifest from before pages were loaded for a reader. Writers start from this copy, so that they
    /// do not rewrite unchanged pages.
    closed: Option<Arc<Manifest>>,
    /// The names of the pages that could not be read.
    damaged: Vec<String>,
    /// Objects that the last sweep marked for deletion and that may still exist.
    swept: BTreeSet<String>,
    /// The highest last index among all segments whose objects were ever marked for deletion.
    swept_upto: u64,
}

/// Manifests are equal if they list the same segments, however they were read.
impl PartialEq for Manifest {
    fn eq(&self, other: &Self) -> bool {
        (self.group, self.number, self.swept_upto) == (other.group, other.number, other.swept_upto)
            && self.segments == other.segments
            && self.links == other.links
            && self.swept == other.swept
    }
}

impl Eq for Manifest {}

/// Errors in a manifest, or in a change to one.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ManifestError {
    /// The line with this number cannot be parsed.
    #[error("line {0} of the manifest cannot be read")]
    Line(usize),
    /// The text is truncated or does not match its hash.
    #[error("the manifest is damaged: its hash does not match")]
    Hash,
    /// The text has an unknown format or version.
    #[error("the manifest has the unknown format version {0}; upgrade to read it")]
    Version(u32),
    /// The group or the number in the content is not the expected one.
    #[error("the manifest is misplaced: it states group {group} and number {number}")]
    Misplaced {
        /// The group that the content states.
        group: u64,
        /// The edit number that the content states.
        number: u64,
    },
    /// A segment partly overlaps another, or its range is empty.
    #[error("segment {first}..={last} overlaps another")]
    Overlap {
        /// The first index of the refused segment.
        first: u64,
        /// The last index of the refused segment.
        last: u64,
    },
    /// The manifest has as many segments as older releases can read, and pages are not allowed.
    #[error("the manifest is full; finish the upgrade of all nodes, which removes its limit")]
    Full,
    /// Garbage collection marked the object for deletion before an edit could reference it, so the
    /// file must be stored under another name.
    #[error("a sweep released the object before the manifest referenced it")]
    Swept,
    /// An edit is missing although later edits exist.
    #[error("the object is missing, although later edits exist")]
    Missing,
}

#[derive(Serialize, Deserialize)]
struct FirstLine {
    format: String,
    version: u32,
    group: u64,
    number: u64,
    segments: usize,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    swept: BTreeSet<String>,
    #[serde(default)]
    swept_upto: u64,
}

#[derive(Serialize, Deserialize)]
struct LastLine {
    blake3: ContentHash,
}

impl Manifest {
    /// Returns the manifest of a group that has nothing in the store.
    #[must_use]
    pub const fn empty(group: u64) -> Self {
        Self {
            group,
            number: 0,
            segments: Vec::new(),
            added: Vec::new(),
            links: Vec::new(),
            checkpoint: 0,
            closed: None,
            damaged: Vec::new(),
            swept: BTreeSet::new(),
            swept_upto: 0,
        }
    }

    /// Returns the segments in the order of their indexes.
    #[must_use]
    pub fn segments(&self) -> &[Stored] {
        &self.segments
    }

    /// Returns the segment that holds this log index.
    #[must_use]
    pub fn holding(&self, index: u64) -> Option<&Stored> {
        let nth = self
            .segments
            .partition_point(|stored| stored.segment.last < index);
        self.segments
            .get(nth)
            .filter(|stored| stored.segment.first <= index)
    }

    /// Returns the segments that hold any of the indexes `first..=last`, apart from those in unread pages.
    pub(crate) fn overlapping(&self, first: u64, last: u64) -> impl Iterator<Item = Segment> {
        let segments = self.segments.iter().map(|line| line.segment);
        segments.filter(move |one| one.first <= last && first <= one.last)
    }

    /// Returns whether the manifest references this segment, or a larger one that contains its
    /// range.
    #[must_use]
    pub(crate) fn covers(&self, segment: &Segment) -> bool {
        self.holding(segment.first).is_some_and(|stored| {
            let other = stored.segment;
            let is_wider = other.last - other.first > segment.last.saturating_sub(segment.first);
            other == *segment || (other.last >= segment.last && is_wider)
        })
    }

    /// Returns whether the manifest references exactly this segment.
    #[must_use]
    pub fn names(&self, segment: &Segment) -> bool {
        self.holding(segment.first)
            .is_some_and(|stored| stored.segment == *segment)
    }

    /// Returns whether the manifest references the object with this name. If the answer depends on an unread page, the
    /// object counts as referenced.
    #[must_use]
    pub(crate) fn names_object(&self, object: &str) -> bool {
        name::range_of(self.group, object).is_some_and(|(first, _)| {
            let line = self.holding(first);
            line.is_some_and(|line| line.segment.object() == object)
                || self.link_in(first, first).is_some()
        })
    }

    /// Returns whether the last sweep marked the object with this name for deletion.
    #[must_use]
    pub(crate) fn has_swept(&self, object: &str) -> bool {
        self.swept.contains(object)
    }

    /// Returns `file` with a copy number chosen so that no sweep has released the resulting object
    /// name. `taken` is a copy number that cannot be used because that object is lost or damaged.
    ///
    /// A sweep may release a name and delete the object much later. If such a late deletion could hit this file, the
    /// copy number is derived from the manifest's current edit number. No earlier writer can have used the resulting
    /// name, and the job that adds the segment sees all later edits.
    #[must_use]
    pub(crate) const fn free_name(&self, file: Segment, taken: Option<u64>) -> Segment {
        let next = match taken {
            Some(copy) => copy.saturating_add(1),
            None => 0,
        };
        if file.last > self.swept_upto && next < COPIES_COUNTED {
            return file.as_copy(next);
        }
        file.as_copy(COPIES_COUNTED + self.number)
    }

    /// Adds a segment, which replaces all segments that it covers.
    ///
    /// # Errors
    /// Fails if the segment partly overlaps another, overlaps a page that was not read, or belongs
    /// to another group.
    pub fn put(&mut self, stored: Stored) -> Result<(), ManifestError> {
        let to = self.number.saturating_add(1);
        self.add(stored, Added { from: 1, to })
    }

    fn add(&mut self, stored: Stored, added: Added) -> Result<(), ManifestError> {
        let Segment {
            group, first, last, ..
        } = stored.segment;
        let overlap = ManifestError::Overlap { first, last };
        if group != self.group {
            return Err(ManifestError::Misplaced { group, number: 0 });
        }
        if first > last || self.link_in(first, last).is_some() {
            return Err(overlap);
        }
        let from = self
            .segments
            .partition_point(|other| other.segment.last < first);
        let to = self
            .segments
            .partition_point(|other| other.segment.first <= last);
        let is_covered =
            |other: &Stored| other.segment.first >= first && other.segment.last <= last;
        if !self.segments[from..to].iter().all(is_covered) {
            return Err(overlap);
        }
        self.segments.splice(from..to, [stored]);
        self.added.splice(from..to, [added]);
        self.closed = None;
        Ok(())
    }

    /// Returns the next edit, which removes the segments that start at the indexes in `gone` and
    /// adds `put`.
    #[must_use]
    pub const fn edit(&self, put: Option<Stored>, gone: Vec<u64>) -> Edit {
        Edit {
            group: self.group,
            number: self.number + 1,
            gone,
            put,
            swept: BTreeSet::new(),
        }
    }

    /// Returns the next edit, which marks these unreferenced objects for deletion. They can never
    /// be referenced afterwards.
    #[must_use]
    pub(crate) const fn sweep(&self, objects: BTreeSet<String>) -> Edit {
        Edit {
            group: self.group,
            number: self.number + 1,
            gone: Vec::new(),
            put: None,
            swept: objects,
        }
    }

    /// Applies the next edit.
    ///
    /// # Errors
    /// Fails if the edit does not have the next number or conflicts with the manifest. The manifest
    /// may then be partly changed.
    pub(crate) fn apply(&mut self, edit: &Edit) -> Result<(), ManifestError> {
        if (edit.group, edit.number) != (self.group, self.number + 1) {
            return Err(ManifestError::Misplaced {
                group: edit.group,
                number: edit.number,
            });
        }
        if let Some(Link { first, last, .. }) = self.link_touched_by(edit) {
            return Err(ManifestError::Overlap { first, last });
        }
        if !edit.gone.is_empty() {
            let gone: BTreeSet<u64> = edit.gone.iter().copied().collect();
            let stays = |stored: &Stored| !gone.contains(&stored.segment.first);
            let mut lines = self.segments.iter();
            self.added.retain(|_| lines.next().is_some_and(stays));
            self.segments.retain(stays);
        }
        if let Some(stored) = edit.put {
            let (from, to) = (edit.number, edit.number);
            self.add(stored, Added { from, to })?;
        }
        if !edit.swept.is_empty() {
            let lasts = edit.swept.iter();
            let lasts = lasts.filter_map(|object| name::last_of(self.group, object));
            self.swept_upto = lasts.fold(self.swept_upto, u64::max);
            self.swept.clone_from(&edit.swept);
        }
        self.number = edit.number;
        Ok(())
    }

    /// Encodes the manifest as a snapshot, or as a root page if the manifest links to unread pages.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        if !self.links.is_empty() {
            return self.encode_root().1.into();
        }
        let first = FirstLine {
            format: FORMAT.to_owned(),
            version: VERSION,
            group: self.group,
            number: self.number,
            segments: self.segments.len(),
            swept: self.swept.clone(),
            swept_upto: self.swept_upto,
        };
        let mut text = to_line(&first);
        for stored in &self.segments {
            text += &to_line(stored);
        }
        sign(text)
    }

    /// Decodes the snapshot or root that is stored under this group and number.
    ///
    /// # Errors
    /// Fails if it is damaged, has an unknown version, or states another group or number.
    pub fn decode(bytes: &[u8], group: u64, number: u64) -> Result<Self, ManifestError> {
        if bytes.starts_with(page::MAGIC) {
            return Ok(Self::decode_root(bytes, group, number)?.1);
        }
        let mut lines = verified(bytes)?.lines();
        let first: FirstLine = lines
            .next()
            .and_then(|line| serde_json::from_str(line).ok())
            .ok_or(ManifestError::Line(1))?;
        if first.format != FORMAT || first.version != VERSION {
            return Err(ManifestError::Version(first.version));
        }
        if (first.group, first.number) != (group, number) {
            return Err(ManifestError::Misplaced {
                group: first.group,
                number: first.number,
            });
        }
        let mut manifest = Self::empty(group);
        for (nth, line) in lines.enumerate() {
            let stored = serde_json::from_str(line).map_err(|_| ManifestError::Line(nth + 2))?;
            manifest.add(
                stored,
                Added {
                    from: 1,
                    to: number,
                },
            )?;
        }
        if manifest.segments.len() != first.segments {
            return Err(ManifestError::Hash);
        }
        manifest.number = number;
        (manifest.swept, manifest.swept_upto) = (first.swept, first.swept_upto);
        Ok(manifest)
    }
}

/// One change of a manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edit {
    /// The group whose manifest is changed.
    pub group: u64,
    /// The sequence number of the edit, counted from 1.
    pub number: u64,
    /// The first indexes of the segments that are removed.
    pub gone: Vec<u64>,
    /// The segment that is added, if any. It replaces all segments that it covers.
    pub put: Option<Stored>,
    /// The names of the objects that this edit marks for deletion. The writer of this edit deletes
    /// them, and nobody may reference them afterwards.
    pub swept: BTreeSet<String>,
}

/// Copy numbers below this value are assigned consecutively. A higher copy number is this value plus the number of a
/// manifest edit.
const COPIES_COUNTED: u64 = 256;

#[derive(Serialize, Deserialize)]
struct EditLine {
    format: String,
    version: u32,
    group: u64,
    number: u64,
    gone: Vec<u64>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    swept: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    root: Option<ContentHash>,
}

impl Edit {
    /// Encodes the edit as text.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        self.encode_with(None)
    }

    /// Encodes the edit, as a checkpoint if it has a root.
    pub(crate) fn encode_with(&self, root: Option<ContentHash>) -> Vec<u8> {
        let first = EditLine {
            format: EDIT_FORMAT.to_owned(),
            version: root.map_or(VERSION, |_| CHECKPOINT_VERSION),
            root,
            group: self.group,
            number: self.number,
            gone: self.gone.clone(),
            swept: self.swept.clone(),
        };
        sign(to_line(&first) + &self.put.iter().map(to_line).collect::<String>())
    }

    /// Decodes the edit that is stored under this group and number.
    ///
    /// # Errors
    /// Fails if it is damaged, has an unknown version, or states another group or number.
    pub(crate) fn decode(bytes: &[u8], group: u64, number: u64) -> Result<Self, ManifestError> {
        Ok(Self::decode_with_root(bytes, group, number)?.0)
    }

    /// Decodes an edit, together with the hash of its root if it is a checkpoint.
    pub(crate) fn decode_with_root(
        bytes: &[u8],
        group: u64,
        number: u64,
    ) -> Result<(Self, Option<ContentHash>), ManifestError> {
        let mut lines = verified(bytes)?.lines();
        let first: EditLine = lines
            .next()
            .and_then(|line| serde_json::from_str(line).ok())
            .ok_or(ManifestError::Line(1))?;
        let version = first.root.map_or(VERSION, |_| CHECKPOINT_VERSION);
        if first.format != EDIT_FORMAT || first.version != version {
            return Err(ManifestError::Version(first.version));
        }
        if (first.group, first.number) != (group, number) {
            return Err(ManifestError::Misplaced {
                group: first.group,
                number: first.number,
            });
        }
        let put = lines.next().map(serde_json::from_str);
        let put = put.transpose().map_err(|_| ManifestError::Line(2))?;
        if lines.next().is_some() {
            return Err(ManifestError::Line(3));
        }
        let edit = Self {
            group,
            number,
            gone: first.gone,
            put,
            swept: first.swept,
        };
        Ok((edit, first.root))
    }
}

/// Appends the line with the text's hash.
fn sign(text: String) -> Vec<u8> {
    let hash = ContentHash::of(text.as_bytes());
    (text + &to_line(&LastLine { blake3: hash })).into_bytes()
}

/// Verifies the hash in the last line, and returns the text before that line.
fn verified(bytes: &[u8]) -> Result<&str, ManifestError> {
    let text = std::str::from_utf8(bytes).map_err(|_| ManifestError::Hash)?;
    let body = text.strip_suffix('\n').ok_or(ManifestError::Hash)?;
    let (lines, last) = body.rsplit_once('\n').ok_or(ManifestError::Hash)?;
    let last: LastLine = serde_json::from_str(last).map_err(|_| ManifestError::Hash)?;
    if ContentHash::of(&bytes[..=lines.len()]) == last.blake3 {
        Ok(lines)
    } else {
        Err(ManifestError::Hash)
    }
}

fn to_line(value: &impl Serialize) -> String {
    let mut line = serde_json::to_string(value).expect("numbers and short strings");
    let _ = writeln!(line);
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(first: u64, last: u64) -> Stored {
        Stored {
            segment: Segment {
                group: 5,
                first,
                last,
                bytes: 100,
                hash: ContentHash::of(&first.to_le_bytes()),
                copy: 0,
            },
            retention: Retention::Until(first),
        }
    }

    fn manifest() -> Manifest {
        let mut manifest = Manifest::empty(5);
        for (first, last) in [(11, 20), (1, 10), (31, 40)] {
            manifest.put(stored(first, last)).expect("they are apart");
        }
        manifest.number = 3;
        manifest
    }

    #[test]
    fn it_is_read_back_and_every_damaged_byte_is_told() {
        let manifest = manifest();
        let text = manifest.encode();
        assert_eq!(Manifest::decode(&text, 5, 3), Ok(manifest));
        assert_eq!(
            Manifest::decode(&text, 5, 4),
            Err(ManifestError::Misplaced {
                group: 5,
                number: 3
            })
        );
        for nth in 0..text.len() {
            let mut damaged = text.clone();
            damaged[nth] ^= 1;
            assert!(Manifest::decode(&damaged, 5, 3).is_err(), "byte {nth}");
            assert!(
                Manifest::decode(&text[..nth], 5, 3).is_err(),
                "cut at {nth}"
            );
        }
    }

    #[test]
    fn a_larger_segment_takes_the_place_of_those_it_covers() {
        let mut manifest = manifest();
        assert_eq!(manifest.holding(20), Some(&stored(11, 20)));
        assert_eq!(manifest.holding(25), None);
        let overlap = ManifestError::Overlap {
            first: 15,
            last: 31,
        };
        assert_eq!(manifest.put(stored(15, 31)), Err(overlap));
        manifest.put(stored(1, 20)).expect("it covers two");
        let firsts: Vec<u64> = manifest
            .segments()
            .iter()
            .map(|s| s.segment.first)
            .collect();
        assert_eq!(firsts, [1, 31]);
        assert!(manifest.names(&stored(1, 20).segment) && !manifest.names(&stored(1, 10).segment));
        assert!(
            manifest.covers(&stored(1, 10).segment) && !manifest.covers(&stored(31, 50).segment)
        );
    }

    #[test]
    fn a_name_that_was_swept_is_never_free_again() {
        let mut manifest = manifest();
        let file = stored(21, 30).segment;
        assert_eq!(manifest.free_name(file, None), file);
        assert_eq!(manifest.free_name(file, Some(0)), file.as_copy(1));
        let swept: BTreeSet<String> = [file.object()].into();
        let edit = manifest.sweep(swept);
        assert_eq!(Edit::decode(&edit.encode(), 5, 4).as_ref(), Ok(&edit));
        manifest.apply(&edit).expect("it is the next");
        assert!(manifest.has_swept(&file.object()) && !manifest.names_object(&file.object()));
        assert_eq!(manifest.free_name(file, None), file.as_copy(260));
        assert_eq!(manifest.free_name(file, Some(0)), file.as_copy(260));
        let later = stored(31, 40).segment;
        assert_eq!(manifest.free_name(later, None), later);
        assert_eq!(manifest.free_name(later, Some(255)), later.as_copy(260));
        let text = manifest.encode();
        assert_eq!(Manifest::decode(&text, 5, 4), Ok(manifest));
    }

    #[test]
    fn edits_in_their_order_come_to_the_manifest() {
        let mut manifest = manifest();
        let edit = manifest.edit(Some(stored(41, 50)), vec![1, 31]);
        let text = edit.encode();
        assert_eq!(Edit::decode(&text, 5, 4).as_ref(), Ok(&edit));
        for nth in 0..text.len() {
            let mut damaged = text.clone();
            damaged[nth] ^= 1;
            assert!(Edit::decode(&damaged, 5, 4).is_err(), "byte {nth}");
        }
        manifest.apply(&edit).expect("it is the next");
        let misplaced = ManifestError::Misplaced {
            group: 5,
            number: 4,
        };
        assert_eq!(manifest.apply(&edit), Err(misplaced), "only once");
        let firsts: Vec<u64> = manifest
            .segments()
            .iter()
            .map(|s| s.segment.first)
            .collect();
        assert_eq!((firsts, manifest.number), (vec![11, 41], 4));
    }
}
