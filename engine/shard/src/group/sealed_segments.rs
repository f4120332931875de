//! Tracks where a group's entries are kept after log truncation: in sealed segments (immutable files) on this node, or
//! in the object store.
//!
//! - A file is listed once it is durable and open. It may then be read in place.
//! - `stored` holds the entries that the group's log confirms to be in the object store. Only the
//!   local copies of these entries may be deleted, unless there is no object store and the local
//!   files exceed their limit. It includes entries that have expired there, and those that the store must not take.
//! - An upload receipt that names an object store counts only if this node uses that store. After a move to another
//!   store, the node's copy may be the only one from which the new store can get the entries.
//! - Files may overlap for a while, because a replacement becomes durable before the files that it
//!   replaces are deleted.

mod index_ranges;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use sealed::{Codec, Damage, OwnedEntry, SegmentReader};
use wal::archive::{Contents, FileKind, Name};

pub use self::index_ranges::IndexRanges;
use crate::group::group_files::Lent;
use crate::group::redaction::Owners;

/// The options with which a core keeps truncated log entries in sealed segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct History {
    /// The id of the cluster, which is written into every file.
    pub cluster: u128,
    /// The compression of the blocks in a file.
    pub codec: Codec,
    /// The size in bytes at which a file is closed and the next one begins.
    pub file_bytes: u64,
    /// The maximum total bytes of local files. Beyond it, sealing pauses until some files have been
    /// uploaded to the object store. Without an object store, the oldest files are deleted.
    pub bytes_max: u64,
}

impl History {
    /// Returns the default options for a cluster: Zstandard at level 1, files of 32 MiB, and at
    /// most 16 GiB of local files.
    #[must_use]
    pub const fn of(cluster: u128) -> Self {
        Self {
            cluster,
            codec: Codec::Zstd(1),
            file_bytes: 32 << 20,
            bytes_max: 16 << 30,
        }
    }
}

/// An open sealed segment on this node.
#[derive(Clone)]
pub struct SealedSegment {
    /// The index of the segment's first entry.
    pub first: u64,
    /// The index of the segment's last entry.
    pub last: u64,
    /// The length of the file in bytes.
    pub bytes: u64,
    /// The latest timestamp of any entry in the segment, in nanoseconds since the Unix epoch.
    pub newest: u64,
    /// The contents of the file, which are read in place.
    pub contents: Contents,
    /// The owners (such as accounts) of the encryption keys in the segment, once it has been
    /// scanned for erased keys.
    pub(crate) owners: Option<Arc<Owners>>,
}

impl fmt::Debug for SealedSegment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            first, last, bytes, ..
        } = self;
        write!(f, "sealed {first}..={last}, {bytes} bytes")
    }
}

impl SealedSegment {
    /// Opens a segment and verifies that it belongs to this cluster and group.
    ///
    /// # Errors
    /// Returns the damage if the header, footer or envelope is invalid, and `None` if the segment
    /// belongs to another cluster or group.
    pub(crate) fn open(
        cluster: u128,
        group: u64,
        contents: Contents,
    ) -> Result<Self, Option<Damage>> {
        let segment = SegmentReader::open(Lent(contents.clone())).map_err(Some)?;
        if (segment.spec().cluster, segment.spec().group) != (cluster, group) {
            return Err(None);
        }
        Ok(Self {
            first: segment.first(),
            last: segment.last(),
            bytes: segment.file_bytes(),
            newest: segment.time_range().1,
            contents,
            owners: None,
        })
    }

    /// Returns a reader for the segment's entries.
    ///
    /// # Errors
    /// If the file's bytes have changed since it was opened.
    pub(crate) fn segment(&self) -> Result<SegmentReader<Lent>, Damage> {
        SegmentReader::open(Lent(self.contents.clone()))
    }

    pub(crate) fn holds(&self, index: u64) -> bool {
        (self.first..=self.last).contains(&index)
    }
}

/// The sealed segments of one group, and the status of the entries that none of them holds.
#[derive(Clone, Debug, Default)]
pub struct SealedSegments {
    files: Vec<SealedSegment>,
    stored: IndexRanges,
    /// The number that identifies this node's object store, or 0 while it is unknown.
    own_store: u64,
    /// The entries that upload receipts confirm in object stores other than `own_store`, keyed by the store's id.
    elsewhere: BTreeMap<u64, IndexRanges>,
    /// Ranges of entries that will never be sealed on this node, because no node has them or
    /// retention deleted them.
    passed: IndexRanges,
    /// Ranges of entries that this node's log lost before they were sealed. Backfill requests them
    /// from peers.
    lost: IndexRanges,
    /// The index of the snapshot that the replica has last loaded. The replica may have missed upload
    /// receipts in the entries up to that index.
    pub(crate) skipped_upto: u64,
}

