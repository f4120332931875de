//! Opening a log: returns every record that survived, cuts an incomplete end, and reports damage.
//!
//! The walk goes block by block. A missing or incomplete block is a *hole*. Evidence alone decides what it means:
//!
//! | evidence | meaning | what is done |
//! |---|---|---|
//! | a later block or segment says that the hole's block was durable | damage | reported; the walk continues behind it |
//! | none | a write that never completed and was not acknowledged | the log is cut there |
//!
//! - Every record returned was durable or had reached the disk whole; the order is that of appending.
//! - Nothing that was cut comes back: the next block opens a new incarnation, and older ones end before it.
//! - Losses are reported at their place in the order: by group and index if a header or neighbours tell them, else as a
//!   number of records and their kind, as far as the blocks around them count them.
//! - A later block behind a cut was not acknowledged either, since acknowledgements are made in order.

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
use crate::filling::Place;
use crate::identity::Life;
use crate::index::Index;
use crate::limits::Options;
use crate::marks::{Marks, Trust};
use crate::mutants::{Mutant, is_planted};
use crate::record::Record;
use crate::recovery::walk::Walk;
use crate::recovery::window::Window;
use crate::space::Space;
use crate::wal::Lsn;

/// A record that survived, as it is shown while the log is opened.
#[derive(Debug, Clone, Copy)]
pub struct Recovered<'a> {
    /// Its place in the log's order.
    pub lsn: Lsn,
    /// The record, its payload verified.
    pub record: Record<'a>,
    /// Sequence number of its segment.
    pub segment: u64,
    /// The file it is in.
    pub slot: u32,
    /// Its offset in the file in bytes.
    pub offset: u64,
    /// Its group's entries begin anew with it: all before it are dropped, whatever their index.
    pub restart: bool,
}

/// Records that were durable and cannot be read, reported at their place in the order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lost {
    /// One entry with a readable header. What it superseded stays superseded; what follows it is returned.
    Entry {
        /// Its group.
        group: u64,
        /// Its index.
        index: u64,
    },
    /// Metadata of a group with a readable header: metadata returned before is older.
    Metadata {
        /// Its group.
        group: u64,
    },
    /// Records of any group, their names lost with them.
    Unnamed {
        /// How many, where that is known.
        records: Option<u64>,
        /// Whether metadata may be among them.
        metadata: bool,
        /// Whether an entry may be among them that superseded others or began its group anew.
        turns: bool,
    },
    /// The end of the log, which only its marks know. [`crate::Wal::marked`] has where groups stood, if the marks saw
    /// every promise.
    End,
}

/// Receives the records while a log is opened.
pub trait Visit {
    /// A record survived.
    fn shown(&mut self, recovered: &Recovered<'_>);

    /// Records did not.
    fn lost(&mut self, lost: Lost);
}

/// A visitor that reads of losses in the report alone.
pub(crate) struct ShownOnly<'a>(pub(crate) &'a mut dyn FnMut(&Recovered<'_>));

impl Visit for ShownOnly<'_> {
    fn shown(&mut self, recovered: &Recovered<'_>) {
        (self.0)(recovered);
    }

    fn lost(&mut self, _lost: Lost) {}
}

/// Where the log was cut: a write had not ended there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cut {
    /// Sequence number of the segment.
    pub segment: u64,
    /// The file.
    pub slot: u32,
    /// Offset in the file in bytes.
    pub offset: u64,
    /// Bytes of blocks, whole or torn, that were dropped there and behind.
    pub bytes: u64,
    /// Records in them with readable headers; none was ever durable.
    pub records: u64,
}

/// What opening found.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Opening {
    /// Whether there was no log before.
    pub is_new: bool,
    /// Segments that hold the log.
    pub segments: u64,
    /// Blocks read.
    pub blocks: u64,
    /// Records shown.
    pub records: u64,
    /// Bytes of these blocks.
    pub bytes: u64,
    /// Bytes read from the disk.
    pub bytes_read: u64,
    /// The torn tail, if there was one.
    pub cut: Option<Cut>,
    /// Everything found wrong.
    pub damage: Vec<Damage>,
    /// How often this log was opened, this time included.
    pub incarnation: u32,
    /// Whether the log still holds everything that was promised.
    pub trust: Trust,
    /// The marks saw every promise until the last process ended.
    pub is_marked: bool,
}

