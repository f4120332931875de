//! The replicate stage, which sends all groups' messages for a peer in one envelope, without
//! copying the clients' payloads.
//!
//! - The messages of one group to one peer are sent in order, except those that wait for entries
//!   from the log or go through a relay.
//! - A message whose entries were superseded meanwhile is stale and is not sent.
//! - Nothing is sent to a disconnected peer. Its next connection restarts the replication of every
//!   group.

use bytes::Bytes;
use machine::ids::{EntryId, GroupId, Time};
use raft::message::{Append, Body, Message};
use wal::OwnedRecord;

use crate::group::entry::{Entry, EntryHead};
use crate::group::replica::Replica;
use crate::limits;
use crate::peers::Peer;
use crate::peers::packet;

/// The outcome of adding a message to an envelope.
pub(crate) enum Packed {
    /// The message was added, or was dropped because it is stale.
    Done,
    /// The message's entries are no longer in memory and must be read from the log.
    NotInMemory,
}

/// Returns whether `entries` is a non-empty prefix of the entries that the append names, with
/// matching indexes and terms.
pub(crate) fn fits(append: &Append, entries: &[Entry]) -> bool {
    let ids = append
        .runs
        .spans(append.first(), append.last)
        .flat_map(|(span, term)| (span.start().0..=span.end().0).map(move |index| (index, term)));
    !entries.is_empty()
        && entries.len() as u64 <= append.count()
        && entries
            .iter()
            .zip(ids)
            .all(|(entry, (index, term))| entry.index.0 == index && entry.term == term)
}

pub(crate) fn entry_of(record: &OwnedRecord) -> Option<Entry> {
    Some(Entry {
        index: machine::ids::Index(record.index),
        term: machine::ids::Term(record.term),
        head: EntryHead::parse(&record.head).ok()?,
        payload: record.payload.clone(),
        payload_crc: record.payload_crc,
    })
}

/// Adds a message to the peer's envelope, with the payloads of its entries from the in-memory window of
/// the log. `label` is empty unless the peer is to relay the message.
pub(crate) fn pack_message(
    peer: &mut Peer,
    replica: &Replica,
    label: &[u8],
    message: &Message,
    now: Time,
) -> Packed {
    let Body::Append(append) = &message.body else {
        pack_append(peer, replica.group, label, message, &[], now);
        return Packed::Done;
    };
    let Some(range) = append.entries() else {
        pack_append(peer, replica.group, label, message, &[], now);
        return Packed::Done;
    };
    let mut entries = Vec::with_capacity(usize::try_from(append.count()).unwrap_or(0));
    let (mut bytes, mut rest) = (0, append.clone());
    for index in range.start().0..=range.end().0 {
        let Some(entry) = replica.window.get(machine::ids::Index(index)) else {
            return if entries.is_empty() && rest == *append {
                Packed::NotInMemory
            } else {
                Packed::Done
            };
        };
        bytes += entry.payload.len();
        if bytes > limits::ENVELOPE_BULK_MAX {
            let last: &Entry = entries.last().expect("one entry fits an envelope");
            let (front, back) = packet::split(
                &rest,
                EntryId {
                    term: last.term,
                    index: last.index,
                },
            );
            if fits(&front, &entries) {
                let part = Message {
                    term: message.term,
                    body: Body::Append(front),
                };
                pack_append(peer, replica.group, label, &part, &entries, now);
            }
            entries.clear();
            bytes = entry.payload.len();
            rest = back;
        }
        entries.push(entry.clone());
    }
    if fits(&rest, &entries) {
        let part = Message {
            term: message.term,
            body: Body::Append(rest),
        };
        pack_append(peer, replica.group, label, &part, &entries, now);
    }
    Packed::Done
}

/// Encodes one message and adds it with its entries to the peer's envelope, or to a new envelope if the current one is
/// full.
pub(crate) fn pack_append(
    peer: &mut Peer,
    group: GroupId,
    label: &[u8],
    message: &Message,
    entries: &[Entry],
    now: Time,
) {
    let mut packet = std::mem::take(&mut peer.packet);
    packet.clear();
    packet.extend_from_slice(label);
    packet::encode(message, entries.iter(), &mut packet);
    push_packet(peer, group, &packet, entries, now);
    peer.packet = packet;
}

/// Adds an already encoded packet with its entries to the peer's envelope, or to a new envelope if the current one is
/// full.
pub(crate) fn push_packet(
    peer: &mut Peer,
    group: GroupId,
    packet: &[u8],
    entries: &[Entry],
    now: Time,
) {
    let bulk = || {
        let filled = entries.iter().filter(|entry| !entry.payload.is_empty());
        filled.map(|entry| -> (Bytes, u32) { (entry.payload.clone(), entry.payload_crc) })
    };
    peer.ensure_begun(now);
    if !peer.builder.push(group.0, packet, bulk()) {
        peer.close_envelope(now);
        peer.ensure_begun(now);
        assert!(
            peer.builder.push(group.0, packet, bulk()),
            "one message fits an empty envelope"
        );
    }
}
