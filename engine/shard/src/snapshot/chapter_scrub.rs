//! The chapter scrub, which rereads a running node's chapters (immutable files of state) and replaces a
//! corrupt one by a copy from a peer.
//!
//! ```text
//! chapter read -> hash differs from the manifest -> reported -> copy fetched and durable
//!     -> state machine switches to the copy
//! ```
//!
//! - Chapters are verified when they are written or opened. The state machine then reads them in place
//!   until they become old history (past transfers that it manages itself). The scrub finds the
//!   corruption that appears in between.
//! - The scrub reads piece by piece on the file archive's thread, at the same rate as the log's scrub.
//!   Turning off the log's scrub turns it off too.
//! - A chapter has the same bytes on every replica, so a copy from any peer is accepted if its
//!   length and hash match.
//! - The group keeps running. A corrupt chapter that no peer can supply stays reported, and is
//!   requested again in the next pass.
//! - One chapter is read and one is fetched at a time. After a restart the scrub begins with the
//!   chapter that was verified longest ago, so frequent restarts skip none.

use std::sync::Arc;

use bytes::Bytes;
use foundation::token_bucket::TokenBucket;
use net::fetch::{PartHead, PartStatus};
use raft::ids::{NodeId, Time};
use raft::state_machine::StateMachine;
use wal::archive::{ArchiveError, Contents, Name};
use xxhash_rust::xxh3::Xxh3;

use crate::context::{Context, Interfaces};
use crate::group::chapter_list::ChapterList;
use crate::group::fault::{Fault, FaultKind};
use crate::group::group_files::Lent;
use crate::group::manifest::{FileId, chapter_name};
use crate::limits;
use crate::peers::request_kinds::kind_number;
use crate::snapshot::Snapshots;
use crate::snapshot::fetch::inward::{IncomingFile, Piece};

/// The token of the scrub's reads from the archive. The tokens of reads for peers count up from 0.
pub(crate) const TOKEN: u64 = 1 << 59;

/// The fetch of a replacement for a corrupt chapter.
struct Refetch {
    slot: u32,
    inward: IncomingFile,
    from: NodeId,
    progress_at: Time,
    tries: u32,
}

impl Refetch {
    /// Discards the pieces that have arrived, and fetches the chapter from the next peer.
    fn begin_anew<I: Interfaces>(&mut self, context: &mut Context<'_, I>, now: Time) {
        let (name, file) = (self.inward.name, self.inward.file);
        context.io.archive.abandon(now.0, name);
        self.inward = IncomingFile::new(name, file);
        self.from = context.other_holder(self.slot, self.from);
        self.progress_at = now;
    }
}

/// The progress of one shard's chapter scrub.
pub(crate) struct ChapterScrub {
    bucket: Option<TokenBucket>,
    slot: u32,
    chapter: usize,
    /// The chapter's length and hash when its first piece was requested.
    file: Option<FileId>,
    offset: u64,
    hasher: Xxh3,
    is_requested: bool,
    refetch: Option<Refetch>,
}

impl ChapterScrub {
    /// Creates a scrub that reads `bytes_per_second` and begins with the given chapter. A rate of 0
    /// turns it off.
    pub(crate) fn new(bytes_per_second: u64, slot: u32, chapter: usize, now: Time) -> Self {
        Self {
            bucket: (bytes_per_second > 0).then(|| TokenBucket::of_bytes(bytes_per_second, now.0)),
            slot,
            chapter,
            file: None,
            offset: 0,
            hasher: Xxh3::new(),
            is_requested: false,
            refetch: None,
        }
    }

    pub(crate) const fn is_idle(&self) -> bool {
        !self.is_requested && self.refetch.is_none()
    }

    /// Moves the scrub to the first byte of a chapter.
    fn turn_to(&mut self, slot: u32, chapter: usize) {
        (self.slot, self.chapter) = (slot, chapter);
        (self.file, self.offset) = (None, 0);
        self.hasher.reset();
    }
}

fn name_of<I: Interfaces>(context: &Context<'_, I>, slot: u32, chapter: usize) -> Name {
    chapter_name(context.groups[slot].group.0, chapter as u64)
}

