//! Parses and formats points in time, such as `2026-06-30`, `2026-06`, `2026-06-30 14:05`,
//! `2026-06-30T14:05:00+02:00`, `2026-06-30 14:05 Europe/Berlin`, `2h ago` and `now`.
//!
//! - Parsing gives a [`TypedTime`]. It becomes a [`TimeSpan`] once the default time zone is known.
//! - A day or a month stands for its whole interval. So does the last second of a minute, such as `14:59:59`, and the
//!   last minute of a quarter hour, such as `14:29`. A period that starts with such a text starts at the interval's
//!   first nanosecond, and a period that ends with it ends at the last.
//! - A large number is a timestamp as other commands print it, in nanoseconds since 1970.
//! - The commands and the HTTP API read the bounds of a period with [`TypedTime::bound`].
//! - Nothing is guessed: a time that a zone's clocks skip or show twice is refused.

use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::rfc2822;
use jiff::fmt::temporal::DateTimeParser;
pub use jiff::tz::TimeZone;
use jiff::tz::{AmbiguousOffset, Offset};
use jiff::{Span, Timestamp, ToSpan};

use crate::plausibility::TIMESTAMP_MIN;

/// The nanoseconds of a second.
pub const SECOND: u64 = 1_000_000_000;
/// The last timestamp that a ledger can have. Later times are clamped to it. Times before 1970 are clamped to 0, which
/// no account or transfer has.
const INSTANT_MAX: u64 = i64::MAX as u64;
const EXPECTED: &str = "expected a date or a time, as in 2026-06-30, 2026-06, 2026-06-30T14:05:00+02:00, \
                        \"2026-06-30 14:05 Europe/Berlin\", @1782864000, \"2h ago\", yesterday or now";

/// The first and the last nanosecond since 1970 that the user's text covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeSpan {
    /// The first nanosecond.
    pub first: u64,
    /// The last nanosecond.
    pub last: u64,
}

/// The way in which a time limits a period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// The period begins with the time.
    Since,
    /// The period ends with the time.
    To,
    /// The period ends just before the time.
    Before,
}

/// A point in time as it was typed.
#[derive(Clone, Debug)]
pub struct TypedTime {
    form: Form,
    /// The time zone or the offset that the text names.
    zone: Option<TimeZone>,
}

#[derive(Clone, Copy, Debug)]
enum Form {
    /// No limit at all.
    Unbounded,
    Timestamp(u64),
    /// A time before now.
    Ago(Span),
    /// The whole day that lies this many days before today.
    DaysAgo(i32),
    /// The days from a date on.
    Days(Date, Span),
    /// A local date and time, its UTC offset if the text has one, and the length in nanoseconds of
    /// the interval that the text denotes.
    Clock(DateTime, Option<Offset>, u64),
}

/// Parses a time zone: a name such as `Europe/Berlin`, an offset such as `+09:00`, or `local`.
pub fn parse_zone(text: &str) -> Result<TimeZone, String> {
    let zone = match text.trim() {
        "local" => TimeZone::try_system().ok(),
        text if text.starts_with(['+', '-']) => offset(text).map(TimeZone::fixed),
        text => TimeZone::get(text).ok(),
    };
    zone.ok_or_else(|| {
        "expected a time zone, as in Europe/Berlin, UTC, +09:00, or local for this machine's"
            .to_owned()
    })
}

/// Parses a bound of a period. It also accepts 0 and 2^64 - 1, which programs use to mean "no bound".
pub fn parse_bound(text: &str) -> Result<TypedTime, String> {
    match text.parse() {
        Ok(0) => Ok(TypedTime {
            form: Form::Unbounded,
            zone: None,
        }),
        Ok(u64::MAX) => Ok(TypedTime::at(INSTANT_MAX)),
        _ => parse_instant(text),
    }
}

