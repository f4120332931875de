//! The frame, which is the unit of Quorate's wire protocol.
//!
//! A frame has a fixed *header*, a small *head* with the fields of the message, and a possibly
//! large *bulk* with the payload. Each of the three has its own checksum.
//!
//! ```text
//! header (64) | head | zeros to 16 | bulk | zeros to 16
//! ```
//!
//! - All numbers are little-endian. The layout of the header never changes, and its `version` field determines the
//!   encoding of the head.
//! - The header's checksum covers the lengths, so a corrupt length is detected before memory is
//!   allocated for it.
//! - The encoding is canonical: every accepted uncompressed frame encodes to the same bytes again.
//! - HELLO, WELCOME and GOODBYE can be read by any cluster and version, so that a mismatch can be
//!   reported.

use thiserror::Error;
use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::checksum::crc;
use crate::limits::{ALIGNMENT, FrameLimits, HEADER_BYTES};

/// The first four bytes of every frame.
pub const MAGIC: [u8; 4] = *b"QRM\x01";
/// The oldest supported version of the protocol.
pub(crate) const VERSION_MIN: u16 = 1;
/// The newest supported version of the protocol.
pub const VERSION_MAX: u16 = 1;
/// The version that HELLO, WELCOME and GOODBYE are always written in.
pub(crate) const VERSION_HANDSHAKE: u16 = 1;

/// The frame types, as the values of the `kind` byte in the header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {}

impl Kind {
    /// The first frame of the side that connects; see `handshake`.
    pub const HELLO: u8 = 1;
    /// The first frame of the side that accepts; see `handshake`.
    pub const WELCOME: u8 = 2;
    /// The messages of all groups from one core to its peer; see `envelope`.
    pub const ENVELOPE: u8 = 3;
    /// A client's request for an operation; see `request`.
    pub const REQUEST: u8 = 4;
    /// The answer to a REQUEST; see `request`.
    pub const REPLY: u8 = 5;
    /// A request for information about the node itself; see `inspect`.
    pub const INSPECT: u8 = 6;
    /// The answer to an INSPECT; see `inspect`.
    pub const REPORT: u8 = 7;
    /// The reason why the sender is about to close the connection; see `refusal`.
    pub const GOODBYE: u8 = 8;
    /// A peer's request for a byte range of a file; see `fetch`.
    pub const FETCH: u8 = 9;
    /// The answer to a FETCH; see `fetch`.
    pub const PART: u8 = 10;

    /// Returns whether `kind` is a handshake frame, which is parsed even if its header names another cluster.
    pub(crate) const fn is_handshake(kind: u8) -> bool {
        matches!(kind, Kind::HELLO | Kind::WELCOME | Kind::GOODBYE)
    }
}

/// The compression of a frame's bulk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum Codec {
    /// The bulk is not compressed.
    #[default]
    None = 0,
    /// One LZ4 block. Used only where it is smaller than the raw bytes.
    Lz4 = 1,
}

impl TryFrom<u8> for Codec {
    type Error = FrameError;

    fn try_from(byte: u8) -> Result<Codec, FrameError> {
        match byte {
            0 => Ok(Codec::None),
            1 => Ok(Codec::Lz4),
            other => Err(FrameError::UnknownCodec(other)),
        }
    }
}

