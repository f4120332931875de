//! The wire format of requests that read a group's archived log, and of their replies.
//!
//! A request has the operation [`ENTRIES`] and a body of 16 bytes. The reply has a head of 24
//! bytes, followed by pieces of entries. A large entry may be split over several replies.
//!
//! ```text
//! request   0  u64  index    the first entry to read
//!           8  u64  offset   where to begin in that entry's payload, normally 0
//! reply     0  u64  next     the index for the next request
//!           8  u64  offset   the offset for the next request
//!          16  u64  applied  the last entry that the replica has applied
//! piece     0  u64  index
//!           8  u64  term
//!          16  u32  bytes    the length of the complete payload
//!          20  u32  crc      CRC-32 of the complete payload
//!          24  u32  from     the offset of this piece in the payload
//!          28  u32  here     the length of this piece
//!          32  48 B          the entry's head
//!          80                the bytes of the piece
//! ```
//!
//! A reply without a piece means that the entries before `next` are no longer kept, or that `next`
//! does not exist yet. A request for the rest of an entry that this replica has not applied is
//! answered with "unavailable", because a replica that is further ahead must have sent its
//! beginning.

use crate::group::entry::HEAD_BYTES;
pub use crate::operations::ENTRIES;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The position in a group's archived log at which a read begins or continues.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct Cursor {
    /// The index of the entry.
    pub index: U64,
    /// The byte offset in the entry's payload.
    pub offset: U64,
}

/// The head of a reply to a read of the archived log.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct AnswerHead {
    /// The position at which the next request should continue.
    pub next: Cursor,
    /// The index of the last entry that the replica has applied.
    pub applied: U64,
}

/// The head that precedes each piece of an entry in a reply.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct PieceHead {
    /// The index of the entry.
    pub index: U64,
    /// The term of the entry.
    pub term: U64,
    /// The length of the entry's complete payload in bytes.
    pub bytes: U32,
    /// The CRC-32 of the entry's complete payload.
    pub crc: U32,
    /// The byte offset of this piece in the payload.
    pub from: U32,
    /// The length of this piece in bytes.
    pub here: U32,
    /// The entry's head.
    pub head: [u8; HEAD_BYTES],
}

const _: () = assert!(size_of::<Cursor>() == 16 && size_of::<AnswerHead>() == 24);
const _: () = assert!(size_of::<PieceHead>() == 80, "as drawn");

/// The head and the bytes of one piece of an entry in a reply.
pub type Piece<'a> = (PieceHead, &'a [u8]);

/// Parses the reply to a read of the archived log into its head and its pieces. Returns `None` if
/// it is malformed.
#[must_use]
pub fn parse(body: &[u8]) -> Option<(AnswerHead, Vec<Piece<'_>>)> {
    let (head, mut rest) = AnswerHead::read_from_prefix(body).ok()?;
    let mut pieces = Vec::new();
    while !rest.is_empty() {
        let (piece, behind) = PieceHead::read_from_prefix(rest).ok()?;
        let here = piece.here.get() as usize;
        let end = u64::from(piece.from.get()) + here as u64;
        if end > u64::from(piece.bytes.get()) {
            return None;
        }
        pieces.push((piece, behind.get(..here)?));
        rest = &behind[here..];
    }
    Some((head, pieces))
}
