//! Batches, which carry many commands in one request and one log entry.
//!
//! ```text
//! request   8  MAGIC
//!           1  the operation that all commands have, or BATCH
//!           then for each command: its operation (1 byte), its length (u32), its payload
//! reply     for each executed command: its length (u32, or u32::MAX if it was too long), its reply
//! ```
//!
//! - All numbers are little-endian.
//! - The commands are executed in order. Execution stops once the batch's reply might have no room for another
//!   command's reply. The client then sends the remaining commands again.
//! - A request with the operation [`BATCH`] that does not begin with the magic number is not a batch, so a state
//!   machine may use that operation too.

use std::ops::Range;

use crate::sessions::{KEPT_BYTES_MAX, Verdict};

/// The operation of a batch.
pub const BATCH: u8 = 160;
/// The maximum size in bytes of one command's payload.
pub const COMMAND_BYTES_MAX: usize = 512 << 10;
/// The maximum size in bytes of one command's reply.
pub const REPLY_BYTES_MAX: usize = 64 << 10;

/// The most bytes of commands in one batch. A request may have 1 MiB, and the remainder is reserved for the batch's
/// head and the caller's name.
const BATCH_BYTES_MAX: usize = 1_020 << 10;
const MAGIC: &[u8; 8] = b"\xffQBATCH\x01";
const LENGTH_BYTES: usize = size_of::<u32>();
const COMMAND_HEAD_BYTES: usize = 1 + LENGTH_BYTES;
const TOO_LONG: u32 = u32::MAX;
/// Once a batch's reply is longer than this, no further command is executed. The reply thus stays small enough for a
/// session to cache.
const FULL_BYTES: usize = KEPT_BYTES_MAX - size_of::<Verdict>() - LENGTH_BYTES - REPLY_BYTES_MAX;

/// A list of commands in the encoding of a batch.
#[derive(Clone, Debug, Default)]
pub struct Commands {
    bytes: Vec<u8>,
    /// The position in `bytes` at which each command ends.
    ends: Vec<usize>,
}

impl Commands {
    /// Appends a command.
    #[inline]
    pub fn push(&mut self, operation: u8, payload: &[u8]) {
        self.push_with(operation, |bytes| bytes.extend_from_slice(payload));
    }

    /// Appends a command, whose payload `write` appends to the vector that it is given.
    #[inline]
    pub fn push_with(&mut self, operation: u8, write: impl FnOnce(&mut Vec<u8>)) {
        self.bytes.extend_from_slice(&[operation, 0, 0, 0, 0]);
        let start = self.bytes.len();
        write(&mut self.bytes);
        let length = u32::try_from(self.bytes.len() - start).unwrap_or(u32::MAX);
        self.bytes[start - LENGTH_BYTES..start].copy_from_slice(&length.to_le_bytes());
        self.ends.push(self.bytes.len());
    }

    /// Returns the number of commands.
    #[must_use]
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Returns whether there is no command.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Returns the size in bytes of all commands in a batch.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the operation and the payload of a command.
    ///
    /// # Panics
    /// If there is no command with this index.
    #[must_use]
    pub fn get(&self, index: usize) -> (u8, &[u8]) {
        let command = &self.bytes[self.start(index)..self.ends[index]];
        (command[0], &command[COMMAND_HEAD_BYTES..])
    }

    /// Returns how many commands from the index `first` on fit into one batch. The result is 0 if the first command is
    /// longer than [`COMMAND_BYTES_MAX`].
    #[must_use]
    pub fn fitting(&self, first: usize) -> usize {
        let limit = self.start(first) + BATCH_BYTES_MAX;
        let fits = |index: &usize| {
            self.ends[*index] <= limit && self.get(*index).1.len() <= COMMAND_BYTES_MAX
        };
        (first..self.len()).take_while(fits).count()
    }

    /// Appends some commands of another list.
    pub fn extend(&mut self, other: &Self, range: Range<usize>) {
        for (operation, payload) in range.map(|index| other.get(index)) {
            self.push(operation, payload);
        }
    }

    /// Returns the payload of the request that has these commands.
    #[must_use]
    pub fn payload(&self, range: Range<usize>) -> Vec<u8> {
        let bytes = &self.bytes[self.start(range.start)..self.start(range.end)];
        let mut operations = range.map(|index| self.bytes[self.start(index)]);
        let first = operations.next();
        let common = first.filter(|first| operations.all(|other| other == *first));
        [&MAGIC[..], &[common.unwrap_or(BATCH)], bytes].concat()
    }

    fn start(&self, index: usize) -> usize {
        index.checked_sub(1).map_or(0, |before| self.ends[before])
    }
}

/// The operations and payloads of the commands in a request.
#[derive(Clone, Debug)]
pub struct Batch<'a> {
    operation: u8,
    rest: &'a [u8],
}

