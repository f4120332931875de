//! Copy-on-write snapshots of a table, which let commands change rows while a snapshot reads their
//! earlier state.
//!
//! - Beginning a snapshot copies nothing. A row is copied before its first change, unless the
//!   snapshot has already read it.
//! - Single rows are copied, and not pages. A few commands touch every page of a million accounts, and would have to
//!   wait until all those pages were copied.
//! - If the mutable fields of a row are small, only they are copied, because faulting in fresh
//!   memory costs more than copying.
//! - Rows that are added after the snapshot began are not part of it.

use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use crate::memory::pages::{ChunkSource, Pages};
use crate::memory::prefetch::prefetch;

/// The value in `copies` for a row that has not changed since the snapshot began. It is zero
/// because the operating system supplies zeroed memory lazily.
const AS_IT_WAS: u32 = 0;

/// A compact copy of a row's mutable fields, in half a cache line.
pub(crate) type Narrow = [u128; 2];

/// A row type that supports copy-on-write snapshots.
pub(crate) trait Freeze: FromBytes + IntoBytes + Immutable + KnownLayout + Copy {
    /// Returns a compact copy of the row's mutable fields, or `None` if the complete row must be
    /// copied.
    fn narrow(&self) -> Option<Narrow> {
        None
    }

    /// Returns the row with its mutable fields restored from a compact copy.
    fn as_it_was(self, _narrow: &Narrow) -> Self {
        self
    }
}

/// A table of rows of type `T` that supports one copy-on-write snapshot at a time.
pub(crate) struct Freezing<T> {
    rows: Pages<T>,
    /// The number of rows in the snapshot, or 0 if no snapshot is in progress.
    frozen: usize,
    /// The number of rows that the snapshot has already read.
    taken: usize,
    /// The location of each row's copy: 0 for no copy, `2 * i + 1` for `narrow[i]`, and `2 * i + 2`
    /// for `whole[i]`.
    copies: Vec<u32>,
    narrow: Pages<Narrow>,
    whole: Pages<T>,
    /// The table as it was before [`Self::retain`]. It is kept as long as the snapshot still reads it.
    replaced: Option<Box<Self>>,
}

impl<T: Freeze> Freezing<T> {
    pub(crate) const fn new() -> Self {
        Self {
            rows: Pages::new(),
            frozen: 0,
            taken: 0,
            copies: Vec::new(),
            narrow: Pages::new(),
            whole: Pages::new(),
            replaced: None,
        }
    }

    /// Allocates further rows from spill files; see [`Pages::draw_from`]. Snapshot copies always
    /// stay in memory.
    pub(crate) fn draw_from(&mut self, source: ChunkSource) {
        self.rows.draw_from(source);
    }

    /// Asks the operating system to page in these rows; see [`Pages::fetch`].
    pub(crate) fn fetch(&self, rows: core::ops::Range<usize>) {
        self.rows.fetch(rows);
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    #[inline(always)]
    pub(crate) fn get(&self, row: usize) -> &T {
        self.rows.get(row)
    }

    /// Prefetches a row and its entry in `copies` into the CPU cache, ahead of a change.
    #[inline(always)]
    pub(crate) fn prefetch(&self, row: usize) {
        prefetch(self.rows.get(row));
        if let Some(copy) = self.copies.get(row) {
            prefetch(copy);
        }
    }

    #[inline(always)]
    pub(crate) fn get_mut(&mut self, row: usize) -> &mut T {
        if row < self.frozen && row >= self.taken {
            self.keep(row);
        }
        self.rows.get_mut(row)
    }

    /// Returns the rows for writing, unless a snapshot is in progress.
    #[inline(always)]
    pub(crate) fn thawed(&mut self) -> Option<&mut Pages<T>> {
        (self.taken >= self.frozen).then_some(&mut self.rows)
    }

    #[inline]
    pub(crate) fn push(&mut self, row: T) {
        self.rows.push(row);
    }

    /// Removes the newest row, which the current command must have added.
    pub(crate) fn pop(&mut self) -> Option<T> {
        debug_assert!(
            self.rows.len() > self.frozen,
            "snapshots begin between commands"
        );
        self.rows.pop()
    }

    /// Removes the rows for which `keep` is false, which renumbers the others.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&T) -> bool) {
        let (rows, replaced) = (self.rows.another(), self.replaced.take());
        let old = core::mem::replace(
            self,
            Self {
                rows,
                replaced,
                ..Self::new()
            },
        );
        (0..old.len())
            .map(|row| old.get(row))
            .filter(|row| keep(row))
            .for_each(|row| self.push(*row));
        if old.taken < old.frozen {
            self.replaced = Some(Box::new(old));
        }
    }

    /// Removes rows like [`Self::retain`], but takes one flag for each row in place of a function.
    pub(crate) fn retain_marked(&mut self, marks: &[bool]) {
        let mut marks = marks.iter();
        self.retain(|_| marks.next() == Some(&true));
    }

