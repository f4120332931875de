//! The operations of an application's state machine, and the trailers of its requests, replies and records.
//!
//! An archive's root is at its end, so everything else follows the archive. Numbers are little-endian.
//!
//! ```text
//! request  archive, version (4 bytes), hash of the name and the types' sizes (4)
//! reply    archive if the outcome is `Done`, outcome (1)
//! record   archive, time (8), version (4)
//! ```

use std::ops::RangeInclusive;

use journal::lost_rows::{ACCEPT_LOSS, GET_LOST_ROWS};
use rkyv::{Archive, Deserialize, Serialize};

use crate::app::App;

/// Fires the timers that are due. Only a leader proposes it.
pub(crate) const FIRE_TIMERS: u8 = 3;
/// Moves the group to the version in the request's tag, if that version is newer than the group's.
pub(crate) const UPGRADE: u8 = 4;
/// Reads the [`Tags`] of one replica.
pub(crate) const GET_TAGS: u8 = 5;
/// The operation numbers of commands. The first number is for commands without a name, and the others stand for the
/// names in `App::OPERATIONS`.
pub(crate) const COMMANDS: RangeInclusive<u8> = 15..=63;
/// The queries, which are numbered like the commands.
pub(crate) const QUERIES: RangeInclusive<u8> = 79..=127;

/// Returns the operation number for a name. `kind` is the range of the commands or that of the queries.
pub(crate) fn operation_of<A: App>(kind: &RangeInclusive<u8>, name: &str) -> u8 {
    let mut named = A::OPERATIONS.iter().zip(*kind.start() + 1..=*kind.end());
    let found = named.find(|(known, _)| **known == name);
    found.map_or(*kind.start(), |(_, operation)| operation)
}

/// Returns the name under which an operation is measured.
pub(crate) fn name_of<A: App>(operation: u8) -> Option<String> {
    let among = |kind: RangeInclusive<u8>, unnamed| match operation - *kind.start() {
        0 => Some(unnamed),
        rank => A::OPERATIONS.get(usize::from(rank - 1)).copied(),
    };
    let name = match operation {
        FIRE_TIMERS => "fire_timers",
        UPGRADE => "upgrade",
        GET_TAGS => "get_versions",
        ACCEPT_LOSS => "accept_loss",
        GET_LOST_ROWS => "get_lost_rows",
        _ if COMMANDS.contains(&operation) => among(COMMANDS, "command")?,
        _ if QUERIES.contains(&operation) => among(QUERIES, "query")?,
        _ => return None,
    };
    Some(name.to_owned())
}

/// Identifies the application and the version for which some bytes were written.
#[derive(Archive, Serialize, Deserialize, Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tag {
    pub(crate) version: u32,
    /// A hash of the application's name, and of the sizes of its stored types.
    pub(crate) shape: u32,
}

impl Tag {
    pub(crate) const BYTES: usize = 8;

    #[inline]
    pub(crate) fn to_bytes(self) -> [u8; Self::BYTES] {
        ((u64::from(self.shape) << 32) | u64::from(self.version)).to_le_bytes()
    }

    /// Returns a request's archive and its tag.
    pub(crate) fn split(request: &[u8]) -> Option<(&[u8], Self)> {
        let (archive, tag) = request.split_last_chunk()?;
        let tag = u64::from_le_bytes(*tag);
        let (version, shape) = (tag as u32, (tag >> 32) as u32);
        Some((archive, Self { version, shape }))
    }
}

/// The reply to [`GET_TAGS`].
#[derive(Archive, Serialize, Deserialize, Debug)]
pub(crate) struct Tags {
    /// The version at which the group runs, unless it has applied nothing yet.
    pub(crate) group: Option<Tag>,
    /// The newest version that the replica's program has.
    pub(crate) program: Tag,
}

/// How a command or a query has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done = 0,
    Malformed = 1,
    OtherVersion = 2,
    ReplyTooLarge = 3,
    Panicked = 4,
    UnreadableRecord = 5,
    RecordsLost = 6,
    RecordsDamaged = 7,
    ReadsTooMuch = 8,
}

impl Outcome {
    const ALL: [Self; 9] = [
        Self::Done,
        Self::Malformed,
        Self::OtherVersion,
        Self::ReplyTooLarge,
        Self::Panicked,
        Self::UnreadableRecord,
        Self::RecordsLost,
        Self::RecordsDamaged,
        Self::ReadsTooMuch,
    ];

    /// Completes the reply that begins at `start`. The reply's archive is dropped if the reply would be longer than
    /// `bytes_max`.
    pub(crate) fn close(mut self, reply: &mut Vec<u8>, start: usize, bytes_max: usize) {
        if reply.len() - start >= bytes_max {
            self = Self::ReplyTooLarge;
        }
        if self != Self::Done {
            reply.truncate(start);
        }
        reply.push(self as u8);
    }

    /// Returns a reply's archive and its outcome.
    #[inline]
    pub(crate) fn split(reply: &[u8]) -> Option<(&[u8], Self)> {
        let (outcome, archive) = reply.split_last()?;
        Some((archive, *Self::ALL.get(usize::from(*outcome))?))
    }
}

/// What the journal keeps with each record.
pub(crate) struct RecordTrailer {
    pub(crate) time: u64,
    pub(crate) version: u32,
}

impl RecordTrailer {
    #[inline]
    pub(crate) fn append_to(&self, record: &mut Vec<u8>) {
        record.extend_from_slice(&self.time.to_le_bytes());
        record.extend_from_slice(&self.version.to_le_bytes());
    }

    /// Returns a record's archive and its trailer.
    pub(crate) fn split(record: &[u8]) -> Option<(&[u8], Self)> {
        let (rest, version) = record.split_last_chunk()?;
        let (archive, time) = rest.split_last_chunk()?;
        let (time, version) = (u64::from_le_bytes(*time), u32::from_le_bytes(*version));
        Some((archive, Self { time, version }))
    }
}
