//! Builds a sealed segment from a range of entries in small steps.
//!
//! - The entries come from the log, from local sealed segments that are split, merged or redacted, or from
//!   peers.
//! - One step compresses about 64 KiB of entries, which bounds how long it delays the event loop.
//! - A segment ends before an entry that cannot be read. If that is its first entry, the segment is
//!   not built.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use raft::ids::Time;
use raft::redaction::Redactor;
use sealed::{
    Entry, SegmentEntries, SegmentError, SegmentReader, SegmentSpec, SegmentWriter, Taken,
};
use wal::OwnedRecord;
use wal::archive::{Archive, Name, Place};

use crate::group::entry::EntryHead;
use crate::group::group_files::Lent;
use crate::group::redaction::{Owners, redact};
use crate::group::sealed_segments::{History, SealedSegment, sealed_segment_name};
use crate::limits;
use crate::mutants::{Mutant, is_planted};

/// The byte range of the timestamp in an entry's head.
const TIME_AT: std::ops::Range<usize> = 8..16;

/// An entry that was read and waits to be written to the segment.
struct PendingEntry {
    index: u64,
    term: u64,
    head: Bytes,
    payload: Bytes,
    payload_crc: u32,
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

pub(super) type Walk = SegmentEntries<Arc<SegmentReader<Lent>>, Lent>;

/// The source of a segment's entries.
enum Source {
    Log,
    Peers,
    Files {
        next: VecDeque<SealedSegment>,
        walk: Option<Walk>,
    },
}

/// The outcome of one step of a segment builder.
pub(crate) enum BuildStep {
    /// The builder did about this many bytes' worth of work and can continue.
    Continues(usize),
    /// The builder needs the entries between these indexes from the log.
    Reads(u64, u64),
    /// The builder needs the entries between these indexes from peers.
    Backfill(u64, u64),
    /// The builder waits for the archive (the core's local file store) to accept a piece or to finish
    /// the file.
    Waits,
    /// The segment's first entry, which has this index, cannot be read.
    Unreadable(u64),
    /// The segment cannot be built from these entries.
    Fails,
}

/// A sealed segment that is being built.
pub(crate) struct SegmentBuilder {
    pub(crate) slot: u32,
    pub(crate) name: Name,
    pub(crate) first: u64,
    /// The index of the last entry to seal. The file ends earlier if it reaches `file_bytes`.
    pub(crate) last: u64,
    file_bytes: u64,
    writer: SegmentWriter,
    source: Source,
    redactor: Option<Arc<dyn Redactor>>,
    entries: VecDeque<PendingEntry>,
    /// The latest timestamp so far, which is also given to entries that have none.
    time: u64,
    /// The index of the next entry to read.
    next: u64,
    out: Vec<u8>,
    /// A piece that the local file archive could not accept yet, and whether it is the file's last
    /// piece.
    refused: Option<(Vec<u8>, bool)>,
    has_begun: bool,
    has_ended: bool,
    /// True once the local file archive has accepted all pieces.
    is_whole: bool,
}

impl SegmentBuilder {
    /// Creates a builder for a group's entries `first..=last`. It reads them from `files`, or from
    /// the log if `files` is empty.
    pub(crate) fn new(
        slot: u32,
        group: u64,
        first: u64,
        last: u64,
        files: Vec<SealedSegment>,
        options: &History,
    ) -> Result<Self, SegmentError> {
        let mut spec = SegmentSpec::new(options.cluster, group);
        spec.codec = options.codec;
        let (source, file_bytes) = if files.is_empty() {
            (Source::Log, options.file_bytes)
        } else {
            // The new file replaces these files, so it must hold the whole range, whatever its size.
            let next = files.into();
            (Source::Files { next, walk: None }, u64::MAX)
        };
        Ok(Self {
            slot,
            name: sealed_segment_name(group, first),
            first,
            last,
            file_bytes,
            writer: SegmentWriter::new(spec, first)?,
            source,
            redactor: None,
            entries: VecDeque::new(),
            time: 0,
            next: first,
            out: Vec::new(),
            refused: None,
            has_begun: false,
            has_ended: false,
            is_whole: false,
        })
    }

