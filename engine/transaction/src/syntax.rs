//! The syntax that the map of regions shares with flags and settings files: durations, encodings of
//! text, and the mistakes that an editor hides.
//!
//! It is in this crate because no lower crate parses text that people type.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

/// The quotation marks that word processors put in place of straight ones.
pub const CURLY_QUOTES: [char; 5] = ['\u{201c}', '\u{201d}', '\u{201e}', '\u{2018}', '\u{2019}'];

/// No duration needs more bytes. The limit also bounds the recursion over fractions.
const DURATION_BYTES_MAX: usize = 128;

/// Parses a duration such as `500ms`, `1m30s`, `1.5h`, `2 days` or `PT10S`. A number without a unit
/// has the unit `usual`. A day has 24 hours. Months and years have no fixed length, and are refused.
#[must_use]
pub fn duration(text: &str, usual: &str) -> Option<Duration> {
    // `1,500ms` means 1.5 ms to some people and 1.5 s to others.
    let is_ambiguous = |three: &[u8]| matches!(three, [b'0'..=b'9', b',', b'0'..=b'9']);
    let text = text.trim();
    if text.len() > DURATION_BYTES_MAX || text.as_bytes().windows(3).any(is_ambiguous) {
        return None;
    }
    let text = text.replace(char::is_whitespace, " ");
    match text.contains(|letter: char| letter.is_alphabetic() || letter == ':') {
        true => length(&text),
        false => length(&format!("{text}{usual}")),
    }
}

fn length(text: &str) -> Option<Duration> {
    if let Ok(span) = text.parse::<Span>() {
        let signed = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
        return signed.try_into().ok();
    }
    // jiff allows a fraction only in the last part, and not of days. Other fractions are taken out
    // of the text and added separately.
    let is_digit = |letter: char| letter.is_ascii_digit();
    let is_negative = text.starts_with('-') || text.ends_with("ago");
    let (before, after) = text.split_once('.').filter(|_| !is_negative)?;
    let (digits, rest) = after.split_at(after.find(|letter| !is_digit(letter))?);
    let unit = rest
        .trim_start()
        .split(|c: char| !c.is_alphabetic())
        .next()?;
    let fraction: f64 = format!("0.{digits}").parse().ok()?;
    let zero = match before.ends_with(is_digit) {
        true => "",
        false if digits.is_empty() => return None,
        false => "0",
    };
    let part = length(&format!("1{unit}"))?.mul_f64(fraction);
    length(&format!("{before}{zero}{rest}"))?.checked_add(part)
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, and converts line ends to `\n`.
///
/// # Errors
/// Returns the number of the first line that is not text, counted from 1.
pub fn decode(bytes: &[u8]) -> Result<String, usize> {
    let wide = |rest: &[u8], number: fn([u8; 2]) -> u16| {
        let (units, odd) = rest.as_chunks::<2>();
        let units = units.iter().map(|unit| number(*unit));
        let text: Result<String, _> = char::decode_utf16(units).collect();
        text.ok().filter(|_| odd.is_empty()).ok_or(1_usize)
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => wide(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => wide(rest, u16::from_be_bytes)?,
        _ => String::from_utf8(bytes.to_vec()).map_err(|error| {
            let before = &bytes[..error.utf8_error().valid_up_to()];
            before.split(|byte| *byte == b'\n').count()
        })?,
    };
    let text = text.trim_start_matches('\u{feff}');
    Ok(text.replace("\r\n", "\n").replace('\r', "\n"))
}

/// Names the first character before any comment that looks like a space or like nothing, but is
/// something else. Text that was copied from a web page or a chat often has one. Call this for a
/// line of TOML that was refused.
#[must_use]
pub fn invisible_character(line: &str) -> Option<String> {
    let letters = line.chars().take_while(|letter| *letter != '#');
    letters.zip(1..).find_map(|(letter, column): (_, usize)| {
        let (name, fix) = match letter {
            '\u{a0}' | '\u{2007}' | '\u{202f}' => {
                ("a no-break space", "type a plain space instead")
            }
            '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
                ("an invisible character", "remove it")
            }
            _ if letter.is_whitespace() && !letter.is_ascii() => {
                ("a typographic space", "type a plain space instead")
            }
            _ => return None,
        };
        let code = u32::from(letter);
        Some(format!("column {column} has {name} (U+{code:04X}); {fix}"))
    })
}

#[cfg(test)]
mod tests {
    use proptest::test_runner::{Config, RngSeed};

    use super::*;

    #[test]
    fn durations_are_read_as_people_type_them() {
        for (text, millis) in [
            ("3", 3_000),
            ("1.5", 1_500),
            (".5", 500),
            ("2.", 2_000),
            ("500ms", 500),
            ("2000\u{b5}s", 2),
            ("2\u{a0}m", 120_000),
            ("1min 30sec", 90_000),
            ("1h 2.5s 7ms", 3_602_507),
            ("1.5d", 129_600_000),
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
            "|s|.|-1|-0.5d|1s ago|1.2.3|1m30|30s1m|1s1s|1,500ms|1 month|1y|1M|1:30|99999999999h";
        for text in wrong.split('|') {
            assert_eq!(duration(text, "s"), None, "{text}");
        }
    }

    proptest::proptest! {
        #![proptest_config(Config { rng_seed: RngSeed::Fixed(1), cases: 2_000, ..Config::default() })]
        #[test]
        fn a_duration_is_the_sum_of_its_parts(
            tenths in 0..10_000_u64,
            minutes in 0..10_000_u64,
            noise in "[0-9.,:+ dhmswµPT-]{0,12}",
        ) {
            let text = format!("{}.{}d {minutes}m", tenths / 10, tenths % 10);
            let sum = Duration::from_secs(tenths * 8_640 + minutes * 60);
            assert_eq!(duration(&text, "s"), Some(sum));
            let padded = format!(" {noise}\t");
            assert_eq!(duration(&padded, "s"), duration(&noise, "s"));
        }
    }
}
