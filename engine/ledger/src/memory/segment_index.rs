//! A secondary index that searches build lazily. A write pays at most one store to memory for it.
//!
//! Each segment of 2,048 rows has a sorted list of entries, which consist of 21 bits of a key's hash and a row's
//! position. A write discards the list of its segment. The next search tells its caller to scan that segment. The
//! search after that rebuilds the list, unless another write came in between.
//!
//! - Hashes can collide, and a removed row keeps its entries, so the caller compares the rows.
//! - The index takes 4 bytes per key if the table is searched, and no memory otherwise.

use core::cell::RefCell;
use core::ops::Range;

const POSITION_BITS: u32 = 11;

/// The number of rows in a segment.
pub(crate) const SEGMENT_ROWS: usize = 1 << POSITION_BITS;

#[derive(Default)]
enum Segment {
    /// No row has changed since the last search, or there has been no search.
    #[default]
    Quiet,
    Changed,
    Listed(Box<[u32]>),
}

#[derive(Default)]
pub(crate) struct SegmentIndex(RefCell<Vec<Segment>>);

impl SegmentIndex {
    /// Notes that a row's keys have changed.
    #[inline(always)]
    pub(crate) fn changed(&mut self, row: usize) {
        if let Some(segment) = self.0.get_mut().get_mut(row / SEGMENT_ROWS) {
            *segment = Segment::Changed;
        }
    }

    /// Searches the segment that contains `row` for the key with this hash. Returns the rows that may have the key, in
    /// ascending order, and the number of rows that were read to build the segment's list.
    ///
    /// Returns `None` if the caller must scan the segment. The table has `rows` rows, and `hashes` returns the hashes
    /// of a row's keys.
    pub(crate) fn search<H: IntoIterator<Item = u64>>(
        &self,
        row: usize,
        hash: u64,
        rows: usize,
        hashes: impl Fn(usize) -> H,
    ) -> Option<(Vec<usize>, usize)> {
        let (number, mut segments) = (row / SEGMENT_ROWS, self.0.borrow_mut());
        if segments.len() <= number {
            segments.resize_with(number + 1, Segment::default);
        }
        let (segment, first) = (&mut segments[number], number * SEGMENT_ROWS);
        let mut read = 0;
        if matches!(segment, Segment::Quiet) {
            let rows = first..rows.min(first + SEGMENT_ROWS);
            read = rows.len();
            *segment = Segment::Listed(list(rows, hashes));
        }
        let Segment::Listed(entries) = segment else {
            *segment = Segment::Quiet;
            return None;
        };
        let least = entry(hash, 0);
        let from = entries.partition_point(|one| *one < least);
        let positions = entries[from..].iter().map(|one| (one - least) as usize);
        let positions = positions.take_while(|position| *position < SEGMENT_ROWS);
        Some((positions.map(|position| first + position).collect(), read))
    }

    pub(crate) fn bytes(&self) -> usize {
        let of = |segment: &Segment| match segment {
            Segment::Listed(entries) => size_of_val(&**entries),
            Segment::Quiet | Segment::Changed => 0,
        };
        self.0.borrow().iter().map(of).sum()
    }
}

const fn entry(hash: u64, row: usize) -> u32 {
    (hash as u32) << POSITION_BITS | (row % SEGMENT_ROWS) as u32
}

fn list<H: IntoIterator<Item = u64>>(
    rows: Range<usize>,
    hashes: impl Fn(usize) -> H,
) -> Box<[u32]> {
    let of_row = |row| hashes(row).into_iter().map(move |hash| entry(hash, row));
    let mut entries = Vec::from_iter(rows.flat_map(of_row));
    entries.sort_unstable();
    entries.dedup();
    entries.into_boxed_slice()
}

#[cfg(test)]
mod tests {
    use super::{SEGMENT_ROWS, SegmentIndex};

    #[test]
    fn a_segment_is_read_once_and_again_only_after_it_has_come_to_rest() {
        let mut keys = Vec::from_iter((0..SEGMENT_ROWS as u64 + 30).map(|row| row % 10));
        let mut index = SegmentIndex::default();
        let search = |index: &SegmentIndex, keys: &[u64], row| {
            index.search(row, 3, keys.len(), |row| [keys[row], keys[row], 99])
        };
        let found = vec![SEGMENT_ROWS + 5, SEGMENT_ROWS + 15, SEGMENT_ROWS + 25];
        index.changed(SEGMENT_ROWS);
        assert_eq!(index.bytes(), 0);
        for read in [30, 0] {
            assert_eq!(
                search(&index, &keys, SEGMENT_ROWS + 9),
                Some((found.clone(), read))
            );
        }
        assert_eq!(search(&index, &keys, 0).map(|it| it.1), Some(SEGMENT_ROWS));
        for row in [SEGMENT_ROWS + 5, SEGMENT_ROWS + 15] {
            keys[row] = 4;
            index.changed(row);
            assert_eq!(search(&index, &keys, row), None);
        }
        assert_eq!(
            search(&index, &keys, SEGMENT_ROWS),
            Some((found[2..].to_vec(), 30))
        );
        assert_eq!(search(&index, &keys, 0).map(|it| it.1), Some(0));
    }
}
