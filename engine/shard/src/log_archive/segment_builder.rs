//! Builds a sealed segment from a range of entries in small steps.
//!
//! - The entries come from the log, from local sealed segments that are split, merged or redacted, or from
//!   peers.
//! - One step compresses about 64 KiB of entries, which bounds how long it delays the event loop.
//! - Long runs of entries from the log are offered to a background thread. The core compresses them itself
//!   if that thread does not begin soon, or if there is none.
//! - A segment ends before an entry that cannot be read. If that is its first entry, the segment is
//!   not built.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, TryLockError};

use machine::ids::Time;
use machine::redaction::Redactor;
use sealed::{SegmentEntries, SegmentError, SegmentReader, SegmentSpec, SegmentWriter};
use wal::OwnedRecord;
use wal::archive::{Archive, Name, Place, Work};

use crate::group::entry::EntryHead;
use crate::group::group_files::Lent;
use crate::group::redaction::{blank, redact};
use crate::group::sealed_segments::{History, SealedSegment, sealed_segment_name};
use crate::limits;
use crate::log_archive::compression::{Compression, PendingEntry};
use crate::mutants::{Mutant, is_planted};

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
    /// the file, or for its thread to finish compressing.
    Waits,
    /// The builder waits until this time for the archive's thread to begin compressing.
    Offers(Time),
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
    /// The background thread holds this lock while it compresses. The core gives the builder no entries meanwhile, so
    /// the core never waits for the lock.
    compression: Arc<Mutex<Compression>>,
    /// True if the entries that were read last are worth offering to the background thread.
    may_offer: bool,
    source: Source,
    redactor: Option<Arc<dyn Redactor>>,
    /// True if the builder zeroes not only erased keys, but also erased data that entries contain as plaintext.
    is_blanking: bool,
    /// The index of the next entry to read.
    next: u64,
    /// A piece that the local file archive could not accept yet, and whether it is the file's last
    /// piece.
    refused: Option<(Vec<u8>, bool)>,
    has_begun: bool,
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
        let compression = Compression::new(SegmentWriter::new(spec, first)?, file_bytes);
        Ok(Self {
            slot,
            name: sealed_segment_name(group, first),
            first,
            last,
            compression: Arc::new(Mutex::new(compression)),
            may_offer: false,
            source,
            redactor: None,
            is_blanking: false,
            next: first,
            refused: None,
            has_begun: false,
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

    /// Makes the builder zero the erased keys in the entries that it reads from files, and optionally also
    /// erased data that are not encrypted.
    pub(crate) fn redacting(self, redactor: Arc<dyn Redactor>, is_blanking: bool) -> Self {
        let redactor = Some(redactor);
        Self {
            redactor,
            is_blanking,
            ..self
        }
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
        let bytes: usize = records.iter().map(|record| record.payload.len()).sum();
        self.may_offer = !self.is_backfill() && bytes >= limits::SEAL_OFFER_BYTES_MIN;
        let mut compression = lock(&self.compression);
        for record in records {
            if record.index != self.next || compression.has_ended {
                return;
            }
            self.next += 1;
            let mut head = record.head;
            if is_planted(Mutant::SealedOtherwise) && record.index.is_multiple_of(16) {
                let mut other = head.to_vec();
                other[std::mem::offset_of!(EntryHead, operation)] ^= 1;
                head = other.into();
            }
            compression.entries.push_back(PendingEntry {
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
        self.offer(now, |work| archive.offer(work));
        if let Some((piece, is_last)) = self.refused.take() {
            return self.hand_over(piece, is_last, archive, now);
        }
        if self.is_whole {
            return BuildStep::Waits;
        }
        let shared = Arc::clone(&self.compression);
        let compression = &mut *match shared.try_lock() {
            Ok(compression) => compression,
            Err(TryLockError::WouldBlock) => return BuildStep::Waits,
            Err(TryLockError::Poisoned(_)) => return BuildStep::Fails,
        };
        compression.offered_until.take_if(|until| now >= *until);
        if let Some(until) = compression.offered_until {
            return BuildStep::Offers(until);
        }
        if let Some(piece) = compression.pieces.pop_front() {
            return self.hand_over(piece, false, archive, now);
        }
        if compression.has_ended || compression.writer.next_index() > self.last {
            return self.finish(compression, archive, now);
        }
        if !compression.entries.is_empty() {
            return self.append(compression);
        }
        self.read_on(&mut compression.entries)
    }

    /// Offers the newly read entries to the background thread of the archive `to` for compression,
    /// at most once.
    fn offer(&mut self, now: Time, to: impl FnOnce(Work) -> bool) {
        if std::mem::take(&mut self.may_offer) {
            let (shared, last) = (Arc::clone(&self.compression), self.last);
            lock(&shared).offered_until = Some(now.plus(limits::SEAL_OFFER_NS));
            if !to(Box::new(move || lock(&shared).accept_offer(last))) {
                lock(&self.compression).offered_until = None;
            }
        }
    }

    fn append(&self, compression: &mut Compression) -> BuildStep {
        let index = compression.writer.next_index();
        match compression.append(self.last) {
            Ok(bytes) => BuildStep::Continues(bytes),
            // A redacted segment replaces its original, so it must not end early.
            Err(_) if self.redactor.is_some() => BuildStep::Fails,
            Err(SegmentError::Full | SegmentError::Payload { .. }) if index > self.first => {
                compression.has_ended = true;
                BuildStep::Continues(0)
            }
            Err(SegmentError::Payload { .. }) => BuildStep::Unreadable(index),
            Err(_) => BuildStep::Fails,
        }
    }

    fn finish(
        &mut self,
        compression: &mut Compression,
        archive: &mut dyn Archive,
        now: Time,
    ) -> BuildStep {
        compression.has_ended = true;
        match (compression.writer).finish(limits::SEALED_PIECE_BYTES, &mut compression.out) {
            Ok(true) => self.hand_over(std::mem::take(&mut compression.out), true, archive, now),
            Ok(false) => {
                compression.cut_piece();
                BuildStep::Continues(limits::SEAL_SLICE_BYTES)
            }
            Err(_) => BuildStep::Fails,
        }
    }

    fn read_on(&mut self, entries: &mut VecDeque<PendingEntry>) -> BuildStep {
        let (next, walk) = match &mut self.source {
            Source::Log => return BuildStep::Reads(self.next, self.last),
            Source::Peers => return BuildStep::Backfill(self.next, self.last),
            Source::Files { next, walk } => (next, walk),
        };
        match walk.as_mut().and_then(Iterator::next) {
            Some(Ok(mut entry)) if entry.index == self.next => {
                let group = self.name.group;
                if let Some(redactor) = self.redactor.as_deref()
                    && (redact(redactor, group, &mut entry).is_err()
                        || self.is_blanking && blank(redactor, group, &mut entry).is_err())
                {
                    return BuildStep::Fails;
                }
                self.next += 1;
                let bytes = entry.payload.len();
                entries.push_back(PendingEntry {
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

fn lock(compression: &Mutex<Compression>) -> MutexGuard<'_, Compression> {
    compression.lock().expect("compressing does not panic")
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use sealed::{Codec, Entry};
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
            assert_eq!(compressed(&builder), last, "{first}..={last}");
        }
    }

    /// Returns the index of the last entry that was compressed completely.
    fn compressed(builder: &SegmentBuilder) -> u64 {
        lock(&builder.compression).writer.next_index() - 1
    }

    /// Returns a builder that has read `count` entries of 100,000 bytes from the log. The entry with the index
    /// `corrupt` has a wrong checksum.
    fn having_read(count: u64, corrupt: u64) -> SegmentBuilder {
        let options = History {
            codec: Codec::Plain,
            file_bytes: 1 << 30,
            ..History::of(1)
        };
        let mut builder = SegmentBuilder::new(0, 0, 1, count, Vec::new(), &options).unwrap();
        builder.take(Vec::from_iter((1..=count).map(|index| {
            let payload = Bytes::from(vec![index as u8; 100_000]);
            OwnedRecord {
                group: 0,
                kind: wal::Kind::Entry,
                index,
                term: 1,
                head: Bytes::new(),
                payload_crc: crc32fast::hash(&payload) ^ u32::from(index == corrupt),
                payload,
            }
        })));
        builder
    }

    fn offered(builder: &mut SegmentBuilder) -> Option<Work> {
        let mut offered = None;
        builder.offer(Time(0), |work| offered.replace(work).is_none());
        offered
    }

    /// Runs all remaining steps on the calling thread at the time `now`, and returns the file.
    fn completed(mut builder: SegmentBuilder, now: Time) -> Vec<u8> {
        let (mut archive, mut ended) = (MemoryStore::new(0).archive(), Vec::new());
        while let BuildStep::Continues(_) = builder.step(&mut archive, now) {}
        archive.poll(u64::MAX, &mut ended);
        let file = archive.open_now(builder.name).expect("it is finished");
        (*file).as_ref().to_vec()
    }

    #[test]
    fn the_background_thread_makes_the_same_file_as_the_core() {
        for (corrupt, last) in [(0, 20), (15, 14)] {
            let mut builder = having_read(20, corrupt);
            offered(&mut builder).unwrap()();
            assert_eq!(compressed(&builder), last);
            assert!(offered(&mut builder).is_none());
            let own = completed(having_read(20, corrupt), Time(0));
            assert!(completed(builder, Time(0)) == own);
        }
    }

    #[test]
    fn the_core_takes_back_an_offer_that_is_not_accepted_in_time() {
        let (mut builder, mut archive) = (having_read(20, 0), MemoryStore::new(0).archive());
        let (work, end) = (offered(&mut builder).unwrap(), Time(limits::SEAL_OFFER_NS));
        let step = builder.step(&mut archive, Time(end.0 - 1));
        assert!(matches!(step, BuildStep::Offers(until) if until == end));
        let step = builder.step(&mut archive, end);
        assert!(matches!(step, BuildStep::Continues(_)));
        work();
        assert_eq!(compressed(&builder), 0);
        assert!(completed(builder, end) == completed(having_read(20, 0), end));
    }

    #[test]
    fn the_core_does_not_block_while_the_background_thread_compresses() {
        let (mut builder, mut archive) = (having_read(20, 0), MemoryStore::new(0).archive());
        let (_work, shared) = (offered(&mut builder), Arc::clone(&builder.compression));
        let _compressing = lock(&shared);
        let step = builder.step(&mut archive, Time(limits::SEAL_OFFER_NS));
        assert!(matches!(step, BuildStep::Waits));
    }

    #[test]
    fn a_few_entries_are_not_offered() {
        assert!(offered(&mut having_read(2, 0)).is_none());
    }
}