/// Parses a point in time. The error says what is expected.
pub fn parse_instant(text: &str) -> Result<TypedTime, String> {
    // This also replaces no-break spaces.
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    if let Ok(mail) = rfc2822::parse(&text) {
        let form = Form::Clock(
            mail.datetime(),
            Some(mail.offset()),
            covered(mail.time(), true),
        );
        let zone = Some(TimeZone::fixed(mail.offset()));
        return Ok(TypedTime { form, zone });
    }
    let (text, named) = split_zone(&text)?;
    let (form, offset) = match relative(text) {
        Some(form) => (form, None),
        None => calendar(text).ok_or(EXPECTED)?,
    };
    let zone = named.or(offset.map(TimeZone::fixed));
    Ok(TypedTime { form, zone })
}

/// Splits off the name of a time zone, which is in brackets or is the last word.
fn split_zone(text: &str) -> Result<(&str, Option<TimeZone>), String> {
    if let Some((before, name)) = text.strip_suffix(']').and_then(|text| text.split_once('[')) {
        return Ok((before.trim_end(), Some(parse_zone(name)?)));
    }
    let is_name =
        |word: &str| word.starts_with(char::is_alphabetic) && !matches!(word, "ago" | "Z");
    let Some((before, name)) = text.rsplit_once(' ').filter(|(_, last)| is_name(last)) else {
        return Ok((text, None));
    };
    if name.contains('/') {
        return Ok((before, Some(parse_zone(name)?)));
    }
    // Some programs print an abbreviation after the offset.
    let is_offset = |word: &str| word.starts_with(['+', '-']);
    match (calendar(before), name.to_ascii_uppercase().as_str()) {
        (Some((_, Some(_))), _) if before.rsplit(' ').next().is_some_and(is_offset) => {
            Ok((before, None))
        }
        (_, "UTC" | "GMT") => Ok((before, Some(TimeZone::UTC))),
        (_, "AM" | "PM") => Err("expected a time with 24 hours, as in 14:05".to_owned()),
        (Some(_), _) => Err(format!(
            "{name} does not tell the time zone for certain; write its name, as in Europe/Berlin, or an offset, as in +02:00"
        )),
        (None, _) => Err(EXPECTED.to_owned()),
    }
}

/// Parses the forms without a date.
fn relative(text: &str) -> Option<Form> {
    if let Some(length) = text.strip_suffix("ago") {
        // `1,500ms` means 1.5 ms to some people and 1.5 s to others.
        let is_clear = length.split(',').skip(1).all(|rest| rest.starts_with(' '));
        let span = length.trim().parse::<Span>().ok()?;
        return (is_clear && !span.is_negative()).then_some(Form::Ago(span));
    }
    if let Some(seconds) = text.strip_prefix('@') {
        let instant = seconds.parse::<u64>().ok()?.checked_mul(SECOND)?;
        return (instant <= INSTANT_MAX).then_some(Form::Timestamp(instant));
    }
    match text {
        "now" => Some(Form::Ago(Span::new())),
        "today" => Some(Form::DaysAgo(0)),
        "yesterday" => Some(Form::DaysAgo(1)),
        _ => {
            let is_timestamp = |number: &u64| (TIMESTAMP_MIN..=INSTANT_MAX).contains(number);
            text.parse().ok().filter(is_timestamp).map(Form::Timestamp)
        }
    }
}

