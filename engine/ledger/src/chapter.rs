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
//! - [`journal::chapter`] defines the footer and the hash indexes.
//! - Corrupt content never causes a read out of bounds.

pub(crate) mod balance_stream;
pub(crate) mod balances;
pub(crate) mod chapter_set;
pub(crate) mod event_row;
pub(crate) mod find_blocks;
pub(crate) mod packed_rows;
pub(crate) mod sieve;
pub(crate) mod sparse_index;

use core::ops::{Deref, Range};
use std::sync::Arc;

use journal::chapter::{
    CHAPTER_VERSION, CHAPTER_VERSION_RECORDS, CHAPTER_VERSION_SPARSE, ChapterFile,
};
use journal::limits::FANOUT_BITS;
use machine::state_machine::{ChapterBytes, RestoreError};
use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, FromZeros};

use crate::chapter::balances::Both;
use crate::chapter::event_row::EventRow;
use crate::chapter::find_blocks::{Field, Key};
use crate::chapter::packed_rows::PackedRows;
use crate::records::transfer::TransferFlags;

/// An open chapter of a ledger, whose footer has been validated. Clones share the underlying bytes.
#[derive(Clone)]
pub(crate) struct Chapter {
    file: ChapterFile,
    is_packed: bool,
}

impl Deref for Chapter {
    type Target = ChapterFile;

    #[inline]
    fn deref(&self) -> &ChapterFile {
        &self.file
    }
}

impl Chapter {
    /// Reads the footer and checks that it is valid and consistent with the file's length.
    /// [`Self::check_content`] verifies the rest of the file.
    pub(crate) fn open(bytes: Arc<dyn ChapterBytes>) -> Result<Self, RestoreError> {
        Self::of(ChapterFile::open(bytes)?)
    }

    /// Checks that a file has the format and the size of a ledger's chapter.
    pub(crate) fn of(file: ChapterFile) -> Result<Self, RestoreError> {
        let (footer, rows) = (file.footer(), file.section_range(0));
        let (row_bits, is_packed) = (footer.row_bits.get(), footer.version == CHAPTER_VERSION);
        if footer.version == CHAPTER_VERSION_RECORDS {
            return Err(RestoreError::Version(CHAPTER_VERSION_RECORDS));
        }
        let has_rows = match (footer.tier.get(), is_packed) {
            (0, true) => rows.len() >= PackedRows::starts_bytes(row_bits),
            (0, false) => rows.len() == size_of::<EventRow>() << row_bits,
            _ => rows.is_empty(),
        };
        match has_rows {
            true => Ok(Self { file, is_packed }),
            false => Err(RestoreError::Malformed(file.section_range(4).end as u64)),
        }
    }

    /// Verifies the checksum of the content, and checks that all rows and balances can be decoded.
    pub(crate) fn check_content(&self) -> Result<(), RestoreError> {
        if !self.has_its_content() {
            return Err(RestoreError::Malformed(0));
        }
        if self.footer().tier.get() > 0 {
            return Ok(());
        }
        if self.is_packed && !self.packed().is_sound() {
            return Err(RestoreError::Malformed(0));
        }
        let rows = 1 << self.footer().row_bits.get();
        if balance_stream::is_sound(rows, self.section(1), self.section(2)) {
            Ok(())
        } else {
            Err(RestoreError::Malformed(self.section_range(1).start as u64))
        }
    }

    /// Passes each row of a tier-0 chapter that has one of these flags to `take`. It may pass other
    /// rows too.
    pub(crate) fn read_flagged(&self, flags: TransferFlags, take: impl FnMut(&EventRow)) {
        match self.is_packed {
            true => self.packed().read_flagged(flags, take),
            false => self.read(0..self.rows().len(), take),
        }
    }

    /// Returns whether the field index records which blocks contain each ledger, code and amount
    /// magnitude.
    pub(crate) fn has_common_values(&self) -> bool {
        self.footer().common_values.get() != 0
    }

    /// Returns whether this chapter is a sparse index; see [`crate::chapter::sparse_index`].
    pub(crate) fn is_sparse(&self) -> bool {
        self.footer().version.get() == CHAPTER_VERSION_SPARSE
    }

    /// Returns whether this is a sparse index that has no id entries, because the ids of its rows
    /// increase over time.
    pub(crate) fn omits_ids(&self) -> bool {
        self.is_sparse() && self.section_range(3).is_empty()
    }

    fn packed(&self) -> PackedRows<'_> {
        PackedRows {
            bytes: self.bytes(),
            section: self.section_range(0),
            row_bits: self.footer().row_bits.get(),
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

    /// Appends the balances after the row at this position, and those of the following rows that are stored together
    /// with that row.
    pub(crate) fn balances_from(&self, position: usize, balances: &mut Vec<Both>) {
        let decoded = balance_stream::read_from(position, self.section(1), self.section(2));
        let count = balance_stream::STRIDE - position % balance_stream::STRIDE;
        balances.extend(decoded.into_iter().flatten().take(count));
    }

    /// Passes a range of the chapter's rows to `take`, each with the balances of its accounts after that row.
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
        self.overlaps(id, id)
    }

    /// Returns whether the chapter's range of ids overlaps the range from `least` to `most`.
    #[inline]
    pub(crate) fn overlaps(&self, least: u128, most: u128) -> bool {
        most >= self.footer().id_min.get() && least <= self.footer().id_max.get()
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
