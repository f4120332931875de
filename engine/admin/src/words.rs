//! Formats numbers, sizes and times for people.

/// Formats a size in the largest binary unit that it reaches, as in `1.5 GiB`.
pub fn display_size(bytes: u64) -> String {
    foundation::human::size(bytes)
}

/// Formats a duration in ns, us, ms or s, as in `101.5 us`.
pub fn display_nanos(nanos: u64) -> String {
    match nanos {
        0..1_000 => format!("{nanos} ns"),
        1_000..1_000_000 => format!("{:.1} us", nanos as f64 / 1e3),
        1_000_000..1_000_000_000 => format!("{:.1} ms", nanos as f64 / 1e6),
        _ => format!("{:.1} s", nanos as f64 / 1e9),
    }
}

/// Formats a duration as a whole number of seconds, minutes, hours or days.
pub fn lasting(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3_600 => format!("{} min", seconds / 60),
        3_600..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// Formats a number with commas between the thousands.
pub(crate) fn thousands(number: u64) -> String {
    foundation::human::thousands(number.into())
}

/// Formats a number and a noun in the singular or plural, as in `1 group` and `2 groups`.
pub fn count(number: u64, thing: &str) -> String {
    format!(
        "{} {thing}{}",
        thousands(number),
        if number == 1 { "" } else { "s" }
    )
}

/// Formats a fraction as a percentage. It rounds down, so that `100 %` always means full.
pub(crate) fn percent(ratio: f64) -> String {
    format!("{} %", (ratio * 100.0).floor())
}

/// Divides `part` by `whole`, and treats a `whole` of 0 as 1.
pub(crate) fn ratio(part: u64, whole: u64) -> f64 {
    part as f64 / whole.max(1) as f64
}

/// Formats nanoseconds since the Unix epoch as RFC 3339, with milliseconds.
pub fn timestamp(wall_ns: u64) -> String {
    let time =
        jiff::Timestamp::from_nanosecond(wall_ns.into()).expect("it is before the year 2555");
    format!("{time:.3}")
}

/// Returns whether a character can start a new line, control a terminal, or reorder the text
/// around it.
fn is_active(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{61c}' | '\u{200e}' | '\u{200f}')
        || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes control characters, so that the text can neither start a new line nor control a
/// terminal.
pub fn printable(text: &str) -> String {
    escaped(text, &[], |letter| letter.escape_default().to_string())
}

/// Escapes control characters like [`printable`], but keeps line breaks and tabs.
pub fn printable_lines(text: &str) -> String {
    escaped(text, &['\n', '\t'], |letter| {
        letter.escape_default().to_string()
    })
}

/// Escapes the control characters that JSON permits unescaped in strings. The document's value stays the same.
pub fn printable_json(json: &str) -> String {
    escaped(json, &['\n'], |letter| {
        format!("\\u{:04x}", u32::from(letter))
    })
}

fn escaped(text: &str, kept: &[char], escape: fn(char) -> String) -> String {
    // Most texts are plain ASCII, and the tables of some commands have many megabytes of it.
    let (mut rest, keeps_lines) = (text.as_bytes(), kept.contains(&'\n'));
    while let [byte, later @ ..] = rest
        && (matches!(*byte, b' '..=b'~') || keeps_lines && *byte == b'\n')
    {
        rest = later;
    }
    let (plain, rest) = text.split_at(text.len() - rest.len());
    let mut result = String::with_capacity(text.len());
    result.push_str(plain);
    for letter in rest.chars() {
        match is_active(letter) && !kept.contains(&letter) {
            true => result += &escape(letter),
            false => result.push(letter),
        }
    }
    result
}
