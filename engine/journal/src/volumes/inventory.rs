//! The facts needed to list and verify a group's old history in an object store, without running its
//! maintenance tasks. The history consists of *chapters* (immutable files of rows) and of the *volumes*
//! that index them.

use std::sync::Arc;

use zerocopy::FromBytes;

use crate::chapter::chapter_order::{Shape, may_have_number};
use crate::chapter::{ChapterFile, FOOTER_BYTES, Footer, MAGIC, Name};
use crate::limits::FANOUT_BITS;
use crate::volumes::head::Head;
use crate::volumes::losses::Losses;
use crate::volumes::names::{CHILDREN, Table, Volume};
use crate::volumes::pages::{Check, PAGE_BYTES};

/// The number of chapters in a volume of height 1, and of children in a higher one.
pub const VOLUME_CHILDREN: u64 = CHILDREN as u64;

/// The number of bytes at the end of a chapter that [`Link::at_end_of`] needs.
pub const LINK_BYTES: usize = FOOTER_BYTES;

/// The most top-tier indexes that a group is assumed to have written before format level 2.
const WHOLE_INDEXES_MAX: u64 = 1 << 10;

/// A chapter's link in the chain of checksums that covers a group's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Link {
    /// The checksum of the chapter's footer.
    pub checksum: u128,
    /// The checksum of the chapter with the previous number.
    pub previous: u128,
    /// The ordinal of the volume of height 1 that covers the chapter, or `None` if the chapter holds
    /// only an index.
    pub volume: Option<u64>,
}

impl Link {
    /// Returns `None` unless the bytes are an intact chapter that can have this number.
    #[must_use]
    pub fn of(number: u64, bytes: Vec<u8>) -> Option<Self> {
        let chapter = ChapterFile::open(Arc::new(bytes)).ok()?;
        (chapter.has_its_content() && may_have_number(chapter.name(), number))
            .then(|| Self::in_footer(chapter.footer()))
    }

    /// Returns `None` unless the bytes end with an intact footer.
    #[must_use]
    pub fn at_end_of(bytes: &[u8]) -> Option<Self> {
        let (_, footer) = Footer::read_from_suffix(bytes).ok()?;
        (footer.magic == MAGIC && footer.checksum == footer.sum()).then(|| Self::in_footer(&footer))
    }

    fn in_footer(footer: &Footer) -> Self {
        Self {
            checksum: footer.checksum.get(),
            previous: footer.previous.get(),
            volume: (footer.tier == 0).then(|| footer.ordinal.get() / VOLUME_CHILDREN),
        }
    }
}

/// The mapping between a group's file numbers and its chapters with rows. In old formats, index-only chapters lie
/// between the chapters with rows. Old history does not need them.
#[derive(Clone, Debug)]
pub struct ChapterOrder {
    shape: Shape,
    losses: Arc<Losses>,
}

impl Default for ChapterOrder {
    /// Returns the order of a group whose chapters all have rows, and which has lost none.
    fn default() -> Self {
        Self::new(Shape::WITHOUT_INDEXES, Arc::default())
    }
}

impl ChapterOrder {
    pub(crate) const fn new(shape: Shape, losses: Arc<Losses>) -> Self {
        Self { shape, losses }
    }

    /// Returns whether a chapter with this number could be an index without rows, in any group. Old
    /// history does not keep such chapters.
    #[must_use]
    pub fn may_be_index(number: u64) -> bool {
        let wholes = 0..=WHOLE_INDEXES_MAX.min(number >> (2 * FANOUT_BITS));
        let mut orders = wholes.map(Some).chain([None]).map(Shape::empty);
        orders.any(|shape| Self::new(shape, Arc::default()).is_index(number))
    }

    /// Returns whether the order of chapters is final. It is final once the group has any old history.
    #[must_use]
    pub const fn is_final(&self) -> bool {
        self.shape.indexed != u64::MAX
    }

    /// Returns the number of the chapter at which the volume of height 1 with this ordinal begins.
    #[must_use]
    pub fn start_of(&self, volume: u64) -> u64 {
        self.number(volume * VOLUME_CHILDREN)
    }

    /// Returns the number of volumes of height 1 that end before the chapter with this number.
    #[must_use]
    pub fn volumes_before(&self, number: u64) -> u64 {
        self.with_rows_before(number) / VOLUME_CHILDREN
    }

    /// Returns whether the old history needs the chapter with this number.
    #[must_use]
    pub fn needs(&self, number: u64) -> bool {
        let is_given_up = self
            .losses
            .end_around(self.with_rows_before(number))
            .is_some();
        !self.is_index(number) && !is_given_up
    }

    /// Returns whether an index volume has files. It has none if it covers a volume whose loss an
    /// operator has accepted.
    #[must_use]
    pub fn has_files(&self, position: Position) -> bool {
        !self.losses.has_gap(&position.volume().chapters())
    }

    /// Returns the number of chapters whose loss an operator has accepted.
    #[must_use]
    pub fn given_up(&self) -> u64 {
        self.losses.chapters()
    }

    fn is_index(&self, number: u64) -> bool {
        self.number(self.with_rows_before(number)) != number
    }

