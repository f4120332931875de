//! Fuzzes the parser of TigerBeetle's multi-batch bodies.
//!
//! It must not panic, and every accepted body must encode to the same bytes again.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (u8, &[u8])| {
    let (half, body) = input;
    net::tigerbeetle::batches::check(body, 2 * (usize::from(half) + 1));
});
