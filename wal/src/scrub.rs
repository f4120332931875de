//! The scrubber, which rereads durable blocks at a limited rate, so that corruption is found while
//! peers can still repair it.
//!
//! - Each pass goes from the oldest segment to the last durable block, and then the next pass
//!   begins.
//! - A token bucket limits the bytes read.
//! - Damage is reported once per pass, with group and index if the record's header is readable.
//! - If an ordinary read of entries finds damage in a segment, the scrubber jumps to that segment.
//! - A block that does not fit into the scrubber's buffer is read into a temporary buffer.

use std::collections::VecDeque;

use foundation::token_bucket::TokenBucket;

use crate::block::buffer::Buffer;
use crate::block::{self, BlockHeader, Records};
use crate::damage::{Damage, DamageKind};
use crate::device::{ALIGNMENT, Device, Operation};
use crate::identity::Life;
use crate::record::{Found, Kind};
use crate::repair::{Repair, Seen};
use crate::segment::{self, Read, SEGMENT_HEADER_BYTES};
use crate::space::{NO_SLOT, Segment, Space};

/// The token of the scrubber's reads. No other operation uses it.
pub(crate) const SCRUB_TOKEN: u64 = u64::MAX;

/// The maximum number of damage reports that wait to be collected. Further ones are only counted.
const FOUND_MAX: usize = 1024;

#[derive(Debug)]
pub(crate) struct Scrub {
    buffer: Option<Buffer>,
    /// The regular buffer, which is parked here while an oversized block is read into a temporary
    /// one.
    kept: Option<Buffer>,
    /// The size in bytes of the next block if it did not fit into the last read, and 0 otherwise.
    large: usize,
    bytes_per_second: u64,
    /// The token bucket of the rate limit. It is created empty at the first attempt to read.
    bucket: Option<TokenBucket>,
    /// The segment that is being scrubbed. `offset` is the position of the next block in it.
    segment: u64,
    offset: u64,
    /// The segment to which the scrubber last jumped during this pass. It jumps to a segment when an ordinary read
    /// finds damage there.
    hurried: u64,
    found: VecDeque<Damage>,
    /// The total number of bytes read.
    pub(crate) bytes: u64,
    /// The number of completed passes over the log.
    pub(crate) passes: u64,
    /// The number of damage reports that were dropped because the queue was full.
    pub(crate) dropped: u64,
}

impl Scrub {
    pub(crate) fn new(buffer: Option<Buffer>, bytes_per_second: u64) -> Self {
        Self {
            buffer,
            kept: None,
            large: 0,
            bytes_per_second,
            bucket: None,
            segment: 0,
            offset: 0,
            hurried: 0,
            found: VecDeque::new(),
            bytes: 0,
            passes: 0,
            dropped: 0,
        }
    }

    pub(crate) const fn is_on(&self) -> bool {
        self.bytes_per_second > 0
    }

    /// Jumps to the start of a segment in which an ordinary read has found damage. Does nothing if the scrubber is in
    /// that segment, or has just jumped to it.
    pub(crate) fn hurry(&mut self, segment: u64) {
        if self.hurried != segment && self.segment != segment {
            (self.segment, self.offset, self.hurried) = (segment, 0, segment);
        }
    }

    pub(crate) fn next_found(&mut self) -> Option<Damage> {
        self.found.pop_front()
    }

    /// Starts the next read if the rate limit allows it.
    pub(crate) fn begin(
        &mut self,
        space: &Space,
        durable_end: (u64, u32),
        device: &mut impl Device,
        now_ns: u64,
    ) {
        let Some(mut buffer) = self.buffer.take() else {
            return;
        };
        let piece = buffer.len().max(self.large) as u64;
        let empty = TokenBucket::new(self.bytes_per_second, 0, now_ns);
        let bucket = self.bucket.get_or_insert(empty);
        bucket.set_capacity(2 * piece);
        let allowance = bucket.available(now_ns);
        let next_range = self.next_range(space, durable_end);
        let bytes = next_range.map_or(0, |(_, end)| (end - self.offset).min(piece));
        let Some((slot, _)) = next_range.filter(|_| i128::from(bytes) <= allowance) else {
            self.buffer = Some(buffer);
            return;
        };
        let (token, offset, bytes) = (SCRUB_TOKEN, self.offset, bytes as usize);
        if bytes > buffer.len() {
            self.kept = Some(std::mem::replace(&mut buffer, Buffer::new(bytes)));
        }
        match device.read(
            now_ns,
            Operation {
                token,
                slot,
                offset,
                bytes,
                buffer,
            },
        ) {
            Ok(()) => self.bucket.get_or_insert(empty).spend(bytes as u64, now_ns),
            Err(operation) => self.put_back(operation.buffer),
        }
    }

    fn put_back(&mut self, buffer: Buffer) {
        self.buffer = Some(self.kept.take().unwrap_or(buffer));
    }

    /// Returns the file to read and the offset at which its durable blocks end. Moves to the next
    /// segment when the current one is finished, and returns `None` at the end of a pass.
    fn next_range(&mut self, space: &Space, durable_end: (u64, u32)) -> Option<(u32, u64)> {
        let is_there =
            |segment: &&Segment| segment.slot != NO_SLOT && segment.sequence <= durable_end.0;
        for segment in space.used.iter().filter(is_there) {
            if segment.sequence < self.segment {
                continue;
            }
            if segment.sequence > self.segment {
                (self.segment, self.offset) = (segment.sequence, 0);
            }
            let is_last = segment.sequence == durable_end.0;
            let end = u64::from(if is_last { durable_end.1 } else { segment.end });
            if self.offset < end {
                return Some((segment.slot, end));
            }
        }
        self.passes += u64::from(self.segment > 0);
        (self.segment, self.offset, self.hurried) = (0, 0, 0);
        None
    }

