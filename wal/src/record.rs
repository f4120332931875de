//! The format of a record, which is one entry, or the newest metadata, of one group.
//!
//! ```text
//!  0  u64 group        24  u32 payload_bytes     36  u32 header_crc (bytes 0..36 and the head,
//!  8  u64 index        28  u32 payload_crc                seeded with the record's location)
//! 16  u64 term         32  u16 head_bytes        40  head, padded with zeros to 8
//!                      34  u8 kind  35  u8 flags  ..  payload, padded with zeros to 8
//! ```
//!
//! - The *head* is a small opaque part that the caller stores next to the payload. `header_crc` covers both lengths, so
//!   a valid header always gives the start of the next record.
//! - `payload_crc` is the CRC-32 (IEEE) of the payload alone. It is an end-to-end checksum: whoever creates the payload
//!   computes it, and it travels unchanged from the client to the reader. For an encrypted payload, it covers the
//!   stored bytes ([`crate::cipher::log`]).

use bytes::Bytes;
use crc32fast::Hasher;
use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::cipher::log::OVERHEAD_BYTES;
use crate::identity::Seeds;
use crate::limits::{HEAD_BYTES_MAX, RECORD_PAYLOAD_MAX};
use crate::mutants::{Mutant, is_planted};

/// Bytes of a record's fixed header.
pub const RECORD_HEADER_BYTES: usize = 40;

/// The number of bytes of the fixed header that `header_crc` covers. The checksum also covers the
/// record's `head`.
const COVERED_BYTES: usize = 36;

/// A record's head (its small opaque part) of up to this many bytes is checksummed together with the header in one
/// call.
const SMALL_HEAD_BYTES: usize = 64;

/// The size in bytes of the chunks in which a payload is copied.
const COPY_BYTES: usize = 1024;

/// The flag of an entry that restarts its group: all earlier entries were dropped on purpose.
pub(crate) const FLAG_RESTART: u8 = 1;

/// The flag of an entry that superseded its group's entries at the same and higher indexes.
pub(crate) const FLAG_SUPERSEDES: u8 = 2;

/// The flag of a record whose payload is encrypted.
pub(crate) const FLAG_ENCRYPTED: u8 = 4;

/// The kind of a record, which decides when a later record replaces it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    /// A log entry. A later entry of the group with the same or a lower index supersedes it.
    Entry,
    /// The group's metadata, of which the newest record replaces all older ones. The log does not
    /// interpret its `index` and `term`.
    Meta,
}

impl Kind {
    pub(crate) const fn code(self) -> u8 {
        match self {
            Self::Entry => 1,
            Self::Meta => 2,
        }
    }

    const fn from_code(code: u8) -> Option<Self> {
        match code {
            1 => Some(Self::Entry),
            2 => Some(Self::Meta),
            _ => None,
        }
    }
}

/// A record to append. It borrows its bytes, because the log copies them into a block.
#[derive(Debug, Clone, Copy)]
pub struct Record<'a> {
    /// The group that the record belongs to.
    pub group: u64,
    /// The index of an entry in its group's log. For metadata, the caller may store any number.
    pub index: u64,
    /// The Raft term, which the log stores without interpreting it.
    pub term: u64,
    /// The kind of the record: entry or metadata.
    pub kind: Kind,
    /// A small opaque part of at most [`HEAD_BYTES_MAX`] bytes, which the header's checksum covers.
    pub head: &'a [u8],
    /// The large opaque part, at most [`RECORD_PAYLOAD_MAX`] bytes.
    pub payload: &'a [u8],
    /// The CRC-32 (IEEE) of `payload`, computed by whoever created the payload. It is verified when the record is read
    /// back. Debug builds also verify it on append.
    pub payload_crc: u32,
}

/// A record that was read back from the log and owns its bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnedRecord {
    /// The group that the record belongs to.
    pub group: u64,
    /// The index of an entry in its group's log, or the caller's number for metadata.
    pub index: u64,
    /// The Raft term with which the record was appended.
    pub term: u64,
    /// The kind of the record: entry or metadata.
    pub kind: Kind,
    /// The small opaque part that the caller stored next to the payload.
    pub head: Bytes,
    /// The payload, verified against `payload_crc`.
    pub payload: Bytes,
    /// CRC-32 (IEEE) of the payload.
    pub payload_crc: u32,
}

impl OwnedRecord {
    /// Returns a view of this record that borrows its bytes.
    #[must_use]
    pub fn lent(&self) -> Record<'_> {
        Record {
            group: self.group,
            index: self.index,
            term: self.term,
            kind: self.kind,
            head: &self.head,
            payload: &self.payload,
            payload_crc: self.payload_crc,
        }
    }
}

