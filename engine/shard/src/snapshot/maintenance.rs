//! Writes snapshots and chapters (immutable files with finished parts of the state) in the background,
//! so that the log can be truncated. The files go to the *archive*, which is the core's local file
//! store.
//!
//! ```text
//! snapshot durable -> manifest durable -> base durable in the log
//!     -> entries sealed if the log is archived -> log truncated -> older files removed
//! ```
//!
//! - A crash between any two of these steps leaves either the older or the newer state intact.
//! - The core writes one file at a time, in pieces, and spends a bounded share of each event-loop turn
//!   on it.
//! - A state machine may hand the production of a chapter over to the archive's thread. That thread writes it in
//!   parallel with the core's work, even during a long snapshot.
//! - A file that could not be written is started again from its first piece after a pause. A state machine cannot
//!   rewind a chapter that it produces piece by piece, so the rest of the interrupted attempt is produced and discarded
//!   first.

mod handing_down;
mod in_progress;
mod states;
mod taking_back;

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, OnceLock};

use machine::ids::{EntryId, Index, Time};
use machine::state_machine::{ChapterWork, Handover};
use raft::membership::Membership;
use wal::archive::{Archive, Name, Place};
use xxhash_rust::xxh3::Xxh3;

use self::in_progress::{begin_chapter, begin_snapshot, maker};
use crate::context::{NextRun, Slice};
use crate::group::manifest::{FileId, Manifest};
use crate::group::replay_time::REPLAY_NS_MAX;
use crate::group::replica::Replica;
use crate::limits;
use crate::metrics::Metrics;
pub use crate::metrics::counts::MaintenanceCounts;
use crate::snapshot::shortages::Shortages;

/// The kind and the metadata of a file that is being written.
enum Content {
    Chapter(u64),
    /// An offer of this group's state to a new group. The fields are the log index of the split that created the new
    /// group, and the manifest of the offered snapshot.
    Inheritance(Index, Option<Manifest>),
    Snapshot {
        last: EntryId,
        membership: Membership,
        digest: u128,
        /// The numbers of the chapters that the snapshot needs.
        chapters: core::ops::Range<u64>,
    },
    Manifest {
        manifest: Manifest,
        digest: u128,
        bytes: Vec<u8>,
    },
}

/// A chapter, snapshot or manifest that is being written.
pub(crate) struct InProgress {
    slot: u32,
    name: Name,
    what: Content,
    hasher: Xxh3,
    length: u64,
    /// A piece that the archive could not accept yet, and whether it is the file's last piece.
    refused: Option<(Vec<u8>, bool)>,
    /// True once a piece of this attempt was produced.
    has_pieces: bool,
    /// True once the archive has accepted a piece.
    has_begun: bool,
    /// True once the archive has accepted all pieces.
    is_whole: bool,
    /// True for a chapter whose predecessors are still being written.
    is_ahead: bool,
    /// For a chapter that the archive's thread writes, the cell in which that thread stores the
    /// file's length and hash.
    made: Option<Arc<OnceLock<FileId>>>,
}

/// One shard's queues of snapshots and chapters, and the files that are being written.
#[derive(Default)]
pub(crate) struct Maintenance {
    making: Option<InProgress>,
    /// The chapters that the archive's thread is writing, in order.
    handed: VecDeque<InProgress>,
    pub(crate) snapshots: VecDeque<u32>,
    chapters: VecDeque<u32>,
    /// The slots of the groups whose state machines are in the middle of producing a chapter.
    amid_chapter: BTreeSet<u32>,
    /// The durable snapshots, by slot, whose hard state record is still being written to the log.
    recording: Vec<(u32, Manifest)>,
    /// The time before which no new file is begun, after a write has failed.
    retry_at: Time,
    /// The time of the next check whether a restart would have to replay too much log.
    looks_at_replay: Time,
    /// True once the core waits for its snapshots in order to stop.
    is_stopping: bool,
    pub(crate) shortages: Shortages,
}

