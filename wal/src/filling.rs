//! The block that is being filled: records are copied into it once, and the same buffer is then
//! written to disk.
//!
//! This is on the hot path and allocates nothing.

use zerocopy::IntoBytes;

use crate::block::buffer::Buffer;
use crate::block::chain::Chain;
use crate::block::tally::Tally;
use crate::block::{BLOCK_HEADER_BYTES, BLOCK_MAGIC, BLOCK_VERSION, BlockHeader};
use crate::cipher::log::LogCipher;
use crate::device::ALIGNMENT;
use crate::identity::Seeds;
use crate::index::Position;
use crate::limits::BLOCK_FILL_BYTES;
use crate::record::{self, Record};
use crate::segment::{SEGMENT_HEADER_BYTES, SegmentHeader};

/// The location of a block on disk, with the checksum seeds that apply there.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BlockLocation {
    pub(crate) slot: u32,
    pub(crate) segment: u64,
    pub(crate) offset: u32,
    pub(crate) seeds: Seeds,
}

/// The state of the log that is written into a block's header when the block's write starts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogState {
    pub(crate) birth: u64,
    pub(crate) incarnation: u32,
    pub(crate) origin: u64,
    pub(crate) sequence: u64,
    pub(crate) durable: u64,
    pub(crate) live: u64,
    pub(crate) previous_crc: u32,
}

/// An open block to which records can be added.
pub(crate) struct Filling {
    buffer: Buffer,
    /// The segment header, if this is the first block of its segment.
    prefix: Option<SegmentHeader>,
    pub(crate) location: BlockLocation,
    /// The offset of the block in the buffer. It is zero unless a segment header precedes the block.
    base: usize,
    cursor: usize,
    limit: usize,
    /// The buffer offset up to which the block is normally filled. A single large record may go
    /// beyond it, up to `limit`.
    goal: usize,
    first_lsn: u64,
    pub(crate) records: u32,
    /// The counts of metadata records and of superseding entries in all earlier blocks.
    before: Tally,
    chain: Chain,
}

/// A closed block that waits to be written.
#[derive(Debug)]
pub(crate) struct Closed {
    buffer: Option<Buffer>,
    pub(crate) slot: u32,
    /// Offset of the write in the file.
    pub(crate) offset: u64,
    /// The length of the write in bytes.
    pub(crate) bytes: usize,
    pub(crate) records: u32,
    pub(crate) first_lsn: u64,
    /// The counts of metadata records and of superseding entries, up to the end of this block.
    pub(crate) upto: Tally,
    prefix: Option<SegmentHeader>,
    header: BlockHeader,
    seeds: Seeds,
}

impl Filling {
    /// Starts a block of at most `room` bytes at `location`. `prefix` is the segment header if this is
    /// the first block of its segment.
    pub(crate) fn new(
        buffer: Buffer,
        location: BlockLocation,
        prefix: Option<SegmentHeader>,
        room: usize,
        first_lsn: u64,
        before: Tally,
    ) -> Self {
        let base = if prefix.is_some() {
            SEGMENT_HEADER_BYTES
        } else {
            0
        };
        let limit = buffer.len().min(base + room);
        let cursor = base + BLOCK_HEADER_BYTES;
        Self {
            buffer,
            prefix,
            location,
            base,
            cursor,
            limit,
            goal: limit.min(base + BLOCK_FILL_BYTES),
            first_lsn,
            records: 0,
            before,
            chain: Chain::new(),
        }
    }

    /// Returns whether a record of this size still fits.
    pub(crate) const fn fits(&self, bytes: usize) -> bool {
        let limit = if self.records == 0 {
            self.limit
        } else {
            self.goal
        };
        self.cursor + bytes <= limit
    }

    /// Lets the block grow beyond its normal size, up to its limit, so that the next records stay
    /// in one block.
    pub(crate) const fn keep_together(&mut self) {
        self.goal = self.limit;
    }

    /// Returns whether the next record will be the first of its segment.
    pub(crate) const fn begins_segment(&self) -> bool {
        self.prefix.is_some() && self.records == 0
    }