/// The state from which the log continues.
pub(crate) struct Recovery {
    pub(crate) life: Life,
    pub(crate) cipher: LogCipher,
    pub(crate) incarnation: u32,
    pub(crate) index: Index,
    pub(crate) space: Space,
    /// Where the next block goes.
    pub(crate) tail: Place,
    /// Whether writing may continue there; not if damage of unknown extent is in the way.
    pub(crate) tail_is_sound: bool,
    pub(crate) next_block: u64,
    pub(crate) next_lsn: u64,
    pub(crate) tally: Tally,
    pub(crate) previous_crc: u32,
    pub(crate) opening: Opening,
}

/// Reads the log on `device`.
pub(crate) fn recover<D: Source>(
    device: &mut D,
    options: &Options,
    now_ns: u64,
    marks: &Marks,
    keys: Option<LogKeys>,
    visit: &mut dyn Visit,
) -> Result<Recovery, WalError> {
    let (slots, mark) = (device.slots_now()?, marks.log());
    let mut window = Window::new(device);
    let survey = survey::survey(&mut window, &slots, options, mark.is_some())?;
    let life = (survey.life).unwrap_or_else(|| new_life(options, now_ns, marks));
    // Files of two logs are here: the newer one's promises are gone.
    let is_exchanged = mark.is_some_and(|mark| mark.birth != life.birth);
    let mark = mark.filter(|_| !is_exchanged);
    let mut walk = Walk {
        window,
        life,
        segments: survey.segments,
        origins: survey.origins,
        index: Index::default(),
        opening: Opening {
            is_new: survey.life.is_none() && mark.is_none(),
            ..Opening::default()
        },
        expected: 1,
        next_lsn: 1,
        tally: Some(Tally::default()),
        previous_crc: None,
        incarnation: 0,
        live: survey.live,
        dropped: Vec::new(),
        mark,
        has_seen_all: mark.is_some_and(|mark| marks.saw_all(&mark)),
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
    walk.doubt_earlier_marks();
    if is_exchanged {
        walk.visit.lost(Lost::End);
    }
    walk.judge_missing_files(survey.missing.len());
    walk.finish(marks);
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

/// A log that lost everything keeps its birth, so that it is not mistaken for a new one.
fn new_life(options: &Options, now_ns: u64, marks: &Marks) -> Life {
    let mark = marks.log();
    Life {
        identity: options.identity,
        birth: mark.map_or_else(|| marks.birth(now_ns), |mark| mark.birth),
    }
}

impl<D: Source> Walk<'_, D> {
    /// A program that keeps no marks may have continued the log.
    fn doubt_earlier_marks(&mut self) {
        let newest = self.origins.newest();
        self.has_seen_all &= self.mark.is_some_and(|mark| mark.incarnation >= newest);
    }

    /// Ends the reading and completes the report.
    fn finish(&mut self, marks: &Marks) {
        self.window.finish();
        self.opening.is_marked = self.has_seen_all;
        self.opening.trust = self.trust(marks);
        self.opening.incarnation = self.next_incarnation();
        self.opening.bytes_read = self.window.bytes_read;
    }

    /// No earlier life of the log had it.
    fn next_incarnation(&self) -> u32 {
        let marked = self.mark.map_or(0, |mark| mark.incarnation);
        self.origins.newest().max(marked) + 1
    }

    /// Whether the log still holds everything that was promised.
    fn trust(&self, marks: &Marks) -> Trust {
        match self.mark {
            _ if self.opening.is_new => Trust::New,
            Some(_) if is_planted(Mutant::CopyTrusted) => Trust::Proven,
            Some(mark) if self.has_seen_all && mark.is_settled => Trust::Proven,
            Some(_) if !marks.is_original() => Trust::Copied,
            _ => Trust::Likely,
        }
    }

    /// The files that may be overwritten: free ones, and those that the log no longer needs.
    fn free_with(&self, free: Vec<u32>) -> VecDeque<u32> {
        let in_use = |slot: u32| self.space.used.iter().any(|segment| segment.slot == slot);
        let found = self.segments.iter().map(|candidate| candidate.slot);
        free.into_iter()
            .chain(self.dropped.iter().copied())
            .chain(found.filter(|&slot| !in_use(slot)))
            .collect()
    }
}
