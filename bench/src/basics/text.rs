//! Formats numbers for people.

/// Formats a number with thousands separators, as in `1,234,567`.
pub fn grouped(number: u64) -> String {
    foundation::human::thousands(number.into())
}

/// Formats a rate with about three digits, as in `950`, `61.2k`, `412k` or `1.25M`.
pub fn short(number: f64) -> String {
    match number {
        n if n < 1_000.0 => format!("{n:.0}"),
        n if n < 100_000.0 => format!("{:.1}k", n / 1e3),
        n if n < 1_000_000.0 => format!("{:.0}k", n / 1e3),
        n => format!("{:.2}M", n / 1e6),
    }
}

/// Formats nanoseconds with three digits, as in `950 ns`, `61.2 us`, `1.25 ms` or `2.10 s`.
pub fn duration(ns: u64) -> String {
    let (value, unit) = match ns {
        0..1_000 => return format!("{ns} ns"),
        1_000..1_000_000 => (ns as f64 / 1e3, "us"),
        1_000_000..1_000_000_000 => (ns as f64 / 1e6, "ms"),
        _ => (ns as f64 / 1e9, "s"),
    };
    let decimals = if value < 10.0 {
        2
    } else {
        usize::from(value < 100.0)
    };
    format!("{value:.decimals$} {unit}")
}

/// Formats a size with a binary unit, as in `512 B`, `1.5 KiB` or `3.2 GiB`.
pub fn bytes(bytes: u64) -> String {
    foundation::human::decimal_size(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_read_well() {
        assert_eq!(grouped(0), "0");
        assert_eq!(grouped(999), "999");
        assert_eq!(grouped(1_234_567), "1,234,567");
        assert_eq!(
            [
                short(950.0),
                short(61_234.0),
                short(412_000.0),
                short(1.25e6)
            ],
            ["950", "61.2k", "412k", "1.25M"]
        );
        assert_eq!(duration(950), "950 ns");
        assert_eq!(duration(61_234), "61.2 us");
        assert_eq!(duration(1_250_000), "1.25 ms");
        assert_eq!(duration(412_000_000), "412 ms");
        assert_eq!(bytes(512), "512 B");
        assert_eq!(bytes(1536), "1.5 KiB");
    }
}
