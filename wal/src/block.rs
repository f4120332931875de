//! The format of a block, which holds a header and the records of one durable write.
//!
//! ```text
//!  0  u32 magic "QBLK"     32  u64 sequence       72  u32 body_bytes
//!  4  u32 header_crc       40  u64 first_lsn      76  u32 records
//!  8  u64 birth            48  u64 durable        80  u32 records_crc
//! 16  u64 segment          56  u64 live           84  u32 previous_crc
//! 24  u32 incarnation      64  u64 origin         88  u16 version        90  u16 metas_before
//! 28  u32 offset                                  92  u16 turns_before   94  u8 metas   95  u8 turns
//! 96  records, each 8-byte aligned; then zeros up to a multiple of 4,096
//! ```
//!
//! - `header_crc` covers bytes 8..96. It is seeded with the log's identity and creation time (`birth`),
//!   the segment, the incarnation and the offset. Each opening of the log starts a new *incarnation*.
//! - `records_crc` is the CRC-32 over the `header_crc` words of the records in order, so a missing
//!   record is detected.
//! - `previous_crc` is the `header_crc` of the previous block, so the blocks form a chain.
//! - `durable` is the sequence number up to which all blocks were durable when this block was
//!   written.
//! - `live` is the oldest segment that was still needed.
//! - `origin` is the sequence number of this incarnation's first block. A block of an older incarnation is valid only
//!   if its sequence number is lower.
//! - `metas` counts the block's metadata records. `turns` counts the block's entries that superseded other entries or
//!   *restarted* their group. A restart drops all of the group's earlier entries. Both counts saturate at 255.
//! - `metas_before` and `turns_before` are the same counts for all earlier blocks, modulo 65,536. If a block is lost,
//!   the counts in the next block show which kinds of records the lost block held. Version 1 has zeros in all four
//!   counts.

pub mod buffer;
pub(crate) mod chain;
pub(crate) mod tally;

use crc32fast::Hasher;
use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::block::{chain::Chain, tally::Tally};
use crate::device::ALIGNMENT;
use crate::identity::{Life, Seeds};
use crate::record::{self, Found};
#[cfg(feature = "testing")]
use crate::segment;

pub(crate) const BLOCK_HEADER_BYTES: usize = 96;

pub(crate) const BLOCK_MAGIC: [u8; 4] = *b"QBLK";

/// The block format that this version writes, and the newest that it reads.
pub(crate) const BLOCK_VERSION: u16 = 2;

/// The first version of the block format, whose header does not count the records by kind.
const BLOCK_VERSION_UNCOUNTED: u16 = 1;

/// The offset of the first byte that `header_crc` covers.
const COVERED_FROM: usize = 8;

/// The header of a block on disk.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub(crate) struct BlockHeader {
    pub(crate) magic: [u8; 4],
    pub(crate) header_crc: U32,
    pub(crate) birth: U64,
    pub(crate) segment: U64,
    pub(crate) incarnation: U32,
    pub(crate) offset: U32,
    pub(crate) sequence: U64,
    pub(crate) first_lsn: U64,
    pub(crate) durable: U64,
    pub(crate) live: U64,
    pub(crate) origin: U64,
    pub(crate) body_bytes: U32,
    pub(crate) records: U32,
    pub(crate) records_crc: U32,
    pub(crate) previous_crc: U32,
    pub(crate) version: U16,
    pub(crate) metas_before: U16,
    pub(crate) turns_before: U16,
    pub(crate) metas: u8,
    pub(crate) turns: u8,
}

const _: () = assert!(
    size_of::<BlockHeader>() == BLOCK_HEADER_BYTES,
    "the format is 96 bytes"
);

impl BlockHeader {
    /// Returns the size of the block on disk in bytes, padding included.
    pub(crate) fn block_bytes(&self) -> usize {
        (BLOCK_HEADER_BYTES + self.body_bytes.get() as usize).next_multiple_of(ALIGNMENT)
    }

    pub(crate) fn next_sequence(&self) -> u64 {
        self.sequence.get().saturating_add(1)
    }

    /// Returns the LSN that follows this block's last record.
    pub(crate) fn next_lsn(&self) -> u64 {
        self.first_lsn
            .get()
            .saturating_add(u64::from(self.records.get()))
    }

    /// Returns the counts, by kind, of the records in all earlier blocks. The first format has no
    /// counts.
    pub(crate) fn before(&self) -> Option<Tally> {
        (self.version.get() != BLOCK_VERSION_UNCOUNTED).then_some(Tally {
            metas: self.metas_before.get(),
            turns: self.turns_before.get(),
        })
    }

    /// Returns the counts, by kind, of this block's records. Returns `None` if the header has no counts or the counts
    /// are saturated.
    pub(crate) fn own(&self) -> Option<Tally> {
        let counts = self.version.get() != BLOCK_VERSION_UNCOUNTED
            && self.metas < u8::MAX
            && self.turns < u8::MAX;
        counts.then_some(Tally {
            metas: u16::from(self.metas),
            turns: u16::from(self.turns),
        })
    }