impl SealedSegments {
    /// Returns the sealed segments, sorted by their first entries.
    #[must_use]
    pub fn files(&self) -> &[SealedSegment] {
        &self.files
    }

    /// Returns the total size of the sealed segments in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// Returns the ranges of entries that the group's log confirms to be in the object store.
    #[must_use]
    pub const fn stored(&self) -> &IndexRanges {
        &self.stored
    }

    /// Records that the entries `first..=last` are in the object store with this number. The number 0
    /// stands for whichever store the node has.
    pub(crate) fn confirm(&mut self, store: u64, first: u64, last: u64) {
        let ranges = match store == 0 || store == self.own_store {
            true => &mut self.stored,
            false => self.elsewhere.entry(store).or_default(),
        };
        ranges.insert(first, last);
    }

    /// Sets the id of this node's object store, so that the upload receipts which name this store take effect. Returns
    /// true if there were such receipts.
    pub(crate) fn set_store(&mut self, store: u64) -> bool {
        self.own_store = store;
        let confirmed = self.elsewhere.remove(&store).unwrap_or_default();
        for &(first, last) in confirmed.all() {
            self.stored.insert(first, last);
        }
        !confirmed.all().is_empty()
    }

    /// Returns the highest index that a receipt confirms in any store, or 0.
    pub(crate) fn last_uploaded(&self) -> u64 {
        let all = self.elsewhere.values().chain([&self.stored]);
        let ends = all.filter_map(|ranges| ranges.all().last());
        ends.map(|(_, last)| *last).max().unwrap_or(0)
    }

    /// Forgets the upload receipts for the entries after `last`, which the present store lacks.
    pub(crate) fn forget_stored_after(&mut self, last: u64) {
        for ranges in self.elsewhere.values_mut().chain([&mut self.stored]) {
            ranges.remove(last + 1, u64::MAX);
        }
    }

    /// Returns the highest index that is sealed or in the object store, or 0.
    pub(crate) fn last_index(&self) -> u64 {
        let stored = self.stored.all().last().map_or(0, |(_, last)| *last);
        (self.files.iter().map(|file| file.last)).fold(stored, u64::max)
    }

    /// Returns the files with entries that are not in the object store.
    pub(crate) fn unstored(&self) -> impl Iterator<Item = &SealedSegment> {
        let files = self.files.iter();
        files.filter(|file| self.stored.rest_of(file.first, file.last).is_some())
    }

    /// Records that the entries `first..=last` will never be sealed on this node.
    pub(crate) fn pass(&mut self, first: u64, last: u64) {
        self.passed.insert(first, last);
        self.lost.remove(first, last);
    }

    /// Records that the entry at `index` cannot be read from the log and must be fetched from a
    /// peer.
    pub(crate) fn lose(&mut self, index: u64) {
        self.lost.insert(index, index);
    }

    /// Adds a durable file to the list. It replaces a file with the same first entry, because both
    /// have the same name.
    pub(crate) fn insert(&mut self, file: SealedSegment) {
        self.lost.remove(file.first, file.last);
        let nth = self.files.partition_point(|other| other.first < file.first);
        let same = usize::from(
            self.files
                .get(nth)
                .is_some_and(|other| other.first == file.first),
        );
        self.files.splice(nth..nth + same, [file]);
    }

    /// Returns the list's element for this file, or `None` if the file has since been replaced or
    /// deleted.
    pub(crate) fn same_file(&mut self, file: &SealedSegment) -> Option<&mut SealedSegment> {
        let mut files = self.files.iter_mut();
        files.find(|other| Arc::ptr_eq(&other.contents, &file.contents))
    }

    /// Removes the file that begins with the entry `first` from the list, and returns it.
    pub(crate) fn forget(&mut self, first: u64) -> Option<SealedSegment> {
        let nth = self.files.iter().position(|file| file.first == first)?;
        Some(self.files.remove(nth))
    }

