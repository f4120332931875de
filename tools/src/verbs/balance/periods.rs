//! Cuts time into periods, as the calendar and the clocks of a time zone do.
//!
//! Every instant lies in exactly one period, even when the clocks change. The nodes know no time zones: they sum over
//! fixed-length intervals that are counted from 1970. [`Every::interval`] finds the greatest length for which no
//! interval straddles two periods.

use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{Span, ToSpan};

use crate::instants::{SECOND, clamp, start_of, timestamp};
use crate::quantity::parse_positive_duration;

const DAY: u64 = 86_400 * SECOND;

/// The length of the periods by which totals are grouped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Every {
    /// A period begins whenever the zone's local time reaches a multiple of this many nanoseconds.
    Length(u64),
    Day,
    /// A week from Monday to Sunday.
    Week,
    Month,
    Year,
}

/// Parses `hour`, `day`, `week`, `month`, `year`, or a duration.
pub(crate) fn parse_every(text: &str) -> Result<Every, String> {
    Ok(match text {
        "hour" => Every::Length(DAY / 24),
        "day" => Every::Day,
        "week" => Every::Week,
        "month" => Every::Month,
        "year" => Every::Year,
        text => {
            let length = parse_positive_duration(text).ok();
            let nanos = length.and_then(|length| u64::try_from(length.as_nanos()).ok());
            match nanos.ok_or("expected hour, day, week, month, year, or a length as in 15m")? {
                DAY => Every::Day,
                nanos => Every::Length(nanos),
            }
        }
    })
}

impl Every {
    /// Returns the start of the period that contains `instant`.
    pub(super) fn begin(self, instant: u64, zone: &TimeZone) -> u64 {
        let date = zone.to_datetime(timestamp(instant)).date();
        let weekday = date.weekday().to_monday_zero_offset();
        let (first, length): (Date, Span) = match self {
            Self::Length(nanos) => return last_multiple(nanos, instant, zone),
            Self::Day => (date, 1.day()),
            Self::Week => (date.saturating_sub(weekday.days()), 1.week()),
            Self::Month => (date.first_of_month(), 1.month()),
            Self::Year => (date.first_of_year(), 1.year()),
        };
        // If clocks are set back just after midnight, they show the old date again although the new day has begun.
        match start_of(first.saturating_add(length), zone) {
            next if next <= instant => next,
            _ => start_of(first, zone),
        }
    }

    /// Returns the length of the intervals to request from the nodes, for the times from `first` to
    /// `last`.
    pub(super) fn interval(self, zone: &TimeZone, first: u64, last: u64) -> u64 {
        let changes = zone.following(timestamp(first));
        let changes = changes.map(|change| clamp(change.timestamp().as_nanosecond()));
        let changes = changes.take_while(|change| *change <= last && *change < clamp(i128::MAX));
        let offset = |instant| offset_at(instant, zone).unsigned_abs() as u64;
        let numbers = changes.flat_map(|change| [change, offset(change)]);
        numbers.fold(common_divisor(self.unit(), offset(first)), common_divisor)
    }

    /// Returns whether two time zones give the same period boundaries around these instants.
    pub(super) fn agrees(self, one: &TimeZone, other: &TimeZone, instants: [u64; 2]) -> bool {
        let differs = |instant| offset_at(instant, one) - offset_at(instant, other);
        instants.map(|instant| differs(instant) % i128::from(self.unit())) == [0, 0]
    }

    /// Returns a length in nanoseconds such that, in local time, every period begins at a multiple of that length.
    const fn unit(self) -> u64 {
        match self {
            Self::Length(nanos) => nanos,
            Self::Day | Self::Week | Self::Month | Self::Year => DAY,
        }
    }
}

fn offset_at(instant: u64, zone: &TimeZone) -> i128 {
    i128::from(zone.to_offset(timestamp(instant)).seconds()) * i128::from(SECOND)
}

