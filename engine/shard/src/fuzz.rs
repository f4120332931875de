//! Entry points that let fuzz targets and property tests run this crate's parsers on arbitrary
//! bytes.
//!
//! - No input makes a parser panic.
//! - A parser allocates in proportion to the bytes that it received, never to a length that they
//!   claim.

use std::collections::VecDeque;

use bytes::Bytes;
use machine::ids::Index;
use xxhash_rust::xxh3::xxh3_128;

use crate::group::entry::EntryHead;
use crate::group::hard_state::HardStateRecord;
use crate::group::lone_entry::lone_entry;
use crate::group::manifest::Manifest;
use crate::group::packing::Packed;
use crate::group::receipt::Receipt;
use crate::peers::relay::Label;
use crate::peers::{distances, packet};
use crate::shard::copies::announcements;

/// Parses `bytes` as an entry head, a hard state, a manifest, and a packet whose payloads are in
/// `bulk`.
///
/// # Panics
/// If a manifest is accepted but does not encode back to the same bytes.
pub fn check_record(bytes: &[u8], bulk: &[u8]) {
    check_payload(bulk);
    let _ = EntryHead::parse(bytes);
    let _ = HardStateRecord::parse(bytes);
    let _ = packet::decode(bytes, &Bytes::copy_from_slice(bulk), &mut VecDeque::new());
    // Append the correct checksum, which a fuzzer would never find by chance.
    let sealed = [bytes, &xxh3_128(bytes).to_le_bytes()].concat();
    if let Ok((manifest, digest)) = Manifest::parse(&sealed) {
        assert_eq!(manifest.encode(), (sealed, digest));
    }
}

/// Parses `bytes` as a packed payload, a receipt, a list of round-trip times, a relay label, a
/// single entry, a leader's announcements, an assignment, and a reply to a read of the archived log.
///
/// # Panics
/// If a relay label is accepted but does not encode back to the same bytes.
pub fn check_payload(bytes: &[u8]) {
    let _ = Packed::parse(bytes).map(|packed| packed.unpack(&mut Vec::new()).len());
    let _ = Receipt::parse(bytes);
    let _ = distances::decode(bytes);
    let _ = announcements::parse(bytes);
    let _ = raft::pool::Assignment::decode(bytes);
    if let Some((label, packet)) = Label::parse(bytes) {
        assert_eq!([&label.encode(), packet].concat(), bytes);
    }
    let _ = lone_entry(&Bytes::copy_from_slice(bytes), Index(1));
    let _ = crate::log_archive::parse(bytes);
}
