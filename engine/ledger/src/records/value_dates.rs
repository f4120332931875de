//! Bounds on an account's value dates. They tell which parts of the history must be read for an account statement that
//! is ordered by value date.
//!
//! The history is ordered by booking time. A *spread* is the largest distance between value dates and their booking
//! times. Most value dates lie near their booking times, so one spread covers them for the whole history. A single
//! distant date would widen that spread permanently, and every statement would then read years of transfers. Distant
//! dates are therefore covered by a few *stretches* (ranges of booking times), each with its own spread.
//!
//! An account with many distant dates also has *zones*, which give tighter bounds and hold the sums of their transfers.

use std::ops::RangeInclusive;

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::records::date_zone::{Zone, first_outside};
use crate::records::transfer::NANOS_PER_SECOND;

/// A value date counts as near if it is at most this many seconds from its booking. That covers a settlement after a
/// long weekend.
const NEAR_SECONDS: u32 = 6 * 24 * 3_600;
/// The maximum number of stretches for one account. Together with the account's id, they fill a row of 256 bytes.
const STRETCHES_MAX: usize = 10;

/// Upper bounds on the seconds by which value dates lie before their booking, and after it. `u32::MAX` means that
/// there is no bound.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct Spread([U32; 2]);

impl Spread {
    /// Returns the spread of one transfer.
    pub(crate) fn of(booked: u64, value_date: u64) -> Self {
        let seconds = booked.abs_diff(value_date).div_ceil(NANOS_PER_SECOND);
        let mut spread = Self::new_zeroed();
        spread.0[usize::from(value_date > booked)].set(seconds.try_into().unwrap_or(u32::MAX));
        spread
    }

    pub(crate) fn is_near(self) -> bool {
        self.0.iter().all(|seconds| *seconds <= NEAR_SECONDS)
    }

    pub(crate) fn covers(self, other: Self) -> bool {
        self.0[0] >= other.0[0] && self.0[1] >= other.0[1]
    }

    pub(crate) fn joined(self, other: Self) -> Self {
        Self([0, 1].map(|side| self.0[side].max(other.0[side])))
    }

    pub(crate) fn nanoseconds(self) -> [u64; 2] {
        self.0.map(|seconds| match seconds.get() {
            u32::MAX => u64::MAX,
            seconds => u64::from(seconds) * NANOS_PER_SECOND,
        })
    }
}

/// A range of booking times from `first` to `last`, with the spread of the value dates in that range. The stretch is
/// unused if `last` is 0.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct Stretch {
    first: U64,
    last: U64,
    spread: Spread,
}

impl Stretch {
    fn joined(self, other: Self) -> Self {
        Self {
            first: self.first.min(other.first),
            last: self.last.max(other.last),
            spread: self.spread.joined(other.spread),
        }
    }

    /// Returns a measure of the needless reads that the stretch causes. The longer the stretch, the more rows a
    /// statement reads. The wider its spread, the more statements must read it.
    fn cost(self) -> i128 {
        let [before, after] = self.spread.0.map(|seconds| i128::from(seconds.get()));
        i128::from(self.last.get().abs_diff(self.first.get())) * (before + after)
    }
}

/// The stretches that cover the distant value dates of one account. They may overlap.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct Stretches([Stretch; STRETCHES_MAX]);

impl Stretches {
    /// Extends the stretches to cover another transfer. If all stretches are in use, it merges the two whose union
    /// causes the fewest needless reads.
    pub(crate) fn add(&mut self, booked: u64, spread: Spread) {
        let new = Stretch {
            first: booked.into(),
            last: booked.into(),
            spread,
        };
        if let Some(unused) = self.0.iter_mut().find(|one| one.last == 0) {
            *unused = new;
            return;
        }
        let mut all = [new; STRETCHES_MAX + 1];
        all[..STRETCHES_MAX].copy_from_slice(&self.0);
        let pairs = (1..all.len()).flat_map(|high| (0..high).map(move |low| (low, high)));
        let costs = all.map(Stretch::cost);
        let added_cost = |&(low, high): &(usize, usize)| {
            all[low].joined(all[high]).cost() - costs[low] - costs[high]
        };
        let (low, high) = pairs.min_by_key(added_cost).expect("there are pairs");
        (all[low], all[high]) = (all[low].joined(all[high]), new);
        self.0.copy_from_slice(&all[..STRETCHES_MAX]);
    }
}

/// Bounds that tell which parts of the history can contain an account's transfers with given value dates.
#[derive(Clone, Debug, Default)]
pub struct ValueDates {
    /// The spread of the near value dates, in nanoseconds.
    near: [u64; 2],
    distant: Vec<Stretch>,
    zones: Vec<Zone>,
}