    /// Handles a completed read: verifies its blocks, or reports the range as damaged if the read
    /// failed.
    pub(crate) fn have_read(
        &mut self,
        space: &Space,
        life: &Life,
        operation: Operation,
        is_read: bool,
        repair: &mut Repair,
    ) {
        let holder = space
            .used
            .iter()
            .find(|segment| segment.sequence == self.segment);
        let bytes = &operation.buffer[..operation.bytes];
        // If the segment's file was recycled during the read, ignore the result and go on with the next segment.
        if holder.is_some_and(|segment| segment.slot == operation.slot) {
            self.bytes += bytes.len() as u64;
            if is_read {
                self.offset += self.judge(life, operation.slot, bytes, repair);
            } else {
                self.report(
                    DamageKind::Block,
                    operation.slot,
                    self.offset,
                    bytes.len() as u64,
                    None,
                );
                self.offset += bytes.len() as u64;
            }
        }
        self.put_back(operation.buffer);
    }

    /// Verifies the blocks that were read, and returns the number of bytes by which the scrubber
    /// advances.
    fn judge(&mut self, life: &Life, slot: u32, bytes: &[u8], repair: &mut Repair) -> u64 {
        let was_large = std::mem::take(&mut self.large) > 0;
        let mut at = 0;
        if self.offset == 0 {
            at = SEGMENT_HEADER_BYTES;
            let sequence = self.segment;
            if !matches!(segment::decode_header(bytes), Read::Header(header) if header.segment == sequence)
            {
                self.report(DamageKind::SegmentHeader, slot, 0, at as u64, None);
            }
        }
        while at + ALIGNMENT <= bytes.len() {
            let offset = self.offset + at as u64;
            let header = block::decode_header(&bytes[at..], life, offset as u32, usize::MAX);
            let Some(header) = header.filter(|header| header.segment == self.segment) else {
                self.report(DamageKind::Block, slot, offset, ALIGNMENT as u64, None);
                at += ALIGNMENT;
                continue;
            };
            if header.block_bytes() > bytes.len() - at {
                // This read holds only a part of the block. The next read starts at the block, and is
                // enlarged if necessary.
                if at == 0 && was_large {
                    return header.block_bytes() as u64;
                }
                self.large = if at == 0 { header.block_bytes() } else { 0 };
                return at as u64;
            }
            if let Some(seen) = self.judge_block(life, slot, &header, &bytes[at..]) {
                repair.see(seen);
            }
            at += header.block_bytes();
        }
        at as u64
    }

    /// Reports the damage in a block. Returns a description for the repair if there is any damage.
    fn judge_block(
        &mut self,
        life: &Life,
        slot: u32,
        header: &BlockHeader,
        block: &[u8],
    ) -> Option<Seen> {
        let mut seen = Seen {
            segment: self.segment,
            slot,
            offset: u64::from(header.offset.get()),
            bytes: header.block_bytes() as u64,
            named: Vec::new(),
            gaps: Vec::new(),
        };
        let mut records = Records::new(header, header.seeds(life), block);
        loop {
            for found in records.by_ref().filter(|found| !found.intact) {
                let record = found.record;
                let kind = if record.kind == Kind::Meta {
                    DamageKind::Metadata
                } else {
                    DamageKind::Payload
                };
                let (offset, bytes) = (u64::from(found.offset), u64::from(found.bytes));
                self.report(kind, slot, offset, bytes, Some(&found));
                let name = (record.kind, record.group, record.index, found.offset);
                seen.named.push(name);
            }
            let from = records.offset();
            let Some(lost) = records.resume() else {
                break;
            };
            let bytes = u64::from(records.offset() - from);
            self.report(DamageKind::Records, slot, u64::from(from), bytes, None);
            seen.gaps.push((from, records.offset(), lost));
        }
        let left = records.left();
        let walked = records.walked(header);
        if left > 0 || seen.gaps.is_empty() && !walked.whole {
            let end = header.offset.get() + header.block_bytes() as u32;
            let bytes = end.saturating_sub(walked.offset);
            let from = walked.offset;
            self.report(
                DamageKind::Records,
                slot,
                u64::from(from),
                u64::from(bytes),
                None,
            );
            seen.gaps.push((from, end, left));
        }
        let is_wrong = !seen.named.is_empty() || !seen.gaps.is_empty();
        is_wrong.then_some(seen)
    }

    fn report(
        &mut self,
        kind: DamageKind,
        slot: u32,
        offset: u64,
        bytes: u64,
        found: Option<&Found<'_>>,
    ) {
        if self.found.len() >= FOUND_MAX {
            self.dropped += 1;
            return;
        }
        let (segment, slot) = (self.segment, Some(slot));
        let group = found.map(|found| found.record.group);
        let index = found.map(|found| found.record.index);
        self.found.push_back(Damage {
            segment,
            slot,
            offset,
            bytes,
            kind,
            group,
            first: index,
            last: index,
        });
    }
}
