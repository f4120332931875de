//! The days, months or years over which a total is summed.

use jiff::civil::{Date, date};
use jiff::{Span, Unit};
use rkyv::{Archive, Deserialize, Serialize};

const DAY: i64 = 24 * 60 * 60;
const SECOND: u64 = 1_000_000_000;
const EPOCH: Date = date(1970, 1, 1);

/// The length of a period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Every {
    /// A period lasts 24 hours.
    #[default]
    Day,
    /// A period begins on the same day of each month.
    Month,
    /// A period begins on the same date of each year.
    Year,
}

/// The division of time into periods. Its offset from UTC is fixed, because the rules of time zones
/// change, and replicas may know different ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Calendar {
    /// The length of a period.
    pub every: Every,
    /// The month in which a year begins, from 1 to 12.
    pub month: u8,
    /// The day of the month on which a month or a year begins.
    pub day: u8,
    /// The local time of day at which a period begins, in seconds after midnight.
    pub seconds: u32,
    /// The number of seconds by which local time is ahead of UTC.
    pub offset_seconds: i32,
}

/// One day, month or year of a [`Calendar`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Period {
    /// A number that is never 0, and is higher for a later period.
    pub number: u32,
    /// The first moment of the period, in nanoseconds since the Unix epoch.
    pub start: u64,
    /// The first moment of the next period.
    pub end: u64,
}

impl Period {
    /// Returns whether a moment lies in the period.
    #[inline]
    #[must_use]
    pub const fn contains(&self, time: u64) -> bool {
        self.start <= time && time < self.end
    }
}

impl Calendar {
    /// Returns the calendar whose periods begin at midnight UTC, on the first day that they can.
    #[must_use]
    pub const fn new(every: Every) -> Self {
        Self {
            every,
            month: 1,
            day: 1,
            seconds: 0,
            offset_seconds: 0,
        }
    }

    /// Returns whether every month or year has the day on which a period begins, and the times are
    /// within a day.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        let has_day = match self.every {
            Every::Day => (self.month, self.day) == (1, 1),
            Every::Month => self.month == 1 && (1..=28).contains(&self.day),
            Every::Year => Date::new(1970, self.month as i8, self.day as i8).is_ok(),
        };
        has_day && i64::from(self.seconds) < DAY && i64::from(self.offset_seconds).abs() < DAY
    }

    /// Returns the period that has this moment, given in nanoseconds since the Unix epoch.
    ///
    /// # Panics
    /// Panics if the calendar is not [sound](Self::is_sound).
    #[must_use]
    pub fn period(&self, time: u64) -> Period {
        let shift = i64::from(self.offset_seconds) - i64::from(self.seconds);
        let today = EPOCH + Span::new().days(((time / SECOND) as i64 + shift).div_euclid(DAY));
        let (year, day) = (today.year(), self.day as i8);
        let (near, length) = match self.every {
            Every::Day => (today, Span::new().days(1)),
            Every::Month => (date(year, today.month(), day), Span::new().months(1)),
            Every::Year => (date(year, self.month as i8, day), Span::new().years(1)),
        };
        let first = if near > today { near - length } else { near };
        let days = |date: Date| {
            let span = date.since((Unit::Day, EPOCH));
            i64::from(span.expect("64 bits of time are 585 years").get_days())
        };
        let moment = |date| ((days(date) * DAY - shift).max(0) as u64).saturating_mul(SECOND);
        Period {
            // The first period may begin a year before the epoch.
            number: (days(first) + 1_000) as u32,
            start: moment(first),
            end: moment(first + length),
        }
    }
}
