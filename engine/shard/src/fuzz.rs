//! Entry points for fuzz targets and property tests: every reader of this crate, on any bytes.
//!
//! - Nothing panics, and memory follows what came, not what it claims.

use std::collections::VecDeque;

use bytes::Bytes;
use raft::ids::Index;
use xxhash_rust::xxh3::xxh3_128;

use crate::group::entry::EntryHead;
use crate::group::hard_state::HardStateRecord;
use crate::group::lone_entry::lone_entry;
use crate::group::manifest::Manifest;
use crate::group::packing::Packed;
use crate::group::receipt::Receipt;
use crate::limits::SESSIONS_MAX;
use crate::peers::relay::Label;
use crate::peers::{distances, packet};
use crate::sessions::snapshot::{self, Restoring};
use crate::sessions::table::Table;

/// Reads some bytes as the head of an entry, a hard state, a manifest, and a packet with a bulk.
///
/// # Panics
/// If a manifest that was accepted is written in another way.
pub fn check_record(bytes: &[u8], bulk: &[u8]) {
    check_payload(bulk);
    let _ = EntryHead::parse(bytes);
    let _ = HardStateRecord::parse(bytes);
    let _ = packet::decode(bytes, &Bytes::copy_from_slice(bulk), &mut VecDeque::new());
    // Behind the right digest, which chance does not find.
    let sealed = [bytes, &xxh3_128(bytes).to_le_bytes()].concat();
    if let Ok((manifest, digest)) = Manifest::parse(&sealed) {
        assert_eq!(manifest.encode(), (sealed, digest));
    }
}

/// Reads some bytes as packed rows, a receipt, round trips, a label, a single entry, and an answer about history.
///
/// # Panics
/// If a label that was accepted is written in another way.
pub fn check_payload(bytes: &[u8]) {
    let _ = Packed::parse(bytes).map(|packed| packed.unpack(&mut Vec::new()).len());
    let _ = Receipt::parse(bytes);
    let _ = distances::decode(bytes);
    if let Some((label, packet)) = Label::parse(bytes) {
        assert_eq!([&label.encode(), packet].concat(), bytes);
    }
    let _ = lone_entry(&Bytes::copy_from_slice(bytes), Index(1));
    let _ = crate::history::parse(bytes);
}

/// Parses bytes as the sessions of a snapshot, in pieces, after a valid head.
///
/// # Panics
/// If accepted sessions cannot be written and read again.
pub fn check_sessions(bytes: &[u8], cut: usize) {
    let sealed = [snapshot::START.as_slice(), bytes].concat();
    let restored = |bytes: &[u8], cut: usize| {
        let (mut table, mut restoring) = (Table::new(SESSIONS_MAX, true), Restoring::default());
        for piece in bytes.chunks(cut) {
            restoring.take(piece, &mut table).ok()?;
        }
        restoring.is_done().then_some(table)
    };
    if let Some(table) = restored(&sealed, cut.max(1)) {
        let again = snapshot::encode(&table);
        let other = restored(&again, again.len()).expect("what was written can be read");
        assert_eq!(snapshot::encode(&other), again);
    }
}