    /// Computes and stores `header_crc`.
    pub(crate) fn sign(&mut self, seeds: Seeds) {
        self.header_crc = self.crc(seeds).into();
    }

    fn crc(&self, seeds: Seeds) -> u32 {
        let mut hasher = Hasher::new_with_initial(seeds.block(self.offset.get()));
        hasher.update(&self.as_bytes()[COVERED_FROM..]);
        hasher.finalize()
    }

    pub(crate) fn seeds(&self, life: &Life) -> Seeds {
        life.seeds(self.segment.get(), self.incarnation.get())
    }
}

/// Parses the block header at the start of `from`, which was read at `offset` of a segment. `room`
/// is the number of bytes left in the segment. Returns `None` unless the header is valid for this
/// log and this offset.
pub(crate) fn decode_header(
    from: &[u8],
    life: &Life,
    offset: u32,
    room: usize,
) -> Option<BlockHeader> {
    let (header, _) = BlockHeader::ref_from_prefix(from).ok()?;
    if header.magic != BLOCK_MAGIC
        || header.offset.get() != offset
        || header.birth.get() != life.birth
    {
        return None;
    }
    let is_known = (BLOCK_VERSION_UNCOUNTED..=BLOCK_VERSION).contains(&header.version.get());
    if !is_known || header.crc(header.seeds(life)) != header.header_crc.get() {
        return None;
    }
    let fits = BLOCK_HEADER_BYTES as u64 + u64::from(header.body_bytes.get()) <= room as u64;
    fits.then_some(*header)
}

/// Acts as [`decode_header`] when the log's creation time is unknown. The creation time is taken from the header
/// itself.
pub(crate) fn decode_header_unborn(
    from: &[u8],
    life: &Life,
    offset: u32,
    room: usize,
) -> Option<BlockHeader> {
    let (header, _) = BlockHeader::ref_from_prefix(from).ok()?;
    let life = Life {
        birth: header.birth.get(),
        ..*life
    };
    decode_header(from, &life, offset, room)
}

/// An iterator over the records of a block. It stops at the first record with an invalid header.
pub(crate) struct Records<'a> {
    body: &'a [u8],
    seeds: Seeds,
    offset: u32,
    left: u32,
    chain: Chain,
    /// True if the caller has just verified all checksums, so that they are not checked again.
    trusted: bool,
}

/// The outcome of iterating over a block's records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Walked {
    /// The number of records that the iteration did not reach because of a damaged header.
    pub(crate) lost: u32,
    /// True if all record headers are present and match the block's `records_crc`.
    pub(crate) whole: bool,
    /// The offset in the segment at which the last readable record ends.
    pub(crate) offset: u32,
}

impl<'a> Records<'a> {
    /// Creates an iterator over the records of `block`, which must start with `header` and contain
    /// the complete body.
    pub(crate) fn new(header: &BlockHeader, seeds: Seeds, block: &'a [u8]) -> Self {
        let end = (BLOCK_HEADER_BYTES + header.body_bytes.get() as usize).min(block.len());
        Self {
            body: &block[BLOCK_HEADER_BYTES..end],
            seeds,
            offset: header.offset.get() + BLOCK_HEADER_BYTES as u32,
            left: header.records.get(),
            chain: Chain::new(),
            trusted: false,
        }
    }

    /// Creates an iterator that skips the checksums, for a block that was just found intact.
    pub(crate) fn trusting(header: &BlockHeader, seeds: Seeds, block: &'a [u8]) -> Self {
        Self {
            trusted: true,
            ..Self::new(header, seeds, block)
        }
    }

    /// Resumes an iteration that stopped at a damaged record header. It searches for the next run
    /// of valid records that reaches the end of the block. Returns the number of records skipped,
    /// or `None` if there is no such run.
    pub(crate) fn resume(&mut self) -> Option<u32> {
        if self.left == 0 {
            return None;
        }
        for skipped in (8..self.body.len()).step_by(8) {
            let behind = Self {
                body: &self.body[skipped..],
                seeds: self.seeds,
                offset: self.offset + skipped as u32,
                left: self.left,
                chain: self.chain.clone(),
                trusted: false,
            };
            if let Some(lost) = behind.lost_if_whole() {
                self.body = &self.body[skipped..];
                self.offset += skipped as u32;
                self.left -= lost;
                return Some(lost);
            }
        }
        None
    }

    /// Checks that valid records lead from the current offset to the end of the block. If they do,
    /// returns how many of the expected records are missing.
    fn lost_if_whole(mut self) -> Option<u32> {
        let left = self.left;
        let found = self.by_ref().count() as u32;
        let is_end = self.body.len() < ALIGNMENT && self.body.iter().all(|&byte| byte == 0);
        (found > 0 && is_end).then(|| left - found)
    }

