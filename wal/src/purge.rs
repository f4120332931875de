//! The purge, which erases old records from the disk. It overwrites every record that the log's files held when the
//! purge began.
//!
//! A recycled file keeps its old records until new appends overwrite them, which never happens in an idle log. A purge
//! therefore marks all files as *stale*, and ends when it has filled each of them with zeros.
//!
//! ```text
//! stale file in use -> its entries released -> file free -> a later segment begun -> zeros written
//! ```
//!
//! - Recovery reads a segment unless the header of a later one declares it unneeded. So a free file is overwritten only
//!   after the log has begun another segment, and the free file's header is left in place.
//! - The file that is being overwritten is never taken for a new segment.
//! - The state of a purge is not persisted, so a restart cancels the purge.

use std::collections::BTreeMap;

use crate::block::buffer::Buffer;
use crate::device::{Device, DeviceError, Operation};
use crate::segment::SEGMENT_HEADER_BYTES;

/// The token of the purge's writes.
pub(crate) const PURGE_TOKEN: u64 = u64::MAX - 2;

/// The size limit of one write of zeros. It is small, so that such a write hardly delays an append.
const WRITE_BYTES_MAX: usize = 256 << 10;

/// The pause after the disk has refused a write.
const RETRY_NS: u64 = 1_000_000_000;

/// The state of a log's purge.
#[derive(Debug, Default)]
pub(crate) struct Purge {
    /// The files that still hold old records, by file number. Once a file is free, its value is the number of the
    /// segment that was the newest when the purge noticed that.
    stale: BTreeMap<u32, Option<u64>>,
    /// The file that is being overwritten, and the offset of its next write.
    current: Option<(u32, u64)>,
    is_writing: bool,
    retry_ns: u64,
}

impl Purge {
    pub(crate) fn is_on(&self) -> bool {
        !self.stale.is_empty()
    }

    pub(crate) fn is_stale(&self, slot: u32) -> bool {
        self.stale.contains_key(&slot)
    }

    pub(crate) fn is_overwriting(&self, slot: u32) -> bool {
        self.current.is_some_and(|(current, _)| current == slot)
    }

    pub(crate) fn mark_stale(&mut self, slot: u32) {
        self.stale.entry(slot).or_default();
    }

    /// Records that a file is free while `newest` is the log's newest segment.
    pub(crate) fn seen_free(&mut self, slot: u32, newest: u64) {
        if let Some(since) = self.stale.get_mut(&slot) {
            since.get_or_insert(newest);
        }
    }

    /// Records that a free file holds a new segment.
    pub(crate) fn taken(&mut self, slot: u32) {
        self.stale.entry(slot).and_modify(|since| *since = None);
    }

    /// Returns whether the purge must wait for the log to begin a segment after `newest`. That is so if some free files
    /// have old records, and none of them may be overwritten yet.
    pub(crate) fn awaits_segment(&self, newest: u64) -> bool {
        self.stale.values().flatten().min() == Some(&newest)
    }

    /// Starts the next write of zeros. `durable` is the newest segment whose header is durable.
    pub(crate) fn begin_write(
        &mut self,
        durable: u64,
        buffers: &mut Vec<Buffer>,
        device: &mut impl Device,
        now_ns: u64,
    ) {
        if self.is_writing || now_ns < self.retry_ns {
            return;
        }
        self.current = self.current.or_else(|| {
            let mut stale = self.stale.iter();
            let (slot, _) = stale.find(|(_, since)| since.is_some_and(|since| since < durable))?;
            Some((*slot, SEGMENT_HEADER_BYTES as u64))
        });
        let Some((slot, offset)) = self.current else {
            return;
        };
        let Some(mut buffer) = buffers.pop() else {
            return;
        };
        let bytes = WRITE_BYTES_MAX
            .min(buffer.len())
            .min((device.segment_bytes() - offset) as usize);
        buffer[..bytes].fill(0);
        let operation = Operation {
            token: PURGE_TOKEN,
            slot,
            offset,
            bytes,
            buffer,
        };
        match device.write(now_ns, operation) {
            Ok(()) => self.is_writing = true,
            Err(operation) => buffers.push(operation.buffer),
        }
    }

    /// Handles the end of a write of zeros. Returns its error, unless the write can be repeated.
    pub(crate) fn written(
        &mut self,
        operation: &Operation,
        result: Result<(), DeviceError>,
        segment_bytes: u64,
        now_ns: u64,
    ) -> Result<(), DeviceError> {
        // After an error, stop holding the file, because on a full disk the log may need it for a new segment.
        (self.is_writing, self.current) = (false, None);
        match (result, operation.offset + operation.bytes as u64) {
            (Ok(()), end) if end < segment_bytes => self.current = Some((operation.slot, end)),
            (Ok(()), _) => _ = self.stale.remove(&operation.slot),
            (Err(DeviceError::Full | DeviceError::Short { .. }), _) => {
                self.retry_ns = now_ns + RETRY_NS
            }
            (Err(error), _) => return Err(error),
        }
        Ok(())
    }
}