impl<'a> Batch<'a> {
    /// Returns the commands of a request, or `None` if it is no batch.
    #[inline]
    #[must_use]
    pub fn of(operation: u8, payload: &'a [u8]) -> Option<Self> {
        (operation == BATCH).then_some(())?;
        let (&operation, rest) = payload.strip_prefix(MAGIC)?.split_first()?;
        Some(Self { operation, rest })
    }

    /// Returns the operation under which the histograms count this batch.
    #[must_use]
    pub const fn operation(&self) -> u8 {
        self.operation
    }

    /// Returns whether all bytes have been read. After the last command, it is false only if the batch is
    /// malformed.
    #[must_use]
    pub const fn is_finished(&self) -> bool {
        self.rest.is_empty()
    }
}

impl<'a> Iterator for Batch<'a> {
    type Item = (u8, &'a [u8]);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let (&[operation, ref length @ ..], rest) =
            self.rest.split_first_chunk::<COMMAND_HEAD_BYTES>()?;
        let (payload, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        self.rest = rest;
        Some((operation, payload))
    }
}

/// Returns whether a batch whose reply has this many bytes may execute another command.
#[inline]
pub(crate) const fn has_room(reply_bytes: usize) -> bool {
    reply_bytes <= FULL_BYTES
}

/// Appends one command's reply to the reply of its batch.
#[inline]
pub(crate) fn append_reply(all: &mut Vec<u8>, one: &[u8]) {
    if one.len() > REPLY_BYTES_MAX {
        return all.extend_from_slice(&TOO_LONG.to_le_bytes());
    }
    all.extend_from_slice(&(one.len() as u32).to_le_bytes());
    all.extend_from_slice(one);
}

/// Returns the position of each executed command's reply within a batch's reply. A reply that was too long has no
/// position. Returns `None` if the bytes are malformed.
#[must_use]
pub fn replies(reply: &[u8]) -> Option<Vec<Option<Range<usize>>>> {
    let (mut all, mut at) = (Vec::new(), 0);
    while at < reply.len() {
        let length = u32::from_le_bytes(*reply[at..].first_chunk()?);
        let start = at + LENGTH_BYTES;
        let range = (length != TOO_LONG).then_some(start..start + length as usize);
        at = range.as_ref().map_or(start, |range| range.end);
        all.push(range);
    }
    (at == reply.len()).then_some(all)
}

/// Parses any bytes as a batch and as a reply, for property tests and the fuzzer.
///
/// # Panics
/// If what is accepted does not encode to the same bytes.
pub fn check(bytes: &[u8]) {
    let payload = [&MAGIC[..], &[BATCH], bytes].concat();
    let mut batch = Batch::of(BATCH, &payload).expect("it has the magic number");
    let mut commands = Commands::default();
    (&mut batch).for_each(|(operation, payload)| commands.push(operation, payload));
    assert!(bytes.starts_with(&commands.bytes));
    assert_eq!(batch.is_finished(), commands.bytes == bytes);
    if let Some(ranges) = replies(bytes) {
        let lengths = ranges.iter().flatten().map(|at| bytes[at.clone()].len());
        let total = lengths.sum::<usize>() + LENGTH_BYTES * ranges.len();
        assert_eq!(total, bytes.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_has_the_commands_of_its_range_and_names_their_common_operation() {
        let mut commands = Commands::default();
        let all: [(u8, &[u8]); 3] = [(1, b"a"), (2, b""), (2, b"ccc")];
        for (operation, payload) in all {
            commands.push(operation, payload);
        }
        for (range, operation) in [(0..3, BATCH), (1..3, 2), (0..1, 1), (3..3, BATCH)] {
            let payload = commands.payload(range.clone());
            let batch = Batch::of(BATCH, &payload).expect("a batch");
            assert_eq!(batch.operation(), operation);
            assert_eq!(Vec::from_iter(batch), all[range]);
            assert!(Batch::of(1, &payload).is_none() && Batch::of(BATCH, &payload[1..]).is_none());
        }
        commands.push(3, &vec![0; COMMAND_BYTES_MAX]);
        commands.push(3, &vec![0; COMMAND_BYTES_MAX + 1]);
        let fitting = [0, 3, 4].map(|first| commands.fitting(first));
        assert_eq!(fitting, [4, 1, 0]);
        commands.push(3, &vec![0; COMMAND_BYTES_MAX]);
        commands.push(3, &vec![0; COMMAND_BYTES_MAX]);
        assert_eq!(commands.fitting(5), 1);
    }

    #[test]
    fn all_short_strings_of_telling_bytes_are_parsed_without_a_panic() {
        for length in 0..=8 {
            for digits in 0..4_usize.pow(length) {
                let byte = |at: u32| [0, 1, 2, 255][digits >> (2 * at) & 3];
                check(&Vec::from_iter((0..length).map(byte)));
            }
        }
    }
}
