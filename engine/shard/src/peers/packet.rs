//! The format of a packet, which is one group's Raft message within an envelope (a batch of messages
//! for one peer).
//!
//! A packet consists of the encoded message and a descriptor for each entry. The payloads of the
//! entries are in the envelope's bulk section, in the same order.
//!
//! ```text
//! 0  u32  message_bytes
//! 4       message (raft::wire)
//!    then for each entry of an Append, 56 bytes:
//!      0  u32  payload_bytes
//!      4  u32  payload_crc
//!      8       entry head (48 bytes, see `entry`)
//! ```
//!
//! - The indexes and terms of the entries appear only in the message.
//! - A packet is accepted only if its lengths account for every byte of the packet and of its
//!   payloads.

use std::collections::VecDeque;

use bytes::Bytes;
use machine::ids::{EntryId, Index};
use raft::message::{Append, Body, Message, Runs};
use raft::wire::{self, WireError};
use thiserror::Error;
use zerocopy::IntoBytes;

use crate::group::entry::{Entry, EntryHead, EntryHeadError, HEAD_BYTES, keep};

/// The size in bytes of an entry's descriptor, which holds the payload's length and checksum and
/// the entry's head.
const DESCRIPTOR_BYTES: usize = 8 + HEAD_BYTES;

/// The reason why a packet cannot be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum PacketError {
    /// The packet is shorter or longer than its length fields say.
    #[error("a packet's length fields do not match its size")]
    Length,
    /// The Raft message cannot be parsed.
    #[error(transparent)]
    Message(#[from] WireError),
    /// An entry's head cannot be read.
    #[error(transparent)]
    Head(#[from] EntryHeadError),
    /// An append message does not give a term for each of its entries.
    #[error("an append names no term for some of its entries")]
    Terms,
}

/// Writes `message` and the descriptors of its entries to `to`.
pub fn encode<'a>(message: &Message, entries: impl Iterator<Item = &'a Entry>, to: &mut Vec<u8>) {
    to.extend_from_slice(&[0; 4]);
    let start = to.len();
    wire::encode(message, to);
    let length = u32::try_from(to.len() - start).expect("a message is small");
    to[start - 4..start].copy_from_slice(&length.to_le_bytes());
    for entry in entries {
        let bytes = u32::try_from(entry.payload.len()).expect("payloads are bounded");
        to.extend_from_slice(&bytes.to_le_bytes());
        to.extend_from_slice(&entry.payload_crc.to_le_bytes());
        to.extend_from_slice(entry.head.as_bytes());
    }
}

/// Parses a packet and returns its message. Appends its entries to `entries`, with their payloads
/// taken from `bulk`.
pub fn decode(
    packet: &[u8],
    bulk: &Bytes,
    entries: &mut VecDeque<Entry>,
) -> Result<Message, PacketError> {
    let (length, rest) = packet.split_first_chunk::<4>().ok_or(PacketError::Length)?;
    let length = u32::from_le_bytes(*length) as usize;
    let (message, descriptors) = rest.split_at_checked(length).ok_or(PacketError::Length)?;
    let message = wire::decode(message)?;
    match &message.body {
        Body::Append(append) => take_entries(append, descriptors, bulk, entries)?,
        _ if descriptors.is_empty() && bulk.is_empty() => {}
        _ => return Err(PacketError::Length),
    }
    Ok(message)
}

fn take_entries(
    append: &Append,
    descriptors: &[u8],
    bulk: &Bytes,
    entries: &mut VecDeque<Entry>,
) -> Result<(), PacketError> {
    let count = usize::try_from(append.count()).map_err(|_| PacketError::Length)?;
    if count.checked_mul(DESCRIPTOR_BYTES) != Some(descriptors.len()) {
        return Err(PacketError::Length);
    }
    let terms = append.runs.spans(append.first(), append.last);
    let mut ids = terms.flat_map(|(span, term)| {
        (span.start().0..=span.end().0).map(move |index| EntryId {
            term,
            index: Index(index),
        })
    });
    let mut at = 0;
    let (descriptors, _) = descriptors.as_chunks::<DESCRIPTOR_BYTES>();
    for (position, descriptor) in descriptors.iter().enumerate() {
        let id = ids.next().ok_or(PacketError::Terms)?;
        if id.index.0 != append.first().0 + position as u64 {
            return Err(PacketError::Terms);
        }
        let entry = entry(id, descriptor, bulk, &mut at)?;
        entries.push_back(entry);
    }
    if at == bulk.len() {
        Ok(())
    } else {
        Err(PacketError::Length)
    }
}