/// The reason why received bytes are not a valid frame. The rest of the stream is unreadable after
/// any of these errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum FrameError {
    /// The magic is missing: the other end uses another protocol.
    #[error("the bytes are not a frame of Quorate's protocol")]
    NotAFrame,
    /// The header's checksum does not match, so the header was corrupted in transit.
    #[error("checksum of the header does not match")]
    HeaderChecksum,
    /// The frame has a protocol version that is not supported.
    #[error("unknown protocol version {0}")]
    UnknownVersion(u16),
    /// The frame has a kind that this version does not know.
    #[error("unknown frame kind {0}")]
    UnknownKind(u8),
    /// The frame has flags that this version does not know.
    #[error("unknown frame flags {0:#04x}")]
    UnknownFlags(u8),
    /// The frame uses a compression that this version does not know.
    #[error("unknown compression codec {0}")]
    UnknownCodec(u8),
    /// The header's reserved bytes are not zero.
    #[error("reserved bytes are not zero")]
    Reserved,
    /// The head's length exceeds this connection's limit.
    #[error("the frame's head has {0} bytes, which is over the limit")]
    HeadTooLong(u32),
    /// The bulk's length exceeds this connection's limit.
    #[error("the frame's payload has {0} bytes, which is over the limit")]
    BulkTooLong(u32),
    /// The bulk's compressed and uncompressed lengths are impossible for its codec.
    #[error("the payload's lengths are impossible for its compression codec")]
    CodecLengths,
    /// The frame belongs to another cluster.
    #[error("the frame belongs to another cluster, {0:#x}")]
    WrongCluster(u64),
    /// The head's checksum does not match, so the head was corrupted in transit.
    #[error("checksum of the head does not match")]
    HeadChecksum,
    /// The bulk's checksum does not match, so the bulk was corrupted in transit or at the sender.
    #[error("checksum of the payload does not match")]
    BulkChecksum,
    /// The padding after the head or the bulk is not zero.
    #[error("padding is not zero")]
    Padding,
    /// The compressed bulk does not decompress to the length that the header gives.
    #[error("the payload does not decompress to the length in its header")]
    Unpack,
}

impl FrameError {
    /// The length of an array that is indexed by `FrameError::number`.
    pub(crate) const NUMBERS: usize = 16;

    /// The name of each error in counters and reports, indexed by its number. Number 0 is unused.
    pub const NAMES: [&str; FrameError::NUMBERS] = [
        "",
        "not_a_frame",
        "header_checksum",
        "unknown_version",
        "unknown_kind",
        "unknown_flags",
        "unknown_codec",
        "reserved",
        "head_too_long",
        "bulk_too_long",
        "codec_lengths",
        "wrong_cluster",
        "head_checksum",
        "bulk_checksum",
        "padding",
        "unpack",
    ];

    /// Returns the error's number, which GOODBYE frames and counters use. It is the error's
    /// position in the list in `docs/internals/formats-net.md`.
    pub const fn number(self) -> u16 {
        match self {
            FrameError::NotAFrame => 1,
            FrameError::HeaderChecksum => 2,
            FrameError::UnknownVersion(_) => 3,
            FrameError::UnknownKind(_) => 4,
            FrameError::UnknownFlags(_) => 5,
            FrameError::UnknownCodec(_) => 6,
            FrameError::Reserved => 7,
            FrameError::HeadTooLong(_) => 8,
            FrameError::BulkTooLong(_) => 9,
            FrameError::CodecLengths => 10,
            FrameError::WrongCluster(_) => 11,
            FrameError::HeadChecksum => 12,
            FrameError::BulkChecksum => 13,
            FrameError::Padding => 14,
            FrameError::Unpack => 15,
        }
    }
}

/// The error for a head that is not valid for its kind of frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the head is invalid for this kind of frame")]
pub struct BadHead;

/// A frame's header in decoded and validated form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// The protocol version in which the head is encoded.
    pub version: u16,
    /// The frame's type; see [`Kind`].
    pub kind: u8,
    /// The compression of the bulk.
    pub codec: Codec,
    /// The cluster the sender belongs to.
    pub cluster: u64,
    /// The length of the head in bytes, without padding.
    pub head_len: u32,
    /// The length of the bulk on the wire in bytes, without padding.
    pub bulk_len: u32,
    /// The length of the bulk after decompression, in bytes.
    pub raw_bulk_len: u32,
    /// The CRC-32 of the uncompressed bulk.
    pub bulk_crc: u32,
    /// The CRC-32 of the head.
    pub head_crc: u32,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct WireHeader {
    magic: [u8; 4],
    version: U16,
    kind: u8,
    flags: u8,
    codec: u8,
    reserved: [u8; 7],
    cluster: U64,
    head_len: U32,
    bulk_len: U32,
    raw_bulk_len: U32,
    reserved_too: [u8; 16],
    bulk_crc: U32,
    head_crc: U32,
    header_crc: U32,
}