impl ValueDates {
    /// Builds the bounds from two lookups: the spread of [`Subject::Account`](crate::pieces::Subject::Account), and the
    /// attachment of [`Subject::DistantDates`](crate::pieces::Subject::DistantDates).
    #[must_use]
    pub fn new(near: [u64; 2], distant: &[u8]) -> Self {
        let stretches = <[Stretch]>::ref_from_bytes(distant).unwrap_or_default();
        Self {
            near,
            distant: Vec::from_iter(stretches.iter().copied().filter(|one| one.last != 0)),
            zones: Vec::new(),
        }
    }

    /// Adds the zones that a lookup of [`Subject::DateZones`](crate::pieces::Subject::DateZones) has returned as its
    /// attachment.
    #[must_use]
    pub fn with_zones(self, zones: &[u8]) -> Self {
        let zones = <[Zone]>::ref_from_bytes(zones).unwrap_or_default().to_vec();
        Self { zones, ..self }
    }

    /// Returns whether every transfer takes effect when it is booked.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.near == [0; 2] && self.distant.is_empty()
    }

    /// Returns the earliest period within `booked` that may have transfers which take effect from `first` to `last`.
    #[must_use]
    pub fn next_period(
        &self,
        first: u64,
        last: u64,
        booked: RangeInclusive<u64>,
    ) -> Option<RangeInclusive<u64>> {
        self.next_within(first, last, booked, |zone| {
            zone.earliest <= last && zone.latest >= first
        })
    }

    /// Returns the earliest period within `booked` that may contain *crossing* transfers. Such a transfer was booked
    /// before `time` and takes effect after it, or the reverse.
    ///
    /// The result may skip transfers that [`Self::crossing_sums`] already counts up to the end of `booked`.
    #[must_use]
    pub fn next_crossing(
        &self,
        time: u64,
        booked: RangeInclusive<u64>,
    ) -> Option<RangeInclusive<u64>> {
        let until = *booked.end();
        self.next_within(time.saturating_add(1), time, booked, |zone| {
            zone.factor(time, until).is_none()
        })
    }

    /// Returns the corrections that turn the debits and credits booked up to `time` into debits and credits by value
    /// date. Only the zones up to the booking time `until` contribute.
    ///
    /// The sums are modulo 2^128.
    #[must_use]
    pub fn crossing_sums(&self, time: u64, until: u64) -> [u128; 2] {
        [0, 1].map(|side| {
            self.zones.iter().fold(0_u128, |sum, zone| {
                let factor = zone.factor(time, until).unwrap_or(0).cast_unsigned();
                sum.wrapping_add(zone.posted[side].get().wrapping_mul(factor))
            })
        })
    }

    /// Returns whether the transfer with this booking time and this value date counts in [`Self::crossing_sums`].
    #[must_use]
    pub fn is_summed(&self, time: u64, until: u64, booked: u64, value_date: u64) -> bool {
        let zone = self.zones.get(self.zones_before(booked));
        !Spread::of(booked, value_date).is_near()
            && zone.is_some_and(|zone| zone.first <= booked && zone.factor(time, until).is_some())
    }

    /// Shortens a range of value dates so that it still contains its first `count` transfers, or its last `count` if
    /// `is_reversed`. The zones determine how far that is safe.
    ///
    /// Only transfers that were booked up to `until` count.
    #[must_use]
    pub fn narrowed(
        &self,
        dates: RangeInclusive<u64>,
        count: usize,
        until: u64,
        is_reversed: bool,
    ) -> RangeInclusive<u64> {
        let (first, last) = dates.into_inner();
        let is_inner =
            |zone: &&Zone| zone.last <= until && zone.earliest > first && zone.latest < last;
        let mut inner = Vec::from_iter(self.zones.iter().filter(is_inner));
        inner.sort_unstable_by_key(|zone| match is_reversed {
            true => !zone.earliest.get(),
            false => zone.latest.get(),
        });
        let mut left = count as u64;
        let farthest = inner.into_iter().find(|zone| {
            left = left.saturating_sub(zone.transfers.get());
            left == 0
        });
        match farthest {
            Some(zone) if is_reversed => zone.earliest.get()..=last,
            Some(zone) => first..=zone.latest.get(),
            None => first..=last,
        }
    }

    /// Returns the number of zones that end before a booking time.
    fn zones_before(&self, booked: u64) -> usize {
        self.zones.partition_point(|zone| zone.last < booked)
    }

    /// Returns the earliest period that, according to the spreads, may contain such value dates. It skips the zones
    /// that the caller does not want.
    fn next_within(
        &self,
        first: u64,
        last: u64,
        booked: RangeInclusive<u64>,
        is_wanted: impl Fn(&Zone) -> bool,
    ) -> Option<RangeInclusive<u64>> {
        let allowed = |start: u64, end: u64, [before, after]: [u64; 2]| {
            let start = start.max(first.saturating_sub(after)).max(*booked.start());
            start..=end.min(last.saturating_add(before)).min(*booked.end())
        };
        let zones = &self.zones[..];
        // The gap between two zones contains no distant value date, so it can be skipped too.
        let with_gaps = |at: usize| {
            let (earlier, later) = (zones[..at].last(), zones.get(at + 1));
            earlier.map_or(zones[at].first.get(), |one| {
                one.last.get().saturating_add(1)
            })..=later.map_or(zones[at].last.get(), |one| {
                one.first.get().saturating_sub(1)
            })
        };
        let distant = self.distant.iter().filter_map(|one| {
            let period = allowed(one.first.get(), one.last.get(), one.spread.nanoseconds());
            let from = self.zones_before(*period.start()).saturating_sub(1);
            let unwanted = (from..zones.len()).filter(|at| !is_wanted(&zones[*at]));
            first_outside(period, unwanted.map(with_gaps))
        });
        let near = allowed(0, u64::MAX, self.near);
        let later = zones[self.zones_before(*near.start())..].iter();
        let only_distant = later.map(|zone| zone.only_distant_since.get()..=zone.last.get());
        (distant.chain(first_outside(near, only_distant))).min_by_key(|period| *period.start())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const DAY: u64 = 24 * 3_600 * NANOS_PER_SECOND;
    const YEAR: u64 = 365 * DAY;

    /// Returns the bounds for these transfers, each of which is a booking time and a value date.
    fn bounds(transfers: &[(u64, u64)]) -> ValueDates {
        let (mut near, mut distant) = (Spread::new_zeroed(), Stretches::new_zeroed());
        for &(booked, value_date) in transfers {
            match Spread::of(booked, value_date) {
                spread if spread.is_near() => near = near.joined(spread),
                spread => distant.add(booked, spread),
            }
        }
        ValueDates::new(near.nanoseconds(), distant.as_bytes())
    }

    /// Returns the transfers that must be read for a statement from `first` to `last`, or for the balance at `last`.
    fn read(transfers: &[(u64, u64)], first: u64, last: u64) -> Vec<(u64, u64)> {
        let (bounds, mut from, mut found) = (bounds(transfers), 1, Vec::new());
        let next = |from: u64| match first <= last {
            true => bounds.next_period(first, last, from..=u64::MAX - 1),
            false => bounds.next_crossing(last, from..=u64::MAX - 1),
        };
        while let Some(period) = next(from) {
            found.extend(transfers.iter().filter(|one| period.contains(&one.0)));
            from = period.end() + 1;
        }
        found
    }

    #[test]
    fn backdated_transfers_add_only_themselves_to_a_statement() {
        // The account has a transfer a day for ten years, whose value date is near or distant.
        for delay in [2, 30] {
            let days = (0..3_650).map(|day| 50 * YEAR + day * DAY);
            let mut transfers = Vec::from_iter(days.map(|booked| (booked, booked + delay * DAY)));
            let corrections = (1_000..1_020).chain([2_000, 3_000, 3_649]);
            corrections.for_each(|day| transfers[day].1 = 50 * YEAR);
            let read = read(&transfers, 51 * YEAR, 51 * YEAR + 29 * DAY);
            assert_eq!(read.len() as u64, 30 + delay + 23);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn a_statement_reads_each_of_its_transfers_once(
            steps in prop::collection::vec((1..40 * DAY, any::<i64>(), 0..24_u32), 0..60),
            first in 50 * YEAR..54 * YEAR,
            length in 0..YEAR,
        ) {
            let (mut booked, last) = (50 * YEAR, first + length);
            let transfers = Vec::from_iter(steps.into_iter().map(|(pause, distance, shift)| {
                booked += pause;
                (booked, booked.saturating_add_signed(distance >> shift))
            }));
            let of_statement = |mut all: Vec<(u64, u64)>| {
                all.retain(|one| (first..=last).contains(&one.1));
                all
            };
            prop_assert_eq!(of_statement(read(&transfers, first, last)), of_statement(transfers.clone()));

            let crossing = |mut all: Vec<(u64, u64)>| {
                all.retain(|one| (one.0 <= last) != (one.1 <= last));
                all
            };
            prop_assert_eq!(crossing(read(&transfers, last + 1, last)), crossing(transfers));
        }
    }
}
