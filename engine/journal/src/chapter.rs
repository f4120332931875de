//! A chapter is an immutable file of history that is read in place.
//!
//! This module defines what all chapters have in common. The state machine defines the format of
//! the rows.
//!
//! ```text
//! three sections     the rows, and whatever their format adds
//! ids                hash index of the rows' ids
//! fields             hash index of the rows' other keys
//! footer             256 bytes
//! ```
//!
//! - A chapter depends only on the log, so it has the same bytes on every replica.
//! - Each footer contains the checksum of the previous footer, so the last footer covers the entire
//!   history.
//! - Corrupt content never causes a read out of bounds.

pub mod block_index;
pub mod chapter_order;
pub mod hash_index;
pub mod index_slice;
pub mod key;

use core::ops::Range;
use std::sync::{Arc, OnceLock};

use machine::state_machine::{ChapterBytes, RestoreError};
use xxhash_rust::xxh3::xxh3_128;
use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::chapter::hash_index::{HashIndex, Shape};
use crate::limits::{CHAPTER_ROW_BITS, FANOUT_BITS, HISTORY_ROWS_MAX, PART, PARTS, TIERS};

/// The first bytes of a footer.
pub const MAGIC: [u8; 8] = *b"QLCHAPTR";

/// The format version of a chapter with packed rows.
pub const CHAPTER_VERSION: u32 = 2;

/// The format version of a chapter with unpacked rows, or of a full index in one file.
pub const CHAPTER_VERSION_PLAIN: u32 = 1;

/// The format version of one part of a top-tier index that is split into several files.
pub const CHAPTER_VERSION_PART: u32 = 3;

/// The format version of a sparse index, or of one part of a sparse index.
pub const CHAPTER_VERSION_SPARSE: u32 = 4;

/// The format version of a chapter with the records of a journal.
pub const CHAPTER_VERSION_RECORDS: u32 = 5;

/// The size of a footer.
pub const FOOTER_BYTES: usize = 256;

/// The byte range of one section of a chapter file.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    FromBytes,
    IntoBytes,
    Immutable,
    KnownLayout,
    Unaligned,
)]
#[repr(C)]
pub struct Section {
    /// The offset of the section's first byte in the file.
    pub offset: U64,
    /// The length of the section in bytes.
    pub bytes: U64,
}

impl Section {
    /// Returns the section that ends before `end`.
    pub fn between(start: u64, end: u64) -> Self {
        Self {
            offset: start.into(),
            bytes: (end - start).into(),
        }
    }

    fn range(&self) -> Option<Range<usize>> {
        let start = usize::try_from(self.offset.get()).ok()?;
        let bytes = usize::try_from(self.bytes.get()).ok()?;
        Some(start..start.checked_add(bytes)?)
    }
}

/// The footer at the end of a chapter file, which describes the chapter and locates its sections.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct Footer {
    /// Always [`MAGIC`].
    pub magic: [u8; 8],
    /// The format of the content.
    pub version: U32,
    /// 0 for a chapter with rows, and more for one that has only indexes.
    pub tier: U32,
    /// The chapter's position among the chapters of its tier, counted from 0.
    pub ordinal: U64,
    /// The base-2 logarithm of the number of rows in a tier-0 chapter.
    pub row_bits: U32,
    /// 1 if the `fields` index also has a list of row blocks for each common value, which is a value that many rows
    /// share.
    pub common_values: U32,
    /// The smallest id in the chapter. If the chapter has no ids, this is greater than `id_max`.
    pub id_min: U128,
    /// The largest id in the chapter.
    pub id_max: U128,
    /// The timestamp of the first row.
    pub timestamp_first: U64,
    /// The timestamp of the last row.
    pub timestamp_last: U64,
    /// The byte ranges of the sections. The row format defines the first three, and the id index and
    /// the field index follow them.
    pub sections: [Section; 5],
    /// XXH3-128 of all bytes before the footer.
    pub content: U128,
    /// The `checksum` of the previous chapter, or 0 in the first chapter.
    pub previous: U128,
    /// Reserved bytes, which are zero.
    pub padding: [u8; 48],
    /// XXH3-128 of the footer's first 240 bytes.
    pub checksum: U128,
}

