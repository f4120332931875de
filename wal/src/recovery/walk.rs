//! The second pass of recovery, which walks over the blocks from the oldest segment to the last valid
//! block. A *hole* is a missing or incomplete block, and an *incarnation* is one opening of the log.

use crate::block::tally::Tally;
use crate::block::{self, BLOCK_HEADER_BYTES, BlockHeader, Records};
use crate::cipher::log::LogCipher;
use crate::damage::{Damage, DamageKind};
use crate::device::{ALIGNMENT, Source};
use crate::filling::BlockLocation;
use crate::identity::{Life, Seeds};
use crate::index::Index;
use crate::marks::LogWatermark;
use crate::mutants::{Mutant, is_planted};
use crate::recovery::survey::{Candidate, Origins, header_at};
use crate::recovery::taker::{RecordIndexer, Seen};
use crate::recovery::window::Window;
use crate::recovery::{Cut, Lost, Opening, Visit};
use crate::segment::{SEGMENT_HEADER_BYTES, SegmentHeader};
use crate::space::{NO_SLOT, Segment, Space};

const PAGE: u64 = ALIGNMENT as u64;
const FIRST_BLOCK_AT: u64 = SEGMENT_HEADER_BYTES as u64;

/// The number of LSNs that are skipped after a loss of an unknown number of records.
const LOST_LSNS: u64 = 1 << 20;

/// The 16-bit counts of records by kind may wrap around, and so become useless, once this many records are lost.
const COUNTED_RECORDS_MAX: u64 = u16::MAX as u64;

/// The state of the walk, and the results that it has collected.
pub(crate) struct Walk<'a, D: Source> {
    pub(crate) window: Window<'a, D>,
    pub(crate) life: Life,
    pub(crate) cipher: LogCipher,
    pub(crate) segments: Vec<Candidate>,
    pub(crate) origins: Origins,
    pub(crate) index: Index,
    pub(crate) space: Space,
    pub(crate) opening: Opening,
    /// The sequence number that the next block must have.
    pub(crate) expected: u64,
    pub(crate) next_lsn: u64,
    /// The counts of metadata records and of superseding entries before `next_lsn`, if they are known.
    pub(crate) tally: Option<Tally>,
    /// The header checksum of the previous block, if that block was readable.
    pub(crate) previous_crc: Option<u32>,
    pub(crate) incarnation: u32,
    /// The oldest needed segment, according to the highest `live` value in any header that was
    /// read.
    pub(crate) live: u64,
    /// The files whose segments turned out to be unneeded.
    pub(crate) dropped: Vec<u32>,
    /// The watermark that records how far the log was durable, if there is one.
    pub(crate) watermark: Option<LogWatermark>,
    /// True if nothing was acknowledged after `watermark` was stored.
    pub(crate) has_seen_all: bool,
    pub(crate) visit: &'a mut dyn Visit,
}

/// A position in the walk: an index into `segments`, and an offset in that segment.
type WalkPosition = (usize, u64);

enum NextBlock {
    Go(WalkPosition),
    /// The log ends at this position. The flag is true if writing may continue there.
    End(WalkPosition, bool),
}

/// The evidence that was found after a hole.
struct Ahead {
    /// The sequence number of the last block that is known to have been durable.
    durable: u64,
    /// The first valid block after the hole.
    next: Option<(WalkPosition, BlockHeader)>,
    bytes: u64,
    records: u64,
}