    /// Skips a record of this many bytes.
    fn pass(&mut self, bytes: u32) {
        self.body = &self.body[bytes as usize..];
        self.offset += bytes;
        self.left -= 1;
    }

    /// Returns the number of records that the iteration has not reached.
    pub(crate) const fn left(&self) -> u32 {
        self.left
    }

    /// Returns the offset of the next record in the segment.
    pub(crate) const fn offset(&self) -> u32 {
        self.offset
    }

    /// Returns the outcome of an iteration that has ended.
    pub(crate) fn walked(self, header: &BlockHeader) -> Walked {
        let is_end = self.left == 0 && self.body.is_empty();
        let whole = is_end && self.chain.finalize() == header.records_crc.get();
        Walked {
            lost: self.left,
            whole,
            offset: self.offset,
        }
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Found<'a>;

    fn next(&mut self) -> Option<Found<'a>> {
        if self.left == 0 {
            return None;
        }
        let found = if self.trusted {
            record::decode_trusting(self.body, self.offset)?
        } else {
            let found = record::decode(self.body, self.seeds, self.offset)?;
            self.chain.add(found.header_crc);
            found
        };
        self.pass(found.bytes);
        Some(found)
    }
}

/// Returns whether all records of the block are present, with valid headers and payloads.
pub(crate) fn is_intact(header: &BlockHeader, seeds: Seeds, block: &[u8]) -> bool {
    let mut records = Records::new(header, seeds, block);
    while records.left > 0 {
        match record::prove(records.body, seeds, records.offset) {
            Some(proof) if proof.intact => {
                records.chain.add(proof.header_crc);
                records.pass(proof.bytes);
            }
            _ => return false,
        }
    }
    records.walked(header).whole
}

/// Parses arbitrary bytes as a segment header, a record and a block. This is the entry point for
/// fuzzing. Returns the number of intact records in the block.
///
/// # Panics
/// Panics only if it finds a bug, such as a valid header that does not encode to the bytes from
/// which it was parsed.
#[cfg(feature = "testing")]
pub fn check(bytes: &[u8]) -> usize {
    let life = Life {
        identity: crate::identity::Identity {
            cluster: 0,
            node: 0,
            log: 0,
        },
        birth: 0,
    };
    if let segment::Read::Header(header) = segment::decode_header(bytes) {
        let mut page = vec![0; segment::SEGMENT_HEADER_BYTES];
        header.encode(&mut page);
        assert_eq!(
            page[..],
            bytes[..page.len()],
            "a header that passes is canonical"
        );
    }
    let _ = record::decode(bytes, Seeds::of(0), 0);
    let Ok((header, _)) = BlockHeader::ref_from_prefix(bytes) else {
        return 0;
    };
    // Skip the header's checksum, so that the fuzzer reaches the record parser. Limit the length
    // and the offset as a real segment does.
    let mut header = *header;
    header.offset &= u32::MAX >> 1;
    header.body_bytes = header.body_bytes.get().min(bytes.len() as u32).into();
    let mut records = Records::new(&header, header.seeds(&life), bytes);
    let intact = records.by_ref().filter(|found| found.intact).count();
    let walked = records.walked(&header);
    assert!(
        walked.offset >= header.offset.get(),
        "the walk goes forward"
    );
    let _ = decode_header_unborn(bytes, &life, 0, bytes.len());
    intact
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::Identity;

    fn life() -> Life {
        let identity = Identity {
            cluster: 1,
            node: 2,
            log: 3,
        };
        Life { identity, birth: 4 }
    }

    fn header(version: u16, metas: u8) -> BlockHeader {
        let mut header = BlockHeader::read_from_bytes(&[0; BLOCK_HEADER_BYTES])
            .expect("a header is made of numbers");
        header.magic = BLOCK_MAGIC;
        header.birth = life().birth.into();
        header.offset = 8192.into();
        header.version = version.into();
        (header.metas, header.turns) = (metas, 1);
        header.sign(header.seeds(&life()));
        header
    }

    #[test]
    fn the_first_format_is_read_and_counts_nothing() {
        let read = |version, metas| {
            let header = header(version, metas);
            decode_header(header.as_bytes(), &life(), 8192, ALIGNMENT)
        };
        let old = read(BLOCK_VERSION_UNCOUNTED, 0).expect("the first format is known");
        assert_eq!((old.before(), old.own()), (None, None));
        let own = Some(Tally { metas: 7, turns: 1 });
        assert_eq!(read(BLOCK_VERSION, 7).and_then(|new| new.own()), own);
        let full = read(BLOCK_VERSION, u8::MAX).expect("the format is known");
        assert_eq!((full.before(), full.own()), (Some(Tally::default()), None));
        assert_eq!(read(BLOCK_VERSION + 1, 0), None);
    }
}
