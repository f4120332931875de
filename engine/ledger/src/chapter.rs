//! A chapter: a finished range of rows with its indexes, or an index over many of those, read in place.
//!
//! ```text
//! rows               as in `event_row`, packed                tier 0 only
//! balances           `balance_stream`: numbers, starts        tier 0 only
//! ids                `hash_index` of the ids of transfers and spent ids
//! fields             `hash_index` of the searchable fields
//! footer             256 bytes
//! ```
//!
//! Tier 0 holds rows. Each 32 chapters of one tier are followed by one of the next, which indexes all their rows, so that
//! a search asks few indexes; two such tiers. Format: `docs/formats-ledger.md`.
//!
//! - A chapter depends on the log alone: the same bytes on every replica. The log also decides from which row on they are
//!   packed (`Ledger::raise`); earlier ones take 128 bytes each.
//! - Its footer has the checksum of the one before it, so the last footer covers all of history.
//! - No content makes a reader leave the bytes.

use std::sync::Arc;

use core::ops::Range;

use raft::state_machine::{ChapterBytes, RestoreError};
use xxhash_rust::xxh3::xxh3_128;
use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::balance_stream;
use crate::balances::Both;
use crate::event_row::EventRow;
use crate::find_blocks::{Field, Key};
use crate::hash_index::{HashIndex, Shape};
use crate::limits::{CHAPTER_ROW_BITS, EVENT_ROWS_MAX, FANOUT_BITS, PART, PARTS, TIERS};
use crate::packed_rows::PackedRows;

/// The first bytes of a footer.
pub(crate) const MAGIC: [u8; 8] = *b"QLCHAPTR";

/// The version with packed rows.
pub const CHAPTER_VERSION: u32 = 2;

/// The version with unpacked rows.
pub(crate) const CHAPTER_VERSION_PLAIN: u32 = 1;

/// The version of a part of an index.
pub(crate) const CHAPTER_VERSION_PART: u32 = 3;

/// The version of a sparse index, or of a part of one.
pub(crate) const CHAPTER_VERSION_SPARSE: u32 = 4;

pub(crate) const FOOTER_BYTES: usize = 256;

/// A range of a file.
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
pub(crate) struct Section {
    pub(crate) offset: U64,
    pub(crate) bytes: U64,
}

impl Section {
    /// The range between two offsets.
    pub(crate) fn between(start: u64, end: u64) -> Self {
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

/// The last bytes of a chapter.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub(crate) struct Footer {
    pub(crate) magic: [u8; 8],
    pub(crate) version: U32,
    pub(crate) tier: U32,
    /// Its place among the chapters of its tier.
    pub(crate) ordinal: U64,
    /// Rows of a chapter of tier 0, as a power of two.
    pub(crate) row_bits: U32,
    /// 1 if `fields` tells which blocks have a ledger, a code or amounts of a size ([`crate::common_values`]).
    pub(crate) common_values: U32,
    /// Least and largest id; the least is above the largest if there are none.
    pub(crate) id_min: U128,
    pub(crate) id_max: U128,
    /// Of the first row and of the last.
    pub(crate) timestamp_first: U64,
    pub(crate) timestamp_last: U64,
    /// Rows, numbers and starts of balances, ids, fields.
    pub(crate) sections: [Section; 5],
    /// XXH3-128 of all bytes before the footer.
    pub(crate) content: U128,
    /// `checksum` of the chapter before this one; 0 in the first.
    pub(crate) previous: U128,
    pub(crate) padding: [u8; 48],
    /// XXH3-128 of the 240 bytes before.
    pub(crate) checksum: U128,
}

const _: () = assert!(size_of::<Footer>() == FOOTER_BYTES);

impl Footer {
    fn name(&self) -> Name {
        Name {
            tier: self.tier.get() as usize,
            ordinal: self.ordinal.get(),
        }
    }

    /// The checksum that the footer should have.
    pub(crate) fn sum(&self) -> u128 {
        xxh3_128(&self.as_bytes()[..FOOTER_BYTES - size_of::<U128>()])
    }
}

/// Which chapter: its tier, and its place in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    pub(crate) tier: usize,
    pub(crate) ordinal: u64,
}

