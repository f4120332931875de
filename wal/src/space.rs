//! Tracks which segment files are in use, retired (unneeded, but not yet reusable), free or being
//! created.
//!
//! - The segments in use have consecutive sequence numbers. Only the oldest is ever retired, so a superseded record
//!   never outlives the record that superseded it.
//! - A retired file is reused only after a durable block has declared its segment unneeded.
//! - Two free files are reserved: one for moving live records out of the oldest segment, and one for opening the log. A
//!   full log can therefore be opened, and can free space by releasing entries. Ordinary appends are refused while the
//!   reserve is incomplete.

use std::collections::VecDeque;

use crate::device::{Device, DeviceError};
use crate::index::Position;
use crate::limits::FULL_CREATE_RETRY_NS;
use crate::mutants::{Mutant, is_planted};
use crate::purge::Purge;
use crate::shortage::Shortage;

/// The number of reserved files: one for relocating records out of the oldest segment, and one for
/// opening after a crash.
const RESERVED: usize = 2;
/// The number of files that are preallocated for the next segment, in addition to the reserve.
const READY: usize = 1;

/// The placeholder for the file number (slot) of a segment whose file is missing.
pub(crate) const NO_SLOT: u32 = u32::MAX;

/// A segment in use.
#[derive(Debug, Clone)]
pub(crate) struct Segment {
    pub(crate) sequence: u64,
    pub(crate) slot: u32,
    /// The offset at which the segment's blocks end. For the newest segment, this is not updated by
    /// appends.
    pub(crate) end: u32,
    /// The number of live entries in the segment. `metas` is the number of live metadata records.
    pub(crate) entries: u64,
    pub(crate) metas: u64,
    /// The total size of the live records in bytes.
    pub(crate) bytes: u64,
    /// The log's LSN at the most recent time that one of this segment's records became unneeded. The segment can be
    /// retired only after that LSN is durable.
    pub(crate) last_death: u64,
    /// The incarnations (openings of the log) that wrote to the segment, as pairs of start offset and
    /// incarnation.
    pub(crate) incarnations: Vec<(u32, u32)>,
}

impl Segment {
    pub(crate) fn new(sequence: u64, slot: u32) -> Self {
        Self {
            sequence,
            slot,
            end: 0,
            entries: 0,
            metas: 0,
            bytes: 0,
            last_death: 0,
            incarnations: Vec::new(),
        }
    }

    /// Returns the incarnation that wrote the data at this offset.
    pub(crate) fn incarnation(&self, offset: u32) -> Option<u32> {
        self.incarnations
            .iter()
            .rev()
            .find(|&&(from, _)| from <= offset)
            .map(|&(_, incarnation)| incarnation)
    }
}

/// The segments of a log.
#[derive(Debug)]
pub(crate) struct Space {
    pub(crate) used: VecDeque<Segment>,
    retired: VecDeque<(u64, u32)>,
    free: VecDeque<u32>,
    /// The number of existing segment files.
    files: u32,
    /// The number that the next new file gets.
    next_slot: u32,
    segments_max: u32,
    creating: bool,
    refused_ns: Option<u64>,
    /// The resource that the process lacked, if the last attempt to create a file failed for that reason.
    shortage: Option<Shortage>,
    /// Segments made since opening, for the statistics.
    pub(crate) created: u64,
    /// Segments retired since opening.
    pub(crate) retirements: u64,
    pub(crate) purge: Purge,
}

impl Space {
    pub(crate) fn new(
        used: VecDeque<Segment>,
        free: VecDeque<u32>,
        next_slot: u32,
        segments_max: u32,
    ) -> Self {
        let files = (used
            .iter()
            .filter(|segment| segment.slot != NO_SLOT)
            .count()
            + free.len()) as u32;
        Self {
            used,
            retired: VecDeque::new(),
            free,
            files,
            next_slot,
            segments_max,
            creating: false,
            refused_ns: None,
            shortage: None,
            created: 0,
            retirements: 0,
            purge: Purge::default(),
        }
    }

    /// Returns the sequence number of the oldest segment in use, or 0 if there is none.
    pub(crate) fn oldest(&self) -> u64 {
        self.used.front().map_or(0, |segment| segment.sequence)
    }

