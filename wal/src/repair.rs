//! Repairs a block with corrupt records in place, from intact copies of the same records.
//!
//! - The copies are not trusted. The block is written only if all its checksums match. These checksums cover each
//!   record's location, group, index and payload, and the order of the records.
//! - The repair writes exactly the bytes of the original write, so only corrupt bytes change. A
//!   crash during the repair therefore does no harm.
//! - One block is repaired at a time. The repair uses a read buffer, or a temporary buffer if the block is too large
//!   for that. The block's segment stays in use until the repair ends.
//! - A block is left as it is if its own header is corrupt, or if a corrupt record is not in the
//!   index.

use std::collections::VecDeque;

use crate::block::buffer::Buffer;
use crate::block::{self, BLOCK_HEADER_BYTES, BlockHeader};
use crate::cipher::log::{LogCipher, OVERHEAD_BYTES};
use crate::device::{Device, DeviceError, Operation};
use crate::identity::Life;
use crate::index::{Index, Position};
use crate::record::{self, FLAG_RESTART, FLAG_SUPERSEDES, Kind, OwnedRecord};
use crate::space::Space;

/// The token of a repair's reads and writes. No other operation uses it.
pub(crate) const REPAIR_TOKEN: u64 = u64::MAX - 1;

/// The maximum number of corrupt blocks that wait to be collected. The scrubber's next pass finds any further corrupt
/// blocks again.
const CORRUPT_MAX: usize = 16;

/// A corrupt block that can be repaired, with the list of entries that the repair needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CorruptBlock {
    /// The sequence number of the segment that holds the block.
    pub segment: u64,
    /// The number of the file that holds the block.
    pub(crate) slot: u32,
    /// The block's offset in the file in bytes.
    pub offset: u64,
    /// The block's length in bytes.
    pub bytes: u64,
    /// The group and index of each corrupt entry in the block.
    pub entries: Vec<(u64, u64)>,
}

impl CorruptBlock {
    /// Returns whether the block contains this offset of this segment.
    #[must_use]
    pub fn holds(&self, segment: u64, offset: u64) -> bool {
        segment == self.segment && (self.offset..self.offset + self.bytes).contains(&offset)
    }
}

/// A block with a valid header and corrupt records, as the scrubber found it.
#[derive(Debug)]
pub(crate) struct Seen {
    pub(crate) segment: u64,
    pub(crate) slot: u32,
    pub(crate) offset: u64,
    pub(crate) bytes: u64,
    /// The kind, group, index and offset of each record with a valid header and a corrupt payload.
    pub(crate) named: Vec<(Kind, u64, u64, u32)>,
    /// The start, end and number of records of each range without readable record headers.
    pub(crate) gaps: Vec<(u32, u32, u32)>,
}

#[derive(Debug)]
struct Job {
    corrupt: CorruptBlock,
    records: Vec<OwnedRecord>,
    stage: RepairStage,
    /// True if the block has a temporary buffer, because it is larger than the read buffers.
    is_large: bool,
}

#[derive(Debug)]
enum RepairStage {
    Wanted,
    Reading,
    /// The block is repaired in memory and waits for the device to accept the write.
    Patched(Operation),
    Writing,
}

#[derive(Debug, Default)]
pub(crate) struct Repair {
    pub(crate) seen: VecDeque<Seen>,
    job: Option<Job>,
    done: Option<(CorruptBlock, bool)>,
    /// The number of blocks that were repaired.
    pub(crate) repaired: u64,
}

impl Repair {
    pub(crate) fn is_idle(&self) -> bool {
        self.job.is_none()
    }

    /// Returns the block of the last finished repair, and whether it is intact.
    pub(crate) fn next_done(&mut self) -> Option<(CorruptBlock, bool)> {
        self.done.take()
    }

    pub(crate) fn see(&mut self, seen: Seen) {
        if self.seen.len() < CORRUPT_MAX {
            self.seen.push_back(seen);
        }
    }

    /// Accepts a corrupt block and copies of its damaged records. Returns false while another
    /// repair is under way or its outcome has not been collected. If the segment is gone, the
    /// repair fails at once.
    pub(crate) fn accept(
        &mut self,
        corrupt: CorruptBlock,
        records: Vec<OwnedRecord>,
        space: &mut Space,
    ) -> bool {
        if self.job.is_some() || self.done.is_some() {
            return false;
        }
        if space.hold(corrupt.segment, corrupt.slot) {
            self.job = Some(Job {
                corrupt,
                records,
                stage: RepairStage::Wanted,
                is_large: false,
            });
        } else {
            self.done = Some((corrupt, false));
        }
        true
    }

