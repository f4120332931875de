//! Fuzzes the parsers of admin port requests, settings files, the values of settings and flags, saved
//! reports and profiles.

#![no_main]
#![allow(
    dead_code,
    unused_imports,
    reason = "the program is no library: its parsers are compiled in"
)]

#[path = "../../../src/quantity.rs"]
mod quantity;

use tables::instants;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    admin::fuzz::check(bytes);
    let text = String::from_utf8_lossy(bytes);
    bench::analysis::fuzz(bytes);
    let _ = admin::profiler::flame_graph(&text);
    let _ = quantity::parse_duration(&text);
    let _ = quantity::parse_cluster(&text);
    let zone = instants::parse_zone(&text).unwrap_or(jiff::tz::TimeZone::UTC);
    if let Ok(moment) = instants::parse_bound(&text).and_then(|it| it.resolve(&zone, 1 << 60)) {
        // The range is empty for a day that the time zone has skipped.
        assert!(moment.first <= moment.last + 1);
    }
});
