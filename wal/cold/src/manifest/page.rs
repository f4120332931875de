//! Pages: the immutable objects that hold the older part of a large manifest. A *line* in a page describes one segment.
//!
//! ```text
//! "QRTPAGE1" | BLAKE3 of the archive | rkyv archive
//! ```
//!
//! Pages form a tree. A *leaf* lists segments, a *branch* lists pages, and the *root* lists both. A reference to a
//! page, called a *link*, contains the page's hash and a summary of its segments, so that most lookups need not read
//! the page.

use bytes::Bytes;
use rkyv::rancor::Failure;
use rkyv::{Archive, Deserialize, Serialize};

use super::{ManifestError, Retention, Stored};
use crate::name::{self, ContentHash, Segment};

/// The first bytes of every page.
pub(crate) const MAGIC: &[u8; 8] = b"QRTPAGE1";

/// The size in bytes of the magic and the hash.
#[cfg(feature = "testing")]
pub(crate) const HEAD_BYTES: usize = MAGIC.len() + 32;

/// The range of edit numbers within which some segments were added. If the page that lists those segments is lost, it
/// is rebuilt by replaying the edits from the start of this range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub(crate) struct Added {
    pub(crate) from: u64,
    pub(crate) to: u64,
}

impl Added {
    /// Returns the smallest range that contains both ranges.
    pub(crate) fn join(self, other: Self) -> Self {
        Self {
            from: self.from.min(other.from),
            to: self.to.max(other.to),
        }
    }
}

/// A reference to a leaf or a branch, with a summary of all segments below it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub(crate) struct Link {
    pub(crate) hash: [u8; 32],
    /// The number of the edit for which the page was written.
    pub(crate) number: u64,
    /// The page's height in the tree, which is 1 for a leaf. A branch is one higher than its child pages.
    pub(crate) height: u8,
    pub(crate) first: u64,
    pub(crate) last: u64,
    pub(crate) segments: u64,
    /// The lowest index from which the segments reach `last` without a gap.
    pub(crate) unbroken_from: u64,
    /// The earliest Unix time at which one of the segments expires, or `u64::MAX` if none ever does.
    pub(crate) expires: u64,
    /// The smallest size limit for merged files that would allow a merge within one of the leaves, or `u64::MAX` if no
    /// merge is possible.
    pub(crate) merge_bytes: u64,
    pub(crate) added: Added,
}

impl Link {
    /// Returns the names of the objects that hold the page. A branch is stored twice, because rebuilding it would mean
    /// replaying the edits of all its leaves.
    pub(crate) fn objects(&self, group: u64) -> Vec<String> {
        let name = name::page(group, self.first, self.number, &ContentHash(self.hash));
        let twin = (self.height > 1).then(|| format!("{name}-01"));
        [name].into_iter().chain(twin).collect()
    }

    pub(crate) const fn overlaps(&self, first: u64, last: u64) -> bool {
        self.first <= last && first <= self.last
    }
}

#[derive(Archive, Serialize)]
pub(crate) struct PageLine {
    first: u64,
    last: u64,
    bytes: u64,
    hash: [u8; 32],
    copy: u64,
    retention: PageRetention,
}

/// The stored form of [`Retention`], which keeps rkyv out of the public interface.
#[derive(Archive, Serialize)]
pub(crate) enum PageRetention {
    Keep,
    Until(u64),
    Locked(u64),
}

impl From<&Stored> for PageLine {
    fn from(Stored { segment, retention }: &Stored) -> Self {
        Self {
            first: segment.first,
            last: segment.last,
            bytes: segment.bytes,
            hash: segment.hash.0,
            copy: segment.copy,
            retention: match *retention {
                Retention::Keep => PageRetention::Keep,
                Retention::Until(end) => PageRetention::Until(end),
                Retention::Locked(end) => PageRetention::Locked(end),
            },
        }
    }
}

/// The content of a page. Only a root uses the fields after `lines`.
#[derive(Default, Archive, Serialize)]
pub(crate) struct Content {
    pub(crate) group: u64,
    pub(crate) number: u64,
    pub(crate) links: Vec<Link>,
    pub(crate) lines: Vec<PageLine>,
    /// For each element of `lines`, the range of edit numbers within which that segment was added.
    pub(crate) added: Vec<Added>,
    pub(crate) swept: Vec<String>,
    pub(crate) swept_upto: u64,
}

