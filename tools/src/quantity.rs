//! Parses the durations and sizes of the command line.
//!
//! All flags follow the same rules. A duration is a sum of parts with units, such as `500ms` or
//! `1m30s`. A size is written as in the engine's configuration files, such as `64KiB`, `64MB` or
//! `1.5GiB`.

use std::time::Duration;

pub(crate) use admin::words::{display_nanos, display_size};
use engine::config::cluster_number;
use engine::config::size::ByteSize;

/// Longer durations are capped at this value, a hundred years. Nobody can tell the difference in a
/// timeout or an interval, and adding it to a clock's time cannot overflow.
const DURATION_MAX: Duration = Duration::from_secs(36_525 * 86_400);

/// Parses a cluster id of up to 128 bits, as TigerBeetle allows, and maps it to Quorate's 64-bit
/// cluster number.
pub(crate) fn parse_cluster(text: &str) -> Result<u64, String> {
    let number = text.parse().map(cluster_number);
    number.map_err(|_| "expected a number below 2^128".to_owned())
}

/// Parses a duration. A number without a unit means seconds.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    Ok(parse_duration_in(text, "s")?.min(DURATION_MAX))
}

/// Parses the lifetime of a certificate and returns it in days. A number without a unit means days.
pub(crate) fn parse_days(text: &str) -> Result<u32, String> {
    let seconds = parse_duration_in(text, "d")?.as_secs();
    match seconds / 86_400 {
        days @ 1..=3_650 if seconds.is_multiple_of(86_400) => Ok(days as u32),
        _ => Err("expected 1 to 3650 whole days, as in 90, 90d or 13w".to_owned()),
    }
}

/// Parses a duration. A number without a unit has the unit `usual`.
pub(crate) fn parse_duration_in(text: &str, usual: &str) -> Result<Duration, String> {
    transaction::syntax::duration(text, usual).ok_or_else(|| {
        format!(
            "expected a time in units from ns to weeks, as in 500ms, 10s or 1m30s; the default unit is {usual}"
        )
    })
}

/// Parses a duration that must be greater than zero.
pub(crate) fn parse_positive_duration(text: &str) -> Result<Duration, String> {
    match parse_duration(text)? {
        Duration::ZERO => Err("expected more than zero".to_owned()),
        duration => Ok(duration),
    }
}

/// Parses a size. A number without a unit means bytes.
pub(crate) fn parse_size(text: &str) -> Result<u64, String> {
    let size = text.parse::<ByteSize>();
    size.map(|size| size.0).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_people_type_them() {
        let millis = |text| parse_duration(text).map(|duration| duration.as_millis());
        assert_eq!(millis("3"), Ok(3_000));
        assert_eq!(millis("1.5"), Ok(1_500));
        assert_eq!(millis("500ms"), Ok(500));
        assert_eq!(millis("2 m"), Ok(120_000));
        assert_eq!(millis("1h"), Ok(3_600_000));
        assert_eq!(millis("1m30s"), Ok(90_000));
        assert_eq!(millis("1h 2.507s"), Ok(3_602_507));
        assert_eq!(
            parse_duration_in("200", "us"),
            Ok(Duration::from_micros(200))
        );
        let days = ["90", "13w", "48h", "36h", "0", "3651"].map(|text| parse_days(text).ok());
        assert_eq!(days, [Some(90), Some(91), Some(2), None, None, None]);
        assert_eq!(parse_duration_in("2ms", "us"), Ok(Duration::from_millis(2)));
        for wrong in [
            "",
            "s",
            "-1",
            "3 months",
            "1.2.3",
            "1m30",
            "30s1m",
            "1s1s",
            "99999999999999999999999h",
        ] {
            assert!(parse_duration(wrong).is_err(), "{wrong}");
        }
        assert!(parse_positive_duration("0").is_err());
        assert_eq!(parse_duration("7000000d"), Ok(DURATION_MAX));
    }

    #[test]
    fn sizes_are_read_as_people_type_them() {
        assert_eq!(parse_size("4096"), Ok(4_096));
        assert_eq!(parse_size("64KiB"), Ok(65_536));
        assert_eq!(parse_size("2 gib"), Ok(2 << 30));
        assert_eq!(parse_size("1.5GiB"), Ok(3 << 29));
        for wrong in ["", "KiB", "-1", "64kilo", "99999999TiB"] {
            assert!(parse_size(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn amounts_are_printed_as_people_read_them() {
        assert_eq!(display_size(512), "512 B");
        assert_eq!(display_size(64 << 10), "64 KiB");
        assert_eq!(display_size(3 << 29), "1.5 GiB");
        assert_eq!(display_nanos(999), "999 ns");
        assert_eq!(display_nanos(101_500), "101.5 us");
        assert_eq!(display_nanos(2_000_000_000), "2.0 s");
    }
}