impl Snapshots {
    /// Continues reading chapters and fetching replacements.
    pub(crate) fn scrub_chapters<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        now: Time,
    ) {
        self.step_refetch(context, now);
        if self.chapter_scrub.is_requested || self.chapter_scrub.bucket.is_none() {
            return;
        }
        let Some(file) = self.next_chapter(context) else {
            return;
        };
        let chapter_scrub = &mut self.chapter_scrub;
        let left = file.length - chapter_scrub.offset;
        let bytes = left.min(limits::FETCH_PIECE_BYTES as u64);
        let bucket = chapter_scrub.bucket.as_mut().expect("just seen");
        if bucket.take(bytes, now.0).is_err() {
            return;
        }
        let name = name_of(context, self.chapter_scrub.slot, self.chapter_scrub.chapter);
        let bytes = usize::try_from(bytes).expect("a piece is small");
        let offset = self.chapter_scrub.offset;
        self.chapter_scrub.is_requested =
            context.io.archive.read(now.0, name, offset, bytes, TOKEN);
    }

    /// Returns the chapter that is being scrubbed, moving on to the next group if necessary.
    /// Returns `None` if no group has a chapter to scrub.
    fn next_chapter<I: Interfaces>(&mut self, context: &mut Context<'_, I>) -> Option<FileId> {
        for _ in 0..=context.groups.replicas.len() + 1 {
            let chapter_scrub = &mut self.chapter_scrub;
            let replica = context.groups.replicas.get(chapter_scrub.slot as usize);
            let is_steady = |replica: &&crate::group::replica::Replica<_>| {
                !replica.is_void && !replica.files.is_fetching
            };
            let chapters = replica.filter(is_steady).map(|one| &one.files.chapters);
            let first = chapters.map_or(0, |chapters| chapters.listed().0 as usize);
            if chapter_scrub.chapter < first {
                chapter_scrub.turn_to(chapter_scrub.slot, first);
            }
            let file = chapters.and_then(|chapters| chapters.chapter(chapter_scrub.chapter as u64));
            let Some(file) = file.filter(|file| file.length > 0) else {
                let next = chapter_scrub.slot + 1;
                let is_end = next as usize >= context.groups.replicas.len();
                chapter_scrub.turn_to(if is_end { 0 } else { next }, 0);
                continue;
            };
            let is_replaced = |refetch: &Refetch| {
                (refetch.slot, refetch.inward.name.number)
                    == (chapter_scrub.slot, chapter_scrub.chapter as u64)
            };
            if chapter_scrub.refetch.as_ref().is_some_and(is_replaced) {
                // Skip a chapter that is being replaced. The scrub could otherwise hash pieces of
                // both files, and report the intact replacement as corrupt.
                chapter_scrub.turn_to(chapter_scrub.slot, chapter_scrub.chapter + 1);
                continue;
            }
            if chapter_scrub.file.is_some_and(|before| before != file) {
                // An installed snapshot has replaced the chapter meanwhile, so begin it again.
                chapter_scrub.turn_to(chapter_scrub.slot, chapter_scrub.chapter);
            }
            chapter_scrub.file = Some(file);
            return Some(file);
        }
        None
    }

    /// Handles the result of reading one piece of a chapter, and verifies the chapter's hash after
    /// the last piece.
    pub(crate) fn have_scrubbed<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        piece: Result<Bytes, ArchiveError>,
        now: Time,
    ) {
        let chapter_scrub = &mut self.chapter_scrub;
        chapter_scrub.is_requested = false;
        let (slot, chapter) = (chapter_scrub.slot, chapter_scrub.chapter);
        let Some(file) = chapter_scrub.file else {
            return;
        };
        let replica = &context.groups[slot];
        if replica.files.chapters.chapter(chapter as u64) != Some(file) {
            chapter_scrub.turn_to(slot, chapter);
            return;
        }
        let found = match piece {
            Ok(piece) => {
                chapter_scrub.offset += piece.len() as u64;
                chapter_scrub.hasher.update(&piece);
                if piece.is_empty() || chapter_scrub.offset < file.length {
                    return;
                }
                chapter_scrub.hasher.digest128() == file.hash
            }
            Err(error) => {
                let name = name_of(context, slot, chapter);
                if self.maintenance.shortages.note(name, error, false, now) {
                    // The process lacked a resource, so the chapter may be intact. The next pass
                    // reads it again.
                    return self.chapter_scrub.turn_to(slot, chapter + 1);
                }
                false
            }
        };
        self.chapter_scrub.turn_to(slot, chapter + 1);
        context.metrics.maintenance.chapters_scrubbed += 1;
        let name = name_of(context, slot, chapter);
        context.io.archive.judge(name, found);
        if !found {
            self.chapter_corrupted(context, slot, chapter, file, now);
        }
    }

    /// Reports a corrupt chapter, and starts fetching a replacement unless another one is already
    /// being fetched.
    fn chapter_corrupted<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        chapter: usize,
        file: FileId,
        now: Time,
    ) {
        let name = name_of(context, slot, chapter);
        context.metrics.maintenance.chapters_corrupt += 1;
        let mut faults = context.metrics.faults.iter();
        let is_reported = faults.any(|fault| fault.name == name);
        if !is_reported && context.metrics.faults.len() < limits::DAMAGE_TOLD_MAX {
            let why = FaultKind::Hash;
            context.metrics.faults.push(Fault { name, why });
        }
        if self.chapter_scrub.refetch.is_none() {
            self.chapter_scrub.refetch = Some(Refetch {
                slot,
                inward: IncomingFile::new(name, file),
                from: context.other_holder(slot, context.setup.node),
                progress_at: now,
                tries: 0,
            });
            self.step_refetch(context, now);
        }
    }

    fn step_refetch<I: Interfaces>(&mut self, context: &mut Context<'_, I>, now: Time) {
        let Some(mut refetch) = self.chapter_scrub.refetch.take() else {
            return;
        };
        let files = &context.groups[refetch.slot].files;
        let is_wanted =
            files.chapters.chapter(refetch.inward.name.number) == Some(refetch.inward.file);
        let timeout = context.setup.patience();
        let is_stuck = !refetch.inward.is_whole && now.since(refetch.progress_at) > timeout;
        refetch.tries += u32::from(is_stuck);
        if !is_wanted || files.is_fetching || refetch.tries > limits::FETCH_TRIES_MAX {
            context.io.archive.abandon(now.0, refetch.inward.name);
            return;
        }
        if is_stuck {
            refetch.begin_anew(context, now);
        }
        let IncomingFile { name, file, .. } = refetch.inward;
        while refetch.inward.requested.len() < limits::FETCH_WINDOW
            && refetch.inward.requested_upto < file.length
        {
            let offset = refetch.inward.requested_upto;
            let bytes = (file.length - offset).min(limits::FETCH_PIECE_BYTES as u64);
            let count = usize::try_from(bytes).expect("a piece is small");
            let (kind, number) = (kind_number(name.kind), name.number);
            let Some(id) =
                context.request_part(refetch.from, refetch.slot, kind, number, offset, count)
            else {
                break;
            };
            refetch.inward.requested.push_back(Piece {
                id,
                bytes: count,
                got: None,
            });
            refetch.inward.requested_upto += bytes;
        }
        if refetch.inward.take() {
            refetch.inward.write(&mut *context.io.archive, now);
        } else {
            // The peer's copy is corrupt too, so try the next peer.
            context.metrics.maintenance.corrupt_files += 1;
            refetch.tries += 1;
            refetch.begin_anew(context, now);
        }
        self.chapter_scrub.refetch = Some(refetch);
    }

    /// Handles a piece of a replacement chapter from a peer. Returns false if the scrub has no
    /// request with the reply's id.
    pub(crate) fn chapter_part_came<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        head: &PartHead,
        bulk: &Bytes,
        now: Time,
    ) -> bool {
        let Some(refetch) = &mut self.chapter_scrub.refetch else {
            return false;
        };
        let mut requested = refetch.inward.requested.iter_mut();
        let Some(piece) = requested.find(|piece| piece.id == head.id) else {
            return false;
        };
        if head.status == PartStatus::Ok && bulk.len() == piece.bytes {
            context.metrics.maintenance.fetched_bytes += bulk.len() as u64;
            piece.got = Some(bulk.clone());
            refetch.progress_at = now;
        }
        self.step_refetch(context, now);
        true
    }

    /// Handles a file that has become durable. If it is the fetched replacement chapter, passes it
    /// to the state machine and returns true.
    pub(crate) fn refetched<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        name: Name,
        contents: &Contents,
    ) -> bool {
        let is_it = |one: &mut Refetch| one.inward.name == name && one.inward.is_whole;
        let Some(refetch) = self.chapter_scrub.refetch.take_if(is_it) else {
            return false;
        };
        let replica = &mut context.groups[refetch.slot];
        let lent = Arc::new(Lent(contents.clone()));
        if replica.machine.replace_chapter(name.number, lent).is_ok() {
            context.metrics.maintenance.chapters_repaired += 1;
            context.metrics.faults.retain(|fault| fault.name != name);
        } else {
            context.metrics.maintenance.archive_failures += 1;
        }
        true
    }

    /// Handles a file that could not be written. If it is the replacement chapter, fetches it again
    /// and returns true.
    pub(crate) fn refetch_failed<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        name: Name,
        now: Time,
    ) -> bool {
        let is_it = |one: &mut Refetch| one.inward.name == name;
        let Some(mut refetch) = self.chapter_scrub.refetch.take_if(is_it) else {
            return false;
        };
        context.metrics.maintenance.archive_failures += 1;
        refetch.tries += 1;
        refetch.begin_anew(context, now);
        self.chapter_scrub.refetch = Some(refetch);
        true
    }
}
