//! Parses and formats points in time, such as `2026-06-30`, `2026-06`, `2026-06-30 14:05`,
//! `2026-06-30T14:05:00+02:00`, `2h ago` and `now`.
//!
//! - A time without an offset is in UTC.
//! - A day or a month stands for its whole interval. The start of a period uses its first
//!   nanosecond, and the end of a period its last.
//! - A large number is a timestamp as other commands print it, in nanoseconds since 1970.

use engine::clock::SystemClock;

use crate::quantity::parse_duration;

/// One second and one day in nanoseconds.
const SECOND: u64 = 1_000_000_000;
pub(crate) const DAY: u64 = 86_400 * SECOND;
/// The smallest number that is accepted as a timestamp. A smaller one is probably a year or a
/// number of seconds, and is rejected.
const TIMESTAMP_MIN: u64 = 100_000_000_000_000_000;
const EXPECTED: &str = "expected a date or a time in UTC, as in 2026-06-30, 2026-06-30T14:05:00, 2026-06-30T14:05:00+02:00, 2026-06, \
                        \"2h ago\" or now";

/// The first and the last nanosecond since 1970 that the user's text covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Moment {
    pub(crate) first: u64,
    pub(crate) last: u64,
}

impl Moment {
    const fn at(instant: u64) -> Self {
        Self {
            first: instant,
            last: instant,
        }
    }
}

/// Parses a point in time. `now` and `ago` refer to this machine's clock.
pub(crate) fn parse_moment(text: &str) -> Result<Moment, String> {
    parse_moment_at(text, SystemClock.wall())
}

fn parse_moment_at(text: &str, now: u64) -> Result<Moment, String> {
    let text = text.trim();
    if text == "now" {
        return Ok(Moment::at(now));
    }
    if let Some(ago) = text.strip_suffix("ago") {
        let ago = parse_duration(ago)?.as_nanos();
        let instant = u64::try_from(ago).ok().and_then(|ago| now.checked_sub(ago));
        let instant = instant.ok_or("that was before 1970")?;
        return Ok(Moment::at(instant));
    }
    if let Ok(number) = text.parse::<u64>() {
        return match number >= TIMESTAMP_MIN && i64::try_from(number).is_ok() {
            true => Ok(Moment::at(number)),
            false => Err(EXPECTED.to_owned()),
        };
    }
    calendar(text).ok_or_else(|| EXPECTED.to_owned())
}

/// Parses a month, a date, or a date with a time.
fn calendar(text: &str) -> Option<Moment> {
    let (date, time) = match text.split_once(['T', 't', ' ']) {
        Some((date, time)) => (date, Some(time)),
        None => (text, None),
    };
    let mut parts = date.split('-');
    let year = number(parts.next()?, 4).filter(|year| (1970..2262).contains(year))?;
    let month = number(parts.next()?, 2).filter(|month| (1..=12).contains(month))?;
    let day = parts.next().map(|day| number(day, 2));
    if parts.next().is_some() {
        return None;
    }
    let Some(day) = day else {
        let (next_year, next_month) = (year + month / 12, month % 12 + 1);
        let first = days(year, month, 1) * DAY;
        let last = days(next_year, next_month, 1) * DAY - 1;
        return time.is_none().then_some(Moment { first, last });
    };
    let day = day.filter(|&day| day > 0)?;
    let first = days(year, month, day) * DAY;
    // A day that does not exist, such as 31 June, rolls over into the next month and is rejected
    // here.
    if date_of(first / DAY) != (year, month, day) {
        return None;
    }
    match time {
        None => Some(Moment {
            first,
            last: first + DAY - 1,
        }),
        Some(time) => time_of_day(time, first).map(Moment::at),
    }
}

/// Parses a time such as `14:05` or `14:05:30.25`, optionally followed by `Z` or an offset like
/// `+02:00`, and adds it to `day`.
fn time_of_day(text: &str, day: u64) -> Option<u64> {
    let zone = text.find(['Z', 'z', '+', '-']).unwrap_or(text.len());
    let (time, zone) = text.split_at(zone);
    let mut parts = time.trim_end().split(':');
    let hour = number(parts.next()?, 2).filter(|&hour| hour < 24)?;
    let minute = number(parts.next()?, 2).filter(|&minute| minute < 60)?;
    let (second, nanos) = match parts.next() {
        None => (0, 0),
        Some(second) => {
            let (second, fraction) = second.split_once('.').unwrap_or((second, "0"));
            let digits = fraction.len();
            let nanos = number(fraction, digits).filter(|_| (1..=9).contains(&digits))?;
            (number(second, 2)?, nanos * 10_u64.pow(9 - digits as u32))
        }
    };
    if parts.next().is_some() || second > 59 {
        return None;
    }
    let local = day + ((hour * 60 + minute) * 60 + second) * SECOND + nanos;
    let Some(offset) = zone.strip_prefix(['+', '-']) else {
        return matches!(zone, "" | "Z" | "z").then_some(local);
    };
    let (hours, minutes) = match offset.split_once(':') {
        Some((hours, minutes)) => (number(hours, 2)?, number(minutes, 2)?),
        None if offset.len() == 4 => (number(offset.get(..2)?, 2)?, number(offset.get(2..)?, 2)?),
        None => (number(offset, 2)?, 0),
    };
    let offset = (hours * 60 + minutes) * 60 * SECOND;
    let is_possible = hours < 24 && minutes < 60;
    match zone.starts_with('+') {
        _ if !is_possible => None,
        true => local.checked_sub(offset),
        false => Some(local + offset),
    }
}