    /// Creates a builder for a range of a group's entries that must be fetched from peers.
    pub(crate) fn backfilled(
        slot: u32,
        group: u64,
        range: (u64, u64),
        options: &History,
    ) -> Result<Self, SegmentError> {
        let mut backfilled = Self::new(slot, group, range.0, range.1, Vec::new(), options)?;
        backfilled.source = Source::Peers;
        Ok(backfilled)
    }

    /// Makes the builder zero the erased keys in the entries that it reads from files.
    pub(crate) fn redacting(self, redactor: Arc<dyn Redactor>) -> Self {
        let redactor = Some(redactor);
        Self { redactor, ..self }
    }

    /// Returns whether the entries come from peers.
    pub(crate) const fn is_backfill(&self) -> bool {
        matches!(self.source, Source::Peers)
    }

    /// Returns whether the entries come from existing sealed segments.
    pub(crate) const fn is_anew(&self) -> bool {
        matches!(self.source, Source::Files { .. })
    }

    /// Queues entries that were read from the log or received from a peer. Stops at the first one
    /// that is out of order.
    pub(crate) fn take(&mut self, records: Vec<OwnedRecord>) {
        for record in records {
            if record.index != self.next || self.has_ended {
                return;
            }
            self.next += 1;
            let mut head = record.head;
            if is_planted(Mutant::SealedOtherwise) && record.index.is_multiple_of(16) {
                let mut other = head.to_vec();
                other[std::mem::offset_of!(EntryHead, operation)] ^= 1;
                head = other.into();
            }
            self.entries.push_back(PendingEntry {
                index: record.index,
                term: record.term,
                head,
                payload: record.payload,
                payload_crc: record.payload_crc,
            });
        }
    }

    /// Ends the segment before the unreadable entry at `index`. Returns false if that leaves the
    /// segment empty.
    pub(crate) fn end_before(&mut self, index: u64) -> bool {
        self.last = self.last.min(index.saturating_sub(1));
        self.last >= self.first
    }

    /// Performs one bounded step of reading, compressing or writing.
    pub(crate) fn step(&mut self, archive: &mut dyn Archive, now: Time) -> BuildStep {
        if let Some((piece, is_last)) = self.refused.take() {
            return self.hand_over(piece, is_last, archive, now);
        }
        if self.is_whole {
            return BuildStep::Waits;
        }
        if self.out.len() >= limits::SEALED_PIECE_BYTES {
            let piece = std::mem::take(&mut self.out);
            return self.hand_over(piece, false, archive, now);
        }
        if self.has_ended || self.writer.next_index() > self.last {
            self.has_ended = true;
            return match self
                .writer
                .finish(limits::SEALED_PIECE_BYTES, &mut self.out)
            {
                Ok(true) => {
                    let piece = std::mem::take(&mut self.out);
                    self.hand_over(piece, true, archive, now)
                }
                Ok(false) => BuildStep::Continues(limits::SEAL_SLICE_BYTES),
                Err(_) => BuildStep::Fails,
            };
        }
        if !self.entries.is_empty() {
            return self.append();
        }
        self.read_on()
    }

    fn append(&mut self) -> BuildStep {
        let Some(entry) = self.entries.front() else {
            return BuildStep::Waits;
        };
        let index = entry.index;
        self.time = self.time.max(entry.time());
        let bytes = entry.payload.len().min(limits::SEAL_SLICE_BYTES) + entry.head.len();
        let appended = self.writer.append(
            &entry.borrow(self.time),
            limits::SEAL_SLICE_BYTES,
            &mut self.out,
        );
        match appended {
            Ok(Taken::Part) => {}
            Ok(Taken::Whole) => {
                self.entries.pop_front();
                self.has_ended = index >= self.last || self.writer.bytes() >= self.file_bytes;
            }
            // A redacted segment replaces its original, so it must not end early.
            Err(_) if self.redactor.is_some() => return BuildStep::Fails,
            Err(SegmentError::Full | SegmentError::Payload { .. }) if index > self.first => {
                self.has_ended = true;
            }
            Err(SegmentError::Payload { .. }) => return BuildStep::Unreadable(index),
            Err(_) => return BuildStep::Fails,
        }
        BuildStep::Continues(bytes)
    }

