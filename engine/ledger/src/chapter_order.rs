//! The order in which a group's chapters are made, and so their numbers.
//!
//! - Chapters of tier 0 are in order of their rows. After each 32 of a tier comes the one of the next tier that indexes them.
//! - An index of the highest tier takes seconds, in which no row could leave memory. So the newer ones come in parts, between the
//!   chapters of later rows.

use crate::chapter::Name;
use crate::limits::{FANOUT_BITS, PART, PART_EVERY, PARTS};

/// Chapters of tier 0 that an index of the highest tier covers.
const COVERED: u64 = 1 << (2 * FANOUT_BITS);

const _: () = assert!(PART_EVERY * PARTS as u64 <= COVERED);

/// How many chapters of each tier there are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shape {
    tiers: [u64; PART + 1],
    /// So many indexes of the highest tier are one chapter each, later ones are in parts; none: all are whole.
    pub(crate) whole: Option<u64>,
}

impl Shape {
    pub(crate) const fn empty(whole: Option<u64>) -> Self {
        Self {
            tiers: [0; PART + 1],
            whole,
        }
    }

    /// So many chapters of tier 0, and all others that come before the next of them.
    fn after(&self, chapters: u64) -> Self {
        let highest = chapters / COVERED;
        let whole = self.whole.map_or(highest, |whole| whole.min(highest));
        let of_last = (chapters % COVERED / PART_EVERY + 1).min(PARTS as u64);
        let complete = (highest - whole).checked_sub(1);
        let parts = complete.map_or(0, |complete| complete * PARTS as u64 + of_last);
        Self {
            tiers: [chapters, chapters >> FANOUT_BITS, whole, parts],
            ..*self
        }
    }

    /// All that are finished once this many rows exist.
    pub(crate) fn finished(&self, rows: usize, row_bits: Option<u32>) -> Self {
        self.after(row_bits.map_or(0, |row_bits| (rows >> row_bits) as u64))
    }

    /// The first `count` of all that are finished once this many rows exist; none if there are not as many.
    pub(crate) fn first(&self, count: u64, rows: usize, row_bits: Option<u32>) -> Option<Self> {
        let mut shape = self.finished(rows, row_bits);
        if count > shape.count() {
            return None;
        }
        // A chapter of tier 0 is followed by two others at most.
        while shape.count() > count {
            shape = self.after(shape.tiers[0] - (shape.count() - count).div_ceil(3));
        }
        while shape.count() < count {
            shape.add(shape.next());
        }
        Some(shape)
    }

    /// Chapters of all tiers.
    pub(crate) fn count(&self) -> u64 {
        self.tiers.iter().sum()
    }

    /// Chapters of tier 1.
    pub(crate) const fn middle(&self) -> u64 {
        self.tiers[1]
    }

    /// Indexes of the highest tier that are complete.
    pub(crate) const fn highest(&self) -> u64 {
        self.tiers[2] + self.tiers[PART] / PARTS as u64
    }

    /// Rows that are in chapters.
    pub(crate) fn rows(&self, row_bits: Option<u32>) -> usize {
        row_bits.map_or(0, |row_bits| (self.tiers[0] as usize) << row_bits)
    }

    /// The ordinal of the first chapter of a tier: parts are counted as if no index were whole.
    pub(crate) const fn first_ordinal(&self, tier: usize) -> u64 {
        if tier == PART {
            self.tiers[2] * PARTS as u64
        } else {
            0
        }
    }

    /// The chapter that comes next.
    pub(crate) fn next(&self) -> Name {
        let due = self.after(self.tiers[0]);
        let tier = (1..=PART)
            .find(|tier| self.tiers[*tier] < due.tiers[*tier])
            .unwrap_or(0);
        Name {
            tier,
            ordinal: self.first_ordinal(tier) + self.tiers[tier],
        }
    }

    pub(crate) fn add(&mut self, name: Name) {
        self.tiers[name.tier] += 1;
    }

    /// Are all chapters here that this one is made of?
    pub(crate) fn has_all_below(&self, name: Name) -> bool {
        let Name { tier, ordinal } = name.whole();
        tier == 0 || self.tiers[tier - 1] >> FANOUT_BITS > ordinal
    }

    /// The number of a chapter: how many there are before it.
    pub(crate) fn number(&self, name: Name) -> u64 {
        match name.tier {
            0 => self.after(name.ordinal).count(),
            1 => self.after(((name.ordinal + 1) << FANOUT_BITS) - 1).count() + 1,
            _ => {
                let later = name.part().unwrap_or(0) as u64 * PART_EVERY;
                self.after((name.whole().ordinal + 1) * COVERED + later)
                    .count()
                    - 1
            }
        }
    }

    /// Is this the number of a chapter of the middle tier that the highest one is still to index?
    pub(crate) fn joins_later(&self, number: u64) -> bool {
        let mut waiting = self.highest() << FANOUT_BITS..self.tiers[1];
        waiting.any(|ordinal| self.number(Name { tier: 1, ordinal }) == number)
    }
}

/// Can a chapter have this number, while it is not known which indexes are whole?
pub(crate) fn may_have_number(name: Name, number: u64) -> bool {
    let [least, most] = [None, Some(0)].map(|whole| Shape::empty(whole).number(name));
    (least..=most).contains(&number)
}

#[cfg(test)]
mod tests {
    use super::{Name, PART, Shape, may_have_number};

    #[test]
    fn chapters_of_the_middle_tier_are_read_until_they_are_indexed_together() {
        for (whole, waiting) in [(None, 32), (Some(0), 47)] {
            let later = |shape: &Shape| (0..2_000).filter(|n| shape.joins_later(*n)).count();
            let mut shape = Shape::empty(whole);
            let mut before = shape;
            while shape.highest() == 0 {
                before = shape;
                shape.add(shape.next());
            }
            assert_eq!((later(&before), later(&shape)), (waiting, waiting - 32));
            assert!(before.joins_later(32) && !shape.joins_later(32));
        }
    }

    #[test]
    fn numbers_count_chapters_in_the_order_of_their_making() {
        for whole in [None, Some(0), Some(3)] {
            let mut shape = Shape::empty(whole);
            for expected in 0..40_000 {
                let name = shape.next();
                assert_eq!(shape.number(name), expected, "{name:?}");
                assert!(may_have_number(name, expected) && shape.has_all_below(name));
                assert_eq!(shape.first(expected, 1 << 41, Some(4)), Some(shape));
                shape.add(name);
            }
            assert_eq!(shape.first(3, 40, Some(4)), None);
            assert_eq!(shape.finished(1 << 20, None).count(), 0);
        }
    }

    #[test]
    fn numbers_are_those_of_the_format() {
        let number = |whole, tier, ordinal| Shape::empty(whole).number(Name { tier, ordinal });
        assert_eq!(
            [
                number(None, 1, 31),
                number(None, 2, 0),
                number(None, 0, 1_024)
            ],
            [1_055, 1_056, 1_057]
        );
        assert_eq!(
            [0, 1, 2].map(|part| number(Some(0), PART, part)),
            [1_056, 1_073, 1_091]
        );
    }
}
