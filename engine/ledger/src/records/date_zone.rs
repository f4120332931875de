//! A *zone* summarizes consecutive transfers of one account whose value dates are far from their booking times.
//!
//! It holds their range of value dates and their sums, like an entry of a database's zone map.
//!
//! An account statement that is ordered by value date skips the zones outside its period. It takes its opening balance
//! from the sums of the zones that lie entirely before that period. If the transfers were imported in date order, the
//! statement therefore reads only the transfers of its own period.

use std::ops::RangeInclusive;

use zerocopy::little_endian::{U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// A summary of all of an account's transfers that have distant value dates and were booked from `first` to `last`.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct Zone {
    pub(crate) first: U64,
    pub(crate) last: U64,
    /// The least and the greatest of their value dates.
    pub(crate) earliest: U64,
    pub(crate) latest: U64,
    /// From this time until `last`, every transfer of the group has a distant value date.
    pub(crate) only_distant_since: U64,
    /// The number of the zone's transfers.
    pub(crate) transfers: U64,
    /// The debits and the credits that they have posted, modulo 2^128.
    pub(crate) posted: [U128; 2],
}

const _: () = assert!(size_of::<Zone>() == 80);

impl Zone {
    /// Returns the union with the zone that follows this one.
    pub(crate) fn joined(self, next: Self) -> Self {
        let sum = |side: usize| (self.posted[side].get()).wrapping_add(next.posted[side].get());
        Self {
            first: self.first,
            earliest: self.earliest.min(next.earliest),
            latest: self.latest.max(next.latest),
            transfers: self
                .transfers
                .get()
                .saturating_add(next.transfers.get())
                .into(),
            posted: [0, 1].map(|side| U128::new(sum(side))),
            ..next
        }
    }

    /// Returns the factor by which to multiply the zone's sums, in order to convert the booked balance at `time` into
    /// the balance by value date.
    ///
    /// Returns `None` if the zone's transfers need different factors, or if some of them were booked after `until`.
    pub(crate) fn factor(&self, time: u64, until: u64) -> Option<i128> {
        let has_passed = |least: U64, greatest: U64| {
            (greatest <= time || least > time).then_some(i128::from(greatest <= time))
        };
        (self.last <= until).then_some(())?;
        Some(has_passed(self.earliest, self.latest)? - has_passed(self.first, self.last)?)
    }
}

/// Returns the first part of a period that lies outside these ranges. The ranges must be sorted by their start.
pub(crate) fn first_outside(
    period: RangeInclusive<u64>,
    excluded: impl Iterator<Item = RangeInclusive<u64>>,
) -> Option<RangeInclusive<u64>> {
    let (mut start, mut end) = period.into_inner();
    for range in excluded.filter(|range| !range.is_empty()) {
        if start > end {
            break;
        } else if *range.start() > start {
            end = end.min(range.start() - 1);
            break;
        }
        start = start.max(range.end().checked_add(1)?);
    }
    (start <= end).then_some(start..=end)
}