impl Maintenance {
    /// Queues a group for a snapshot, unless it is already queued or its state machine has no
    /// snapshots.
    pub(crate) fn want_snapshot(&mut self, slot: u32, replica: &mut Replica) {
        if !replica.files.is_plain && !replica.files.wants_snapshot {
            replica.files.wants_snapshot = true;
            self.snapshots.push_back(slot);
        }
    }

    /// If a restart would take too long to replay the core's log, queues a snapshot for each group whose snapshot would
    /// save enough replay time.
    pub(crate) fn bound_replay(&mut self, replicas: &mut [Replica], now: Time) {
        const LOOK_NS: u64 = 500_000_000;
        if now < self.looks_at_replay {
            return;
        }
        self.looks_at_replay = now.plus(LOOK_NS);
        let is_worth_it = |replica: &Replica| {
            replica.replay_ns() >= replica.replay.worthwhile_ns()
                && !replica.files.wants_snapshot
                && !replica.files.is_snapshot_premature()
        };
        let slots = (0..).zip(replicas);
        let worthwhile = Vec::from_iter(slots.filter(|(_, replica)| is_worth_it(replica)));
        let times = worthwhile.iter().map(|(_, replica)| replica.replay_ns());
        if times.sum::<u64>() >= REPLAY_NS_MAX {
            for (slot, replica) in worthwhile {
                self.want_snapshot(slot, replica);
            }
        }
    }

    /// Queues all groups that have entries to replay, because the core is about to stop. The longest
    /// replay comes first, as the time may not suffice for all.
    pub(crate) fn want_final_snapshots(&mut self, replicas: &mut [Replica]) {
        self.is_stopping = true;
        let mut all = Vec::from_iter((0..).zip(replicas));
        all.retain(|(_, replica)| replica.applied > replica.files.snapshot_index());
        all.sort_by_key(|(_, replica)| Reverse(replica.replay_ns()));
        for (slot, replica) in all {
            self.want_snapshot(slot, replica);
        }
    }

    /// Returns whether a snapshot is queued or unfinished, and no write has just failed.
    pub(crate) fn expects_snapshots(&self, now: Time) -> bool {
        let is_writing = |making: &InProgress| self.is_writing_snapshot(making.slot);
        now >= self.retry_at
            && (!self.snapshots.is_empty()
                || !self.recording.is_empty()
                || self.making.as_ref().is_some_and(is_writing))
    }