    fn read_on(&mut self) -> BuildStep {
        let (next, walk) = match &mut self.source {
            Source::Log => return BuildStep::Reads(self.next, self.last),
            Source::Peers => return BuildStep::Backfill(self.next, self.last),
            Source::Files { next, walk } => (next, walk),
        };
        match walk.as_mut().and_then(Iterator::next) {
            Some(Ok(mut entry)) if entry.index == self.next => {
                let (group, owners) = (self.name.group, &mut Owners::default());
                if let Some(redactor) = &self.redactor
                    && redact(&**redactor, group, &mut entry, owners).is_err()
                {
                    return BuildStep::Fails;
                }
                self.next += 1;
                let bytes = entry.payload.len();
                self.entries.push_back(PendingEntry {
                    index: entry.index,
                    term: entry.term,
                    head: entry.head.into(),
                    payload: entry.payload.into(),
                    payload_crc: entry.payload_crc,
                });
                BuildStep::Continues(bytes)
            }
            // A block of the source is corrupt, so the existing files are left unchanged.
            Some(_) => BuildStep::Fails,
            None => {
                let opened = next.pop_front().map(|file| file.segment());
                let Some(Ok(segment)) = opened else {
                    return BuildStep::Fails;
                };
                *walk = Some(SegmentReader::walk(Arc::new(segment), self.next));
                BuildStep::Continues(0)
            }
        }
    }

    fn hand_over(
        &mut self,
        piece: Vec<u8>,
        is_last: bool,
        archive: &mut dyn Archive,
        now: Time,
    ) -> BuildStep {
        let position = Place {
            is_first: !self.has_begun,
            is_last,
        };
        let bytes = piece.len();
        match archive.write(now.0, self.name, piece, position) {
            Ok(()) => {
                self.has_begun = true;
                self.is_whole = is_last;
                BuildStep::Continues(bytes / 8)
            }
            Err(piece) => {
                self.refused = Some((piece, is_last));
                BuildStep::Waits
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use sealed::Codec;
    use wal::archive::memory::MemoryStore;

    use super::*;

    /// Returns a segment of group 0 with the entries `1..=last`, of 10,000 bytes each.
    fn segment(options: &History, last: u64) -> SealedSegment {
        let mut writer = SegmentWriter::new(SegmentSpec::new(options.cluster, 0), 1).unwrap();
        let (payload, mut bytes) = (vec![7; 10_000], Vec::new());
        for index in 1..=last {
            let entry = Entry {
                index,
                term: 1,
                time: 0,
                head: &[],
                payload: &payload,
                payload_crc: crc32fast::hash(&payload),
            };
            writer.append(&entry, usize::MAX, &mut bytes).unwrap();
        }
        while !writer.finish(usize::MAX, &mut bytes).unwrap() {}
        SealedSegment::open(options.cluster, 0, Arc::new(bytes)).unwrap()
    }

    #[test]
    fn a_part_of_a_segment_is_sealed_whole_beyond_the_size_limit() {
        let options = History {
            codec: Codec::Plain,
            file_bytes: 16 << 10,
            ..History::of(1)
        };
        for (first, last) in [(2, 50), (1, 49)] {
            let files = vec![segment(&options, 50)];
            let mut builder = SegmentBuilder::new(0, 0, first, last, files, &options).unwrap();
            let mut archive = MemoryStore::new(0).archive();
            while let BuildStep::Continues(_) = builder.step(&mut archive, Time(0)) {}
            assert_eq!(builder.writer.next_index(), last + 1, "{first}..={last}");
        }
    }
}