/// Parses a month, a date, or a date with a time, each with an optional offset.
fn calendar(text: &str) -> Option<(Form, Option<Offset>)> {
    let date = |text: &str| text.replace('/', "-").parse::<Date>().ok();
    let day = text.split_at_checked("2026-06-30".len());
    let day = day.filter(|(day, _)| day.matches(['-', '/']).count() == 2);
    let (first, days, rest) = match day {
        Some((day, rest)) => (date(day)?, 1.day(), rest),
        None => {
            let (month, rest) = text.split_at_checked("2026-06".len())?;
            (date(&format!("{month}-01"))?, 1.month(), rest)
        }
    };
    let (time, zone) = rest.split_at(rest.find(['Z', 'z', '+', '-']).unwrap_or(rest.len()));
    let offset = match zone {
        "" => None,
        "Z" | "z" => Some(Offset::UTC),
        zone => Some(offset(zone)?),
    };
    if time.trim().is_empty() {
        // A short offset after a date is more probably a mistake, as in 2026-06-30-01.
        return (zone.len() != "-01".len()).then_some((Form::Days(first, days), offset));
    }
    let time = time.strip_prefix(['T', 't', ' '])?.trim_end();
    let colons = time.matches(':').count();
    let is_time = day.is_some() && colons > 0 && !time.contains('[');
    let time: Time = time.parse().ok().filter(|_| is_time)?;
    let form = Form::Clock(first.to_datetime(time), offset, covered(time, colons > 1));
    Some((form, offset))
}

/// Returns the length in nanoseconds of the interval that a typed time covers.
///
/// People end a period with `14:29`, `14:59:59` or `23:59:59.999`, so such times extend up to the next round time and
/// leave no gap. Any other time is a single instant, so that a period ending at `15:00` does not reach into the next
/// period.
fn covered(time: Time, has_seconds: bool) -> u64 {
    let left = SECOND - u64::from(time.subsec_nanosecond().unsigned_abs());
    match (time.minute() % 15, time.second()) {
        (14, _) if !has_seconds => 60 * SECOND,
        (_, 59) if 10_u64.pow(left.ilog10()) == left => left,
        _ => 1,
    }
}

fn offset(text: &str) -> Option<Offset> {
    let zone = DateTimeParser::new().parse_time_zone(text).ok()?;
    let offset = zone.to_fixed_offset().ok()?;
    (offset.seconds().abs() < 24 * 3_600).then_some(offset)
}

impl TypedTime {
    /// Returns the time with this timestamp.
    #[must_use]
    pub const fn at(timestamp: u64) -> Self {
        Self {
            form: Form::Timestamp(timestamp),
            zone: None,
        }
    }

    /// Converts this time to a value date.
    ///
    /// Value dates have no time zone and are stored as UTC, so the local date and time of day are kept. The 30th of
    /// June is thus the value date 2026-06-30, whatever zone was named.
    #[must_use]
    pub fn as_value_date(&self, usual: &TimeZone, now: u64) -> Self {
        let form = match self.form {
            Form::DaysAgo(ago) => {
                let zone = self.zone.as_ref().unwrap_or(usual);
                let today = timestamp(now).to_zoned_datetime(zone.clone()).date();
                Form::Days(today.saturating_sub(ago.days()), 1.day())
            }
            Form::Clock(time, _, length) => Form::Clock(time, None, length),
            form => form,
        };
        let zone = Some(TimeZone::UTC);
        Self { form, zone }
    }

    /// Returns the first nanosecond of a period that begins with this time, or the last nanosecond of a period that
    /// ends with this time or just before it. `bound` selects the case.
    ///
    /// Returns `None` if the period has no such limit, and fails like [`Self::resolve`].
    pub fn bound(&self, bound: Bound, usual: &TimeZone, now: u64) -> Result<Option<u64>, String> {
        let span = self.resolve(usual, now)?;
        Ok(match bound {
            _ if matches!(self.form, Form::Unbounded) => None,
            Bound::Since => Some(span.first),
            Bound::To => Some(span.last),
            Bound::Before => Some(span.first.saturating_sub(1)),
        })
    }

    /// Returns the time zone in which the text is read, if it is a date or a time of day. `usual`
    /// is the zone for a text that names none.
    pub fn zone<'a>(&'a self, usual: &'a TimeZone) -> Option<&'a TimeZone> {
        let is_local = matches!(
            self.form,
            Form::DaysAgo(_) | Form::Days(..) | Form::Clock(..)
        );
        self.zone.as_ref().or(is_local.then_some(usual))
    }