impl Name {
    /// Which part of its index, if it is one.
    pub(crate) fn part(self) -> Option<usize> {
        (self.tier == PART).then_some(self.ordinal as usize % PARTS)
    }

    /// The index that it is a part of, or itself.
    pub(crate) fn whole(self) -> Self {
        self.part().map_or(self, |_| Self {
            tier: TIERS - 1,
            ordinal: self.ordinal / PARTS as u64,
        })
    }
}

/// A chapter that was checked; clones share its bytes.
#[derive(Clone)]
pub(crate) struct Chapter {
    bytes: Arc<dyn ChapterBytes>,
    footer: Footer,
    is_packed: bool,
    sections: [Range<usize>; 5],
}

impl Chapter {
    /// Reads the footer, and checks that it is sound and fits the bytes. Not the content: [`Self::check_content`].
    pub(crate) fn open(bytes: Arc<dyn ChapterBytes>) -> Result<Self, RestoreError> {
        let all = bytes.bytes();
        let (content, footer) =
            Footer::read_from_suffix(all).map_err(|_| RestoreError::Malformed(all.len() as u64))?;
        let malformed = RestoreError::Malformed(content.len() as u64);
        if footer.magic != MAGIC {
            return Err(malformed);
        }
        let is_packed = match footer.version.get() {
            CHAPTER_VERSION_PLAIN | CHAPTER_VERSION_PART => false,
            CHAPTER_VERSION_SPARSE if footer.tier.get() > 0 => false,
            CHAPTER_VERSION => true,
            other => return Err(RestoreError::Version(other)),
        };
        let row_bits = footer.row_bits.get();
        let whole = footer.name().whole();
        let sound = footer.checksum.get() == footer.sum()
            && whole.tier < TIERS
            && CHAPTER_ROW_BITS.contains(&row_bits)
            && whole.ordinal < EVENT_ROWS_MAX >> place_bits(row_bits, whole.tier);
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
        let has_rows = match (footer.tier.get(), is_packed) {
            (0, true) => sections[0].len() >= PackedRows::starts_bytes(row_bits),
            (0, false) => sections[0].len() == size_of::<EventRow>() << row_bits,
            _ => sections[0].is_empty(),
        };
        if end != content.len() || !has_rows {
            return Err(malformed);
        }
        Ok(Self {
            bytes,
            footer,
            is_packed,
            sections,
        })
    }

    /// Checks every byte, and that all balances can be read.
    pub(crate) fn check_content(&self) -> Result<(), RestoreError> {
        let all = self.bytes.bytes();
        let content = &all[..all.len() - FOOTER_BYTES];
        if xxh3_128(content) != self.footer.content.get() {
            return Err(RestoreError::Malformed(0));
        }
        if self.footer.tier.get() > 0 {
            return Ok(());
        }
        if self.is_packed && !self.packed().is_sound() {
            return Err(RestoreError::Malformed(0));
        }
        let rows = 1 << self.footer.row_bits.get();
        if balance_stream::is_sound(rows, self.section(1), self.section(2)) {
            Ok(())
        } else {
            Err(RestoreError::Malformed(self.sections[1].start as u64))
        }
    }

    pub(crate) fn name(&self) -> Name {
        self.footer.name()
    }

    pub(crate) const fn footer(&self) -> &Footer {
        &self.footer
    }

    /// Does its index tell which blocks have a ledger, a code or amounts of a size?
    pub(crate) const fn has_common_values(&self) -> bool {
        self.footer.common_values.get() != 0
    }

    /// See [`crate::sparse_index`].
    pub(crate) const fn is_sparse(&self) -> bool {
        self.footer.version.get() == CHAPTER_VERSION_SPARSE
    }

    /// Is it a sparse index of rows whose ids rise?
    pub(crate) fn omits_ids(&self) -> bool {
        self.is_sparse() && self.sections[3].is_empty()
    }

    /// How many rows it is about, as a power of two.
    pub(crate) fn place_bits(&self) -> u32 {
        place_bits(self.footer.row_bits.get(), self.footer.tier.get() as usize)
    }

    /// The rows that it is about.
    pub(crate) fn rows(&self) -> Range<usize> {
        let count = 1_usize << self.place_bits();
        let ordinal = self.name().whole().ordinal as usize;
        ordinal * count..(ordinal + 1) * count
    }