const _: () = assert!(size_of::<Footer>() == FOOTER_BYTES);

impl Footer {
    /// Returns the footer of a chapter that has no content and no ids yet.
    pub fn begin(version: u32, name: Name, row_bits: u32) -> Self {
        Self {
            magic: MAGIC,
            version: version.into(),
            tier: (name.tier as u32).into(),
            ordinal: name.ordinal.into(),
            row_bits: row_bits.into(),
            id_min: u128::MAX.into(),
            ..Self::new_zeroed()
        }
    }

    /// Completes the footer with the checksum of the content, and links it to the previous chapter.
    pub fn finish(&mut self, previous: &Previous, content: u128) {
        (self.previous, self.content) = (previous.checksum().into(), content.into());
        self.checksum = self.sum().into();
    }

    #[inline]
    fn name(&self) -> Name {
        Name {
            tier: self.tier.get() as usize,
            ordinal: self.ordinal.get(),
        }
    }

    /// Computes the value that `checksum` must have.
    pub fn sum(&self) -> u128 {
        xxh3_128(&self.as_bytes()[..FOOTER_BYTES - size_of::<U128>()])
    }
}

/// Identifies a chapter by its tier and its position within that tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    /// 0 for a chapter with rows.
    pub tier: usize,
    /// The position within the tier, counted from 0.
    pub ordinal: u64,
}

impl Name {
    /// Returns the part number if this chapter is one part of a split top-tier index.
    #[inline]
    pub fn part(self) -> Option<usize> {
        (self.tier == PART).then_some(self.ordinal as usize % PARTS)
    }

    /// Returns the name of the top-tier index that this part belongs to. Any other chapter's name
    /// is returned unchanged.
    #[inline]
    pub fn whole(self) -> Self {
        self.part().map_or(self, |_| Self {
            tier: TIERS - 1,
            ordinal: self.ordinal / PARTS as u64,
        })
    }
}

/// Where a new chapter gets the previous chapter's checksum, which its footer must contain.
pub enum Previous {
    /// The checksum is already known. It is 0 if there is no previous chapter.
    Known(u128),
    /// The previous chapter is still being written. The same thread finishes it first, and stores
    /// its footer here.
    Coming(Arc<OnceLock<Footer>>),
}

impl Previous {
    fn checksum(&self) -> u128 {
        match self {
            Self::Known(checksum) => *checksum,
            Self::Coming(footer) => {
                let footer = footer.get();
                let footer = footer.expect("a group's chapters are made one after the other");
                footer.checksum.get()
            }
        }
    }
}

/// An open chapter whose footer has been validated. Clones share the underlying bytes.
#[derive(Clone)]
pub struct ChapterFile {
    bytes: Arc<dyn ChapterBytes>,
    footer: Footer,
    sections: [Range<usize>; 5],
}

