//! Fuzzes the reader of TigerBeetle messages with an arbitrary stream that arrives in arbitrary
//! pieces.
//!
//! The reader must not panic or exceed its memory bound, and every accepted message must encode to
//! the same bytes again.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: (u16, &[u8])| {
    let (cut, stream) = input;
    net::tigerbeetle::reader::check(stream, usize::from(cut));
});