    fn section(&self, section: usize) -> &[u8] {
        self.bytes
            .bytes()
            .get(self.sections[section].clone())
            .unwrap_or(&[])
    }

    fn packed(&self) -> PackedRows<'_> {
        PackedRows {
            bytes: self.bytes.bytes(),
            section: self.sections[0].clone(),
            row_bits: self.footer.row_bits.get(),
        }
    }

    /// A row of tier 0. Packed rows were checked when the chapter was attached; a disk that fails since gives zeros, and then
    /// nothing leaves that was made of them.
    pub(crate) fn row(&self, place: usize) -> EventRow {
        if self.is_packed {
            return self
                .packed()
                .row(place)
                .unwrap_or_else(EventRow::new_zeroed);
        }
        let start = place * size_of::<EventRow>();
        let bytes = &self.section(0)[start..start + size_of::<EventRow>()];
        EventRow::read_from_bytes(bytes).expect("a row is 128 bytes at any address")
    }

    /// Reads the ids of the rows from a place of tier 0 on, which costs less than the rows.
    pub(crate) fn read_ids(&self, place: usize, ids: &mut [u128]) {
        if self.is_packed {
            return self.packed().read_ids(place, ids);
        }
        for (id, place) in ids.iter_mut().zip(place..) {
            *id = self.row(place).fields().id.get();
        }
    }

    /// Reads the rows at these places of tier 0, which costs less than one by one.
    pub(crate) fn read(&self, places: Range<usize>, mut take: impl FnMut(&EventRow)) {
        if self.is_packed {
            self.packed().read(places, take);
        } else {
            places.for_each(|place| take(&self.row(place)));
        }
    }

    /// The balances after a row of tier 0. They were checked when the chapter was attached; a disk that fails since gives none,
    /// and then nothing leaves that was made of them.
    pub(crate) fn balances(&self, place: usize) -> Both {
        balance_stream::read(place, self.section(1), self.section(2)).unwrap_or_default()
    }

    /// Reads the rows at these places, each with the balances after it.
    pub(crate) fn read_whole(&self, places: Range<usize>, mut take: impl FnMut(&EventRow, Both)) {
        let balances = balance_stream::read_from(places.start, self.section(1), self.section(2));
        let mut balances = balances.into_iter().flatten();
        self.read(places, |row| take(row, balances.next().unwrap_or_default()));
    }

    /// Could it have this id?
    #[inline]
    pub(crate) fn spans(&self, id: u128) -> bool {
        id >= self.footer.id_min.get() && id <= self.footer.id_max.get()
    }

    fn shape(&self) -> Shape {
        Shape {
            place_bits: self.place_bits(),
        }
    }

    /// Where ids are.
    pub(crate) fn ids(&self) -> HashIndex<'_> {
        HashIndex {
            shape: self.shape(),
            bytes: self.section(3),
        }
    }

    /// Where what rows are found by is.
    pub(crate) fn fields(&self) -> HashIndex<'_> {
        HashIndex {
            shape: self.shape(),
            bytes: self.section(4),
        }
    }

    /// The row of an id, given a way to read the id of any row.
    pub(crate) fn find_id(&self, id: u128, id_of: impl Fn(usize) -> u128) -> Option<usize> {
        let index = self.ids();
        let first = self.rows().start;
        let row = |entry: &U32| first + index.place(entry.get()) as usize;
        let mut same_hash = index.find(Key::new(Field::Id, id), 0..u32::MAX);
        // In a part, ids are in order only within each index below.
        let run_bits = self.place_bits() - self.name().part().map_or(0, |_| FANOUT_BITS);
        while let Some(entry) = same_hash.first() {
            let is_in_run = |other: &U32| row(other) >> run_bits == row(entry) >> run_bits;
            let (run, rest) = same_hash.split_at(same_hash.partition_point(is_in_run).max(1));
            if let Ok(place) = run.binary_search_by_key(&id, |entry| id_of(row(entry))) {
                return Some(row(&run[place]));
            }
            same_hash = rest;
        }
        None
    }
}

/// Rows that a chapter is about, as a power of two.
pub(crate) fn place_bits(row_bits: u32, tier: usize) -> u32 {
    row_bits + FANOUT_BITS * tier.min(TIERS - 1) as u32
}
