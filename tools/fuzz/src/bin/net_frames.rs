//! Fuzzes the decoders of Quorate's frames, heads and envelopes.
//!
//! The target gives the first header a valid magic number and checksum, which random bytes would
//! hardly ever have.

#![no_main]

use libfuzzer_sys::fuzz_target;
use net::checksum::crc;
use net::fuzz;

/// The bytes with which every frame begins.
const MAGIC: [u8; 4] = net::frame::MAGIC;
const HEADER_CRC_AT: usize = 60;

fuzz_target!(|input: (u16, [u8; 64], &[u8])| {
    let (cut, mut header, rest) = input;
    let _ = fuzz::check_head(rest);
    let (head, bulk) = rest.split_at(rest.len().min(usize::from(cut)));
    let _ = fuzz::check_envelope(head.to_vec().into(), bulk.to_vec().into());
    header[..4].copy_from_slice(&MAGIC);
    let sum = crc(&header[..HEADER_CRC_AT]);
    header[HEADER_CRC_AT..].copy_from_slice(&sum.to_le_bytes());
    fuzz::check_stream(&[&header[..], rest].concat(), usize::from(cut));
});