    /// Starts the repair's next read or write. The read borrows one of `buffers`.
    pub(crate) fn begin(
        &mut self,
        buffers: &mut Vec<Buffer>,
        device: &mut impl Device,
        now_ns: u64,
    ) {
        let Some(job) = &mut self.job else {
            return;
        };
        match std::mem::replace(&mut job.stage, RepairStage::Writing) {
            RepairStage::Wanted => {
                job.stage = RepairStage::Wanted;
                let bytes = job.corrupt.bytes as usize;
                let Some(mut buffer) = buffers.pop() else {
                    return;
                };
                job.is_large = bytes > buffer.len();
                if job.is_large {
                    buffers.push(std::mem::replace(&mut buffer, Buffer::new(bytes)));
                }
                let operation = Operation {
                    token: REPAIR_TOKEN,
                    slot: job.corrupt.slot,
                    offset: job.corrupt.offset,
                    bytes,
                    buffer,
                };
                match device.read(now_ns, operation) {
                    Ok(()) => job.stage = RepairStage::Reading,
                    Err(_) if job.is_large => {}
                    Err(operation) => buffers.push(operation.buffer),
                }
            }
            RepairStage::Patched(operation) => {
                if let Err(operation) = device.write(now_ns, operation) {
                    job.stage = RepairStage::Patched(operation);
                }
            }
            other => job.stage = other,
        }
    }

    /// Handles the completed read of the block, and patches the block in memory if the read
    /// succeeded.
    pub(crate) fn have_read(
        &mut self,
        mut operation: Operation,
        is_read: bool,
        sight: &mut LogView<'_>,
        cipher: &LogCipher,
    ) {
        let job = self.job.as_mut().expect("only what is worked on completes");
        let bytes = &mut operation.buffer[..operation.bytes];
        match is_read.then(|| patch(job, bytes, sight, cipher)).flatten() {
            Some(Patched::WasWhole) => self.end(operation, true, sight),
            Some(Patched::IsWhole) => job.stage = RepairStage::Patched(operation),
            None => self.end(operation, false, sight),
        }
    }

    /// Handles the repair's completed write. Returns an error if the write has left the file's content unknown. The
    /// caller must then fail the log.
    pub(crate) fn written(
        &mut self,
        operation: Operation,
        result: Result<(), DeviceError>,
        sight: &mut LogView<'_>,
    ) -> Result<(), DeviceError> {
        self.repaired += u64::from(result.is_ok());
        self.end(operation, result.is_ok(), sight);
        match result {
            Err(DeviceError::Full | DeviceError::Short { .. }) => Ok(()),
            other => other,
        }
    }

    fn end(&mut self, operation: Operation, is_whole: bool, sight: &mut LogView<'_>) {
        let job = self.job.take().expect("one is worked on");
        if !job.is_large {
            sight.buffers.push(operation.buffer);
        }
        sight.space.let_go(job.corrupt.segment);
        self.done = Some((job.corrupt, is_whole));
    }
}

/// The parts of the log's state that a repair needs.
pub(crate) struct LogView<'a> {
    pub(crate) index: &'a Index,
    pub(crate) space: &'a mut Space,
    pub(crate) life: &'a Life,
    pub(crate) buffers: &'a mut Vec<Buffer>,
}

enum Patched {
    WasWhole,
    IsWhole,
}