/// The fixed header of a record on disk.
#[derive(Debug, Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct RecordHeader {
    pub(crate) group: U64,
    pub(crate) index: U64,
    pub(crate) term: U64,
    pub(crate) payload_bytes: U32,
    pub(crate) payload_crc: U32,
    pub(crate) head_bytes: U16,
    pub(crate) kind: u8,
    pub(crate) flags: u8,
    pub(crate) header_crc: U32,
}

const _: () = assert!(
    size_of::<RecordHeader>() == RECORD_HEADER_BYTES,
    "the format is 40 bytes"
);

/// Returns the number of bytes that a record takes in a block, padding included.
pub(crate) const fn record_bytes(head: usize, payload: usize) -> usize {
    RECORD_HEADER_BYTES + head.next_multiple_of(8) + payload.next_multiple_of(8)
}

/// Writes a record at the start of `into` and returns its `header_crc`. This is the only time that
/// an append copies the payload.
#[inline(always)]
pub(crate) fn encode(
    record: &Record<'_>,
    flags: u8,
    seeds: Seeds,
    offset: u32,
    into: &mut [u8],
) -> u32 {
    let (front, rest) = into.split_at_mut(record_bytes(record.head.len(), 0));
    let crc = encode_header(record, flags, seeds, offset, front);
    let padded = record.payload.len().next_multiple_of(8);
    fill(&mut rest[..padded], record.payload);
    crc
}

/// Writes a record's header and head, which fill `into`, and returns its `header_crc`.
#[inline(always)]
pub(crate) fn encode_header(
    record: &Record<'_>,
    flags: u8,
    seeds: Seeds,
    offset: u32,
    into: &mut [u8],
) -> u32 {
    let (head, payload) = (record.head, record.payload);
    let mut header = RecordHeader {
        group: record.group.into(),
        index: record.index.into(),
        term: record.term.into(),
        payload_bytes: (payload.len() as u32).into(),
        payload_crc: record.payload_crc.into(),
        head_bytes: (head.len() as u16).into(),
        kind: record.kind.code(),
        flags,
        header_crc: 0.into(),
    };
    let crc = header_crc(&header, head, seeds, offset);
    header.header_crc = crc.into();
    let (fixed, rest) = into.split_at_mut(RECORD_HEADER_BYTES);
    fixed.copy_from_slice(header.as_bytes());
    fill(rest, head);
    crc
}

pub(crate) fn is_encrypted(from: &[u8]) -> bool {
    RecordHeader::ref_from_prefix(from).is_ok_and(|(header, _)| header.flags & FLAG_ENCRYPTED != 0)
}

/// Copies `from` to the start of `into` and zeroes the rest.
pub(crate) fn fill(into: &mut [u8], from: &[u8]) {
    let (body, padding) = into.split_at_mut(from.len());
    // Small chunks are copied with vector registers. A large copy would use `rep movsb`, which is
    // very slow on some machines for certain relative addresses of source and target.
    for (into, from) in body.chunks_mut(COPY_BYTES).zip(from.chunks(COPY_BYTES)) {
        into.copy_from_slice(from);
    }
    padding.fill(0);
}

#[inline(always)]
fn header_crc(header: &RecordHeader, head: &[u8], seeds: Seeds, offset: u32) -> u32 {
    let mut hasher = Hasher::new_with_initial(seeds.record(offset));
    let fixed = &header.as_bytes()[..COVERED_BYTES];
    if head.len() <= SMALL_HEAD_BYTES {
        // Copying both parts together and hashing once is cheaper than two calls of the hasher.
        let mut covered = [0; COVERED_BYTES + SMALL_HEAD_BYTES];
        covered[..COVERED_BYTES].copy_from_slice(fixed);
        covered[COVERED_BYTES..COVERED_BYTES + head.len()].copy_from_slice(head);
        hasher.update(&covered[..COVERED_BYTES + head.len()]);
    } else {
        hasher.update(fixed);
        hasher.update(head);
    }
    hasher.finalize()
}

/// A record that was parsed from a block. Its header is valid, and `intact` says whether its payload is valid too.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Found<'a> {
    /// The record as it was appended.
    pub record: Record<'a>,
    /// True if the payload matches `payload_crc`.
    pub intact: bool,
    /// True if the entry restarts its group, which drops all earlier entries.
    pub restart: bool,
    /// True if the entry restarts its group or supersedes earlier entries.
    pub turn: bool,
    /// Offset of the record in its segment, in bytes.
    pub offset: u32,
    /// The number of bytes that the record takes in the block.
    pub bytes: u32,
    pub header_crc: u32,
}

impl Found<'_> {
    /// Returns the record's `FLAG_RESTART` or `FLAG_SUPERSEDES` flag, as it was written.
    pub(crate) const fn flags(&self) -> u8 {
        if self.restart {
            FLAG_RESTART
        } else if self.turn {
            FLAG_SUPERSEDES
        } else {
            0
        }
    }
}