    pub(crate) fn last(&self) -> Option<&T> {
        self.rows.last()
    }

    /// Returns the first row for which `before` is false; see [`Pages::partition_point`].
    pub(crate) fn partition_point(&self, before: impl Fn(&T) -> bool) -> usize {
        self.rows.partition_point(0, before)
    }

    /// Begins a snapshot of the current rows, and ends any earlier snapshot.
    pub(crate) fn freeze(&mut self) {
        self.thaw();
        self.frozen = self.rows.len();
        self.copies = vec![AS_IT_WAS; self.frozen];
    }

    /// Ends the snapshot and frees its copies.
    pub(crate) fn thaw(&mut self) {
        self.frozen = 0;
        self.taken = 0;
        self.copies = Vec::new();
        self.narrow = Pages::new();
        self.whole = Pages::new();
        self.replaced = None;
    }

    /// Asks the operating system to page in the `count` rows that follow the next batch of
    /// [`Self::take_frozen`].
    pub(crate) fn fetch_frozen(&self, count: usize) {
        let next = self.taken + count;
        self.rows.fetch(next..self.frozen.min(next + count));
    }

    /// Passes up to `count` further rows to `take`, as they were when the snapshot began. Returns
    /// false if none were left.
    pub(crate) fn take_frozen(&mut self, count: usize, mut take: impl FnMut(&T)) -> bool {
        if let Some(replaced) = &mut self.replaced {
            return replaced.take_frozen(count, take);
        }
        let end = self.frozen.min(self.taken + count);
        let copies = &self.copies[self.taken..end];
        for copy in copies.iter().filter(|copy| *copy % 2 == 1) {
            prefetch(self.narrow.get(*copy as usize / 2));
        }
        for (row, copy) in (self.taken..).zip(copies) {
            let index = *copy as usize / 2;
            match *copy {
                AS_IT_WAS => take(self.rows.get(row)),
                odd if odd % 2 == 1 => take(&self.rows.get(row).as_it_was(self.narrow.get(index))),
                _ => take(self.whole.get(index - 1)),
            }
        }
        let any = end > self.taken;
        self.taken = end;
        any
    }

    #[cold]
    fn keep(&mut self, row: usize) {
        if self.copies[row] != AS_IT_WAS {
            return;
        }
        let state = self.rows.get(row);
        let copy = if let Some(narrow) = state.narrow() {
            self.narrow.push(narrow);
            2 * self.narrow.len() - 1
        } else {
            self.whole.push(*state);
            2 * self.whole.len()
        };
        self.copies[row] = u32::try_from(copy).expect("row numbers have 31 bits");
    }

    pub(crate) fn bytes(&self) -> usize {
        self.rows.bytes() + self.copied_bytes()
    }

    pub(crate) fn copied_bytes(&self) -> usize {
        self.narrow.bytes() + self.whole.bytes() + self.copies.len() * size_of::<u32>()
    }
}

#[cfg(test)]
mod tests {
    use super::{Freeze, Freezing, Narrow};

    /// Even numbers get a compact copy and odd numbers a full copy, so that the tests cover both.
    impl Freeze for u64 {
        fn narrow(&self) -> Option<Narrow> {
            self.is_multiple_of(2).then_some([u128::from(*self), 0])
        }

        fn as_it_was(self, narrow: &Narrow) -> Self {
            narrow[0] as Self
        }
    }

    #[test]
    fn a_frozen_table_is_taken_as_it_was_whatever_changes() {
        for step in [1, 7, 32, 1_000] {
            let mut rows: Freezing<u64> = Freezing::new();
            for n in 0..1_000_u64 {
                rows.push(n);
            }
            rows.freeze();
            let mut taken = Vec::new();
            let mut random = 5_u64;
            while rows.take_frozen(step, |row| taken.push(*row)) {
                for _ in 0..40 {
                    random = random
                        .wrapping_mul(6_364_136_223_846_793_005)
                        .wrapping_add(1);
                    *rows.get_mut((random >> 33) as usize % rows.len()) = random;
                }
                rows.push(random);
                rows.push(random);
                assert_eq!(rows.pop(), Some(random));
            }
            assert_eq!(taken, (0..1_000).collect::<Vec<u64>>(), "step {step}");
            rows.thaw();
            assert_eq!(rows.copied_bytes(), 0);
        }
    }

    #[test]
    fn only_rows_that_change_before_they_are_taken_are_copied_and_each_once() {
        let mut rows: Freezing<u64> = Freezing::new();
        (0..1_000).for_each(|n| rows.push(n));
        rows.freeze();
        assert!(rows.take_frozen(10, |_| {}));
        for row in [9, 10, 500, 10, 999] {
            *rows.get_mut(row) += 1;
        }
        assert_eq!((rows.narrow.len(), rows.whole.len()), (2, 1));
    }
}