    /// Returns the nanoseconds that the text covers. The error says why it names no single time.
    pub fn resolve(&self, usual: &TimeZone, now: u64) -> Result<TimeSpan, String> {
        let zone = self.zone.as_ref().unwrap_or(usual);
        let today = || timestamp(now).to_zoned_datetime(zone.clone());
        let days = |first: Date, length: Span| TimeSpan {
            first: start_of(first, zone),
            last: start_of(first.saturating_add(length), zone).saturating_sub(1),
        };
        let (first, length) = match self.form {
            Form::Unbounded => (0, i128::from(u64::MAX)),
            Form::Timestamp(instant) => (instant.into(), 1),
            Form::Ago(span) => (today().saturating_sub(span).timestamp().as_nanosecond(), 1),
            Form::DaysAgo(ago) => {
                return Ok(days(today().date().saturating_sub(ago.days()), 1.day()));
            }
            Form::Days(first, length) => return Ok(days(first, length)),
            Form::Clock(time, offset, length) => {
                let offset = offset_at(time, offset, zone)?;
                (nanos_of(time, offset), i128::from(length))
            }
        };
        Ok(TimeSpan {
            first: clamp(first),
            last: clamp(first + length - 1),
        })
    }
}

/// Returns the offset of a zone while its clocks show `time`, and checks it against a typed offset.
fn offset_at(time: DateTime, typed: Option<Offset>, zone: &TimeZone) -> Result<Offset, String> {
    let name = display_zone(zone);
    match (zone.to_ambiguous_timestamp(time).offset(), typed) {
        (AmbiguousOffset::Unambiguous { offset }, None) => Ok(offset),
        (AmbiguousOffset::Gap { before, after }, None) => Err(format!(
            "the clocks of {name} skip {time}, when they change from {before} to {after}"
        )),
        (AmbiguousOffset::Fold { before, after }, None) => Err(format!(
            "the clocks of {name} show {time} twice, at {before} and again at {after}"
        )),
        (_, Some(typed)) => {
            let found = typed
                .to_timestamp(time)
                .map_or(typed, |at| zone.to_offset(at));
            match typed == found || typed.is_zero() {
                true => Ok(typed),
                false => Err(format!(
                    "at {time} the offset of {name} is {found}, not {typed}"
                )),
            }
        }
    }
}

fn nanos_of(time: DateTime, offset: Offset) -> i128 {
    let local = time.duration_since(DateTime::constant(1970, 1, 1, 0, 0, 0, 0));
    local.as_nanos() - i128::from(offset.seconds()) * i128::from(SECOND)
}

/// Clamps a time to the range of the ledger's timestamps.
pub fn clamp(nanos: i128) -> u64 {
    nanos.clamp(0, INSTANT_MAX.into()) as u64
}

/// Returns the first instant of a day, which is not midnight if the clocks skip midnight.
pub fn start_of(date: Date, zone: &TimeZone) -> u64 {
    let start = zone.to_zoned_datetime(date.to_datetime(Time::midnight()));
    match start.and_then(|start| start.start_of_day()) {
        Ok(start) => clamp(start.timestamp().as_nanosecond()),
        Err(_) if date.year() < 1970 => 0,
        Err(_) => INSTANT_MAX,
    }
}

/// Converts nanoseconds since 1970 to a `Timestamp`.
pub fn timestamp(instant: u64) -> Timestamp {
    Timestamp::from_nanosecond(instant.into()).expect("64 bits end before the year 9999")
}

/// Formats nanoseconds since 1970 as `2026-06-30T14:05:00Z`, with a fraction of a second if needed.
pub fn display_instant(instant: u64) -> String {
    timestamp(instant).to_string()
}

