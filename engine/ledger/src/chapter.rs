//! A chapter is an immutable file of transfer history that is read in place.
//!
//! A tier-0 chapter holds a fixed number of finished rows and their indexes. Every 32 chapters of
//! one tier are followed by a chapter of the next tier, which holds only an index over all their
//! rows, so that a search has few indexes to consult. There are two such upper tiers.
//! `docs/internals/formats-ledger.md` specifies the format.
//!
//! ```text
//! rows               128-byte rows, packed                          tier 0 only
//! balances           varints, and a table of their offsets          tier 0 only
//! ids                hash index of transfer ids and spent ids
//! fields             hash index of the searchable fields
//! footer             256 bytes
//! ```
//!
//! - A chapter depends only on the log, so it has the same bytes on every replica. The log also
//!   determines the row from which chapters are packed (`Ledger::raise`). Earlier rows take 128
//!   bytes each.
//! - Each footer contains the checksum of the previous footer, so the last footer covers the entire
//!   history.
//! - Corrupt content never causes a read out of bounds.

pub(crate) mod balance_stream;
pub(crate) mod balances;
pub(crate) mod chapter_order;
pub(crate) mod chapter_set;
pub(crate) mod event_row;
pub(crate) mod find_blocks;
pub(crate) mod hash_index;
pub(crate) mod index_slice;
pub(crate) mod packed_rows;
pub(crate) mod sieve;
pub(crate) mod sparse_index;

use std::sync::Arc;

use core::ops::Range;

use machine::state_machine::{ChapterBytes, RestoreError};
use xxhash_rust::xxh3::xxh3_128;
use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::chapter::balances::Both;
use crate::chapter::event_row::EventRow;
use crate::chapter::find_blocks::{Field, Key};
use crate::chapter::hash_index::{HashIndex, Shape};
use crate::chapter::packed_rows::PackedRows;
use crate::records::limits::{CHAPTER_ROW_BITS, EVENT_ROWS_MAX, FANOUT_BITS, PART, PARTS, TIERS};
use crate::records::transfer::TransferFlags;

/// The first bytes of a footer.
pub(crate) const MAGIC: [u8; 8] = *b"QLCHAPTR";

/// The format version of a chapter with packed rows.
pub(crate) const CHAPTER_VERSION: u32 = 2;

/// The format version of a chapter with unpacked rows, or of a full index in one file.
pub(crate) const CHAPTER_VERSION_PLAIN: u32 = 1;

/// The format version of one part of a top-tier index that is split into several files.
pub(crate) const CHAPTER_VERSION_PART: u32 = 3;

/// The format version of a sparse index, or of one part of a sparse index.
pub(crate) const CHAPTER_VERSION_SPARSE: u32 = 4;

pub(crate) const FOOTER_BYTES: usize = 256;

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
pub(crate) struct Section {
    pub(crate) offset: U64,
    pub(crate) bytes: U64,
}

impl Section {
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

/// The footer at the end of a chapter file, which describes the chapter and locates its sections.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub(crate) struct Footer {
    pub(crate) magic: [u8; 8],
    pub(crate) version: U32,
    pub(crate) tier: U32,
    /// The chapter's position among the chapters of its tier, counted from 0.
    pub(crate) ordinal: U64,
    /// The base-2 logarithm of the number of rows in a tier-0 chapter.
    pub(crate) row_bits: U32,
    /// 1 if the `fields` index also records which blocks contain each ledger, code and amount
    /// magnitude; see [`crate::tables::common_values`].
    pub(crate) common_values: U32,
    /// The smallest and the largest id in the chapter. If it has no ids, `id_min` is greater than
    /// `id_max`.
    pub(crate) id_min: U128,
    pub(crate) id_max: U128,
    /// The timestamps of the first and the last row.
    pub(crate) timestamp_first: U64,
    pub(crate) timestamp_last: U64,
    /// The byte ranges of the rows, the balances, the balance offsets, the id index and the field
    /// index.
    pub(crate) sections: [Section; 5],
    /// XXH3-128 of all bytes before the footer.
    pub(crate) content: U128,
    /// The `checksum` of the previous chapter, or 0 in the first chapter.
    pub(crate) previous: U128,
    pub(crate) padding: [u8; 48],
    /// XXH3-128 of the footer's first 240 bytes.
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

