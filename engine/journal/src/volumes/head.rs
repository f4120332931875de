//! The head file of an index volume, which describes the volume and its eight children. The children
//! are lower volumes or, at height 1, chapters (immutable files of history).
//!
//! ```text
//! summary      of the volume itself
//! children     eight summaries, or at height 1 eight descriptions of chapters
//! checksums    at height 1, a u32 for each page of each chapter
//! checksum     XXH3-64 of all bytes before it, seeded with the file's number
//! ```

use xxhash_rust::xxh3::xxh3_64_with_seed;
use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::chapter::{Footer, Section};
use crate::limits::CHAPTER_ROW_BITS;
use crate::volumes::names::{CHILDREN, Table, Volume};
use crate::volumes::pages::PAGE_BYTES;
use crate::volumes::table::Layout;

/// A range of ids that includes both ends. It is empty if the first is greater than the last.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub(super) struct IdRange {
    pub(super) first: U128,
    pub(super) last: U128,
}

impl IdRange {
    pub(super) const EMPTY: Self = Self::new(u128::MAX, 0);

    pub(super) const fn new(first: u128, last: u128) -> Self {
        Self {
            first: U128::new(first),
            last: U128::new(last),
        }
    }

    #[inline]
    pub(super) const fn contains(&self, id: u128) -> bool {
        self.first.get() <= id && id <= self.last.get()
    }

    /// Returns the smallest range that covers both.
    #[inline]
    pub(super) fn joined(self, other: Self) -> Self {
        Self::new(
            self.first.get().min(other.first.get()),
            self.last.get().max(other.last.get()),
        )
    }
}

/// The facts from which a search decides whether to descend into an index volume.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub(super) struct Summary {
    /// The checksum of the last chapter's footer, which covers the whole history up to there.
    pub(super) seal: U128,
    /// The seal (the checksum above) of the volume before this one, or 0 in the first.
    pub(super) previous: U128,
    /// The seed with which ids are hashed, so that no client can choose ids that collide.
    pub(super) seed: U64,
    pub(super) timestamp_last: U64,
    /// The range of the increasing ids, which have no entries in the volume's id table.
    pub(super) band: IdRange,
    /// The highest id in the `band` of any volume up to this one. The first value leaves out the last volume of height
    /// 1, and the second value includes that volume.
    pub(super) reach: [U128; 2],
    /// The range of the ids that have entries in the volume's id table.
    pub(super) listed: IdRange,
    /// 1 if the table of fields also indexes the common values (those that many rows share) for all of the volume's
    /// rows; see `Footer::common_values`.
    pub(super) has_common_values: U64,
    pub(super) tables: [Layout; 2],
}

impl Summary {
    pub(super) const fn layout(&self, table: Table) -> &Layout {
        &self.tables[table as usize]
    }
}

/// The description of a chapter in the head of its volume.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct ChapterEntry {
    /// The number of the chapter's file.
    pub(super) file: U64,
    pub(super) bytes: U64,
    /// The range of the chapter's ids that lie in the volume's `band` (its range of increasing ids).
    pub(super) band: IdRange,
    pub(super) footer: Footer,
}

impl ChapterEntry {
    fn is_sound(&self) -> bool {
        let is_within = |section: &Section| {
            section.offset.get().saturating_add(section.bytes.get()) <= self.bytes.get()
        };
        CHAPTER_ROW_BITS.contains(&self.footer.row_bits.get())
            && self.bytes.get() <= u32::MAX.into()
            && self.footer.sections.iter().all(is_within)
    }

    pub(super) const fn pages(&self) -> u64 {
        self.bytes.get().div_ceil(PAGE_BYTES as u64)
    }
}

/// The verified head file of an index volume, which describes the volume and its children.
#[derive(Debug)]
pub(crate) struct Head {
    pub(super) volume: Volume,
    pub(super) summary: Summary,
    /// The children of a volume above height 1.
    pub(super) children: Vec<Summary>,
    /// The children of a volume of height 1.
    pub(super) chapters: Vec<ChapterEntry>,
    pub(super) checksums: Vec<U32>,
}

impl Head {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = [
            self.summary.as_bytes(),
            self.children.as_bytes(),
            self.chapters.as_bytes(),
            self.checksums.as_bytes(),
        ]
        .concat();
        let checksum = xxh3_64_with_seed(&bytes, self.volume.head_file());
        bytes.extend_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Returns `None` unless the bytes are the intact head of this volume.
    pub(super) fn parse(volume: Volume, bytes: &[u8]) -> Option<Self> {
        let (content, checksum) = U64::read_from_suffix(bytes).ok()?;
        (checksum == xxh3_64_with_seed(content, volume.head_file())).then_some(())?;
        let (summary, rest) = Summary::read_from_prefix(content).ok()?;
        let chapters = if volume.height == 1 { CHILDREN } else { 0 };
        let (children, rest) =
            <[Summary]>::ref_from_prefix_with_elems(rest, CHILDREN - chapters).ok()?;
        let (chapters, rest) = <[ChapterEntry]>::ref_from_prefix_with_elems(rest, chapters).ok()?;
        let checksums = <[U32]>::ref_from_bytes(rest).ok()?;
        chapters.iter().all(ChapterEntry::is_sound).then_some(())?;
        let pages: u64 = chapters.iter().map(ChapterEntry::pages).sum();
        let mut layouts = children.iter().chain([&summary]).flat_map(|one| one.tables);
        let is_sound =
            pages == checksums.len() as u64 && layouts.all(|layout| layout.is_sound(volume));
        is_sound.then(|| Self {
            volume,
            summary,
            children: children.to_vec(),
            chapters: chapters.to_vec(),
            checksums: checksums.to_vec(),
        })
    }

    /// Returns the checksum of a page of a chapter, if the chapter has that page.
    pub(super) fn page_checksum(&self, child: usize, page: u64) -> Option<u32> {
        let before: u64 = self.chapters[..child].iter().map(ChapterEntry::pages).sum();
        (page < self.chapters[child].pages())
            .then(|| self.checksums[(before + page) as usize].get())
    }

    pub(super) fn timestamp_last(&self, child: usize) -> u64 {
        match self.chapters.get(child) {
            Some(chapter) => chapter.footer.timestamp_last.get(),
            None => self.children[child].timestamp_last.get(),
        }
    }

    /// Returns a bitmap of the children whose range of increasing ids contains this id.
    pub(super) fn bands_around(&self, id: u128) -> u8 {
        let chapters = self.chapters.iter().map(|chapter| chapter.band);
        let bands = chapters.chain(self.children.iter().map(|child| child.band));
        let bits = (0..).zip(bands);
        bits.fold(0, |all, (child, band)| {
            all | u8::from(band.contains(id)) << child
        })
    }

    /// Returns the bytes of memory that the head uses, which is about the size of its file.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.children.as_bytes().len()
            + self.chapters.as_bytes().len()
            + self.checksums.as_bytes().len()
    }
}
