//! Compresses and hashes the entries of a sealed segment, on the core or on a background thread.
//!
//! - The file and its pieces are identical whichever thread does the work.
//! - The background thread handles no errors. If the segment writer refuses an entry, the core deals with it.

use std::collections::VecDeque;

use bytes::Bytes;
use machine::ids::Time;
use sealed::{Entry, SegmentError, SegmentWriter, Taken};

use crate::limits;

/// The byte range of the timestamp in an entry's head.
const TIME_AT: std::ops::Range<usize> = 8..16;

/// An entry that was read and waits to be written to the segment.
pub(super) struct PendingEntry {
    pub(super) index: u64,
    pub(super) term: u64,
    pub(super) head: Bytes,
    pub(super) payload: Bytes,
    pub(super) payload_crc: u32,
}

impl PendingEntry {
    /// Returns the leader's wall-clock time when it proposed the entry, or 0 for entries without a
    /// time, such as configurations.
    fn time(&self) -> u64 {
        let time = self.head.get(TIME_AT).and_then(|time| time.first_chunk());
        time.map_or(0, |time| u64::from_le_bytes(*time))
    }

    fn borrow(&self, time: u64) -> Entry<'_> {
        Entry {
            index: self.index,
            term: self.term,
            time,
            head: &self.head,
            payload: &self.payload,
            payload_crc: self.payload_crc,
        }
    }
}

/// The entries that wait to be compressed into a sealed segment, and the output for the earlier
/// entries.
pub(super) struct Compression {
    pub(super) writer: SegmentWriter,
    pub(super) entries: VecDeque<PendingEntry>,
    /// The pieces that are complete, and the beginning of the next one.
    pub(super) pieces: VecDeque<Vec<u8>>,
    pub(super) out: Vec<u8>,
    /// True once the file takes no more entries.
    pub(super) has_ended: bool,
    /// The time until which the core leaves `entries` to the background thread.
    pub(super) offered_until: Option<Time>,
    /// The size in bytes from which the file takes no further entries.
    file_bytes: u64,
    /// The latest timestamp so far, which is also given to entries that have none.
    time: u64,
}

impl Compression {
    pub(super) const fn new(writer: SegmentWriter, file_bytes: u64) -> Self {
        Self {
            writer,
            entries: VecDeque::new(),
            pieces: VecDeque::new(),
            out: Vec::new(),
            has_ended: false,
            offered_until: None,
            file_bytes,
            time: 0,
        }
    }

    /// Compresses a slice of the first entry, if there is one, and returns the slice's approximate size. The file ends
    /// with the entry `last`.
    ///
    /// If the writer refuses the entry, the entry stays at the front of the queue.
    pub(super) fn append(&mut self, last: u64) -> Result<usize, SegmentError> {
        let Some(entry) = self.entries.front() else {
            return Ok(0);
        };
        self.time = self.time.max(entry.time());
        let bytes = entry.payload.len().min(limits::SEAL_SLICE_BYTES) + entry.head.len();
        let entry = entry.borrow(self.time);
        let taken = (self.writer).append(&entry, limits::SEAL_SLICE_BYTES, &mut self.out)?;
        if taken == Taken::Whole {
            self.has_ended = entry.index >= last || self.writer.bytes() >= self.file_bytes;
            self.entries.pop_front();
        }
        self.cut_piece();
        Ok(bytes)
    }

    /// Compresses all queued entries on the background thread, unless the core has meanwhile
    /// decided to do that itself.
    pub(super) fn accept_offer(&mut self, last: u64) {
        if self.offered_until.take().is_some() {
            while !self.has_ended && !self.entries.is_empty() && self.append(last).is_ok() {}
        }
    }

    /// Completes the next piece if it is large enough.
    pub(super) fn cut_piece(&mut self) {
        if self.out.len() >= limits::SEALED_PIECE_BYTES {
            self.pieces.push_back(std::mem::take(&mut self.out));
        }
    }
}
