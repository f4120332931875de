//! The layout of a sealed segment, an immutable file with a contiguous range of one group's
//! entries.
//!
//! ```text
//! header      64 bytes
//! block 0 | block 1 | ...   56 bytes of header each, then the stored bytes, compressed or not
//! footer      serialised with rkyv: the index of blocks, terms and times, and the Merkle tree
//! envelope    64 bytes: the lengths of the footer and the file, and the footer's checksum
//! ```
//!
//! - The entries are encoded as one stream of uncompressed records, the *canonical bytes*. The
//!   stream is cut into blocks of limited size, and an entry may span several blocks. The work per
//!   block is therefore bounded, however large an entry is.
//! - Checksums cover both the stored and the canonical bytes of a block. They are seeded with the
//!   header's checksum and the block's number, so a block from another position or file fails them.
//! - The footer is parsed only after its length and checksum have been verified.
//! - The same entries and settings give the same blocks before compression. The compressed bytes
//!   depend on the version of the compressor.

use thiserror::Error;
use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::damage::{Damage, DamageKind, Part};
use crate::limits::{
    KEY_IDS_MAX, SEGMENT_BLOCK_BYTES, SEGMENT_BLOCK_BYTES_LEAST, SEGMENT_BLOCK_BYTES_MOST,
};

pub(crate) mod block;
pub(crate) mod columns;
pub(crate) mod entries;
pub(crate) mod footer;
pub(crate) mod merge;
pub(crate) mod open;
pub(crate) mod read;
pub(crate) mod record;
pub(crate) mod write;

/// The format that this version writes, and the newest that it reads.
pub(crate) const SEGMENT_VERSION: u32 = 1;

pub(crate) const SEGMENT_HEADER_BYTES: usize = 64;

/// The size in bytes of the envelope, the fixed trailer that follows the footer.
pub(crate) const SEGMENT_ENVELOPE_BYTES: usize = 64;

pub(crate) const HEADER_MAGIC: [u8; 8] = *b"QUORSEG\0";
pub(crate) const ENVELOPE_MAGIC: [u8; 8] = *b"QSEGFOOT";

/// The id of the footer's serialisation: rkyv 0.8, little-endian, unaligned, with 32-bit pointers.
const ARCHIVE_FORMAT: u8 = 1;

/// The compression method for blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Codec {
    /// No compression.
    Plain,
    /// LZ4, which is fast both to compress and to decompress.
    Lz4,
    /// Zstandard at a level from 1 to 19.
    Zstd(u8),
}

impl Codec {
    pub(crate) const fn code(self) -> (u8, u8) {
        match self {
            Self::Plain => (0, 0),
            Self::Lz4 => (1, 0),
            Self::Zstd(level) => (2, level),
        }
    }

    pub(crate) const fn from_code(code: u8, level: u8) -> Option<Self> {
        match (code, level) {
            (0, 0) => Some(Self::Plain),
            (1, 0) => Some(Self::Lz4),
            (2, 1..=19) => Some(Self::Zstd(level)),
            _ => None,
        }
    }
}

/// The cluster and group that a segment belongs to, and the settings of its layout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentSpec {
    /// The id of the cluster.
    pub cluster: u128,
    /// The group of the entries.
    pub group: u64,
    /// The compression method for blocks.
    pub codec: Codec,
    /// True if payloads that are arrays of 128-byte records are transposed into columns before
    /// compression.
    pub columns: bool,
    /// The maximum size of a block in bytes, before compression.
    pub block_bytes: u32,
    /// The ids of the keys with which the caller has encrypted the payloads. The segment only stores these ids, and
    /// does not use them.
    pub key_ids: Vec<u128>,
}

impl SegmentSpec {
    /// Returns the default settings: blocks of 64 KiB, columns, and Zstandard at level 1.
    #[must_use]
    pub const fn new(cluster: u128, group: u64) -> Self {
        Self {
            cluster,
            group,
            codec: Codec::Zstd(1),
            columns: true,
            block_bytes: SEGMENT_BLOCK_BYTES,
            key_ids: Vec::new(),
        }
    }