/// Parses and verifies the record at the start of `from`, which was read at `offset` of its
/// segment. Returns `None` if the header is invalid.
pub(crate) fn decode(from: &[u8], seeds: Seeds, offset: u32) -> Option<Found<'_>> {
    let proof = prove(from, seeds, offset)?;
    let found = decode_trusting(from, offset)?;
    Some(Found {
        intact: proof.intact,
        ..found
    })
}

/// The result of verifying a record whose header is valid.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Proof {
    /// True if the payload matches `payload_crc`.
    pub(crate) intact: bool,
    /// The number of bytes that the record takes in the block.
    pub(crate) bytes: u32,
    pub(crate) header_crc: u32,
}

/// Verifies the checksums of the record at the start of `from`, which was read at `offset` of its
/// segment. Returns `None` if the header is invalid.
#[inline]
pub(crate) fn prove(from: &[u8], seeds: Seeds, offset: u32) -> Option<Proof> {
    let frame = Frame::read(from)?;
    let crc = if frame.head.len() <= SMALL_HEAD_BYTES {
        frame.small_crc(from, seeds, offset)
    } else {
        header_crc(frame.header, frame.head, seeds, offset)
    };
    let header_crc = frame.header.header_crc.get();
    let is_payload_intact = || {
        crc32fast::hash(frame.payload) == frame.header.payload_crc.get()
            || is_planted(Mutant::ChecksumNotVerified)
            || is_planted(Mutant::TornTailAccepted)
    };
    (crc == header_crc).then(|| Proof {
        intact: is_payload_intact(),
        bytes: frame.bytes as u32,
        header_crc,
    })
}

/// The parts of a record whose lengths are within bounds, but whose checksums are not verified yet.
struct Frame<'a> {
    header: &'a RecordHeader,
    head: &'a [u8],
    payload: &'a [u8],
    bytes: usize,
    kind: Kind,
}

impl<'a> Frame<'a> {
    #[inline]
    fn read(from: &'a [u8]) -> Option<Self> {
        let (header, rest) = RecordHeader::ref_from_prefix(from).ok()?;
        let head_bytes = usize::from(header.head_bytes.get());
        let payload_bytes = header.payload_bytes.get() as usize;
        if head_bytes > HEAD_BYTES_MAX || payload_bytes > RECORD_PAYLOAD_MAX + OVERHEAD_BYTES {
            return None;
        }
        let bytes = record_bytes(head_bytes, payload_bytes);
        if bytes > from.len() {
            return None;
        }
        let (head_padded, rest) = rest.split_at(head_bytes.next_multiple_of(8));
        Some(Self {
            header,
            head: &head_padded[..head_bytes],
            payload: &rest[..payload_bytes],
            bytes,
            kind: Kind::from_code(header.kind)?,
        })
    }

    /// Computes [`header_crc`] for a small head. If `from` is long enough, it copies a fixed number
    /// of bytes, which takes only a few instructions.
    #[inline]
    fn small_crc(&self, from: &[u8], seeds: Seeds, offset: u32) -> u32 {
        let rest = from.get(RECORD_HEADER_BYTES..);
        let Some(behind) = rest.and_then(<[u8]>::first_chunk::<SMALL_HEAD_BYTES>) else {
            return header_crc(self.header, self.head, seeds, offset);
        };
        let mut covered = [0; COVERED_BYTES + SMALL_HEAD_BYTES];
        covered[..COVERED_BYTES].copy_from_slice(&self.header.as_bytes()[..COVERED_BYTES]);
        covered[COVERED_BYTES..].copy_from_slice(behind);
        let mut hasher = Hasher::new_with_initial(seeds.record(offset));
        hasher.update(&covered[..COVERED_BYTES + self.head.len()]);
        hasher.finalize()
    }
}

/// Parses a record like [`decode`], but skips the checksums, which the caller must have just
/// verified.
#[inline]
pub(crate) fn decode_trusting(from: &[u8], offset: u32) -> Option<Found<'_>> {
    let frame = Frame::read(from)?;
    let header = frame.header;
    let record = Record {
        group: header.group.get(),
        index: header.index.get(),
        term: header.term.get(),
        kind: frame.kind,
        head: frame.head,
        payload: frame.payload,
        payload_crc: header.payload_crc.get(),
    };
    Some(Found {
        record,
        intact: true,
        restart: header.flags & FLAG_RESTART != 0,
        turn: header.flags & (FLAG_RESTART | FLAG_SUPERSEDES) != 0,
        offset,
        bytes: frame.bytes as u32,
        header_crc: header.header_crc.get(),
    })
}

impl Record<'_> {
    /// Returns a copy that owns its bytes.
    #[must_use]
    pub fn to_owned_record(&self) -> OwnedRecord {
        OwnedRecord {
            group: self.group,
            index: self.index,
            term: self.term,
            kind: self.kind,
            head: Bytes::copy_from_slice(self.head),
            payload: Bytes::copy_from_slice(self.payload),
            payload_crc: self.payload_crc,
        }
    }
}
