//! A coarse bitmap of the rows whose ids are in the hash index of out-of-order ids.
//!
//! When old rows are evicted from that index, the bitmap avoids reading the rows that were never in
//! it. One bit covers [`TOGETHER`] rows. False positives are possible, but false negatives are not.

use std::collections::VecDeque;

/// The number of rows that share one bit.
pub(crate) const TOGETHER: usize = 16;

/// The number of rows that one 64-bit word covers.
const WORD: usize = TOGETHER * u64::BITS as usize;

/// A sliding bitmap that marks the rows with out-of-order ids.
#[derive(Default)]
pub(crate) struct StrayRows {
    /// The number of words that have been dropped at the front.
    given_up: usize,
    words: VecDeque<u64>,
}

impl StrayRows {
    const fn word_and_mask(row: usize) -> (usize, u64) {
        (row / WORD, 1 << (row % WORD / TOGETHER))
    }

    pub(crate) fn add(&mut self, row: usize) {
        let (word, bit) = Self::word_and_mask(row);
        if self.words.is_empty() {
            self.given_up = word;
        }
        while word < self.given_up {
            self.words.push_front(0);
            self.given_up -= 1;
        }
        let index = word - self.given_up;
        if index >= self.words.len() {
            self.words.resize(index + 1, 0);
        }
        self.words[index] |= bit;
    }

    /// Returns whether the hash index may contain this row or another row that shares its bit.
    pub(crate) fn may_have(&self, row: usize) -> bool {
        let (word, bit) = Self::word_and_mask(row);
        let index = word.checked_sub(self.given_up);
        let word = index.and_then(|index| self.words.get(index));
        word.is_some_and(|word| word & bit != 0)
    }

    /// Drops the words that cover only rows before `row`.
    pub(crate) fn release_before(&mut self, row: usize) {
        while self.given_up < row / WORD && self.words.pop_front().is_some() {
            self.given_up += 1;
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.words.capacity() * size_of::<u64>()
    }
}

#[cfg(test)]
mod tests {
    use super::{StrayRows, TOGETHER, WORD};

    #[test]
    fn rows_that_were_added_may_be_there_and_far_ones_are_not() {
        let mut rows = StrayRows::default();
        let added = [5 * WORD + 3, 5 * WORD, 9 * WORD - 1, 2 * WORD + 77];
        for row in added {
            rows.add(row);
        }
        for row in 0..12 * WORD {
            let is_near = (added.iter()).any(|one| one / TOGETHER == row / TOGETHER);
            assert_eq!(rows.may_have(row), is_near, "{row}");
        }
        rows.release_before(6 * WORD);
        assert!(!rows.may_have(added[0]) && rows.may_have(added[2]));
        rows.release_before(100 * WORD);
        rows.add(100 * WORD);
        assert!(rows.may_have(100 * WORD) && rows.words.len() == 1);
    }
}
