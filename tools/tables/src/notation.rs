//! The forms in which people write ids, amounts and times: names, UUIDs, decimals and ISO 8601.

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::Offset;

/// Returns the name in a text such as `@alice`.
#[must_use]
pub fn name_in(text: &str) -> Option<&str> {
    text.strip_prefix('@').filter(|name| !name.is_empty())
}

/// Returns the id that a text such as `@alice` stands for.
#[must_use]
pub fn id_of_name(text: &str) -> Option<u128> {
    name_in(text).map(ledger::details::id_of_name)
}

/// Derives an id by hashing these bytes. The hash is specific to `purpose`, so the id collides neither with the id of a
/// name nor with an id that is derived for another purpose.
#[must_use]
pub fn derived_id(purpose: &str, bytes: &[u8]) -> u128 {
    u128::from_be_bytes(
        *blake3::derive_key(purpose, bytes)
            .first_chunk()
            .expect("it has 32 bytes"),
    )
}

/// Writes an id in the form of a UUID.
#[must_use]
pub fn to_uuid(id: u128) -> String {
    let digits = format!("{id:032x}");
    [0..8, 8..12, 12..16, 16..20, 20..32]
        .map(|part| &digits[part])
        .join("-")
}

/// Puts the decimal point before the last `scale` digits of a whole number, which may have a minus sign.
#[must_use]
pub fn to_decimal(number: &str, scale: u8) -> String {
    let (sign, digits) = number.split_at(number.starts_with('-').into());
    let mut text = format!("{sign}{digits:0>width$}", width = usize::from(scale) + 1);
    if scale > 0 {
        text.insert(text.len() - usize::from(scale), '.');
    }
    text
}

/// Returns whether a text is digits, a point and more digits.
#[must_use]
pub fn has_decimal_point(text: &str) -> bool {
    text.split_once('.').is_some_and(|(whole, fraction)| {
        [whole, fraction].into_iter().all(crate::numbers::is_digits)
    })
}

/// Converts a decimal into the smallest unit. Returns `None` unless that is exact and fits into 128 bits.
#[must_use]
pub fn of_decimal(text: &str, scale: u8) -> Option<u128> {
    crate::numbers::reading(text, '.')?.scaled(scale.into())
}

/// Writes a timestamp in ISO 8601, in UTC and with all its digits, so that such texts sort by time.
#[must_use]
pub fn to_iso(nanoseconds: u64) -> String {
    format!(
        "{:.9}",
        Timestamp::from_nanosecond(nanoseconds.into()).expect("64 bits end before the year 9999")
    )
}

/// Returns whether a text begins with a year and a hyphen.
#[must_use]
pub fn looks_like_date(text: &str) -> bool {
    text.split_once('-')
        .is_some_and(|(year, _)| year.len() == 4 && crate::numbers::is_digits(year))
}

/// Parses a time with an offset, or a date. A date means its first nanosecond in UTC, or its last if `is_end` is true.
#[must_use]
pub fn of_iso(text: &str, is_end: bool) -> Option<u64> {
    let nanoseconds = match text.parse::<Date>() {
        Ok(date) if text.len() == "2026-06-30".len() => {
            let time = if is_end {
                jiff::civil::Time::MAX
            } else {
                jiff::civil::Time::MIN
            };
            Offset::UTC.to_timestamp(date.to_datetime(time)).ok()?
        }
        _ => text.parse::<Timestamp>().ok()?,
    }
    .as_nanosecond();
    (1..=i64::MAX.into())
        .contains(&nanoseconds)
        .then_some(nanoseconds as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_notation_is_read_back_exactly() {
        for seed in 0..5_000_u32 {
            let number = derived_id("test", &seed.to_le_bytes()) >> (seed % 128);
            let (scale, time) = ((seed % 39) as u8, (number as u64 >> 1).max(1));
            let decimal = to_decimal(&number.to_string(), scale);
            assert_eq!(of_decimal(&decimal, scale), Some(number));
            assert!(scale == 0 || of_decimal(&format!("{decimal}1"), scale).is_none());
            assert_eq!(crate::numbers::uuid(&to_uuid(number)), Some(number));
            assert_eq!(of_iso(&to_iso(time), false), Some(time));
        }
        assert_eq!(to_decimal("-5", 2), "-0.05");
        assert_eq!(
            of_iso("2026-06-30", true).map(|end| end + 1),
            of_iso("2026-07-01T02:00+02:00", false)
        );
        assert_eq!(of_iso("2026-06-30T14:05", false), None);
    }

    #[test]
    fn the_id_of_a_name_never_changes() {
        assert_eq!(
            id_of_name("@abc"),
            Some(0x6437_b3ac_3846_5133_ffb6_3b75_273a_8db5)
        );
    }
}
