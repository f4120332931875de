//! Formats sizes and large numbers for people.

/// The binary units with their sizes in bytes, largest first.
const UNITS: [(&str, u64); 4] = [
    ("TiB", 1 << 40),
    ("GiB", 1 << 30),
    ("MiB", 1 << 20),
    ("KiB", 1 << 10),
];

/// Formats a number with commas between the thousands, as in `1,234,567`.
#[must_use]
pub fn thousands(number: u128) -> String {
    match number {
        0..1_000 => number.to_string(),
        _ => format!("{},{:03}", thousands(number / 1_000), number % 1_000),
    }
}

/// Formats a size in the largest unit that it reaches, as in `512 B`, `1.5 KiB` or `2 GiB`.
#[must_use]
pub fn size(bytes: u64) -> String {
    match whole_units(bytes) {
        Some((count, unit @ "TiB") | (count @ ..1024, unit)) => format!("{count} {unit}"),
        _ => decimal_size(bytes),
    }
}

/// Acts as [`size`], but prints one decimal place for every size of 1 KiB or more, so that columns line
/// up.
#[must_use]
pub fn decimal_size(bytes: u64) -> String {
    match UNITS.into_iter().find(|(_, unit)| bytes >= *unit) {
        Some((name, unit)) => format!("{:.1} {name}", bytes as f64 / unit as f64),
        None => format!("{bytes} B"),
    }
}

/// Returns a size as a whole number of the largest unit that divides it evenly. Returns `None` if the size is 0 or no
/// unit divides it evenly.
#[must_use]
pub fn whole_units(bytes: u64) -> Option<(u64, &'static str)> {
    let (name, unit) = UNITS
        .into_iter()
        .find(|(_, unit)| bytes > 0 && bytes.is_multiple_of(*unit))?;
    Some((bytes / unit, name))
}

#[test]
fn a_size_has_a_decimal_place_unless_it_is_whole() {
    let sizes = [0, 1023, 1024, 1536, 1025 << 10, 2 << 30, 2048 << 40];
    let texts = [
        "0 B", "1023 B", "1 KiB", "1.5 KiB", "1.0 MiB", "2 GiB", "2048 TiB",
    ];
    assert_eq!(sizes.map(size), texts);
}