const _: () = assert!(size_of::<WireHeader>() == HEADER_BYTES);
/// The offset of the header's checksum, which covers all bytes before it.
pub const HEADER_CRC_AT: usize = HEADER_BYTES - 4;

impl Header {
    /// Returns the header's wire encoding, including its checksum.
    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        let wire = WireHeader {
            magic: MAGIC,
            version: self.version.into(),
            kind: self.kind,
            flags: 0,
            codec: self.codec as u8,
            reserved: [0; 7],
            cluster: self.cluster.into(),
            head_len: self.head_len.into(),
            bulk_len: self.bulk_len.into(),
            raw_bulk_len: self.raw_bulk_len.into(),
            reserved_too: [0; 16],
            bulk_crc: self.bulk_crc.into(),
            head_crc: self.head_crc.into(),
            header_crc: U32::ZERO,
        };
        let mut bytes: [u8; HEADER_BYTES] = zerocopy::transmute!(wire);
        let header_crc = crc(&bytes[..HEADER_CRC_AT]);
        bytes[HEADER_CRC_AT..].copy_from_slice(&header_crc.to_le_bytes());
        bytes
    }

    /// Decodes a header, and performs every check that does not need the rest of the frame.
    pub fn decode(
        bytes: &[u8; HEADER_BYTES],
        limits: FrameLimits,
        cluster: u64,
    ) -> Result<Header, FrameError> {
        let wire: WireHeader = zerocopy::transmute!(*bytes);
        if wire.magic != MAGIC {
            return Err(FrameError::NotAFrame);
        }
        if wire.header_crc.get() != crc(&bytes[..HEADER_CRC_AT]) {
            return Err(FrameError::HeaderChecksum);
        }
        let version = wire.version.get();
        if !(VERSION_MIN..=VERSION_MAX).contains(&version) {
            return Err(FrameError::UnknownVersion(version));
        }
        if !(Kind::HELLO..=Kind::PART).contains(&wire.kind) {
            return Err(FrameError::UnknownKind(wire.kind));
        }
        if wire.flags != 0 {
            return Err(FrameError::UnknownFlags(wire.flags));
        }
        if wire.reserved != [0; 7] || wire.reserved_too != [0; 16] {
            return Err(FrameError::Reserved);
        }
        let header = Header {
            version,
            kind: wire.kind,
            codec: Codec::try_from(wire.codec)?,
            cluster: wire.cluster.get(),
            head_len: wire.head_len.get(),
            bulk_len: wire.bulk_len.get(),
            raw_bulk_len: wire.raw_bulk_len.get(),
            bulk_crc: wire.bulk_crc.get(),
            head_crc: wire.head_crc.get(),
        };
        header.check_lengths(limits)?;
        if header.cluster != cluster && !Kind::is_handshake(header.kind) {
            return Err(FrameError::WrongCluster(header.cluster));
        }
        Ok(header)
    }

    fn check_lengths(&self, limits: FrameLimits) -> Result<(), FrameError> {
        // LZ4 cannot compress by more than 255 to 1, so a header that claims more is invalid.
        const LZ4_RATIO_MAX: u64 = 255;
        if self.head_len as usize > limits.head_bytes_max {
            return Err(FrameError::HeadTooLong(self.head_len));
        }
        let longest = self.bulk_len.max(self.raw_bulk_len);
        if longest as usize > limits.bulk_bytes_max {
            return Err(FrameError::BulkTooLong(longest));
        }
        let lengths_fit = match self.codec {
            Codec::None => self.bulk_len == self.raw_bulk_len,
            Codec::Lz4 => {
                self.bulk_len < self.raw_bulk_len
                    && u64::from(self.raw_bulk_len) <= u64::from(self.bulk_len) * LZ4_RATIO_MAX
            }
        };
        if lengths_fit {
            Ok(())
        } else {
            Err(FrameError::CodecLengths)
        }
    }

    /// Returns the byte range of the head within the frame.
    pub fn head_range(&self) -> std::ops::Range<usize> {
        HEADER_BYTES..HEADER_BYTES + self.head_len as usize
    }

    /// Returns the byte range of the bulk within the frame, before decompression.
    pub fn bulk_range(&self) -> std::ops::Range<usize> {
        let start = HEADER_BYTES + padded(self.head_len as usize);
        start..start + self.bulk_len as usize
    }

    /// Returns the size of the entire frame on the wire, in bytes.
    pub fn frame_bytes(&self) -> usize {
        HEADER_BYTES + padded(self.head_len as usize) + padded(self.bulk_len as usize)
    }
}