fn entry(
    id: EntryId,
    descriptor: &[u8],
    bulk: &Bytes,
    at: &mut usize,
) -> Result<Entry, PacketError> {
    let (bytes, rest) = descriptor
        .split_first_chunk::<4>()
        .ok_or(PacketError::Length)?;
    let (crc, head) = rest.split_first_chunk::<4>().ok_or(PacketError::Length)?;
    let end = at
        .checked_add(u32::from_le_bytes(*bytes) as usize)
        .ok_or(PacketError::Length)?;
    if end > bulk.len() {
        return Err(PacketError::Length);
    }
    let payload = keep(bulk.slice(*at..end));
    *at = end;
    let head = EntryHead::parse(head)?;
    head.check(&payload)?;
    Ok(Entry {
        index: id.index,
        term: id.term,
        head,
        payload,
        payload_crc: u32::from_le_bytes(*crc),
    })
}

/// Splits an append message into the part that ends with the entry `last` and the remainder.
#[must_use]
pub fn split(append: &Append, last: EntryId) -> (Append, Append) {
    let mut front = append.clone();
    let mut back = append.clone();
    front.last = last.index;
    back.prev = last;
    front.runs = runs_within(append, append.first(), last.index);
    back.runs = runs_within(append, last.index.next(), append.last);
    front
        .configurations
        .retain(|(index, _)| *index <= last.index);
    back.configurations.retain(|(index, _)| *index > last.index);
    (front, back)
}

fn runs_within(append: &Append, first: Index, last: Index) -> Runs {
    let mut runs = Runs::default();
    for (span, term) in append.runs.spans(first, last) {
        runs.push(EntryId {
            term,
            index: *span.start(),
        });
    }
    runs
}

#[cfg(test)]
mod tests {
    use machine::ids::Term;
    use raft::rare::Rare;

    use super::*;

    fn append(prev: u64, last: u64, runs: &[(u64, u64)]) -> Append {
        let mut list = Runs::default();
        for (term, index) in runs {
            list.push(EntryId {
                term: Term(*term),
                index: Index(*index),
            });
        }
        Append {
            prev: EntryId {
                term: Term(1),
                index: Index(prev),
            },
            last: Index(last),
            runs: list,
            commit: Index(prev),
            round: 0,
            reply: true,
            repaired: false,
            configurations: Rare::new(),
        }
    }

    fn entry_at(index: u64, term: u64) -> Entry {
        let payload = Bytes::from(vec![index as u8; 10 * index as usize]);
        Entry {
            index: Index(index),
            term: Term(term),
            head: EntryHead::command(Index(1), 2, 3, 4, 5),
            payload_crc: crc32fast::hash(&payload),
            payload,
        }
    }

    fn packet() -> (Message, Vec<Entry>, Vec<u8>, Bytes) {
        let entries = vec![entry_at(4, 1), entry_at(5, 2), entry_at(6, 2)];
        let message = Message {
            term: Term(2),
            body: Body::Append(append(3, 6, &[(1, 4), (2, 5)])),
        };
        let mut bytes = Vec::new();
        encode(&message, entries.iter(), &mut bytes);
        let bulk: Vec<u8> = entries
            .iter()
            .flat_map(|entry| entry.payload.to_vec())
            .collect();
        (message, entries, bytes, Bytes::from(bulk))
    }

    #[test]
    fn entries_come_back_with_their_bytes() {
        let (message, entries, bytes, bulk) = packet();
        let mut back = VecDeque::new();
        assert_eq!(decode(&bytes, &bulk, &mut back), Ok(message));
        assert_eq!(back.len(), 3);
        for (sent, got) in entries.iter().zip(&back) {
            assert_eq!(
                (sent.index, sent.term, &sent.payload),
                (got.index, got.term, &got.payload)
            );
            assert_eq!(
                (sent.payload_crc, sent.head.as_bytes()),
                (got.payload_crc, got.head.as_bytes())
            );
        }
    }

    #[test]
    fn every_truncation_is_refused() {
        let (_, _, bytes, bulk) = packet();
        for end in 0..bytes.len() {
            assert!(
                decode(&bytes[..end], &bulk, &mut VecDeque::new()).is_err(),
                "cut at {end}"
            );
        }
        assert!(decode(&bytes, &bulk.slice(1..), &mut VecDeque::new()).is_err());
        let longer = Bytes::from([bulk.as_ref(), &[0]].concat());
        assert_eq!(
            decode(&bytes, &longer, &mut VecDeque::new()),
            Err(PacketError::Length)
        );
    }

    #[test]
    fn a_split_append_is_the_same_append() {
        let whole = append(3, 6, &[(1, 4), (2, 5)]);
        let at = EntryId {
            term: Term(2),
            index: Index(5),
        };
        let (front, back) = split(&whole, at);
        assert_eq!(
            (front.prev, front.last, front.count()),
            (whole.prev, Index(5), 2)
        );
        assert_eq!((back.prev, back.last, back.count()), (at, Index(6), 1));
        assert_eq!(
            back.runs.as_slice(),
            [EntryId {
                term: Term(2),
                index: Index(6)
            }]
        );
        assert_eq!(front.runs.as_slice(), whole.runs.as_slice());
    }
}