/// Returns the last time up to `instant` at which the zone's clocks showed a multiple of `length`,
/// or jumped across one.
fn last_multiple(length: u64, mut instant: u64, zone: &TimeZone) -> u64 {
    let length = i128::from(length);
    let local = |instant: u64| i128::from(instant) + offset_at(instant, zone);
    loop {
        let multiple = clamp(i128::from(instant) - local(instant).rem_euclid(length));
        let change = zone.preceding(timestamp(instant + 1)).next();
        let change = change.map_or(0, |change| clamp(change.timestamp().as_nanosecond()));
        if change <= multiple {
            return multiple;
        }
        if local(change - 1).div_euclid(length) != local(change).div_euclid(length) {
            return change;
        }
        instant = change - 1;
    }
}

/// Returns the greatest common divisor.
const fn common_divisor(one: u64, other: u64) -> u64 {
    match other {
        0 => one,
        _ => common_divisor(other, one % other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::instants::{display_local, parse_instant, parse_zone};

    #[test]
    fn periods_begin_where_people_say() {
        #[rustfmt::skip]
        let cases = [
            // This day is a Tuesday.
            ("week", "UTC", "2026-06-30T14:05", "2026-06-29T00:00:00Z"),
            ("week", "UTC", "2026-06-28", "2026-06-22T00:00:00Z"),
            ("week", "UTC", "1970-01-02", "1970-01-01T00:00:00Z"),
            ("10m", "UTC", "2026-06-30T14:05", "2026-06-30T14:00:00Z"),
            ("month", "+09:00", "2026-06-30T15:00Z", "2026-07-01T00:00:00+09:00"),
            ("year", "America/New_York", "2026-06-30", "2026-01-01T00:00:00-05:00"),
            ("hour", "Asia/Kathmandu", "2026-06-30T14:05", "2026-06-30T14:00:00+05:45"),
            ("24h", "Europe/Berlin", "2026-10-25T23:30", "2026-10-25T00:00:00+02:00"),
            ("6h", "Europe/Berlin", "2026-03-29T05:59", "2026-03-29T00:00:00+01:00"),
            ("hour", "Europe/Berlin", "2026-10-25T02:30+01:00", "2026-10-25T02:00:00+01:00"),
            ("day", "America/Sao_Paulo", "2018-11-04T12:00", "2018-11-04T01:00:00-02:00"),
        ];
        for (every, zone, text, expected) in cases {
            let zone = parse_zone(zone).expect("a zone");
            let span = parse_instant(text).and_then(|typed| typed.resolve(&zone, 0));
            let every = parse_every(every).expect("a period");
            let begin = every.begin(span.expect("a time").first, &zone);
            assert_eq!(display_local(begin, &zone), expected);
        }
        for wrong in ["", "0", "fortnight", "-1h"] {
            assert!(parse_every(wrong).is_err(), "{wrong}");
        }
    }

    /// Besides an ordinary zone, the test has zones whose clocks change by half an hour, at midnight, a
    /// minute after midnight, and by a whole day.
    #[test]
    fn periods_adjoin_and_divide_no_interval_wherever_the_clocks_change() {
        let zones =
            "Europe/Berlin Australia/Lord_Howe America/Havana America/St_Johns Pacific/Apia";
        let (first, last) = (1_262_304_000 * SECOND, 1_356_998_400 * SECOND);
        for zone in zones.split(' ').map(|name| parse_zone(name).expect(name)) {
            let changes = zone.following(timestamp(first));
            let changes = changes.map(|change| clamp(change.timestamp().as_nanosecond()));
            let changes: Vec<u64> = changes.take_while(|change| *change < last).collect();
            assert!(changes.len() >= 5);
            for name in ["25m", "hour", "6h", "day", "week", "month"] {
                let every = parse_every(name).expect("a period");
                let interval = every.interval(&zone, first, last);
                assert!(interval >= 60 * SECOND);
                let near = |change: &u64| (change - DAY / 8..change + DAY / 8).step_by(1 << 39);
                let mut before = (0, 0);
                for instant in changes.iter().flat_map(near) {
                    let begin = every.begin(instant, &zone);
                    let case = (name, zone.iana_name(), instant);
                    assert!(begin == before.0 || begin > before.1, "{case:?}");
                    assert!(
                        begin <= instant && begin.is_multiple_of(interval),
                        "{case:?}"
                    );
                    assert_eq!(every.begin(begin, &zone), begin, "{case:?}");
                    assert!(every.begin(begin - 1, &zone) < begin, "{case:?}");
                    before = (begin, instant);
                }
            }
        }
    }
}