/// Encodes the records into the block in memory. Returns `None` if the block is still not intact.
fn patch(job: &Job, bytes: &mut [u8], sight: &LogView<'_>, cipher: &LogCipher) -> Option<Patched> {
    let corrupt = &job.corrupt;
    let header = block::decode_header(bytes, sight.life, corrupt.offset as u32, usize::MAX)?;
    if header.segment.get() != corrupt.segment || header.block_bytes() as u64 != corrupt.bytes {
        return None;
    }
    let seeds = header.seeds(sight.life);
    if block::is_intact(&header, seeds, bytes) {
        return Some(Patched::WasWhole);
    }
    // All records of a block were written during one opening of the log, so they share one key.
    let key = cipher.written(corrupt.segment, (corrupt.offset + corrupt.bytes - 1) as u32);
    let overhead = key.as_ref().map_or(0, |_| OVERHEAD_BYTES);
    let mut offsets = Vec::with_capacity(job.records.len());
    for record in &job.records {
        let offset = indexed_offset(record, overhead, &header, bytes.len(), sight.index)?;
        let from = (offset - header.offset.get()) as usize;
        let known = record::decode(&bytes[from..], seeds, offset).map(|found| found.flags());
        offsets.push((record, offset, from, known));
    }
    // If a record's header is lost, its restart and supersede flags are unknown. Assume that only the first such record
    // has a flag, and try each value until the block's checksums match.
    let nameless = offsets.iter().position(|(.., known)| known.is_none());
    for first in [0, FLAG_SUPERSEDES, FLAG_RESTART] {
        for (nth, &(record, offset, from, known)) in offsets.iter().enumerate() {
            let guess = if nameless == Some(nth) { first } else { 0 };
            let flags = known.unwrap_or(guess);
            let (record, into) = (record.lent(), &mut bytes[from..]);
            match &key {
                None => record::encode(&record, flags, seeds, offset, into),
                Some(key) => key.encode(&record, flags, seeds, offset, into),
            };
        }
        if block::is_intact(&header, seeds, bytes) {
            return Some(Patched::IsWhole);
        }
        if nameless.is_none() {
            break;
        }
    }
    None
}

/// Returns the record's offset according to the index, if the record lies in this block and has the
/// indexed length.
fn indexed_offset(
    record: &OwnedRecord,
    overhead: usize,
    header: &BlockHeader,
    block_bytes: usize,
    index: &Index,
) -> Option<u32> {
    let group = index.group(record.group)?;
    let position = match record.kind {
        Kind::Entry => group.position(record.index)?,
        Kind::Meta => group.meta.as_ref()?.position,
    };
    let needed = record::record_bytes(record.head.len(), record.payload.len()) + overhead;
    let from = position.offset.checked_sub(header.offset.get())? as usize;
    let is_inside = from >= BLOCK_HEADER_BYTES && from + needed <= block_bytes;
    let is_there = position.segment == header.segment.get() as u32;
    (is_there && is_inside && position.bytes as usize == needed).then_some(position.offset)
}

/// Uses the index to identify the damaged records of a block.
///
/// Returns the block with a list of its damaged entries, and intact in-memory copies of its damaged metadata records.
/// Returns `None` if a damaged record is not live and so cannot be restored.
pub(crate) fn name(seen: &Seen, index: &Index) -> Option<(CorruptBlock, Vec<OwnedRecord>)> {
    let mut corrupt = CorruptBlock {
        segment: seen.segment,
        slot: seen.slot,
        offset: seen.offset,
        bytes: seen.bytes,
        entries: Vec::new(),
    };
    let mut metas = Vec::new();
    let is_there = |position: Position, offset: u32| {
        position.segment == seen.segment as u32 && position.offset == offset
    };
    for &(kind, group, number, offset) in &seen.named {
        let group = index.group(group)?;
        match kind {
            Kind::Entry => {
                group.position(number).filter(|at| is_there(*at, offset))?;
                corrupt.entries.push((group.id, number));
            }
            Kind::Meta => {
                group
                    .meta
                    .as_ref()
                    .filter(|meta| is_there(meta.position, offset))?;
                metas.push(group);
            }
        }
    }
    for &(from, to, count) in &seen.gaps {
        let is_inside = |position: &Position| {
            position.segment == seen.segment as u32 && (from..to).contains(&position.offset)
        };
        let mut found = 0;
        for group in index.groups() {
            let positions = group.positions.iter().enumerate();
            let lost = positions.filter(|(_, position)| is_inside(position));
            for (nth, _) in lost {
                corrupt.entries.push((group.id, group.first + nth as u64));
                found += 1;
            }
            if group
                .meta
                .as_ref()
                .is_some_and(|meta| is_inside(&meta.position))
            {
                metas.push(group);
                found += 1;
            }
        }
        if found != count {
            return None;
        }
    }
    let metas = metas.into_iter().filter_map(|group| {
        let meta = group.meta.as_ref()?;
        Some(OwnedRecord {
            group: group.id,
            index: meta.index,
            term: meta.term,
            kind: Kind::Meta,
            head: meta.head.clone().into(),
            payload: meta.payload.clone().into(),
            payload_crc: meta.payload_crc,
        })
    });
    let metas = metas.collect();
    Some((corrupt, metas))
}
