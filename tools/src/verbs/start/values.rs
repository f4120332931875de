//! Parsers for the flag values that only `quorate start` has.

use std::time::Duration;

use engine::archive::{Compression, Retention};
use engine::losses::Accepted;

use crate::quantity::{parse_duration_in, parse_positive_duration};

/// Parses a duration and returns it in microseconds. A number without a unit means microseconds.
pub(super) fn parse_micros(text: &str) -> Result<u64, String> {
    let time = parse_duration_in(text, "us")?;
    u64::try_from(time.as_micros()).map_err(|_| "the duration is too long".to_owned())
}

/// Parses the value of `--accept-loss`: group numbers separated by commas, or `all`.
pub(super) fn parse_accepted(text: &str) -> Result<Accepted, String> {
    if text.trim() == "all" {
        return Ok(Accepted::Everything);
    }
    let group = |part: &str| {
        let number = part.trim().parse().map(engine::GroupId);
        number.map_err(|_| {
            format!("`{part}` is not a group number; expected, for example, 3 or 3,7 or all")
        })
    };
    let groups = text.split(',').map(group);
    groups.collect::<Result<_, _>>().map(Accepted::Groups)
}

pub(super) fn compression(text: &str) -> Result<Compression, String> {
    match text.split_once(':') {
        None if text == "none" => Ok(Compression::None),
        None if text == "lz4" => Ok(Compression::Lz4),
        None if text == "zstd" => Ok(Compression::Usual),
        Some(("zstd", level)) => match level.parse() {
            Ok(level @ 1..=19) => Ok(Compression::Zstd(level)),
            _ => Err("expected a zstd level from 1 to 19".to_owned()),
        },
        _ => Err("expected none, lz4, zstd, or zstd:LEVEL".to_owned()),
    }
}

/// Parses an election timeout, checks its range, and returns it in milliseconds.
pub(super) fn parse_election_timeout(text: &str) -> Result<u64, String> {
    use engine::config::{ELECTION_TIMEOUT_MS_MAX as MAX, ELECTION_TIMEOUT_MS_MIN as MIN};
    let millis = u64::try_from(crate::quantity::parse_duration(text)?.as_millis()).ok();
    millis
        .filter(|millis| (MIN..=MAX).contains(millis))
        .ok_or_else(|| format!("expected {MIN}ms to {}s, as in 500ms", MAX / 1_000))
}

pub(super) fn stay(text: &str) -> Result<Retention, String> {
    // Longer retention times are capped at this many days, because a lock's end date must have a four-digit year.
    const DAYS_MAX: u64 = 1_000_000;
    // A number without a unit means days.
    let days = |text: &str| {
        let stay = match text.parse::<u64>() {
            Ok(days) => Duration::from_secs(days.saturating_mul(86_400)),
            Err(_) => parse_positive_duration(text).and(parse_duration_in(text, "d"))?,
        };
        Ok::<_, String>(stay.min(Duration::from_secs(DAYS_MAX * 86_400)))
    };
    match text.split_once(':') {
        None if text == "keep" => Ok(Retention::Keep),
        Some(("expire", rest)) => Ok(Retention::Expire(days(rest)?)),
        Some(("lock", rest)) => Ok(Retention::Lock(days(rest)?)),
        _ => Err("expected keep, expire:DAYS, or lock:DAYS".to_owned()),
    }
}
