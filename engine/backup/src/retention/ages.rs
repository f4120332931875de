//! Computes how old a group's timestamp is, for retention. A wrong clock cannot make the timestamp look older.
//!
//! If a node's clock jumps ahead, the group's time follows it, and so does the clock of a store that
//! is a local folder. But the restore point maker also has a monotonic clock. If the group's time has
//! advanced further than the monotonic clock, the maker stores the difference as a *leap*, before it
//! stores the restore point. An age is measured from the newest restore point, and leaps do not count.
//! A period in which no maker ran is a leap too, because it cannot be distinguished from a jump.

use std::ops::Range;

use cold::kinds::Kind;
use cold::store::{StoreError, Task};

use super::{MINUTE, SECOND};
use crate::catalog::newest_moment;
use crate::error::ObjectError;
use crate::mutants::{Mutant, is_planted};
use crate::name;
use crate::runner::Store;

/// The nanoseconds that the group's time may gain on the monotonic clock before that counts as a
/// leap. The current time is also taken to be at most this long after the newest restore point.
const GAIN_MAX: u64 = MINUTE;

/// Detects leaps (forward jumps) of the group's time against the maker's monotonic clock.
#[derive(Default)]
pub(crate) struct LeapWatch {
    /// The minimum, since the last leap, of the difference between the group's time and the monotonic time.
    lead: Option<i128>,
}

impl LeapWatch {
    /// Creates the detector. `newest` is the time of the newest restore point that the maker found in the store, and
    /// `now` is the monotonic time.
    pub(crate) fn after(newest: Option<u64>, now: u64) -> Self {
        let lead = newest.map(|time| i128::from(time) - i128::from(now));
        Self { lead }
    }

    /// Stores a leap if the group's time has jumped since the previous restore point. `now` is the monotonic time at
    /// which the restore point was drafted.
    pub(crate) async fn pass(
        &mut self,
        store: &Store,
        time: u64,
        now: u64,
    ) -> Result<(), ObjectError> {
        let lead = i128::from(time) - i128::from(now);
        let least = self.lead.map_or(lead, |least| least.min(lead));
        let gain = u64::try_from(lead - least).unwrap_or(u64::MAX);
        if gain <= GAIN_MAX {
            self.lead = Some(least);
            return Ok(());
        }
        let name = name::leap(&(time.saturating_sub(gain)..time));
        let create = Task::Create {
            name: name.clone(),
            pieces: Vec::new(),
        };
        match store.perform(create).await {
            Ok(_) | Err(StoreError::Exists) => self.lead = Some(lead),
            Err(error) => return Err(ObjectError::of_task(&name, error)),
        }
        Ok(())
    }
}

/// The current time, and the leaps (forward jumps of the group's time) before it. All times are in
/// nanoseconds since the Unix epoch.
pub(super) struct Ages {
    pub(super) newest_restore_point: Option<u64>,
    /// The current time, by the slowest of the available clocks.
    now: u64,
    /// The leaps in the order of their beginnings. Those of two makers may overlap.
    pub(super) leaps: Vec<Range<u64>>,
}

impl Ages {
    pub(super) async fn read(store: &Store) -> Result<Self, ObjectError> {
        store.read_clock().await?;
        // A leap is stored before its restore point, so listing the leaps second misses none.
        let newest_restore_point = newest_moment(store, u64::MAX).await?;
        if is_planted(Mutant::AgesByOwnClock) {
            let (now, leaps) = (store.wall(), Vec::new());
            return Ok(Self {
                newest_restore_point,
                now,
                leaps,
            });
        }
        let leaps = store.list_all(Kind::Leap.row().place).await?;
        let of_store = store.second().saturating_add(1).saturating_mul(SECOND);
        let of_restore_points =
            newest_restore_point.map_or(0, |time| time.saturating_add(GAIN_MAX));
        Ok(Self {
            newest_restore_point,
            now: store.wall().min(of_store).min(of_restore_points),
            leaps: Vec::from_iter(leaps.iter().filter_map(|it| name::span_of_leap(&it.name))),
        })
    }

    /// Returns the periods up to the present in which time has passed normally, without a leap,
    /// oldest first.
    fn witnessed(&self) -> Vec<Range<u64>> {
        let (mut spans, mut from) = (Vec::new(), 0);
        for leap in &self.leaps {
            spans.push(from..leap.start.min(self.now));
            from = from.max(leap.end);
        }
        spans.push(from..self.now);
        spans.retain(|span| !span.is_empty());
        spans
    }

    /// Returns a function that computes the age of a time, without counting leaps.
    pub(super) fn of_times(&self) -> impl Fn(u64) -> u64 + use<> {
        let spans = self.witnessed();
        move |time| {
            let later = spans.iter().rev().take_while(|span| time < span.end);
            later.map(|span| span.end - span.start.max(time)).sum()
        }
    }

    /// Returns the latest time that has this age.
    pub(super) fn time_of(&self, mut age: u64) -> u64 {
        for span in self.witnessed().iter().rev() {
            match age.checked_sub(span.end - span.start) {
                Some(rest @ 1..) => age = rest,
                _ => return span.end - age,
            }
        }
        0
    }
}

#[test]
fn an_age_counts_every_instant_outside_the_leaps_once() {
    let leaps = vec![3..6, 4..5, 5..8, 10..12, 15..30];
    for now in 0..35 {
        let ages = Ages {
            newest_restore_point: None,
            now,
            leaps: leaps.clone(),
        };
        let is_witnessed = |time: &u64| !leaps.iter().any(|leap| leap.contains(time));
        let counted = |time| (time..now).filter(is_witnessed).count() as u64;
        for time in 0..40 {
            assert_eq!(ages.of_times()(time), counted(time));
        }
        for age in 1..40 {
            let latest = (0..now).rfind(|time| counted(*time) >= age);
            assert_eq!(ages.time_of(age), latest.unwrap_or(0));
        }
    }
}
