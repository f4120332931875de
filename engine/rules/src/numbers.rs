//! A set of ledgers or codes, stored as ranges.

use std::fmt;
use std::ops::RangeInclusive;

use rkyv::{Archive, Deserialize, Serialize};

/// A set of numbers. Its ranges are sorted, and neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct Numbers(Vec<(u32, u32)>);

impl Numbers {
    /// The empty set.
    pub(crate) const NONE: Self = Self(Vec::new());

    /// Returns the set of all numbers.
    #[must_use]
    pub(crate) fn all() -> Self {
        Self(vec![(0, u32::MAX)])
    }

    /// Returns whether the set has this number.
    #[inline]
    #[must_use]
    pub fn contains(&self, number: u32) -> bool {
        let later = self.0.partition_point(|(first, _)| *first <= number);
        later > 0 && number <= self.0[later - 1].1
    }

    /// Returns whether the set has every number of another.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        let has = |(first, last): &(u32, u32)| {
            (self.0.iter()).any(|own| own.0 <= *first && *last <= own.1)
        };
        other.0.iter().all(has)
    }

    /// Returns whether the two sets have a number in common.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        let starts_in =
            |one: &Self, other: &Self| one.0.iter().any(|(first, _)| other.contains(*first));
        starts_in(self, other) || starts_in(other, self)
    }

    /// Returns whether the set has every number except perhaps 0, which is not a valid ledger or
    /// code.
    #[must_use]
    pub fn is_all(&self) -> bool {
        matches!(self.0[..], [(0 | 1, u32::MAX)])
    }

    /// Returns whether the set has no number.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the ranges in ascending order.
    pub fn ranges(&self) -> impl Iterator<Item = RangeInclusive<u32>> {
        self.0.iter().map(|(first, last)| *first..=*last)
    }

    /// Returns, in ascending order, the first number of each range and the number just after it.
    pub(crate) fn borders(&self) -> impl Iterator<Item = u32> {
        let both = |(first, last): &(u32, u32)| [Some(*first), last.checked_add(1)];
        self.0.iter().flat_map(both).flatten()
    }

    /// Returns whether a set that was decoded has its ranges in order.
    pub(crate) fn is_sound(&self) -> bool {
        *self == self.ranges().collect()
    }
}

/// Divides the numbers into intervals within which all numbers belong to the same sets. Returns the
/// first number of each interval, in ascending order from 0.
pub(crate) fn intervals<'a>(sets: impl Iterator<Item = &'a Numbers>) -> Vec<u32> {
    let mut starts = Vec::from_iter(sets.flat_map(Numbers::borders).chain([0]));
    starts.sort_unstable();
    starts.dedup();
    starts
}

impl FromIterator<RangeInclusive<u32>> for Numbers {
    fn from_iter<I: IntoIterator<Item = RangeInclusive<u32>>>(ranges: I) -> Self {
        let ranges = ranges.into_iter().filter(|range| !range.is_empty());
        let mut ranges = Vec::from_iter(ranges.map(RangeInclusive::into_inner));
        ranges.sort_unstable();
        ranges.dedup_by(|next, kept| {
            let touches = next.0 <= kept.1.saturating_add(1);
            if touches {
                kept.1 = kept.1.max(next.1);
            }
            touches
        });
        Self(ranges)
    }
}

impl FromIterator<u32> for Numbers {
    fn from_iter<I: IntoIterator<Item = u32>>(numbers: I) -> Self {
        numbers.into_iter().map(|one| one..=one).collect()
    }
}

impl fmt::Display for Numbers {
    /// Writes the set as in `7, 9 or 100 to 199`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (nth, (first, last)) in self.0.iter().enumerate() {
            match nth {
                0 => {}
                _ if nth + 1 == self.0.len() => f.write_str(" or ")?,
                _ => f.write_str(", ")?,
            }
            match last - first {
                0 => write!(f, "{first}")?,
                _ => write!(f, "{first} to {last}")?,
            }
        }
        Ok(())
    }
}