    /// Returns the highest index up to which all entries from `first` on need no more sealing,
    /// because they are sealed, in the object store, skipped or lost. Returns `first - 1` if
    /// `first` itself still needs sealing.
    #[must_use]
    pub fn reach(&self, first: u64) -> u64 {
        let mut next = first;
        loop {
            let ranges = [&self.stored, &self.passed, &self.lost];
            let ends = ranges
                .into_iter()
                .filter_map(|some| some.holding(next))
                .map(|(_, end)| end);
            let sealed = self.files.iter().filter(|file| file.holds(next));
            let Some(end) = ends.chain(sealed.map(|file| file.last)).max() else {
                return next.saturating_sub(1);
            };
            next = end.saturating_add(1);
        }
    }

    /// Returns the next range of entries to backfill. That is a range which the log lost, or else
    /// the first range before `end` that is neither sealed, in the object store nor skipped.
    pub(crate) fn gap_before(&self, end: u64) -> Option<(u64, u64)> {
        if let Some(lost) = self.lost.all().first() {
            return Some(*lost);
        }
        let first = self.reach(1) + 1;
        let files = self.files.iter().map(|file| file.first);
        let elsewhere = self.stored.all().iter().chain(self.passed.all());
        let known = files.chain(elsewhere.map(|&(begin, _)| begin));
        let end = known.filter(|begin| *begin > first).fold(end, u64::min);
        (first < end).then(|| (first, end - 1))
    }

    /// Reads the entry at `index` from a sealed segment. Returns `None` if no local file holds it.
    ///
    /// # Errors
    /// If the part of the file that holds the entry is damaged.
    pub fn entry(&self, index: u64) -> Result<Option<OwnedEntry>, Damage> {
        let file = self.files.iter().find(|file| file.holds(index));
        file.map_or(Ok(None), |file| file.segment()?.entry(index))
    }

    /// Returns the first indexes of the files that can be deleted, because they are not in use and
    /// all their entries are in the object store or in another file.
    pub(crate) fn unneeded(&self, is_busy: &dyn Fn(u64) -> bool) -> Vec<u64> {
        let mut gone: Vec<u64> = Vec::new();
        for file in self.files.iter().filter(|file| !is_busy(file.first)) {
            let rest = self.stored.rest_of(file.first, file.last);
            let is_elsewhere = rest.is_none_or(|(first, last)| {
                self.files.iter().any(|other| {
                    other.first != file.first
                        && !self.is_parted_before(other, file.first)
                        && !gone.contains(&other.first)
                        && other.first <= first
                        && last <= other.last
                })
            });
            if is_elsewhere {
                gone.push(file.first);
            }
        }
        gone
    }

    /// Returns whether a range of uploaded entries ends within this file and before `index`. The
    /// file then cannot be uploaded together with the entries from `index` on.
    fn is_parted_before(&self, file: &SealedSegment, index: u64) -> bool {
        let mut stored = self.stored.all().iter();
        stored.any(|(_, end)| (file.first..index).contains(end))
    }

    /// Returns the first file with entries that are not in the object store, and the range of those
    /// entries.
    ///
    /// If the store already has entries from the middle of the file, the range is the part after those
    /// entries. The part before them must come last, because files are named by their first entry, so a
    /// file made from that part replaces the original file.
    pub(crate) fn next_to_store(&self) -> Option<(&SealedSegment, (u64, u64))> {
        self.files.iter().find_map(|file| {
            let (first, last) = self.stored.rest_of(file.first, file.last)?;
            let mut stored = self.stored.all().iter();
            let Some((_, end)) = stored.rfind(|(begin, _)| (first..last).contains(begin)) else {
                return Some((file, (first, last)));
            };
            let is_cut = self.files.iter().any(|other| other.first == end + 1);
            (!is_cut).then_some((file, (end + 1, last)))
        })
    }

    /// Finds at least `least` small adjacent files that can be merged into one file of at most
    /// `bytes` bytes, and returns their range of entries.
    pub(crate) fn mergeable(&self, least: usize, bytes: u64) -> Option<(u64, u64)> {
        let is_small = |file: &SealedSegment| {
            file.bytes <= bytes / 4
                && self.stored.rest_of(file.first, file.last) == Some((file.first, file.last))
        };
        let mut run: Vec<&SealedSegment> = Vec::new();
        for file in &self.files {
            let follows = run.last().is_none_or(|last| last.last + 1 == file.first);
            let fits = run.iter().map(|file| file.bytes).sum::<u64>() + file.bytes <= bytes;
            if !follows || !fits || !is_small(file) {
                if run.len() >= least {
                    break;
                }
                run.clear();
            }
            if is_small(file) {
                run.push(file);
            }
        }
        (run.len() >= least).then(|| (run[0].first, run[run.len() - 1].last))
    }
}