/// Parses a decimal number with exactly this many digits.
fn number(text: &str, digits: usize) -> Option<u64> {
    let is_number = text.len() == digits && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| text.parse().ok())?
}

/// Returns the number of days from 1970-01-01 to a date. The formula starts each year in March, so
/// that the leap day comes last.
pub(crate) const fn days(year: u64, month: u64, day: u64) -> u64 {
    let year = if month <= 2 { year - 1 } else { year };
    let month = (month + 9) % 12;
    let of_year = (153 * month + 2) / 5 + day - 1;
    let leap_days = year / 4 - year / 100 + year / 400;
    year * 365 + leap_days + of_year - 719_468
}

/// Converts a number of days since 1970-01-01 into year, month and day.
pub(crate) const fn date_of(days: u64) -> (u64, u64, u64) {
    let days = days + 719_468;
    let (era, of_era) = (days / 146_097, days % 146_097);
    let year = (of_era - of_era / 1_460 + of_era / 36_524 - of_era / 146_096) / 365;
    let of_year = of_era - (365 * year + year / 4 - year / 100);
    let month = (5 * of_year + 2) / 153;
    let day = of_year - (153 * month + 2) / 5 + 1;
    let is_next = month >= 10;
    let month = if is_next { month - 9 } else { month + 3 };
    (era * 400 + year + is_next as u64, month, day)
}

/// Formats nanoseconds since 1970 as `2026-06-30T14:05:00Z`, with a fraction of a second if needed.
pub(crate) fn display_instant(instant: u64) -> String {
    let (year, month, day) = date_of(instant / DAY);
    let (second, nanos) = (instant % DAY / SECOND, instant % SECOND);
    let (hour, minute, second) = (second / 3600, second / 60 % 60, second % 60);
    let fraction = match nanos {
        0 => String::new(),
        nanos => format!(".{nanos:09}").trim_end_matches('0').to_owned(),
    };
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}{fraction}Z")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The timestamp of 2026-07-01T00:00:00Z.
    const JULY: u64 = 1_782_864_000 * SECOND;

    fn check(text: &str, first: u64, last: u64) {
        assert_eq!(
            parse_moment_at(text, JULY),
            Ok(Moment { first, last }),
            "{text}"
        );
    }

    #[test]
    fn moments_are_read_as_people_type_them() {
        check("2026-06-30", JULY - DAY, JULY - 1);
        check("2026-06", JULY - 30 * DAY, JULY - 1);
        for text in [
            "2026-07-01T00:00:00Z",
            "2026-07-01 00:00",
            "2026-07-01T02:00+02:00",
            "2026-07-01 02:00:00 +0200",
            "2026-06-30T19:00:00.000-05",
            "now",
            "1782864000000000000",
        ] {
            check(text, JULY, JULY);
        }
        let before = JULY - 90 * 60 * SECOND;
        check("1h30m ago", before, before);
        check("2026-07-01T00:00:00.000000001Z", JULY + 1, JULY + 1);
        check("1970-01-01", 0, DAY - 1);
        check("2024-02-29", JULY - 853 * DAY, JULY - 852 * DAY - 1);
    }

    #[test]
    fn what_is_no_moment_is_refused() {
        for text in [
            "",
            "2026",
            "1782864000",
            "2026-13-01",
            "2026-06-31",
            "2025-02-29",
            "2026-6-3",
            "2026-06-30T24:00",
            "2026-06-30T12",
            "2026-06-30T12:00:60",
            "2026-06-30T12:00+25:00",
            "2026-06-30T12:00+1é1",
            "2026-06T12:00",
            "30.06.2026",
            "yesterday",
            "1969-12-31",
            "18446744073709551615",
            "2026-06-30-01",
            "99999h99999999999w ago",
        ] {
            assert!(parse_moment_at(text, JULY).is_err(), "{text}");
        }
    }

    #[test]
    fn every_day_is_displayed_as_it_is_read() {
        for day in 0..106_000 {
            let (year, month, of_month) = date_of(day);
            assert_eq!(days(year, month, of_month), day);
            let shown = display_instant(day * DAY);
            check(&shown, day * DAY, day * DAY);
        }
        assert_eq!(
            display_instant(JULY + 250_000_000),
            "2026-07-01T00:00:00.25Z"
        );
    }
}
