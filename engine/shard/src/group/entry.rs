//! The format of a Raft log entry, which consists of a 48-byte head and the client's payload.
//!
//! The fields of the head are little-endian (docs/internals/formats-shard.md, "Entry head"):
//!
//! ```text
//!  0  u64  commit     the leader's commit index when it proposed the entry
//!  8  u64  time       the leader's wall clock at the proposal, ns since the Unix epoch
//! 16  u128 client     the client's id
//! 32  u64  number     the number that the client gave the request
//! 40  u8   operation  the state machine's operation
//! 41  u8   kind       0 command, 1 empty, 2 configuration, 3 receipt of the object store
//! 42  u8   packing    0 the client's bytes, 1 packed rows (`packing`)
//! 43  u8   level      the group's format level: see [`LEVEL`]
//! 44  u8   guard      1 from level 2 on, else 0
//! 45  u8   blanked    1 if erased plaintext in the payload was overwritten with zeros, else 0
//! 46  2 B  zero
//! ```
//!
//! - The head and the payload have the same bytes in the log of every replica.
//! - `payload_crc` is the checksum of the stored payload. It is the client's own checksum unless
//!   the leader packed the payload.

use bytes::Bytes;
use machine::ids::{Index, Term};
use machine::state_machine::Asker;
use zerocopy::little_endian::{U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::group::packing::Packed;
use crate::limits;

/// The highest format level that this version can write. Level 0 is the first format version.
///
/// A state machine learns of a higher level from the first entry that carries it
/// ([`machine::hooks::Upkeep::raise`]), so all replicas change their formats at the same
/// entry.
pub const LEVEL: u8 = machine::levels::LEVEL_MAX;

// `net` does not depend on `raft`, so its handshake has its own copies of two format levels.
const _: () = assert!(net::handshake::LEVEL_MAX == LEVEL);
const _: () = assert!(net::handshake::LEVEL_MIN == machine::levels::LEVEL_MIN);

/// The size of an entry's head in bytes.
pub const HEAD_BYTES: usize = size_of::<EntryHead>();

const _: () = assert!(HEAD_BYTES == 48);

/// The fixed-size header of a log entry.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub struct EntryHead {
    /// The leader's commit index when it proposed the entry. A restart that reads this entry may
    /// immediately apply the log up to that index.
    pub commit: U64,
    /// The leader's wall-clock time when it proposed the entry, in nanoseconds since the Unix
    /// epoch.
    pub time: U64,
    /// The id of the client that sent the request.
    pub client: U128,
    /// The number that the client gave the request, by which a retry is recognized.
    pub number: U64,
    /// The operation that the state machine executes for this entry.
    pub operation: u8,
    kind: u8,
    packing: u8,
    /// The format level that the entry announces to the state machine, or 0 if it announces none.
    /// See [`LEVEL`].
    pub level: u8,
    guard: u8,
    blanked: u8,
    zero: [u8; 2],
}

/// The kind of an entry's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryKind {
    /// A command for the state machine.
    Command,
    /// An entry without a payload, such as the first entry of a leader's term.
    Empty,
    /// A change of the group's membership.
    Configuration,
    /// A confirmation that a range of entries is in the object store. See
    /// [`crate::log_archive::offload`].
    Receipt,
}

/// A log entry with its payload.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The entry's index in the group's log.
    pub index: Index,
    /// The term in which the entry was proposed.
    pub term: Term,
    /// The entry's fixed-size header.
    pub head: EntryHead,
    /// The client's bytes, packed if the head says so.
    pub payload: Bytes,
    /// The CRC-32 (IEEE) of `payload` as it is stored, which may be the packed form.
    pub payload_crc: u32,
}

/// The reason why this version cannot read an entry's head.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EntryHeadError {
    /// The head has the wrong length.
    #[error("an entry's head has {0} bytes instead of {HEAD_BYTES}")]
    Length(usize),
    /// The head names an unknown kind of entry.
    #[error("an entry has the unknown kind {0}; a newer version may have written it")]
    Kind(u8),
    /// The head says that the payload is packed, but it cannot be unpacked.
    #[error("an entry's packed payload cannot be unpacked")]
    Packing,
    /// The head has an unknown format level or packing flag, or its reserved bytes are not zero.
    #[error("an entry's head has unknown fields or levels; a newer version may have written it")]
    Reserved,
}

impl EntryHead {
    /// Creates the head of a client's command.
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
            blanked: 0,
            zero: [0; 2],
        }
    }

    /// Records in the head that the leader has packed (compressed) the payload.
    #[must_use]
    pub const fn packed(mut self) -> Self {
        self.packing = 1;
        self
    }

    /// Sets the format level of the head. Every node must support that level.
    #[must_use]
    pub const fn at_level(mut self, level: u8) -> Self {
        self.level = level;
        self.guard = (level > 1) as u8;
        self
    }

    /// Records whether erased plaintext in the payload was overwritten with zeros. Only a sealed segment has such an
    /// entry, which must never be applied.
    #[must_use]
    pub const fn blanked(mut self, is_blanked: bool) -> Self {
        self.blanked = is_blanked as u8;
        self
    }

    /// Returns whether erased plaintext in the payload was overwritten with zeros.
    #[must_use]
    pub const fn is_blanked(&self) -> bool {
        self.blanked != 0
    }

    /// Clears the flags and the format level, for older readers that do not understand them.
    #[must_use]
    pub(crate) const fn plain(mut self) -> Self {
        self.packing = 0;
        self.blanked(false).at_level(0)
    }

    /// Returns whether the payload is packed ([`crate::group::packing`]).
    #[must_use]
    pub const fn is_packed(&self) -> bool {
        self.packing != 0
    }

    /// Creates the head of an entry that the group proposes itself, without a client.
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

    /// Parses and validates a head that was read from the disk or the network.
    pub fn parse(bytes: &[u8]) -> Result<Self, EntryHeadError> {
        let head = Self::read_from_bytes(bytes).map_err(|_| EntryHeadError::Length(bytes.len()))?;
        if head.kind > 3 {
            return Err(EntryHeadError::Kind(head.kind));
        }
        let is_known = head.level <= LEVEL && head.guard == u8::from(head.level > 1);
        if !is_known || head.zero != [0; 2] || head.packing > 1 || head.blanked > 1 {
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

    /// Returns the client's id and the number of its request.
    #[must_use]
    pub fn asker(&self) -> Asker {
        Asker {
            client: self.client.get(),
            number: self.number.get(),
        }
    }

    /// Returns the kind of the entry's content.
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

/// Prepares a received payload for storage in memory. A small payload is copied, so that it does not pin a large
/// receive buffer. A large one keeps sharing the buffer.
#[must_use]
pub(crate) fn keep(bytes: Bytes) -> Bytes {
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
