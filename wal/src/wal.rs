//! The write-ahead log of one core: `append` copies a record, `submit` starts writes, and `poll`
//! reports which records are durable.
//!
//! - Records become durable in the order in which they were appended: `durable` never moves past a
//!   record that is not durable.
//! - Records that are appended while writes are in flight share the next write (group commit).
//!   There is no timer.
//! - After a durable write has failed, no later record is ever reported as durable.
//! - `append`, `submit` and `poll` are on the hot path: they allocate nothing in steady state and
//!   never block.

use std::collections::VecDeque;

use crate::block::BLOCK_HEADER_BYTES;
use crate::block::buffer::Buffer;
use crate::block::tally::Tally;
use crate::cipher::log::LogCipher;
use crate::damage::Damage;
use crate::device::{ALIGNMENT, Completion, Device, DeviceError, Operation};
use crate::error::{AppendError, Failure, ReadError, WalError};
use crate::filling::{BlockLocation, Closed, Filling, LogState};
use crate::flight::{DurableState, Flight, Written};
use crate::identity::Life;
use crate::index::{Fit, Index, Position};
use crate::limits::{
    HEAD_BYTES_MAX, LATENCY_SAMPLES_MAX, META_BYTES_MAX, Options, RECORD_PAYLOAD_MAX,
    RELOCATIONS_PER_SUBMIT_MAX, SEGMENT_BYTES_MAX, SEGMENTS_MIN, record_block_bytes,
};
use crate::marks::{GroupMark, PeerMark, Trust, Watermarks};
use crate::mutants::{Mutant, is_planted};
use crate::purge::PURGE_TOKEN;
use crate::reading::ReadQueue;
use crate::record::{self, FLAG_RESTART, FLAG_SUPERSEDES, Kind, OwnedRecord, Record};
use crate::recovery::{self, Opening, Recovered, Recovery, ShownOnly, Visit};
use crate::repair::{self, CorruptBlock, REPAIR_TOKEN, Repair};
use crate::scrub::{SCRUB_TOKEN, Scrub};
use crate::segment::{SEGMENT_HEADER_BYTES, SegmentHeader};
use crate::space::{NO_SLOT, Segment, Space};
use crate::stats::{Progress, Stats};

/// A log sequence number (LSN), which increases strictly in the order of appending. Zero comes
/// before all records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Lsn(pub u64);

/// The write-ahead log that all Raft groups of one core share.
pub struct Wal<D: Device> {
    pub(crate) device: D,
    pub(crate) options: Options,
    pub(crate) life: Life,
    pub(crate) index: Index,
    pub(crate) space: Space,
    pub(crate) reading: ReadQueue,
    pub(crate) scrub: Scrub,
    repair: Repair,
    cipher: LogCipher,
    incarnation: u32,
    origin: u64,
    next_location: BlockLocation,
    filling: Option<Filling>,
    ready: VecDeque<Closed>,
    flight: Flight,
    free: Vec<Buffer>,
    next_block: u64,
    next_lsn: u64,
    /// The counts of metadata records and of superseding entries among all appended records.
    tally: Tally,
    previous_crc: u32,
    durable: Lsn,
    /// The highest block sequence number up to which all blocks are durable.
    durable_block: u64,
    /// The oldest needed segment, according to the last durable block.
    confirmed_live: u64,
    failed: Option<Failure>,
    starved: bool,
    /// True if the last block that was written holds records. Only a later block can prove to
    /// recovery that this block was durable.
    lacks_end_marker: bool,
    /// The segment and offset at which the last durable block ends.
    durable_end: (u64, u32),
    now_ns: u64,
    latencies: Vec<u64>,
    completions: Vec<Completion>,
    relocating: Vec<u32>,
    pub(crate) watermarks: Watermarks,
    /// The counts of metadata records and of superseding entries among all durable records.
    durable_tally: Tally,
    pub(crate) stats: Stats,
}

/// Checks that the segment size, the block size and the number of segments fit each other.
fn check_sizes(segment_bytes: u64, options: &Options) -> Result<(), WalError> {
    let (least, most) = (options.segment_bytes_min(), SEGMENT_BYTES_MAX);
    let aligned = segment_bytes.is_multiple_of(ALIGNMENT as u64)
        && options.block_bytes_max.is_multiple_of(ALIGNMENT);
    if segment_bytes < least
        || segment_bytes > most
        || options.segments_max < SEGMENTS_MIN
        || !aligned
    {
        return Err(WalError::Options {
            segment_bytes,
            least,
            most,
        });
    }
    Ok(())
}

