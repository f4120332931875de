//! The periods, such as days or months, over which a rule sums a customer's transfers.

use jiff::civil::{Date, date};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Span, Timestamp, Unit};
use rkyv::with::Skip;
use rkyv::{Archive, Deserialize, Serialize};

use crate::limits::{ROLLING_SECONDS, ROLLING_STEPS};
use crate::zone::Zone;

const DAY: i64 = 24 * 60 * 60;
const SECOND: u64 = 1_000_000_000;
const EPOCH: Date = date(1970, 1, 1);

/// The length of a period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Every {
    /// A period begins at the same time of each day.
    #[default]
    Day,
    /// A period begins on the same day of each month.
    Month,
    /// A period begins on the same date of each year.
    Year,
    /// A period begins on the same day of each week.
    Week,
    /// The sum covers a sliding window that ends now. The window moves in steps, and each step is
    /// one period.
    Rolling,
}

/// The division of time into periods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Archive, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Calendar {
    /// The length of a period.
    pub every: Every,
    /// The month in which a year begins, from 1 to 12.
    pub month: u8,
    /// The day of the month on which a month or a year begins. For a week it is the day of the week, where 1 is Monday.
    pub day: u8,
    /// The local time of day at which a period begins, in seconds after midnight. For a rolling sum it is the length of
    /// the window, in seconds.
    pub seconds: u32,
    /// The number of seconds by which local time is ahead of UTC. It applies only if there is no time zone.
    pub offset_seconds: i32,
    /// The time zone. rkyv skips this field, and an encoded policy stores it separately.
    #[rkyv(with = Skip)]
    pub zone: Option<Zone>,
}

/// One period of a [`Calendar`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Period {
    /// A number that is never 0, and is higher for a later period.
    pub number: u32,
    /// The start of the period, in nanoseconds since the Unix epoch.
    pub start: u64,
    /// The start of the next period.
    pub end: u64,
}

impl Period {
    /// Returns whether a time lies in the period.
    #[inline]
    #[must_use]
    pub const fn contains(&self, time: u64) -> bool {
        self.start <= time && time < self.end
    }
}

impl Calendar {
    /// Returns the calendar whose periods begin at midnight UTC. Weeks begin on Monday, months on
    /// their first day, and years in January.
    #[must_use]
    pub const fn new(every: Every) -> Self {
        Self {
            every,
            month: 1,
            day: 1,
            seconds: 0,
            offset_seconds: 0,
            zone: None,
        }
    }

    /// Returns the calendar of a sum over the last `seconds`.
    #[must_use]
    pub const fn rolling(seconds: u32) -> Self {
        Self {
            seconds,
            ..Self::new(Every::Rolling)
        }
    }

    /// Returns whether the calendar is valid. In particular, a period's first day must exist in every
    /// month or year, and the time of day and the UTC offset must be less than a day.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        let has_day = match self.every {
            Every::Day => (self.month, self.day) == (1, 1),
            Every::Month => self.month == 1 && (1..=28).contains(&self.day),
            Every::Year => Date::new(1970, self.month as i8, self.day as i8).is_ok(),
            Every::Week => self.month == 1 && (1..=7).contains(&self.day),
            Every::Rolling => {
                return ROLLING_SECONDS.contains(&self.seconds)
                    && *self == Self::rolling(self.seconds);
            }
        };
        let has_offset = match self.zone {
            Some(zone) => zone.time_zone().is_some() && self.offset_seconds == 0,
            None => i64::from(self.offset_seconds).abs() < DAY,
        };
        has_day && i64::from(self.seconds) < DAY && has_offset
    }

    /// Returns the number of periods that a sum covers, including the present one.
    #[inline]
    #[must_use]
    pub const fn periods_summed(&self) -> u32 {
        match self.every {
            Every::Rolling => ROLLING_STEPS + 1,
            _ => 1,
        }
    }

    /// Returns the earliest timestamp of the transfers that count in a sum at this time.
    #[must_use]
    pub fn summed_since(&self, time: u64) -> u64 {
        let (Period { start, end, .. }, earlier) = (self.period(time), self.periods_summed() - 1);
        start.saturating_sub((end - start) * u64::from(earlier))
    }

    /// Returns the number of seconds by which local time is ahead of UTC at this time.
    #[must_use]
    pub fn offset_at(&self, time: u64) -> i32 {
        let instant = Timestamp::from_second((time / SECOND) as i64).expect("64 bits end in 2554");
        (self.time_zone()).map_or(self.offset_seconds, |zone| {
            zone.to_offset(instant).seconds()
        })
    }

    fn time_zone(&self) -> Option<TimeZone> {
        self.zone.as_ref().and_then(Zone::time_zone)
    }

    /// Returns the period that contains this time, given in nanoseconds since the Unix epoch.
    ///
    /// # Panics
    /// Panics if the calendar is not [sound](Self::is_sound).
    #[must_use]
    pub fn period(&self, time: u64) -> Period {
        let shift = i64::from(self.offset_at(time)) - i64::from(self.seconds);
        let today = EPOCH + Span::new().days(((time / SECOND) as i64 + shift).div_euclid(DAY));
        let (year, day) = (today.year(), self.day as i8);
        let (near, length) = match self.every {
            Every::Day => (today, Span::new().days(1)),
            Every::Week => {
                let ahead = day - today.weekday().to_monday_one_offset();
                (today + Span::new().days(ahead), Span::new().days(7))
            }
            Every::Month => (date(year, today.month(), day), Span::new().months(1)),
            Every::Year => (date(year, self.month as i8, day), Span::new().years(1)),
            Every::Rolling => return self.step(time),
        };
        let (mut first, zone) = (
            if near > today { near - length } else { near },
            self.time_zone(),
        );
        let start_of = |date: Date| {
            let seconds = zone
                .as_ref()
                .map_or(days_since_epoch(date) * DAY - shift, |zone| {
                    let local =
                        date.at(0, 0, 0, 0) + SignedDuration::from_secs(self.seconds.into());
                    zone.to_timestamp(local)
                        .expect("it is in range")
                        .as_second()
                });
            (seconds.max(0) as u64).saturating_mul(SECOND)
        };
        // Around a change of the clocks, the UTC offset at `time` differs from the offset at the
        // period's start, so `first` may be off by one period.
        if start_of(first) > time {
            first -= length;
        } else if zone.is_some() && start_of(first + length) <= time {
            first += length;
        }
        Period {
            // The first period may begin a year before the epoch, so 1,000 is added to keep its
            // number positive.
            number: (days_since_epoch(first) + 1_000) as u32,
            start: start_of(first),
            end: start_of(first + length),
        }
    }

    /// Returns the step of a rolling sum that contains this time.
    fn step(&self, time: u64) -> Period {
        let length = (u64::from(self.seconds) * SECOND).div_ceil(ROLLING_STEPS.into());
        Period {
            number: (time / length + 1) as u32,
            start: time - time % length,
            end: (time - time % length).saturating_add(length),
        }
    }
}

fn days_since_epoch(date: Date) -> i64 {
    let span = date.since((Unit::Day, EPOCH));
    i64::from(span.expect("64 bits of time are 585 years").get_days())
}