    pub(crate) fn sum(&self) -> u128 {
        xxh3_128(&self.as_bytes()[..FOOTER_BYTES - size_of::<U128>()])
    }
}

/// Identifies a chapter by its tier and its position within that tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name {
    pub(crate) tier: usize,
    pub(crate) ordinal: u64,
}

impl Name {
    /// Returns the part number if this chapter is one part of a split top-tier index.
    pub(crate) fn part(self) -> Option<usize> {
        (self.tier == PART).then_some(self.ordinal as usize % PARTS)
    }

    /// Returns the name of the top-tier index that this part belongs to. Any other chapter's name
    /// is returned unchanged.
    pub(crate) fn whole(self) -> Self {
        self.part().map_or(self, |_| Self {
            tier: TIERS - 1,
            ordinal: self.ordinal / PARTS as u64,
        })
    }
}

/// An open chapter whose footer has been validated. Clones share the underlying bytes.
#[derive(Clone)]
pub(crate) struct Chapter {
    bytes: Arc<dyn ChapterBytes>,
    footer: Footer,
    is_packed: bool,
    sections: [Range<usize>; 5],
}

impl Chapter {
    /// Reads the footer and checks that it is valid and consistent with the file's length.
    /// [`Self::check_content`] verifies the rest of the file.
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
            && whole.ordinal < EVENT_ROWS_MAX >> position_bits(row_bits, whole.tier);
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

