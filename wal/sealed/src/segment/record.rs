//! A log entry, and the record that encodes it in the uncompressed stream of a segment.
//!
//! ```text
//!  0  u64 index   8  u64 term   16  u64 time   24  u32 payload_bytes   28  u32 payload_crc
//! 32  u16 head_bytes   34  6 zeros   40  head   ..  payload
//! ```
//!
//! A record's fixed header and its head (the entry's small opaque part) are always in one block. Its
//! payload may continue in the following blocks.

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::limits::{ENTRY_HEAD_MAX, ENTRY_PAYLOAD_MAX};

pub(crate) const RECORD_BYTES: usize = 40;

/// An entry to append to a segment. It borrows its bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry<'a> {
    /// The entry's index in its group's log.
    pub index: u64,
    /// The entry's Raft term.
    pub term: u64,
    /// The time at which the entry was proposed, in a unit that the caller chooses, or 0 if it is
    /// unknown.
    pub time: u64,
    /// The small opaque part, at most `ENTRY_HEAD_MAX` bytes.
    pub head: &'a [u8],
    /// The large opaque part, at most `ENTRY_PAYLOAD_MAX` bytes.
    pub payload: &'a [u8],
    /// The CRC-32 (IEEE) of `payload`, as computed by whoever created the payload.
    pub payload_crc: u32,
}

/// An entry read back from a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnedEntry {
    /// The entry's index in its group's log.
    pub index: u64,
    /// The entry's Raft term.
    pub term: u64,
    /// The time at which the entry was proposed, in the unit that the segment's writer chose.
    pub time: u64,
    /// The small opaque part that the writer stored next to the payload.
    pub head: Vec<u8>,
    /// The large opaque part, verified against `payload_crc`.
    pub payload: Vec<u8>,
    /// CRC-32 (IEEE) of the payload.
    pub payload_crc: u32,
}

impl OwnedEntry {
    /// Returns a view of this entry that can be appended to another segment.
    #[must_use]
    pub fn borrow(&self) -> Entry<'_> {
        Entry {
            index: self.index,
            term: self.term,
            time: self.time,
            head: &self.head,
            payload: &self.payload,
            payload_crc: self.payload_crc,
        }
    }
}

#[derive(Debug, Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct RecordHeader {
    pub(crate) index: U64,
    pub(crate) term: U64,
    pub(crate) time: U64,
    pub(crate) payload_bytes: U32,
    pub(crate) payload_crc: U32,
    pub(crate) head_bytes: U16,
    reserved: [u8; 6],
}

const _: () = assert!(size_of::<RecordHeader>() == RECORD_BYTES, "as drawn");

impl RecordHeader {
    /// Builds the header for an entry whose head and payload are within their limits.
    pub(crate) fn new(entry: &Entry<'_>) -> Self {
        Self {
            index: entry.index.into(),
            term: entry.term.into(),
            time: entry.time.into(),
            payload_bytes: (entry.payload.len() as u32).into(),
            payload_crc: entry.payload_crc.into(),
            head_bytes: (entry.head.len() as u16).into(),
            reserved: [0; 6],
        }
    }

    /// Parses the header and the head at the start of `bytes`. Returns `None` if they are
    /// incomplete or a length exceeds its limit.
    pub(crate) fn read(bytes: &[u8]) -> Option<(&Self, &[u8])> {
        let (header, rest) = Self::ref_from_prefix(bytes).ok()?;
        let head_bytes = usize::from(header.head_bytes.get());
        let sound = head_bytes <= ENTRY_HEAD_MAX && header.payload() <= ENTRY_PAYLOAD_MAX;
        let head = rest.get(..head_bytes).filter(|_| sound)?;
        Some((header, head))
    }

    pub(crate) const fn payload(&self) -> usize {
        self.payload_bytes.get() as usize
    }

    /// Returns the combined length of the header and the head in bytes.
    pub(crate) fn before_payload(&self) -> usize {
        RECORD_BYTES + usize::from(self.head_bytes.get())
    }
}
