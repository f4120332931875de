//! Reads a group's log as a client, from any index on, as far as the cluster still has the entries.
//!
//! - Every payload is returned complete, and is verified against the checksum that its client
//!   computed.
//! - A gap is not an error: the reader reports which entries are gone and where the log continues.

use machine::ids::GroupId;
use shard::group::entry::EntryHead;
pub use shard::group::entry::EntryKind;
use shard::log_archive::{AnswerHead, ENTRIES, PieceHead, parse};

use crate::client::{Client, ClientError};

/// An entry of a group's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// The entry's index in the log.
    pub index: u64,
    /// The term in which it was proposed.
    pub term: u64,
    /// The leader's wall clock when it proposed the entry, nanoseconds since the Unix epoch.
    pub time: u64,
    /// The kind of the entry.
    pub kind: EntryKind,
    /// The id of the client that sent the request, or 0 for an entry that the group created itself.
    pub client: u128,
    /// The client's request number.
    pub number: u64,
    /// The operation number, whose meaning the state machine defines.
    pub operation: u8,
    /// The request's body.
    pub payload: Vec<u8>,
}

/// A run of consecutive entries from a group's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogEntries {
    /// The entries, in order and without a gap. The list is empty if the entries from the requested index up to `next`
    /// are no longer kept, or if the requested entry does not exist yet.
    pub entries: Vec<LogEntry>,
    /// The index from which the next read should continue.
    pub next: u64,
    /// The group's last applied index at the time of the answer.
    pub applied: u64,
}

/// The reason why a group's log could not be read.
#[derive(Debug, thiserror::Error)]
pub enum LogReadError {
    /// No node answered.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The answer cannot be parsed, because the node runs a different version than this client.
    #[error(
        "the answer about group {0} from entry {1} on cannot be read: the node and this client have different versions"
    )]
    Answer(u64, u64),
    /// The payload is not what its client sent.
    #[error("entry {0} does not match its checksum")]
    Checksum(u64),
}

impl Client {
    /// Reads the next entries of a group's log, starting at index `from`. Indexes begin at 1.
    ///
    /// # Errors
    /// Returns a `LogReadError` if no node answers or an answer is invalid.
    pub fn history(&mut self, group: GroupId, from: u64) -> Result<LogEntries, LogReadError> {
        let mut reading = LogRead::new(from);
        loop {
            let (index, offset) = reading.cursor;
            let body: Vec<u8> = [index.to_le_bytes(), offset.to_le_bytes()].concat();
            let answer = self.request(group, ENTRIES, body)?;
            if !reading.take(group, &answer)? {
                return Ok(reading.received);
            }
        }
    }
}

/// The state of one read. An answer may end in the middle of an entry, and the read then continues
/// until that entry is complete.
struct LogRead {
    received: LogEntries,
    /// The head and beginning of an entry that has not arrived completely.
    begun: Option<(PieceHead, Vec<u8>)>,
    /// The next entry to request, and the offset in its payload.
    cursor: (u64, u64),
}

impl LogRead {
    fn new(from: u64) -> Self {
        Self {
            received: LogEntries::default(),
            begun: None,
            cursor: (from, 0),
        }
    }

    /// Handles an answer; returns whether more must be requested.
    fn take(&mut self, group: GroupId, answer: &[u8]) -> Result<bool, LogReadError> {
        let (index, offset) = self.cursor;
        let wrong = || LogReadError::Answer(group.0, index);
        let (AnswerHead { next, applied }, pieces) = parse(answer).ok_or_else(wrong)?;
        let next = (next.index.get(), next.offset.get());
        self.received.applied = applied.get();
        // The partly read entry was deleted between two answers. Return the complete entries first
        // if there are any, and report the gap in a result of its own.
        if self.begun.is_some() && pieces.is_empty() && next.0 > index {
            self.received.next = if self.received.entries.is_empty() {
                next.0
            } else {
                index
            };
            return Ok(false);
        }
        for (piece, bytes) in pieces {
            let (of, mut payload) = self.begun.take().unwrap_or((piece, Vec::new()));
            let expected = (of.index, payload.len());
            if (piece.index, piece.from.get() as usize) != expected || piece.bytes != of.bytes {
                return Err(wrong());
            }
            payload.extend_from_slice(bytes);
            if payload.len() < of.bytes.get() as usize {
                self.begun = Some((of, payload));
            } else {
                self.received.entries.push(whole(&of, payload)?);
            }
        }
        if self.begun.is_none() {
            self.received.next = next.0;
            return Ok(false);
        }
        if next <= (index, offset) {
            return Err(wrong());
        }
        self.cursor = next;
        Ok(true)
    }
}