/// Returns the length `bytes` rounded up to a multiple of `ALIGNMENT`, which includes the padding.
pub const fn padded(bytes: usize) -> usize {
    bytes.next_multiple_of(ALIGNMENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> Header {
        Header {
            version: 1,
            kind: Kind::REQUEST,
            codec: Codec::None,
            cluster: 7,
            head_len: 64,
            bulk_len: 128,
            raw_bulk_len: 128,
            bulk_crc: 0x1234_5678,
            head_crc: 0x9ABC_DEF0,
        }
    }

    fn decode(bytes: &[u8; 64]) -> Result<Header, FrameError> {
        Header::decode(bytes, FrameLimits::CLIENT, 7)
    }

    /// Returns a header with one byte changed and a matching checksum, as a faulty or malicious
    /// sender would write it.
    fn forged(at: usize, value: u8) -> [u8; 64] {
        let mut bytes = header().encode();
        bytes[at] = value;
        let sum = crc(&bytes[..HEADER_CRC_AT]);
        bytes[HEADER_CRC_AT..].copy_from_slice(&sum.to_le_bytes());
        bytes
    }

    #[test]
    fn round_trip() {
        assert_eq!(decode(&header().encode()), Ok(header()));
        assert_eq!(header().frame_bytes(), 256);
    }

    #[test]
    fn every_flipped_bit_is_found() {
        for bit in 0..HEADER_BYTES * 8 {
            let mut bytes = header().encode();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let expected = if bit < 32 {
                FrameError::NotAFrame
            } else {
                FrameError::HeaderChecksum
            };
            assert_eq!(decode(&bytes), Err(expected), "bit {bit}");
        }
    }

    #[test]
    fn every_lie_has_its_name() {
        let check = |bytes: [u8; 64], error| assert_eq!(decode(&bytes), Err(error));
        check(forged(4, 9), FrameError::UnknownVersion(9));
        check(forged(4, 0), FrameError::UnknownVersion(0));
        check(forged(6, 0), FrameError::UnknownKind(0));
        check(forged(6, 11), FrameError::UnknownKind(11));
        check(forged(7, 1), FrameError::UnknownFlags(1));
        check(forged(8, 2), FrameError::UnknownCodec(2));
        check(forged(9, 1), FrameError::Reserved);
        check(forged(51, 1), FrameError::Reserved);
        check(forged(16, 8), FrameError::WrongCluster(8));
        check(forged(27, 0x80), FrameError::HeadTooLong(0x8000_0040));
        check(forged(31, 0x80), FrameError::BulkTooLong(0x8000_0080));
        check(forged(35, 0x80), FrameError::BulkTooLong(0x8000_0080));
        check(forged(32, 0x81), FrameError::CodecLengths);
    }

    #[test]
    fn a_bomb_is_refused_by_its_header() {
        let compressed = |raw_bulk_len| Header {
            codec: Codec::Lz4,
            bulk_len: 100,
            raw_bulk_len,
            ..header()
        };
        let [bomb, grown, honest] = [25_501, 100, 25_500].map(compressed);
        assert_eq!(decode(&bomb.encode()), Err(FrameError::CodecLengths));
        assert_eq!(decode(&grown.encode()), Err(FrameError::CodecLengths));
        assert_eq!(decode(&honest.encode()), Ok(honest));
    }

    #[test]
    fn a_goodbye_crosses_clusters() {
        let goodbye = Header {
            kind: Kind::GOODBYE,
            cluster: 9,
            ..header()
        };
        assert_eq!(decode(&goodbye.encode()), Ok(goodbye));
    }
}
