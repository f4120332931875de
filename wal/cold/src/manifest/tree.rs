//! The paged form of a manifest, in which links to pages replace most of the lines. A line
//! describes one segment.
//!
//! - A manifest in memory is a sorted mix of lines and links that never overlap. *Opening* a page
//!   replaces its link with its content.
//! - An edit (one change of the manifest) is applied only to lines, so the pages that it touches are opened first.
//! - A checkpoint is an edit that also *packs* the manifest. Packing moves older lines and links into new pages. Only
//!   the newest stay in the root, so the root's size depends only on the height of the tree.

use std::sync::Arc;

use bytes::Bytes;

use super::page::{Added, Content, Link, Page};
use super::{Edit, Manifest, ManifestError, Stored};
use crate::limits::{BRANCH_LINKS, LEAF_LINES, MERGE_MIN};
use crate::merging;
use crate::name::{self, ContentHash};

/// The sizes of the pages that a writer makes. Readers accept pages of any size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageSizes {
    lines: usize,
    links: usize,
}

impl PageSizes {
    /// The sizes that nodes use.
    pub const USUAL: Self = Self::new(LEAF_LINES, BRANCH_LINKS);

    /// Returns the sizes for leaves of `lines` segments and branches of `links` pages. Sizes below
    /// 2 count as 2.
    #[must_use]
    pub const fn new(lines: usize, links: usize) -> Self {
        Self {
            lines: if lines < 2 { 2 } else { lines },
            links: if links < 2 { 2 } else { links },
        }
    }
}

/// The objects of a checkpoint, which must be in the store before an edit names its root.
#[derive(Debug)]
pub(crate) struct Checkpoint {
    pub(crate) root: ContentHash,
    pub(crate) objects: Vec<(String, Bytes)>,
}

/// Returns how many of the `count` newest items move into full pages of `size` items. One page's worth
/// stays in the root, because segment merges still change the newest lines.
const fn finished(count: usize, size: usize) -> usize {
    (count / size).saturating_sub(1) * size
}

/// Walks backwards from `first` through ranges of log indexes, newest first, and returns the index at which it meets a
/// gap.
///
/// Each range is a tuple of its first index, the first index after its last internal gap, and its last index.
fn reach_back(mut first: u64, ranges: impl Iterator<Item = (u64, u64, u64)>) -> u64 {
    for (begins, unbroken_from, last) in ranges {
        if last.checked_add(1) != Some(first) {
            break;
        }
        first = unbroken_from;
        if unbroken_from != begins {
            break;
        }
    }
    first
}

const fn range_of_line(line: &Stored) -> (u64, u64, u64) {
    (line.segment.first, line.segment.first, line.segment.last)
}

const fn range_of_link(link: &Link) -> (u64, u64, u64) {
    (link.first, link.unbroken_from, link.last)
}

impl Manifest {
    /// Returns the number of segments, including those in pages that were not read.
    #[must_use]
    pub fn segment_count(&self) -> u64 {
        let paged = self.links.iter().map(|link| link.segments);
        paged.fold(self.segments.len() as u64, u64::saturating_add)
    }

    /// Returns the last index of the newest segment, even if it is in a page that was not read, or 0
    /// if there are no segments.
    #[must_use]
    pub fn last_index(&self) -> u64 {
        let line = self.segments.last().map_or(0, |line| line.segment.last);
        line.max(self.links.last().map_or(0, |link| link.last))
    }

    /// Returns the highest index below `end` that lies in a segment or in the range of an unread page.
    #[must_use]
    pub fn index_before(&self, end: u64) -> Option<u64> {
        let lines = self.segments.iter().map(range_of_line);
        let ranges = lines.chain(self.links.iter().map(range_of_link));
        let earlier = ranges.filter(|(first, ..)| *first < end);
        earlier.map(|(.., last)| last.min(end - 1)).max()
    }

    /// Returns the names of the pages that were missing or damaged when this manifest was read. Their content was
    /// recovered from other objects.
    #[must_use]
    pub fn damaged_pages(&self) -> &[String] {
        &self.damaged
    }

    /// Returns the links to the pages that were not read, in the order of their indexes.
    pub(crate) fn links(&self) -> &[Link] {
        &self.links
    }

    /// Returns the number of the newest edit that named a root, or 0 if there is none.
    pub(crate) const fn checkpoint(&self) -> u64 {
        self.checkpoint
    }

    /// Records that the edit just applied is a checkpoint, which means that it names a root.
    pub(crate) const fn pass_checkpoint(&mut self) {
        self.checkpoint = self.number;
    }

    /// Returns the first unread page that may have a segment in this range of indexes.
    pub(crate) fn link_in(&self, first: u64, last: u64) -> Option<Link> {
        let nth = self.links.partition_point(|link| link.last < first);
        let link = self.links.get(nth).copied();
        link.filter(|link| link.first <= last)
    }

