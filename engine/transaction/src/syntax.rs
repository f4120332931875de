//! The syntax that the map of regions shares with flags and settings files: durations, and mistakes that are hard to
//! see in an editor, such as curly quotes.
//!
//! It is in this crate because no lower crate depends on `jiff`.

use std::time::Duration;

pub use foundation::text::invisible_character;
use jiff::{Span, SpanRelativeTo};

/// The quotation marks that word processors put in place of straight ones.
pub const CURLY_QUOTES: [char; 5] = ['\u{201c}', '\u{201d}', '\u{201e}', '\u{2018}', '\u{2019}'];

/// Parses a duration such as `500ms`, `1m30s`, `1.5h`, `2 days` or `PT10S`. A number without a unit
/// has the unit `usual`. A day has 24 hours. Months and years have no fixed length, and are refused.
/// Only the last part may have a fraction, and only if its unit is an hour or less.
#[must_use]
pub fn duration(text: &str, usual: &str) -> Option<Duration> {
    // `1,500ms` means 1.5 ms to some people and 1.5 s to others.
    let is_ambiguous = |three: &[u8]| matches!(three, [b'0'..=b'9', b',', b'0'..=b'9']);
    if text.as_bytes().windows(3).any(is_ambiguous) {
        return None;
    }
    let mut text = text.trim().replace(char::is_whitespace, " ");
    if !text.contains(|letter: char| letter.is_alphabetic() || letter == ':') {
        text.push_str(usual);
    }
    let span = text.parse::<Span>().ok()?;
    let signed = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    signed.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_people_type_them() {
        for (text, millis) in [
            ("3", 3_000),
            ("1.5", 1_500),
            ("500ms", 500),
            ("2000\u{b5}s", 2),
            ("2\u{a0}m", 120_000),
            ("1min 30sec", 90_000),
            (" 10s\t", 10_000),
            ("1m30s", 90_000),
            ("1.5h", 5_400_000),
            ("2 days", 172_800_000),
            ("3 weeks", 1_814_400_000),
            ("1 hour, 1 second", 3_601_000),
            ("PT10S", 10_000),
            ("00:01:30", 90_000),
        ] {
            assert_eq!(
                duration(text, "s"),
                Some(Duration::from_millis(millis)),
                "{text}"
            );
        }
        let wrong =
            "|s|.|-1|1.5d|1s ago|1.2.3|1m30|30s1m|1s1s|1,500ms|1 month|1y|1M|1:30|99999999999h";
        for text in wrong.split('|') {
            assert_eq!(duration(text, "s"), None, "{text}");
        }
    }
}