// The format depends on the workspace's rkyv features: little-endian, unaligned, 32-bit pointers.
const _: () = assert!(size_of::<ArchivedLink>() == 105, "the archive's layout");
const _: () = assert!(size_of::<ArchivedPageLine>() == 73, "the archive's layout");
const _: () = assert!(size_of::<ArchivedContent>() == 56, "the archive's layout");
const _: () = assert!(align_of::<ArchivedContent>() == 1, "the archive's layout");

impl Content {
    pub(crate) fn leaf(group: u64, number: u64, lines: &[Stored]) -> Self {
        Self {
            group,
            number,
            lines: lines.iter().map(PageLine::from).collect(),
            ..Self::default()
        }
    }

    pub(crate) fn encode(&self) -> (ContentHash, Bytes) {
        let archive = rkyv::to_bytes::<Failure>(self).expect("a page is far below 2 GiB");
        let hash = ContentHash::of(&archive);
        (hash, [&MAGIC[..], &hash.0, &archive].concat().into())
    }
}

/// A validated page, which is read in place.
#[derive(Clone, Copy)]
pub(crate) struct Page<'a> {
    pub(crate) hash: ContentHash,
    pub(crate) content: &'a ArchivedContent,
}

impl<'a> Page<'a> {
    /// Validates the page that was written for this group and edit.
    pub(crate) fn parse(bytes: &'a [u8], group: u64, number: u64) -> Result<Self, ManifestError> {
        let rest = bytes.strip_prefix(MAGIC).ok_or(ManifestError::Hash)?;
        let (hash, archive) = rest.split_first_chunk().ok_or(ManifestError::Hash)?;
        let hash = ContentHash(*hash);
        if ContentHash::of(archive) != hash {
            return Err(ManifestError::Hash);
        }
        let content = rkyv::access::<ArchivedContent, Failure>(archive);
        let content = content.map_err(|_| ManifestError::Hash)?;
        let stated = (content.group.to_native(), content.number.to_native());
        if stated != (group, number) {
            let (group, number) = stated;
            return Err(ManifestError::Misplaced { group, number });
        }
        let page = Self { hash, content };
        page.check_order()?;
        Ok(page)
    }

    /// Validates the page that `link` refers to.
    pub(crate) fn linked(bytes: &'a [u8], group: u64, link: &Link) -> Option<Self> {
        let page = Self::parse(bytes, group, link.number).ok()?;
        let is_inside = |(first, last)| link.first <= first && last <= link.last;
        let fits = page.hash.0 == link.hash
            && page.ranges().all(is_inside)
            && page.links().all(|below| below.height < link.height);
        fits.then_some(page)
    }

    fn ranges(self) -> impl Iterator<Item = (u64, u64)> {
        let links = self.content.links.iter();
        let lines = self.content.lines.iter();
        let links = links.map(|link| (link.first.to_native(), link.last.to_native()));
        links.chain(lines.map(|line| (line.first.to_native(), line.last.to_native())))
    }

    /// Checks that links and lines are each sorted, and that no two of them overlap.
    fn check_order(self) -> Result<(), ManifestError> {
        let mut ranges: Vec<(u64, u64)> = self.ranges().collect();
        let (links, lines) = ranges.split_at(self.content.links.len());
        if !links.is_sorted() || !lines.is_sorted() {
            return Err(ManifestError::Hash);
        }
        ranges.sort_unstable();
        let mut before = None;
        for (first, last) in ranges {
            if first > last || before.is_some_and(|before| before >= first) {
                return Err(ManifestError::Overlap { first, last });
            }
            before = Some(last);
        }
        Ok(())
    }

    pub(crate) fn links(self) -> impl Iterator<Item = Link> {
        let read = |link| rkyv::deserialize::<Link, Failure>(link).expect("it has only numbers");
        self.content.links.iter().map(read)
    }

    pub(crate) fn lines(self) -> impl Iterator<Item = Stored> {
        self.content.lines.iter().map(move |line| Stored {
            segment: Segment {
                group: self.content.group.to_native(),
                first: line.first.to_native(),
                last: line.last.to_native(),
                bytes: line.bytes.to_native(),
                hash: ContentHash(line.hash),
                copy: line.copy.to_native(),
            },
            retention: match &line.retention {
                ArchivedPageRetention::Keep => Retention::Keep,
                ArchivedPageRetention::Until(end) => Retention::Until(end.to_native()),
                ArchivedPageRetention::Locked(end) => Retention::Locked(end.to_native()),
            },
        })
    }

    pub(crate) fn added(self) -> impl Iterator<Item = Added> {
        self.content.added.iter().map(|added| Added {
            from: added.from.to_native(),
            to: added.to.to_native(),
        })
    }
}