fn whole(piece: &PieceHead, payload: Vec<u8>) -> Result<LogEntry, LogReadError> {
    let index = piece.index.get();
    if crc32fast::hash(&payload) != piece.crc.get() {
        return Err(LogReadError::Checksum(index));
    }
    let head = EntryHead::parse(&piece.head).map_err(|_| LogReadError::Checksum(index))?;
    Ok(LogEntry {
        index,
        term: piece.term.get(),
        time: head.time.get(),
        kind: head.kind(),
        client: head.client.get(),
        number: head.number.get(),
        operation: head.operation,
        payload,
    })
}

#[cfg(test)]
mod tests {
    use shard::log_archive::Cursor;
    use zerocopy::{FromBytes, IntoBytes};

    use super::*;

    const GROUP: GroupId = GroupId(0);
    const PAYLOAD: [u8; 10] = [7, 1, 8, 2, 8, 1, 8, 2, 8, 4];

    /// Builds a piece of an entry as a node would send it.
    fn piece(index: u64, from: usize, to: usize) -> Vec<u8> {
        let piece = PieceHead {
            index: index.into(),
            term: 1.into(),
            bytes: 10.into(),
            crc: crc32fast::hash(&PAYLOAD).into(),
            from: (from as u32).into(),
            here: ((to - from) as u32).into(),
            head: [0; shard::group::entry::HEAD_BYTES],
        };
        [piece.as_bytes(), &PAYLOAD[from..to]].concat()
    }

    fn answer(next: u64, offset: u64, pieces: &[Vec<u8>]) -> Vec<u8> {
        let (index, offset) = (next.into(), offset.into());
        let head = AnswerHead {
            next: Cursor { index, offset },
            applied: 9.into(),
        };
        [head.as_bytes(), &pieces.concat()].concat()
    }

    #[test]
    fn an_entry_in_two_answers_is_whole() {
        let mut reading = LogRead::new(5);
        let first = answer(6, 4, &[piece(5, 0, 10), piece(6, 0, 4)]);
        assert!(reading.take(GROUP, &first).expect("an answer"));
        assert_eq!(reading.cursor, (6, 4));
        let rest = answer(7, 0, &[piece(6, 4, 10)]);
        assert!(!reading.take(GROUP, &rest).expect("an answer"));
        let indices = reading.received.entries.iter().map(|entry| entry.index);
        assert_eq!(indices.collect::<Vec<_>>(), [5, 6]);
        assert_eq!(reading.received.entries[1].payload, PAYLOAD);
        assert_eq!((reading.received.next, reading.received.applied), (7, 9));
    }

    /// Entries that expire during a read: the gap is returned after the complete entries.
    #[test]
    fn an_entry_given_up_between_two_answers_is_a_gap() {
        let mut reading = LogRead::new(6);
        let begun = answer(6, 4, &[piece(6, 0, 4)]);
        assert!(reading.take(GROUP, &begun).expect("an answer"));
        let gone = answer(8, 0, &[]);
        assert!(!reading.take(GROUP, &gone).expect("an answer"));
        assert!(reading.received.entries.is_empty());
        assert_eq!(reading.received.next, 8);

        let mut reading = LogRead::new(5);
        let begun = answer(6, 4, &[piece(5, 0, 10), piece(6, 0, 4)]);
        assert!(reading.take(GROUP, &begun).expect("an answer"));
        assert!(!reading.take(GROUP, &gone).expect("an answer"));
        assert_eq!(
            (reading.received.entries.len(), reading.received.next),
            (1, 6)
        );
    }

    #[test]
    fn an_answer_that_does_not_go_on_is_refused() {
        let mut reading = LogRead::new(6);
        let begun = answer(6, 4, &[piece(6, 0, 4)]);
        assert!(reading.take(GROUP, &begun).expect("an answer"));
        for wrong in [
            begun,
            answer(6, 4, &[]),
            answer(8, 0, &[piece(7, 0, 10)]),
            vec![0; 23],
        ] {
            let received = reading.take(GROUP, &wrong);
            assert!(
                matches!(received, Err(LogReadError::Answer(0, 6))),
                "{received:?}"
            );
            reading.begun = Some((
                PieceHead::read_from_prefix(&piece(6, 0, 4))
                    .expect("a head")
                    .0,
                PAYLOAD[..4].to_vec(),
            ));
        }
    }
}