impl<D: Device> Wal<D> {
    /// Opens the log on this device and calls `visit` for every record that survived, in log order
    /// and with its payload verified. The log accepts appends when this returns.
    ///
    /// An entry supersedes all earlier entries of its group that have the same or a higher index.
    /// An entry with the flag `restart` drops all earlier entries of its group.
    ///
    /// # Errors
    /// Fails if the disk fails, if the device holds another log, or if a data key is missing.
    /// Damage is not an error: it is listed in the returned report.
    pub fn open(
        device: D,
        options: Options,
        now_ns: u64,
        visit: &mut dyn FnMut(&Recovered<'_>),
    ) -> Result<(Self, Opening), WalError> {
        Self::open_with(device, options, now_ns, &mut ShownOnly(visit))
    }

    /// Opens the log like [`Wal::open`], and also reports each loss to the visitor at its position
    /// in the log order.
    ///
    /// # Errors
    /// The same as for [`Wal::open`].
    pub fn open_with(
        device: D,
        options: Options,
        now_ns: u64,
        visit: &mut dyn Visit,
    ) -> Result<(Self, Opening), WalError> {
        Self::open_born_from(0, device, options, now_ns, visit)
    }

    /// Opens the log like [`Wal::open_with`]. A new log gets a creation time of at least `birth_min`.
    pub(crate) fn open_born_from(
        birth_min: u64,
        mut device: D,
        options: Options,
        now_ns: u64,
        visit: &mut dyn Visit,
    ) -> Result<(Self, Opening), WalError> {
        check_sizes(device.segment_bytes(), &options)?;
        let mut watermarks = Watermarks::open(device.marks());
        watermarks.birth_min = birth_min;
        let keys = device.keys();
        let recovered = recovery::recover(&mut device, &options, now_ns, &watermarks, keys, visit)?;
        if recovered.cipher.lacks_key {
            return Err(WalError::KEY_MISSING);
        }
        Self::continue_from(recovered, device, options, watermarks, now_ns)
    }

    /// Builds the log from the recovered state, so that appends continue after the last recovered
    /// block.
    fn continue_from(
        recovered: Recovery,
        mut device: D,
        options: Options,
        mut watermarks: Watermarks,
        now_ns: u64,
    ) -> Result<(Self, Opening), WalError> {
        let is_settled = recovered.opening.trust == Trust::Proven;
        watermarks.begin(recovered.life.birth, recovered.incarnation, is_settled);
        let scrubbers = usize::from(options.scrub_bytes_per_second > 0);
        let mut buffers = device.allocate(
            options.blocks.max(2) + options.reads_in_flight_max + scrubbers,
            options.block_bytes_max,
        );
        let mut reads = buffers.split_off(options.blocks.max(2));
        let scrubs = reads.split_off(reads.len() - scrubbers).pop();
        let tail = recovered.tail;
        let mut wal = Self {
            reading: ReadQueue::new(reads, options.reads_queued_max),
            scrub: Scrub::new(scrubs, options.scrub_bytes_per_second),
            repair: Repair::default(),
            cipher: recovered.cipher,
            life: recovered.life,
            index: recovered.index,
            space: recovered.space,
            incarnation: recovered.incarnation,
            origin: recovered.next_block,
            next_location: tail,
            filling: None,
            ready: VecDeque::with_capacity(options.blocks),
            flight: Flight::new(recovered.next_block + 1, options.blocks * 2),
            free: buffers,
            next_block: recovered.next_block,
            next_lsn: recovered.next_lsn,
            tally: recovered.tally,
            previous_crc: recovered.previous_crc,
            durable: Lsn(recovered.next_lsn - 1),
            durable_block: recovered.next_block - 1,
            confirmed_live: 0,
            failed: None,
            starved: false,
            lacks_end_marker: false,
            durable_end: (0, 0),
            now_ns,
            latencies: Vec::with_capacity(LATENCY_SAMPLES_MAX),
            completions: Vec::with_capacity(64),
            relocating: Vec::new(),
            watermarks,
            durable_tally: recovered.tally,
            stats: Stats {
                device: device.traits(),
                ..Stats::default()
            },
            device,
            options,
        };
        wal.resume(recovered.tail_is_sound)?;
        wal.cipher
            .begin(wal.next_location.segment, wal.next_location.offset);
        (wal.watermarks).put_log(wal.durable_block, wal.next_lsn, wal.tally);
        wal.watermarks.settle();
        Ok((wal, recovered.opening))
    }

    /// Writes the first block of this incarnation (this opening of the log) and waits until it is
    /// durable. That block invalidates everything that earlier incarnations left after its position.
    fn resume(&mut self, tail_is_sound: bool) -> Result<(), WalError> {
        let missing = self
            .options
            .preallocate_segments
            .max(SEGMENTS_MIN)
            .min(self.options.segments_max);
        while self.space.files() < missing {
            let slot = self.space.next_slot();
            match self.device.create_now(slot) {
                Ok(()) => self.space.add_file(slot),
                // An existing log must open even on a full disk.
                Err(DeviceError::Full) if !self.space.used.is_empty() => break,
                Err(error) => return Err(error.into()),
            }
        }
        for segment in self.space.used.iter().filter(|used| used.slot != NO_SLOT) {
            self.device.sync_now(segment.slot)?;
        }
        let room = self.device.segment_bytes() - u64::from(self.next_location.offset);
        let fits = tail_is_sound
            && !self.space.used.is_empty()
            && self.next_location.slot != NO_SLOT
            && room >= ALIGNMENT as u64;
        let buffer = self
            .free
            .pop()
            .expect("the options ask for at least two blocks");
        let filling = if fits {
            self.next_location.seeds = self
                .life
                .seeds(self.next_location.segment, self.incarnation);
            let tail = self
                .space
                .used
                .back_mut()
                .expect("there is a tail to resume");
            tail.incarnations
                .push((self.next_location.offset, self.incarnation));
            Filling::new(
                buffer,
                self.next_location,
                None,
                room as usize,
                self.next_lsn,
                self.tally,
            )
        } else {
            let previous_end = if tail_is_sound {
                self.next_location.offset
            } else {
                self.device.segment_bytes() as u32
            };
            let slot = self.slot_to_open()?;
            self.begin_segment(buffer, slot, previous_end)
        };
        let (mut closed, next_location) = filling.close(self.tally);
        self.next_location = next_location;
        let facts = self.facts();
        let crc = closed.sign(&facts);
        let buffer = closed.take_buffer();
        self.device
            .write_now(closed.slot, closed.offset, closed.bytes, &buffer)?;
        self.free.push(buffer);
        self.previous_crc = crc;
        self.durable_block = self.next_block;
        self.next_block += 1;
        self.confirmed_live = facts.live;
        self.durable_end = (self.next_location.segment, self.next_location.offset);
        Ok(())
    }

    /// Returns a free file for the first block after the log is opened.
    ///
    /// The reserved files can run out if several starts in a row each find the log's end damaged. In that case this
    /// function creates a file beyond the configured limit.
    fn slot_to_open(&mut self) -> Result<u32, DeviceError> {
        if let Some(slot) = self.space.take_free(true) {
            return Ok(slot);
        }
        let slot = self.space.next_slot();
        self.device.create_now(slot)?;
        self.space.add_file(slot);
        self.space.take_free(true).ok_or(DeviceError::Full)
    }

    fn facts(&self) -> LogState {
        LogState {
            birth: self.life.birth,
            incarnation: self.incarnation,
            origin: self.origin,
            sequence: self.next_block,
            durable: self.durable_block,
            live: self.space.oldest(),
            previous_crc: self.previous_crc,
        }
    }

    /// Starts the next segment in the file of `slot`. Returns its first block, which is written
    /// together with the segment header.
    fn begin_segment(&mut self, buffer: Buffer, slot: u32, previous_end: u32) -> Filling {
        let sequence = self.next_location.segment + 1;
        let segment_bytes = self.device.segment_bytes();
        let identity = self.life.identity;
        if let Some(before) = self.space.used.back_mut() {
            before.end = self.next_location.offset;
        }
        let mut segment = Segment::new(sequence, slot);
        segment.incarnations.push((0, self.incarnation));
        self.space.used.push_back(segment);
        let prefix = SegmentHeader {
            magic: [0; 8],
            version: 0.into(),
            prefix_crc: 0.into(),
            cluster: identity.cluster.into(),
            node: identity.node.into(),
            log: identity.log.into(),
            slot: slot.into(),
            birth: self.life.birth.into(),
            segment: sequence.into(),
            segment_bytes: segment_bytes.into(),
            incarnation: self.incarnation.into(),
            slots: self.space.files().into(),
            origin: self.origin.into(),
            first_block: 0.into(),
            first_lsn: self.next_lsn.into(),
            durable: 0.into(),
            live: 0.into(),
            previous_end: previous_end.into(),
            previous_crc: 0.into(),
            created_ns: self.now_ns.into(),
        };
        let seeds = self.life.seeds(sequence, self.incarnation);
        self.next_location = BlockLocation {
            slot,
            segment: sequence,
            offset: SEGMENT_HEADER_BYTES as u32,
            seeds,
        };
        Filling::new(
            buffer,
            self.next_location,
            Some(prefix),
            self.room(),
            self.next_lsn,
            self.tally,
        )
    }

    /// Returns the bytes left for blocks in the current segment. The last 4 KiB are reserved for an
    /// empty block.
    fn room(&self) -> usize {
        (self.device.segment_bytes() - u64::from(self.next_location.offset))
            .saturating_sub(ALIGNMENT as u64) as usize
    }

    /// Appends a record by copying it into the block that is being filled. The record is durable
    /// once [`Wal::durable`] has reached the returned LSN.
    ///
    /// If the group already has an entry at this index, the new entry supersedes that entry and all
    /// later ones. If the entry would leave a gap after the group's last entry, it restarts the
    /// group, which drops all earlier entries.
    ///
    /// # Errors
    /// See [`AppendError`]. Nothing is appended in case of an error.
    pub fn append(&mut self, record: &Record<'_>) -> Result<Lsn, AppendError> {
        debug_assert_eq!(
            crc32fast::hash(record.payload),
            record.payload_crc,
            "the maker's checksum is right"
        );
        self.append_one(record, false)
    }

    /// Appends metadata even when the log is full, by using reserved space. This is meant for a
    /// record that allows entries to be released, so that a full log can free space.
    ///
    /// # Errors
    /// See [`AppendError`]. Nothing is appended in case of an error.
    ///
    /// # Panics
    /// Panics if the record is an entry, because entries must wait for free space.
    pub fn append_relief(&mut self, record: &Record<'_>) -> Result<Lsn, AppendError> {
        assert_eq!(record.kind, Kind::Meta, "only metadata relieves a log");
        self.append_one(record, true)
    }

    /// Relocates a group: appends all its entries again, unchanged, so that their old segments can
    /// be recycled.
    ///
    /// The entries go into one block, so the relocation is atomic in a crash. If they exceed an ordinary block, a
    /// larger block is allocated. The call may use reserved space when the log is full.
    ///
    /// # Errors
    /// See [`AppendError`]. Nothing is appended in case of an error. The error is `TooLarge` if the
    /// entries do not fit into one segment.
    ///
    /// # Panics
    /// Panics if `entries` are not exactly the entries that the log holds for the group.
    pub fn append_again(&mut self, entries: &[Record<'_>]) -> Result<Lsn, AppendError> {
        let first = entries.first().expect("there is something to append");
        assert_eq!(
            self.entries(first.group),
            Some((first.index, entries.len() as u64)),
            "what is left out would be superseded"
        );
        self.append_at_once(entries)
    }

    /// Appends entries in one block like [`Wal::append_again`], but accepts a suffix of the group's
    /// entries.
    ///
    /// # Errors
    /// The same as for `append_again`.
    pub fn append_at_once(&mut self, entries: &[Record<'_>]) -> Result<Lsn, AppendError> {
        if let Some(failure) = self.failed {
            return Err(AppendError::Failed(failure));
        }
        let size = |entry: &Record<'_>| record::record_bytes(entry.head.len(), entry.payload.len());
        let bytes =
            entries.iter().map(size).sum::<usize>() + entries.len() * self.cipher.overhead();
        let most = self.again_room();
        if bytes > most {
            return Err(AppendError::TooLarge { bytes, most });
        }
        if self.flight.is_refused() {
            return Err(AppendError::StorageFull);
        }
        let is_large = bytes > self.block_room();
        if is_large {
            self.make_large_room(bytes)?;
        } else if self.filling.as_ref().is_none_or(|it| !it.fits(bytes)) {
            self.close_filling();
            // At least one of the reserved files must stay free.
            if !self.space.has_reserve() && bytes + BLOCK_HEADER_BYTES > self.room() {
                return Err(AppendError::StorageFull);
            }
            self.make_room(bytes, true)?;
        }
        if let Some(filling) = &mut self.filling {
            filling.keep_together();
        }
        let mut lsn = self.appended();
        for entry in entries {
            lsn = self
                .append_with(entry, true)
                .expect("there is room for all of them");
        }
        if is_large {
            self.close_filling();
        }
        self.stats.relocations += entries.len() as u64;
        Ok(lsn)
    }

    /// Returns how many bytes of records fit into the largest ordinary block.
    fn block_room(&self) -> usize {
        self.options.block_bytes_max - BLOCK_HEADER_BYTES - SEGMENT_HEADER_BYTES
    }

    /// Returns how many bytes of records [`Wal::append_again`] accepts in one call: as many as fit
    /// into a segment after an empty first block.
    pub fn again_room(&self) -> usize {
        let around = SEGMENT_HEADER_BYTES + 2 * ALIGNMENT + BLOCK_HEADER_BYTES;
        self.device.segment_bytes() as usize - around
    }

    /// Starts an oversized block in a buffer of its own.
    ///
    /// Such a block is never the first of its segment. If the first write of a segment is lost,
    /// recovery searches for the second block only within the length of an ordinary block.
    fn make_large_room(&mut self, bytes: usize) -> Result<(), AppendError> {
        self.close_filling();
        let needed = BLOCK_HEADER_BYTES + bytes;
        if needed > self.room() {
            // At least one of the reserved files must stay free.
            if !self.space.has_reserve() {
                return Err(AppendError::StorageFull);
            }
            let Some(buffer) = self.free.pop() else {
                self.stats.busy += 1;
                return Err(AppendError::Busy);
            };
            let slot = self.space.take_free(true).expect("more than one is free");
            self.filling = Some(self.begin_segment(buffer, slot, self.next_location.offset));
            self.close_filling();
        }
        let memory = needed.max(self.options.block_bytes_max + ALIGNMENT);
        let buffer = Buffer::row(1, memory).pop().expect("one was asked for");
        let (room, lsn) = (self.room(), self.next_lsn);
        self.filling = Some(Filling::new(
            buffer,
            self.next_location,
            None,
            room,
            lsn,
            self.tally,
        ));
        Ok(())
    }

    /// Returns the buffer of a written block to the pool. The buffer of an oversized block is
    /// freed.
    fn take_back(&mut self, buffer: Buffer) {
        if buffer.len() <= self.options.block_bytes_max {
            self.free.push(buffer);
        }
    }

    fn append_one(
        &mut self,
        record: &Record<'_>,
        may_use_reserve: bool,
    ) -> Result<Lsn, AppendError> {
        if let Some(failure) = self.failed {
            return Err(AppendError::Failed(failure));
        }
        self.check_size(record)?;
        if self.flight.is_refused() {
            self.stats.storage_full += 1;
            return Err(AppendError::StorageFull);
        }
        self.append_with(record, may_use_reserve)
    }

    fn check_size(&self, record: &Record<'_>) -> Result<(), AppendError> {
        let too_large = |bytes, most| Err(AppendError::TooLarge { bytes, most });
        let payload_max = if record.kind == Kind::Meta {
            META_BYTES_MAX
        } else {
            RECORD_PAYLOAD_MAX
        };
        if record.head.len() > HEAD_BYTES_MAX {
            return too_large(record.head.len(), HEAD_BYTES_MAX);
        }
        let overhead = self.cipher.overhead();
        let most = payload_max.min(self.options.payload_bytes_max().saturating_sub(overhead));
        let block = record_block_bytes(record.head.len(), record.payload.len() + overhead)
            + SEGMENT_HEADER_BYTES;
        if record.payload.len() > payload_max || block > self.options.block_bytes_max {
            return too_large(record.payload.len(), most);
        }
        Ok(())
    }

    fn append_with(
        &mut self,
        record: &Record<'_>,
        may_use_reserve: bool,
    ) -> Result<Lsn, AppendError> {
        let bytes =
            record::record_bytes(record.head.len(), record.payload.len()) + self.cipher.overhead();
        if !may_use_reserve && !self.space.has_reserve() {
            return Err(self.refuse());
        }
        if !self
            .filling
            .as_ref()
            .is_some_and(|filling| filling.fits(bytes))
        {
            self.make_room(bytes, may_use_reserve)?;
        }
        let filling = self.filling.as_mut().expect("room was made");
        let lsn = self.next_lsn;
        if is_planted(Mutant::LostOnRotation)
            && filling.begins_segment()
            && record.index.is_multiple_of(2)
        {
            return Ok(Lsn(lsn - 1));
        }
        let space = &mut self.space;
        match record.kind {
            Kind::Entry => {
                let group = self.index.group_mut(record.group);
                let restarts = group.fit(record.index) != Fit::Follows;
                let flags = if restarts {
                    FLAG_RESTART
                } else if record.index < group.end() {
                    FLAG_SUPERSEDES
                } else {
                    0
                };
                self.tally.count(Kind::Entry, flags != 0);
                let position = filling.push(record, flags, &mut self.cipher);
                let killed = &mut |position| space.died(position, false, lsn);
                group.put_entry(record.index, position, restarts, killed);
                space.born(position, false);
            }
            Kind::Meta => {
                self.tally.count(Kind::Meta, false);
                let position = filling.push(record, 0, &mut self.cipher);
                self.index.put_meta(record, position, &mut |position| {
                    space.died(position, true, lsn)
                });
                space.born(position, true);
            }
        }
        self.next_lsn += 1;
        self.stats.records += 1;
        self.stats.record_bytes += bytes as u64;
        Ok(Lsn(lsn))
    }

    /// Closes the block that is being filled and starts a block with space for a record of `bytes`.
    fn make_room(&mut self, bytes: usize, may_use_reserve: bool) -> Result<(), AppendError> {
        self.close_filling();
        let Some(buffer) = self.free.pop() else {
            self.stats.busy += 1;
            return Err(AppendError::Busy);
        };
        let room = self.room();
        let needed = BLOCK_HEADER_BYTES + bytes;
        if needed <= room {
            self.filling = Some(Filling::new(
                buffer,
                self.next_location,
                None,
                room,
                self.next_lsn,
                self.tally,
            ));
            return Ok(());
        }
        let Some(slot) = self.space.take_free(may_use_reserve) else {
            self.free.push(buffer);
            return Err(self.refuse());
        };
        self.starved = false;
        self.filling = Some(self.begin_segment(buffer, slot, self.next_location.offset));
        Ok(())
    }

    /// Returns the error for an append that finds no free segment: `Busy` if a segment will soon be
    /// free, and `StorageFull` otherwise.
    fn refuse(&mut self) -> AppendError {
        self.starved = true;
        if self.space.has_some_soon() {
            self.stats.busy += 1;
            return AppendError::Busy;
        }
        self.stats.storage_full += 1;
        AppendError::StorageFull
    }

    fn close_filling(&mut self) {
        let Some(filling) = self.filling.take() else {
            return;
        };
        let (closed, next_location) = filling.close(self.tally);
        self.next_location = next_location;
        self.ready.push_back(closed);
    }

    /// Starts as many writes as the limit on writes in flight allows, and submits them to the
    /// device together with any reads. Returns the number of writes started.
    pub fn submit(&mut self, now_ns: u64) -> usize {
        if self.failed.is_some() {
            return 0;
        }
        self.now_ns = now_ns;
        self.relocate();
        self.space.grow(&mut self.device, now_ns);
        if self.is_purging() {
            self.continue_purge(now_ns);
        }
        let mut begun = self.flight.retry(&mut self.device, now_ns);
        self.stats.refused_writes += begun as u64;
        while !self.flight.is_refused() && self.flight.writing() < self.options.writes_in_flight_max
        {
            if self.ready.is_empty() && self.filling.is_some() {
                self.close_filling();
            }
            if self.ready.is_empty() && !self.close_end_marker() {
                break;
            }
            if !self.begin_write(now_ns) {
                break;
            }
            begun += 1;
        }
        self.begin_reads(now_ns);
        self.repair
            .begin(&mut self.reading.buffers, &mut self.device, now_ns);
        self.scrub
            .begin(&self.space, self.durable_end, &mut self.device, now_ns);
        self.device.submit(now_ns);
        self.watermarks.write_back(now_ns);
        begun
    }

    /// Returns whether the scrubber or a purge (see `begin_purge`) is active. Both do a little work in every call of
    /// `submit`.
    pub fn scrubs(&self) -> bool {
        self.options.scrub_bytes_per_second > 0 || self.is_purging()
    }

    /// Begins a purge, which erases all current entries from the disk, and also the remains of entries that were
    /// released long ago.
    ///
    /// The caller must release the entries of the oldest segment whenever [`Wal::purge_needs_release`] says so.
    pub fn begin_purge(&mut self) {
        self.space.begin_purge();
    }

    /// Returns whether the disk may still hold an entry from before the last call of [`Wal::begin_purge`].
    pub fn is_purging(&self) -> bool {
        self.space.purge.is_on()
    }

    /// Returns whether the purge waits for the release of the entries that [`Wal::oldest`] lists.
    pub fn purge_needs_release(&self) -> bool {
        self.space.purge_needs_release()
    }

    #[cold]
    fn continue_purge(&mut self, now_ns: u64) {
        let needs_segment = self.space.purge_needs_segment();
        if needs_segment
            && !self.flight.is_refused()
            && !self.free.is_empty()
            && let Some(slot) = self.space.take_free(false)
        {
            self.close_filling();
            let buffer = self.free.pop().expect("one is free");
            self.filling = Some(self.begin_segment(buffer, slot, self.next_location.offset));
        }
        let (durable, buffers) = (self.durable_end.0, &mut self.reading.buffers);
        (self.space.purge).begin_write(durable, buffers, &mut self.device, now_ns);
    }

    fn purge_written(
        &mut self,
        operation: Operation,
        result: Result<(), DeviceError>,
        now_ns: u64,
    ) {
        let segment_bytes = self.device.segment_bytes();
        // The kernel may report a file's write error only once, to any of its writers. The purge's error may therefore
        // really belong to an ordinary block.
        if let Err(error) = (self.space.purge).written(&operation, result, segment_bytes, now_ns) {
            self.failed.get_or_insert(Failure::Write(error));
        }
        self.reading.buffers.push(operation.buffer);
    }

    /// Starts the write of the oldest closed block. Returns false if there is none or the device's
    /// queue is full.
    fn begin_write(&mut self, now_ns: u64) -> bool {
        let facts = self.facts();
        let Some(mut closed) = self.ready.pop_front() else {
            return false;
        };
        let crc = closed.sign(&facts);
        let last_lsn = closed.last_lsn();
        let (offset, bytes) = (closed.offset, closed.bytes);
        let (end, records, tally) = (closed.end(), closed.records, closed.upto);
        let (slot, buffer) = (closed.slot, closed.take_buffer());
        let operation = Operation {
            token: facts.sequence,
            slot,
            offset,
            bytes,
            buffer,
        };
        if let Err(operation) = self.device.write(now_ns, operation) {
            closed.put_buffer(operation.buffer);
            self.ready.push_front(closed);
            return false;
        }
        self.previous_crc = crc;
        self.next_block += 1;
        let landing = DurableState {
            last_lsn,
            live: facts.live,
            end,
            tally,
        };
        self.flight.begun(landing, now_ns);
        self.lacks_end_marker = records > 0;
        self.stats.writes += 1;
        self.stats.written_bytes += bytes as u64;
        true
    }

    /// Queues an end marker (an empty block) so that a retired segment's file becomes reusable.
    ///
    /// Such a file can be reused only after a durable block has declared it unneeded. The marker is queued only if
    /// appends or a purge are waiting for the file, and no write is in flight.
    fn close_end_marker(&mut self) -> bool {
        let waits = (self.starved || self.is_purging())
            && self.flight.is_empty()
            && self.confirmed_live < self.space.oldest();
        waits && self.end_marker_room(true)
    }

    /// Queues an empty block, in reserved space if that is allowed and necessary. Returns false if
    /// there is no buffer or no space.
    fn end_marker_room(&mut self, may_use_reserve: bool) -> bool {
        let Some(buffer) = self.free.pop() else {
            return false;
        };
        let whole = (self.device.segment_bytes() - u64::from(self.next_location.offset)) as usize;
        let room = if may_use_reserve { whole } else { self.room() };
        if room >= ALIGNMENT {
            let filling = Filling::new(
                buffer,
                self.next_location,
                None,
                ALIGNMENT,
                self.next_lsn,
                self.tally,
            );
            self.filling = Some(filling);
        } else if let Some(slot) = self.space.take_free(may_use_reserve) {
            self.filling = Some(self.begin_segment(buffer, slot, self.next_location.offset));
        } else {
            self.free.push(buffer);
            return false;
        }
        self.close_filling();
        true
    }

    /// Queues an end marker, unless the last block is already empty. An end marker is an empty
    /// block that records how far the log is durable.
    ///
    /// Call this when the log has become idle. Recovery can then distinguish corruption of the last
    /// records from a torn write.
    pub fn write_end_marker(&mut self) {
        let is_quiet = self.flight.is_empty() && self.ready.is_empty() && self.filling.is_none();
        if is_quiet && self.lacks_end_marker && self.failed.is_none() {
            // Without a buffer or space the marker is skipped. The next block carries the same
            // information.
            let _ = self.end_marker_room(false);
        }
    }

    /// Appends the oldest segment's live metadata records again, if only those records keep the segment in use.
    fn relocate(&mut self) {
        if !self.space.oldest_holds_only_metadata() || self.flight.is_refused() {
            return;
        }
        let oldest = self.space.oldest() as u32;
        let mut moving = std::mem::take(&mut self.relocating);
        let is_there = |group: &crate::index::Group| {
            group
                .meta
                .as_ref()
                .is_some_and(|meta| meta.position.segment == oldest)
        };
        let numbers = self
            .index
            .groups()
            .iter()
            .enumerate()
            .filter(|(_, group)| is_there(group));
        moving.extend(
            numbers
                .map(|(number, _)| number as u32)
                .take(RELOCATIONS_PER_SUBMIT_MAX),
        );
        for &number in &moving {
            let Some((head, payload)) = self.index.lend_meta(number) else {
                continue;
            };
            let group = &self.index.groups()[number as usize];
            let meta = group
                .meta
                .as_ref()
                .expect("its bytes were lent just before");
            let (index, term, payload_crc) = (meta.index, meta.term, meta.payload_crc);
            let record = Record {
                group: group.id,
                index,
                term,
                kind: Kind::Meta,
                head: &head,
                payload: &payload,
                payload_crc,
            };
            if self.append_with(&record, true).is_err() {
                self.index.return_meta(number, head, payload);
                break;
            }
            self.stats.relocations += 1;
        }
        moving.clear();
        self.relocating = moving;
    }

    /// Collects the device's completions. Call it after a wake-up, and before checking which
    /// records are durable.
    pub fn poll(&mut self, now_ns: u64) -> Progress {
        let mut completions = std::mem::take(&mut self.completions);
        self.device.poll(now_ns, &mut completions);
        let completed = completions.len();
        for completion in completions.drain(..) {
            match completion {
                Completion::Written(operation, result) if operation.token == REPAIR_TOKEN => {
                    self.repair_written(operation, result);
                }
                Completion::Written(operation, result) if operation.token == PURGE_TOKEN => {
                    self.purge_written(operation, result, now_ns);
                }
                Completion::Written(operation, result) => self.written(operation, result, now_ns),
                Completion::Read(operation, result) if operation.token == SCRUB_TOKEN => {
                    let (repair, is_read) = (&mut self.repair, result.is_ok());
                    self.scrub
                        .have_read(&self.space, &self.life, operation, is_read, repair);
                }
                Completion::Read(operation, result) if operation.token == REPAIR_TOKEN => {
                    self.repair_read(operation, result.is_ok());
                }
                Completion::Read(operation, result) => self.have_read(operation, result),
                Completion::Created(slot, result) => self.space.made(slot, result, now_ns),
            }
        }
        self.completions = completions;
        self.advance();
        let storage_full = self.flight.is_refused() || self.space.is_refused();
        Progress {
            durable: self.durable,
            failed: self.failed,
            storage_full,
            completed,
        }
    }

    /// Blocks until a submitted operation has completed, or returns at once if none is in flight.
    /// This is for callers that have nothing else to wait for. Call `poll` afterwards.
    pub fn wait(&mut self) {
        self.device.wait();
    }

    fn written(&mut self, operation: Operation, result: Result<(), DeviceError>, now_ns: u64) {
        match self.flight.written(operation, result, now_ns) {
            Written::Durable(buffer, latency_ns) => {
                self.take_back(buffer);
                self.stats.syncs += 1;
                if self.latencies.len() < LATENCY_SAMPLES_MAX {
                    self.latencies.push(latency_ns);
                } else {
                    self.stats.latencies_dropped += 1;
                }
            }
            Written::Refused => {}
            Written::Failed(buffer, error) => {
                self.take_back(buffer);
                self.failed.get_or_insert(Failure::Write(error));
            }
        }
    }

    /// Advances the durable LSN to the last block up to which all blocks are durable, and frees the segments that are
    /// then unneeded.
    fn advance(&mut self) {
        if self.failed.is_some() {
            return;
        }
        let mut newest = None;
        while let Some(landing) = self.flight.next_landed() {
            newest = Some(landing.tally);
            self.durable = Lsn(landing.last_lsn);
            self.durable_block += 1;
            self.durable_end = landing.end;
            self.confirmed_live = landing.live;
        }
        if let Some(tally) = newest {
            self.durable_tally = tally;
            (self.watermarks).put_log(self.durable_block, self.durable.0 + 1, tally);
        }
        self.space.retire(self.durable.0);
        self.space.confirmed(self.confirmed_live);
    }

    /// Returns the LSN up to which all records are durable.
    pub fn durable(&self) -> Lsn {
        if is_planted(Mutant::DurableWhenAppended) {
            return self.appended();
        }
        self.durable
    }

    /// Returns the LSN of the last record that was appended.
    pub const fn appended(&self) -> Lsn {
        Lsn(self.next_lsn - 1)
    }

    /// Returns the creation time of this log, which distinguishes it from earlier logs with the
    /// same identity.
    pub const fn birth(&self) -> u64 {
        self.life.birth
    }

    /// Reserves space for this many groups in the watermark file, which records how far the log and each group were
    /// durable.
    pub fn reserve_marks(&mut self, groups: usize) {
        self.watermarks.reserve_groups(groups);
    }

    /// Returns the watermark that was found for a group when the log was opened. `index` is the
    /// group's index in the watermark file.
    #[must_use]
    pub fn marked(&self, index: usize, group: u64) -> Option<GroupMark> {
        self.watermarks.group(index, group)
    }

    /// Returns what other nodes had reported about their logs, as found in the watermarks when this
    /// log was opened.
    pub fn marked_peers(&self) -> impl Iterator<Item = PeerMark> + '_ {
        self.watermarks.peers()
    }

    /// Returns whether it was ever confirmed that this log held all acknowledged records, for
    /// example by `adopt_marks`.
    #[must_use]
    pub const fn was_settled(&self) -> bool {
        self.watermarks.was_settled()
    }

    /// Frees the copy of the watermarks that was loaded at opening. Call it after reading them.
    pub fn forget_marks(&mut self) {
        self.watermarks.forget_found();
    }

    /// Stores the state that a group must not forget, at index `index` of the watermark file. Call
    /// [`Wal::settle_marks`] before anything is acknowledged.
    #[inline]
    pub fn mark(&mut self, index: usize, watermark: &GroupMark) {
        self.watermarks.put_group(index, watermark);
    }

    /// Stores what another node reports about its log. `index` is that node's index in the
    /// watermark file.
    pub fn mark_peer(&mut self, index: usize, watermark: &PeerMark) {
        self.watermarks.put_peer(index, watermark);
    }

    /// Makes the stored watermarks survive a crash of this process. They reach the disk shortly
    /// afterwards. Until then, a power failure can lose them.
    #[inline]
    pub fn settle_marks(&mut self) {
        self.watermarks.settle();
    }

    /// Records that the log holds all acknowledged records, so that the next start need not check
    /// this with the peers. If the log and its watermarks are copies, they count as the originals
    /// afterwards.
    pub fn adopt_marks(&mut self) {
        self.watermarks.adopt();
        (self.watermarks).put_log(self.durable_block, self.durable.0 + 1, self.durable_tally);
        self.watermarks.settle();
    }

    /// Returns the reason if the log has failed permanently.
    pub const fn failed(&self) -> Option<Failure> {
        self.failed
    }

    /// Returns whether no write, read or repair is queued or in flight.
    #[must_use]
    pub fn idle(&self) -> bool {
        self.filling.is_none()
            && self.ready.is_empty()
            && self.flight.is_empty()
            && self.reading.is_idle()
            && self.repair.is_idle()
    }

    /// Releases the entries of a group up to and including `upto`.
    ///
    /// A segment file is recycled once all its records are released or superseded. Releases are not persisted, so
    /// recovery may return released entries again.
    pub fn release(&mut self, group: u64, upto: u64) {
        let lsn = self.next_lsn - 1;
        let space = &mut self.space;
        self.index.release(group, upto, &mut |position| {
            space.died(position, false, lsn)
        });
        self.advance();
    }

    /// Releases all entries of a group. The group's next entry may have any index, and is flagged on disk as a restart.
    /// Until that entry is durable, recovery may return the old entries.
    pub fn restart(&mut self, group: u64) {
        let lsn = self.next_lsn - 1;
        let space = &mut self.space;
        self.index
            .restart(group, &mut |position| space.died(position, false, lsn));
        self.advance();
    }

    /// Calls `found` for each group that keeps the oldest segment in use, with the group's id and
    /// its first index. Release those entries to free space. Groups come in the order in which the
    /// log first saw them.
    pub fn holding(&self, found: &mut dyn FnMut(u64, u64)) {
        let oldest = self.space.oldest() as u32;
        for group in self.index.groups() {
            if group
                .positions
                .front()
                .is_some_and(|position| position.segment == oldest)
            {
                found(group.id, group.first);
            }
        }
    }

    /// Calls `found` for each group that has entries in the oldest segment, with the group's id and
    /// its first and last index in that segment.
    pub fn oldest(&self, found: &mut dyn FnMut(u64, u64, u64)) {
        let oldest = self.space.oldest() as u32;
        for group in self.index.groups() {
            let inside = group
                .positions
                .iter()
                .take_while(|position| position.segment == oldest);
            let count = inside.count() as u64;
            if count > 0 {
                found(group.id, group.first, group.first + count - 1);
            }
        }
    }

    /// If the log cannot create its next segment file, returns the resource that the process lacks, such as file
    /// descriptors.
    pub fn shortage(&self) -> Option<crate::shortage::Shortage> {
        self.space.shortage()
    }

    /// Returns the number of segments in use and the maximum number.
    pub fn segments(&self) -> (usize, usize) {
        (self.space.used.len(), self.options.segments_max as usize)
    }

    /// Returns whether the disk is full and the log has only its preallocated files left. The
    /// caller should then postpone writes that can wait.
    pub fn is_tight(&self) -> bool {
        self.space.is_tight()
    }

    /// Returns the size of a segment in bytes.
    pub fn segment_bytes(&self) -> u64 {
        self.device.segment_bytes()
    }

    /// Returns the size in bytes of a group's live records, headers included.
    #[must_use]
    pub fn group_bytes(&self, group: u64) -> u64 {
        self.index.group(group).map_or(0, |group| group.bytes)
    }

    /// Returns the size in bytes of a group's entries from `index` on, headers included.
    #[must_use]
    pub fn bytes_from(&self, group: u64, index: u64) -> u64 {
        let Some(group) = self.index.group(group) else {
            return 0;
        };
        let skipped = index.saturating_sub(group.first) as usize;
        let positions = group.positions.iter().skip(skipped);
        positions.map(|position| u64::from(position.bytes)).sum()
    }

    /// Returns the first index and the number of the entries that the log holds for a group.
    #[must_use]
    pub fn entries(&self, group: u64) -> Option<(u64, u64)> {
        let group = self.index.group(group)?;
        (!group.positions.is_empty()).then_some((group.first, group.positions.len() as u64))
    }

    /// Returns the slot, offset and length of an entry's record on disk. Tests use this to damage
    /// the record.
    #[must_use]
    pub fn place_of(&self, group: u64, index: u64) -> Option<(u32, u64, u64)> {
        let position = self.index.group(group)?.position(index)?;
        let mut used = self.space.used.iter();
        let segment = used.find(|one| one.sequence as u32 == position.segment)?;
        let (offset, bytes) = (position.offset, position.bytes);
        Some((segment.slot, u64::from(offset), u64::from(bytes)))
    }

    /// Returns whether the log holds the entry and did not find it damaged at opening.
    #[must_use]
    pub fn holds(&self, group: u64, index: u64) -> bool {
        let position = self.index.group(group).and_then(|one| one.position(index));
        position.is_some_and(|at| at != Position::LOST)
    }

    /// Returns the log's counters and current state.
    #[must_use]
    pub fn stats(&self) -> Stats {
        let (segments_free, segments_retired) = self.space.free_and_retired();
        Stats {
            writes_in_flight: self.flight.writing(),
            segments_used: self.space.used.len(),
            segments_free,
            segments_retired,
            segments_recycled: self.space.retirements,
            segments_created: self.space.created,
            reads: self.reading.count(),
            scrubbed_bytes: self.scrub.bytes,
            scrub_passes: self.scrub.passes,
            scrub_dropped: self.scrub.dropped,
            blocks_repaired: self.repair.repaired,
            ..self.stats
        }
    }

    /// Calls `found` with the latency, in nanoseconds, of every durable write that completed since
    /// the last call.
    pub fn take_write_latencies(&mut self, found: &mut dyn FnMut(u64)) {
        self.latencies.drain(..).for_each(found);
    }

    /// Requests the entries `first..=last` of a group, up to `bytes_max` bytes of payload.
    ///
    /// The first entry is returned even if it is larger. After further calls of `submit` and `poll`, [`Wal::next_read`]
    /// returns the result with `token`. The result may end before `last`.
    ///
    /// # Errors
    /// Fails if the request cannot be served. See [`ReadError`].
    pub fn read(
        &mut self,
        group: u64,
        first: u64,
        last: u64,
        bytes_max: u64,
        token: u64,
    ) -> Result<(), ReadError> {
        if let Some(failure) = self.failed {
            return Err(ReadError::Failed(failure));
        }
        let held = self
            .index
            .group(group)
            .ok_or(ReadError::Unknown { group })?;
        if first < held.first || first >= held.end() || last < first {
            return Err(ReadError::OutOfRange {
                first: held.first,
                end: held.end(),
            });
        }
        let last = last.min(held.end() - 1);
        self.reading.accept(group, first, last, bytes_max, token)
    }

    /// Returns the next damage that the scrubber found. The affected entries still count as held,
    /// so the caller must repair their blocks (see [`Wal::next_corrupt`]) or release them.
    pub fn next_damage(&mut self) -> Option<Damage> {
        self.scrub.next_found()
    }

    /// Returns the next corrupt block that can be repaired in place, together with the metadata
    /// records that the log can restore from memory. The caller must obtain copies of the entries
    /// that the block lists.
    pub fn next_corrupt(&mut self) -> Option<(CorruptBlock, Vec<OwnedRecord>)> {
        while let Some(seen) = self.repair.seen.pop_front() {
            if let Some(corrupt) = repair::name(&seen, &self.index) {
                return Some(corrupt);
            }
        }
        None
    }

    /// Starts to repair a block in place.
    ///
    /// `records` are intact copies of the entries that `corrupt` lists, and the metadata that `next_corrupt` returned.
    /// After further calls of `submit` and `poll`, [`Wal::next_repaired`] returns the outcome.
    ///
    /// Returns false while another repair is under way, or if the log has failed.
    #[must_use]
    pub fn repair(&mut self, corrupt: &CorruptBlock, records: &[OwnedRecord]) -> bool {
        let (corrupt, records) = (corrupt.clone(), records.to_vec());
        self.failed.is_none() && self.repair.accept(corrupt, records, &mut self.space)
    }

    /// Returns the outcome of a repair: the block, and whether all its records are intact on disk.
    pub fn next_repaired(&mut self) -> Option<(CorruptBlock, bool)> {
        self.repair.next_done()
    }

    /// Returns whether an entry that a read found damaged can still be repaired in place.
    ///
    /// Only the scrubber reports blocks for repair, so the result is false if the scrubber is disabled. It is also
    /// false if the entry was already lost when the log was opened, because the index has no position for that entry.
    #[must_use]
    pub fn may_be_repaired(&self, group: u64, index: u64) -> bool {
        let position = self.index.group(group).and_then(|one| one.position(index));
        self.scrub.is_on() && position.is_some_and(|at| at != Position::LOST)
    }

    fn repair_read(&mut self, operation: Operation, is_read: bool) {
        let mut sight = repair::LogView {
            index: &self.index,
            space: &mut self.space,
            life: &self.life,
            buffers: &mut self.reading.buffers,
        };
        self.repair
            .have_read(operation, is_read, &mut sight, &self.cipher);
    }

    fn repair_written(&mut self, operation: Operation, result: Result<(), DeviceError>) {
        let mut sight = repair::LogView {
            index: &self.index,
            space: &mut self.space,
            life: &self.life,
            buffers: &mut self.reading.buffers,
        };
        // The kernel may report a file's write error only once, to any writer. The repair's error can
        // therefore concern an ordinary block too, so the log must fail.
        if let Err(error) = self.repair.written(operation, result, &mut sight) {
            self.failed.get_or_insert(Failure::Write(error));
        }
    }

    /// Returns the token and the result of the next completed read.
    pub fn next_read(&mut self) -> Option<(u64, Result<Vec<OwnedRecord>, ReadError>)> {
        self.reading.next_answer()
    }

    fn begin_reads(&mut self, now_ns: u64) {
        let sight = crate::reading::LogView {
            index: &self.index,
            space: &self.space,
            life: &self.life,
            durable_end: self.durable_end,
        };
        self.reading.begin(&sight, &mut self.device, now_ns);
    }

    fn have_read(&mut self, operation: Operation, result: Result<(), DeviceError>) {
        let sight = crate::reading::LogView {
            index: &self.index,
            space: &self.space,
            life: &self.life,
            durable_end: self.durable_end,
        };
        if let Some(segment) = self
            .reading
            .have_read(&sight, operation, result, &mut self.cipher)
        {
            self.scrub.hurry(segment);
        }
    }
}
