//! Fuzzes the parser of a core's histograms, which also reads those in saved reports.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|reply: &[u8]| shard::metrics::histograms::check(reply));