    pub(crate) const fn files(&self) -> u32 {
        self.files
    }

    /// Returns the number of free files, and the number of retired files that will become free.
    pub(crate) fn free_and_retired(&self) -> (usize, usize) {
        (self.free.len(), self.retired.len())
    }

    /// Returns the segment in use whose sequence number has these low 32 bits.
    pub(crate) fn segment(&self, low: u32) -> Option<&Segment> {
        self.used
            .get(low.wrapping_sub(self.oldest() as u32) as usize)
    }

    fn segment_mut(&mut self, low: u32) -> &mut Segment {
        let nth = low.wrapping_sub(self.oldest() as u32) as usize;
        self.used
            .get_mut(nth)
            .expect("a live record lies in a used segment")
    }

    #[inline(always)]
    pub(crate) fn born(&mut self, position: Position, is_meta: bool) {
        let segment = self.segment_mut(position.segment);
        segment.bytes += u64::from(position.bytes);
        if is_meta {
            segment.metas += 1
        } else {
            segment.entries += 1
        }
    }

    pub(crate) fn died(&mut self, position: Position, is_meta: bool, lsn: u64) {
        if position == Position::LOST {
            return;
        }
        let segment = self.segment_mut(position.segment);
        segment.bytes -= u64::from(position.bytes);
        segment.last_death = segment.last_death.max(lsn);
        if is_meta {
            segment.metas -= 1
        } else {
            segment.entries -= 1
        }
    }

    /// Pins a segment, so that it is not retired even without live records. Returns false if the
    /// segment is not in use in this slot.
    pub(crate) fn hold(&mut self, sequence: u64, slot: u32) -> bool {
        let segment = self.used.iter_mut();
        let mut segment = segment.filter(|one| one.sequence == sequence && one.slot == slot);
        segment.next().map(|one| one.entries += 1).is_some()
    }

    /// Unpins a segment that `hold` pinned.
    pub(crate) fn let_go(&mut self, sequence: u64) {
        let mut segment = self.used.iter_mut().filter(|one| one.sequence == sequence);
        segment.next().expect("what is held stays").entries -= 1;
    }

    /// Returns whether only metadata keeps the oldest segment in use. The log can relocate metadata
    /// by itself.
    pub(crate) fn oldest_holds_only_metadata(&self) -> bool {
        self.used.len() > 1
            && self
                .used
                .front()
                .is_some_and(|oldest| oldest.entries == 0 && oldest.metas > 0)
    }

    /// Returns whether the oldest segment will be retired even if the caller releases no further
    /// entries.
    fn oldest_is_leaving(&self) -> bool {
        self.used.len() > 1 && self.used.front().is_some_and(|oldest| oldest.entries == 0)
    }

    /// Takes a free file for the next segment. Reserved files may be taken only to free space or to
    /// open the log.
    pub(crate) fn take_free(&mut self, may_use_reserve: bool) -> Option<u32> {
        let kept = if may_use_reserve { 0 } else { RESERVED };
        if self.free.len() <= kept {
            return None;
        }
        let first_without = |has: fn(&Purge, u32) -> bool| {
            self.free.iter().position(|slot| !has(&self.purge, *slot))
        };
        let at = first_without(Purge::is_stale).or_else(|| first_without(Purge::is_overwriting))?;
        let slot = self.free.remove(at)?;
        self.purge.taken(slot);
        Some(slot)
    }

    /// Marks all files as holding old records, so that the purge (the erasure of old records) overwrites them.
    pub(crate) fn begin_purge(&mut self) {
        let used = self.used.iter().map(|segment| segment.slot);
        let others = self.retired.iter().map(|(_, slot)| slot).chain(&self.free);
        for slot in used.chain(others.copied()).filter(|slot| *slot != NO_SLOT) {
            self.purge.mark_stale(slot);
        }
    }

    /// Tells the purge which files are free, and returns whether the purge needs the log to begin another segment.
    pub(crate) fn purge_needs_segment(&mut self) -> bool {
        let Some(newest) = self.used.back() else {
            return false;
        };
        for slot in &self.free {
            self.purge.seen_free(*slot, newest.sequence);
        }
        let has_clean_file = self.free.iter().any(|slot| !self.purge.is_stale(*slot));
        self.purge.awaits_segment(newest.sequence)
            || self.purge.is_stale(newest.slot) && has_clean_file
    }

