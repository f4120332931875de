//! One entry of a shard: a 48-byte head and the client's bytes.
//!
//! Offsets of the head, little-endian (docs/formats.md, "Entry head"):
//!
//! ```text
//!  0  u64  commit     the leader's commit index when it proposed the entry
//!  8  u64  time       the leader's wall clock then, ns since the Unix epoch
//! 16  u128 client     the client's id
//! 32  u64  number     the client's number of the request
//! 40  u8   operation  the state machine's operation
//! 41  u8   kind       0 command, 1 empty, 2 configuration, 3 receipt of the object store
//! 42  u8   packing    0 the client's bytes, 1 packed rows (`packing`)
//! 43  u8   level      what the leader's program could write: see [`LEVEL`]
//! 44  u8   guard      1 from level 2 on: programs of level 1 take any level, but only 0 here
//! 45  3 B  zero
//! ```
//!
//! - The head and the payload are the same bytes in the log of every replica.
//! - `payload_crc` is the checksum of the stored payload: the client's own, unless the leader packed it.

use bytes::Bytes;
use raft::ids::{Index, Term};
use raft::state_machine::Asker;
use zerocopy::little_endian::{U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::group::packing::Packed;
use crate::limits;

/// What leaders of this version write once every node can read it; 0 is format version 1. State machines learn of a higher
/// level with the first entry that has it ([`raft::state_machine::StateMachine::raise`]), so that all replicas change
/// their formats at the same entry.
pub const LEVEL: u8 = net::handshake::LEVEL_MAX;

/// Bytes of an entry's head.
pub const HEAD_BYTES: usize = size_of::<EntryHead>();

const _: () = assert!(HEAD_BYTES == 48);

/// The fixed part of an entry.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct EntryHead {
    /// The leader's commit index when it proposed the entry: everything up to it was committed then, so a restart may
    /// apply that far at once.
    pub commit: U64,
    /// The leader's wall clock, nanoseconds since the Unix epoch.
    pub time: U64,
    /// The client's session.
    pub client: U128,
    /// The request's number in its session.
    pub number: U64,
    /// The machine's operation.
    pub operation: u8,
    kind: u8,
    packing: u8,
    /// See [`LEVEL`].
    pub level: u8,
    guard: u8,
    zero: [u8; 3],
}

/// The kind of an entry's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// A client's, for the state machine.
    Command,
    /// No content: the first entry of a term.
    Empty,
    /// The group's own membership.
    Configuration,
    /// What is in the object store, see [`crate::history::offload`].
    Receipt,
}

/// An entry with its bytes.
#[derive(Clone, Debug)]
pub struct Entry {
    /// Its position.
    pub index: Index,
    /// The term in which it was proposed.
    pub term: Term,
    /// Its head.
    pub head: EntryHead,
    /// The client's bytes, packed if the head says so.
    pub payload: Bytes,
    /// Their CRC-32 (IEEE), as they are here.
    pub payload_crc: u32,
}

/// An entry head that this version cannot read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryHeadError {
    /// Wrong length.
    #[error("an entry head of {0} bytes; {HEAD_BYTES} expected")]
    Length(usize),
    /// Unknown kind.
    #[error("an entry of unknown kind {0}")]
    Kind(u8),
    /// The head says that the payload is packed, but it cannot be unpacked.
    #[error("a packed payload that cannot be read")]
    Packing,
    /// Reserved bytes are not zero.
    #[error("reserved bytes of an entry head are not zero: a newer program may have written it")]
    Reserved,
}

impl EntryHead {
    /// The head of a client's command.
    #[must_use]
    pub fn command(commit: Index, time: u64, client: u128, number: u64, operation: u8) -> Self {
        Self {
            commit: commit.0.into(),
            time: time.into(),
            client: client.into(),
            number: number.into(),
            operation,
            kind: 0,
            packing: 0,
            level: 0,
            guard: 0,
            zero: [0; 3],
        }
    }

