//! The wire format of a single log entry that one node fetches from another outside of Raft's
//! replication.

use bytes::Bytes;
use machine::ids::{Index, Term};
use wal::{Kind, OwnedRecord};
use zerocopy::{FromBytes, IntoBytes};

use crate::group::entry::{Entry, EntryHead, HEAD_BYTES};

/// The number of bytes that precede the payload of a fetched entry, which hold its term and its
/// head.
const LONE_HEAD_BYTES: usize = 8 + HEAD_BYTES;

/// Encodes the term and the head that precede the payload of a fetched entry.
pub(crate) fn lone_head(term: u64, head: &[u8]) -> Vec<u8> {
    [&term.to_le_bytes(), head].concat()
}

/// Parses and validates an entry that was fetched from a peer.
pub(crate) fn lone_entry(bulk: &Bytes, index: Index) -> Option<Entry> {
    let term = u64::read_from_bytes(bulk.get(..8)?).ok()?;
    let head = EntryHead::parse(bulk.get(8..LONE_HEAD_BYTES)?).ok()?;
    let payload = bulk.slice(LONE_HEAD_BYTES..);
    head.check(&payload).ok()?;
    Some(Entry {
        index,
        term: Term(u64::from_le(term)),
        head,
        payload_crc: crc32fast::hash(&payload),
        payload,
    })
}

pub(crate) fn record_of(group: u64, entry: &Entry) -> OwnedRecord {
    OwnedRecord {
        group,
        index: entry.index.0,
        term: entry.term.0,
        kind: Kind::Entry,
        head: Bytes::copy_from_slice(entry.head.as_bytes()),
        payload: entry.payload.clone(),
        payload_crc: entry.payload_crc,
    }
}