    /// Returns an unread page that must be opened before this edit can be applied.
    pub(crate) fn link_touched_by(&self, edit: &Edit) -> Option<Link> {
        let gone = edit.gone.iter().map(|first| (*first, *first));
        let put = edit.put.map(|put| (put.segment.first, put.segment.last));
        gone.chain(put)
            .find_map(|(first, last)| self.link_in(first, last))
    }

    /// Returns a leaf that is less than half full and is directly followed by a line.
    ///
    /// Opening that leaf makes the next checkpoint pack its lines together with the following lines. This refills
    /// leaves that merges have shrunk.
    pub(crate) fn link_to_refill(&self, sizes: PageSizes) -> Option<Link> {
        let is_small = |link: &Link| link.height == 1 && link.segments < sizes.lines as u64 / 2;
        let mut links = self.links.iter().copied().filter(is_small);
        links.find(|link| {
            let next = self.first_after(link.last);
            next.is_some_and(|next| self.holding(next).is_some())
        })
    }

    /// Returns the first index of the next segment that starts after `index`. The page around
    /// `index` must be open.
    pub(crate) fn first_after(&self, index: u64) -> Option<u64> {
        let line = self.segments.get(self.lines_upto(index));
        let link = self.links.iter().find(|link| link.first > index);
        let firsts = [
            line.map(|line| line.segment.first),
            link.map(|link| link.first),
        ];
        firsts.into_iter().flatten().min()
    }

    /// Returns the lowest index from which the store has every entry before `first`. `first` must be
    /// the first index of a segment.
    #[must_use]
    pub fn unbroken_before(&self, first: u64) -> u64 {
        let lines = self.segments.iter().rev().map(range_of_line);
        let links = self.links.iter().rev().map(range_of_link);
        let mut lines = lines.skip_while(|range| range.0 >= first).peekable();
        let mut links = links.skip_while(|range| range.0 >= first).peekable();
        let newest_first = std::iter::from_fn(|| {
            if lines.peek() > links.peek() {
                lines.next()
            } else {
                links.next()
            }
        });
        reach_back(first, newest_first)
    }

    /// Returns whether the retention of any segment has ended at the Unix time `now`.
    pub(crate) fn has_expired(&self, now: u64) -> bool {
        self.links.iter().any(|link| link.expires < now)
            || self.segments.iter().any(|line| line.is_over(now))
    }

    /// Returns the number of lines that start at or before `index`.
    fn lines_upto(&self, index: u64) -> usize {
        self.segments
            .partition_point(|line| line.segment.first <= index)
    }

    /// Replaces a link with the content of its page.
    pub(crate) fn open(
        &mut self,
        link: &Link,
        lines: impl Iterator<Item = Stored>,
        links: impl Iterator<Item = Link>,
    ) {
        let nth = self.links.partition_point(|other| other.first < link.first);
        self.links.splice(nth..=nth, links);
        let at = self.lines_upto(link.first);
        self.segments.splice(at..at, lines);
        let count = self.segments.len() - self.added.len();
        let added = std::iter::repeat_n(link.added, count);
        self.added.splice(at..at, added);
    }

    /// Prepares this manifest to be returned to a caller. `closed` is the manifest as it was before pages were opened
    /// for reading, and `close` restores that state.
    pub(crate) fn present(&mut self, closed: &Self, damaged: Vec<String>) {
        self.closed = (self.links != closed.links).then(|| Arc::new(closed.clone()));
        self.damaged = damaged;
    }

    /// Undoes [`Manifest::present`], so that a checkpoint rewrites only the pages that changed.
    pub(crate) fn close(&mut self) {
        let closed = self.closed.take();
        if let Some(closed) = closed.filter(|closed| closed.number == self.number) {
            *self = Arc::unwrap_or_clone(closed);
        }
        self.damaged.clear();
    }

    /// Returns whether a checkpoint would move any line into a page.
    pub(crate) const fn fills_a_page(&self, sizes: PageSizes) -> bool {
        finished(self.segments.len(), sizes.lines) > 0
    }

    /// Moves all but the newest lines and links into new pages, and returns those pages and the root.
    pub(crate) fn pack(&mut self, sizes: PageSizes) -> Checkpoint {
        let mut objects = Vec::new();
        self.pack_lines(sizes.lines, &mut objects);
        for height in 1..u8::MAX {
            if self.links.iter().all(|link| link.height < height) {
                break;
            }
            self.pack_links(height, sizes.links, &mut objects);
        }
        self.pass_checkpoint();
        let (root, bytes) = self.encode_root();
        objects.push((name::root(self.group, self.number, &root), bytes));
        Checkpoint { root, objects }
    }

