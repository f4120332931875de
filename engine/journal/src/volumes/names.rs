//! The positions of volumes in the history, and the numbers of their files.

use core::ops::Range;

use machine::old_history::INDEX_FILES;

/// The base-2 logarithm of [`CHILDREN`].
pub const CHILD_BITS: u32 = 3;

/// The number of chapters or volumes that a volume covers.
pub const CHILDREN: usize = 1 << CHILD_BITS;

/// The greatest height. Volumes of that height are larger than the longest history.
pub(crate) const HEIGHTS: usize = 11;

/// The file in which a replica records how far its work on volumes has come.
pub(crate) const PROGRESS_FILE: u64 = INDEX_FILES;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Table {
    /// The ids outside the volume's band, which is its range of increasing ids.
    Ids = 0,
    /// The other keys by which rows are found, which the row format chooses.
    Fields = 1,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Volume {
    /// The height, from 1 to [`HEIGHTS`].
    pub(crate) height: usize,
    /// The position among the volumes of this height, counted from 0.
    pub(crate) ordinal: u64,
}

impl Volume {
    pub(crate) const fn new(height: usize, ordinal: u64) -> Self {
        Self { height, ordinal }
    }

    /// Returns the ordinals of the tier-0 chapters that the volume covers.
    pub(crate) const fn chapters(self) -> Range<u64> {
        let bits = CHILD_BITS * self.height as u32;
        self.ordinal << bits..(self.ordinal + 1) << bits
    }

    /// Returns one of the children. Those of height 0 are chapters.
    pub(crate) const fn child(self, child: usize) -> Self {
        Self::new(self.height - 1, (self.ordinal << CHILD_BITS) + child as u64)
    }

    /// Returns the maximum number of a key's leading bits that select the piece (file) of a table.
    pub(crate) const fn piece_bits_max(self) -> u32 {
        CHILD_BITS * self.height as u32 + 6
    }

    pub(crate) const fn head_file(self) -> u64 {
        self.file(2, 0)
    }

    pub(crate) const fn piece_file(self, table: Table, piece: u64) -> u64 {
        self.file(table as u64, piece)
    }

    const fn file(self, kind: u64, piece: u64) -> u64 {
        let position = self.ordinal << self.piece_bits_max() | piece;
        INDEX_FILES | (self.height as u64) << 59 | kind << 57 | position
    }

    /// Returns the volume to which a head or a piece of a table belongs.
    pub(crate) fn of_index_file(file: u64) -> Option<Self> {
        let height = (file >> 59 & 15) as usize;
        let first = (1..=HEIGHTS)
            .contains(&height)
            .then_some(Self::new(height, 0))?;
        let position = file & ((1 << 57) - 1);
        Some(Self::new(height, position >> first.piece_bits_max()))
    }

    /// Returns the volume of the given height that contains this volume's first chapter.
    pub(crate) const fn ancestor(self, height: usize) -> Self {
        Self::new(
            height,
            self.chapters().start >> (CHILD_BITS * height as u32),
        )
    }
}

/// A count of volumes for each height. A count of n stands for the first n volumes of that height.
pub(crate) type Counts = [u64; HEIGHTS + 2];

/// Returns the volumes among these that have no parent, in the order of their rows.
pub(crate) fn roots(counts: &Counts) -> impl Iterator<Item = Volume> + use<> {
    let counts = *counts;
    (1..=HEIGHTS).rev().flat_map(move |height| {
        let ordinals = counts[height + 1] << CHILD_BITS..counts[height];
        ordinals.map(move |ordinal| Volume::new(height, ordinal))
    })
}
