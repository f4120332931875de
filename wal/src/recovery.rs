//! Recovery opens a log: it returns every record that survived, truncates a torn tail and reports
//! damage.
//!
//! Recovery walks the log block by block. A missing or incomplete block is a *hole*. The meaning of a hole depends on
//! the evidence on the disk, which includes the *watermarks*, a separate file that records how far the log was durable:
//!
//! | evidence that the block was durable | meaning | action |
//! |---|---|---|
//! | in a later block or segment, or in the watermarks | damage | report it and continue after it |
//! | none | a torn write that was never acknowledged | truncate the log there |
//!
//! - Every returned record had reached the disk completely. Records are returned in the order of
//!   appending.
//! - Truncated blocks never come back. Each opening starts a new *incarnation* of the log, whose first
//!   block invalidates the blocks of older incarnations from that point on.
//! - Losses are reported at their position in the log order. A report names the group and index if a header or the
//!   neighbouring entries reveal them. Otherwise it gives the number and kinds of the lost records, as far as the
//!   counts in the surrounding blocks show them.
//! - Valid blocks after a torn write were not acknowledged either, because acknowledgements are
//!   made in order.

pub(crate) mod survey;
pub(crate) mod taker;
pub(crate) mod walk;
pub(crate) mod window;

use std::collections::VecDeque;

use crate::block::tally::Tally;
use crate::cipher::log::{LogCipher, LogKeys};
use crate::damage::{Damage, DamageKind};
use crate::device::Source;
use crate::error::WalError;
use crate::filling::BlockLocation;
use crate::identity::Life;
use crate::index::Index;
use crate::limits::Options;
use crate::marks::{Trust, Watermarks};
use crate::mutants::{Mutant, is_planted};
use crate::record::Record;
use crate::recovery::walk::Walk;
use crate::recovery::window::Window;
use crate::space::Space;
use crate::wal::Lsn;

/// A record that has survived. Recovery passes it to the visitor while the log is opened.
#[derive(Debug, Clone, Copy)]
pub struct Recovered<'a> {
    /// The record's log sequence number.
    pub lsn: Lsn,
    /// The record, whose payload has been verified.
    pub record: Record<'a>,
    /// The sequence number of the segment that holds the record.
    pub segment: u64,
    /// The number of the file that holds the record.
    pub slot: u32,
    /// The record's offset in the file in bytes.
    pub offset: u64,
    /// True if the entry restarts its group: all earlier entries are dropped, whatever their index.
    pub restart: bool,
}

/// A loss of records that were durable but cannot be read. It is reported at its position in the
/// log order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lost {
    /// An entry whose header is readable but whose payload is damaged. The entries that it
    /// superseded stay superseded, and later entries are still returned.
    Entry {
        /// The group of the lost entry.
        group: u64,
        /// The index of the lost entry.
        index: u64,
    },
    /// A metadata record whose header is readable but whose payload is damaged. Any metadata
    /// returned earlier for this group is outdated.
    Metadata {
        /// The group of the lost metadata.
        group: u64,
    },
    /// Records whose headers are lost too, so that their groups and indexes are unknown.
    Unnamed {
        /// The number of lost records, if it is known.
        records: Option<u64>,
        /// True if the lost records may include metadata.
        metadata: bool,
        /// True if the lost records may include an entry that superseded others or restarted its
        /// group.
        turns: bool,
    },
    /// The end of the log is missing. Only the watermarks, which record in a separate file how far the
    /// log was durable, reveal this. If they covered every acknowledgement, [`crate::Wal::marked`]
    /// returns the state that each group had reached.
    End,
}

/// Receives the records while a log is opened.
pub trait Visit {
    /// Receives a record that survived.
    fn shown(&mut self, recovered: &Recovered<'_>);

    /// Receives a report of lost records.
    fn lost(&mut self, lost: Lost);
}

/// A visitor that ignores losses. It is for callers that read the losses from the recovery report instead.
pub(crate) struct ShownOnly<'a>(pub(crate) &'a mut dyn FnMut(&Recovered<'_>));

impl Visit for ShownOnly<'_> {
    fn shown(&mut self, recovered: &Recovered<'_>) {
        (self.0)(recovered);
    }

    fn lost(&mut self, _lost: Lost) {}
}

/// The torn tail at which the log was truncated, because a write had not completed there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cut {
    /// Sequence number of the segment.
    pub segment: u64,
    /// The number of the file.
    pub slot: u32,
    /// Offset in the file in bytes.
    pub offset: u64,
    /// The total size in bytes of the complete or torn blocks that were dropped.
    pub bytes: u64,
    /// The number of records in the dropped blocks with readable headers. None of them was ever
    /// reported as durable.
    pub records: u64,
}

/// The report of what recovery found when the log was opened.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Opening {
    /// True if no log existed before.
    pub is_new: bool,
    /// The number of segments in use.
    pub segments: u64,
    /// The number of blocks that were recovered.
    pub blocks: u64,
    /// The number of records that were passed to the visitor.
    pub records: u64,
    /// The total size of the recovered blocks in bytes.
    pub bytes: u64,
    /// Bytes read from the disk.
    pub bytes_read: u64,
    /// The torn tail, if there was one.
    pub cut: Option<Cut>,
    /// All damage that was found.
    pub damage: Vec<Damage>,
    /// How often this log was opened, this time included.
    pub incarnation: u32,
    /// The degree of certainty that the log still holds all acknowledged records.
    pub trust: Trust,
    /// True if the watermarks (the separate record of how far the log was durable) cover every acknowledgement that the
    /// previous process sent.
    pub is_marked: bool,
}

