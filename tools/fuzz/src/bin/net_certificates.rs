//! Fuzzes the parsers of certificates, holders' names, revocation lists and the first bytes of a
//! TLS connection.
//!
//! The input is parsed as it is, and is also used to alter bytes of a valid certificate.

#![no_main]

use libfuzzer_sys::fuzz_target;

/// A certificate of `client/payments` whose key no longer exists.
const GOOD: &[u8] = include_bytes!("../../client.der");

fuzz_target!(|input: (Vec<(u16, u8)>, &[u8])| {
    let (edits, bytes) = input;
    let _ = net::fuzz::check_certificate(bytes);
    let mut good = GOOD.to_vec();
    for (at, byte) in edits {
        let at = usize::from(at) % good.len();
        good[at] = byte;
    }
    let _ = net::fuzz::check_certificate(&good);
});