    /// Returns whether the purge needs the caller to release the entries of the oldest segment.
    ///
    /// If the newest segment has old records too, the result is true only when the log has no free file beyond its
    /// reserve. Asking earlier would make the caller release entries twice.
    pub(crate) fn purge_needs_release(&self) -> bool {
        let is_stale = |segment: &Segment| self.purge.is_stale(segment.slot);
        let lacks_file = self.free.len() <= RESERVED && !self.has_some_soon();
        let is_ready = || !self.used.back().is_some_and(is_stale) && self.used.iter().any(is_stale);
        self.purge.is_on() && self.used.len() > 1 && (lacks_file || is_ready())
    }

    /// Returns whether a file will become available even if the caller releases no further entries.
    pub(crate) fn has_some_soon(&self) -> bool {
        let may_grow = self.files < self.segments_max && self.refused_ns.is_none();
        self.creating || may_grow || !self.retired.is_empty() || self.oldest_is_leaving()
    }

    /// Returns whether the last creation of a file failed, and at most one file is free beyond the
    /// reserve.
    pub(crate) fn is_tight(&self) -> bool {
        self.is_refused() && self.free.len() <= RESERVED + READY
    }

    /// Returns whether all reserved files are free. Every ordinary append checks this.
    pub(crate) fn has_reserve(&self) -> bool {
        self.free.len() >= RESERVED
    }

    /// Retires unneeded segments, oldest first. A segment is retired only once the records that made it unneeded are
    /// durable.
    pub(crate) fn retire(&mut self, durable: u64) {
        while self.used.len() > 1 {
            let oldest = &self.used[0];
            if oldest.entries + oldest.metas > 0 || oldest.last_death > durable {
                return;
            }
            if oldest.slot != NO_SLOT {
                self.retired.push_back((oldest.sequence, oldest.slot));
            }
            self.retirements += 1;
            self.used.pop_front();
        }
    }

    /// Frees the files of the retired segments with numbers below `live`. Call it when a durable block has declared
    /// those segments unneeded.
    pub(crate) fn confirmed(&mut self, live: u64) {
        let early = is_planted(Mutant::RetiredTooEarly);
        while self
            .retired
            .front()
            .is_some_and(|&(sequence, _)| sequence < live || early)
        {
            let (_, slot) = self.retired.pop_front().expect("there is a front");
            if early {
                // The planted bug makes the very next segment reuse this file.
                self.free.push_front(slot);
            } else {
                self.free.push_back(slot);
            }
        }
    }

    /// Starts to preallocate a file if too few are free and the limit allows it.
    pub(crate) fn grow(&mut self, device: &mut impl Device, now_ns: u64) {
        let ready = self.free.len() + self.retired.len();
        if self.creating || ready >= READY + RESERVED || self.files >= self.segments_max {
            return;
        }
        if self
            .refused_ns
            .is_some_and(|refused| now_ns < refused.saturating_add(FULL_CREATE_RETRY_NS))
        {
            return;
        }
        self.creating = true;
        device.create(now_ns, self.next_slot);
    }

    pub(crate) fn made(&mut self, slot: u32, result: Result<(), DeviceError>, now_ns: u64) {
        self.creating = false;
        self.shortage = result.err().and_then(DeviceError::shortage);
        match result {
            Ok(()) => self.add_file(slot),
            Err(_) => self.refused_ns = Some(now_ns),
        }
    }

    pub(crate) fn add_file(&mut self, slot: u32) {
        self.free.push_back(slot);
        self.files += 1;
        self.created += 1;
        self.next_slot = self.next_slot.max(slot + 1);
        self.refused_ns = None;
    }

    pub(crate) const fn next_slot(&self) -> u32 {
        self.next_slot
    }

    /// If a segment file is needed but cannot be created, returns the resource that the process lacks, such as file
    /// descriptors.
    pub(crate) fn shortage(&self) -> Option<Shortage> {
        let ready = self.free.len() + self.retired.len();
        self.shortage.filter(|_| ready < READY + RESERVED)
    }

    /// Returns whether the last attempt to create a file failed.
    pub(crate) const fn is_refused(&self) -> bool {
        self.refused_ns.is_some()
    }
}