impl ChapterFile {
    /// Reads the footer. [`Self::has_its_content`] verifies the rest of the file.
    ///
    /// # Errors
    /// Fails if the footer is invalid, or inconsistent with the file's length.
    pub fn open(bytes: Arc<dyn ChapterBytes>) -> Result<Self, RestoreError> {
        let all = bytes.bytes();
        let (content, footer) =
            Footer::read_from_suffix(all).map_err(|_| RestoreError::Malformed(all.len() as u64))?;
        let malformed = RestoreError::Malformed(content.len() as u64);
        if footer.magic != MAGIC {
            return Err(malformed);
        }
        match (footer.version.get(), footer.tier.get()) {
            (CHAPTER_VERSION | CHAPTER_VERSION_PLAIN | CHAPTER_VERSION_PART, _)
            | (CHAPTER_VERSION_SPARSE, 1..)
            | (CHAPTER_VERSION_RECORDS, 0) => {}
            (other, _) => return Err(RestoreError::Version(other)),
        }
        let row_bits = footer.row_bits.get();
        let whole = footer.name().whole();
        let sound = footer.checksum.get() == footer.sum()
            && whole.tier < TIERS
            && CHAPTER_ROW_BITS.contains(&row_bits)
            && whole.ordinal < HISTORY_ROWS_MAX >> position_bits(row_bits, whole.tier);
        if !sound {
            return Err(malformed);
        }
        let mut sections: [Range<usize>; 5] = Default::default();
        let mut end = 0;
        for (range, section) in sections.iter_mut().zip(&footer.sections) {
            *range = section.range().ok_or(malformed)?;
            if range.start != end {
                return Err(malformed);
            }
            end = range.end;
        }
        if end != content.len() {
            return Err(malformed);
        }
        Ok(Self {
            bytes,
            footer,
            sections,
        })
    }

    /// Returns the position of a section in the file.
    #[inline]
    pub fn section_range(&self, section: usize) -> Range<usize> {
        self.sections[section].clone()
    }

    /// Returns whether the content matches its checksum.
    pub fn has_its_content(&self) -> bool {
        let all = self.bytes();
        xxh3_128(&all[..all.len() - FOOTER_BYTES]) == self.footer.content.get()
    }

    /// Returns whether the file still ends with the footer that it had when it was opened.
    pub fn has_its_footer(&self) -> bool {
        self.bytes().ends_with(self.footer.as_bytes())
    }

    /// Returns the whole file.
    #[inline]
    pub fn bytes(&self) -> &[u8] {
        self.bytes.bytes()
    }

    /// Returns the chapter's tier and position.
    #[inline]
    pub fn name(&self) -> Name {
        self.footer.name()
    }

    /// Returns the footer that the file had when it was opened.
    #[inline]
    pub const fn footer(&self) -> &Footer {
        &self.footer
    }

    /// Returns the base-2 logarithm of the number of rows that the chapter covers.
    #[inline]
    pub fn position_bits(&self) -> u32 {
        position_bits(self.footer.row_bits.get(), self.footer.tier.get() as usize)
    }

    /// Returns the range of row numbers that the chapter covers.
    #[inline]
    pub fn rows(&self) -> Range<usize> {
        let count = 1_usize << self.position_bits();
        let ordinal = self.name().whole().ordinal as usize;
        ordinal * count..(ordinal + 1) * count
    }

    /// Returns the bytes of a section.
    #[inline]
    pub fn section(&self, section: usize) -> &[u8] {
        self.bytes
            .bytes()
            .get(self.sections[section].clone())
            .unwrap_or(&[])
    }

    #[inline]
    fn shape(&self) -> Shape {
        Shape {
            position_bits: self.position_bits(),
        }
    }

    /// Returns the index that finds rows by id.
    #[inline]
    pub fn ids(&self) -> HashIndex<'_> {
        HashIndex {
            shape: self.shape(),
            bytes: self.section(3),
        }
    }

    /// Returns the index that finds rows by their other keys.
    #[inline]
    pub fn fields(&self) -> HashIndex<'_> {
        HashIndex {
            shape: self.shape(),
            bytes: self.section(4),
        }
    }
}

/// Returns the base-2 logarithm of the number of rows that a chapter of this tier covers.
#[inline]
pub fn position_bits(row_bits: u32, tier: usize) -> u32 {
    row_bits + FANOUT_BITS * tier.min(TIERS - 1) as u32
}

/// Access to a state machine's attached chapters. A chapter is *attached* once the state machine reads the chapter's
/// rows from its file.
pub trait Attached {
    /// Returns the number of attached chapters in each tier.
    fn shape(&self) -> &chapter_order::Shape;

    /// Returns the tier-0 chapter with this ordinal, if it is mapped.
    fn mapped(&self, ordinal: u64) -> Option<&ChapterFile>;
}