/// Formats an instant like `display_instant`, but as the clocks of a zone show it, with its offset.
pub fn display_local(instant: u64, zone: &TimeZone) -> String {
    let at = timestamp(instant);
    match zone.to_offset(at) {
        offset if offset.is_zero() => at.to_string(),
        offset => at.display_with_offset(offset).to_string(),
    }
}

/// Returns the name of a zone, or its offset.
pub fn display_zone(zone: &TimeZone) -> String {
    let printed = jiff::fmt::temporal::DateTimePrinter::new().time_zone_to_string(zone);
    printed.unwrap_or_else(|_| "local".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400 * SECOND;
    const HOUR: u64 = 3_600 * SECOND;
    /// The timestamp of 2026-07-01T00:00:00Z.
    const JULY: u64 = 1_782_864_000 * SECOND;

    fn read(text: &str) -> Result<TimeSpan, String> {
        parse_instant(text)?.resolve(&TimeZone::UTC, JULY)
    }

    fn check(text: &str, first: u64, last: u64) {
        assert_eq!(read(text), Ok(TimeSpan { first, last }), "{text}");
    }

    #[test]
    fn moments_are_read_as_people_and_programs_write_them() {
        for text in [
            "2026-07-01T00:00:00Z",
            "2026-07-01t00:00z",
            "2026-07-01 00:00",
            "2026/07/01\u{a0}00:00",
            "2026-07-01T02:00+02:00",
            "2026-07-01 02:00:00 +0200",
            "2026-06-30T19:00:00.000-05",
            "2026-07-01 00:00:00 UTC",
            "2026-07-01 09:00:00 +0900 JST",
            "2026-07-01T00:00:00,000000000+00:00",
            "2026-07-01 02:00 Europe/Berlin",
            "2026-07-01T02:00+02:00[Europe/Berlin]",
            "2026-07-01T00:00Z[Europe/Berlin]",
            "Wed, 01 Jul 2026 05:30:00 +0530",
            "now",
            "1782864000000000000",
            "@1782864000",
        ] {
            check(text, JULY, JULY);
        }
        for (text, ago) in [
            ("1h30m ago", 3 * HOUR / 2),
            ("1 day ago", DAY),
            ("36h ago", 36 * HOUR),
            ("1 month ago", 30 * DAY),
            ("100 years ago", JULY),
        ] {
            check(text, JULY - ago, JULY - ago);
        }
        check("2026-07-01T00:00:00.000000001Z", JULY + 1, JULY + 1);
    }

    #[test]
    fn a_day_a_month_and_the_end_of_a_minute_stand_for_all_their_nanoseconds() {
        check("2026-06-30", JULY - DAY, JULY - 1);
        check("yesterday", JULY - DAY, JULY - 1);
        check("2026-06", JULY - 30 * DAY, JULY - 1);
        check("2026-06-30+09:00", JULY - 33 * HOUR, JULY - 9 * HOUR - 1);
        check(
            "2026-06 Asia/Tokyo",
            JULY - 30 * DAY - 9 * HOUR,
            JULY - 9 * HOUR - 1,
        );
        check("2026-06-30 23:59", JULY - 60 * SECOND, JULY - 1);
        check("2026-07-01 14:59+15:00", JULY - 60 * SECOND, JULY - 1);
        check("2026-07-01 05:29+05:30", JULY - 60 * SECOND, JULY - 1);
        check("2026-06-30 23:59:59", JULY - SECOND, JULY - 1);
        check("2026-06-30 23:59:59.999", JULY - 1_000_000, JULY - 1);
        check(
            "2026-06-30 23:59:59.5",
            JULY - SECOND / 2,
            JULY - SECOND / 2,
        );
        check("1970-01-01", 0, DAY - 1);
        check("1970-01-01 Asia/Tokyo", 0, 15 * HOUR - 1);
        check("1969-12-31", 0, 0);
        assert_eq!(read("9999-12-31").map(|end| end.first), Ok(INSTANT_MAX));
        for (day, hours) in [
            ("2026-03-29 Europe/Berlin", 23),
            ("2026-10-25 Europe/Berlin", 25),
            ("2018-11-04 America/Sao_Paulo", 23),
        ] {
            let day = read(day).expect("a day");
            assert_eq!(day.last + 1 - day.first, hours * HOUR);
        }
    }

    #[test]
    fn a_period_has_open_and_exclusive_ends_and_a_value_date_has_no_zone() {
        let tokyo = parse_zone("Asia/Tokyo").expect("a zone");
        let typed = |text| parse_bound(text).expect(text);
        for (text, bound, expected) in [
            ("2026-07", Bound::Since, Some(JULY - 9 * HOUR)),
            ("2026-07", Bound::Before, Some(JULY - 9 * HOUR - 1)),
            ("2026-06-30T23:59:59Z", Bound::To, Some(JULY - 1)),
            ("0", Bound::Before, None),
            ("0001-01-01T00:00:00Z", Bound::Since, Some(0)),
            ("9999-12-31T23:59:59.9999999Z", Bound::To, Some(INSTANT_MAX)),
            ("18446744073709551615", Bound::To, Some(INSTANT_MAX)),
        ] {
            assert_eq!(
                typed(text).bound(bound, &tokyo, JULY),
                Ok(expected),
                "{text}"
            );
        }
        for text in [
            "2026-06",
            "2026-06-30 America/New_York",
            "2026-06-30T23:59:59-04:00",
            "yesterday",
        ] {
            // It is already July in Tokyo.
            let day = typed(text).as_value_date(&tokyo, JULY - HOUR);
            assert_eq!(
                day.bound(Bound::To, &tokyo, 0),
                Ok(Some(JULY - 1)),
                "{text}"
            );
        }
    }

    #[test]
    fn what_is_no_single_moment_is_refused() {
        for (text, cause) in [
            ("2026-03-29 02:30 Europe/Berlin", "skip"),
            ("2026-10-25 02:30 Europe/Berlin", "twice"),
            ("2026-07-01T02:00+01:00[Europe/Berlin]", "is +02, not +01"),
            ("2026-07-01 02:00 IST", "for certain"),
            ("2026-07-01 02:00 PM", "24 hours"),
            ("2026-07-01 Europe/Bonn", "expected a time zone"),
        ] {
            assert!(read(text).expect_err(text).contains(cause), "{text}");
        }
        let wrong = "|2026|1782864000|2026-13-01|2026-06-31|2025-02-29|2026-6-3|2026-06-30T24:00|\
            2026-06-30T12|2026-06-30T12:00+25:00|2026-06-30T12:00+1é1|2026-06T12:00|30.06.2026|\
            06/07/2026|18446744073709551615|2026-06-30-01|99999h99999999999w ago|-1d ago|1,500ms ago";
        for text in wrong.split('|') {
            assert!(read(text).is_err(), "{text}");
        }
    }

    #[test]
    fn every_instant_is_read_as_it_is_displayed_and_no_change_of_the_text_panics() {
        let zone = parse_zone("Australia/Lord_Howe").expect("a zone");
        let mut random = 1_u64;
        for _ in 0..5_000 {
            random = random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            let instant = random >> 1;
            let shown = display_local(instant, &zone);
            assert_eq!(read(&shown).map(|read| read.first), Ok(instant), "{shown}");
            let mut changed: Vec<char> = shown.chars().collect();
            let letters = ['9', '0', ' ', '-', '[', ']', 'é', '/', ':', 'Z'];
            changed[(random >> 40) as usize % shown.len()] = letters[(random >> 20) as usize % 10];
            if let Ok(span) = read(&String::from_iter(changed)) {
                assert!(span.first <= span.last + 1);
            }
        }
        assert_eq!(
            display_instant(JULY + SECOND / 4),
            "2026-07-01T00:00:00.25Z"
        );
    }
}