/// Counters of sealed, uploaded and deleted segments since the core started.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct SealCounts {
    /// The number of sealed segments that were written.
    pub sealed_files: u64,
    /// The total bytes of the sealed segments that were written.
    pub sealed_bytes: u64,
    /// The number of sealed segments that were made by merging smaller ones or by splitting one.
    pub sealed_anew: u64,
    /// The number of attempts to write a sealed segment that failed.
    pub seal_failures: u64,
    /// The number of entries that could not be sealed because they could not be read from the log.
    pub unsealable_entries: u64,
    /// The number of sealed segments that were deleted because they were uploaded, replaced, or
    /// beyond the size limit.
    pub sealed_files_gone: u64,
    /// The number of receipts for uploads to the object store that this core applied.
    pub receipts: u64,
    /// The number of uploads to the object store that failed.
    pub store_failures: u64,
}

/// Returns the file name of the group's sealed segment that begins with the entry `first`.
#[must_use]
pub(crate) const fn sealed_segment_name(group: u64, first: u64) -> Name {
    Name {
        group,
        kind: FileKind::Sealed,
        number: first,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(first: u64, last: u64) -> SealedSegment {
        SealedSegment {
            first,
            last,
            bytes: 10,
            newest: 0,
            contents: Arc::new(Vec::new()),
            owners: None,
        }
    }

    fn sealed(files: &[(u64, u64)], stored: &[(u64, u64)]) -> SealedSegments {
        let mut sealed = SealedSegments::default();
        files
            .iter()
            .for_each(|&(first, last)| sealed.insert(file(first, last)));
        stored
            .iter()
            .for_each(|&(first, last)| sealed.confirm(0, first, last));
        sealed
    }

    #[test]
    fn what_is_sealed_or_stored_reaches_as_far_as_nothing_is_missing() {
        let sealed = sealed(&[(11, 20), (31, 40)], &[(1, 10)]);
        assert_eq!(
            (sealed.reach(1), sealed.reach(15), sealed.reach(21)),
            (20, 20, 20)
        );
        assert_eq!(sealed.reach(35), 40);
    }

    #[test]
    fn a_file_is_needless_only_when_each_of_its_entries_is_elsewhere() {
        let nobody = |_| false;
        let all = sealed(&[(1, 10), (11, 20), (15, 30)], &[(1, 14)]);
        assert_eq!(all.unneeded(&nobody), [1, 11], "the rest of 11 is in 15");
        assert_eq!(all.unneeded(&|first| first == 11), [1]);
        let joined = sealed(&[(1, 20), (11, 20)], &[]);
        assert_eq!(joined.unneeded(&nobody), [11]);
        let twins = sealed(&[(1, 20), (2, 20)], &[(1, 1)]);
        assert_eq!(twins.unneeded(&nobody), [1], "one of two stays");
        assert_eq!(twins.next_to_store().expect("a rest").1, (2, 20));
    }

    #[test]
    fn a_file_whose_middle_is_stored_is_stored_from_its_end() {
        let next = |files: &[(u64, u64)], stored: &[(u64, u64)]| {
            let sealed = sealed(files, stored);
            assert!(!sealed.unneeded(&|_| false).contains(&7));
            sealed
                .next_to_store()
                .map(|(file, rest)| (file.first, rest))
        };
        assert_eq!(next(&[(7, 32)], &[(14, 22)]), Some((7, (23, 32))));
        let cut = [(7, 32), (23, 32)];
        assert_eq!(next(&cut[..1], &[(14, 32)]), Some((7, (7, 13))));
        assert_eq!(next(&cut, &[(14, 22)]), Some((23, (23, 32))));
        assert_eq!(sealed(&cut, &[(14, 22)]).unneeded(&|_| false), [0_u64; 0]);
    }

    #[test]
    fn small_neighbours_become_one_file() {
        let sealed = sealed(&[(1, 2), (3, 4), (6, 7), (8, 9), (10, 11)], &[]);
        assert_eq!(sealed.mergeable(3, 100), Some((6, 11)));
        assert_eq!(sealed.mergeable(4, 100), None);
        assert_eq!(sealed.mergeable(2, 30), None, "none is small then");
    }
}
