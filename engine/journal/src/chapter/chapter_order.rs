//! The order in which a group writes its chapters (immutable files of history). That order determines their numbers.
//! Tier 0 holds the rows, and the two upper tiers hold only indexes.
//!
//! - Tier-0 chapters follow the order of their rows. Every 32 chapters of one tier are followed by
//!   the chapter of the next tier that indexes them.
//! - Writing a top-tier index takes seconds, during which no rows could move from memory to disk. From
//!   format level 2 on, such an index is therefore split into parts that are written between later
//!   tier-0 chapters.
//! - The *horizon* is the row below which history is not kept in memory. Once a group has a horizon, it writes only
//!   tier-0 chapters. Separate index files, called volumes, then replace the upper tiers.

use crate::chapter::Name;
use crate::limits::{FANOUT_BITS, PART, PART_EVERY, PARTS};

/// The number of tier-0 chapters that one top-tier index covers.
const COVERED: u64 = 1 << (2 * FANOUT_BITS);

const _: () = assert!(PART_EVERY * PARTS as u64 <= COVERED);

/// The number of chapters in each tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape {
    tiers: [u64; PART + 1],
    /// The number of top-tier indexes that are single files. Later ones are split into parts.
    /// `None` means that no index is split.
    pub whole: Option<u64>,
    /// The number of tier-0 chapters after which no further index is written. It is `u64::MAX`
    /// until the group has a horizon.
    pub indexed: u64,
}

impl Shape {
    /// The initial counts of a group that writes only chapters with rows, and no index chapters.
    pub(crate) const WITHOUT_INDEXES: Self = Self {
        indexed: 0,
        ..Self::empty(None)
    };

    /// Returns the counts of a group without chapters.
    pub const fn empty(whole: Option<u64>) -> Self {
        Self {
            tiers: [0; PART + 1],
            whole,
            indexed: u64::MAX,
        }
    }

    /// Returns the chapter counts just before the tier-0 chapter with ordinal `all`, when all
    /// indexes that precede it have been written.
    #[inline]
    pub fn after(&self, all: u64) -> Self {
        let chapters = all.min(self.indexed);
        let highest = chapters / COVERED;
        let whole = self.whole.map_or(highest, |whole| whole.min(highest));
        let of_last = (chapters % COVERED / PART_EVERY + 1).min(PARTS as u64);
        let complete = (highest - whole).checked_sub(1);
        let parts = complete.map_or(0, |complete| complete * PARTS as u64 + of_last);
        Self {
            tiers: [all, chapters >> FANOUT_BITS, whole, parts],
            ..*self
        }
    }

    /// Returns the counts of all chapters that can be written once `rows` rows exist.
    #[inline]
    pub fn finished(&self, rows: usize, row_bits: Option<u32>) -> Self {
        self.after(row_bits.map_or(0, |row_bits| (rows >> row_bits) as u64))
    }

    /// Returns the counts per tier of the first `count` chapters, or `None` if `rows` rows do not
    /// yield that many chapters.
    pub fn first(&self, count: u64, rows: usize, row_bits: Option<u32>) -> Option<Self> {
        let mut shape = self.finished(rows, row_bits);
        if count > shape.count() {
            return None;
        }
        // At most two index chapters follow a tier-0 chapter, so each step back removes at most
        // three chapters.
        while shape.count() > count {
            shape = self.after(shape.tiers[0] - (shape.count() - count).div_ceil(3));
        }
        while shape.count() < count {
            shape.add(shape.next());
        }
        Some(shape)
    }

    /// Returns the number of chapters in all tiers.
    #[inline]
    pub fn count(&self) -> u64 {
        self.tiers.iter().sum()
    }

    /// Returns the number of tier-1 chapters.
    pub const fn middle(&self) -> u64 {
        self.tiers[1]
    }

    /// Returns the number of complete top-tier indexes.
    pub const fn highest(&self) -> u64 {
        self.tiers[2] + self.tiers[PART] / PARTS as u64
    }

    /// Returns the number of rows that the chapters hold.
    #[inline]
    pub fn rows(&self, row_bits: Option<u32>) -> usize {
        row_bits.map_or(0, |row_bits| (self.tiers[0] as usize) << row_bits)
    }

    /// Returns the ordinal of the first chapter of a tier. Parts are numbered as if every top-tier
    /// index had been split, so their ordinals may not start at 0.
    pub const fn first_ordinal(&self, tier: usize) -> u64 {
        if tier == PART {
            self.tiers[2] * PARTS as u64
        } else {
            0
        }
    }

    /// Returns the next chapter to be written after the counted ones.
    pub fn next(&self) -> Name {
        let due = self.after(self.tiers[0]);
        let tier = (1..=PART)
            .find(|tier| self.tiers[*tier] < due.tiers[*tier])
            .unwrap_or(0);
        Name {
            tier,
            ordinal: self.first_ordinal(tier) + self.tiers[tier],
        }
    }

    /// Counts one more chapter.
    pub fn add(&mut self, name: Name) {
        self.tiers[name.tier] += 1;
    }

    /// Returns whether the named chapter can be built, because all the lower-tier chapters that it covers exist.
    pub fn has_all_below(&self, name: Name) -> bool {
        let Name { tier, ordinal } = name.whole();
        tier == 0 || self.tiers[tier - 1] >> FANOUT_BITS > ordinal
    }

    /// Returns the number of a chapter, which is the count of chapters of all tiers that precede
    /// it.
    pub fn number(&self, name: Name) -> u64 {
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
}

/// Returns whether the named chapter can have this number. A restore uses this check before it
/// knows which top-tier indexes are split.
pub fn may_have_number(name: Name, number: u64) -> bool {
    let [least, most] = [None, Some(0)].map(|whole| Shape::empty(whole).number(name));
    let least = if name.tier == 0 { name.ordinal } else { least };
    (least..=most).contains(&number)
}

#[cfg(test)]
mod tests {
    use super::{Name, PART, Shape, may_have_number};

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
