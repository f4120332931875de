//! The FETCH and PART frames, with which one node reads a byte range of a file from another.
//!
//! This module defines their heads (the fixed fields). The requested bytes are the bulk (the payload)
//! of the PART frame.
//!
//! - The engine defines the kinds of files and their numbers.
//! - The requesting node limits the requests in flight. Each request is answered once, in any
//!   order.
//! - Decoding never panics, and every value has exactly one encoding.

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::frame::BadHead;

/// The size of a FETCH frame's head in bytes.
pub(crate) const FETCH_HEAD_BYTES: usize = 48;
/// The size of a PART frame's head in bytes.
pub(crate) const PART_HEAD_BYTES: usize = 48;

/// The head of a FETCH frame, which requests a byte range of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchHead {
    /// A request id, which the requesting node chooses and the reply repeats.
    pub id: u64,
    /// The group to which the file belongs.
    pub group: u64,
    /// The file's number among the files of its kind. `u64::MAX` requests the newest.
    pub number: u64,
    /// The offset in the file of the first requested byte.
    pub offset: u64,
    /// The number of bytes requested.
    pub bytes: u32,
    /// The kind of file, as defined by the engine.
    pub kind: u8,
}

/// The result of a FETCH request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum PartStatus {
    /// The bulk holds the requested part, or less at the end of the file.
    Ok = 0,
    /// The node does not have the file, or has deleted it.
    Missing = 1,
    /// The node is busy, so the request should be retried later.
    Busy = 2,
}

/// The head of a PART frame, which answers a FETCH.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartHead {
    /// The id of the FETCH that this frame answers.
    pub id: u64,
    /// The group to which the file belongs.
    pub group: u64,
    /// The file's actual number, even if the request was for the newest file.
    pub number: u64,
    /// The size of the entire file in bytes.
    pub total: u64,
    /// The result of the request.
    pub status: PartStatus,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct WireFetch {
    id: U64,
    group: U64,
    number: U64,
    offset: U64,
    bytes: U32,
    kind: u8,
    reserved: [u8; 11],
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct WirePart {
    id: U64,
    group: U64,
    number: U64,
    total: U64,
    status: u8,
    reserved: [u8; 15],
}

const _: () = assert!(size_of::<WireFetch>() == FETCH_HEAD_BYTES);
const _: () = assert!(size_of::<WirePart>() == PART_HEAD_BYTES);

impl FetchHead {
    /// Returns the head's wire encoding.
    pub fn encode(&self) -> [u8; FETCH_HEAD_BYTES] {
        zerocopy::transmute!(WireFetch {
            id: self.id.into(),
            group: self.group.into(),
            number: self.number.into(),
            offset: self.offset.into(),
            bytes: self.bytes.into(),
            kind: self.kind,
            reserved: [0; 11],
        })
    }

    /// Decodes the head of a FETCH frame.
    pub fn decode(head: &[u8]) -> Result<FetchHead, BadHead> {
        let wire = WireFetch::read_from_bytes(head).map_err(|_| BadHead)?;
        if wire.reserved != [0; 11] {
            return Err(BadHead);
        }
        Ok(FetchHead {
            id: wire.id.get(),
            group: wire.group.get(),
            number: wire.number.get(),
            offset: wire.offset.get(),
            bytes: wire.bytes.get(),
            kind: wire.kind,
        })
    }
}

impl PartHead {
    /// Returns the head's wire encoding.
    pub fn encode(&self) -> [u8; PART_HEAD_BYTES] {
        zerocopy::transmute!(WirePart {
            id: self.id.into(),
            group: self.group.into(),
            number: self.number.into(),
            total: self.total.into(),
            status: self.status as u8,
            reserved: [0; 15],
        })
    }

    /// Decodes the head of a PART frame.
    pub fn decode(head: &[u8]) -> Result<PartHead, BadHead> {
        let wire = WirePart::read_from_bytes(head).map_err(|_| BadHead)?;
        let status = match wire.status {
            0 => PartStatus::Ok,
            1 => PartStatus::Missing,
            2 => PartStatus::Busy,
            _ => return Err(BadHead),
        };
        if wire.reserved != [0; 15] {
            return Err(BadHead);
        }
        Ok(PartHead {
            id: wire.id.get(),
            group: wire.group.get(),
            number: wire.number.get(),
            total: wire.total.get(),
            status,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heads_round_trip_and_refuse_what_is_out_of_place() {
        let fetch = FetchHead {
            id: 1,
            group: 2,
            number: u64::MAX,
            offset: 4,
            bytes: 5,
            kind: 6,
        };
        let bytes = fetch.encode();
        assert_eq!(FetchHead::decode(&bytes), Ok(fetch));
        assert_eq!(FetchHead::decode(&bytes[1..]), Err(BadHead));
        for at in 37..FETCH_HEAD_BYTES {
            let mut bad = bytes;
            bad[at] = 1;
            assert_eq!(FetchHead::decode(&bad), Err(BadHead), "byte {at}");
        }
        for status in [PartStatus::Ok, PartStatus::Missing, PartStatus::Busy] {
            let part = PartHead {
                id: 1,
                group: 2,
                number: 3,
                total: 4,
                status,
            };
            let bytes = part.encode();
            assert_eq!(PartHead::decode(&bytes), Ok(part));
            for (at, value) in (33..PART_HEAD_BYTES).map(|at| (at, 1)).chain([(32, 3)]) {
                let mut bad = bytes;
                bad[at] = value;
                assert_eq!(PartHead::decode(&bad), Err(BadHead), "byte {at}");
            }
        }
    }
}