    /// Verifies the checksum of the content, and checks that all rows and balances can be decoded.
    pub(crate) fn check_content(&self) -> Result<(), RestoreError> {
        if !self.has_its_content() {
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

    /// Returns whether the content matches its checksum.
    pub(crate) fn has_its_content(&self) -> bool {
        let all = self.bytes();
        xxh3_128(&all[..all.len() - FOOTER_BYTES]) == self.footer.content.get()
    }

    /// Returns whether the file still ends with the footer that it had when it was opened.
    pub(crate) fn has_its_footer(&self) -> bool {
        self.bytes().ends_with(self.footer.as_bytes())
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        self.bytes.bytes()
    }

    /// Passes each row of a tier-0 chapter that has one of these flags to `take`. It may pass other
    /// rows too.
    pub(crate) fn read_flagged(&self, flags: TransferFlags, take: impl FnMut(&EventRow)) {
        match self.is_packed {
            true => self.packed().read_flagged(flags, take),
            false => self.read(0..self.rows().len(), take),
        }
    }

    pub(crate) fn name(&self) -> Name {
        self.footer.name()
    }

    pub(crate) const fn footer(&self) -> &Footer {
        &self.footer
    }

    /// Returns whether the field index records which blocks contain each ledger, code and amount
    /// magnitude.
    pub(crate) const fn has_common_values(&self) -> bool {
        self.footer.common_values.get() != 0
    }

    /// Returns whether this chapter is a sparse index; see [`crate::chapter::sparse_index`].
    pub(crate) const fn is_sparse(&self) -> bool {
        self.footer.version.get() == CHAPTER_VERSION_SPARSE
    }

    /// Returns whether this is a sparse index that has no id entries, because the ids of its rows
    /// increase over time.
    pub(crate) fn omits_ids(&self) -> bool {
        self.is_sparse() && self.sections[3].is_empty()
    }

    /// Returns the base-2 logarithm of the number of rows that the chapter covers.
    pub(crate) fn position_bits(&self) -> u32 {
        position_bits(self.footer.row_bits.get(), self.footer.tier.get() as usize)
    }

    /// Returns the range of row numbers that the chapter covers.
    pub(crate) fn rows(&self) -> Range<usize> {
        let count = 1_usize << self.position_bits();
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

    /// Returns the row at index `position` of a tier-0 chapter.
    ///
    /// Packed rows were verified when the chapter was attached. If the disk fails later, this
    /// returns zeros, and the node sends out nothing that was computed from them.
    pub(crate) fn row(&self, position: usize) -> EventRow {
        if self.is_packed {
            return self
                .packed()
                .row(position)
                .unwrap_or_else(EventRow::new_zeroed);
        }
        let start = position * size_of::<EventRow>();
        let bytes = &self.section(0)[start..start + size_of::<EventRow>()];
        EventRow::read_from_bytes(bytes).expect("a row is 128 bytes at any address")
    }

    /// Fills `ids` with the ids of the rows from index `position` on, in a tier-0 chapter. This is
    /// cheaper than reading the rows.
    pub(crate) fn read_ids(&self, position: usize, ids: &mut [u128]) {
        if self.is_packed {
            return self.packed().read_ids(position, ids);
        }
        for (id, position) in ids.iter_mut().zip(position..) {
            *id = self.row(position).fields().id.get();
        }
    }

    /// Passes a range of a tier-0 chapter's rows to `take`. This is cheaper than reading them one
    /// at a time.
    pub(crate) fn read(&self, positions: Range<usize>, mut take: impl FnMut(&EventRow)) {
        if self.is_packed {
            self.packed().read(positions, take);
        } else {
            positions.for_each(|position| take(&self.row(position)));
        }
    }

    /// Returns the balances after the row at index `position` of a tier-0 chapter.
    ///
    /// The balances were verified when the chapter was attached. If the disk fails later, this
    /// returns zeros, and the node sends out nothing that was computed from them.
    pub(crate) fn balances(&self, position: usize) -> Both {
        balance_stream::read(position, self.section(1), self.section(2)).unwrap_or_default()
    }

    /// Appends the balances after the row at this position, and after the further rows that are stored with it.
    pub(crate) fn balances_from(&self, position: usize, balances: &mut Vec<Both>) {
        let decoded = balance_stream::read_from(position, self.section(1), self.section(2));
        let count = balance_stream::STRIDE - position % balance_stream::STRIDE;
        balances.extend(decoded.into_iter().flatten().take(count));
    }

    /// Passes a range of the chapter's rows to `take`, each with the balances after it.
    pub(crate) fn read_whole(
        &self,
        positions: Range<usize>,
        mut take: impl FnMut(&EventRow, Both),
    ) {
        let balances = balance_stream::read_from(positions.start, self.section(1), self.section(2));
        let mut balances = balances.into_iter().flatten();
        self.read(positions, |row| {
            take(row, balances.next().unwrap_or_default())
        });
    }

    /// Returns whether the id lies between the chapter's smallest and largest id.
    #[inline]
    pub(crate) fn spans(&self, id: u128) -> bool {
        id >= self.footer.id_min.get() && id <= self.footer.id_max.get()
    }

    fn shape(&self) -> Shape {
        Shape {
            position_bits: self.position_bits(),
        }
    }

    pub(crate) fn ids(&self) -> HashIndex<'_> {
        HashIndex {
            shape: self.shape(),
            bytes: self.section(3),
        }
    }

    /// Returns the index that finds rows by account, user data and other fields.
    pub(crate) fn fields(&self) -> HashIndex<'_> {
        HashIndex {
            shape: self.shape(),
            bytes: self.section(4),
        }
    }

    /// Returns the number of the row with this id. `id_of` reads the id of any row, to resolve hash
    /// collisions.
    pub(crate) fn find_id(&self, id: u128, id_of: impl Fn(usize) -> u128) -> Option<usize> {
        let index = self.ids();
        let first = self.rows().start;
        let row = |entry: &U32| first + index.position(entry.get()) as usize;
        let mut same_hash = index.find(Key::new(Field::Id, id), 0..u32::MAX);
        // Entries with equal hashes are sorted by id. In a part of a split index this holds only among
        // the rows that one tier-1 chapter covers, so each such range of rows needs its own binary
        // search.
        let run_bits = self.position_bits() - self.name().part().map_or(0, |_| FANOUT_BITS);
        while let Some(entry) = same_hash.first() {
            let is_in_run = |other: &U32| row(other) >> run_bits == row(entry) >> run_bits;
            let (run, rest) = same_hash.split_at(same_hash.partition_point(is_in_run).max(1));
            if let Ok(position) = run.binary_search_by_key(&id, |entry| id_of(row(entry))) {
                return Some(row(&run[position]));
            }
            same_hash = rest;
        }
        None
    }
}

/// Returns the base-2 logarithm of the number of rows that a chapter of this tier covers.
pub(crate) fn position_bits(row_bits: u32, tier: usize) -> u32 {
    row_bits + FANOUT_BITS * tier.min(TIERS - 1) as u32
}