    /// The same, of a payload that the leader packed.
    #[must_use]
    pub const fn packed(mut self) -> Self {
        self.packing = 1;
        self
    }

    /// The same head with this level, once every node supports it.
    #[must_use]
    pub const fn at_level(mut self, level: u8) -> Self {
        self.level = level;
        self.guard = (level > 1) as u8;
        self
    }

    /// The same head for readers without packing and levels.
    #[must_use]
    pub const fn plain(mut self) -> Self {
        self.packing = 0;
        self.at_level(0)
    }

    /// Whether the payload is packed ([`crate::group::packing`]).
    #[must_use]
    pub const fn is_packed(&self) -> bool {
        self.packing != 0
    }

    /// The head of an entry that the group itself made.
    #[must_use]
    pub fn made(commit: Index, time: u64, kind: EntryKind) -> Self {
        let mut head = Self::command(commit, time, 0, 0, 0);
        head.kind = match kind {
            EntryKind::Command => 0,
            EntryKind::Empty => 1,
            EntryKind::Configuration => 2,
            EntryKind::Receipt => 3,
        };
        head
    }

    /// Reads a head that came from disk or wire.
    pub fn parse(bytes: &[u8]) -> Result<Self, EntryHeadError> {
        let head = Self::read_from_bytes(bytes).map_err(|_| EntryHeadError::Length(bytes.len()))?;
        if head.kind > 3 {
            return Err(EntryHeadError::Kind(head.kind));
        }
        let is_known = head.level <= LEVEL && head.guard == u8::from(head.level > 1);
        if !is_known || head.zero != [0; 3] || head.packing > 1 {
            return Err(EntryHeadError::Reserved);
        }
        Ok(head)
    }

    /// Checks that the payload can be read. Call it for every entry from a disk or a peer.
    pub fn check(&self, payload: &[u8]) -> Result<(), EntryHeadError> {
        let is_sound = !self.is_packed()
            || self.kind() == EntryKind::Command && Packed::parse(payload).is_some();
        is_sound.then_some(()).ok_or(EntryHeadError::Packing)
    }

    /// The client.
    #[must_use]
    pub fn asker(&self) -> Asker {
        Asker {
            client: self.client.get(),
            number: self.number.get(),
        }
    }

    /// The kind of the content.
    #[must_use]
    pub fn kind(&self) -> EntryKind {
        match self.kind {
            0 => EntryKind::Command,
            1 => EntryKind::Empty,
            2 => EntryKind::Configuration,
            _ => EntryKind::Receipt,
        }
    }
}

/// Small bodies are copied, large ones lent.
#[must_use]
pub fn keep(bytes: Bytes) -> Bytes {
    if bytes.len() <= limits::PAYLOAD_COPY_MAX {
        Bytes::copy_from_slice(&bytes)
    } else {
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_survives_the_round_trip() {
        let head = EntryHead::command(Index(7), 9, 11, 13, 147);
        let parsed = EntryHead::parse(head.as_bytes()).expect("own bytes");
        assert_eq!(parsed.as_bytes(), head.as_bytes());
        assert_eq!(parsed.kind(), EntryKind::Command);
        let made = EntryHead::made(Index(7), 9, EntryKind::Configuration);
        assert_eq!(
            EntryHead::parse(made.as_bytes()).expect("own bytes").kind(),
            EntryKind::Configuration
        );
    }

    #[test]
    fn a_foreign_head_is_refused() {
        let head = EntryHead::command(Index(7), 9, 11, 13, 147);
        let mut bytes = head.as_bytes().to_vec();
        bytes[41] = 4;
        assert_eq!(
            EntryHead::parse(&bytes).err(),
            Some(EntryHeadError::Kind(4))
        );
        bytes[41] = 0;
        bytes[47] = 1;
        assert_eq!(
            EntryHead::parse(&bytes).err(),
            Some(EntryHeadError::Reserved)
        );
        assert_eq!(
            EntryHead::parse(&bytes[1..]).err(),
            Some(EntryHeadError::Length(47))
        );
    }
}