/// The state from which the log continues.
pub(crate) struct Recovery {
    pub(crate) life: Life,
    pub(crate) cipher: LogCipher,
    pub(crate) incarnation: u32,
    pub(crate) index: Index,
    pub(crate) space: Space,
    /// The location of the next block.
    pub(crate) tail: BlockLocation,
    /// True if writing may continue at `tail`. It is false if damage of unknown extent follows
    /// there.
    pub(crate) tail_is_sound: bool,
    pub(crate) next_block: u64,
    pub(crate) next_lsn: u64,
    pub(crate) tally: Tally,
    pub(crate) previous_crc: u32,
    pub(crate) opening: Opening,
}

/// Recovers the log on `device` without writing to it, and returns the state from which it
/// continues.
pub(crate) fn recover<D: Source>(
    device: &mut D,
    options: &Options,
    now_ns: u64,
    watermarks: &Watermarks,
    keys: Option<LogKeys>,
    visit: &mut dyn Visit,
) -> Result<Recovery, WalError> {
    let (slots, watermark) = (device.slots_now()?, watermarks.log());
    let mut window = Window::new(device);
    let survey = survey::survey(&mut window, &slots, options, watermark.is_some())?;
    let life = (survey.life).unwrap_or_else(|| new_life(options, now_ns, watermarks));
    // A different log's watermarks mean that the files were replaced, so acknowledged records are gone.
    let is_exchanged = watermark.is_some_and(|watermark| watermark.birth != life.birth);
    let watermark = watermark.filter(|_| !is_exchanged);
    let mut walk = Walk {
        window,
        life,
        segments: survey.segments,
        origins: survey.origins,
        index: Index::default(),
        opening: Opening {
            is_new: survey.life.is_none() && watermark.is_none(),
            ..Opening::default()
        },
        expected: 1,
        next_lsn: 1,
        tally: Some(Tally::default()),
        previous_crc: None,
        incarnation: 0,
        live: survey.live,
        dropped: Vec::new(),
        watermark,
        has_seen_all: watermark.is_some_and(|watermark| watermarks.saw_all(&watermark)),
        visit,
        cipher: LogCipher::new(keys, life),
        space: Space::new(VecDeque::new(), VecDeque::new(), 0, 0),
    };
    let order = walk.segments.iter().map(|one| one.slot).collect();
    walk.window.expect(order);
    walk.find_front();
    for &slot in &survey.missing {
        walk.damage(DamageKind::FileMissing, 0, Some(slot), 0, 0);
    }
    let (tail, tail_is_sound) = walk.run();
    walk.window.shortage.map_or(Ok(()), Err)?;
    walk.distrust_old_watermarks();
    if is_exchanged {
        walk.visit.lost(Lost::End);
    }
    walk.judge_missing_files(survey.missing.len());
    walk.finish(watermarks);
    let free = walk.free_with(survey.free);
    let used = std::mem::take(&mut walk.space.used);
    walk.opening.segments = used.len() as u64;
    Ok(Recovery {
        life,
        cipher: walk.cipher,
        incarnation: walk.opening.incarnation,
        index: walk.index,
        space: Space::new(used, free, survey.next_slot, options.segments_max),
        tail,
        tail_is_sound,
        next_block: walk.expected,
        next_lsn: walk.next_lsn,
        tally: walk.tally.unwrap_or_default(),
        previous_crc: walk.previous_crc.unwrap_or(0),
        opening: walk.opening,
    })
}

/// Returns the identity and creation time for a log without segments. A log that lost all its
/// segments keeps the creation time in its watermarks, so that it is not mistaken for a new log.
fn new_life(options: &Options, now_ns: u64, watermarks: &Watermarks) -> Life {
    let watermark = watermarks.log();
    Life {
        identity: options.identity,
        birth: watermark.map_or_else(|| watermarks.birth(now_ns), |watermark| watermark.birth),
    }
}

impl<D: Source> Walk<'_, D> {
    /// Distrusts watermarks that predate the log's latest opening. A version that does not update watermarks may have
    /// appended to the log since they were stored.
    fn distrust_old_watermarks(&mut self) {
        let newest = self.origins.newest();
        self.has_seen_all &= self
            .watermark
            .is_some_and(|watermark| watermark.incarnation >= newest);
    }

    /// Waits for outstanding reads and completes the report.
    fn finish(&mut self, watermarks: &Watermarks) {
        self.window.finish();
        self.opening.is_marked = self.has_seen_all;
        self.opening.trust = self.trust(watermarks);
        self.opening.incarnation = self.next_incarnation();
        self.opening.bytes_read = self.window.bytes_read;
    }

    /// Returns an incarnation number that is higher than all numbers in the log and in its
    /// watermarks.
    fn next_incarnation(&self) -> u32 {
        let marked = self.watermark.map_or(0, |watermark| watermark.incarnation);
        self.origins.newest().max(marked) + 1
    }

    /// Returns how certain it is that the log still holds all acknowledged records.
    fn trust(&self, watermarks: &Watermarks) -> Trust {
        match self.watermark {
            _ if self.opening.is_new => Trust::New,
            Some(_) if is_planted(Mutant::CopyTrusted) => Trust::Proven,
            Some(watermark) if self.has_seen_all && watermark.is_settled => Trust::Proven,
            Some(_) if !watermarks.is_original() => Trust::Copied,
            _ => Trust::Likely,
        }
    }

    /// Returns the files that may be overwritten: those in `free`, and those whose segments are not
    /// needed.
    fn free_with(&self, free: Vec<u32>) -> VecDeque<u32> {
        let in_use = |slot: u32| self.space.used.iter().any(|segment| segment.slot == slot);
        let found = self.segments.iter().map(|candidate| candidate.slot);
        free.into_iter()
            .chain(self.dropped.iter().copied())
            .chain(found.filter(|&slot| !in_use(slot)))
            .collect()
    }
}