impl<D: Source> Walk<'_, D> {
    /// Walks to the end of the log. Returns the location after the last block, and whether writing
    /// may continue there.
    pub(crate) fn run(&mut self) -> (BlockLocation, bool) {
        let nowhere = BlockLocation {
            slot: 0,
            segment: 0,
            offset: 0,
            seeds: self.life.seeds(0, 0),
        };
        let Some(first) = self.segments.first().copied() else {
            if self.marked() > 0 {
                self.damage(DamageKind::SegmentMissing, 1, None, 0, 0);
                self.lose_end(self.marked());
            }
            return (nowhere, true);
        };
        self.expected = first.first_block;
        self.next_lsn = first.first_lsn;
        if first.header.is_none()
            && self.look_ahead(0, FIRST_BLOCK_AT).durable < first.begins_at_least()
        {
            // The log's very first write was torn, so nothing was ever acknowledged.
            return (self.end(0, FIRST_BLOCK_AT), true);
        }
        self.enter(0);
        if first.first_offset > FIRST_BLOCK_AT {
            self.damage(
                DamageKind::Block,
                first.segment,
                Some(first.slot),
                FIRST_BLOCK_AT,
                first.first_offset - FIRST_BLOCK_AT,
            );
        }
        let is_front_lost =
            first.first_offset > FIRST_BLOCK_AT || self.live < first.segment && self.live > 0;
        if is_front_lost {
            self.lose_unknown();
        }
        let (mut nth, mut offset) = (0, first.first_offset);
        loop {
            match self.step(nth, offset) {
                NextBlock::Go(next) => (nth, offset) = next,
                NextBlock::End((nth, offset), is_sound) => {
                    return (self.end(nth, offset), is_sound);
                }
            }
        }
    }

    /// Returns the location at which writing continues. A segment without any valid block is
    /// discarded and will be started again.
    fn end(&mut self, nth: usize, offset: u64) -> BlockLocation {
        let candidate = self.segments[nth];
        let seeds = self.life.seeds(candidate.segment, self.incarnation);
        let (slot, segment, offset) = (candidate.slot, candidate.segment, offset as u32);
        let tail = self.space.used.back();
        if segment < self.live {
            // A block in the truncated tail declared this segment unneeded. A later recovery may see that block again
            // and skip the segment. So continue with segment `live`, the oldest segment that the block declares as
            // needed.
            self.space.used.clear();
            self.index = Index::default();
            return BlockLocation {
                slot,
                segment: self.live - 1,
                offset: 0,
                seeds,
            };
        }
        if tail.is_some_and(|tail| !tail.incarnations.is_empty()) {
            let early = is_planted(Mutant::TailOverwritten) && u64::from(offset) > FIRST_BLOCK_AT;
            let offset = offset - if early { PAGE as u32 } else { 0 };
            return BlockLocation {
                slot,
                segment,
                offset,
                seeds,
            };
        }
        self.space.used.pop_back();
        let slot = self.space.used.back().map_or(NO_SLOT, |before| before.slot);
        let offset = candidate
            .header
            .map_or(0, |header| header.previous_end.get());
        BlockLocation {
            slot,
            segment: segment - 1,
            offset,
            seeds,
        }
    }

    fn step(&mut self, nth: usize, offset: u64) -> NextBlock {
        let candidate = self.segments[nth];
        if offset + PAGE > self.end_of(nth) {
            let Some(next) = self.following(nth) else {
                let is_whole = self.marked() < self.expected;
                if !is_whole {
                    let (missing, bytes) = (candidate.segment + 1, self.window.segment_bytes());
                    self.damage(DamageKind::SegmentMissing, missing, None, 0, bytes);
                    self.lose_end(self.marked());
                }
                return NextBlock::End((nth, offset), is_whole);
            };
            if self.joins(&candidate, &next) {
                self.enter(nth + 1);
                return NextBlock::Go((nth + 1, FIRST_BLOCK_AT));
            }
            return self.hole(nth, offset, None);
        }
        let header = header_at(&mut self.window, &self.life, &candidate, offset);
        let Some(header) = header.filter(|header| self.follows(header)) else {
            return self.hole(nth, offset, None);
        };
        let block = self
            .window
            .view(candidate.slot, offset, header.block_bytes());
        let is_intact = block::is_intact(&header, header.seeds(&self.life), block);
        if !is_intact && !is_planted(Mutant::TornTailAccepted) {
            return self.hole(nth, offset, Some(header));
        }
        self.accept(nth, offset, &header, true);
        NextBlock::Go((nth, offset + header.block_bytes() as u64))
    }

    /// Returns the segment after the `nth`, unless a later incarnation has invalidated it.
    fn following(&self, nth: usize) -> Option<Candidate> {
        let next = self.segments.get(nth + 1)?;
        (!self.is_void(next)).then_some(*next)
    }

    /// Returns whether a later incarnation has invalidated this segment.
    fn is_void(&self, segment: &Candidate) -> bool {
        (self.origins).is_void(segment.incarnation, segment.first_block)
    }

    /// Returns the offset at which the `nth` segment ends according to the next segment's header,
    /// or else the size of the file.
    fn end_of(&self, nth: usize) -> u64 {
        let whole = self.window.segment_bytes();
        let Some(next) = self.following(nth) else {
            return whole;
        };
        let is_adjacent = next.segment == self.segments[nth].segment + 1;
        let header = next
            .header
            .filter(|_| is_adjacent && next.incarnation >= self.incarnation);
        header.map_or(whole, |header| {
            u64::from(header.previous_end.get()).clamp(FIRST_BLOCK_AT, whole)
        })
    }

    fn joins(&self, candidate: &Candidate, next: &Candidate) -> bool {
        let is_adjacent =
            next.segment == candidate.segment + 1 && next.first_block == self.expected;
        // The segment header and the first block are one write, so if the header is invalid, the block counts as a
        // hole.
        let chains = |header: SegmentHeader| self.chains(header.previous_crc.get());
        is_adjacent && next.incarnation >= self.incarnation && next.header.is_some_and(chains)
    }

    /// Returns whether a block with this `previous_crc` may follow the last block read. Zero
    /// matches any block.
    fn chains(&self, previous_crc: u32) -> bool {
        previous_crc == 0 || self.previous_crc.is_none_or(|crc| crc == previous_crc)
    }

    fn counts(&self, header: &BlockHeader) -> bool {
        let (incarnation, sequence) = (header.incarnation.get(), header.sequence.get());
        incarnation >= self.incarnation
            && sequence >= self.expected
            && !self.origins.is_void(incarnation, sequence)
    }

    fn follows(&self, header: &BlockHeader) -> bool {
        self.counts(header)
            && header.sequence.get() == self.expected
            && self.chains(header.previous_crc.get())
    }

    /// Decides whether a hole is a torn tail or damage, and handles it. `torn` is the block's header if the header is
    /// readable.
    fn hole(&mut self, nth: usize, offset: u64, torn: Option<BlockHeader>) -> NextBlock {
        let behind = offset + torn.map_or(PAGE, |header| header.block_bytes() as u64);
        let ahead = self.look_ahead(nth, behind);
        let candidate = self.segments[nth];
        if ahead.durable < self.expected || is_planted(Mutant::CutsAtDamage) {
            let torn_bytes = torn.map_or(0, |header| header.block_bytes() as u64);
            let torn_records = torn.map_or(0, |header| u64::from(header.records.get()));
            let (bytes, records) = (ahead.bytes + torn_bytes, ahead.records + torn_records);
            let cut = Cut {
                segment: candidate.segment,
                slot: candidate.slot,
                offset,
                bytes,
                records,
            };
            self.opening.cut = (bytes > 0).then_some(cut);
            return NextBlock::End((nth, offset), true);
        }
        if let Some(header) = torn {
            self.accept(nth, offset, &header, false);
            return NextBlock::Go((nth, offset + header.block_bytes() as u64));
        }
        let end = self.end_of(nth);
        let slot = Some(candidate.slot);
        match ahead.next {
            // All blocks up to the next valid one were durable, so this is damage, and the walk
            // continues after it.
            Some((next, header)) if header.sequence.get() <= ahead.durable + 1 => {
                if !self.salvage(nth, offset, next, &header) {
                    self.skip(nth, offset, next);
                }
                self.expected = header.sequence.get();
                self.previous_crc = None;
                NextBlock::Go(next)
            }
            // Durable blocks are lost and their end is unknown, so the log continues in a new
            // segment.
            _ => {
                self.damage(
                    DamageKind::Block,
                    candidate.segment,
                    slot,
                    offset,
                    end.saturating_sub(offset),
                );
                self.lose_end(ahead.durable);
                NextBlock::End((nth, offset), false)
            }
        }
    }

    /// Reports everything between two positions as damaged, and registers the segments in between as in use.
    fn skip(&mut self, nth: usize, offset: u64, next: WalkPosition) {
        for skipped in nth..=next.0 {
            let candidate = self.segments[skipped];
            if skipped > nth {
                if self.is_void(&candidate) {
                    continue;
                }
                self.enter(skipped);
            }
            let from = if skipped == nth {
                offset
            } else {
                FIRST_BLOCK_AT
            };
            let until = if skipped == next.0 {
                next.1
            } else {
                self.end_of(skipped)
            };
            if until > from {
                let slot = Some(candidate.slot);
                self.damage(
                    DamageKind::Block,
                    candidate.segment,
                    slot,
                    from,
                    until - from,
                );
            }
        }
    }

    /// Scans the blocks after a hole until there is enough evidence to classify the hole.
    fn look_ahead(&mut self, nth: usize, offset: u64) -> Ahead {
        let mut ahead = Ahead {
            durable: 0,
            next: None,
            bytes: 0,
            records: 0,
        };
        for nth_ahead in nth..self.segments.len() {
            let candidate = self.segments[nth_ahead];
            if nth_ahead > nth {
                if self.is_void(&candidate) {
                    continue;
                }
                let durable = candidate.header.map_or(0, |header| header.durable.get());
                ahead.durable = ahead.durable.max(durable);
            }
            let from = if nth_ahead == nth {
                offset
            } else {
                FIRST_BLOCK_AT
            };
            let end = if nth_ahead == nth {
                self.end_of(nth)
            } else {
                self.window.segment_bytes()
            };
            let mut headers = Vec::new();
            for offset in (from..end).step_by(ALIGNMENT) {
                if let Some(header) = header_at(&mut self.window, &self.life, &candidate, offset) {
                    self.origins
                        .learn(header.incarnation.get(), header.origin.get());
                    ahead.durable = ahead.durable.max(header.durable.get());
                    self.live = self.live.max(header.live.get());
                    headers.push((offset, header));
                }
            }
            for (offset, header) in headers
                .into_iter()
                .filter(|(_, header)| self.counts(header))
            {
                ahead.bytes += header.block_bytes() as u64;
                ahead.records += u64::from(header.records.get());
                ahead.next.get_or_insert(((nth_ahead, offset), header));
            }
            let is_decided = |header: &BlockHeader| header.sequence.get() <= ahead.durable + 1;
            if ahead.durable >= self.expected
                && ahead
                    .next
                    .as_ref()
                    .is_some_and(|(_, header)| is_decided(header))
            {
                break;
            }
        }
        ahead.durable = ahead.durable.max(self.marked());
        ahead
    }

    /// Returns the last durable block according to the watermarks. Returns 0 if the watermarks
    /// prove that no record is missing, or if they belong to an older incarnation.
    fn marked(&self) -> u64 {
        let newest = self.origins.newest();
        // After a power failure the watermark may be outdated. Even a missing empty block then matters, because records
        // may have followed it.
        let may_miss =
            |watermark: &LogWatermark| watermark.next_lsn > self.next_lsn || !self.has_seen_all;
        let knows_more =
            |watermark: &LogWatermark| watermark.incarnation >= newest && may_miss(watermark);
        self.watermark
            .filter(knows_more)
            .map_or(0, |watermark| watermark.block)
    }

    /// Reports that the end of the log is lost: it was durable up to block `durable`, but ends
    /// earlier.
    fn lose_end(&mut self, durable: u64) {
        self.expected = durable + 1;
        self.previous_crc = None;
        let watermark = self
            .watermark
            .filter(|watermark| watermark.block == durable);
        if let Some(watermark) = watermark.filter(|_| self.has_seen_all) {
            self.next_lsn = self.next_lsn.max(watermark.next_lsn);
            self.tally = Some(watermark.tally);
            self.visit.lost(Lost::End);
            return;
        }
        // Leave a gap in the LSNs, so that the next opening detects the loss too.
        let known = watermark.map_or(0, |watermark| watermark.next_lsn);
        self.next_lsn = self.next_lsn.max(known) + LOST_LSNS;
        self.lose_unknown();
    }

    /// Adds the `nth` segment to the segments in use, with placeholders for any missing segments
    /// before it.
    fn enter(&mut self, nth: usize) {
        let candidate = self.segments[nth];
        let from = self
            .space
            .used
            .back()
            .map_or(candidate.segment, |segment| segment.sequence + 1);
        for missing in from..candidate.segment {
            self.damage(
                DamageKind::SegmentMissing,
                missing,
                None,
                0,
                self.window.segment_bytes(),
            );
            self.space.used.push_back(Segment::new(missing, NO_SLOT));
        }
        if candidate.header.is_none() {
            self.damage(
                DamageKind::SegmentHeader,
                candidate.segment,
                Some(candidate.slot),
                0,
                FIRST_BLOCK_AT,
            );
        }
        self.space
            .used
            .push_back(Segment::new(candidate.segment, candidate.slot));
    }

    /// Finds the first needed segment, and reports missing segments before it.
    ///
    /// A file that was waiting to be recycled still looks like a segment. In case of doubt, this function reads the
    /// `live` field (the oldest needed segment) of every block.
    pub(crate) fn find_front(&mut self) {
        let Some(first) = self.segments.first().copied() else {
            return;
        };
        if first.header.is_some() && first.segment <= self.live {
            return;
        }
        for candidate in self.segments.clone() {
            for offset in (FIRST_BLOCK_AT..self.window.segment_bytes()).step_by(ALIGNMENT) {
                let header = header_at(&mut self.window, &self.life, &candidate, offset);
                self.live = self.live.max(header.map_or(0, |header| header.live.get()));
            }
        }
        self.dropped.extend(
            self.segments
                .iter()
                .filter(|one| one.segment < self.live)
                .map(|one| one.slot),
        );
        self.segments.retain(|one| one.segment >= self.live);
        let Some(first) = self.segments.first().copied() else {
            return;
        };
        for missing in self.live..first.segment {
            let bytes = self.window.segment_bytes();
            self.damage(DamageKind::SegmentMissing, missing, None, 0, bytes);
        }
    }

    /// Accepts a block as part of the log: passes its records to the visitor and reports the
    /// damaged ones.
    fn accept(&mut self, nth: usize, offset: u64, header: &BlockHeader, is_intact: bool) {
        let candidate = self.segments[nth];
        self.origins
            .learn(header.incarnation.get(), header.origin.get());
        let segment = self.space.used.back_mut().expect("the walk has entered it");
        if segment.incarnations.is_empty() || header.incarnation.get() != self.incarnation {
            segment
                .incarnations
                .push((offset as u32, header.incarnation.get()));
        }
        segment.end = offset as u32 + header.block_bytes() as u32;
        self.incarnation = header.incarnation.get();
        self.lose_between(header);
        self.previous_crc = Some(header.header_crc.get());
        self.expected = header.next_sequence();
        self.live = self.live.max(header.live.get());
        self.opening.blocks += 1;
        self.opening.bytes += header.block_bytes() as u64;
        let (own, before) = (header.own(), header.before());
        let bytes = header.block_bytes();
        let seeds = header.seeds(&self.life);
        let seen = if is_intact {
            self.take_intact(candidate, offset, bytes, header, seeds)
        } else {
            self.take_records(candidate, offset, bytes, header, seeds, own)
        };
        if seen.lost == 0 && !seen.whole {
            // Every record header is valid, but together they do not match the block's
            // `records_crc`.
            let slot = Some(candidate.slot);
            self.damage(
                DamageKind::Records,
                candidate.segment,
                slot,
                offset,
                bytes as u64,
            );
            self.lose_unknown();
        }
        self.next_lsn = header.next_lsn();
        let own = if seen.lost == 0 {
            Some(seen.tally)
        } else {
            own
        };
        self.tally = before.zip(own).map(|(before, own)| before.plus(own));
    }

    /// Passes the records of a block to the visitor. All checksums of the block have just been
    /// verified.
    fn take_intact(
        &mut self,
        candidate: Candidate,
        offset: u64,
        bytes: usize,
        header: &BlockHeader,
        seeds: Seeds,
    ) -> Seen {
        let block = self.window.view(candidate.slot, offset, bytes);
        let mut taker = RecordIndexer {
            candidate,
            index: &mut self.index,
            space: &mut self.space,
            opening: &mut self.opening,
            visit: &mut *self.visit,
        };
        let mut tally = Tally::default();
        for (found, lsn) in Records::trusting(header, seeds, block).zip(header.first_lsn.get()..) {
            tally.count(found.record.kind, found.turn);
            taker.take(&found, lsn, block, offset, &mut self.cipher);
        }
        Seen {
            tally,
            lost: 0,
            whole: true,
        }
    }

    /// Passes the readable records of a damaged block to the visitor, and reports the lost ones.
    /// `own` holds the block's counts by kind, if they are known.
    fn take_records(
        &mut self,
        candidate: Candidate,
        offset: u64,
        bytes: usize,
        header: &BlockHeader,
        seeds: Seeds,
        own: Option<Tally>,
    ) -> Seen {
        let block = self.window.view(candidate.slot, offset, bytes);
        let seen = Seen::of(header, Records::new(header, seeds, block));
        let mut taker = RecordIndexer {
            candidate,
            index: &mut self.index,
            space: &mut self.space,
            opening: &mut self.opening,
            visit: &mut *self.visit,
        };
        let mut records = Records::new(header, seeds, block);
        let mut lsn = header.first_lsn.get();
        loop {
            for found in records.by_ref() {
                taker.take(&found, lsn, block, offset, &mut self.cipher);
                lsn += 1;
            }
            let from = records.offset();
            let Some(lost) = records.resume() else { break };
            lsn += u64::from(lost);
            taker.lose(from, records.offset(), lost, seen.missing(own));
        }
        let end = offset + bytes as u64;
        let (lost, from) = (records.left(), records.offset());
        if lost > 0 {
            taker.lose(from, end as u32, lost, seen.missing(own));
        }
        seen
    }

    /// Recovers the records of a single block whose header is lost, by deducing that header from
    /// the neighbouring blocks. Returns false if that is impossible.
    ///
    /// The records are verified with the incarnation of the previous block. That is correct for
    /// every block with records, because an incarnation starts with an empty block.
    fn salvage(
        &mut self,
        nth: usize,
        offset: u64,
        next: WalkPosition,
        header: &BlockHeader,
    ) -> bool {
        let candidate = self.segments[nth];
        let is_alone = header.sequence.get() == self.expected + 1 && self.incarnation > 0;
        let end = if next.0 == nth {
            next.1
        } else if next == (nth + 1, FIRST_BLOCK_AT)
            && self.segments[nth + 1].segment == candidate.segment + 1
        {
            self.end_of(nth)
        } else {
            return false;
        };
        let records = header.first_lsn.get().checked_sub(self.next_lsn);
        let Some(records) = records.filter(|&records| is_alone && records < COUNTED_RECORDS_MAX)
        else {
            return false;
        };
        // If the files were copied at different times, the neighbouring blocks may leave no space for a block between
        // them. There is then nothing to recover.
        let bytes = end.saturating_sub(offset) as usize;
        if bytes < BLOCK_HEADER_BYTES {
            return false;
        }
        let seeds = self.life.seeds(candidate.segment, self.incarnation);
        let mut stand_in = *header;
        stand_in.offset = (offset as u32).into();
        stand_in.first_lsn = self.next_lsn.into();
        stand_in.records = (records as u32).into();
        stand_in.body_bytes = ((bytes - BLOCK_HEADER_BYTES) as u32).into();
        let (slot, segment) = (Some(candidate.slot), candidate.segment);
        self.damage(DamageKind::Block, segment, slot, offset, PAGE);
        let own = header
            .before()
            .zip(self.tally)
            .map(|(before, tally)| before.since(tally));
        let held = self.space.used.back_mut().expect("the walk has entered it");
        if held.incarnations.is_empty() {
            held.incarnations.push((offset as u32, self.incarnation));
        }
        let seen = self.take_records(candidate, offset, bytes, &stand_in, seeds, own);
        self.next_lsn = header.first_lsn.get();
        let own = if seen.lost == 0 {
            Some(seen.tally)
        } else {
            own
        };
        self.tally = self.tally.zip(own).map(|(tally, own)| tally.plus(own));
        if next.0 > nth {
            self.enter(next.0);
        }
        true
    }

    /// Reports the records that are missing between the last block read and this one.
    fn lose_between(&mut self, header: &BlockHeader) {
        let records = header.first_lsn.get().saturating_sub(self.next_lsn);
        if records == 0 {
            return;
        }
        let lost = header
            .before()
            .zip(self.tally)
            .filter(|_| records < COUNTED_RECORDS_MAX)
            .map(|(before, tally)| before.since(tally));
        self.visit.lost(Lost::Unnamed {
            records: (records < LOST_LSNS).then_some(records),
            metadata: lost.is_none_or(|lost| lost.metas > 0),
            turns: lost.is_none_or(|lost| lost.turns > 0),
        });
    }

    fn lose_unknown(&mut self) {
        self.tally = None;
        self.visit.lost(Lost::Unnamed {
            records: None,
            metadata: true,
            turns: true,
        });
    }

    /// Reports a possible loss if there are more missing files than missing segments. Each surplus missing file may
    /// have been free, but it may also have held the end of the log.
    pub(crate) fn judge_missing_files(&mut self, files: usize) {
        if self.has_seen_all && self.marked() < self.expected {
            // The watermarks prove that the end of the log is intact.
            return;
        }
        let is_segment = |damage: &&Damage| damage.kind == DamageKind::SegmentMissing;
        if files > self.opening.damage.iter().filter(is_segment).count() {
            self.lose_unknown();
        }
    }

    /// Reports damage without a known group.
    pub(crate) fn damage(
        &mut self,
        kind: DamageKind,
        segment: u64,
        slot: Option<u32>,
        offset: u64,
        bytes: u64,
    ) {
        let damage = Damage {
            segment,
            slot,
            offset,
            bytes,
            kind,
            group: None,
            first: None,
            last: None,
        };
        self.opening.damage.push(damage);
    }
}
