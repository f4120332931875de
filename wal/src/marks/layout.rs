//! The layout of the watermark file.
//!
//! | bytes | content |
//! |---|---|
//! | 0..64 | "QMRK", u32 version 1, and the file's inode number and creation time |
//! | 64..192 | two copies of the log's watermark, which are written alternately |
//! | 4096..12288 | 128 watermarks of 64 bytes, with what other nodes reported about their logs |
//! | 12288.. | one watermark of 64 bytes for each group |
//! | after these | the reports beyond the first 128, with their checksums inverted |

use zerocopy::little_endian::{U16, U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

pub(super) const WATERMARK_BYTES: usize = 64;
pub(super) const LOG_AT: usize = 64;
pub(super) const PEERS_AT: usize = 4096;
pub(super) const GROUPS_AT: usize = 12_288;
/// The number of peer watermarks that fit before the groups' watermarks in the file. A peer watermark holds what
/// another node reported about its log.
pub(crate) const PEER_MARKS_MAX: usize = (GROUPS_AT - PEERS_AT) / WATERMARK_BYTES;
pub(super) const MAGIC: [u8; 8] = *b"QMRK\x01\0\0\0";

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub(super) struct WireLog {
    pub(super) crc: U32,
    pub(super) incarnation: U32,
    pub(super) birth: U64,
    pub(super) epoch: U128,
    pub(super) block: U64,
    pub(super) next_lsn: U64,
    pub(super) metas: U16,
    pub(super) turns: U16,
    pub(super) settled: u8,
    pub(super) reserved: [u8; 11],
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub(super) struct WireGroup {
    pub(super) crc: U32,
    pub(super) vote: U32,
    pub(super) group: U64,
    pub(super) term: U64,
    pub(super) last_term: U64,
    pub(super) last_index: U64,
    pub(super) base: U64,
    pub(super) loss: U64,
    pub(super) birth: U64,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub(super) struct WirePeer {
    pub(super) crc: U32,
    pub(super) reserved: [u8; 4],
    pub(super) node: U64,
    pub(super) birth: U64,
    pub(super) lsn: U64,
    pub(super) reserved_too: [u8; 32],
}

const _: () = assert!(size_of::<WireLog>() == WATERMARK_BYTES);
const _: () = assert!(size_of::<WireGroup>() == WATERMARK_BYTES);
const _: () = assert!(size_of::<WirePeer>() == WATERMARK_BYTES);

/// Returns the checksum over a watermark's bytes after the checksum field. A watermark of all zeros
/// does not pass.
fn crc_of(watermark: &[u8]) -> u32 {
    crc32fast::hash(&watermark[4..])
}

pub(super) fn signed(mut bytes: [u8; WATERMARK_BYTES]) -> [u8; WATERMARK_BYTES] {
    let crc = crc_of(&bytes);
    bytes[..4].copy_from_slice(&crc.to_le_bytes());
    bytes
}

/// Inverts the checksum. Peer watermarks that are stored after the groups' watermarks have inverted checksums, so that
/// they cannot be mistaken for a group's watermark.
pub(super) fn inverted(mut bytes: [u8; WATERMARK_BYTES]) -> [u8; WATERMARK_BYTES] {
    bytes[..4].iter_mut().for_each(|byte| *byte = !*byte);
    bytes
}

pub(super) fn checked<T: FromBytes>(bytes: &[u8], at: usize) -> Option<T> {
    let watermark = bytes.get(at..at + WATERMARK_BYTES)?;
    let is_sound = watermark[..4] == crc_of(watermark).to_le_bytes();
    T::read_from_bytes(watermark).ok().filter(|_| is_sound)
}