    fn check(&self) -> Result<(), SegmentError> {
        let (code, level) = self.codec.code();
        let sound = Codec::from_code(code, level).is_some()
            && (SEGMENT_BLOCK_BYTES_LEAST..=SEGMENT_BLOCK_BYTES_MOST).contains(&self.block_bytes)
            && self.key_ids.len() <= KEY_IDS_MAX;
        if sound {
            Ok(())
        } else {
            Err(SegmentError::Settings)
        }
    }
}

/// The reason why a segment could not be started or finished, or why an entry was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum SegmentError {
    /// A setting is out of its bounds.
    #[error(
        "invalid segment settings: use a zstd level from 1 to 19, blocks of 1 KiB to 1 MiB, and at most {KEY_IDS_MAX} keys"
    )]
    Settings,
    /// The entry does not have the next index. Entries must be consecutive.
    #[error("entry {found} is out of order: expected entry {expected}")]
    Order {
        /// The index that was expected.
        expected: u64,
        /// The index that was given.
        found: u64,
    },
    /// The entry's term is lower than that of the previous entry.
    #[error("entry {index} has term {found}, but the previous entry has the higher term {before}")]
    Term {
        /// The index of the entry.
        index: u64,
        /// The term of the previous entry.
        before: u64,
        /// The term of the entry.
        found: u64,
    },
    /// The entry's payload, or its head (the small opaque part next to the payload), exceeds its size limit.
    #[error("the head or payload of entry {index} is too large")]
    TooLarge {
        /// The index of the entry.
        index: u64,
    },
    /// The payload does not match its checksum. Read it again, or get it from a peer.
    #[error("the payload of entry {index} does not match its checksum")]
    Payload {
        /// The index of the entry.
        index: u64,
    },
    /// The segment has reached its limit of blocks or of terms. Finish it and start another.
    #[error("the segment is full")]
    Full,
    /// No entry was appended, but a segment must hold at least one.
    #[error("a segment must have at least one entry")]
    Empty,
}

/// The first 64 bytes of a segment.
#[derive(Debug, Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct Header {
    magic: [u8; 8],
    version: U32,
    prefix_crc: U32,
    cluster: U128,
    group: U64,
    first: U64,
    block_bytes: U32,
    codec: u8,
    level: u8,
    columns: u8,
    archive: u8,
    reserved: U32,
    /// The CRC-32 of the preceding 60 bytes. It seeds all later checksums in the file.
    header_crc: U32,
}

/// The trailer in the last 64 bytes of a segment, which locates and protects the footer.
#[derive(Debug, Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct Envelope {
    pub(crate) magic: [u8; 8],
    pub(crate) version: U32,
    pub(crate) footer_bytes: U32,
    pub(crate) file_bytes: U64,
    pub(crate) last: U64,
    pub(crate) blocks: U32,
    pub(crate) footer_crc: U32,
    pub(crate) reserved: [u8; 20],
    /// The CRC-32 of the envelope's preceding 60 bytes.
    pub(crate) envelope_crc: U32,
}

const _: () = assert!(size_of::<Header>() == SEGMENT_HEADER_BYTES, "as drawn");
const _: () = assert!(size_of::<Envelope>() == SEGMENT_ENVELOPE_BYTES, "as drawn");

/// Returns the CRC-32 of `bytes` with the initial value `seed`.
pub(crate) fn checksum(seed: u32, bytes: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(seed);
    hasher.update(bytes);
    hasher.finalize()
}

/// The header's checksum, from which the initial values of all other checksums in the file are
/// derived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Seed(u32);

impl Seed {
    #[cfg(feature = "testing")]
    pub(crate) const fn new(header_crc: u32) -> Self {
        Self(header_crc)
    }

    pub(crate) const fn block_header(self, block: u32) -> u32 {
        self.0 ^ block
    }

    pub(crate) const fn stored(self, block: u32) -> u32 {
        !self.0 ^ block
    }

    pub(crate) const fn decoded(self, block: u32) -> u32 {
        self.0.rotate_left(16) ^ block
    }

    pub(crate) const fn footer(self) -> u32 {
        self.0.rotate_left(8)
    }

    pub(crate) const fn envelope(self) -> u32 {
        self.0.rotate_left(24)
    }
}

