//! Parses and prints byte sizes with units, such as `64MiB`, `64MB`, `1.5GiB` and `512k`.
//!
//! - All flags and files use this syntax. A number without a unit means bytes, and fractions of a
//!   byte are dropped.
//! - `MB` is a million bytes. `MiB`, `Mi` and `M` are 1,048,576 bytes, as in common server tools.

use std::fmt;
use std::str::FromStr;

use serde::de::{Deserialize, Deserializer, Error, Visitor};

/// The names of the units that can be parsed, with their bytes.
const UNITS: [(&str, u64); 17] = [
    ("TiB", 1 << 40),
    ("GiB", 1 << 30),
    ("MiB", 1 << 20),
    ("KiB", 1 << 10),
    ("TB", 1_000_000_000_000),
    ("GB", 1_000_000_000),
    ("MB", 1_000_000),
    ("kB", 1_000),
    ("B", 1),
    ("Ti", 1 << 40),
    ("Gi", 1 << 30),
    ("Mi", 1 << 20),
    ("Ki", 1 << 10),
    ("T", 1 << 40),
    ("G", 1 << 30),
    ("M", 1 << 20),
    ("K", 1 << 10),
];
/// Significant digits after the point: enough for single bytes of the largest unit.
const FRACTION_DIGITS_MAX: u32 = 15;

/// A number of bytes that reads and prints with a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub u64);

/// The reason why a text cannot be parsed as a size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SizeError {
    /// The text does not begin with a number.
    #[error("a size begins with a number, as in 64MiB or 1.5GiB")]
    NoNumber,
    /// The number is followed by an unknown unit.
    #[error("unknown unit of size: use B, KiB, MiB, GiB, TiB, kB, MB, GB or TB")]
    UnknownUnit,
    /// The size exceeds 2^64 - 1 bytes.
    #[error("the size does not fit in 64 bits")]
    TooLarge,
}

impl FromStr for ByteSize {
    type Err = SizeError;

    fn from_str(text: &str) -> Result<Self, SizeError> {
        let text = text.trim();
        let number_end = text
            .find(|c: char| !c.is_ascii_digit() && c != '_' && c != '.')
            .unwrap_or(text.len());
        let (number, unit) = text.split_at(number_end);
        let number = number.replace('_', "");
        let (whole, fraction) = number.split_once('.').unwrap_or((&number, ""));
        if whole.is_empty() || fraction.contains('.') {
            return Err(SizeError::NoNumber);
        }
        let unit = unit.trim();
        let factor = if unit.is_empty() {
            1
        } else {
            let known = UNITS
                .iter()
                .find(|(name, _)| name.eq_ignore_ascii_case(unit));
            u128::from(known.ok_or(SizeError::UnknownUnit)?.1)
        };
        let digits = fraction.len().min(FRACTION_DIGITS_MAX as usize);
        let part: u128 = match &fraction[..digits] {
            "" => 0,
            digits => digits.parse().map_err(|_| SizeError::NoNumber)?,
        };
        let whole: u64 = whole.parse().map_err(|_| SizeError::TooLarge)?;
        let bytes = u128::from(whole) * factor + part * factor / 10u128.pow(digits as u32);
        u64::try_from(bytes)
            .map(Self)
            .map_err(|_| SizeError::TooLarge)
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (count, unit) = foundation::human::whole_units(self.0).unwrap_or((self.0, "B"));
        write!(f, "{count}{unit}")
    }
}

impl<'de> Deserialize<'de> for ByteSize {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Size;
        impl Visitor<'_> for Size {
            type Value = ByteSize;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a size, as in \"64MiB\" or 4096")
            }

            fn visit_i64<E: Error>(self, number: i64) -> Result<ByteSize, E> {
                u64::try_from(number)
                    .map(ByteSize)
                    .map_err(|_| E::custom(SizeError::NoNumber))
            }

            fn visit_u64<E: Error>(self, number: u64) -> Result<ByteSize, E> {
                Ok(ByteSize(number))
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<ByteSize, E> {
                text.parse().map_err(E::custom)
            }
        }
        deserializer.deserialize_any(Size)
    }
}

#[cfg(test)]
mod tests {
    use super::{ByteSize, SizeError};

    fn check(text: &str, expected: Result<u64, SizeError>) {
        assert_eq!(
            text.parse::<ByteSize>().map(|size| size.0),
            expected,
            "{text:?}"
        );
    }

    #[test]
    fn sizes_are_read_with_and_without_units() {
        check("4096", Ok(4096));
        check("1_048_576", Ok(1 << 20));
        check("64MiB", Ok(64 << 20));
        check(" 2 gib ", Ok(2 << 30));
        check("3kB", Ok(3000));
        check("0B", Ok(0));
        check("MiB", Err(SizeError::NoNumber));
        check("-1", Err(SizeError::NoNumber));
        check("64MB", Ok(64_000_000));
        check("64M", Ok(64 << 20));
        check("2Gi", Ok(2 << 30));
        check("1.5GiB", Ok(3 << 29));
        check("0.0001kB", Ok(0));
        check("2.000000000000000000001TiB", Ok(2 << 40));
        check("1,5GiB", Err(SizeError::UnknownUnit));
        check("1.5.1GiB", Err(SizeError::NoNumber));
        check(".5GiB", Err(SizeError::NoNumber));
        check("64Mb/s", Err(SizeError::UnknownUnit));
        check("16777216TiB", Err(SizeError::TooLarge));
        check("99999999999999999999", Err(SizeError::TooLarge));
    }

    #[test]
    fn printing_and_reading_are_inverse() {
        for bytes in [
            0,
            1,
            1000,
            1024,
            4096,
            64 << 20,
            (64 << 20) + 1,
            5 << 40,
            u64::MAX,
        ] {
            assert_eq!(ByteSize(bytes).to_string().parse(), Ok(ByteSize(bytes)));
        }
        assert_eq!(ByteSize(64 << 20).to_string(), "64MiB");
    }
}