    /// Moves lines into leaves. All lines that precede a link are moved, and as many later lines as `finished` allows.
    fn pack_lines(&mut self, size: usize, objects: &mut Vec<(String, Bytes)>) {
        let (mut links, mut from) = (Vec::new(), 0);
        for next in self.links.iter().map(Some).chain([None]) {
            let to = match next {
                Some(link) => self.lines_upto(link.first),
                None => from + finished(self.segments.len() - from, size),
            };
            let lines = self.segments[from..to].chunks(size);
            for (lines, added) in lines.zip(self.added[from..to].chunks(size)) {
                let content = Content::leaf(self.group, self.number, lines);
                links.push(written(&content, summary(lines, added), objects));
            }
            links.extend(next.copied());
            from = to;
        }
        self.segments.drain(..from);
        self.added.drain(..from);
        self.links = links;
    }

    /// Moves links of this height into branches. All that precede a higher link are moved, and as many later ones as
    /// `finished` allows. Links of a lower height always come after the links of this height.
    fn pack_links(&mut self, height: u8, size: usize, objects: &mut Vec<(String, Bytes)>) {
        let higher = self.links.iter().rposition(|link| link.height > height);
        let from = higher.map_or(0, |nth| nth + 1);
        let newest = self.links[from..].iter();
        let to = from
            + finished(
                newest.take_while(|link| link.height == height).count(),
                size,
            );
        let mut links = Vec::new();
        for run in self.links[..to].chunk_by(|one, next| one.height == next.height) {
            if run[0].height != height {
                links.extend_from_slice(run);
                continue;
            }
            for below in run.chunks(size) {
                let content = Content {
                    group: self.group,
                    number: self.number,
                    links: below.to_vec(),
                    ..Content::default()
                };
                links.push(written(&content, summary_of_links(below), objects));
            }
        }
        self.links.splice(..to, links);
    }

    pub(super) fn encode_root(&self) -> (ContentHash, Bytes) {
        let content = Content {
            links: self.links.clone(),
            added: self.added.clone(),
            swept: self.swept.iter().cloned().collect(),
            swept_upto: self.swept_upto,
            ..Content::leaf(self.group, self.number, &self.segments)
        };
        content.encode()
    }

    /// Decodes the root of this group and number, and returns its hash and the manifest.
    pub(crate) fn decode_root(
        bytes: &[u8],
        group: u64,
        number: u64,
    ) -> Result<(ContentHash, Self), ManifestError> {
        let page = Page::parse(bytes, group, number)?;
        if page.content.added.len() != page.content.lines.len() {
            return Err(ManifestError::Hash);
        }
        let swept = page.content.swept.iter();
        let manifest = Self {
            number,
            segments: page.lines().collect(),
            added: page.added().collect(),
            links: page.links().collect(),
            checkpoint: number,
            swept: swept.map(|name| name.as_str().to_owned()).collect(),
            swept_upto: page.content.swept_upto.to_native(),
            ..Self::empty(group)
        };
        Ok((page.hash, manifest))
    }
}

/// Adds a page to the objects of a checkpoint, and returns a link to that page. The link is built from `summary`.
fn written(content: &Content, summary: Link, objects: &mut Vec<(String, Bytes)>) -> Link {
    let (hash, bytes) = content.encode();
    let link = Link {
        hash: hash.0,
        number: content.number,
        ..summary
    };
    let names = link.objects(content.group).into_iter();
    objects.extend(names.map(|name| (name, bytes.clone())));
    link
}

/// Summarises the lines of a leaf, of which there is at least one.
fn summary(lines: &[Stored], added: &[Added]) -> Link {
    let newest = lines[lines.len() - 1].segment;
    let earlier = lines.iter().rev().skip(1).map(range_of_line);
    let ends = lines.iter().filter_map(|line| line.retention.end());
    let merges = lines.windows(MERGE_MIN).filter_map(merging::bytes_needed);
    Link {
        hash: [0; 32],
        number: 0,
        height: 1,
        first: lines[0].segment.first,
        last: newest.last,
        segments: lines.len() as u64,
        unbroken_from: reach_back(newest.first, earlier),
        expires: ends.min().unwrap_or(u64::MAX),
        merge_bytes: merges.min().unwrap_or(u64::MAX),
        added: added.iter().copied().fold(added[0], Added::join),
    }
}

/// Summarises the links of a branch, of which there is at least one.
fn summary_of_links(links: &[Link]) -> Link {
    let all = links.iter().copied().reduce(|before, next| {
        let is_joined = before.last + 1 == next.unbroken_from;
        let unbroken_from = if is_joined { before } else { next }.unbroken_from;
        Link {
            last: next.last,
            segments: before.segments.saturating_add(next.segments),
            unbroken_from,
            expires: before.expires.min(next.expires),
            merge_bytes: before.merge_bytes.min(next.merge_bytes),
            added: before.added.join(next.added),
            ..before
        }
    });
    let all = all.expect("a chunk is not empty");
    Link {
        height: all.height + 1,
        ..all
    }
}