impl Header {
    pub(crate) fn new(spec: &SegmentSpec, first: u64) -> Self {
        let (codec, level) = spec.codec.code();
        let mut header = Self {
            magic: HEADER_MAGIC,
            version: SEGMENT_VERSION.into(),
            prefix_crc: 0.into(),
            cluster: spec.cluster.into(),
            group: spec.group.into(),
            first: first.into(),
            block_bytes: spec.block_bytes.into(),
            codec,
            level,
            columns: u8::from(spec.columns),
            archive: ARCHIVE_FORMAT,
            reserved: 0.into(),
            header_crc: 0.into(),
        };
        header.prefix_crc = checksum(0, &header.as_bytes()[..12]).into();
        header.header_crc = checksum(0, &header.as_bytes()[..SEGMENT_HEADER_BYTES - 4]).into();
        header
    }

    pub(crate) fn seed(&self) -> Seed {
        Seed(self.header_crc.get())
    }

    pub(crate) const fn first(&self) -> u64 {
        self.first.get()
    }

    pub(crate) const fn group(&self) -> u64 {
        self.group.get()
    }

    /// Validates the header of a file, and returns the header and the segment's settings. The settings lack the key
    /// ids, which are in the footer.
    pub(crate) fn check(bytes: &[u8]) -> Result<(Self, SegmentSpec), Damage> {
        let damage = |kind| Damage {
            part: Part::Header,
            offset: 0,
            bytes: SEGMENT_HEADER_BYTES as u64,
            kind,
            group: None,
            first: None,
            last: None,
        };
        let (header, _) = Self::read_from_prefix(bytes).map_err(|_| {
            let expected = (SEGMENT_HEADER_BYTES + SEGMENT_ENVELOPE_BYTES) as u64;
            damage(DamageKind::Length {
                found: bytes.len() as u64,
                expected,
            })
        })?;
        // If the beginning is damaged, the magic number at the end still identifies the file as a segment.
        let end = bytes.len().saturating_sub(SEGMENT_ENVELOPE_BYTES);
        if header.magic != HEADER_MAGIC && !bytes[end..].starts_with(&ENVELOPE_MAGIC) {
            return Err(damage(DamageKind::Foreign));
        }
        if checksum(0, &bytes[..12]) != header.prefix_crc.get() {
            return Err(damage(DamageKind::Checksum));
        }
        if header.version.get() > SEGMENT_VERSION {
            return Err(damage(DamageKind::Newer {
                found: header.version.get(),
                supported: SEGMENT_VERSION,
            }));
        }
        if checksum(0, &bytes[..SEGMENT_HEADER_BYTES - 4]) != header.header_crc.get() {
            return Err(damage(DamageKind::Checksum));
        }
        let contradiction = || damage(DamageKind::Contradiction);
        let codec = Codec::from_code(header.codec, header.level).ok_or_else(contradiction)?;
        let spec = SegmentSpec {
            cluster: header.cluster.get(),
            group: header.group.get(),
            codec,
            columns: header.columns == 1,
            block_bytes: header.block_bytes.get(),
            key_ids: Vec::new(),
        };
        let sound = header.magic == HEADER_MAGIC
            && header.version.get() == SEGMENT_VERSION
            && header.archive == ARCHIVE_FORMAT
            && header.columns <= 1
            && spec.check().is_ok();
        if sound {
            Ok((header, spec))
        } else {
            Err(contradiction())
        }
    }
}

impl Envelope {
    pub(crate) fn new(seed: Seed, footer: &[u8], file_bytes: u64, last: u64, blocks: u32) -> Self {
        let mut envelope = Self {
            magic: ENVELOPE_MAGIC,
            version: SEGMENT_VERSION.into(),
            footer_bytes: (footer.len() as u32).into(),
            file_bytes: file_bytes.into(),
            last: last.into(),
            blocks: blocks.into(),
            footer_crc: checksum(seed.footer(), footer).into(),
            reserved: [0; 20],
            envelope_crc: 0.into(),
        };
        envelope.envelope_crc = envelope.crc(seed).into();
        envelope
    }

    pub(crate) fn crc(&self, seed: Seed) -> u32 {
        checksum(
            seed.envelope(),
            &self.as_bytes()[..SEGMENT_ENVELOPE_BYTES - 4],
        )
    }

    pub(crate) fn is_sound(&self) -> bool {
        self.magic == ENVELOPE_MAGIC && self.version.get() == SEGMENT_VERSION
    }
}