    fn number(&self, ordinal: u64) -> u64 {
        self.shape.number(Name { tier: 0, ordinal })
    }

    /// Returns how many of the chapters with a lower number have rows.
    fn with_rows_before(&self, number: u64) -> u64 {
        let (mut low, mut high) = (0, number);
        while low < high {
            match low.midpoint(high) {
                middle if self.number(middle) < number => low = middle + 1,
                middle => high = middle,
            }
        }
        low
    }
}

/// The position of a volume in its group's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Position {
    /// The height, from 1 on.
    pub height: usize,
    /// The position among the volumes of this height, counted from 0.
    pub ordinal: u64,
}

impl Position {
    /// Creates the position of the volume with this height and ordinal.
    #[must_use]
    pub const fn new(height: usize, ordinal: u64) -> Self {
        Self { height, ordinal }
    }

    /// Returns the volume whose head has this number, or `None` for any other file.
    #[must_use]
    pub fn of_head(file: u64) -> Option<Self> {
        Self::of_file(file).filter(|position| position.head_file() == file)
    }

    /// Returns the volume whose head or table has this number.
    #[must_use]
    pub fn of_file(file: u64) -> Option<Self> {
        let Volume { height, ordinal } = Volume::of_index_file(file)?;
        Some(Self::new(height, ordinal))
    }

    /// Returns the number of the head's file.
    #[must_use]
    pub const fn head_file(self) -> u64 {
        self.volume().head_file()
    }

    /// Returns the first file of each table. A volume of height 1 has no other table files.
    #[must_use]
    pub fn first_pieces(self) -> [u64; 2] {
        [Table::Ids, Table::Fields].map(|table| self.volume().piece_file(table, 0))
    }

    /// Returns the last volume of height 1 that this volume covers. Both end with the same chapter.
    #[must_use]
    pub const fn last_descendant(self) -> Self {
        Self::new(1, self.volume().chapters().end / VOLUME_CHILDREN - 1)
    }

    const fn volume(self) -> Volume {
        Volume::new(self.height, self.ordinal)
    }
}

/// The verified head of a volume.
#[derive(Debug)]
pub struct VolumeHead(Head);

impl VolumeHead {
    /// Returns `None` unless the bytes are the intact head of this volume.
    #[must_use]
    pub fn parse(position: Position, bytes: &[u8]) -> Option<Self> {
        Head::parse(position.volume(), bytes).map(Self)
    }

    /// Returns the checksum of the volume's last chapter.
    #[must_use]
    pub const fn seal(&self) -> u128 {
        self.0.summary.seal.get()
    }

    /// Returns the number and the checksum of each chapter of a volume of height 1.
    pub fn chapters(&self) -> impl Iterator<Item = (u64, u128)> {
        (self.0.chapters.iter()).map(|one| (one.file.get(), one.footer.checksum.get()))
    }

    /// Returns the numbers of the files of the volume's tables.
    pub fn pieces(&self) -> impl Iterator<Item = u64> + use<> {
        let (volume, summary) = (self.0.volume, self.0.summary);
        let tables = [Table::Ids, Table::Fields].into_iter();
        let tables = tables.filter(move |table| summary.layout(*table).bytes > 0);
        tables.flat_map(move |table| {
            (0..summary.layout(table).pieces()).map(move |piece| volume.piece_file(table, piece))
        })
    }

    /// Returns whether the bytes are the complete table file with this number.
    #[must_use]
    pub fn has_piece(&self, file: u64, bytes: &[u8]) -> bool {
        let check = Check::Table(self.seal());
        check.passes(file, 0, bytes) && check.pages(bytes) == (bytes.len() / PAGE_BYTES) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volumes::names::HEIGHTS;

    #[test]
    fn only_the_file_of_a_head_leads_back_to_its_volume() {
        for (height, ordinal) in [(1, 0), (1, 1 << 40), (2, 7), (HEIGHTS, 3)] {
            let position = Position::new(height, ordinal);
            assert_eq!(Position::of_head(position.head_file()), Some(position));
            let [ids, fields] = position.first_pieces();
            for other in [ids, fields, position.head_file() + 1, ordinal, u64::MAX] {
                assert_eq!(Position::of_head(other), None);
            }
        }
    }

    #[test]
    fn the_old_history_needs_the_chapters_with_rows_and_no_index_between_them() {
        for (whole, indexed) in [
            (Some(0), 24),
            (Some(0), 1_500),
            (Some(1), 2_500),
            (None, 70),
        ] {
            let mut shape = Shape::empty(whole);
            shape.indexed = indexed;
            let order = ChapterOrder::new(shape, Arc::default());
            for number in 0..3_000 {
                let next = shape.next();
                assert_eq!(order.needs(number), next.tier == 0, "{number}");
                assert!(next.tier == 0 || ChapterOrder::may_be_index(number));
                if next.tier == 0 && next.ordinal.is_multiple_of(VOLUME_CHILDREN) {
                    assert_eq!(order.start_of(order.volumes_before(number)), number);
                }
                shape.add(next);
            }
        }
        assert!(!(0..32).any(ChapterOrder::may_be_index));
    }
}