    /// Copies a record into the block and returns its position.
    ///
    /// It is inlined to avoid a store-forwarding stall. Without inlining, the returned `Position` would be stored to
    /// memory in three parts and loaded in two. That load would wait until the copied payload has left the processor's
    /// store buffer.
    #[inline(always)]
    pub(crate) fn push(
        &mut self,
        record: &Record<'_>,
        flags: u8,
        cipher: &mut LogCipher,
    ) -> Position {
        let bytes =
            record::record_bytes(record.head.len(), record.payload.len()) + cipher.overhead();
        assert!(self.fits(bytes), "the caller asked before");
        let offset = self.location.offset + (self.cursor - self.base) as u32;
        let into = &mut self.buffer[self.cursor..self.cursor + bytes];
        let crc = match cipher.writing(self.location.segment) {
            None => record::encode(record, flags, self.location.seeds, offset, into),
            Some(key) => key.encode(record, flags, self.location.seeds, offset, into),
        };
        self.chain.add(crc);
        self.cursor += bytes;
        self.records += 1;
        Position {
            segment: self.location.segment as u32,
            offset,
            bytes: bytes as u32,
        }
    }

    /// Closes the block, and returns it with the location of the next block. `upto` counts all
    /// records up to the end of this block.
    pub(crate) fn close(mut self, upto: Tally) -> (Closed, BlockLocation) {
        let end = self.cursor.next_multiple_of(ALIGNMENT);
        self.buffer[self.cursor..end].fill(0);
        let own = upto.since(self.before);
        let header = BlockHeader {
            magic: BLOCK_MAGIC,
            header_crc: 0.into(),
            birth: 0.into(),
            segment: self.location.segment.into(),
            incarnation: 0.into(),
            offset: self.location.offset.into(),
            sequence: 0.into(),
            first_lsn: self.first_lsn.into(),
            durable: 0.into(),
            live: 0.into(),
            origin: 0.into(),
            body_bytes: ((self.cursor - self.base - BLOCK_HEADER_BYTES) as u32).into(),
            records: self.records.into(),
            records_crc: self.chain.finalize().into(),
            previous_crc: 0.into(),
            version: BLOCK_VERSION.into(),
            metas_before: self.before.metas.into(),
            turns_before: self.before.turns.into(),
            metas: u8::try_from(own.metas).unwrap_or(u8::MAX),
            turns: u8::try_from(own.turns).unwrap_or(u8::MAX),
        };
        let block_bytes = (end - self.base) as u32;
        let closed = Closed {
            buffer: Some(self.buffer),
            slot: self.location.slot,
            offset: u64::from(self.location.offset) - self.base as u64,
            bytes: end,
            records: self.records,
            first_lsn: self.first_lsn,
            upto,
            prefix: self.prefix,
            header,
            seeds: self.location.seeds,
        };
        (
            closed,
            BlockLocation {
                offset: self.location.offset + block_bytes,
                ..self.location
            },
        )
    }
}

impl Closed {
    /// Writes the headers into the buffer with the log's latest state, just before the write
    /// starts. Returns the block's `header_crc`.
    pub(crate) fn sign(&mut self, facts: &LogState) -> u32 {
        let mut base = 0;
        if let Some(mut prefix) = self.prefix {
            prefix.first_block = facts.sequence.into();
            prefix.durable = facts.durable.into();
            prefix.live = facts.live.into();
            prefix.previous_crc = facts.previous_crc.into();
            prefix.encode(self.buffer.as_mut().expect("signed before it leaves"));
            base = SEGMENT_HEADER_BYTES;
        }
        let header = &mut self.header;
        header.birth = facts.birth.into();
        header.incarnation = facts.incarnation.into();
        header.origin = facts.origin.into();
        header.sequence = facts.sequence.into();
        header.durable = facts.durable.into();
        header.live = facts.live.into();
        header.previous_crc = facts.previous_crc.into();
        header.sign(self.seeds);
        let buffer = self.buffer.as_mut().expect("signed before it leaves");
        buffer[base..base + BLOCK_HEADER_BYTES].copy_from_slice(header.as_bytes());
        header.header_crc.get()
    }

    /// Takes the buffer out, so that it can be passed to the device.
    pub(crate) fn take_buffer(&mut self) -> Buffer {
        self.buffer.take().expect("a block is written once")
    }

    /// Puts the buffer back after the device has refused the write.
    pub(crate) fn put_buffer(&mut self, buffer: Buffer) {
        self.buffer = Some(buffer);
    }

    /// Returns the segment and offset at which the block ends.
    pub(crate) fn end(&self) -> (u64, u32) {
        (
            self.header.segment.get(),
            (self.offset + self.bytes as u64) as u32,
        )
    }

    /// Returns the LSN of the block's last record. For an empty block, that is the last LSN before
    /// it.
    pub(crate) fn last_lsn(&self) -> u64 {
        self.first_lsn + u64::from(self.records) - 1
    }
}