    /// Queues a group, unless it is already queued, for a check of whether it has a new chapter to write. A *chapter*
    /// is an immutable file with a finished part of the group's state.
    pub(crate) fn want_chapter(&mut self, slot: u32, replica: &mut Replica) {
        if !replica.files.wants_chapter {
            replica.files.wants_chapter = true;
            self.chapters.push_back(slot);
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.making.is_none() && self.handed.is_empty() && !self.has_more()
    }

    /// Returns the slot of the group whose file will be finished next.
    pub(crate) fn first_in_progress(&self) -> Option<u32> {
        let making = self.making.as_ref().or(self.handed.front());
        making.map(|making| making.slot)
    }

    /// Returns whether the snapshot in progress is urgent.
    ///
    /// It is urgent if a shutdown or other snapshots wait for it, if its group is halfway to needing the next snapshot,
    /// or if the replay after a crash is growing too long.
    pub(crate) fn is_late(&self, replicas: &[Replica], snapshot_bytes: u64) -> bool {
        self.making.as_ref().is_some_and(|making| {
            let replica = &replicas[making.slot as usize];
            matches!(making.what, Content::Snapshot { .. })
                && (self.is_stopping
                    || !self.snapshots.is_empty()
                    || replica.files.log_bytes >= snapshot_bytes / 2
                    || replica.replay_ns() >= REPLAY_NS_MAX / 8)
        })
    }

    /// Returns whether a snapshot of the group was begun and has not yet become the group's current
    /// snapshot.
    pub(crate) fn is_writing_snapshot(&self, slot: u32) -> bool {
        let making = self.making.as_ref().filter(|making| making.slot == slot);
        making.is_some_and(|making| !matches!(making.what, Content::Chapter(_)))
            || self.recording.iter().any(|(of, _)| *of == slot)
    }

    fn is_making(&self, name: Name) -> bool {
        let mut files = self.making.iter().chain(&self.handed);
        files.any(|making| making.name == name)
    }

    /// Returns whether a queued snapshot or chapter can be begun.
    fn has_more(&self) -> bool {
        !self.snapshots.is_empty() || self.may_hand_over() && !self.chapters.is_empty()
    }

    fn may_hand_over(&self) -> bool {
        self.handed.len() < limits::CHAPTERS_HANDED_MAX
    }

    /// Discards the group's files that are being written.
    pub(crate) fn stop(
        &mut self,
        slot: u32,
        replica: &mut Replica,
        archive: &mut dyn Archive,
        now: Time,
    ) {
        if let Some(making) = self.making.take_if(|making| making.slot == slot) {
            if matches!(making.what, Content::Snapshot { .. }) {
                replica.machine.abandon_snapshot();
            }
            // An offer of state to a new group has no partial file, and may share its name with a file that the new
            // group fetches.
            if !matches!(making.what, Content::Inheritance(..)) {
                archive.abandon(now.0, making.name);
            }
        }
        self.take_back(slot, None, replica, archive, now);
    }

    /// Remembers a durable snapshot until the hard state that names it is durable too. Only then does the snapshot
    /// replace the previous snapshot.
    pub(crate) fn record(&mut self, slot: u32, manifest: Manifest) {
        self.recording.push((slot, manifest));
    }

    fn begin(&mut self, replicas: &mut [Replica]) {
        while self.making.is_none() {
            let chapter = self.may_hand_over().then(|| self.chapters.pop_front());
            let making = if let Some(slot) = chapter.flatten() {
                let replica = &mut replicas[slot as usize];
                replica.files.wants_chapter = false;
                self.next_chapter(slot, replica)
            } else if self.awaits_chapters(replicas) {
                return;
            } else if let Some(slot) = self.snapshots.pop_front() {
                let replica = &mut replicas[slot as usize];
                replica.files.wants_snapshot = false;
                let mut recording = self.recording.iter().rev();
                let recorded = recording.find(|(of, _)| *of == slot);
                begin_snapshot(slot, replica, recorded.map(|(_, manifest)| manifest))
            } else {
                return;
            };
            self.making = making;
        }
    }

    /// Removes and returns the file in progress with this name. `is_whole` says that the archive
    /// reported it as complete. That report is ignored if the file's last piece is still to
    /// come, because it then concerns an earlier, discarded attempt.
    pub(crate) fn take_made(&mut self, name: Name, is_whole: bool) -> Option<InProgress> {
        // An offer of state to a new group uses the name of that group's first manifest. A snapshot fetch may be
        // writing a file of the same name.
        let is_unsent_offer = |making: &InProgress| {
            matches!(making.what, Content::Inheritance(..)) && !making.is_whole
        };
        let has_it = |making: &InProgress| {
            making.name == name && !is_unsent_offer(making) && (!is_whole || making.is_produced())
        };
        if let Some(at) = self.handed.iter().position(has_it) {
            return self.handed.remove(at);
        }
        self.making.take_if(|making| has_it(making))
    }

    /// Handles a file that could not be written, by queueing its chapter or snapshot again after a
    /// pause.
    fn fail(
        &mut self,
        making: InProgress,
        replica: &mut Replica,
        metrics: &mut Metrics,
        now: Time,
    ) {
        metrics.maintenance.archive_failures += 1;
        metrics.space.failed();
        self.retry_at = now.plus(limits::MAINTENANCE_RETRY_NS);
        match making.what {
            Content::Chapter(_) => self.want_chapter(making.slot, replica),
            Content::Snapshot { .. } => {
                replica.machine.abandon_snapshot();
                self.want_snapshot(making.slot, replica);
            }
            Content::Inheritance(..) | Content::Manifest { .. } => {
                self.want_snapshot(making.slot, replica)
            }
        }
    }

    /// Hands a chapter over to the archive's thread, which produces and writes it.
    fn hand_over(
        &mut self,
        mut making: InProgress,
        work: Box<dyn ChapterWork>,
        replica: &mut Replica,
        archive: &mut dyn Archive,
        now: Time,
    ) {
        let made = Arc::default();
        archive.make(now.0, making.name, maker(work, Arc::clone(&made)));
        making.made = Some(made);
        self.want_chapter(making.slot, replica);
        self.handed.push_back(making);
    }

    /// Returns the group's next chapter to write, which follows those that were handed to the
    /// archive's thread.
    fn next_chapter(&self, slot: u32, replica: &Replica) -> Option<InProgress> {
        let handed = self.handed.iter().filter(|making| making.slot == slot);
        begin_chapter(slot, replica, handed.count() as u64)
    }

    /// Takes one step towards handing a chapter to the archive's thread while a snapshot is being
    /// written. Returns false if no chapter can be handed over.
    fn overtake(&mut self, replicas: &mut [Replica], archive: &mut dyn Archive, now: Time) -> bool {
        let what = self.making.as_ref().map(|making| &making.what);
        if !matches!(what, Some(Content::Snapshot { .. }))
            || !self.may_hand_over()
            || now < self.retry_at
        {
            return false;
        }
        for at in 0..self.chapters.len() {
            let slot = self.chapters[at];
            let replica = &mut replicas[slot as usize];
            let Some(making) = self.next_chapter(slot, replica) else {
                continue;
            };
            match replica.machine.hand_over_chapter() {
                Handover::Never => continue,
                Handover::Later => {}
                Handover::Ready(work) => {
                    // The group moves to the end of the queue, so that all groups get their turn.
                    self.chapters.remove(at);
                    replica.files.wants_chapter = false;
                    self.hand_over(making, work, replica, archive, now);
                }
            }
            return true;
        }
        false
    }

    /// Produces pieces of the queued files and passes them to the archive, until the budget is used
    /// up or the archive is busy.
    pub(crate) fn make(
        &mut self,
        replicas: &mut [Replica],
        archive: &mut dyn Archive,
        metrics: &mut Metrics,
        slice: &mut Slice,
        now: &dyn Fn() -> Time,
    ) -> NextRun {
        // Chapters get at most half of the budget, so that the snapshot finishes under any load.
        let began = now();
        let half = began.plus(slice.until.since(began) / 2);
        while self.overtake(replicas, archive, began) && now() < half {}
        loop {
            if self.making.is_none() && now() >= self.retry_at {
                self.begin(replicas);
            }
            let Some(making) = &mut self.making else {
                let is_due = self.has_more() && !self.awaits_chapters(replicas);
                return NextRun::Wait(is_due.then_some(self.retry_at));
            };
            making.hand_down(archive, began);
            if making.is_whole {
                return NextRun::Wait(None);
            }
            if slice.bytes == 0 || now() >= slice.until {
                return NextRun::Again;
            }
            let replica = &mut replicas[making.slot as usize];
            if matches!(making.what, Content::Chapter(_)) && !making.has_begun {
                match replica.machine.hand_over_chapter() {
                    Handover::Never if making.is_ahead => {
                        self.making = None;
                        continue;
                    }
                    Handover::Never => {}
                    Handover::Later => continue,
                    Handover::Ready(work) => {
                        let making = self.making.take().expect("it was there");
                        self.hand_over(making, work, replica, archive, now());
                        metrics.space.progressed(now());
                        continue;
                    }
                }
            }
            let next = making.next_piece(replica, &mut self.amid_chapter, now);
            let Some((piece, is_last)) = next else {
                slice.bytes = slice.bytes.saturating_sub(limits::SNAPSHOT_PIECE_BYTES);
                continue;
            };
            let position = Place {
                is_first: !making.has_begun,
                is_last,
            };
            let bytes = piece.len();
            match making.write(archive, piece, position, now()) {
                Ok(()) => {
                    metrics.space.progressed(now());
                    making.has_begun = true;
                    making.is_whole = is_last;
                    slice.bytes = slice.bytes.saturating_sub(bytes.max(1));
                }
                Err(piece) => {
                    making.refused = Some((piece, is_last));
                    return NextRun::Wait(None);
                }
            }
        }
    }
}
